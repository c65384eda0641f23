//! Decides which offset each record gets, and which records belong to the log. All functions are
//! pure.
//!
//! The first offset of a segment comes from the MANIFEST, the base sector, or the neighbouring
//! segments. If that offset is unknown, the segment's records go into a separate log,
//! `DEST-unplaced`.
//!
//! The MANIFEST says which records were removed from the log. Without a MANIFEST, segments can
//! overlap. The older segment then ends where the newer one begins. The report counts every record
//! that the salvage skips.

use std::collections::BTreeMap;
use std::ops::Range;

use stonelog::internals::frame::HEADER_BYTES;
use stonelog::internals::manifest::{OffsetRanges, SegmentState, State};
use stonelog::internals::names::LARGEST_END;
use stonelog::internals::store::{FIRST_FRAME, Origin};

use super::found::{Found, Loose, Piece, Segment};

/// The options of a salvage.
#[derive(Debug, Clone, Copy)]
pub(super) struct Wishes {
    /// Also copy removed records.
    pub(super) include_removed: bool,
    /// Also copy unfinished batches.
    pub(super) include_unfinished: bool,
    /// Guess unknown offsets with the help of a neighbouring segment.
    pub(super) guess_offsets: bool,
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

/// Intact records that are not copied.
#[derive(Debug, Clone)]
pub(super) struct LeftOut {
    pub(super) file: usize,
    pub(super) why: &'static str,
    pub(super) offsets: Range<u64>,
}

/// The first offset of a segment, computed from a neighbouring segment.
#[derive(Debug, Clone)]
pub(super) struct Inferred {
    pub(super) segment: u64,
    pub(super) base: u64,
    pub(super) from: u64,
}

/// The result of this module: which records belong to the log, and at which offsets.
#[derive(Debug, Default)]
pub(super) struct Placement {
    /// The records with known offsets, sorted by offset.
    pub(super) placed: Vec<Placed>,
    /// The records with unknown offsets, sorted by file and position.
    pub(super) unplaced: Vec<Loose>,
    pub(super) left_out: Vec<LeftOut>,
    pub(super) inferred: Vec<Inferred>,
    /// The offsets that the source's MANIFEST lists as lost. The salvage skips these records. With
    /// `--include-removed`, the set is empty.
    pub(super) declared_lost: OffsetRanges,
    pub(super) front: u64,
    /// All records below this offset were durable.
    pub(super) proven_end: u64,
    pub(super) end: u64,
    pub(super) first_offset: u64,
    pub(super) unknown: Vec<String>,
}

pub(super) const BEYOND_SEAL: &str = "after the end of its segment: truncated, or removed by a recovery";
pub(super) const DROPPED: &str = "in a store that was removed from the log";
pub(super) const BEFORE_FRONT: &str = "removed from the start of the log by a truncation";
pub(super) const LATER_SEGMENT: &str = "replaced by a later segment";
pub(super) const PARTIAL_BATCH: &str = "in an unfinished batch, which was never acknowledged";
pub(super) const DECLARED_LOST: &str = "given up by a repair";

/// Decides the offset of every record.
pub(super) fn place(found: &Found, wishes: Wishes) -> Placement {
    let mut placement = Placement { unplaced: found.loose.clone(), ..Placement::default() };
    let bases = bases(found, wishes, &mut placement);
    let state = found.manifest.state();
    placement.proven_end = proven_end(found, &bases);
    placement.declared_lost = match state {
        Some(state) if !wishes.include_removed => state.lost.clone(),
        _ => OffsetRanges::default(),
    };
    let front = match state {
        Some(state) if !wishes.include_removed => state.front,
        _ => 0,
    };
    for (id, segment) in &found.segments {
        let Some(base) = bases.get(id).copied() else {
            let of = found.uuid.filter(|_| found.ids_are_known).map(|uuid| (uuid, *id));
            placement.unplaced.extend(segment.pieces.iter().map(|piece| Loose { piece: piece.clone(), of }));
            continue;
        };
        let limit = if wishes.include_removed { None } else { limit(*id, segment, found, &bases) };
        for piece in &segment.pieces {
            let start = base + u64::from(piece.run.ordinals.start);
            let end = base + u64::from(piece.run.ordinals.end);
            let mut allowed = start.max(front)..end;
            let mut leave = |why, offsets: Range<u64>| {
                if !offsets.is_empty() {
                    placement.left_out.push(LeftOut { file: piece.file, why, offsets });
                }
            };
            leave(BEFORE_FRONT, start..end.min(front));
            if let Some((limit, why)) = limit {
                let limit = match segment_fill(*id, piece, found, &bases) {
                    Some(fill) => limit.max(fill),
                    None => limit,
                };
                leave(why, limit.max(allowed.start)..end);
                allowed.end = allowed.end.min(limit);
            }
            // Keep all records below `proven_end`, even if their batch looks unfinished. These
            // records were durable.
            let whole = (base + u64::from(piece.run.whole_ordinal)).max(placement.proven_end);
            if whole < allowed.end && !wishes.include_unfinished {
                leave(PARTIAL_BATCH, whole.max(allowed.start)..allowed.end);
                allowed.end = whole;
            }
            for lost in placement.declared_lost.iter() {
                leave(DECLARED_LOST, allowed.start.max(lost.start)..allowed.end.min(lost.end));
            }
            if allowed.start < allowed.end {
                let piece = piece.clone();
                placement.placed.push(Placed { segment: *id, piece, base, offsets: allowed });
            }
        }
    }
    placement.placed.sort_by_key(|placed| (placed.offsets.start, placed.segment));
    placement.unplaced.sort_by_key(|loose| (loose.piece.file, loose.piece.run.positions.start));
    ends(found, state, &bases, front, &mut placement);
    placement
}

/// Computes the offset range of the new log.
fn ends(
    found: &Found,
    state: Option<&State>,
    bases: &BTreeMap<u64, u64>,
    front: u64,
    placement: &mut Placement,
) {
    let lowest = placement.placed.first().map(|placed| placed.offsets.start);
    let highest = placement.placed.iter().map(|placed| placed.offsets.end).max();
    placement.front = match state {
        Some(state) => lowest.map_or(state.front, |lowest| lowest.min(state.front).max(front)),
        None => lowest.unwrap_or(placement.proven_end),
    };
    placement.end = highest.unwrap_or(0).max(placement.proven_end).max(placement.front);
    // Segment 1 shows where the log originally began.
    let begun = bases.get(&1).copied().filter(|_| found.ids_are_known);
    let first_offset = state.map_or_else(|| begun.unwrap_or(0), |state| state.first_offset);
    placement.first_offset = first_offset.min(placement.front);
}

/// The first offset of each segment, if known.
fn bases(found: &Found, wishes: Wishes, placement: &mut Placement) -> BTreeMap<u64, u64> {
    let mut bases = BTreeMap::new();
    let state = found.manifest.state();
    for (id, segment) in &found.segments {
        let said = state.and_then(|state| said_base(*id, state));
        if segment.bases.len() > 1 {
            placement.unknown.push(format!("segment {id:x} has several file headers with different offsets"));
        }
        let written = segment.bases.first().copied().filter(|_| segment.bases.len() == 1);
        if let (Some(said), Some(written)) = (said, written)
            && said != written
        {
            placement.unknown.push(format!(
                "segment {id:x} begins at offset {said} in the MANIFEST, but at {written} in its file \
                 header. The salvage used the offset from the MANIFEST"
            ));
        }
        let last = segment.pieces.iter().map(|piece| piece.run.ordinals.end).max().unwrap_or(0);
        if let Some(base) = said.or(written) {
            if base.saturating_add(u64::from(last)) > LARGEST_END {
                placement.unknown.push(format!(
                    "segment {id:x} contains impossible offsets, so its records are in the unplaced log"
                ));
            } else {
                bases.insert(*id, base);
            }
        }
    }
    if state.is_some_and(|state| lacks_an_edit(found, state)) {
        placement.unknown.push(
            "a MANIFEST entry is missing, so the salvage inferred the latest changes from the stores"
                .to_string(),
        );
    }
    for (id, sealed, _) in
        state.into_iter().flat_map(State::sealed).filter(|(_, sealed, _)| !is_possible(sealed))
    {
        let end = sealed.seal.map_or(0, |seal| seal.next_offset);
        placement.unknown.push(format!(
            "the MANIFEST says that segment {id:x} ends at offset {end}, but its store is too small for so many records"
        ));
    }
    infer(found, wishes, &mut bases, placement);
    bases
}

/// The first offset of a segment, according to the MANIFEST. Returns `None` if the previous segment
/// has an implausible Seal entry (see `is_possible`).
fn said_base(id: u64, state: &State) -> Option<u64> {
    let before = state.segments.range(..id).next_back();
    let segment = state.segments.get(&id).filter(|_| before.is_none_or(|(_, before)| is_possible(before)))?;
    segment.base
}

/// Whether the segment's Seal entry is plausible. The segment's records must fit into `seal.length`
/// bytes.
fn is_possible(segment: &SegmentState) -> bool {
    let (Some(base), Some(seal)) = (segment.base, segment.seal) else { return true };
    let most = seal.length.saturating_sub(FIRST_FRAME) / HEADER_BYTES;
    seal.next_offset.saturating_sub(base) <= most
}

/// If a segment's first offset is unknown, infers the offset from the neighbouring segments.
///
/// The result is certain if the records exactly fill the range between two known offsets. With only
/// one known offset, the result is a guess, because a segment may have lost its last records. The
/// loss can be invisible: zeroed records look like preallocated space. By default, this function
/// guesses only if the MANIFEST lists the segment and its neighbour. `--guess-offsets` allows a
/// guess without a MANIFEST.
fn infer(found: &Found, wishes: Wishes, bases: &mut BTreeMap<u64, u64>, placement: &mut Placement) {
    if !found.ids_are_known {
        return;
    }
    let ids: Vec<u64> = found.segments.keys().copied().collect();
    for id in &ids {
        between(*id, found, bases, placement);
    }
    let mut guessed = bases.clone();
    // Propagate the known offsets to neighbouring segments in two passes: forwards, then backwards.
    for id in ids.iter().chain(ids.iter().rev()) {
        if guessed.contains_key(id) {
            continue;
        }
        let Some(told) = from_one_side(*id, found, &guessed, wishes) else { continue };
        guessed.insert(*id, told.0);
        if found.manifest.state().is_some() || wishes.guess_offsets {
            bases.insert(*id, told.0);
            placement.inferred.push(Inferred { segment: *id, base: told.0, from: told.1 });
        }
    }
    let more = guessed.len() - bases.len();
    if more > 0 {
        placement.unknown.push(format!(
            "the first offset is unknown for {more} of the segments. The neighbouring segments look \
             complete, but may lack records. To guess the offsets from these neighbours, add --guess-offsets"
        ));
    }
}

/// The id of the next segment in the log, if known.
fn next_segment(id: u64, found: &Found) -> Option<u64> {
    match found.manifest.state() {
        Some(state) => state.segments.range(id.saturating_add(1)..).next().map(|(id, _)| *id),
        None => id.checked_add(1),
    }
}

/// Adds up record counts to find the first offsets of the segments that follow `first`. Stops at
/// the next segment with a known first offset. If the computed offset differs from the known
/// offset, the function discards all its results.
fn between(first: u64, found: &Found, bases: &mut BTreeMap<u64, u64>, placement: &mut Placement) {
    let Some(mut end) = bases.get(&first).copied() else { return };
    let mut fits = Vec::new();
    let mut id = first;
    while let Some(count) = found.segments.get(&id).and_then(chain_end) {
        end = end.saturating_add(u64::from(count));
        let Some(next) = next_segment(id, found) else { return };
        if let Some(base) = bases.get(&next) {
            if *base == end {
                placement.inferred.extend(fits.iter().map(|(segment, base)| Inferred {
                    segment: *segment,
                    base: *base,
                    from: first,
                }));
                bases.extend(fits);
            }
            return;
        }
        fits.push((next, end));
        id = next;
    }
}

/// Computes the first offset of segment `id` from one neighbour. Returns that offset and the
/// neighbour's id. Of these two segments, the earlier one must have no gap and no unfinished batch
/// (see `Segment::whole_end`). `--guess-offsets` removes this requirement. The later segment's
/// watermark must always prove that the earlier segment was fully durable.
fn from_one_side(id: u64, found: &Found, bases: &BTreeMap<u64, u64>, wishes: Wishes) -> Option<(u64, u64)> {
    // `--guess-offsets` assumes that no records are missing at the end of a segment.
    let end = |segment: &Segment| {
        let last = segment.pieces.iter().map(|piece| piece.run.whole_ordinal).max();
        segment.whole_end.or(last.filter(|_| wishes.guess_offsets))
    };
    let segment = found.segments.get(&id)?;
    let before = found
        .segments
        .range(..id)
        .next_back()
        .filter(|(before, _)| next_segment(**before, found) == Some(id));
    let before = before
        .filter(|_| attests(segment))
        .and_then(|(before, other)| Some((bases.get(before)?.checked_add(u64::from(end(other)?))?, *before)));
    let after = next_segment(id, found).and_then(|after| {
        let base = bases.get(&after)?.checked_sub(u64::from(end(segment)?))?;
        Some((base, after)).filter(|_| found.segments.get(&after).is_some_and(attests))
    });
    let told = match (before, after) {
        // The neighbours contradict each other.
        (Some(one), Some(other)) if one.0 != other.0 => None,
        (one, other) => one.or(other),
    };
    told.filter(|(base, _)| *base <= LARGEST_END / 2)
}

/// Whether this segment's watermark proves that all earlier segments were durable.
fn attests(segment: &Segment) -> bool {
    segment.watermark.is_some_and(|relative| relative >= 0)
}

/// The number of records in a segment. `None` if the segment has gaps.
fn chain_end(segment: &Segment) -> Option<u32> {
    let mut runs: Vec<&Range<u32>> = segment.pieces.iter().map(|piece| &piece.run.ordinals).collect();
    runs.sort_by_key(|ordinals| (ordinals.start, ordinals.end));
    let mut end = 0;
    for ordinals in runs {
        if ordinals.start > end {
            return None;
        }
        end = end.max(ordinals.end);
    }
    Some(end).filter(|end| *end > 0)
}

/// Returns the offset where the salvage stops copying this segment, and the reason for stopping.
/// Returns `None` if the salvage can copy the whole segment.
fn limit(
    id: u64,
    segment: &Segment,
    found: &Found,
    bases: &BTreeMap<u64, u64>,
) -> Option<(u64, &'static str)> {
    if let Some(state) = found.manifest.state() {
        let Some(named) = state.segments.get(&id) else {
            // The MANIFEST does not list this segment. If the id is at most `last_id`, the log has
            // removed the segment. Otherwise, either a MANIFEST entry is missing, or a recovery did
            // not finish writing this store.
            return (id <= state.last_id).then_some((0, DROPPED));
        };
        if let Some(seal) = named.seal {
            return Some((seal.next_offset, BEYOND_SEAL));
        }
        let active = state.unsealed().next().is_some_and(|(first, _)| first == id);
        // If the MANIFEST has lost its newest entries, ignore the Close entry. The log may have
        // been reopened after that Close.
        let close = state.closed.filter(|close| active && close.length > 0 && !lacks_an_edit(found, state));
        return close.map(|close| (close.next_offset, BEYOND_SEAL));
    }
    if segment.pieces.is_empty() || !found.ids_are_known {
        return None;
    }
    later_base(id, bases).map(|base| (base, LATER_SEGMENT))
}

/// Returns the lowest base offset among the segments with an id above `id`.
fn later_base(id: u64, bases: &BTreeMap<u64, u64>) -> Option<u64> {
    bases.range(id.saturating_add(1)..).map(|(_, base)| *base).min()
}

/// Whether the MANIFEST has lost an entry. If a non-empty store has an id above `last_id`, the
/// entry for that store was lost. This check ignores stores with `Origin::Copy`, because an
/// unfinished copy has no entry yet.
pub(super) fn lacks_an_edit(found: &Found, state: &State) -> bool {
    let later = found.segments.range(state.last_id.saturating_add(1)..);
    later.into_iter().any(|(_, segment)| segment.origin != Some(Origin::Copy) && !segment.pieces.is_empty())
}

/// A recovery may have copied records of this segment to a new store. This function returns the
/// offset after the last copied record. If the new store is damaged, the salvage reads these
/// records from the original store instead.
fn segment_fill(id: u64, piece: &Piece, found: &Found, bases: &BTreeMap<u64, u64>) -> Option<u64> {
    if let Some(state) = found.manifest.state() {
        state.segments.get(&id)?;
        let (_, next) = state.segments.range(id.saturating_add(1)..).next()?;
        return next.born.map(|born| born.durable_end);
    }
    let (next, _) = bases.range(id.saturating_add(1)..).next()?;
    let copied = found.segments.get(next)?.origin == Some(Origin::Copy);
    // Recovery copies only complete batches, and stops at the segment's first gap. So ignore
    // `piece` unless it starts at ordinal 0.
    let chain = piece.run.ordinals.start == 0;
    let end = bases.get(&id)?.saturating_add(u64::from(piece.run.whole_ordinal));
    Some(end).filter(|_| copied && chain)
}

/// All records below the returned offset were durable.
fn proven_end(found: &Found, bases: &BTreeMap<u64, u64>) -> u64 {
    let state = found.manifest.state();
    let watermarks = found.segments.iter().filter_map(|(id, segment)| {
        if state.is_some_and(|state| id <= &state.last_id && !state.segments.contains_key(id)) {
            return None;
        }
        // Limit the watermark to the end offset in the Seal entry. Records beyond that end were
        // removed from the log, even if they were durable.
        let seal = state.and_then(|state| state.segments.get(id)).and_then(|named| named.seal);
        let end = bases.get(id)?.checked_add_signed(segment.watermark?)?;
        let later = later_base(*id, bases).filter(|_| state.is_none() && found.ids_are_known);
        Some(seal.map_or(end, |seal| end.min(seal.next_offset)).min(later.unwrap_or(u64::MAX)))
    });
    let said = state.into_iter().flat_map(|state| {
        let seals =
            state.sealed().filter(|(_, sealed, _)| is_possible(sealed)).map(|(_, _, seal)| seal.next_offset);
        let born = state.segments.values().filter_map(|segment| segment.born).map(|born| born.durable_end);
        seals.chain(born).chain(state.closed.map(|close| close.next_offset)).chain([state.front])
    });
    let copies = found.segments.iter().filter(|(_, segment)| segment.origin == Some(Origin::Copy));
    let copies = copies.filter(|(id, _)| state.is_none_or(|state| **id > state.last_id));
    let copies = copies.filter_map(|(id, _)| bases.get(id).copied());
    watermarks.chain(said).chain(copies).filter(|end| *end <= LARGEST_END).max().unwrap_or(0)
}
