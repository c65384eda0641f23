//! Finds the age of records that were written before the clock jumped.
//!
//! While a log is open, the wall clock should advance as much as the boot clock. A difference is a
//! *jump*, and is no time that has passed. Jumps backwards count too, so a correction cancels a jump.
//!
//! Invariant: nothing here makes a record look older than its timestamp says. This module does no I/O.

use crate::engine::write::early_records::YEAR_2000_NANOS;
use crate::manifest::History;

/// The named value that keeps the jumps across a restart. Programs skip the log's own keys by their
/// beginnings, and `retention/clock` is one of those.
pub(crate) const KEY: &str = "retention/clock-jumps";
/// The first bytes of that value. Without them, the value is the program's own.
const MAGIC: [u8; 8] = *b"STONEJMP";
const MOST_SPANS: usize = 64;

/// The smallest jump that counts under the age limit `age`. Below the floor, a pause of the thread
/// between its two readings would often look like a jump.
pub(crate) fn least_jump(age: u64) -> u64 {
    (age / 10).max(100_000_000)
}

/// One reading of both clocks.
#[derive(Debug, Clone, Copy)]
pub(crate) struct Clocks {
    pub(crate) wall_nanos: u64,
    pub(crate) boot_millis: u64,
}

/// Compares each reading of the clocks with the previous one.
#[derive(Debug)]
pub(crate) struct JumpWatch {
    previous: Clocks,
    /// Until the clock has reached this time once, it is known to be too early.
    right_from: u64,
}

impl JumpWatch {
    pub(crate) fn new(first: Clocks) -> JumpWatch {
        JumpWatch { previous: first, right_from: u64::MAX }
    }

    /// Returns by how much the clock has jumped, if that is at least `least`. `latest` is the time of
    /// the log's newest record.
    ///
    /// Setting a clock that has been too early since the opening is no jump. Otherwise, a device that
    /// starts in 1970 would never count the time for which it was switched off.
    pub(crate) fn observe(&mut self, now: Clocks, latest: u64, least: u64) -> Option<i128> {
        self.right_from = self.right_from.min(latest.max(YEAR_2000_NANOS));
        let passed = now.boot_millis.saturating_sub(self.previous.boot_millis).saturating_mul(1_000_000);
        let (wall, expected) = (now.wall_nanos, self.previous.wall_nanos.saturating_add(passed));
        if wall < YEAR_2000_NANOS && self.previous.wall_nanos >= YEAR_2000_NANOS {
            // The clock has lost its time. The reading after it is set again shows the whole jump.
            return None;
        }
        self.previous = now;
        if wall >= self.right_from {
            let was_too_early = expected < self.right_from;
            self.right_from = 0;
            if was_too_early {
                return None;
            }
        }
        (wall.abs_diff(expected) >= least).then(|| i128::from(wall) - i128::from(expected))
    }
}

/// The records from the previous span's end to `end`.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
struct Span {
    end: u64,
    /// The sum of all jumps since they were written.
    jumped: i128,
    /// They existed at this time, by the clock as it is after those jumps.
    seen: u64,
}

fn clamped(nanos: i128) -> u64 {
    u64::try_from(nanos.max(0)).unwrap_or(u64::MAX)
}

/// The jumps that the records of one log have been through.
#[derive(Debug, Clone, Default, PartialEq, Eq)]
pub(crate) struct ClockJumps {
    /// Sorted by offset.
    spans: Vec<Span>,
    /// Whether a restart without the spans could cost records.
    needs_storing: bool,
}

impl ClockJumps {
    /// Notes that the clock has jumped by `jump` to `now`, after the records below `end` were written.
    /// `last` is the timestamp of the newest one.
    pub(crate) fn note(&mut self, jump: i128, now: u64, end: u64, last: u64) {
        // The next opening would take a clock behind `last` for too early, and its next jump for time.
        self.needs_storing |= jump > 0 || (YEAR_2000_NANOS..last).contains(&now);
        for span in &mut self.spans {
            span.jumped += jump;
            span.seen = clamped(i128::from(span.seen) + jump).min(now);
        }
        if self.spans.last().is_none_or(|span| span.end < end) {
            self.spans.push(Span { end, jumped: jump, seen: now });
        }
        if self.spans.len() > MOST_SPANS {
            self.merge_closest();
        }
    }

    /// Merges the two spans that then cover the shortest time. So no span grows again and again.
    fn merge_closest(&mut self) {
        let covered = self.spans.array_windows().map(|[before, _, after]| after.seen.abs_diff(before.seen));
        let Some((_, place)) = covered.zip(1..).min() else { return };
        let earlier = self.spans.remove(place);
        if let Some(later) = self.spans.get_mut(place) {
            later.jumped = later.jumped.max(earlier.jumped);
            later.seen = later.seen.max(earlier.seen);
        }
    }

