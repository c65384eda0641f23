//! Finds the age of records whose timestamps are too early.
//!
//! The log can tell two cases: the clock is behind the last record, or it passes from before the
//! year 2000 to after. The age of such records counts from when the log sees that the clock is right.
//!
//! Invariant: nothing here makes a record look older than its timestamp says. Whenever spans are
//! merged, the later time wins. This module does no I/O.

use std::ops::Range;

use crate::manifest::History;

/// The named value that keeps the spans across a restart. Programs skip the log's own keys by their
/// beginnings, and `retention/clock` is one of those.
pub(crate) const KEY: &str = "retention/clock-behind";
/// The first bytes of that value. Without them, the value is the program's own.
const MAGIC: [u8; 8] = *b"STONEBHD";
const MOST_SPANS: usize = 64;
/// A clock that shows an earlier time may never have been set.
pub(crate) const YEAR_2000_NANOS: u64 = 946_684_800 * 1_000_000_000;

/// Records whose age counts from `nanos`.
#[derive(Debug, Clone, PartialEq, Eq)]
struct Span {
    offsets: Range<u64>,
    nanos: u64,
}

/// The records of one log whose timestamps are too early.
#[derive(Debug, Clone, Default, PartialEq, Eq)]
pub(crate) struct EarlyRecords {
    /// Sorted by time.
    spans: Vec<Span>,
    /// The clock has been behind since the log ended here.
    behind_from: Option<u64>,
}

impl EarlyRecords {
    /// Takes note of the clock. `last` is the timestamp of the newest of the `written` records, or 0
    /// if that is unknown.
    pub(crate) fn observe(&mut self, now: u64, last: u64, written: Range<u64>) {
        if now >= YEAR_2000_NANOS {
            let unset = self.spans.partition_point(|span| span.nanos < YEAR_2000_NANOS);
            let unset: Vec<Span> = self.spans.drain(..unset).collect();
            unset.into_iter().for_each(|span| self.count_from(span.offsets, now));
        }
        if now < self.latest(last) {
            self.behind_from.get_or_insert(written.end);
        } else if let Some(start) = self.behind_from.take() {
            self.count_from(start.max(written.start)..written.end, now);
        }
        if last > 0 {
            self.note_timestamp(written, last, now);
        }
    }

    /// Notes that the last of these records has the timestamp `nanos`.
    pub(crate) fn note_timestamp(&mut self, mut offsets: Range<u64>, nanos: u64, now: u64) {
        if nanos >= YEAR_2000_NANOS || now < YEAR_2000_NANOS {
            return;
        }
        // The age of a record begins only once, however often the device starts in 1970.
        while let Some(span) = self.spans.iter().find(|span| span.offsets.contains(&offsets.start)) {
            offsets.start = span.offsets.end;
        }
        self.count_from(offsets, now);
    }

    fn count_from(&mut self, offsets: Range<u64>, now: u64) {
        if offsets.is_empty() {
            return;
        }
        self.spans.push(Span { offsets, nanos: self.latest(now) });
        if self.spans.len() > MOST_SPANS {
            self.merge_closest();
        }
    }

    /// Merges the two spans that then cover the shortest time. So no span's time rises again and again.
    fn merge_closest(&mut self) {
        let neighbours = self.spans.iter().zip(self.spans.iter().skip(2));
        let covered = neighbours.map(|(before, after)| after.nanos.saturating_sub(before.nanos));
        let Some((_, place)) = covered.zip(1..).min() else { return };
        let earlier = self.spans.remove(place).offsets;
        if let Some(Span { offsets, .. }) = self.spans.get_mut(place) {
            *offsets = offsets.start.min(earlier.start)..offsets.end.max(earlier.end);
        }
    }

    /// The latest time from which the age of a record counts. `last` is the newest timestamp.
    pub(crate) fn latest(&self, last: u64) -> u64 {
        self.spans.last().map_or(last, |span| span.nanos.max(last))
    }

    pub(crate) fn is_clock_behind(&self) -> bool {
        self.behind_from.is_some()
    }

    /// Returns the first record that is not older than `nanos`, whatever its timestamp says.
    pub(crate) fn first_since(&self, nanos: u64) -> Option<u64> {
        let young = self.spans.iter().filter(|span| span.nanos >= nanos);
        young.map(|span| span.offsets.start).chain(self.behind_from).min()
    }

