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
use crate::format::frame::{self, HEADER_BYTES, HEADER_LENGTH};
use crate::format::scan::{self, Source};
use crate::segment::store::{FIRST_FRAME, FileSource};

/// Returns the files that contradict `own`. `own` is the file of `store`.
pub(super) fn find(reach: Reach<'_>, own: &FileAt, store: &Lacking, pieces: &Pieces) -> BTreeSet<FileAt> {
    let header = |file: &FileAt, position: u64, ordinals| {
        let file = reach.open(file).ok()?;
        let source = FileSource { file: file.as_ref(), length: file.length().ok()? };
        let mut bytes = [0; HEADER_LENGTH];
        let mut position = scan::locate(&source, position, ordinals)?;
        loop {
            source.read(position, &mut bytes).ok()?;
            if frame::decode_header(&bytes)?.kind.is_record() {
                return Some(bytes);
            }
            position = position.checked_add(HEADER_BYTES)?;
        }
    };
    // Compare the two files at their highest common ordinal. Earlier records can be equal even in a
    // fork.
    let differs = |block: &Block| {
        let run = store
            .runs
            .iter()
            .rfind(|run| !run.ordinals.is_empty() && run.ordinals.start < block.ordinals.end)?;
        let last = run.ordinals.end.min(block.ordinals.end).checked_sub(1)?;
        let last = Some(last).filter(|last| block.ordinals.contains(last))?;
        let ours = header(own, run.positions.start, run.ordinals.start..last)?;
        Some(ours != header(&block.file, block.positions.start, block.ordinals.start..last)?)
    };
    let others = pieces.blocks.iter().filter(|block| block.file.path() != own.path());
    others.filter(|block| differs(block) == Some(true)).map(|block| block.file.clone()).collect()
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
