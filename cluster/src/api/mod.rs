//! What a program calls: the node, its logs, and their readers.
//!
//! Invariant: `lib.rs` exports each public name at the root, so these modules can move.

pub(crate) mod compaction;
pub(crate) mod consumer;
pub(crate) mod follower;
pub(crate) mod log;
pub(crate) mod messages;
pub(crate) mod node;
pub(crate) mod placement;
pub(crate) mod reading;
pub(crate) mod record;
pub(crate) mod remote;
pub(crate) mod serving;
pub(crate) mod status;
pub(crate) mod stored;
pub(crate) mod survey;
pub(crate) mod terms;
pub(crate) mod times;
pub(crate) mod values;
pub(crate) mod whereabouts;
