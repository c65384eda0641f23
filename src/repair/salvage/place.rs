//! Chooses the records that a salvage copies.
//!
//! If the first offset of a segment is unknown, its records go into a separate log, the unplaced
//! log. The MANIFEST says which records were removed from the log. Without a MANIFEST, segments can
//! overlap. The older segment then ends where the newer one begins. Invariant: each intact record
//! is placed, unplaced, or listed as left out.

use std::collections::BTreeMap;
use std::ops::Range;
use std::path::Path;

use super::found::{Found, Loose, Piece};
use super::guess_offsets::Inferred;
use super::layout::Layout;
use super::snapshots::Snapshots;
use super::{directory, image};
use crate::disk::Disk;
use crate::error::{Error, Result};
use crate::format::names;
use crate::manifest::OffsetRanges;
use crate::repair::files::watched::{Needed, Refusal};
use crate::repair::words;
use crate::segment::store::Origin;
use crate::support::sort;

/// The options of a salvage.
#[derive(Debug, Clone, Copy, Default)]
pub struct Wishes {
    /// Search every byte of the source. Ignore file names and the MANIFEST.
    pub carve: bool,
    /// The log to copy, if the source contains several logs.
    pub uuid: Option<[u8; 16]>,
    /// Also copy removed records.
    pub include_removed: bool,
    /// Also copy unfinished batches.
    pub include_unfinished: bool,
    /// Guess unknown offsets with the help of a neighbouring segment, and believe those of lone frames.
    pub guess_offsets: bool,
}

/// A salvage that has read its source, and is ready to write.
#[derive(Debug)]
pub struct Salvage {
    /// The files and the intact records.
    pub found: Found,
    /// The records to copy.
    pub placement: Placement,
    pub(super) snapshots: Snapshots,
}

impl Salvage {
    /// Reads `source`, and decides the offset of every record.
    ///
    /// # Errors
    /// Fails if `source` cannot be read, or contains neither a record nor a usable MANIFEST. Also
    /// fails if the system refuses a read, because those bytes are not lost.
    pub fn survey(disk: &dyn Disk, source: &Path, wishes: Wishes) -> Result<Salvage> {
        let (refusal, needed) =
            (Refusal::default(), if wishes.carve { Needed::All } else { Needed::Log(source.into()) });
        let outcome = Salvage::read(&refusal.watch(disk, needed), source, wishes);
        refusal.check().and(outcome)
    }

    fn read(disk: &dyn Disk, source: &Path, wishes: Wishes) -> Result<Salvage> {
        let find = if wishes.carve { image::files } else { directory::directory };
        let mut found = find(disk, source, wishes.uuid)?;
        let snapshots =
            if wishes.carve { Snapshots::default() } else { Snapshots::of(disk, source, &mut found)? };
        let mut placement = place(&found, wishes);
        if let Some(offset) = snapshots.newest_offset()
            && placement.placed.is_empty()
            && found.manifest.state().is_none()
        {
            // The snapshot has replaced all records, so only it shows where the log goes on.
            placement.offsets = offset..offset;
            placement.proven_end = offset;
        }
        let salvage = Salvage { placement, found, snapshots };
        if !salvage.has_log() && salvage.placement.unplaced.is_empty() {
            let advice = if wishes.carve { "" } else { ". To search every byte of its files, add --carve" };
            let why = format!("{} contains no intact record{advice}", names::shell(source));
            return Err(Error::RepairRefused { why });
        }
        Ok(salvage)
    }

    /// Whether there is anything to write into the salvaged log.
    pub fn has_log(&self) -> bool {
        !self.placement.placed.is_empty()
            || self.found.manifest.state().is_some()
            || self.snapshots.newest_offset().is_some()
    }

    /// The number of records to read for both new logs.
    pub fn records(&self) -> u64 {
        let placed = self.placement.placed.iter().map(|placed| placed.offsets.end - placed.offsets.start);
        placed.chain(self.placement.unplaced.iter().map(|loose| loose.piece.records())).sum()
    }
}