    /// Returns the offset below which all records are really older than `limit`. `stamped_before`
    /// gives the offset below which they look older than a time.
    pub(crate) fn older_than(&self, limit: u64, mut stamped_before: impl FnMut(u64) -> u64) -> u64 {
        let end = stamped_before(limit);
        let mut start = 0;
        for span in &self.spans {
            if start < end && span.jumped > 0 && span.seen >= limit {
                let older = stamped_before(limit.saturating_sub(clamped(span.jumped))).max(start);
                if older < span.end {
                    return older.min(end);
                }
            }
            start = span.end;
        }
        end
    }

    /// The time after the last jump.
    pub(crate) fn last_seen(&self) -> Option<u64> {
        self.spans.last().map(|span| span.seen)
    }

    /// Forgets the records from `end` on, because new records will reuse their offsets.
    pub(crate) fn cut_back(&mut self, end: u64) {
        self.spans.iter_mut().for_each(|span| span.end = span.end.min(end));
        self.spans.dedup_by_key(|span| span.end);
    }

    /// Forgets the records below `front`.
    pub(crate) fn cut_front(&mut self, front: u64) {
        self.spans.retain(|span| span.end > front);
        self.needs_storing &= !self.spans.is_empty();
    }

    /// Returns the bytes of the named value, or `None` if there is nothing to remember.
    ///
    /// A negative sum is stored as 0, because the clock may be corrected before the next opening.
    pub(crate) fn encode(&self, epoch: u64) -> Option<Vec<u8>> {
        let spans = self.spans.iter().flat_map(|span| [span.end, clamped(span.jumped), span.seen]);
        let numbers = [epoch].into_iter().chain(spans);
        self.needs_storing.then(|| MAGIC.into_iter().chain(numbers.flat_map(u64::to_le_bytes)).collect())
    }

    /// Reads the named value, and forgets the records that were truncated after it was stored.
    /// Returns `None` if the bytes have another form.
    pub(crate) fn decode(bytes: &[u8], history: &History) -> Option<ClockJumps> {
        let (numbers, []) = bytes.strip_prefix(&MAGIC)?.as_chunks::<8>() else { return None };
        let numbers: Vec<u64> = numbers.iter().copied().map(u64::from_le_bytes).collect();
        let (epoch, rest) = numbers.split_first()?;
        let (spans, []) = rest.as_chunks::<3>() else { return None };
        let span = |&[end, jumped, seen]: &[u64; 3]| Span { end, jumped: jumped.into(), seen };
        let spans = spans.iter().take(MOST_SPANS).map(span).collect();
        let mut jumps = ClockJumps { spans, needs_storing: true };
        // A repair or a salvage can lose the epoch, but keeps the offsets.
        jumps.cut_back(history.holds_to(*epoch).unwrap_or(u64::MAX));
        Some(jumps)
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::manifest::Epoch;

    #[test]
    fn many_jumps_stay_small_and_make_no_record_older() {
        // Record n is written at the true time 10 n. The clock jumps by 1000 after each record.
        let mut jumps = ClockJumps::default();
        (0..500).for_each(|offset| jumps.note(1000, offset * 1010 + 1000, offset + 1, offset * 1010));
        assert_eq!(jumps.encode(0).unwrap().len(), 16 + 24 * MOST_SPANS);
        for offset in 0..500 {
            let older = jumps.older_than(500_000 + offset * 10, |time| time.div_ceil(1010).min(500));
            assert!(older <= offset && offset - older <= 16, "{older} instead of {offset}");
        }
    }

    #[test]
    fn stored_jumps_forget_truncated_records() {
        let mut history = History::begin(&[0; 16], 0);
        let mut jumps = ClockJumps::default();
        jumps.note(1000, 2000, 10, 1000);
        let bytes = jumps.encode(history.current().id).unwrap();
        assert_eq!(ClockJumps::decode(&bytes, &history).as_ref(), Some(&jumps));
        assert_eq!(ClockJumps::decode(&bytes, &History::begin(&[1; 16], 0)).as_ref(), Some(&jumps));
        history.push(Epoch { id: 1, start: 8 });
        jumps.cut_back(8);
        assert_eq!(ClockJumps::decode(&bytes, &history), Some(jumps));
        assert_eq!(ClockJumps::decode(&bytes[..bytes.len() - 8], &history), None);
        assert_eq!(ClockJumps::decode(b"the program's own", &history), None);
    }
}
