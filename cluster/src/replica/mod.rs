//! One replicated log on this node.
//!
//! `group` starts and stops its parts. On the leader, every change goes through `proposer`.

pub(crate) mod compaction;
pub(crate) mod consensus;
pub(crate) mod group;
pub(crate) mod handover;
pub(crate) mod map;
pub(crate) mod proposer;
pub(crate) mod retention;
pub(crate) mod storage;
