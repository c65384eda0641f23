//! Finds out whether the copies of a log have committed different entries, and keeps such a log stopped.
//!
//! A node that runs on a snapshot of its whole disk can lead a term for the second time. Raft takes two
//! entries with the same id for equal, so it never notices. Once the node learns that it has gone back, it
//! compares its entries with those of every other copy, because the copy that differs is not its own.
//!
//! `checksums` finds a difference, and `dispute` then stops the log. Both use `sending`.

pub(crate) mod checksums;
pub(crate) mod dispute;
mod sending;
