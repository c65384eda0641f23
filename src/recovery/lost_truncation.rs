//! Decides whether the MANIFEST may have lost a truncation, when a store has lost its base sector.
//!
//! Such a store gets its first offset from the MANIFEST, but a truncation changes that offset.
//! Invariant: while the files show any sign of a lost edit, the listed offset alone does not count.

use std::path::Path;

use super::findings::SegmentFindings;
use crate::disk::Disk;
use crate::error::{Error, Result};
use crate::format::names;
use crate::manifest::State;
use crate::segment::{Indexed, indexed};

/// Whether a store lacks its base sector, and the MANIFEST's last edit may have been a truncation before
/// that store. `is_torn` says that this edit is unreadable. Reads no file unless such a store exists.
///
/// # Errors
/// Fails if the system refuses a read.
pub(crate) fn is_end_in_doubt(
    disk: &dyn Disk,
    directory: &Path,
    (state, is_torn): (&State, bool),
    segments: &[SegmentFindings],
) -> Result<bool> {
    if state.closed.is_some() {
        return Ok(false);
    }
    if is_torn {
        return Ok(segments.iter().any(SegmentFindings::depends_on_last_edit));
    }
    // Damage can turn an edit into zeros, as if it had never been written.
    for (previous, segment) in segments.iter().zip(segments.iter().skip(1)) {
        if !segment.depends_on_last_edit() {
            continue;
        }
        let index = indexed(disk, directory, previous.id)
            .map_err(|error| Error::failed_read(&directory.join(names::index(previous.id)), None, error))?;
        if shows_a_cut(previous, index) {
            return Ok(true);
        }
    }
    Ok(false)
}

/// A truncation writes the index of the segment that it shortens, but does not sync it.
fn shows_a_cut(segment: &SegmentFindings, index: Indexed) -> bool {
    let count_up_to = |end: u64| Some(end.saturating_sub(segment.base?));
    match (index, segment.state.seal) {
        (Indexed::Missing, _) | (Indexed::Unreadable, Some(_)) => false,
        // Only a truncation can leave an unfinished index for an unsealed segment.
        (Indexed::Unreadable, None) => true,
        (Indexed::Records(count), Some(seal)) => count_up_to(seal.next_offset).is_some_and(|all| count < all),
        (Indexed::Records(count), None) => {
            let last_run = segment.scan.as_ref().and_then(|scan| scan.runs.last());
            let in_store = last_run.map(|run| u64::from(run.whole_ordinal));
            // The active segment keeps its index from the last close.
            let at_opening = segment.state.born.and_then(|born| count_up_to(born.durable_end));
            ![in_store, at_opening].contains(&Some(count))
        }
    }
}
