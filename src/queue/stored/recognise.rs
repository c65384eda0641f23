//! Tells a queue from a plain log, without opening it.
//!
//! Opening a queue may repair its log, which must never happen to somebody else's. Invariant: only a record
//! with a valid checksum makes a log plain, so that damage never locks a queue out.

use std::path::Path;
use std::sync::Arc;

use super::record::{self, Event};
use crate::disk::{self, Disk};
use crate::error::{Error, Result};
use crate::format::names;
use crate::log::Log;
use crate::options::{DamagePolicy, Options};
use crate::segment::first_record;

/// Up to three of them are prepared, and have no record yet.
const NEWEST_STORES: usize = 6;

#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(crate) enum Content {
    Queue,
    PlainLog,
}

/// Judges by the intact records at the start of the stores. Returns `None` if there is none. Errors are
/// left to the opening, which explains them.
pub(crate) fn content(disk: &Arc<dyn Disk>, directory: &Path) -> Option<Content> {
    let entered = disk::enter(disk, directory).ok()?;
    let disk = entered.disk.as_ref();
    let entries = disk::retry_interrupted(|| disk.list(&entered.directory)).ok()?;
    let mut ids = entries.iter().filter_map(|entry| names::id_of_store(&entry.name));
    let begins_with =
        |id, test: fn(&[u8]) -> bool| Some(test(first_record(disk, &entered.directory, id)?.bytes()));
    if ids.find_map(|id| begins_with(id, record::is_of_queue))? {
        return Some(Content::Queue);
    }
    // A foreign record can begin a store of a queue. The queue's own stores then follow.
    let mut newest = ids.rev().take(NEWEST_STORES);
    let is_queue = newest.any(|id| begins_with(id, |record| Event::decode(record).is_ok()) == Some(true));
    Some(if is_queue { Content::Queue } else { Content::PlainLog })
}

pub(crate) fn is_queue(disk: &Arc<dyn Disk>, directory: &Path) -> bool {
    content(disk, directory) == Some(Content::Queue)
}

pub(crate) fn store_ids(disk: &dyn Disk, directory: &Path) -> Vec<u64> {
    let entries = disk::retry_interrupted(|| disk.list(directory)).unwrap_or_default();
    entries.iter().filter_map(|entry| names::id_of_store(&entry.name)).collect()
}

/// Calls `read` with the log of the queue in `directory`, which another process may have open.
pub(crate) fn read_if_queue<T>(
    disk: Arc<dyn Disk>,
    directory: &Path,
    read: impl Fn(&Log) -> Result<T>,
) -> Result<Option<T>> {
    const TRIES: usize = 10;
    let options = Options::new().disk(disk.clone()).on_damage(DamagePolicy::Serve);
    for _ in 0..TRIES {
        let stores = store_ids(disk.as_ref(), directory);
        match content(&disk, directory) {
            Some(Content::Queue) => {}
            // The writer has replaced the stores that had records.
            None if store_ids(disk.as_ref(), directory) != stores => continue,
            None | Some(Content::PlainLog) => return Ok(None),
        }
        let log = options.clone().open_read_only(directory)?;
        // That store can have the only checkpoint, without which jobs would look lost.
        if log.engine()?.lacks_a_store() {
            continue;
        }
        match read(&log) {
            // The writer has deleted a segment meanwhile.
            Err(Error::OutOfRange { .. }) => {}
            outcome => return outcome.map(Some),
        }
    }
    Err(Error::Busy { path: directory.to_path_buf() })
}
