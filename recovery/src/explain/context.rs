//! Collects the input of `explain`: the MANIFEST, one store, and the findings of `check`.
//!
//! `explain` reads only one segment completely. From the other segments, it reads only the parts
//! that are needed to open the log. So `explain` is fast even for a huge log, but it can miss
//! damage in the other segments.

use std::ops::Range;
use std::path::Path;

use stonelog::internals::frame::Seed;
use stonelog::internals::manifest::{Reading, SegmentState, State};
use stonelog::internals::names;
use stonelog::internals::recovery::verdict::{self, Assessment};
use stonelog::internals::recovery::{Findings, StoreFindings, inspect_beside_writer};
use stonelog::internals::scan::{self, Extent, Frame, Outcome, Source};
use stonelog::internals::store::FIRST_FRAME;

use super::batch::Batch;
use crate::exit::Failure;
use crate::findings::{self, Finding, OrphanStore, Seen};
use crate::lock::{self, Holder};
use crate::next_opening::NextOpening;
use crate::read_only::{ReadOnlyDisk, StoreSource, uuid_in};

/// What `explain` needs to know about the log.
pub(super) struct Context {
    pub(super) disk: ReadOnlyDisk,
    pub(super) findings: Findings,
    opening: NextOpening,
    holder: Option<Holder>,
    orphans: Vec<OrphanStore>,
}

impl Context {
    pub(super) fn of(directory: &Path) -> Result<Context, Failure> {
        let disk = ReadOnlyDisk::of(directory);
        let findings = inspect_beside_writer(&disk, directory)?.findings;
        if !findings.listing.exists {
            return Err(Failure::Said(format!(
                "the directory {} does not exist. Choose the directory that contains MANIFEST",
                names::shell(directory)
            )));
        }
        let opening = NextOpening::of(&findings);
        let holder = lock::holder(directory);
        Ok(Context { disk, findings, opening, holder, orphans: Vec::new() })
    }

    pub(super) fn directory(&self) -> &Path {
        &self.findings.directory
    }

    pub(super) fn state(&self) -> Option<&State> {
        match &self.findings.manifest {
            Reading::Whole { state, .. } => Some(state),
            _ => None,
        }
    }

    pub(super) fn assessment(&self) -> Option<&Assessment> {
        self.findings.assessment.as_ref()
    }

    pub(super) fn is_live(&self) -> bool {
        self.holder.is_some()
    }

    /// The uuid of the log. It comes from the MANIFEST, or from the head of a store.
    pub(super) fn uuid(&self) -> Option<[u8; 16]> {
        let ids = self.findings.listing.stores.keys().copied();
        self.state().map(|state| state.uuid).or_else(|| uuid_in(&self.disk, self.directory(), ids))
    }

    /// Reads every frame of segment `id`. Updates the findings with the result.
    pub(super) fn look_into(&mut self, id: u64) {
        let uuid = self.uuid();
        let Ok(source) = StoreSource::open(&self.disk, self.directory(), id) else { return };
        let (Reading::Whole { state, .. }, Some(uuid)) = (&self.findings.manifest, uuid) else {
            self.look_at_loose(id, &source, uuid);
            return;
        };
        let segments = &mut self.findings.segments;
        let Ok(place) = segments.binary_search_by_key(&id, |segment| segment.id) else { return };
        let next_base = segments.get(place + 1).and_then(|next| next.base);
        let Some(segment) = segments.get_mut(place) else { return };
        if matches!(segment.store, StoreFindings::Listed { .. }) {
            segment.store = source.findings(&uuid, id);
        }
        if segment.scan.is_none() {
            let end = segment.state.seal.map_or(source.length(), |seal| seal.length.min(source.length()));
            let next = segment.state.seal.map(|seal| seal.next_offset).or(next_base);
            let ordinal_end =
                segment.base.zip(next).and_then(|(base, next)| u32::try_from(next.saturating_sub(base)).ok());
            let extent = Extent {
                seed: Seed::of_segment(&uuid, id),
                start: FIRST_FRAME,
                end,
                base: segment.base,
                ordinal_end,
            };
            segment.scan = Some(scan::scan(&source, &extent, |_| {}));
        }
        let (segments, unnamed) = (&self.findings.segments, &self.findings.unnamed);
        self.findings.assessment = Some(verdict::assess(state, segments, unnamed));
    }

    fn look_at_loose(&mut self, id: u64, source: &StoreSource, uuid: Option<[u8; 16]>) {
        let store = source.findings(&uuid.unwrap_or_default(), id);
        let scan = uuid.map(|uuid| {
            let seed = Seed::of_segment(&uuid, id);
            let (base, end) = (store.base(), source.length());
            let extent = Extent { seed, start: FIRST_FRAME, end, base, ordinal_end: None };
            scan::scan(source, &extent, |_| {})
        });
        self.orphans = vec![OrphanStore { id, store, scan }];
    }

