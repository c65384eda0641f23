//! Turns the part of a log into patches for its stores, and looks at the result.
//!
//! Invariant: a patch has only bytes that the log has written to that very store, or would have.

use std::collections::BTreeMap;
use std::path::Path;
use std::sync::Arc;

use super::fate::{Coverage, Fate, Stores, fate};
use super::lost_stores::LostStores;
use super::part::{Part, Writes};
use super::view::{Hidden, Patch, View};
use crate::disk::{self, Disk, OpenMode};
use crate::error::Result;
use crate::format::frame::{self, Header, Kind, Lag, PayloadChecksum, Seed};
use crate::format::names;
use crate::format::redo::{Link, Mark};
use crate::manifest::{self, Reading};
use crate::recovery::beside_writer::{Inspected, inspect_beside_writer};
use crate::recovery::findings::Findings;
use crate::recovery::inspect::{list, sectors};
use crate::segment::store::{BASE_POSITION, Base, encode_base};
use crate::support::mutant::{self, Mutant};

/// The writes of a part that its log may lack.
#[derive(Debug, Clone, Default)]
pub(super) struct Patches {
    /// By the id of the store.
    pub(super) in_place: BTreeMap<u64, Patch>,
    pub(super) lost: LostStores,
}

/// The files of a log with a link.
pub(super) struct LinkedLog<'a> {
    pub(super) disk: &'a dyn Disk,
    pub(super) directory: &'a Path,
    pub(super) link: &'a Link,
}

impl LinkedLog<'_> {
    pub(super) fn judge(&self, part: &Part) -> Result<(Fate, Patches)> {
        if let Coverage::GapsBefore(Some(end)) = part.coverage {
            return self.judge_up_to(part.clone(), end);
        }
        let (stores, patches) = self.patches_of(part)?;
        Ok((fate(part.coverage, stores), patches))
    }

    /// Judges a part that may lack writes before `end`.
    fn judge_up_to(&self, mut part: Part, end: Mark) -> Result<(Fate, Patches)> {
        part.stores.entry(end.store).or_default();
        part.bases.insert(end.store, end.base);
        let (stores, patches) = self.patches_of(&part)?;
        if stores != Stores::InPlace {
            return Ok((fate(part.coverage, stores), patches));
        }
        if mutant::on(Mutant::SummaryEndIgnored) {
            return Ok((Fate::Unharmed, patches));
        }
        let inspected = self.inspect(&patches)?;
        if inspected.is_disturbed {
            // The log's writer is running, so the stores show all its writes.
            return Ok((Fate::Unharmed, patches));
        }
        let unmarked = fate(part.coverage, stores_in(&inspected));
        if unmarked != Fate::EndUnknown || !is_free(&inspected, end) {
            return Ok((unmarked, patches));
        }
        // The last commits are lost, and no frame shows it. The mark that has followed them does.
        self.add_mark(&mut part, end);
        let (_, marked) = self.patches_of(&part)?;
        let stores = stores_in(&self.inspect(&marked)?);
        Ok((fate(part.coverage, stores), marked))
    }

    fn inspect(&self, patches: &Patches) -> Result<Inspected> {
        let view = View::new(self.disk, self.directory, Hidden::All, patches.in_place.clone());
        inspect_beside_writer(&view, self.directory)
    }

    fn add_mark(&self, part: &mut Part, mark: Mark) {
        let header =
            Header { kind: Kind::Mark, timed: false, length: 0, ordinal: mark.ordinal, lag: Lag::ZERO };
        let seed = Seed::of_segment(&self.link.uuid, mark.store);
        let bytes = frame::encode_header(&header, PayloadChecksum::of(b""), seed);
        let writes = Arc::make_mut(part.stores.entry(mark.store).or_default());
        writes.entry(mark.position).or_insert(bytes.to_vec());
    }

    /// Makes a patch for each store that needs writes of `part`.
    fn patches_of(&self, part: &Part) -> Result<(Stores, Patches)> {
        let LinkedLog { disk, directory, link } = *self;
        let mut in_place = BTreeMap::new();
        let mut lost = BTreeMap::new();
        let mut without_base = Vec::new();
        for (id, writes) in &part.stores {
            let store = sectors(disk, directory, *id, (&link.uuid, *id))?;
            let is_anothers = store.head().is_some_and(|head| head.uuid != link.uuid || head.id != *id);
            if store.length().is_none() || is_anothers {
                lost.insert(*id, writes.clone());
                without_base.push(*id);
                continue;
            }
            if store.base().is_none() {
                without_base.push(*id);
            }
            let path = directory.join(names::store(*id));
            let identity = disk::retry_interrupted(|| disk.open(&path, OpenMode::Read)?.identity());
            in_place.insert(*id, Patch { identity: identity.ok().flatten(), writes: writes.clone() });
        }
        // The MANIFEST comes last, so that it knows of each store that a writer has deleted meanwhile.
        let Reading::Whole { state, .. } = manifest::read_beside_writer(disk, directory)? else {
            let stores = if lost.is_empty() { Stores::InPlace } else { Stores::Unlisted };
            // A store below the others may have been dropped on purpose.
            let first = list(disk, directory)?.stores.into_keys().next();
            lost.retain(|id, _| Some(*id) > first);
            return Ok((stores, Patches { in_place, lost: LostStores(lost) }));
        };
        // The log syncs a store before it seals or drops it. An id above `last_id` shows a lost edit.
        let is_unsealed = |id: &u64| state.segments.get(id).is_some_and(|segment| segment.seal.is_none());
        let is_needed = |id: &u64| is_unsealed(id) || *id > state.last_id;
        in_place.retain(|id, _| is_needed(id));
        lost.retain(|id, _| is_needed(id) || state.segments.contains_key(id));
        for id in without_base {
            let writes = in_place.get_mut(&id).map(|patch| &mut patch.writes).or(lost.get_mut(&id));
            if let (Some(writes), Some(offset)) = (writes, part.bases.get(&id)) {
                let base = Base { offset: *offset, epoch: state.history.current().id };
                add_base_sector(writes, base, Seed::of_segment(&link.uuid, id));
            }
        }
        let stores = match lost.keys().rfind(|id| is_needed(id)) {
            None => Stores::InPlace,
            Some(id) if *id > state.last_id => Stores::Unlisted,
            Some(_) => Stores::Lost,
        };
        Ok((stores, Patches { in_place, lost: LostStores(lost) }))
    }
}

