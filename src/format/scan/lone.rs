//! Recognises a *lone* frame: a valid one whose ordinal no neighbour confirms.
//!
//! A frame's checksum covers its ordinal and its segment's id, and CRC-32 is linear. So if damage flips
//! bits of the ordinal, the frame is valid for the segment whose id differs in the same bits. Invariant:
//! a frame counts as confirmed only by bytes other than its own.

use super::window::{Ahead, Window};
use super::{Extent, Outcome, PROBE_BYTES, Run, SECTOR_BYTES, Source};
use crate::format::frame::{self, ALIGNMENT, HEADER_BYTES};

/// The ordinals of the lone frames in a scanned store. In its own store, a frame is also confirmed by the
/// store's start or end, and by an intact record two before it. So one fault makes no frame lone.
pub(super) fn in_store(source: &(impl Source + ?Sized), extent: &Extent, scan: &Outcome) -> Vec<u32> {
    let mut surroundings = Surroundings::new(source, extent.start);
    let mut lone = Vec::new();
    for run in &scan.runs {
        let is_first = run.positions.start == extent.start;
        let follows_one_loss = run.ordinals.start.checked_sub(surroundings.first_missing) == Some(1);
        if is_first || follows_one_loss || ends_store(run, extent, scan) {
            surroundings.skip(run);
        } else if surroundings.is_lone(run) {
            lone.push(run.ordinals.start);
        }
    }
    lone
}

fn ends_store(run: &Run, extent: &Extent, scan: &Outcome) -> bool {
    let end = run.positions.end;
    let is_stated_end = end == extent.end && Some(run.ordinals.end) == extent.ordinal_end;
    // A misplaced sector would bring the start of the next frame along, unless it ends with this one.
    let has_only_zeros_after = scan.tail.as_ref().is_some_and(|tail| tail.end <= end);
    is_stated_end || (has_only_zeros_after && !end.is_multiple_of(SECTOR_BYTES))
}

/// Looks at the headers around the runs of one source. It reads only forwards, to bound the work for a forged file.
pub(crate) struct Surroundings<'a, S: Source + ?Sized> {
    window: Window<'a, S>,
    /// The end of the previous run.
    gap_start: u64,
    /// The ordinal after the previous run.
    first_missing: u32,
}

impl<'a, S: Source + ?Sized> Surroundings<'a, S> {
    /// `start` is the position at which the search for runs began.
    pub(crate) fn new(source: &'a S, start: u64) -> Self {
        Surroundings {
            window: Window::new(source, source.length(), PROBE_BYTES, Ahead::Yes),
            gap_start: start,
            first_missing: 0,
        }
    }

    /// Whether `run` is a lone frame. The runs must come in the order of their positions.
    pub(crate) fn is_lone(&mut self, run: &Run) -> bool {
        let is_lone = run.ordinals.len() == 1
            && !self.follows_shortest_gap(run)
            && !self.has_predecessor(run)
            && !self.has_mark(run)
            && !self.has_successor(run);
        self.skip(run);
        is_lone
    }

    /// Passes a run that needs no confirmation.
    fn skip(&mut self, run: &Run) {
        self.gap_start = self.gap_start.max(run.positions.end);
        self.first_missing = run.ordinals.end;
    }

    /// An import, a backup and a repair leave exactly one header's worth of zeros for each lost record.
    fn follows_shortest_gap(&self, run: &Run) -> bool {
        let missing = run.ordinals.start.checked_sub(self.first_missing).map(u64::from);
        let gap_bytes = run.positions.start.checked_sub(self.gap_start);
        missing.is_some_and(|missing| missing > 0 && Some(missing * HEADER_BYTES) == gap_bytes)
    }

    /// A long predecessor is found only if the gap begins with it.
    fn has_predecessor(&mut self, run: &Run) -> bool {
        let start = run.positions.start;
        let near_bytes = start.saturating_sub(self.gap_start).min(PROBE_BYTES as u64);
        let near =
            (HEADER_BYTES / ALIGNMENT..=near_bytes / ALIGNMENT).rev().map(|words| start - words * ALIGNMENT);
        let first = (self.gap_start < start).then_some(self.gap_start);
        first.into_iter().chain(near).any(|position| {
            self.window.header(position).is_ok_and(|header| {
                let next_ordinal = header.ordinal.checked_add(header.kind.is_record().into());
                next_ordinal == Some(run.ordinals.start) && header.positions(position).end == start
            })
        })
    }

    fn has_mark(&mut self, run: &Run) -> bool {
        let start = run.positions.start;
        self.window.header(start).is_ok_and(|first| first.positions(start) != run.positions)
    }

    /// That header counts even if the file ends inside its frame.
    fn has_successor(&mut self, run: &Run) -> bool {
        let next = self.window.header_bytes(run.positions.end).and_then(|bytes| frame::decode_header(&bytes));
        next.is_some_and(|next| next.ordinal == run.ordinals.end)
    }
}
