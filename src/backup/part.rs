//! Reads, compares and merges copies of one segment.
//!
//! Invariant: two copies are compared by their records, because a repair or a recovery can store
//! the same record in other bytes. Equal bytes are only a shortcut.

use std::ops::Range;

use super::bytes::{Bytes, Hashed, joined};
use crate::error::Result;
use crate::format::frame::{HEADER_BYTES, Kind, Seed, TIMED_EVERY};
use crate::format::scan::window::{Ahead, Window};
use crate::format::scan::{self, Extent, PROBE_BYTES, Run, Source};
use crate::manifest::catalog::Piece;
use crate::manifest::{OffsetRanges, State};
use crate::segment::index::MemoryIndex;
use crate::segment::store::{self, Base, FIRST_FRAME, Head, Origin, SECTOR};
use crate::segment::{index_frames, record_count};

/// One segment of a backup or of a capture.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(crate) struct Part {
    pub(crate) uuid: [u8; 16],
    pub(crate) id: u64,
    pub(crate) base: u64,
    /// The offset after the last record.
    pub(crate) end: u64,
    /// The position after the last record.
    pub(crate) length: u64,
}

/// Returns the sealed segment `id`.
pub(crate) fn part_of(state: &State, id: u64) -> Option<Part> {
    let segment = state.segments.get(&id)?;
    let (base, seal) = (segment.base.unwrap_or(state.front), segment.seal?);
    Some(Part { uuid: state.uuid, id, base, end: seal.next_offset, length: seal.length })
}

/// Returns the sealed segments, in order.
pub(crate) fn parts(state: &State) -> impl DoubleEndedIterator<Item = Part> + '_ {
    state.segments.keys().filter_map(|id| part_of(state, *id))
}

/// Returns the offsets that are in both ranges.
pub(crate) fn overlap(one: &Range<u64>, other: &Range<u64>) -> Range<u64> {
    one.start.max(other.start)..one.end.min(other.end)
}

/// Returns the members of `set` that are in `range`.
pub(crate) fn within(set: &OffsetRanges, range: &Range<u64>) -> OffsetRanges {
    let mut within = OffsetRanges::default();
    set.iter().for_each(|member| within.insert(overlap(&member, range)));
    within
}

/// Returns the members of `set` that are not in `other`.
pub(crate) fn without(mut set: OffsetRanges, other: &OffsetRanges) -> OffsetRanges {
    other.iter().for_each(|range| set.remove(range));
    set
}

/// Returns the checksum of the store that `pieces` form, if it is known.
pub(crate) fn checksum_of(pieces: &[Piece]) -> Option<u32> {
    pieces.iter().try_fold(0, |before, piece| Some(joined(before, piece.checksum?, piece.length)))
}

impl Part {
    pub(crate) fn offsets(&self) -> Range<u64> {
        self.base..self.end
    }

    /// Whether both parts can be copies of one store, at different times.
    pub(crate) fn is_like(&self, other: &Part) -> bool {
        (self.uuid, self.id, self.base) == (other.uuid, other.id, other.base)
    }

    pub(super) fn ordinal(&self, offset: u64) -> u32 {
        u32::try_from(offset.saturating_sub(self.base)).unwrap_or(u32::MAX)
    }

    pub(super) fn seed(&self) -> Seed {
        Seed::of_segment(&self.uuid, self.id)
    }

    pub(super) fn extent(&self, start: u64) -> Extent {
        let count = record_count(self.base, self.end, self.length);
        Extent { seed: self.seed(), start, end: self.length, base: Some(self.base), ordinal_end: Some(count) }
    }

    /// Checks every record in `bytes`.
    pub(crate) fn read(self, bytes: Bytes) -> Result<Copy> {
        let hashed = Hashed::from(&bytes, 0);
        let mut sectors = [0; 2 * SECTOR];
        let has_sectors = hashed.read(0, &mut sectors).is_ok() && self.has_sectors(&sectors);
        // The length in a MANIFEST may be wrong, so it must not decide the size of the index.
        let real = Part { length: self.length.min(bytes.length()), ..self };
        let (index, outcome) = index_frames(&hashed, &real.extent(FIRST_FRAME));
        let checksum = hashed.finish()?;
        let runs = outcome.runs.into_iter().filter(|run| !run.ordinals.is_empty()).collect();
        Ok(Copy { part: self, bytes, runs, has_sectors, index, checksum })
    }

    fn has_sectors(&self, sectors: &[u8; 2 * SECTOR]) -> bool {
        let (head, base) = sectors.split_at(SECTOR);
        let expected = (store::FORMAT_VERSION, self.uuid, self.id);
        Head::parse(head).is_some_and(|head| (head.version, head.uuid, head.id) == expected)
            && store::parse_base(base, self.seed()).is_some_and(|base| base.offset == self.base)
    }

