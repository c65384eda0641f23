//! Finds the batch that a restore would cut.
//!
//! Invariant: only intact frames count. Damage is left to the restore, which reports it.

use std::ops::Range;

use super::part::parts;
use super::vault::Vault;
use crate::error::Result;
use crate::manifest::catalog::Catalog;
use crate::support::mutant::{self, Mutant};

/// Returns the batch that has both the record before `end` and the one at `end`, if the backup has one.
pub(super) fn batch_across(vault: &dyn Vault, catalog: &Catalog, end: u64) -> Result<Option<Range<u64>>> {
    let front = catalog.state.front;
    // A batch never spans two segments.
    let part = parts(&catalog.state).find(|part| part.base.max(front) < end && end < part.end);
    let Some(part) = part.filter(|_| !mutant::on(Mutant::RestoreSplitsBatch)) else { return Ok(None) };
    let copy = part.read(vault.open(part.id, catalog.pieces(part.id))?.slice(0..part.length))?;
    let batch = copy.batch_of(end)?;
    Ok((batch.start < end).then(|| batch.start.max(front)..batch.end))
}
