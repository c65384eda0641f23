//! Finds out when the records of a segment were written.
//!
//! Only some frames contain a timestamp. The first record of each write has a timestamp. A record
//! also has a timestamp if its ordinal is a multiple of [`TIMED_EVERY`]. Invariant: an unknown
//! timestamp never makes a search miss a record.

use std::sync::atomic::Ordering;

use super::Segment;
use super::rewind::{Rewind, Stamp};
use crate::disk;
use crate::error::{Error, Result};
use crate::format::frame::{self, TIMED_EVERY};
use crate::segment::store::{self, ReadFailure};
use crate::support::sync::lock;

const NANOS_EACH_MILLI: u64 = 1_000_000;
/// Reading such a frame costs little more than reading its header.
const SMALL_FRAME: u64 = 2 << 10;

/// Whether a frame contains a timestamp.
enum InFrame {
    Time(u64),
    None,
    Damaged,
}

impl Segment {
    /// Sets the timestamp of the segment's last record. The first call also sets the timestamp of
    /// the segment's first record.
    #[inline]
    pub(crate) fn touch(&self, nanos: u64) {
        let millis = nanos / NANOS_EACH_MILLI;
        if self.first_millis.load(Ordering::Relaxed) == 0 {
            self.first_millis.store(millis, Ordering::Relaxed);
        }
        self.last_millis.store(millis, Ordering::Relaxed);
    }

    /// Sets the timestamps of the first and the last record, in milliseconds. The value 0 means
    /// "unknown".
    pub(crate) fn with_times(self, first_millis: u64, last_millis: u64) -> Segment {
        self.first_millis.store(first_millis, Ordering::Relaxed);
        self.last_millis.store(last_millis, Ordering::Relaxed);
        self
    }

    /// Returns the timestamps of the first record and of record `count - 1`. Each is in
    /// milliseconds since the Unix epoch, or 0 if unknown.
    pub(crate) fn time_range(&self, count: u32) -> (u64, u64) {
        let last = self.last_millis.load(Ordering::Relaxed);
        // Read the timestamps from the frames. If an earlier process wrote the records, their
        // timestamps are not in memory.
        let look =
            |ordinal| self.written_at(ordinal, true).ok().flatten().map(|nanos| nanos / NANOS_EACH_MILLI);
        let last = if last == 0 { count.checked_sub(1).and_then(look).unwrap_or(0) } else { last };
        let first = look(0).unwrap_or_else(|| self.first_millis.load(Ordering::Relaxed));
        (first, last)
    }

    /// Returns lower and upper bounds for the last record's timestamp, in nanoseconds. The exact
    /// timestamp is not available, because the segment rounds it down to milliseconds. Returns
    /// `None` if the segment is unsealed or the time is unknown.
    pub(crate) fn last_written(&self) -> Option<(u64, u64)> {
        let millis = self.last_millis.load(Ordering::Relaxed);
        let start = millis.saturating_mul(NANOS_EACH_MILLI);
        (self.sealed.is_some() && millis > 0).then_some((start, start.saturating_add(NANOS_EACH_MILLI)))
    }

    /// Returns the time at which record `ordinal` was written. If the record's frame has no
    /// timestamp, uses the nearest timestamp before the record. If a damaged frame interrupts this
    /// backward search, uses the nearest timestamp after the record. Returns `None` if no nearby
    /// frame has a timestamp.
    pub(crate) fn written_at(&self, ordinal: u32, verify: bool) -> Result<Option<u64>> {
        Ok(self.time_search(verify).written_at(ordinal, None)?.nanos)
    }

    /// Like [`Segment::written_at`]. It does not try to read the offsets for which `is_gap` holds.
    pub(crate) fn stamp(&self, ordinal: u32, verify: bool, is_gap: &dyn Fn(u64) -> bool) -> Result<Stamp> {
        TimeSearch { is_gap, ..self.time_search(verify) }.written_at(ordinal, None)
    }

    /// The time that stands in for an unknown one: that of the last record, if the segment is sealed.
    pub(crate) fn latest_time(&self) -> Option<u64> {
        self.last_written().map(|(nanos, _)| nanos)
    }