    /// Checks the records that follow the shorter segment `before`. Returns the checksum of their
    /// bytes, or `None` if one of them is not intact.
    pub(crate) fn read_after(&self, before: &Part, bytes: &Bytes) -> Result<Option<u32>> {
        let hashed = Hashed::from(bytes, before.length);
        let mut next = before.end;
        scan::follow(&hashed, &self.extent(before.length), self.ordinal(before.end), |frame| {
            next += u64::from(frame.header.kind.is_record());
        });
        Ok(hashed.finish()?.filter(|_| next == self.end && bytes.length() == self.length))
    }

    /// New first sectors for a store that lost its own.
    fn sectors(&self, state: &State) -> Vec<u8> {
        let Part { uuid, id, .. } = *self;
        let (version, created_millis) = (store::FORMAT_VERSION, state.created_millis);
        let head = Head { version, origin: Origin::Roll, uuid, id, created_millis };
        let base = Base { offset: self.base, epoch: state.history.current().id };
        [head.encode(), store::encode_base(base, self.seed())].concat()
    }
}

/// A copy of a store, and what is intact in it.
pub(crate) struct Copy {
    pub(crate) part: Part,
    pub(crate) bytes: Bytes,
    runs: Vec<Run>,
    /// Whether the head and the base sector are intact.
    pub(crate) has_sectors: bool,
    pub(crate) index: MemoryIndex,
    /// The CRC-32 of `bytes`. `None` if some of them cannot be read.
    pub(crate) checksum: Option<u32>,
}

impl Copy {
    /// The offsets without an intact frame.
    pub(crate) fn missing(&self) -> OffsetRanges {
        let mut missing = OffsetRanges::default();
        missing.insert(self.part.offsets());
        let offset = |ordinal: u32| self.part.base.saturating_add(ordinal.into());
        self.runs.iter().for_each(|run| missing.remove(offset(run.ordinals.start)..offset(run.ordinals.end)));
        missing
    }

    /// Whether the bytes form a valid store, apart from the records in [`Copy::missing`].
    pub(crate) fn is_usable(&self) -> bool {
        self.has_sectors && self.checksum.is_some() && self.bytes.length() >= self.part.length
    }

    /// Returns the position after the last intact record below `offset`.
    pub(crate) fn position_after(&self, offset: u64) -> u64 {
        let ordinal = self.part.ordinal(offset);
        let Some(run) = self.runs.iter().rfind(|run| run.ordinals.start < ordinal) else {
            return FIRST_FRAME;
        };
        self.positions(run, &(ordinal..ordinal)).end
    }

    /// Returns the run that contains `ordinal`, or else the next run.
    fn run_from(&self, ordinal: u32) -> Option<&Run> {
        self.runs.get(self.runs.partition_point(|run| run.ordinals.end <= ordinal))
    }

    /// Returns the positions of intact records. `run` must contain `ordinals`.
    fn positions(&self, run: &Run, ordinals: &Range<u32>) -> Range<u64> {
        let at = |ordinal| self.index.get(ordinal).filter(|_| ordinal < run.ordinals.end);
        at(ordinals.start).unwrap_or(run.records_end())..at(ordinals.end).unwrap_or(run.records_end())
    }

    /// Returns the damaged bytes of exactly these records, if the copy has them.
    fn gap(&self, ordinals: &Range<u32>) -> Option<Range<u64>> {
        let next = self.runs.partition_point(|run| run.ordinals.end <= ordinals.start);
        let before = next.checked_sub(1).and_then(|before| self.runs.get(before));
        let start = before.map_or((0, FIRST_FRAME), |run| (run.ordinals.end, run.records_end()));
        let last = (self.part.ordinal(self.part.end), self.part.length.min(self.bytes.length()));
        let end = self.runs.get(next).map_or(last, |run| (run.ordinals.start, run.positions.start));
        let has_room = end.1.saturating_sub(start.1) / HEADER_BYTES >= ordinals.len() as u64;
        ((start.0..end.0) == *ordinals && has_room && self.checksum.is_some()).then_some(start.1..end.1)
    }

    /// Returns the first offset in `offsets` at which both copies have intact, different records.
    pub(crate) fn first_difference(&self, other: &Copy, offsets: &Range<u64>) -> Result<Option<u64>> {
        let window = |bytes| Window::new(bytes, Source::length(bytes), PROBE_BYTES, Ahead::Yes);
        let mut windows = [window(&self.bytes), window(&other.bytes)];
        let indexed = |copy: &Copy| copy.part.base..copy.part.base.saturating_add(copy.index.len().into());
        let found = overlap(&overlap(&indexed(self), &indexed(other)), offsets).find(|offset| {
            let [ours, theirs] = &mut windows;
            let records = self.record(ours, *offset).zip(other.record(theirs, *offset));
            records.is_some_and(|(ours, theirs)| ours != theirs)
        });
        self.bytes.failure().and(other.bytes.failure()).map(|()| found)
    }

