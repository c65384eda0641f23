//! Finds the files and records of a log by their content, because file names may be wrong.

pub(super) mod block;
mod candidates;
pub mod carve;
pub(super) mod forks;
pub(super) mod fragments;
pub(super) mod frames;
pub(crate) mod identify;
pub(super) mod misplaced;
pub(super) mod missing;
mod neighbours;
pub(super) mod renamed;
pub(super) mod skipped;
pub(super) mod snapshots;
pub(super) mod unlisted;
pub(super) mod unused_records;
pub(super) mod uuid;