    fn time_search(&self, verify: bool) -> TimeSearch<'_> {
        TimeSearch { segment: self, verify, rewind: Rewind::default(), is_gap: &|_| false }
    }

    fn time_in_frame(&self, ordinal: u32, verify: bool) -> Result<InFrame> {
        let store = self.store()?;
        let at = |position| {
            // A large record is read only if it has a time.
            let is_small = self.frame_bound(ordinal, position).is_some_and(|length| length <= SMALL_FRAME);
            if !is_small && !store.header_at(position, ordinal)?.timed {
                return Ok(None);
            }
            match self.read_at(store, position, ordinal, verify) {
                Err(_) if store.header_at(position, ordinal).is_ok_and(|header| !header.timed) => Ok(None),
                read => read.map(|found| found.time),
            }
        };
        let mut found = self.position(ordinal)?.map(at);
        // The index entry may be wrong. If so, `read` rebuilds the index, and the lookup can be
        // repeated.
        if !matches!(found, Some(Ok(_))) {
            match self.read(self.base.saturating_add(u64::from(ordinal)), verify) {
                Ok(read) => found = Some(Ok(read.time)),
                Err(error) if error.is_refusal() => return Err(error),
                // The first lookup has the more exact result.
                Err(_) => {}
            }
        }
        match found {
            Some(Ok(Some(nanos))) => Ok(InFrame::Time(nanos)),
            Some(Ok(None)) => Ok(InFrame::None),
            Some(Err(ReadFailure::Io(error))) if disk::is_refusal(&error) => {
                Err(Error::failed_read(store.path(), None, error))
            }
            _ => Ok(InFrame::Damaged),
        }
    }

    /// Searches the ordinals `0..count`. Returns the first ordinal with a timestamp of `nanos` or
    /// later, or `count` if all records are older. Returns 0 if an unknown timestamp makes the
    /// result uncertain.
    pub(crate) fn first_written_at(&self, nanos: u64, count: u32, verify: bool) -> Result<u32> {
        let mut search = self.time_search(verify);
        let mut low = 0;
        let mut high = count;
        let mut before_low = None;
        while low < high {
            let middle = low + (high - low) / 2;
            // Such a record has a time of its own, so one read decides.
            let below = middle - middle % TIMED_EVERY;
            let timed =
                [below, below.saturating_add(TIMED_EVERY)].into_iter().find(|it| (low..high).contains(it));
            let known = before_low.map(|nanos| Known { next: low, nanos });
            let stamp = match timed {
                Some(timed) => search.remembering(timed, known)?,
                None => {
                    search.rewind.load(self, low..high);
                    search.written_at(middle, known)?
                }
            };
            if stamp.nanos >= Some(nanos) {
                high = stamp.since.max(low);
            } else {
                low = timed.unwrap_or(middle) + 1;
                before_low = stamp.nanos;
            }
        }
        // If the timestamp of record `low - 1` is unknown, that record may match the search too.
        // Return 0 in that case, so that the caller misses no record. Unknown timestamps occur only
        // in damaged records or at the start of a segment.
        Ok(if before_low.is_some() { low } else { 0 })
    }
}

/// The time of the record before the ordinal `next`.
#[derive(Clone, Copy)]
struct Known {
    next: u32,
    nanos: u64,
}

/// Looks for times in the frames of one segment.
struct TimeSearch<'a> {
    segment: &'a Segment,
    verify: bool,
    rewind: Rewind,
    is_gap: &'a dyn Fn(u64) -> bool,
}

impl TimeSearch<'_> {
    /// Like `written_at`. If the record has a time of its own, only the segment's first search reads it.
    fn remembering(&mut self, ordinal: u32, known: Option<Known>) -> Result<Stamp> {
        let remembered = lock(&self.segment.searched_times).get(&ordinal).copied();
        if let Some(nanos) = remembered {
            return Ok(Stamp { nanos: Some(nanos), since: ordinal });
        }
        let InFrame::Time(nanos) = self.segment.time_in_frame(ordinal, self.verify)? else {
            return self.written_at(ordinal, known);
        };
        lock(&self.segment.searched_times).insert(ordinal, nanos);
        Ok(Stamp { nanos: Some(nanos), since: ordinal })
    }

    /// See [`Segment::written_at`]. The backward search ends at a `known` time.
    fn written_at(&mut self, ordinal: u32, known: Option<Known>) -> Result<Stamp> {
        let lowest = ordinal.saturating_sub(TIMED_EVERY);
        let known = known.filter(|known| known.next > lowest);
        let since = known.map_or(lowest, |known| known.next);
        let mut stamp = Stamp { nanos: known.map(|known| known.nanos), since };
        let mut is_damaged = false;
        for before in (since..=ordinal).rev() {
            match self.time_in_frame(before, before == ordinal)? {
                InFrame::Time(nanos) => {
                    stamp = Stamp { nanos: Some(nanos), since: before };
                    break;
                }
                InFrame::None => {}
                InFrame::Damaged => is_damaged = true,
            }
        }
        if !is_damaged {
            return Ok(stamp);
        }
        for next in ordinal.saturating_add(1)..ordinal.saturating_add(TIMED_EVERY).min(self.segment.held()) {
            if let InFrame::Time(nanos) = self.segment.time_in_frame(next, self.verify)? {
                return Ok(Stamp { nanos: Some(nanos), since: ordinal });
            }
        }
        Ok(Stamp { nanos: None, since: ordinal })
    }

    fn time_in_frame(&mut self, ordinal: u32, is_first: bool) -> Result<InFrame> {
        if (self.is_gap)(self.segment.base.saturating_add(ordinal.into())) {
            return Ok(InFrame::Damaged);
        }
        // The first frame often ends the search, so it is not worth a read of its neighbours.
        let uses_window = !is_first || self.rewind.holds(self.segment, ordinal);
        let shortcut = if uses_window { self.time_in_window(ordinal) } else { None };
        shortcut.map_or_else(|| self.segment.time_in_frame(ordinal, self.verify), Ok)
    }

    #[inline]
    fn time_in_window(&mut self, ordinal: u32) -> Option<InFrame> {
        let bytes = self.rewind.bytes_from(self.segment, ordinal)?;
        if !store::frame_in(bytes, ordinal, None)?.0.timed {
            return Some(InFrame::None);
        }
        let (header, payload) = store::frame_in(bytes, ordinal, self.segment.seed_if(self.verify))?;
        frame::split_time(&header, payload).1.map(InFrame::Time)
    }
}