/// Consecutive records with known offsets.
#[derive(Debug, Clone)]
pub(super) struct Placed {
    pub(super) segment: u64,
    pub(super) piece: Piece,
    /// The first offset of the segment.
    pub(super) base: u64,
    /// The offsets of the records to copy from `piece` into the salvaged log.
    pub(super) offsets: Range<u64>,
}

/// Which records belong to the log, and at which offsets.
#[derive(Debug, Default)]
pub struct Placement {
    /// The records with known offsets, sorted by offset.
    pub(super) placed: Vec<Placed>,
    /// The records with unknown offsets, sorted by file and position.
    pub unplaced: Vec<Loose>,
    /// Intact records that are not copied, by file and reason.
    pub left_out: BTreeMap<(usize, &'static str), OffsetRanges>,
    /// The first offsets that come from a neighbouring segment.
    pub inferred: Vec<Inferred>,
    /// The offsets that the source's MANIFEST lists as lost. The salvage skips these records. With
    /// [`Wishes::include_removed`], the set is empty.
    pub declared_lost: OffsetRanges,
    /// All records below this offset were durable.
    pub proven_end: u64,
    /// The offsets of the new log.
    pub(super) offsets: Range<u64>,
    pub(super) first_offset: u64,
    /// Messages about what the salvage could not determine.
    pub unknown: Vec<String>,
}

const BEYOND_SEAL: &str = "after the end of its segment: truncated, or removed by a recovery";
const DROPPED: &str = "in a store that was removed from the log";
const BEFORE_FRONT: &str = "removed from the start of the log by a truncation";
const LATER_SEGMENT: &str = "replaced by a later segment";
const PARTIAL_BATCH: &str = "in an unfinished batch, which was never acknowledged";
const DECLARED_LOST: &str = "given up by a repair";

fn place(found: &Found, wishes: Wishes) -> Placement {
    let layout = Layout::of(found, wishes.guess_offsets);
    let state = found.manifest.state();
    let obeyed = state.filter(|_| !wishes.include_removed);
    let front = obeyed.map_or(0, |state| state.front);
    let mut placement = Placement {
        unplaced: found.loose.clone(),
        declared_lost: obeyed.map(|state| state.lost.clone()).unwrap_or_default(),
        proven_end: layout.proven_end,
        ..Placement::default()
    };
    let mut lone = 0;
    for (id, segment) in &found.segments {
        let Some(base) = layout.bases.get(id).copied() else {
            let of = found.uuid.filter(|_| found.ids_are_known).map(|uuid| (uuid, *id));
            placement.unplaced.extend(segment.pieces.iter().map(|piece| Loose { piece: piece.clone(), of }));
            continue;
        };
        let limit = limit(*id, found, &layout).filter(|_| !wishes.include_removed);
        for piece in &segment.pieces {
            let offset = |ordinal: u32| base.saturating_add(ordinal.into());
            let mut offsets = offset(piece.run.ordinals.start)..offset(piece.run.ordinals.end);
            let mut leave = |why, offsets: Range<u64>| {
                if !offsets.is_empty() {
                    placement.left_out.entry((piece.file, why)).or_default().insert(offsets);
                }
            };
            leave(BEFORE_FRONT, offsets.start..offsets.end.min(front));
            offsets.start = offsets.start.max(front);
            let limit =
                limit.map(|(end, why)| (end.max(copied_end(*id, piece, found, &layout).unwrap_or(0)), why));
            // Keep all records below `proven_end`, even if their batch looks unfinished. These
            // records were durable.
            let whole = (offset(piece.run.whole_ordinal).max(layout.proven_end), PARTIAL_BATCH);
            for (end, why) in limit.into_iter().chain((!wishes.include_unfinished).then_some(whole)) {
                leave(why, end.max(offsets.start)..offsets.end);
                offsets.end = offsets.end.min(end);
            }
            for lost in placement.declared_lost.iter() {
                leave(DECLARED_LOST, offsets.start.max(lost.start)..offsets.end.min(lost.end));
            }
            if offsets.is_empty() || piece.is_lone && placement.declared_lost.covers(&offsets) {
                continue;
            }
            if piece.is_lone && !wishes.guess_offsets {
                placement.unplaced.push(Loose { piece: piece.clone(), of: None });
                lone += 1;
            } else {
                placement.placed.push(Placed { segment: *id, piece: piece.clone(), base, offsets });
            }
        }
    }
    sort::by_key(&mut placement.placed, |placed| (placed.offsets.start, placed.segment));
    sort::by_key(&mut placement.unplaced, |loose| (loose.piece.file, loose.piece.run.positions.start));

    let lowest = placement.placed.first().map(|placed| placed.offsets.start);
    let start = lowest.into_iter().chain(state.map(|state| state.front)).min().unwrap_or(layout.proven_end);
    let highest = placement.placed.iter().map(|placed| placed.offsets.end).max();
    placement.offsets = start..highest.unwrap_or(0).max(layout.proven_end).max(start);
    // Segment 1 shows where the log originally began.
    let begun = layout.bases.get(&1).copied().filter(|_| found.ids_are_known);
    placement.first_offset = state.map_or(begun.unwrap_or(0), |state| state.first_offset).min(start);
    let mut unknown = layout.unknown;
    unknown.extend((lone > 0).then(|| {
        let records = words::count(lone, "record");
        format!("no neighbour confirms the offset of {records} in the unplaced log. To guess it, add --guess-offsets")
    }));
    Placement { inferred: layout.inferred, unknown, ..placement }
}

/// Returns the offset where the salvage stops copying this segment, and the reason for stopping.
/// Returns `None` if the salvage can copy the whole segment.
fn limit(id: u64, found: &Found, layout: &Layout) -> Option<(u64, &'static str)> {
    let Some(state) = found.manifest.state() else {
        return layout.settled.next_base(id).map(|base| (base, LATER_SEGMENT));
    };
    let Some(named) = state.segments.get(&id) else {
        // The MANIFEST does not list this segment. If the id is at most `last_id`, the log has
        // removed the segment. Otherwise, either a MANIFEST entry is missing, or a recovery did
        // not finish writing this store.
        return (id <= state.last_id).then_some((0, DROPPED));
    };
    if let Some(seal) = named.seal {
        return Some((seal.next_offset, BEYOND_SEAL));
    }
    let close = state
        .closed
        .filter(|close| close.length > 0 && state.unsealed().next().map(|it| it.0) == Some(id))?;
    // Records in a newer store show that the log was opened again after this Close entry.
    let mut newer = found.segments.range(state.last_id.saturating_add(1)..);
    newer.all(|(_, segment)| segment.pieces.is_empty()).then_some((close.next_offset, BEYOND_SEAL))
}

/// A recovery may have copied records of this segment to a new store. This function returns the
/// offset after the last copied record. If the new store is damaged, the salvage reads these
/// records from the original store instead.
fn copied_end(id: u64, piece: &Piece, found: &Found, layout: &Layout) -> Option<u64> {
    if let Some(state) = found.manifest.state() {
        let sealed_at = state.segments.get(&id)?.seal?.next_offset;
        let (next_id, next) = state.segments.range(id.saturating_add(1)..).next()?;
        let (end, store) = (next.born?.durable_end, found.segments.get(next_id));
        // The active store of a reopened log has a durable end too. If it follows a truncation, the
        // frames after the Seal are the removed records.
        let follows_truncation = state.history.later().iter().any(|epoch| epoch.start == sealed_at)
            || store.and_then(|store| store.head).is_some_and(|head| head.origin == Origin::Roll);
        let chain = store.and_then(|store| store.pieces.first()).map(|piece| &piece.run.ordinals);
        let is_whole =
            chain.is_some_and(|it| it.start == 0 && u64::from(it.end) >= end.saturating_sub(sealed_at));
        return (!follows_truncation && !is_whole).then_some(end);
    }
    let (next, _) = layout.bases.range(id.saturating_add(1)..).next()?;
    let copied = found.segments.get(next)?.head?.origin == Origin::Copy;
    // Recovery copies only complete batches, and stops at the segment's first gap. So ignore
    // `piece` unless it starts at ordinal 0.
    let chain = piece.run.ordinals.start == 0;
    let end = layout.bases.get(&id)?.saturating_add(u64::from(piece.run.whole_ordinal));
    (copied && chain).then_some(end)
}
