//! Tells a queue from a plain log, without opening it.
//!
//! Opening a queue may repair its log, which must never happen to somebody else's. Invariant: only a record
//! with a valid checksum makes a log plain, so that damage never locks a queue out.

use std::path::Path;
use std::sync::Arc;

use super::record;
use crate::disk::{self, Disk, OpenMode};
use crate::format::names;
use crate::segment::store::{FIRST_FRAME, Head, SECTOR, Store};

#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(crate) enum Content {
    Queue,
    PlainLog,
}

/// Judges by the first intact record at the start of a store. Returns `None` if there is none. Errors are
/// left to the opening, which explains them.
pub(crate) fn content(disk: &Arc<dyn Disk>, directory: &Path) -> Option<Content> {
    let entered = disk::enter(disk, directory).ok()?;
    let disk = entered.disk.as_ref();
    let entries = disk::retry_interrupted(|| disk.list(&entered.directory)).ok()?;
    let mut ids = entries.iter().filter_map(|entry| names::id_of_store(&entry.name));
    ids.find_map(|id| content_of_store(disk, &entered.directory, id))
}

fn content_of_store(disk: &dyn Disk, directory: &Path, id: u64) -> Option<Content> {
    let path = directory.join(names::store(id));
    let file = disk::retry_interrupted(|| disk.open(&path, OpenMode::Read)).ok()?;
    let mut sector = [0; SECTOR];
    disk::read_exact_at(file.as_ref(), &mut sector, 0).ok()?;
    let head = Head::parse(&sector)?;
    let store = Store::open(disk, directory, &head.uuid, id, OpenMode::Read, u64::MAX, 0).ok()?;
    let (first, _) = store.read(FIRST_FRAME, 0, true, false).ok()?;
    Some(if record::is_of_queue(first.bytes()) { Content::Queue } else { Content::PlainLog })
}
