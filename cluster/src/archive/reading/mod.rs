//! Reads an archive. Nothing here changes the bucket.

mod coverage;
pub(super) mod index;
pub(super) mod pieces;
mod records;
mod replay;
mod restore;
pub(super) mod timeline;