    /// Returns the batch of the record at `offset`. A record that is not intact counts as the end of one.
    pub(crate) fn batch_of(&self, offset: u64) -> Result<Range<u64>> {
        let mut window = Window::new(&self.bytes, self.bytes.length(), PROBE_BYTES, Ahead::Yes);
        let mut batch = self.part.offsets();
        for ordinal in 0..self.index.len() {
            let header = self.index.get(ordinal).and_then(|position| window.header(position).ok());
            if header.is_some_and(|header| header.kind == Kind::RecordMore) {
                continue;
            }
            let next = self.part.base.saturating_add(u64::from(ordinal) + 1);
            if next > offset {
                batch.end = next;
                break;
            }
            batch.start = next;
        }
        let is_cut_off = self.part.ordinal(offset) > self.index.len();
        self.bytes.failure().map(|()| if is_cut_off { offset..batch.end } else { batch })
    }

    /// Returns the offset of the first record that was written after the time `nanos`.
    pub(crate) fn first_after(&self, nanos: u64) -> Result<Option<u64>> {
        let found = self.times(0..self.index.len()).find(|(_, time)| *time > nanos);
        self.bytes.failure().map(|()| found.map(|(ordinal, _)| self.part.base.saturating_add(ordinal.into())))
    }

    /// Returns when the record at `offset` was written, if the intact frames tell.
    pub(crate) fn written_at(&self, offset: u64) -> Result<Option<u64>> {
        let ordinal = self.part.ordinal(offset);
        let found = self.times(ordinal.saturating_sub(TIMED_EVERY)..ordinal.saturating_add(1)).last();
        self.bytes.failure().map(|()| found.map(|(_, time)| time))
    }

    /// Returns those of the `ordinals` whose frames have a time, each with that time.
    fn times(&self, ordinals: Range<u32>) -> impl Iterator<Item = (u32, u64)> {
        let mut window = Window::new(&self.bytes, self.bytes.length(), PROBE_BYTES, Ahead::Yes);
        ordinals.filter_map(move |ordinal| {
            let position = self.index.get(ordinal)?;
            let header = window.header(position).ok().filter(|header| header.timed)?;
            let time = window.bytes(position + HEADER_BYTES + u64::from(header.record_length()), 8)?;
            Some((ordinal, u64::from_le_bytes(*time.first_chunk()?)))
        })
    }

    /// Returns the length and the checksum of an intact record, without its time.
    fn record(&self, window: &mut Window<'_, Bytes>, offset: u64) -> Option<(u32, u32)> {
        let position = self.index.get(self.part.ordinal(offset))?;
        let length = window.header(position).ok()?.record_length();
        Some((length, window.checksum_from(0, position + HEADER_BYTES, length.into())?))
    }
}

/// Builds the store of `part` from the intact records of several copies. Each copy comes with the
/// offset below which its records may be used. Earlier copies take priority.
///
/// If no copy has a record, its damaged bytes stay if possible. A repair may still correct them.
pub(crate) fn merge(part: &Part, state: &State, copies: &[(&Copy, u64)]) -> Bytes {
    let mut merged = Bytes::empty(copies.last().map(|(copy, _)| copy.bytes.path.clone()).unwrap_or_default());
    let copies: Vec<(&Copy, u32)> =
        copies.iter().map(|(copy, end)| (*copy, part.ordinal(part.end.min(*end)))).collect();
    match copies.iter().find(|(copy, limit)| copy.has_sectors && *limit > 0) {
        Some((copy, _)) => merged.push_from(&copy.bytes, 0..FIRST_FRAME),
        None => merged.push_literal(part.sectors(state)),
    }
    let (mut next, count) = (0, part.ordinal(part.end));
    while next < count {
        // The step ends where a copy with a higher priority has records again.
        let (mut end, mut found) = (count, None);
        for (copy, limit) in &copies {
            let Some(run) = copy.run_from(next).filter(|run| run.ordinals.start.max(next) < *limit) else {
                continue;
            };
            if run.ordinals.start <= next {
                (end, found) = (end.min(run.ordinals.end).min(*limit), Some((copy, run)));
                break;
            }
            end = end.min(run.ordinals.start);
        }
        let ordinals = next..end;
        let damaged = || {
            let mut usable = copies.iter().filter(|(_, limit)| end <= *limit);
            usable.find_map(|(copy, _)| Some((copy, copy.gap(&ordinals)?)))
        };
        match found.map(|(copy, run)| (copy, copy.positions(run, &ordinals))).or_else(damaged) {
            Some((copy, positions)) => merged.push_from(&copy.bytes, positions),
            // A reader accepts the next frame only if the gap has room for the missing headers.
            None if end < count => merged.push_zeros(u64::from(end - next) * HEADER_BYTES),
            None => {}
        }
        next = end;
    }
    merged
}

/// Returns the first `length` bytes of `damaged`, with everything that is not intact taken from the
/// same positions of `other`.
pub(crate) fn patch(damaged: &Copy, other: &Bytes, length: u64) -> Bytes {
    let mut patched = Bytes::empty(other.path.clone());
    let sectors = damaged.has_sectors.then_some(0..FIRST_FRAME);
    let runs = damaged.runs.iter().map(|run| run.positions.start..run.records_end());
    for intact in sectors.into_iter().chain(runs) {
        patched.push_from(other, patched.length()..intact.start);
        patched.push_from(&damaged.bytes, intact);
    }
    patched.push_from(other, patched.length()..length);
    patched
}
