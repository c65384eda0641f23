//! Compaction by key. `compactor` drives a `pass` when the `schedule` says so.
//! `view` reads the records that survive.

pub(crate) mod compactor;
pub(crate) mod keys;
pub(crate) mod pass;
pub(crate) mod schedule;
pub(crate) mod tally;
pub(crate) mod view;
