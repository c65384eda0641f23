//! `produce` and `forward`. Both put records into an `outbox`, and the `sender` empties it.
//!
//! Invariant: a record leaves the outbox only when the cluster has stored it, or has refused it for good.

mod forward;
mod input;
mod outbox;
mod produce;
mod sender;

pub use forward::Forward;
pub use produce::Produce;
