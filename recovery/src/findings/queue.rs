//! Reports what is wrong with a queue: jobs that it lacks, and records that no queue has written.
//!
//! Invariant: foreign records are only a warning, because the queue skips them, and loses no job.

use std::path::Path;
use std::sync::Arc;

use stonelog::internals::manifest::OffsetRanges;
use stonelog::internals::{self, ForeignRecords, names};

use super::code::Code;
use super::finding::Finding;
use crate::output;
use crate::queue::damage;
use crate::read_only::ReadOnlyDisk;

/// `unreadable` has the records that the check could not read.
pub(crate) fn missing_jobs(directory: &Path, unreadable: &OffsetRanges) -> Option<Finding> {
    // If the log cannot be read, the other findings say why.
    let missing =
        internals::missing_jobs(Arc::new(ReadOnlyDisk::of(directory)), directory, unreadable).ok()?;
    let missing = missing.filter(damage::needs_action)?;
    Some(Finding::new(Code::QueueJobs, damage::what(&missing), damage::advice(&missing, directory)))
}

pub(crate) fn foreign_records(directory: &Path) -> Option<Finding> {
    // If the log cannot be read, the other findings say why.
    let found = ForeignRecords::find(Arc::new(ReadOnlyDisk::of(directory)), directory).ok()??;
    let first = found.first_offset;
    let records = output::count(found.records, "record");
    let what = format!("this queue has {records} that no queue has written, from offset {first} on");
    let next = format!(
        "change the program that opens this queue as a Log. To see what it wrote, run `log-repair dump {}`",
        names::shell(directory)
    );
    Some(Finding::new(Code::QueueForeign, what, next).about(Some(first..first + 1)))
}
