//! Looks for signs that somebody has copied only a part of a journal.
//!
//! Invariant: the result is a suspicion, and no proof either way. A power cut can undo the growth of a store,
//! and a copy can get its whole length first. So ask only about a journal that is known to have been away.

use std::path::{Path, PathBuf};

use super::layout;
use crate::disk::Disk;
use crate::error::Result;
use crate::format::frame::HEADER_BYTES;
use crate::format::scan::{Defect, Run};
use crate::manifest;
use crate::recovery::findings::SegmentFindings;
use crate::segment::store::FIRST_FRAME;

/// Names a file of the journal in `directory` that is missing, or seems to be cut short.
///
/// # Errors
/// Fails if the system refuses a read.
pub fn uncopied_journal_file(disk: &dyn Disk, directory: &Path) -> Result<Option<PathBuf>> {
    let layout = layout::find(disk, directory)?;
    if !layout.has_manifest {
        return Ok(Some(directory.join(manifest::FILE_NAME)));
    }
    let short = layout.findings.segments.iter().find(|segment| is_short(segment));
    Ok(short.map(|segment| layout.findings.store_path(segment.id)))
}

fn is_short(segment: &SegmentFindings) -> bool {
    let Some(length) = segment.store.length() else { return true };
    if let Some(seal) = segment.state.seal {
        return length < seal.length;
    }
    let Some(scan) = &segment.scan else { return length <= FIRST_FRAME };
    let last = scan.runs.last();
    let defect = last.map_or(scan.broken.map(|broken| broken.defect), |run| run.broken);
    // The writer leaves room for a mark after the last record.
    let needed = last.map_or(FIRST_FRAME, Run::records_end) + HEADER_BYTES;
    length < needed || defect == Some(Defect::LengthBeyondEnd)
}
