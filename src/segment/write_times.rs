//! Finds out when the records of a segment were written.
//!
//! Only some frames contain a timestamp. The first record of each write has a timestamp. A record
//! also has a timestamp if its ordinal is a multiple of [`TIMED_EVERY`]. Invariant: an unknown
//! timestamp never makes a search miss a record.

use std::sync::atomic::Ordering;

use super::Segment;
use crate::disk;
use crate::error::{Error, Result};
use crate::format::frame::TIMED_EVERY;
use crate::segment::store::ReadFailure;

const NANOS_EACH_MILLI: u64 = 1_000_000;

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
        let mut is_damaged = false;
        for before in (ordinal.saturating_sub(TIMED_EVERY)..=ordinal).rev() {
            match self.time_in_frame(before, verify)? {
                InFrame::Time(nanos) if !is_damaged => return Ok(Some(nanos)),
                InFrame::Time(_) => break,
                InFrame::None => {}
                InFrame::Damaged => is_damaged = true,
            }
        }
        if is_damaged {
            for next in ordinal.saturating_add(1)..ordinal.saturating_add(TIMED_EVERY).min(self.held()) {
                if let InFrame::Time(nanos) = self.time_in_frame(next, verify)? {
                    return Ok(Some(nanos));
                }
            }
        }
        Ok(None)
    }

    fn time_in_frame(&self, ordinal: u32, verify: bool) -> Result<InFrame> {
        let store = self.store()?;
        let at = |position| store.time_at(position, ordinal, verify, self.place.use_maps);
        let mut found = self.position(ordinal)?.map(at);
        // The index entry may be wrong. If so, `read` rebuilds the index, and the lookup can be
        // repeated.
        if !matches!(found, Some(Ok(_))) {
            match self.read(self.base.saturating_add(u64::from(ordinal)), verify) {
                Ok(_) => found = self.position(ordinal)?.map(at),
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
        let (mut low, mut high) = (0, count);
        let mut is_known = true;
        while low < high {
            let middle = low + (high - low) / 2;
            match self.written_at(middle, verify)? {
                Some(time) if time >= nanos => high = middle,
                time => (low, is_known) = (middle + 1, time.is_some()),
            }
        }
        // If the timestamp of record `low - 1` is unknown, that record may match the search too.
        // Return 0 in that case, so that the caller misses no record. Unknown timestamps occur only
        // in damaged records or at the start of a segment.
        Ok(if is_known { low } else { 0 })
    }
}
