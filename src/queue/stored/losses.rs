//! What a queue remembers of its losses in a named value: those that an operator has dismissed, and the jobs that
//! only a backup still has. docs/FORMAT.md has the bytes.
//!
//! Invariant: the value errs on one side only. If it is lost or older than the records, a loss looks undismissed.
//! And a job that has come back is never among `freed_ids`.

use std::ops::Range;

use super::missing::MissingJobs;
use super::read;
use super::record::{Event, Totals};
use super::state::State;
use crate::error::Result;
use crate::format::fields::{Decoder, Encoder};
use crate::format::queue::LOSSES_KEY;
use crate::log::Log;
use crate::manifest::OffsetRanges;
use crate::options::MAX_OFFSET;

/// Each set keeps this many ranges. So the value stays below 5 KiB, which the smallest queue has room for.
const MOST_RANGES: usize = 128;

/// The counts of a queue's losses.
#[derive(Debug, Clone, Copy, Default, PartialEq, Eq)]
pub(crate) struct Counts {
    pub(crate) jobs: u64,
    pub(crate) uncounted: u64,
}

impl Counts {
    pub(crate) fn of(totals: &Totals) -> Counts {
        Counts { jobs: totals.lost, uncounted: totals.uncounted_losses.into() }
    }
}

/// A job whose record was about to be appended. Only that record shows whether the job has come back.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(crate) struct Returning {
    pub(crate) id: u64,
    pub(crate) offset: u64,
}

#[derive(Debug, Clone, Default, PartialEq, Eq)]
pub(crate) struct Losses {
    pub(crate) dismissed: Counts,
    /// The jobs that were damaged when the queue freed their segments. Some can have ended in those records.
    pub(crate) freed_ids: OffsetRanges,
    /// Their records are among these.
    pub(crate) freed_offsets: OffsetRanges,
    /// The number of such jobs for whose ids there was no room.
    pub(crate) unlisted_jobs: u64,
    pub(crate) returning: Option<Returning>,
}

/// The losses of a queue that no repair can undo, and that no operator has dismissed.
#[derive(Debug, Clone, Default, PartialEq, Eq)]
pub struct OpenLosses {
    /// The number of lost jobs.
    pub jobs: u64,
    /// Whether damage has hidden if more jobs were lost.
    pub may_be_more: bool,
    /// The jobs that a backup could bring back.
    pub freed_ids: OffsetRanges,
    /// Their records are among these.
    pub freed_offsets: OffsetRanges,
    /// The number of further such jobs, whose ids the queue had no room for.
    pub unlisted_jobs: u64,
}

impl OpenLosses {
    /// Whether there is nothing to dismiss.
    pub fn is_empty(&self) -> bool {
        self.jobs == 0 && !self.may_be_more
    }
}

impl Losses {
    /// Reads the value, and makes it fit the records. `stored` are the counts that those have.
    pub(super) fn read(log: &Log, state: &State, stored: Counts) -> Result<Losses> {
        let mut losses = log.meta(LOSSES_KEY)?.and_then(|value| Losses::decode(&value)).unwrap_or_default();
        // Damage or a repair can lower a count. The difference must not hide a later loss.
        losses.dismissed.jobs = losses.dismissed.jobs.min(stored.jobs);
        losses.dismissed.uncounted = losses.dismissed.uncounted.min(stored.uncounted);
        if let Some(returning) = losses.returning.take()
            && may_have_returned(log, returning)?
        {
            losses.forget(returning.id..returning.id + 1);
        }
        // A crash can have come before the deletion, and a repair after that.
        for ids in losses.freed_ids.clone().iter() {
            let present = state.items_from(ids.start).map(|item| item.ids());
            present.take_while(|present| present.start < ids.end).for_each(|present| losses.forget(present));
        }
        Ok(losses)
    }

    /// `counts` are those of the jobs that no repair can bring back.
    pub(crate) fn open(&self, counts: Counts) -> OpenLosses {
        OpenLosses {
            jobs: counts.jobs.saturating_sub(self.dismissed.jobs),
            may_be_more: counts.uncounted > self.dismissed.uncounted,
            freed_ids: self.freed_ids.clone(),
            freed_offsets: self.freed_offsets.clone(),
            unlisted_jobs: self.unlisted_jobs,
        }
    }

    pub(crate) fn note_freed(&mut self, missing: &MissingJobs) {
        missing.ids.iter().for_each(|ids| self.freed_ids.insert(ids));
        self.freed_ids.insert(missing.skipped_ids.clone());
        missing.offsets.iter().for_each(|offsets| self.freed_offsets.insert(offsets));
        self.keep_within_bounds();
    }

