//! Decides where each segment of a salvage begins and ends, and which records were durable. All
//! functions are pure.
//!
//! Invariant: this module has no rules of its own for a log that a repair accepts. It converts the
//! frames into the results of an inspection, and asks the functions that the survey uses:
//! [`offsets::assign`], and then [`verdict::assess`] with a MANIFEST or [`settle`] without one.

use std::collections::BTreeMap;
use std::path::PathBuf;

use super::found::{Found, Segment};
use super::guess_offsets::{self, Inferred};
use crate::format::frame::HEADER_BYTES;
use crate::format::names::LARGEST_END;
use crate::manifest::{Reading, SegmentState, State};
use crate::recovery::offsets::{self, FirstOffset, List, Source};
use crate::recovery::{Findings, Listing, SegmentFindings, UnnamedStore, lost_edit, verdict};
use crate::repair::rebuild::manifest::{Hints, Settled, settle};
use crate::segment::store::FIRST_FRAME;

/// The offsets of the segments.
#[derive(Debug, Default)]
pub(super) struct Layout {
    /// The first offset of each segment, if known.
    pub(super) bases: BTreeMap<u64, u64>,
    pub(super) inferred: Vec<Inferred>,
    /// All records below this offset were durable.
    pub(super) proven_end: u64,
    /// Where the segments end. Empty if the log has a MANIFEST.
    pub(super) settled: Settled,
    /// Messages about what the salvage could not determine.
    pub(super) unknown: Vec<String>,
}

impl Layout {
    pub(super) fn of(found: &Found, assumes_whole: bool) -> Layout {
        let mut layout = Layout::default();
        match found.manifest.state() {
            Some(state) => layout.with_manifest(found, state, assumes_whole),
            None => layout.without_manifest(found, assumes_whole),
        }
        layout
    }

    fn with_manifest(&mut self, found: &Found, stated: &State, assumes_whole: bool) {
        let state = self.credible(stated);
        let listed = state.segments.iter().map(|(id, listed)| found.describe(*id, listed.clone()));
        let mut segments: Vec<SegmentFindings> = listed.collect();
        self.place(found, List::of_manifest(found.is_end_in_doubt), &mut segments, assumes_whole);
        let mut unnamed = Vec::new();
        for id in found.segments.keys().filter(|id| !state.segments.contains_key(id)) {
            let mut segment = found.describe(*id, SegmentState::default());
            self.place(found, List::Files, std::slice::from_mut(&mut segment), assumes_whole);
            // The log has removed the other segments, so they prove nothing.
            if *id > state.last_id {
                unnamed.push(as_unnamed(&segment));
                segments.extend(segment.base.map(|_| segment));
            }
        }
        let proven_end = verdict::assess(&state, &segments, &unnamed).proven_end;
        self.proven_end = Some(proven_end).filter(|end| *end <= LARGEST_END).unwrap_or(0).max(state.front);
        let (directory, listing, manifest) = (PathBuf::new(), Listing::default(), Reading::Absent);
        let findings = Findings { directory, listing, manifest, segments, unnamed, assessment: None };
        self.unknown.extend(lost_edit(&findings, &state).map(|_| {
            "a MANIFEST entry is missing, so the salvage inferred the latest changes from the stores"
                .to_string()
        }));
    }

    fn without_manifest(&mut self, found: &Found, assumes_whole: bool) {
        let mut hints = found.hints.clone();
        if let Some(uuid) = &found.uuid {
            let epochs = found.segments.iter().filter_map(|(id, segment)| Some((*id, segment.epoch?)));
            hints.doubt_lost_truncations(uuid, epochs);
        }
        let hinted = |(id, segment): (&u64, &Segment)| {
            let state = SegmentState { base: hints.base(*id, segment.base()), ..SegmentState::default() };
            segment.findings(*id, state)
        };
        let mut segments: Vec<SegmentFindings> = found.segments.iter().map(hinted).collect();
        self.place(found, List::Files, &mut segments, assumes_whole);
        // A damaged MANIFEST gives only first offsets. Its other edits may be outdated, and must
        // not keep a record out of the new log.
        self.settled = settle(&Hints::default(), &segments);
        self.proven_end = Some(self.settled.proven_end).filter(|end| *end <= LARGEST_END).unwrap_or(0);
    }

