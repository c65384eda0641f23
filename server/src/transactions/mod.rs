//! Transactions. Their coordinator runs on the leader of the registry.
//!
//! | module | what it does |
//! |---|---|
//! | `enlisting` | 1. adds a partition or a group to a transaction, on any node |
//! | `coordinator` | 2. decides the transaction by the rules of `metadata`, and publishes its offsets |
//! | `completing` | 3. writes its markers |
//! | `stored` | the values in the registry, and the transaction that they describe |
//! | `ids`, `eviction`, `refusals` | keep transactions within their share of the registry |
//! | `assessment`, `recovery` | deal with a registry and partitions from different moments |
//!
//! Invariant: the registry has all state, and each change has the id's metadata as its condition. So a
//! request may act on a stale copy, but an answer without a change needs a current one.

pub mod assessment;
mod completing;
mod coordinator;
pub mod enlisting;
mod eviction;
mod ids;
pub mod metadata;
mod recovery;
mod refusals;
pub mod stored;

pub use coordinator::Coordinator;
