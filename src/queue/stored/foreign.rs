//! Finds the records that a program has appended to a queue as if it were a plain log.
//!
//! Invariant: such a record is never a job, and never a loss. The queue skips it.

use std::path::Path;
use std::sync::Arc;

use super::read::{Scan, Scanned};
use super::{recognise, record};
use crate::disk::Disk;
use crate::error::Result;

/// The records in a queue that no queue has written.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub struct ForeignRecords {
    /// The offset of the first one.
    pub first_offset: u64,
    /// Their number.
    pub records: u64,
}

impl ForeignRecords {
    pub(crate) fn add(found: &mut Option<ForeignRecords>, offset: u64) {
        found.get_or_insert(ForeignRecords { first_offset: offset, records: 0 }).records += 1;
    }

    /// Reads all records of the queue in `directory`. Returns `None` if all are its own, or if it is no queue.
    ///
    /// # Errors
    /// Those of [`Options::open_read_only`](crate::Options::open_read_only).
    pub fn find(disk: Arc<dyn Disk>, directory: &Path) -> Result<Option<ForeignRecords>> {
        let found = recognise::read_if_queue(disk, directory, |log| {
            let mut found = None;
            let mut scan = Scan::new(log, log.offsets());
            while let Some(scanned) = scan.next()? {
                if let Scanned::Record(record) = scanned
                    && !record::is_of_queue(&record)
                {
                    ForeignRecords::add(&mut found, record.offset());
                }
            }
            Ok(found)
        });
        found.map(Option::flatten)
    }
}
