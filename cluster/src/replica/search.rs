//! Finds the entry that contains a user record.
//!
//! Each step reads and checks a whole entry, so the search guesses the place from the offsets.
//! Invariant: a guess only chooses which entry to read next. A wrong guess costs time, never a result.

use std::collections::BTreeMap;
use std::io;
use std::ops::Range;
use std::sync::{Mutex, MutexGuard, PoisonError};

use crate::format::entry::Entry;
use crate::replica::store::Store;

const MOST_LANDMARKS: usize = 1024;
/// After this many guesses, every other step halves the range.
const FREE_GUESSES: u32 = 4;

/// Entries that earlier searches have read: the index for each first offset, and the offset after.
#[derive(Debug, Default)]
pub(super) struct Landmarks(Mutex<BTreeMap<u64, (u64, u64)>>);

impl Landmarks {
    fn all(&self) -> MutexGuard<'_, BTreeMap<u64, (u64, u64)>> {
        self.0.lock().unwrap_or_else(PoisonError::into_inner)
    }

    fn note(&self, entry: &Entry) {
        let mut all = self.all();
        if all.len() >= MOST_LANDMARKS {
            let mut keeps = [true, false].into_iter().cycle();
            all.retain(|_, _| keeps.next() == Some(true));
        }
        all.insert(entry.first_offset, (entry.log_id.index(), entry.offsets().end));
    }

    /// Guesses which of the entries `indexes` contains `offset`. Together, they contain `offsets`.
    fn guess(&self, offset: u64, mut indexes: Range<u64>, mut offsets: Range<u64>) -> u64 {
        let all = self.all();
        match all.range(..=offset).next_back().filter(|(_, (index, _))| indexes.contains(index)) {
            Some((_, (index, end))) if offset < *end => return *index,
            Some((_, (index, end))) => (indexes.start, offsets.start) = (index + 1, *end),
            None => {}
        }
        let after = all.range(offset.saturating_add(1)..).next();
        if let Some((first, (index, _))) = after.filter(|(_, (index, _))| indexes.contains(index)) {
            (indexes.end, offsets.end) = (*index, *first);
        }
        let size = |range: &Range<u64>| u128::from(range.end.saturating_sub(range.start));
        let skip = size(&(offsets.start..offset)) * size(&indexes) / size(&offsets).max(1);
        indexes.start.saturating_add(u64::try_from(skip).unwrap_or(u64::MAX))
    }
}

impl Store {
    /// Finds the entry that contains the user record at `offset`. Returns the index of the first
    /// entry with `offsets().end > offset`. Searches only indexes below `end`, and returns `end` if
    /// nothing matches. Skips damaged entries.
    pub(crate) fn find(&self, offset: u64, end: u64) -> io::Result<u64> {
        Ok(self.search(offset, end)?.0)
    }

    /// Like [`Store::find`], but returns the entry.
    pub(crate) fn entry_with(&self, offset: u64, end: u64) -> io::Result<Entry> {
        let (index, entry) = self.search(offset, end)?;
        entry.map_or_else(|| self.entry(index), Ok)
    }

    /// Speeds up a later search for a record in `entry`, or just after it.
    pub(crate) fn note_landmark(&self, entry: &Entry) {
        self.landmarks.note(entry);
    }

    fn search(&self, offset: u64, end: u64) -> io::Result<(u64, Option<Entry>)> {
        if let Some(entry) = self.recent_with(offset).filter(|entry| entry.log_id.index() < end) {
            return Ok((entry.log_id.index(), Some(entry)));
        }
        let (mut indexes, mut offsets, mut steps) = (self.indexes().start..end, self.offsets(), 0);
        while !indexes.is_empty() {
            steps += 1;
            let middle = match steps > FREE_GUESSES && steps % 2 == 1 {
                true => indexes.start + (indexes.end - indexes.start) / 2,
                false => self.landmarks.guess(offset, indexes.clone(), offsets.clone()).min(indexes.end - 1),
            };
            match self.first_intact(middle..indexes.end)?.inspect(|entry| self.landmarks.note(entry)) {
                Some(entry) if entry.offsets().end <= offset => {
                    (indexes.start, offsets.start) = (entry.log_id.index() + 1, entry.offsets().end);
                }
                Some(entry) if entry.first_offset <= offset => {
                    return Ok((entry.log_id.index(), Some(entry)));
                }
                later => {
                    (indexes.end, offsets.end) = (middle, later.map_or(offsets.end, |it| it.first_offset))
                }
            }
        }
        Ok((indexes.start, None))
    }
}