    /// The findings of `check`.
    pub(super) fn list(&self) -> Vec<Finding> {
        findings::list(&Seen {
            findings: &self.findings,
            strays: &[],
            orphans: &self.orphans,
            opening: &self.opening,
            holder: self.holder,
            changed: false,
        })
    }
}

/// An open store.
pub(super) struct Store {
    pub(super) name: String,
    pub(super) id: u64,
    pub(super) source: StoreSource,
    pub(super) uuid: Option<[u8; 16]>,
    pub(super) found: StoreFindings,
    pub(super) base: Option<u64>,
    /// The segment's state in the MANIFEST. `None` if the segment is not listed.
    pub(super) state: Option<SegmentState>,
    /// True if the store is in `quarantine/`, or is not listed in the MANIFEST.
    pub(super) apart: bool,
}

impl Store {
    pub(super) fn seed(&self) -> Option<Seed> {
        self.uuid.map(|uuid| Seed::of_segment(&uuid, self.id))
    }

    pub(super) fn length(&self) -> u64 {
        self.source.length()
    }

    pub(super) fn offset(&self, ordinal: u32) -> Option<u64> {
        self.base.map(|base| base.saturating_add(u64::from(ordinal)))
    }

    pub(super) fn sealed_at(&self) -> Option<u64> {
        self.state.as_ref().and_then(|state| state.seal).map(|seal| seal.length)
    }

    /// Reads a range of bytes, but stops at the end of the file. If the disk cannot read the range,
    /// the result is empty.
    pub(super) fn read(&self, bytes: Range<u64>) -> Vec<u8> {
        let end = bytes.end.min(self.length());
        let mut read = vec![0; usize::try_from(end.saturating_sub(bytes.start)).unwrap_or(0)];
        match self.source.read(bytes.start, &mut read) {
            Ok(()) => read,
            Err(_) => Vec::new(),
        }
    }

    /// Scans the file for the frame that `wanted` describes. Returns that frame, the last valid
    /// frame before it, and the first valid frame after it.
    pub(super) fn walk(&self, wanted: Wanted) -> Option<Walked> {
        let extent = Extent {
            seed: self.seed()?,
            start: FIRST_FRAME,
            end: self.length(),
            base: self.base,
            ordinal_end: None,
        };
        let mut walked = Walked::default();
        let mut batch: Option<Batch> = None;
        let outcome = scan::scan(&self.source, &extent, |frame| {
            let end = frame.position.saturating_add(frame.header.frame_bytes());
            let ordinal = frame.header.ordinal;
            if frame.header.kind.is_record() {
                batch = Some(Batch::up_to(&frame.header, batch.as_ref()));
            }
            let hit = match wanted {
                Wanted::Position(position) => (frame.position..end).contains(&position),
                Wanted::Ordinal(wanted) => frame.header.kind.is_record() && ordinal == wanted,
            };
            let past = match wanted {
                Wanted::Position(position) => frame.position > position,
                Wanted::Ordinal(wanted) => ordinal > wanted,
            };
            if hit && walked.frame.is_none() {
                walked.frame = Some(frame);
                walked.batch = batch.clone().filter(|_| frame.header.kind.is_record());
            } else if walked.frame.is_some() || past {
                if walked.batch.as_ref().zip(batch.as_ref()).is_some_and(|(found, now)| found.is_same_as(now))
                {
                    walked.batch.clone_from(&batch);
                }
                walked.next = walked.next.or(Some(frame));
            } else {
                walked.before = Some(frame);
            }
        });
        walked.outcome = outcome;
        Some(walked)
    }
}

/// Describes which frame a scan looks for.
#[derive(Debug, Clone, Copy)]
pub(super) enum Wanted {
    /// Find the frame that contains the byte at this position.
    Position(u64),
    /// Find the frame of the record with this ordinal.
    Ordinal(u32),
}

/// The frames that a scan found.
#[derive(Debug, Default)]
pub(super) struct Walked {
    /// The last valid frame before the wanted frame.
    pub(super) before: Option<Frame>,
    /// The wanted frame, if it is valid.
    pub(super) frame: Option<Frame>,
    /// The first valid frame after the wanted frame.
    pub(super) next: Option<Frame>,
    /// The batch of the wanted frame, if that is a record.
    pub(super) batch: Option<Batch>,
    pub(super) outcome: Outcome,
}

impl Walked {
    /// The byte range between the frames `before` and `next`.
    pub(super) fn hole(&self, length: u64) -> Range<u64> {
        let start = self
            .before
            .map_or(FIRST_FRAME, |frame| frame.position.saturating_add(frame.header.frame_bytes()));
        start..self.next.map_or(length, |frame| frame.position).max(start)
    }

    /// The ordinal of the first missing record.
    pub(super) fn missed(&self) -> u32 {
        self.before
            .map_or(0, |frame| frame.header.ordinal.saturating_add(u32::from(frame.header.kind.is_record())))
    }
}