fn stores_in(inspected: &Inspected) -> Stores {
    match &inspected.findings.assessment {
        Some(found) if !needs_guess(&inspected.findings) => {
            Stores::Read { valid_end: found.valid_end, proven_end: found.proven_end }
        }
        _ => Stores::InPlace,
    }
}

/// Whether a store has frames, but no base sector, and follows one that may have lost
/// its end. Without the link, recovery would give those frames wrong offsets.
pub(super) fn needs_guess(findings: &Findings) -> bool {
    let unsealed = findings.segments.iter().filter(|segment| segment.state.seal.is_none());
    let mut without_base = unsealed.skip(1).filter(|segment| segment.base.is_none());
    without_base.any(|segment| segment.scan.as_ref().is_some_and(|scan| !scan.runs.is_empty()))
}

/// Whether the store was scanned, and has no intact frame that the mark would overwrite.
fn is_free(inspected: &Inspected, mark: Mark) -> bool {
    let segment = inspected.findings.segments.iter().find(|segment| segment.id == mark.store);
    let Some(scan) = segment.and_then(|segment| segment.scan.as_ref()) else { return false };
    let end = mark.position + frame::HEADER_BYTES;
    scan.runs.iter().all(|run| run.positions.end <= mark.position || end <= run.positions.start)
}

/// A store without a base sector is taken to begin where the one before it ends. In an older copy of the
/// log, that one can be short, so the journal's records would get wrong offsets.
fn add_base_sector(writes: &mut Arc<Writes>, base: Base, seed: Seed) {
    if mutant::on(Mutant::JournalBaseUnused) {
        return;
    }
    let writes = Arc::make_mut(writes);
    writes.entry(BASE_POSITION).or_insert_with(|| encode_base(base, seed).to_vec());
}