    /// No backup may bring back these jobs any more.
    pub(crate) fn forget(&mut self, ids: Range<u64>) {
        self.freed_ids.remove(ids);
        self.keep_within_bounds();
    }

    fn keep_within_bounds(&mut self) {
        let first_unlisted = self.freed_ids.iter().nth(MOST_RANGES);
        if let Some(ids) = first_unlisted.map(|first| first.start..u64::MAX) {
            self.unlisted_jobs = self.unlisted_jobs.saturating_add(self.freed_ids.count_in(&ids));
            self.freed_ids.remove(ids);
        }
        // More offsets only make a search longer.
        let surplus =
            self.freed_offsets.iter().skip(MOST_RANGES - 1).reduce(|first, next| first.start..next.end);
        surplus.into_iter().for_each(|offsets| self.freed_offsets.insert(offsets));
        if self.freed_ids.is_empty() {
            self.freed_offsets = OffsetRanges::default();
        }
    }

    /// Returns `None` if there is nothing to store.
    pub(crate) fn encode(&self) -> Option<Vec<u8>> {
        if *self == Losses::default() {
            return None;
        }
        let mut out = Encoder::default();
        out.varint(self.dismissed.jobs).varint(self.dismissed.uncounted).varint(self.unlisted_jobs);
        put_ranges(&mut out, &self.freed_ids);
        put_ranges(&mut out, &self.freed_offsets);
        if let Some(Returning { id, offset }) = self.returning {
            out.varint(id).varint(offset);
        }
        Some(out.finish())
    }

    fn decode(bytes: &[u8]) -> Option<Losses> {
        let it = &mut Decoder(bytes);
        let dismissed = Counts { jobs: it.varint()?, uncounted: it.varint()? };
        let unlisted_jobs = it.varint()?;
        let freed_ids = ranges(it)?;
        let freed_offsets = ranges(it)?;
        let mut returning = None;
        if !it.0.is_empty() {
            returning =
                Some(Returning { id: it.varint().filter(|id| *id <= MAX_OFFSET)?, offset: it.varint()? });
        }
        Some(Losses { dismissed, freed_ids, freed_offsets, unlisted_jobs, returning })
    }
}

/// Without the record, the job counts as back, because it must never come twice.
fn may_have_returned(log: &Log, returning: Returning) -> Result<bool> {
    let offsets = log.offsets();
    if !offsets.contains(&returning.offset) {
        return Ok(returning.offset < offsets.start);
    }
    let Some(record) = read::record_at(log, returning.offset)? else { return Ok(true) };
    Ok(matches!(read::decode(log, &record)?, Some(Event::Job { header, .. }) if header.id == returning.id))
}

fn put_ranges(out: &mut Encoder, set: &OffsetRanges) {
    out.varint(set.iter().count() as u64);
    for range in set.iter() {
        out.varint(range.start).varint(range.end - range.start);
    }
}

fn ranges(it: &mut Decoder<'_>) -> Option<OffsetRanges> {
    let mut set = OffsetRanges::default();
    for _ in 0..it.varint().filter(|count| *count <= MOST_RANGES as u64)? {
        let start = it.varint()?;
        let end = start.checked_add(it.varint()?).filter(|end| *end <= MAX_OFFSET)?;
        set.insert(start..end);
    }
    Some(set)
}

#[cfg(test)]
mod tests {
    use super::super::missing::Gap;
    use super::*;

    fn freed(ids: impl Iterator<Item = u64>) -> Losses {
        let mut missing = MissingJobs::none(Gap::Damaged(0));
        for id in ids {
            missing.ids.insert(id..id + 1);
            missing.offsets.insert(id + 2..id + 3);
        }
        let mut losses = Losses::default();
        losses.note_freed(&missing);
        losses
    }

    #[test]
    fn the_value_has_the_documented_bytes() {
        let returning = Some(Returning { id: 7, offset: 300 });
        let losses = Losses { dismissed: Counts { jobs: 3, uncounted: 1 }, returning, ..freed(7..9) };
        let documented = b"\x03\x01\0\x01\x07\x02\x01\x09\x02\x07\xAC\x02";
        assert_eq!(losses.encode().as_deref(), Some(&documented[..]));
        assert_eq!(Losses::decode(documented), Some(losses));
    }

    #[test]
    fn jobs_beyond_the_bound_are_counted() {
        let ids = || (0..1000).map(|nth| (1 << 61) + nth * 4);
        let losses = freed(ids());
        assert_eq!((losses.freed_ids.count(), losses.unlisted_jobs), (128, 872));
        assert!(ids().all(|id| losses.freed_offsets.contains(id + 2)));
        let value = losses.encode().unwrap();
        assert!(value.len() < 5 << 10);
        assert_eq!(Losses::decode(&value), Some(losses));
    }
}
