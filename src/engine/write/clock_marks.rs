//! Finds the age of records whose timestamps lie in the future.
//!
//! Timestamps never decrease. So after one append under a clock that is far ahead, all later
//! records get that future timestamp, which says nothing about their age. The log then keeps
//! *marks*: "the records below this offset existed when the clock showed this time".
//!
//! Invariant: a mark never makes a record look older than it is. Whenever marks are merged, the
//! later time wins. This module does no I/O.

use crate::engine::write::early_records::YEAR_2000_NANOS;
use crate::manifest::History;

/// The named value that keeps the marks across a restart.
pub(crate) const KEY: &str = "retention/clock";
/// The first bytes of that value. Without them, the value is the program's own.
const MAGIC: [u8; 8] = *b"STONECLK";
const MOST_MARKS: usize = 256;
/// Marks are this many times finer than the age limit.
const STEPS: u64 = 16;

#[derive(Debug, Clone, Copy, PartialEq, Eq)]
struct Mark {
    end: u64,
    nanos: u64,
}

/// The marks of one log, sorted by offset and by time.
#[derive(Debug, Clone, Default, PartialEq, Eq)]
pub(crate) struct ClockMarks(Vec<Mark>);

impl ClockMarks {
    /// Notes that the records below `end` exist at the time `nanos`. `age` is the age limit.
    pub(crate) fn note(&mut self, end: u64, nanos: u64, age: u64) {
        let step = (age / STEPS).max(1);
        if nanos >= YEAR_2000_NANOS {
            // The clock has been set, so the time since these marks has not really passed.
            self.0.retain(|mark| mark.nanos >= YEAR_2000_NANOS);
        }
        // A clock that is behind the last mark says nothing about the age of newer records.
        if self.0.last().is_some_and(|last| last.end >= end || last.nanos > nanos) {
            return;
        }
        self.0.pop_if(|last| last.nanos / step == nanos / step);
        if self.0.len() >= MOST_MARKS {
            self.0.remove(1);
        }
        self.0.push(Mark { end, nanos });
    }

    /// Returns the offset below which all records are older than `nanos`.
    pub(crate) fn older_than(&self, nanos: u64) -> u64 {
        self.0.iter().take_while(|mark| mark.nanos < nanos).last().map_or(0, |mark| mark.end)
    }

    /// Forgets the records from `end` on, because new records will reuse their offsets.
    pub(crate) fn cut_back(&mut self, end: u64) {
        self.0.iter_mut().for_each(|mark| mark.end = mark.end.min(end));
        self.0.dedup_by_key(|mark| mark.end);
    }

    /// Forgets the records below `front`.
    pub(crate) fn cut_front(&mut self, front: u64) {
        self.0.retain(|mark| mark.end > front);
    }

    /// Returns the bytes of the named value, or `None` if there are no marks.
    pub(crate) fn encode(&self, epoch: u64) -> Option<Vec<u8>> {
        let numbers = [epoch].into_iter().chain(self.0.iter().flat_map(|mark| [mark.end, mark.nanos]));
        (!self.0.is_empty()).then(|| MAGIC.into_iter().chain(numbers.flat_map(u64::to_le_bytes)).collect())
    }

    /// Reads the named value, and forgets the records that were truncated after it was stored.
    /// Returns `None` if the bytes are not marks.
    pub(crate) fn decode(bytes: &[u8], history: &History) -> Option<ClockMarks> {
        let (epoch, rest) = bytes.strip_prefix(&MAGIC)?.split_first_chunk::<8>()?;
        let (numbers, []) = rest.as_chunks::<8>() else { return None };
        let (pairs, []) = numbers.as_chunks::<2>() else { return None };
        let mark = |[end, nanos]: &[[u8; 8]; 2]| Mark {
            end: u64::from_le_bytes(*end),
            nanos: u64::from_le_bytes(*nanos),
        };
        let mut marks = ClockMarks(pairs.iter().take(MOST_MARKS).map(mark).collect());
        marks.cut_back(history.holds_to(u64::from_le_bytes(*epoch)).unwrap_or(0));
        Some(marks)
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::manifest::Epoch;

    #[test]
    fn marks_are_bounded_and_never_make_a_record_older() {
        let mut marks = ClockMarks::default();
        // The record at offset n is written at the time 10 n.
        (0..5000).for_each(|offset| marks.note(offset + 1, offset * 10, 1600));
        assert_eq!(marks.0.len(), MOST_MARKS);
        assert!((0..5000).all(|offset| marks.older_than(offset * 10) <= offset));
        assert_eq!(marks.older_than(49_000), 4900);
    }

    #[test]
    fn stored_marks_forget_truncated_records() {
        let mut history = History::begin(&[0; 16], 0);
        let mut marks = ClockMarks::default();
        marks.note(10, 100, 16);
        marks.note(20, 200, 16);
        let bytes = marks.encode(history.current().id).unwrap();
        assert_eq!(ClockMarks::decode(&bytes, &history), Some(marks));
        history.push(Epoch { id: 1, start: 15 });
        assert_eq!(ClockMarks::decode(&bytes, &history).unwrap().older_than(300), 15);
        assert_eq!(ClockMarks::decode(&bytes[..bytes.len() - 8], &history), None);
        assert_eq!(ClockMarks::decode(b"the program's own", &history), None);
    }
}