    /// Decides the first offsets of `segments`.
    fn place(&mut self, found: &Found, list: List, segments: &mut [SegmentFindings], assumes_whole: bool) {
        let table = offsets::assign(list, segments);
        for (segment, first) in segments.iter_mut().zip(table) {
            if let Some(pieces) = found.segments.get(&segment.id) {
                self.check_base(segment, pieces);
            }
            if let (Some(base), Some(FirstOffset { source: Source::Fit { with }, .. })) =
                (segment.base, first)
            {
                self.inferred.push(Inferred { segment: segment.id, base, from: with });
            }
        }
        let guesses = guess_offsets::guess(list, segments, assumes_whole);
        if assumes_whole {
            self.accept(guesses, segments);
        } else if !guesses.is_empty() {
            self.unknown.push(format!(
                "the first offset is unknown for {} of the segments. The neighbouring segments look \
                 complete, but may lack records. To guess the offsets from these neighbours, add --guess-offsets",
                guesses.len()
            ));
        }
        self.bases.extend(segments.iter().filter_map(|segment| Some((segment.id, segment.base?))));
    }

    fn accept(&mut self, guesses: Vec<Inferred>, segments: &mut [SegmentFindings]) {
        for guess in guesses {
            let number = segments.partition_point(|segment| segment.id < guess.segment);
            if let Some(segment) = segments.get_mut(number) {
                segment.base = Some(guess.base);
            }
            self.inferred.push(guess);
        }
    }

    /// Reports evidence against the segment's first offset, and forgets an impossible one.
    fn check_base(&mut self, segment: &mut SegmentFindings, pieces: &Segment) {
        let id = segment.id;
        if pieces.bases.len() > 1 {
            self.unknown.push(format!("segment {id:x} has several file headers with different offsets"));
        }
        if let Some((said, written)) =
            segment.base.zip(pieces.base()).filter(|(said, written)| said != written)
        {
            self.unknown.push(format!(
                "segment {id:x} begins at offset {said} in the MANIFEST, but at {written} in its file \
                 header. The salvage used the offset from the MANIFEST"
            ));
        }
        if segment.base.take_if(|base| base.saturating_add(pieces.end().into()) > LARGEST_END).is_some() {
            self.unknown.push(format!(
                "segment {id:x} contains impossible offsets, so its records are in the unplaced log"
            ));
        }
    }

    /// Removes each Seal edit that claims more records than its store can contain, and the first
    /// offset that follows from such an edit. Lost and damaged records need no space.
    fn credible(&mut self, stated: &State) -> State {
        let mut state = stated.clone();
        let mut is_misled = false;
        for (id, segment) in &mut state.segments {
            let claimed = segment.base.zip(segment.seal).filter(|(base, seal)| {
                let offsets = *base..seal.next_offset.max(*base);
                let gone = stated.lost.count_in(&offsets).saturating_add(stated.damaged.count_in(&offsets));
                (offsets.end - base).saturating_sub(gone)
                    > seal.length.saturating_sub(FIRST_FRAME) / HEADER_BYTES
            });
            if std::mem::replace(&mut is_misled, claimed.is_some()) {
                segment.base = None;
            }
            if let Some(seal) = segment.seal.take_if(|_| is_misled) {
                self.unknown.push(format!(
                    "the MANIFEST says that segment {id:x} ends at offset {}, but its store is too small for so many records",
                    seal.next_offset
                ));
            }
        }
        state
    }
}

fn as_unnamed(segment: &SegmentFindings) -> UnnamedStore {
    let scan = segment.scan.as_ref();
    UnnamedStore {
        id: segment.id,
        length: 0,
        head: segment.store.head().copied(),
        base: segment.base,
        has_frames: scan.is_some_and(|scan| !scan.runs.is_empty()),
        in_service: scan.and_then(|scan| scan.watermark).is_some_and(|mark| mark.relative > 0),
    }
}
