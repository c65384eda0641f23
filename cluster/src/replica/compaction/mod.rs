//! Compaction by key. `compactor` drives a `pass`, and `view` reads the records that survive.

pub(crate) mod compactor;
pub(crate) mod keys;
pub(crate) mod pass;
pub(crate) mod view;
