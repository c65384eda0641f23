//! Writes the archive. The leader of the registry is its *coordinator*: it takes moments, tells each node what
//! to upload, and writes the journal.

pub(super) mod archiver;
mod coordinator;
mod member;
mod messages;
mod moments;
mod packer;
mod planning;
pub(super) mod pruning;
