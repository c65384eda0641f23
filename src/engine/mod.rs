//! The engine of one open log. The engine connects the public API with the files.
//!
//! # The path of a record
//!
//! `Core::append` ([`core`]) waits for earlier calls. `Writer::try_accept` ([`mod@write`]) locks
//! the [`tail`], which gives the record its offset and encodes it. The caller then waits for a
//! commit ([`wait`]), or leads it: `Writer::lead` writes and syncs, and raises the durable end
//! ([`shared`]). From then on, `Reads::read` ([`read`]) returns the record. When its segment is
//! full, `Upkeep::keep` ([`upkeep`]) seals it.
//!
//! # The modules
//!
//! A module uses only the modules below it. Each component is a struct whose fields are private to its
//! module, and these fields name all other components that it can reach.
//!
//! | module | struct | what it owns |
//! |---|---|---|
//! | [`open`] | | nothing: it recovers a directory, and returns the parts of a log |
//! | [`core`] | `Core` | the components, the order of calls, and the work of each background task |
//! | [`capture`] | | nothing: it copies the state of the log for a backup |
//! | [`changes`] | `Changes` | the lock `values_stage`; stores named values and truncations |
//! | [`upkeep`] | `Upkeep` | the lock `manifest`; prepares, seals, truncates and deletes segments |
//! | [`read`] | `Reads` | what a read-only log knows about another process |
//! | [`mod@write`] | `Writer` | the locks `sync_stage`, `write_stage` and `tail`; commits, also through a shared journal |
//! | [`values`] | `Values` | the durable named values, and the queue of changed ones |
//! | [`tail`] | `Tail` | the next offset, the buffers, and the unsealed segments |
//! | [`shared`] | `Shared` | settings, what readers see, and the first fatal error |
//! | [`wait`] | `Group` | results, and the threads and tasks that wait for them |
//! | [`pool`] | `Tasks` | the background threads of the process |
//!
//! A thread that takes several locks must take them in this order: `values_stage`, `manifest`,
//! `sync_stage`, `write_stage`, `tail`.

mod capture;
mod changes;
mod core;
pub(crate) mod open;
mod pool;
mod read;
mod shared;
mod tail;
mod upkeep;
mod values;
mod wait;
mod write;

pub(crate) use self::core::rounds::Rounds;
pub(crate) use self::core::turns::Delays;
pub(crate) use self::core::{Core, CoreRef, WeakCore};
pub(crate) use capture::Capture;
pub(crate) use pool::busy_threads::Users;
pub(crate) use pool::threads::{Task, of_process as pool_of_process};
pub(crate) use read::Stored;
pub(crate) use shared::view::View;
pub(crate) use tail::{Hashed, batch_bytes};
pub(crate) use upkeep::Replaces;
pub(crate) use wait::followers::{Fetch, Place};
pub(crate) use wait::group::{Group, Waiter, Work};
pub(crate) use write::accept::Accepted;
pub(crate) use write::member::{Backlog, Handles, Membership, SharedJournal};
