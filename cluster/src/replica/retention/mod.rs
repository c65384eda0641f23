//! Finds the records that exceed the retention limits, and deletes their entries.

mod copies;
pub(crate) mod duties;
pub(crate) mod expiry;
pub(crate) mod holds;