    /// Forgets the records from `end` on, because new records will reuse their offsets.
    pub(crate) fn cut_back(&mut self, end: u64) {
        self.spans.iter_mut().for_each(|span| span.offsets.end = span.offsets.end.min(end));
        self.spans.retain(|span| !span.offsets.is_empty());
        self.behind_from = self.behind_from.map(|start| start.min(end));
    }

    /// Forgets the records below `front`.
    pub(crate) fn cut_front(&mut self, front: u64) {
        self.spans.retain(|span| span.offsets.end > front);
    }

    /// Returns the bytes of the named value, or `None` if there is nothing to remember.
    pub(crate) fn encode(&self, epoch: u64) -> Option<Vec<u8>> {
        let spans = self.spans.iter().flat_map(|span| [span.offsets.start, span.offsets.end, span.nanos]);
        let numbers = [epoch, self.behind_from.unwrap_or(u64::MAX)].into_iter().chain(spans);
        let is_empty = *self == EarlyRecords::default();
        (!is_empty).then(|| MAGIC.into_iter().chain(numbers.flat_map(u64::to_le_bytes)).collect())
    }

    /// Reads the named value, and forgets the records that were truncated after it was stored.
    /// Returns `None` if the bytes have another form.
    pub(crate) fn decode(bytes: &[u8], history: &History) -> Option<EarlyRecords> {
        let (numbers, []) = bytes.strip_prefix(&MAGIC)?.as_chunks::<8>() else { return None };
        let numbers: Vec<u64> = numbers.iter().copied().map(u64::from_le_bytes).collect();
        let (&[epoch, behind_from], rest) = numbers.split_first_chunk()?;
        let (spans, []) = rest.as_chunks::<3>() else { return None };
        let Some(end) = history.holds_to(epoch) else {
            // The offsets may mean other records, so any record may be early.
            return Some(EarlyRecords { spans: Vec::new(), behind_from: Some(0) });
        };
        let behind_from = Some(behind_from).filter(|start| *start != u64::MAX);
        let mut early = EarlyRecords { spans: Vec::new(), behind_from };
        spans.iter().for_each(|&[start, end, nanos]| early.count_from(start..end, nanos));
        early.cut_back(end);
        Some(early)
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::manifest::Epoch;

    const DAY: u64 = 24 * 3600 * 1_000_000_000;

    #[test]
    fn ten_years_of_daily_starts_in_1970_stay_small_and_make_no_record_older() {
        let time_of = |day: u64| YEAR_2000_NANOS + day * DAY;
        let mut early = EarlyRecords::default();
        for day in 0..3650 {
            early.observe(1, 1, 0..day);
            early.observe(time_of(day), 1, 0..day + 1);
        }
        assert_eq!(early.encode(0).unwrap().len(), 24 + 24 * MOST_SPANS);
        for day in 0..3650 {
            let first = early.first_since(time_of(day)).unwrap();
            assert!(first <= day && day - first <= 3650 / 30, "day {day} keeps {first}");
        }
    }

    #[test]
    fn stored_spans_forget_truncated_records() {
        let mut history = History::begin(&[0; 16], 0);
        let spans = vec![Span { offsets: 5..10, nanos: 100 }, Span { offsets: 20..30, nanos: 200 }];
        let early = EarlyRecords { spans, behind_from: Some(40) };
        let bytes = early.encode(history.current().id).unwrap();
        assert_eq!(EarlyRecords::decode(&bytes, &history), Some(early));
        history.push(Epoch { id: 1, start: 8 });
        let cut = EarlyRecords { spans: vec![Span { offsets: 5..8, nanos: 100 }], behind_from: Some(8) };
        assert_eq!(EarlyRecords::decode(&bytes, &history), Some(cut));
        let of_another = EarlyRecords::decode(&bytes, &History::begin(&[1; 16], 0)).unwrap();
        assert_eq!(of_another.first_since(u64::MAX), Some(0));
        assert_eq!(EarlyRecords::decode(&bytes[..bytes.len() - 8], &history), None);
        assert_eq!(EarlyRecords::decode(b"the program's own", &history), None);
    }
}
