//! `produce` and `forward`. Both put records into an `outbox`, and the `sender` empties it in rounds.
//! `pace` fits the rounds to the link, `packing` fills their batches, and `request` reads their answers.
//! `retention` says which timestamps are too old for the topic.
//!
//! Invariant: a record leaves the outbox only when the cluster has stored it, or has refused it for good.

mod forward;
mod input;
mod outbox;
mod pace;
mod packing;
mod produce;
mod request;
mod retention;
mod sender;

pub use forward::Forward;
pub use produce::Produce;

#[cfg(test)]
mod tests;
