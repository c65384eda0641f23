//! The interface through which the bench uses every measured library.
//!
//! A `Kind` opens a log, and describes what the library promises. A `Subject` is an open log. Each
//! adapter follows the recommendations of the peer's documentation. If a peer is a key-value store,
//! the key is the record's number. If a peer does not support an operation, the adapter returns
//! `Unsupported`, and the table shows a dash.

use std::path::Path;

use anyhow::Result;

use crate::level::{Level, Offer};
use crate::payload::Payloads;

/// The peer does not support the requested operation. The table shows a dash.
#[derive(Debug)]
pub struct Unsupported;

impl std::fmt::Display for Unsupported {
    fn fmt(&self, f: &mut std::fmt::Formatter<'_>) -> std::fmt::Result {
        f.write_str("not supported by this peer")
    }
}

impl std::error::Error for Unsupported {}

/// Other settings of a library, which matter only for some workloads.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum Variant {
    /// The bound on unsynced data has its largest value.
    RaisedBound,
    /// Reads use memory maps.
    Mapped,
}

/// One measured library.
pub trait Kind: Sync {
    /// The name of the peer's crate.
    fn name(&self) -> &'static str;

    /// The levels that the peer has a setting for, beginning with the safest. The audit checks each.
    fn offers(&self) -> &'static [Offer];

    fn offers_level(&self, level: Level) -> bool {
        self.offers().iter().any(|(offered, _)| *offered == level)
    }

    /// Whether reads verify a checksum of the payload.
    fn verifies_reads(&self) -> bool;

    /// Its other settings, if this is a variant of a library.
    fn variant(&self) -> Option<Variant> {
        None
    }

    /// Opens or creates the log in this directory, at a level that the peer offers. Reads see all
    /// appended records.
    fn open(&self, directory: &Path, level: Level) -> Result<Box<dyn Subject>>;

    /// Opens or creates `count` logs that share their syncs.
    fn open_many(&self, _directory: &Path, _count: usize) -> Result<Box<dyn Logs>> {
        Err(Unsupported.into())
    }
}

/// Many open logs, which are numbered from 0.
pub trait Logs: Send + Sync {
    /// Appends the record `nth` of one log, and returns when it is durable.
    fn append(&self, log: usize, nth: u64, payload: &[u8]) -> Result<()>;

    /// Calls `visit` for every record, log by log. Returns the number of records.
    fn scan(&self, visit: &mut dyn FnMut(&[u8])) -> Result<u64>;

    /// Closes all logs cleanly.
    fn close(self: Box<Self>) -> Result<()>;
}

/// An open log. Records are numbered from 0 in the order of their appends.
pub trait Subject: Send + Sync {
    /// Appends one record. Uses the function that the peer recommends for one record.
    fn append(&self, payload: &[u8]) -> Result<()>;

    /// Appends several records. Uses the function that the peer recommends for batches. If the peer
    /// supports it, the batch is atomic.
    fn append_batch(&self, payloads: &[&[u8]]) -> Result<()>;

    /// Makes all appended records durable.
    fn sync(&self) -> Result<()>;

    /// Calls `visit` for every record that was not deleted, in order. Returns the number of
    /// records.
    fn scan(&self, visit: &mut dyn FnMut(&[u8])) -> Result<u64>;

    /// Calls `visit` for the record with this number.
    fn read(&self, number: u64, visit: &mut dyn FnMut(&[u8])) -> Result<()>;

    /// Deletes all records below this number, with the peer's own function.
    fn truncate_front(&self, _number: u64) -> Result<()> {
        Err(Unsupported.into())
    }

    /// Appends `count` payloads without waiting for each of them. At most `window` records wait for
    /// a sync at the same time. Returns when all records are durable.
    fn append_with_tickets(&self, _payloads: &mut Payloads, _count: u64, _window: u64) -> Result<()> {
        Err(Unsupported.into())
    }

    /// Named facts about how the log was opened. The report stores them together with the results.
    fn facts(&self) -> Vec<(&'static str, f64)> {
        Vec::new()
    }

    /// Closes the log cleanly.
    fn close(self: Box<Self>) -> Result<()>;
}
