//! Finds the zeros at the end of a file, which are reserved space.
//!
//! Invariant: a byte that cannot be read counts as data.

use std::ops::Range;

use crate::disk::{self, DiskFile};

const PIECE_BYTES: u32 = 64 << 10;

/// Returns the position from which `range` has only zeros. It is at least `range.start`.
pub(crate) fn end_of_data(file: &dyn DiskFile, range: Range<u64>) -> u64 {
    let mut end = range.end;
    while end > range.start {
        let length = u32::try_from(end - range.start).unwrap_or(PIECE_BYTES).min(PIECE_BYTES);
        let (start, mut piece) = (end - u64::from(length), vec![0; length as usize]);
        if disk::read_exact_at(file, &mut piece, start).is_err() {
            return end;
        }
        if let Some(last) = piece.iter().rposition(|byte| *byte != 0) {
            return start + last as u64 + 1;
        }
        end = start;
    }
    range.start
}
