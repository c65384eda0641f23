//! Detects forks. A fork arises when someone copies a store, and then appends different records to
//! the copy.
//!
//! A fork has valid checksums, and can have the same epoch as the log. Invariant: the repair takes
//! nothing from a file that contradicts an intact record of the log, unless the MANIFEST shows that
//! this file is the original.

use std::collections::BTreeSet;

use super::missing::Lacking;
use super::places::{FileAt, Reach};
use super::search::{Block, Pieces};
use crate::format::frame::HEADER_BYTES;
use crate::format::scan::window::{Ahead, Window};
use crate::format::scan::{self, PROBE_BYTES};
use crate::segment::store::{FIRST_FRAME, FileSource};

/// Returns two checksums of the record `ordinal`: one with its timestamp, and one without.
fn fingerprint(reach: Reach<'_>, block: &Block, ordinal: u32) -> Option<(u32, u32)> {
    let file = reach.open(&block.file).ok().filter(|_| block.ordinals.contains(&ordinal))?;
    let source = FileSource { file: file.as_ref(), length: file.length().ok()? };
    let mut window = Window::new(&source, source.length, PROBE_BYTES, Ahead::No);
    let mut position = scan::locate(&source, block.positions.start, block.ordinals.start..ordinal)?;
    loop {
        let header = window.header(position).ok()?;
        position = position.checked_add(HEADER_BYTES)?;
        if header.kind.is_record() {
            return Some((
                window.checksum_from(0, position, header.length.into())?,
                window.checksum_from(0, position, header.record_length().into())?,
            ));
        }
    }
}

/// Whether two blocks of one segment contradict each other. A fork begins with the same records as
/// the original, so this function compares the last common record.
fn differ(reach: Reach<'_>, one: &Block, other: &Block) -> bool {
    let last = one.ordinals.end.min(other.ordinals.end).saturating_sub(1);
    let overlap = one.ordinals.contains(&last) && other.ordinals.contains(&last);
    overlap && fingerprint(reach, one, last) != fingerprint(reach, other, last)
}

/// Returns the files that contradict `own`. `own` is the file of `store`.
pub(super) fn find(reach: Reach<'_>, own: &FileAt, store: &Lacking, pieces: &Pieces) -> BTreeSet<FileAt> {
    let differs = |block: &&Block| {
        let run = store
            .runs
            .iter()
            .rfind(|run| !run.ordinals.is_empty() && run.ordinals.start < block.ordinals.end);
        run.is_some_and(|run| differ(reach, &Block::of(own, run, None), block))
    };
    let others = pieces.blocks.iter().filter(|block| block.file.path() != own.path());
    others.filter(differs).map(|block| block.file.clone()).collect()
}

/// If copies of a store contradict each other, removes all copies from `pieces`. Returns their files.
pub(super) fn remove_rivals(reach: Reach<'_>, pieces: &mut Pieces) -> Vec<FileAt> {
    let first = pieces.bases.first().map(|(_, base)| base.base);
    let mut has_rivals = pieces.bases.iter().any(|(_, base)| Some(base.base) != first);
    let mut blocks: Vec<&Block> = pieces.blocks.iter().collect();
    blocks.sort_by_key(|block| block.ordinals.start);
    let mut furthest: Option<&Block> = None;
    for block in blocks {
        has_rivals = has_rivals || furthest.is_some_and(|other| differ(reach, other, block));
        furthest = furthest.filter(|other| other.ordinals.end > block.ordinals.end).or(Some(block));
    }
    if has_rivals { pieces.remove_files(|_| true) } else { Vec::new() }
}

/// Whether a later segment would replace records of the log. `last` contains the log's last intact
/// records, and `base` is the first offset of their segment.
///
/// Crash recovery copies the last records into a new segment. So an overlap with equal records is
/// normal.
pub(super) fn replaces(reach: Reach<'_>, (base, last): &(u64, Block), later: &Pieces) -> bool {
    let ordinal = last.ordinals.end.saturating_sub(1);
    let offset = base.saturating_add(ordinal.into());
    let Some(there) = later.bases.first().and_then(|(_, it)| offset.checked_sub(it.base)) else {
        return false;
    };
    let copy = later.blocks.iter().find_map(|block| fingerprint(reach, block, u32::try_from(there).ok()?));
    copy.map(|(_, record)| record) != fingerprint(reach, last, ordinal).map(|(_, record)| record)
}

/// Detects that a fork has replaced the log's store. Returns the file among `others` that contains
/// the original store.
///
/// The original must have exactly the record count and the length that the MANIFEST states. The
/// log's file must have no gaps, and its records must have other sizes.
pub(super) fn original(
    reach: Reach<'_>,
    store: &Lacking,
    pieces: &Pieces,
    others: &BTreeSet<FileAt>,
) -> Option<FileAt> {
    let ([run], count, length) = (store.runs.as_slice(), store.count?, store.length?) else { return None };
    let has_no_gap = run.ordinals.start == 0 && run.positions.start == FIRST_FRAME;
    let size = |block: &Block, records: u32| {
        let file = reach.open(&block.file).ok()?;
        let source = FileSource { file: file.as_ref(), length: file.length().ok()? };
        Some(FIRST_FRAME + scan::locate(&source, block.positions.start, 0..records)? - block.positions.start)
    };
    let is_original = |block: &&Block| {
        others.contains(&block.file)
            && block.ordinals == (0..count)
            && size(block, count) == Some(length)
            && size(block, run.whole_ordinal).is_some_and(|size| size != run.whole_position)
    };
    pieces.blocks.iter().find(is_original).filter(|_| has_no_gap).map(|block| block.file.clone())
}
