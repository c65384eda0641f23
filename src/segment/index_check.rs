//! Checks whether an index file matches the frames of its store.
//!
//! While scanning the store, call [`IndexCheck::record`] for each record in ascending order. The
//! check reads the index file twice: once to verify the checksum, and once to compare the entries.
//! The comparison stops at the first wrong entry. Invariant: only one chunk of the index is in
//! memory at a time, because a segment may have a billion records.

use std::path::Path;
use std::sync::Arc;

use super::{Unusable, open_index};
use crate::disk::{self, Disk, DiskFile, OpenMode};
use crate::format::names;
use crate::segment::index::{INDEX_HEADER_BYTES, IndexHeader, NO_FRAME};

/// The number of index entries that the check loads at a time. This number must be a multiple of
/// 64.
const PIECE_RECORDS: u32 = 1024;

/// An index file that is being compared with a store.
pub(crate) struct IndexCheck {
    state: Result<Open, Unusable>,
}

struct Open {
    header: IndexHeader,
    file: Arc<dyn DiskFile>,
    /// The ordinal of the first record in `positions`.
    start: u32,
    positions: Vec<u64>,
}

impl IndexCheck {
    /// Opens and validates the index file of segment `id`. Does not read the store.
    pub(crate) fn begin(
        disk: &dyn Disk,
        directory: &Path,
        uuid: &[u8; 16],
        id: u64,
        count: u32,
        store_length: u64,
    ) -> IndexCheck {
        let opened = open_index(disk, directory, uuid, id, count, store_length, false);
        let state = opened.map(|(header, file)| Open { header, file, start: 0, positions: Vec::new() });
        IndexCheck { state }
    }

    /// Checks that the index maps record `ordinal` to `position`.
    #[inline]
    pub(crate) fn record(&mut self, ordinal: u32, position: u64) {
        let Ok(open) = &mut self.state else { return };
        let place = ordinal.wrapping_sub(open.start) as usize;
        let found = match open.positions.get(place) {
            Some(found) => Ok(*found),
            None => open.load(ordinal),
        };
        let defect = match found {
            Ok(found) if found == position => return,
            Ok(_) => Unusable::Defect(format!("its entry for record {ordinal} is wrong")),
            Err(error) => error.into(),
        };
        self.state = Err(defect);
    }

    /// Returns the defect of the index, or `None` if the index is correct. Fails if the file could
    /// not be read for a passing reason.
    pub(crate) fn defect(self) -> std::io::Result<Option<String>> {
        match self.state {
            Ok(_) => Ok(None),
            Err(Unusable::Refused(error)) if disk::is_passing(&error) => Err(error),
            Err(unusable) => Ok(Some(unusable.to_string())),
        }
    }
}

/// Whether segment `id` has an index file with this record count and this store length. Reads only
/// the header of the index.
pub(crate) fn index_matches(
    disk: &dyn Disk,
    directory: &Path,
    uuid: &[u8; 16],
    id: u64,
    count: u32,
    store_length: u64,
) -> bool {
    open_index(disk, directory, uuid, id, count, store_length, true).is_ok()
}

/// What the header of an index file says.
#[derive(Debug, Clone, Copy)]
pub(crate) enum Indexed {
    Missing,
    Unreadable,
    Records(u64),
}

/// Reads how many records the index of segment `id` has. Fails if the system refuses the read.
pub(crate) fn indexed(disk: &dyn Disk, directory: &Path, id: u64) -> std::io::Result<Indexed> {
    let path = directory.join(names::index(id));
    let mut head = [0; INDEX_HEADER_BYTES];
    let file = disk::retry_interrupted(|| disk.open(&path, OpenMode::Read));
    match file.and_then(|file| disk::read_exact_at(file.as_ref(), &mut head, 0)) {
        Ok(()) => {
            let header = IndexHeader::parse(&head);
            Ok(header.map_or(Indexed::Unreadable, |header| Indexed::Records(header.count().into())))
        }
        Err(error) if error.kind() == std::io::ErrorKind::NotFound => Ok(Indexed::Missing),
        Err(error) if disk::is_refusal(&error) => Err(error),
        Err(_) => Ok(Indexed::Unreadable),
    }
}

impl Open {
    /// Loads the part of the index that covers record `ordinal`. Returns the record's position in
    /// the store.
    #[cold]
    fn load(&mut self, ordinal: u32) -> std::io::Result<u64> {
        self.start = ordinal - ordinal % PIECE_RECORDS;
        let file = self.file.as_ref();
        self.header.positions_with(self.start, PIECE_RECORDS, &mut self.positions, |buffer, position| {
            disk::read_exact_at(file, buffer, position)
        })?;
        let place = ordinal.saturating_sub(self.start) as usize;
        Ok(self.positions.get(place).copied().unwrap_or(NO_FRAME))
    }
}
