//! Decides where each segment of a salvage begins and ends, and which records were durable. All
//! functions are pure.
//!
//! Invariant: this module has no rules of its own for a log that a repair accepts. It converts the
//! frames into the results of an inspection, and asks the functions that the survey uses:
//! [`offsets::infer`], and then [`verdict::assess`] with a MANIFEST or [`settle`] without one.

use std::collections::BTreeMap;
use std::path::PathBuf;

use super::found::Found;
use crate::format::frame::HEADER_BYTES;
use crate::format::names::LARGEST_END;
use crate::manifest::{Reading, SegmentState, State};
use crate::recovery::{Findings, Listing, SegmentFindings, UnnamedStore, lost_edit, verdict};
use crate::repair::offsets::{self, Inferred, Rules};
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
        let mut end = None;
        let mut segments = Vec::new();
        for (id, listed) in &state.segments {
            let mut segment =
                self.segment(found, *id, listed.clone(), |written| listed.base.or(written).or(end));
            if found.is_end_in_doubt {
                segment.doubt_base(&state);
            }
            if segment.base.is_none() {
                self.bases.remove(id);
            }
            segments.push(segment);
            end = listed.seal.map(|seal| seal.next_offset);
        }
        // Without its journal, a store that looks whole can lack its end.
        let is_listed = state.journal.is_none();
        self.infer(&mut segments, Rules { is_listed, is_end_in_doubt: found.is_end_in_doubt, assumes_whole });
        let mut unnamed = Vec::new();
        for id in found.segments.keys().filter(|id| !state.segments.contains_key(id)) {
            let segment = self.segment(found, *id, SegmentState::default(), |written| written);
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
        let segment =
            |id: &u64| self.segment(found, *id, SegmentState::default(), |it| found.hints.base(*id, it));
        let mut segments: Vec<SegmentFindings> = found.segments.keys().map(segment).collect();
        self.infer(&mut segments, Rules { is_listed: false, is_end_in_doubt: true, assumes_whole });
        // A damaged MANIFEST gives only first offsets. Its other edits may be outdated, and must
        // not keep a record out of the new log.
        self.settled = settle(&Hints::default(), &segments);
        self.proven_end = Some(self.settled.proven_end).filter(|end| *end <= LARGEST_END).unwrap_or(0);
    }

    /// Describes segment `id` as an inspection does. `base` gets the offset from the store's base
    /// sector, and returns the segment's first offset.
    fn segment(
        &mut self,
        found: &Found,
        id: u64,
        state: SegmentState,
        base: impl Fn(Option<u64>) -> Option<u64>,
    ) -> SegmentFindings {
        let segment = found.segments.get(&id).cloned().unwrap_or_default();
        if segment.bases.len() > 1 {
            self.unknown.push(format!("segment {id:x} has several file headers with different offsets"));
        }
        let mut base = base(segment.base());
        if let Some((said, written)) = base.zip(segment.base()).filter(|(said, written)| said != written) {
            self.unknown.push(format!(
                "segment {id:x} begins at offset {said} in the MANIFEST, but at {written} in its file \
                 header. The salvage used the offset from the MANIFEST"
            ));
        }
        if base.take_if(|base| base.saturating_add(segment.end().into()) > LARGEST_END).is_some() {
            self.unknown.push(format!(
                "segment {id:x} contains impossible offsets, so its records are in the unplaced log"
            ));
        }
        self.bases.extend(base.map(|base| (id, base)));
        segment.findings(id, state, base)
    }

    fn infer(&mut self, segments: &mut [SegmentFindings], rules: Rules) {
        let (inferred, more) = offsets::infer(segments, rules);
        self.bases.extend(inferred.iter().map(|inferred| (inferred.segment, inferred.base)));
        self.inferred = inferred;
        if more > 0 {
            self.unknown.push(format!(
                "the first offset is unknown for {more} of the segments. The neighbouring segments look \
                 complete, but may lack records. To guess the offsets from these neighbours, add --guess-offsets"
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
