//! The state of a log after all edits of a manifest.
//!
//! [`State::apply`] applies one edit, and [`State::edits`] converts the state back into edits.
//! `apply` rejects an edit that contradicts the state. A contradiction means that the manifest is
//! damaged. Invariants: segments with higher ids have higher offsets. All sealed segments come
//! before the unsealed segments.

use std::collections::{BTreeMap, BTreeSet};
use std::fmt;
use std::ops::Range;

use super::edit::{Born, Close, Edit, Seal};
use super::history::{Epoch, History};
use crate::format::redo::Link;
use crate::support::mutant::{self, Mutant};

/// A set of offsets, stored as sorted ranges. The ranges never overlap or touch.
#[derive(Debug, Clone, Default, PartialEq, Eq)]
pub struct OffsetRanges(BTreeMap<u64, u64>);

impl OffsetRanges {
    /// Adds a range.
    pub fn insert(&mut self, range: Range<u64>) {
        if range.is_empty() {
            return;
        }
        let (mut start, mut end) = (range.start, range.end);
        while let Some((&first, &last)) = self.0.range(..=end).next_back().filter(|(_, last)| **last >= start)
        {
            start = start.min(first);
            end = end.max(last);
            self.0.remove(&first);
        }
        self.0.insert(start, end);
    }

    /// Removes a range.
    pub fn remove(&mut self, range: Range<u64>) {
        if range.is_empty() {
            return;
        }
        while let Some((&first, &last)) =
            self.0.range(..range.end).next_back().filter(|(_, last)| **last > range.start)
        {
            self.0.remove(&first);
            if first < range.start {
                self.0.insert(first, range.start);
            }
            if last > range.end {
                self.0.insert(range.end, last);
            }
        }
    }

    /// Whether the set contains `offset`.
    pub fn contains(&self, offset: u64) -> bool {
        self.0.range(..=offset).next_back().is_some_and(|(_, end)| *end > offset)
    }

    /// Returns the end of the range that contains `offset`.
    pub fn end_of(&self, offset: u64) -> Option<u64> {
        self.0.range(..=offset).next_back().map(|(_, end)| *end).filter(|end| *end > offset)
    }

    /// Returns the start of the first range that begins at `offset` or later.
    pub(crate) fn next_start(&self, offset: u64) -> Option<u64> {
        self.0.range(offset..).next().map(|(start, _)| *start)
    }

    /// Returns the start of the range that contains `offset`.
    pub(crate) fn start_of(&self, offset: u64) -> Option<u64> {
        self.0.range(..=offset).next_back().filter(|(_, end)| **end > offset).map(|(start, _)| *start)
    }

    /// Returns the lowest offset from which `count` offsets below `end` are outside the set.
    pub(crate) fn count_back(&self, end: u64, count: u64) -> u64 {
        let mut first = end.saturating_sub(count);
        for (start, stop) in self.0.range(..end).rev() {
            if *stop <= first {
                break;
            }
            first = first.saturating_sub((*stop).min(end) - start);
        }
        first
    }

    /// Whether the set contains every offset in `range`.
    pub fn covers(&self, range: &Range<u64>) -> bool {
        range.is_empty() || self.0.range(..=range.start).next_back().is_some_and(|(_, end)| *end >= range.end)
    }

    /// Counts the offsets that are both in `range` and in this set.
    pub fn count_in(&self, range: &Range<u64>) -> u64 {
        let ranges = self.0.range(..range.end).rev().take_while(|(_, end)| **end > range.start);
        ranges
            .map(|(start, end)| (*end).min(range.end) - (*start).max(range.start))
            .fold(0, u64::saturating_add)
    }

    /// Counts the offsets in `range` that are not in this set.
    pub fn count_others_in(&self, range: &Range<u64>) -> u64 {
        if range.is_empty() { 0 } else { range.end - range.start - self.count_in(range) }
    }

