//! Encodes a summary: the Joins of several members, side by side. All functions are pure.
//!
//! Invariant: the records must be stored as one batch, because each says how many of its neighbours
//! are Joins. So damage to a part of a summary leaves no doubt about a write.

use super::{Join, Neighbours};

/// What one fault of a disk usually destroys.
pub(crate) const BLOCK_BYTES: usize = 4096;

pub(crate) fn once(joins: &[Join]) -> Vec<Vec<u8>> {
    side_by_side(joins.iter(), joins.len())
}

/// For a summary that may stay the last one. No fault of `distance` bytes hits both copies of a Join.
pub(crate) fn twice(joins: &[Join], distance: usize) -> Vec<Vec<u8>> {
    let Some(filler) = joins.first() else { return Vec::new() };
    let mut records = side_by_side(joins.iter().chain([filler]).chain(joins), 2 * joins.len() + 1);
    if let Some(filler) = records.get_mut(joins.len()) {
        filler.resize(filler.len().max(distance), 0);
    }
    records
}

fn side_by_side<'a>(joins: impl Iterator<Item = &'a Join>, count: usize) -> Vec<Vec<u8>> {
    // Too few neighbours are always safe.
    let narrow = |count: usize| u32::try_from(count).unwrap_or(0);
    let encode = |(index, join): (usize, &Join)| {
        let neighbours = Neighbours { before: narrow(index), after: narrow(count - index - 1) };
        Join { neighbours, ..join.clone() }.encode()
    };
    joins.enumerate().map(encode).collect()
}
