//! Finds the entry that contains a user record.
//!
//! Each step reads and checks a whole entry, so the search guesses the place from the offsets.
//! Invariant: a guess only chooses which entry to read next. A wrong guess costs time, never a result.

use std::io;
use std::time::Duration;

use crate::format::entry::Entry;
use crate::format::parts::ages::{Ages, Mark};
use crate::replica::storage::landmarks::Place;
use crate::replica::storage::machine::Progress;
use crate::replica::storage::store::{Store, intact};

/// After this many guesses, every other step halves the range.
const FREE_GUESSES: u32 = 4;
/// Each reader of a log needs one known size.
const MOST_SIZES: usize = 64;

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

    /// The offset at which the entry at `index` begins, within the records of `now`. For a damaged entry,
    /// it is the first offset.
    pub(crate) fn offset_at(&self, index: u64, now: Progress) -> io::Result<u64> {
        Ok(match index {
            _ if index >= now.end => now.next_offset,
            _ if index <= self.indexes().start => now.first_offset,
            _ => intact(self.entry(index))?.map_or(now.first_offset, |entry| entry.first_offset),
        })
    }

    /// Marks when the entries with the records of `now` were written. A record seems younger by at most
    /// one step of the time between the oldest and the newest.
    pub(crate) fn sample_ages(&self, now: Progress) -> io::Result<Ages> {
        const STEPS: u64 = 128;
        let (first, mut marks) = (self.find(now.front(), now.end)?, Vec::<Mark>::new());
        let written =
            |index: u64| self.written_millis(index).ok_or_else(|| io::Error::other("an entry has no time"));
        let (oldest, newest) = (written(first)?, written(now.end.saturating_sub(1))?);
        for step in 0..=STEPS {
            let time = oldest.saturating_add(newest.saturating_sub(oldest).saturating_mul(step) / STEPS);
            let end = self.written_since(Duration::from_millis(time.saturating_add(1)))?.min(now.end);
            if end > marks.last().map_or(first, |last| last.end) {
                marks.push(Mark { end, millis: written(end - 1)? });
            }
        }
        Ok(Ages(marks.into()))
    }

    /// The index of the entry with `offset`, or of one shortly before it, if that needs no read. It is a hint.
    pub(crate) fn index_near(&self, offset: u64) -> Option<u64> {
        let first = || (offset == self.offsets().start).then(|| self.indexes().start);
        let recent = self.recent_with(offset).map(|entry| entry.log_id.index());
        recent.or_else(|| self.landmarks.near(offset)).or_else(first)
    }

    /// Speeds up a later search for a record in `entry`, or just after it.
    pub(crate) fn note_landmark(&self, entry: &Entry) {
        self.landmarks.note(entry);
    }

    /// The size of the batch or record at `place`, if it did not fit into a recent read.
    pub(crate) fn size_at(&self, place: Place) -> Option<usize> {
        self.landmarks.sizes().iter().find(|(known, _)| *known == place).map(|(_, size)| *size)
    }

    /// `place` must be committed.
    pub(crate) fn note_size(&self, place: Place, size: usize) {
        let mut sizes = self.landmarks.sizes();
        sizes.retain(|(known, _)| *known != place);
        sizes.truncate(MOST_SIZES - 1);
        sizes.push_front((place, size));
    }

    /// Like [`Store::find`], but also returns the entry if the search has read it.
    pub(crate) fn search(&self, offset: u64, end: u64) -> io::Result<(u64, Option<Entry>)> {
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