    /// The number of offsets in the set.
    pub fn count(&self) -> u64 {
        self.0.iter().map(|(start, end)| end - start).fold(0, u64::saturating_add)
    }

    /// Whether the set is empty.
    pub fn is_empty(&self) -> bool {
        self.0.is_empty()
    }

    /// Returns the ranges in ascending order.
    pub fn iter(&self) -> impl Iterator<Item = Range<u64>> + '_ {
        self.0.iter().map(|(start, end)| *start..*end)
    }
}

/// The information that the manifest contains about one segment.
#[derive(Debug, Clone, PartialEq, Eq, Default)]
pub struct SegmentState {
    /// The segment's first offset, or `None` if the manifest does not specify it.
    pub base: Option<u64>,
    /// The records that were already durable when the segment's Create edit was written.
    pub born: Option<Born>,
    /// The data of the Seal edit, or `None` if the segment is unsealed.
    pub seal: Option<Seal>,
}

/// The state of a log after all edits.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct State {
    /// The uuid of the log.
    pub uuid: [u8; 16],
    /// The time when the log was created, in milliseconds since the Unix epoch.
    pub created_millis: u64,
    /// The offset at which the log originally began.
    pub first_offset: u64,
    /// The highest segment id that was ever used.
    pub last_id: u64,
    /// The log's current first offset. All records below this offset were removed.
    pub front: u64,
    /// The segments, sorted by id. Sorting by id also sorts them by offset.
    pub segments: BTreeMap<u64, SegmentState>,
    /// Segments that are no longer in the log. Their files must still be moved to `quarantine/`.
    pub quarantined: BTreeSet<u64>,
    /// The offsets of damaged records.
    pub damaged: OffsetRanges,
    /// The offsets of records that a repair marked as lost.
    pub lost: OffsetRanges,
    /// The named values of the log.
    pub meta: BTreeMap<String, Vec<u8>>,
    /// The log's epochs.
    pub history: History,
    /// `Some(end)` marks this log as a copy. The records below `end` were durable in the original
    /// log. Opening the copy for writing resets this field to `None`.
    pub copied: Option<u64>,
    /// The `Close` edit at the end of the manifest. `None` if the last edit is not a `Close`.
    pub closed: Option<Close>,
    /// A shared journal that may have records which the stores lack. The link is in the head of the
    /// MANIFEST, and no edit has it. A log that is read through its journal shows none.
    pub journal: Option<Box<Link>>,
}

/// An edit that contradicts the edits before it.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct Contradiction {
    /// The zero-based index of the edit in the file.
    pub edit: u64,
    /// A description of the contradiction.
    pub why: &'static str,
}

impl fmt::Display for Contradiction {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        write!(f, "entry {}: {}", self.edit, self.why)
    }
}

impl std::error::Error for Contradiction {}

impl State {
    /// Creates the state of a new log.
    pub fn begin(uuid: [u8; 16], created_millis: u64, first_offset: u64) -> State {
        State {
            uuid,
            created_millis,
            first_offset,
            last_id: 0,
            front: first_offset,
            segments: BTreeMap::new(),
            quarantined: BTreeSet::new(),
            damaged: OffsetRanges::default(),
            lost: OffsetRanges::default(),
            meta: BTreeMap::new(),
            history: History::begin(&uuid, first_offset),
            copied: None,
            closed: None,
            journal: None,
        }
    }

    /// Applies all edits of a file.
    ///
    /// # Errors
    /// Returns [`Contradiction`] if an edit contradicts the edits before it.
    pub fn fold(edits: impl IntoIterator<Item = Edit>) -> Result<State, Contradiction> {
        let mut edits = edits.into_iter().zip(0u64..);
        let first = edits.next().map(|(edit, _)| edit);
        let Some(Edit::Init { uuid, created_millis, first_offset, last_id }) = first else {
            return Err(Contradiction { edit: 0, why: "the first entry does not create a log" });
        };
        let mut state = State { last_id, ..State::begin(uuid, created_millis, first_offset) };
        let mut last = 0;
        for (edit, number) in edits {
            state.apply(edit).map_err(|why| Contradiction { edit: number, why })?;
            last = number;
        }
        state.join_segments().map_err(|why| Contradiction { edit: last, why })?;
        Ok(state)
    }

