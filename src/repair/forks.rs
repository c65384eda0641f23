//! Detects forks. A fork is a copy of a store to which a program later appended different records.
//!
//! A fork has valid checksums, and can have the same epoch as the log. Invariant: the repair takes
//! nothing from a file that contradicts an intact record of the log.

use std::collections::BTreeSet;

use super::missing::Lacking;
use super::places::{FileAt, Reach};
use super::search::{Block, Pieces};
use crate::format::frame::{self, HEADER_BYTES, HEADER_LENGTH};
use crate::format::scan::{self, Source};
use crate::segment::store::FileSource;

/// Returns the files that contradict `own`, and removes their blocks from `pieces`. `own` is the
/// file of `store`.
pub(super) fn remove(
    reach: Reach<'_>,
    own: &FileAt,
    store: &Lacking,
    pieces: &mut Pieces,
) -> BTreeSet<FileAt> {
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
    // A fork begins with the same records as the original. So compare the two files at their
    // highest common ordinal.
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
    let forks: BTreeSet<FileAt> =
        others.filter(|block| differs(block) == Some(true)).map(|block| block.file.clone()).collect();
    pieces.blocks.retain(|block| !forks.contains(&block.file));
    forks
}
