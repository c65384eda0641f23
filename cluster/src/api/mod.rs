//! What a program calls: the node, its logs, and their readers.
//!
//! Invariant: `lib.rs` exports each public name at the root, so these modules can move.

pub(crate) mod compaction;
pub(crate) mod consumer;
pub(crate) mod log;
pub(crate) mod messages;
pub(crate) mod node;
pub(crate) mod placement;
pub(crate) mod reads;
pub(crate) mod reports;
pub(crate) mod serving;
pub(crate) mod transactions;
pub(crate) mod values;
