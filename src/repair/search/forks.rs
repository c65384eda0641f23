//! Detects forks. A fork is a copy of a store that later received different records than the
//! original.
//!
//! Checksums and epochs cannot always reveal a fork, so this module compares records. Invariant: if
//! a file and the log have different intact records at the same offset, the repair ignores that
//! file. Exception: the MANIFEST may prove that this file is the original, and that the log's
//! current store is the fork.

use std::collections::BTreeSet;

use super::block::Block;
use super::frames::Pieces;
use super::missing::Lacking;
use crate::format::frame::HEADER_BYTES;
use crate::format::scan::window::{Ahead, Window};
use crate::format::scan::{PROBE_BYTES, Run};
use crate::repair::files::places::{FileAt, Reach};
use crate::segment::store::{FIRST_FRAME, FileSource};
use crate::support::sort;

/// Returns two checksums of the record `ordinal`: one with its timestamp, and one without.
fn fingerprint(reach: Reach<'_>, block: &Block, ordinal: u32) -> Option<(u32, u32)> {
    let file = reach.open(&block.file).ok().filter(|_| block.ordinals.contains(&ordinal))?;
    let source = FileSource { file: file.as_ref(), length: file.length().ok()? };
    let mut window = Window::new(&source, source.length, PROBE_BYTES, Ahead::No);
    let mut position = block.locate(&source, ordinal)?;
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

/// Whether two `Block`s of one segment contain different records for the same ordinal. A fork
/// begins with the same records as the original, but ends with different records. So this function
/// compares only one record: the last one that both blocks contain.
fn differ(reach: Reach<'_>, one: &Block, other: &Block) -> bool {
    let last = one.ordinals.end.min(other.ordinals.end).saturating_sub(1);
    let overlap = one.ordinals.contains(&last) && other.ordinals.contains(&last);
    overlap && fingerprint(reach, one, last) != fingerprint(reach, other, last)
}

/// Returns the files whose records conflict with the store file `own`. `runs` lists the intact
/// frames of `own`.
pub(crate) fn find(reach: Reach<'_>, own: &FileAt, runs: &[Run], pieces: &Pieces) -> BTreeSet<FileAt> {
    let with_records = runs.iter().filter(|run| !run.ordinals.is_empty());
    let ours: Vec<Block> = with_records.map(|run| Block::of(own, run, None)).collect();
    let differs = |block: &&Block| {
        let before_end = ours.partition_point(|ours| ours.ordinals.start < block.ordinals.end);
        let last = before_end.checked_sub(1).and_then(|last| ours.get(last));
        last.is_some_and(|last| differ(reach, last, block))
    };
    let others = pieces.blocks.iter().filter(|block| block.file.path() != own.path());
    sort::into_set(others.filter(differs).map(|block| block.file.clone()))
}

/// Checks that all copies of a store agree. If they disagree, removes every copy from `pieces`, and
/// returns the removed files. Exception: a copy in a backup's history gives way to a current copy.
pub(crate) fn remove_rivals(reach: Reach<'_>, pieces: &mut Pieces) -> Vec<FileAt> {
    let mut removed = Vec::new();
    if pieces.blocks.iter().any(|block| !block.file.is_retired()) && has_rivals(reach, pieces) {
        removed = pieces.remove_files(FileAt::is_retired);
    }
    if has_rivals(reach, pieces) {
        removed.extend(pieces.remove_files(|_| true));
    }
    removed
}

fn has_rivals(reach: Reach<'_>, pieces: &Pieces) -> bool {
    let first = pieces.bases.first().map(|(_, base)| base.base);
    let mut has_rivals = pieces.bases.iter().any(|(_, base)| Some(base.base) != first);
    let mut blocks: Vec<&Block> = pieces.blocks.iter().collect();
    sort::by_key(&mut blocks, |block| block.ordinals.start);
    let mut furthest: Option<&Block> = None;
    for block in blocks {
        has_rivals = has_rivals || furthest.is_some_and(|other| differ(reach, other, block));
        furthest = furthest.filter(|other| other.ordinals.end > block.ordinals.end).or(Some(block));
    }
    has_rivals
}

/// Compares a segment (`later`) with the log. Returns `true` if they have different records at the
/// same offset. `last` contains the log's last intact records. Their segment begins at offset
/// `base`.
///
/// Two segments can contain the same records without a conflict. Crash recovery creates such
/// duplicates when it copies the log's last records into a new segment.
pub(crate) fn replaces(reach: Reach<'_>, (base, last): &(u64, Block), later: &Pieces) -> bool {
    let ordinal = last.ordinals.end.saturating_sub(1);
    let offset = base.saturating_add(ordinal.into());
    let Some(there) = later.bases.first().and_then(|(_, it)| offset.checked_sub(it.base)) else {
        return false;
    };
    let copy = later.blocks.iter().find_map(|block| fingerprint(reach, block, u32::try_from(there).ok()?));
    copy.map(|(_, record)| record) != fingerprint(reach, last, ordinal).map(|(_, record)| record)
}

/// Checks whether someone replaced the log's store with a fork (a diverged copy). If so, returns
/// the original store, which is one of the files in `others`.
///
/// A file counts as the original if three conditions hold. First, its record count and length match
/// the MANIFEST exactly. Second, the log's current store has no gaps. Third, the current store's
/// last record ends at a different position in that file.
pub(crate) fn original(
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
        Some(FIRST_FRAME + block.locate(&source, records)? - block.positions.start)
    };
    let is_original = |block: &&Block| {
        others.contains(&block.file)
            && block.ordinals == (0..count)
            && size(block, count) == Some(length)
            && size(block, run.whole_ordinal).is_some_and(|size| size != run.whole_position)
    };
    pieces.blocks.iter().find(is_original).filter(|_| has_no_gap).map(|block| block.file.clone())
}

/// Compares the log's last record with the record at the same offset in each file. Returns the
/// files in which the record differs. Crash recovery can move a record to a new segment. So the
/// files of other segments are checked too.
pub(crate) fn with_other_last_record(
    reach: Reach<'_>,
    (base, last): &(u64, Block),
    pieces: &Pieces,
) -> Vec<FileAt> {
    let ordinal = last.ordinals.end.saturating_sub(1);
    let differs = |block: &Block| {
        let (_, theirs) = pieces.bases.iter().find(|(file, _)| *file == block.file)?;
        let there = u32::try_from(base.saturating_add(ordinal.into()).checked_sub(theirs.base)?).ok()?;
        block.ordinals.contains(&there).then_some(())?;
        Some(fingerprint(reach, block, there)?.1 != fingerprint(reach, last, ordinal)?.1)
    };
    pieces
        .blocks
        .iter()
        .filter(|block| differs(block) == Some(true))
        .map(|block| block.file.clone())
        .collect()
}
