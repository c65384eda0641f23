//! Writes the file `PARTS`, in which a journal keeps the parts of the logs that are not open.
//!
//! Invariant: each part keeps its coverage. So a doubt lasts, whatever happens to the journal's log.

use std::collections::BTreeMap;
use std::path::Path;
use std::sync::Arc;

use super::fate::Coverage;
use super::part::Part;
use crate::disk::{self, Disk, DiskFile, OpenMode};
use crate::error::{Error, Result};
use crate::format::frame::{self, Header, Kind, Lag, Seed};
use crate::format::redo::summary::{self, BLOCK_BYTES};
use crate::format::redo::{Join, Neighbours, Progress};

pub(crate) const NAME: &str = "PARTS";
const NEXT_NAME: &str = "PARTS.next";
const BUFFER_BYTES: usize = 256 << 10;

/// The file outlives any uuid of the journal's log.
pub(super) fn seed() -> Seed {
    Seed::of_segment(&[0; 16], 0)
}

/// Durably replaces the file. The caller must have the journal's lock.
pub(crate) fn replace(disk: &dyn Disk, directory: &Path, parts: &BTreeMap<u64, Arc<Part>>) -> Result<()> {
    let path = directory.join(NAME);
    let next = directory.join(NEXT_NAME);
    remove(disk, &next)?;
    if parts.is_empty() {
        // If a power cut brings it back, the next checkpoint deletes it again.
        return remove(disk, &path);
    }
    if let Err(error) = write(disk, &next, parts) {
        remove(disk, &next)?;
        return Err(error);
    }
    disk::retry_interrupted(|| disk.rename(&next, &path))
        .map_err(|error| Error::io("replacing", &path, None, error))?;
    disk::sync_dir(disk, directory).map_err(|error| Error::failed_sync(directory, error))
}

fn remove(disk: &dyn Disk, path: &Path) -> Result<()> {
    disk::remove_if_present(disk, path).map_err(|error| Error::io("deleting", path, None, error))
}

fn write(disk: &dyn Disk, path: &Path, parts: &BTreeMap<u64, Arc<Part>>) -> Result<()> {
    let writes = || parts.iter().flat_map(|(member, part)| part.writes(*member));
    let count = writes().count() as u64;
    let joins: Vec<Join> = parts.iter().map(|(member, part)| join_of(*member, part, count)).collect();
    let records = writes().map(|write| write.encode()).chain(summary::twice(&joins, BLOCK_BYTES));

    let bytes = parts.values().map(|part| part.bytes()).sum();
    let failed = |error| Error::io_or_no_space("writing", path, bytes, error);
    let file = disk::retry_interrupted(|| disk.open(path, OpenMode::CreateNew)).map_err(failed)?;
    write_frames(file.as_ref(), records).map_err(failed)?;
    disk::sync_file(disk, file.as_ref()).map_err(|error| Error::failed_sync(path, error))
}

/// `as_of` is the number of writes in the file.
fn join_of(member: u64, part: &Part, as_of: u64) -> Join {
    let progress = match part.coverage_without_writes(member) {
        Coverage::GapsBefore(end) => Some(Progress { as_of, end }),
        Coverage::Complete | Coverage::Unknown => None,
    };
    let is_complete = part.coverage == Coverage::Complete;
    Join { member, link: part.link.clone(), since: 0, is_complete, neighbours: Neighbours::NONE, progress }
}

fn write_frames(file: &dyn DiskFile, records: impl Iterator<Item = Vec<u8>>) -> std::io::Result<()> {
    let seed = seed();
    let mut buffer = Vec::new();
    let mut position = 0;
    for (record, ordinal) in records.zip(0..) {
        let length = u32::try_from(record.len()).map_err(std::io::Error::other)?;
        let header = Header { kind: Kind::Record, timed: false, length, ordinal, lag: Lag::ZERO };
        frame::encode_into(&mut buffer, &header, &record, seed);
        if buffer.len() >= BUFFER_BYTES {
            disk::write_all_at(file, &buffer, position)?;
            position += buffer.len() as u64;
            buffer.clear();
        }
    }
    disk::write_all_at(file, &buffer, position)
}