    /// Applies the rules of `create` and `seal` to the neighbours that a `Drop` or an `Epoch` has left.
    /// Otherwise, a log could open whose next manifest cannot be written. This waits for the last edit,
    /// because a truncation takes several.
    fn join_segments(&mut self) -> Result<(), &'static str> {
        let mut previous_end = None;
        for segment in self.segments.values_mut() {
            segment.base = segment.base.or(previous_end);
            if segment.base < previous_end {
                return Err("a segment overlaps the previous segment");
            }
            previous_end = segment.seal.map(|seal| seal.next_offset);
            if previous_end.is_some() && previous_end < segment.base {
                return Err("a segment ends before its first offset");
            }
        }
        Ok(())
    }

    /// Applies one more edit.
    ///
    /// # Errors
    /// If the edit contradicts the state, returns an error message. After an error, do not use the
    /// state any more.
    pub fn apply(&mut self, edit: Edit) -> Result<(), &'static str> {
        if self.closed.is_some() {
            return Err("this entry comes after the 'log closed' entry");
        }
        match edit {
            Edit::Init { .. } => return Err("the log is created a second time"),
            Edit::Create { id, base, born } => self.create(id, base, born)?,
            Edit::Seal { id, seal } => self.seal(id, seal)?,
            Edit::Drop { id, quarantine } => {
                // A `Drop` edit can refer to a segment that is no longer in `segments`. While a
                // dropped store waits to be moved to `quarantine/`, every new manifest repeats its
                // `Drop` edit.
                match self.segments.remove(&id) {
                    Some(gone) => self.forget_ranges(&gone),
                    None if quarantine && id <= self.last_id => {}
                    None => return Err("the entry removes an unknown segment"),
                }
                if quarantine {
                    self.quarantined.insert(id);
                }
            }
            Edit::TruncateFront { offset } => {
                // `front` can decrease only if the log is empty. An empty log can restart at any
                // offset.
                let holds_records = |segment: &SegmentState| segment.seal.is_some() || segment.born.is_some();
                if offset < self.front && self.segments.values().any(holds_records) {
                    return Err("the entry lowers the log's first offset");
                }
                self.front = offset;
                self.damaged.remove(0..offset);
                self.lost.remove(0..offset);
            }
            Edit::Close(close) => self.close(close)?,
            Edit::Damaged { offsets } => self.damaged.insert(offsets),
            Edit::Lost { offsets } => {
                self.damaged.remove(offsets.clone());
                self.lost.insert(offsets);
            }
            Edit::Meta { key, value: Some(value) } => {
                self.meta.insert(key, value);
            }
            Edit::Meta { key, value: None } => {
                self.meta.remove(&key);
            }
            Edit::Epoch(epoch) => self.begin_epoch(epoch),
            Edit::Copied { end } => self.copied = Some(end),
        }
        Ok(())
    }

    /// Starts an epoch, and discards the records from `epoch.start` onwards. The unsealed segments
    /// stay in the log. Any records in these segments are copies, with offsets below `epoch.start`.
    pub(crate) fn begin_epoch(&mut self, epoch: Epoch) {
        self.history.push(epoch);
        self.copied = None;
        self.damaged.remove(epoch.start..u64::MAX);
        self.lost.remove(epoch.start..u64::MAX);
        let mut next_base = Some(epoch.start);
        for segment in self.segments.values_mut().filter(|segment| segment.seal.is_none()) {
            if segment.born.is_none() {
                segment.base = next_base;
            }
            next_base = None;
        }
    }

    /// Removes a dropped segment's offsets from `damaged` and `lost`, because new records may reuse
    /// these offsets.
    fn forget_ranges(&mut self, gone: &SegmentState) {
        let Some(base) = gone.base else { return };
        let end = gone.seal.map_or(u64::MAX, |seal| seal.next_offset);
        self.damaged.remove(base..end);
        self.lost.remove(base..end);
    }

    fn create(&mut self, id: u64, base: Option<u64>, born: Option<Born>) -> Result<(), &'static str> {
        // Each new id is higher than all earlier ids, so no id is used twice.
        if self.segments.last_key_value().is_some_and(|(last, _)| *last >= id) {
            return Err("the new segment's id is too low");
        }
        if born.is_some_and(|born| base.is_none_or(|base| born.durable_end < base)) {
            return Err("the new segment's first offset is missing or too high");
        }
        let before = self.segments.last_key_value().and_then(|(_, before)| before.seal);
        if before.is_some_and(|before| base.is_some_and(|base| base < before.next_offset)) {
            return Err("the new segment overlaps the previous segment");
        }
        let base = base.or(before.map(|before| before.next_offset));
        if let (Some(base), None) = (base, born) {
            // New records will reuse these offsets, so remove the offsets from `damaged` and
            // `lost`.
            self.damaged.remove(base..u64::MAX);
            self.lost.remove(base..u64::MAX);
        }
        self.segments.insert(id, SegmentState { base, born, seal: None });
        self.last_id = self.last_id.max(id);
        Ok(())
    }

    fn seal(&mut self, id: u64, seal: Seal) -> Result<(), &'static str> {
        // Reject the edit unless all segments before `id` are sealed. Checking the previous segment
        // is enough, because segments are sealed in order.
        if self.segments.range(..id).next_back().is_some_and(|(_, before)| before.seal.is_none()) {
            return Err("a segment is marked as complete, but the previous segment is not");
        }
        let segment = self.segments.get_mut(&id).ok_or("an unknown segment is marked as complete")?;
        if segment.base.is_some_and(|base| seal.next_offset < base) {
            return Err("a segment ends before its first offset");
        }
        if let Some(before) = segment.seal {
            if seal.next_offset > before.next_offset || seal.length > before.length {
                return Err("the entry extends a segment that is already complete");
            }
            let end = before.next_offset;
            self.damaged.remove(seal.next_offset..end);
            self.lost.remove(seal.next_offset..end);
        }
        if let Some(segment) = self.segments.get_mut(&id) {
            segment.seal = Some(seal);
        }
        if let Some((_, successor)) = self.segments.range_mut(id + 1..).next() {
            match successor.base {
                None => successor.base = Some(seal.next_offset),
                Some(base) if base < seal.next_offset => return Err("a segment overlaps the next segment"),
                Some(_) => {}
            }
        }
        Ok(())
    }

    fn close(&mut self, close: Close) -> Result<(), &'static str> {
        if self.sealed().last().is_some_and(|(_, _, seal)| close.next_offset < seal.next_offset) {
            return Err("the log's end is lower than the end of a complete segment");
        }
        let active = self.unsealed().next().filter(|_| close.length > 0);
        if active.and_then(|(_, active)| active.base).is_some_and(|base| close.next_offset < base) {
            return Err("the log ends before the active segment starts");
        }
        self.closed = Some(close);
        Ok(())
    }

    /// Converts this state into a list of edits for a new manifest.
    pub fn edits(&self) -> Vec<Edit> {
        let mut last_id = self.last_id;
        if mutant::on(Mutant::IdsReused) {
            last_id = self.segments.last_key_value().map_or(0, |(id, _)| *id);
        }
        let mut edits = vec![Edit::Init {
            uuid: self.uuid,
            created_millis: self.created_millis,
            first_offset: self.first_offset,
            last_id,
        }];
        edits.extend(self.history.later().iter().copied().map(Edit::Epoch));
        if self.front != self.first_offset {
            edits.push(Edit::TruncateFront { offset: self.front });
        }
        edits.extend(self.quarantined.iter().map(|id| Edit::Drop { id: *id, quarantine: true }));
        for (id, segment) in &self.segments {
            edits.push(Edit::Create { id: *id, base: segment.base, born: segment.born });
            edits.extend(segment.seal.map(|seal| Edit::Seal { id: *id, seal }));
        }
        // Write the `Lost` edits before the `Damaged` edits. The order matters, because a `Lost`
        // edit removes its offsets from the set `damaged`.
        edits.extend(self.lost.iter().map(|offsets| Edit::Lost { offsets }));
        edits.extend(self.damaged.iter().map(|offsets| Edit::Damaged { offsets }));
        edits.extend(
            self.meta.iter().map(|(key, value)| Edit::Meta { key: key.clone(), value: Some(value.clone()) }),
        );
        edits.extend(self.copied.map(|end| Edit::Copied { end }));
        edits.extend(self.closed.map(Edit::Close));
        edits
    }

    /// The offset after the last sealed segment.
    pub fn sealed_end(&self) -> u64 {
        let mut sealed = self.segments.values().filter_map(|segment| segment.seal);
        sealed.next_back().map_or(self.first_unsealed_base(), |seal| seal.next_offset)
    }

    fn first_unsealed_base(&self) -> u64 {
        let first = self.segments.values().next().and_then(|segment| segment.base);
        first.unwrap_or(self.front)
    }

    /// The sealed segments in order.
    pub fn sealed(&self) -> impl Iterator<Item = (u64, &SegmentState, Seal)> {
        self.segments.iter().filter_map(|(id, segment)| Some((*id, segment, segment.seal?)))
    }

    /// The unsealed segments in order.
    pub fn unsealed(&self) -> impl Iterator<Item = (u64, &SegmentState)> {
        self.segments.iter().filter(|(_, segment)| segment.seal.is_none()).map(|(id, segment)| (*id, segment))
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    fn seal(next_offset: u64, length: u64) -> Seal {
        Seal { next_offset, length, first_millis: 1, last_millis: 2 }
    }

    fn begun() -> State {
        State::begin([7; 16], 5, 0)
    }

    fn with(edits: impl IntoIterator<Item = Edit>) -> Result<State, &'static str> {
        let mut state = begun();
        for edit in edits {
            state.apply(edit)?;
        }
        Ok(state)
    }

    fn create(id: u64) -> Edit {
        Edit::Create { id, base: None, born: None }
    }

    #[test]
    fn ranges_merge_and_split() {
        let mut ranges = OffsetRanges::default();
        ranges.insert(5..8);
        ranges.insert(10..12);
        ranges.insert(8..10);
        assert_eq!(ranges.iter().collect::<Vec<_>>(), vec![5..12; 1]);
        ranges.remove(6..7);
        assert_eq!(ranges.iter().collect::<Vec<_>>(), [5..6, 7..12]);
        assert!(ranges.contains(5) && !ranges.contains(6) && ranges.contains(11) && !ranges.contains(12));
        assert!(ranges.covers(&(8..12)) && !ranges.covers(&(5..8)));
        ranges.remove(8..8);
        assert_eq!(ranges.iter().collect::<Vec<_>>(), [5..6, 7..12], "nothing was removed");
        ranges.remove(0..100);
        assert!(ranges.is_empty());
    }

    #[test]
    fn replaying_the_edits_reproduces_the_state() {
        let state = with([
            create(1),
            create(2),
            Edit::Seal { id: 1, seal: seal(10, 2000) },
            create(3),
            Edit::TruncateFront { offset: 4 },
            Edit::Damaged { offsets: 5..7 },
            Edit::Lost { offsets: 6..8 },
            Edit::Meta { key: "vote".into(), value: Some(vec![1]) },
            Edit::Drop { id: 3, quarantine: true },
            Edit::Epoch(Epoch { id: 77, start: 12 }),
            Edit::Copied { end: 11 },
        ])
        .unwrap();
        assert_eq!(state.history.holds_to(77), Some(u64::MAX));
        assert_eq!(state.segments[&2].base, Some(12), "an unused segment begins where the epoch does");
        assert_eq!(State::fold(state.edits()), Ok(state));
        let state = with([create(1), create(2), Edit::Seal { id: 1, seal: seal(10, 2000) }]).unwrap();
        assert_eq!(state.segments[&2].base, Some(10), "a sealed predecessor's end is the base");
        assert_eq!(State::fold(state.edits()), Ok(state));
    }

    #[test]
    fn contradictions_are_refused() {
        let cases: Vec<(Vec<Edit>, &str)> = vec![
            (vec![create(2), create(2)], "the new segment's id is too low"),
            (
                vec![create(1), create(2), Edit::Seal { id: 2, seal: seal(1, 9) }],
                "a segment is marked as complete, but the previous segment is not",
            ),
            (vec![Edit::Seal { id: 1, seal: seal(1, 9) }], "an unknown segment is marked as complete"),
            (vec![Edit::Drop { id: 1, quarantine: false }], "the entry removes an unknown segment"),
            (
                vec![
                    create(1),
                    Edit::Seal { id: 1, seal: seal(5, 9) },
                    Edit::Seal { id: 1, seal: seal(6, 9) },
                ],
                "the entry extends a segment that is already complete",
            ),
            (
                vec![
                    create(1),
                    Edit::Seal { id: 1, seal: seal(8, 9) },
                    Edit::TruncateFront { offset: 5 },
                    Edit::TruncateFront { offset: 4 },
                ],
                "the entry lowers the log's first offset",
            ),
            (
                vec![Edit::Close(Close { length: 0, next_offset: 0 }), Edit::TruncateFront { offset: 5 }],
                "this entry comes after the 'log closed' entry",
            ),
            (
                vec![
                    create(1),
                    Edit::Seal { id: 1, seal: seal(5, 9) },
                    Edit::Create { id: 2, base: Some(4), born: None },
                ],
                "the new segment overlaps the previous segment",
            ),
            (
                vec![
                    create(1),
                    Edit::Seal { id: 1, seal: seal(5, 9) },
                    Edit::Close(Close { length: 0, next_offset: 4 }),
                ],
                "the log's end is lower than the end of a complete segment",
            ),
            (
                vec![
                    Edit::Create { id: 1, base: Some(5), born: None },
                    Edit::Close(Close { length: 2000, next_offset: 4 }),
                ],
                "the log ends before the active segment starts",
            ),
        ];
        for (edits, why) in cases {
            assert_eq!(with(edits.clone()).unwrap_err(), why, "{edits:?}");
        }
        assert!(State::fold([create(1)]).is_err());
    }

    #[test]
    fn replaying_the_edits_reproduces_the_state_after_a_reset() {
        let mut state = State::begin([7; 16], 5, 100);
        let reset = [Edit::Epoch(Epoch { id: 1, start: 50 }), Edit::TruncateFront { offset: 50 }];
        let went_on = [Edit::TruncateFront { offset: 60 }, Edit::Epoch(Epoch { id: 2, start: 70 })];
        for edit in reset.into_iter().chain(went_on) {
            state.apply(edit).unwrap();
        }
        assert_eq!((state.first_offset, state.front), (100, 60));
        assert_eq!(State::fold(state.edits()), Ok(state));
    }

    #[test]
    fn truncate_back_lowers_the_seal_and_clears_later_damage() {
        let state = with([
            create(1),
            Edit::Seal { id: 1, seal: seal(10, 2000) },
            Edit::Damaged { offsets: 8..9 },
            create(2),
            Edit::Drop { id: 2, quarantine: false },
            Edit::Seal { id: 1, seal: seal(6, 1500) },
            create(3),
        ])
        .unwrap();
        assert!(state.damaged.is_empty());
        assert_eq!(state.sealed_end(), 6);
        assert_eq!(state.segments[&3].base, Some(6));
    }
}
