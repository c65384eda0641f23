//! Reads an archive. Nothing here changes the bucket.
//!
//! | module | what it does |
//! |---|---|
//! | `index`, `window` | open an archive: all its journals, or only those that one restore needs |
//! | `timeline`, `coverage`, `lives` | work out which moments can be restored |
//! | `choice`, `point` | choose one of them, and plan its restore |
//! | `pieces`, `spool`, `replay` | download the entries, and apply them |
//! | `restore`, `records` | write a data directory, or the logs of a running cluster |

pub(super) mod choice;
mod coverage;
pub(super) mod index;
pub(super) mod lives;
pub(super) mod pieces;
pub(super) mod point;
mod records;
mod replay;
mod restore;
pub(super) mod spool;
pub(super) mod timeline;
mod window;
