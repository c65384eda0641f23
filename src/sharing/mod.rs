//! Lets several processes use one log. This folder knows nothing of jobs.
//!
//! Each handle is a *client*. One client is also the *owner*: it has the log open, and serves all of them.
//!
//! 1. A client locks a file of its own. So any owner can tell whether it lives.
//! 2. It connects to the socket. If nobody listens, it tries the owner's lock. The winner listens first, and
//!    then opens the log, so the others sleep during the recovery.
//! 3. It says `Hello`. A new owner answers `Welcome` when all living clients are back, or after a short time.
//!    It refuses a client whose protocol is too old, and tells a newer one which version to speak.
//! 4. The owner works in *rounds*: it runs all calls that have arrived, and answers those that need no sync.
//!    When the busy clients are all back, it syncs once, and answers the others.
//! 5. When a connection ends, the client goes back to step 2. It sends its unanswered calls again, as far as
//!    their [`Repeat`] allows. After a `Goodbye` it knows that none of them has run.
//! 6. An owner makes its deleted files again. If it cannot serve all, it says `Goodbye`, and stays a client.
//!    It also does so for a client that wants to serve, unless it wants that itself. The others give way.
//! 7. A client whose log is deleted or replaced leaves for good, and all its calls fail. `presence` notices that.
//!
//! `link` has the calls of the program, and `node` the steps of the background thread. `calls` is the client's
//! state, and `owner` the owner's. None of the last three waits, so the simulation runs them as they are.
//! `search` decides when a client tries again, and `health` when an owner hands over. `sync_delay` decides when
//! a sync starts, and `reading` which thread reads the answers.
//!
//! Invariant: nobody takes the log from a living owner. If that is frozen, calls end with an error.

mod alone;
mod calls;
mod chunks;
mod connection;
pub(crate) mod errors;
mod frames;
mod health;
mod inherited;
mod link;
mod lock_file;
mod node;
mod owner;
mod presence;
mod reading;
mod search;
mod service;
mod sync_delay;
mod visit;

pub(crate) use calls::{Call, Lane, Repeat, Wait};
pub(crate) use frames::{Slots, put_records};
pub(crate) use inherited::Client;
pub(crate) use link::{Link, Mode, now};
pub(crate) use presence::{TIME_BETWEEN_LOOKS, check_fate};
pub(crate) use service::{Answers, CallId, Garbage, Incoming, Needs, Role, Service};
pub use visit::Visit;
pub(crate) use visit::visit;
