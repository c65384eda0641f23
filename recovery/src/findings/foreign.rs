//! Reports the records that a program has appended to a queue as if it were a plain log.
//!
//! Invariant: they are a warning, because the queue skips them, and loses no job.

use std::path::Path;
use std::sync::Arc;

use stonelog::internals::{ForeignRecords, names};

use super::code::Code;
use super::finding::Finding;
use crate::output;
use crate::read_only::ReadOnlyDisk;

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
