//! Restores a damaged frame by joining the two halves of a split frame.
//!
//! The result is a guess, because each split point has a small chance to match the checksum by accident.

use crate::format::frame::{self, HEADER_BYTES, HEADER_LENGTH, PayloadChecksum, Seed};
use crate::format::scan::correct::{LEAST_ODDS, length_of};
use crate::format::scan::window::{Ahead, Window};
use crate::format::scan::{PROBE_BYTES, Source, prefix};
use crate::segment::store::FileSource;

/// The blocks of a disk begin at multiples of this number.
const BLOCK_BYTES: u64 = 512;
/// The maximum number of split points to try when joining two halves of a frame. If a frame exceeds
/// this limit, the repair does not join its halves.
const MOST_CUTS: u64 = (1 << 32) / LEAST_ODDS;

/// A file that contains a part of a frame.
pub(crate) struct Half<'a> {
    pub(crate) source: FileSource<'a>,
    /// The start of the frame, relative to the start of the file. The value is negative if the file
    /// lacks the frame's first bytes.
    pub(crate) at: i64,
}

impl Half<'_> {
    fn window(&self) -> Window<'_, FileSource<'_>> {
        Window::new(&self.source, self.source.length, PROBE_BYTES, Ahead::Yes)
    }

    /// Splits the frame at the positions in `edges`, and returns the checksum of each chunk. The
    /// frame starts at `position`.
    fn checksums(&self, edges: &[u64], position: u64) -> Vec<u32> {
        let mut window = self.window();
        let piece = |pair: &[u64]| match pair {
            [from, until] => {
                let at = u64::try_from(self.at.checked_add_unsigned(from - position)?).ok()?;
                (at.checked_add(until - from)? <= window.end).then_some(())?;
                window.checksum_from(0, at, until - from)
            }
            _ => None,
        };
        // Use 0 as a placeholder for a chunk beyond the end of the file. The repaired frame never
        // uses that chunk.
        edges.windows(2).map(piece).map(Option::unwrap_or_default).collect()
    }

    /// Reads the header of the frame. Uses zeros for bytes that are not in the file.
    fn header(&self) -> Option<[u8; HEADER_LENGTH]> {
        let mut bytes = [0; HEADER_LENGTH];
        let (start, skipped) = match u64::try_from(self.at) {
            Ok(start) => (start, 0),
            Err(_) => (0, self.at.unsigned_abs()),
        };
        let there = self.source.length.saturating_sub(start).min(HEADER_BYTES.saturating_sub(skipped));
        let skipped = usize::try_from(skipped.min(HEADER_BYTES)).ok()?;
        let place = bytes.get_mut(skipped..skipped + usize::try_from(there).ok()?)?;
        if !place.is_empty() {
            self.source.read(start, place).ok()?;
        }
        Some(bytes)
    }
}

/// Reads the frame's size from the first half of the frame. That half always contains the length
/// field. The field is in the frame's first 8 bytes, and these bytes never cross a block boundary.
pub(crate) fn frame_bytes(half: &Half<'_>) -> Option<u64> {
    half.header().map(|bytes| frame::frame_bytes(length_of(&bytes)))
}

/// An upper bound for the split points that [`cut`] tries in a frame of `bytes`.
pub(crate) fn most_cuts(bytes: u64, is_aligned: bool) -> u64 {
    if is_aligned { bytes / BLOCK_BYTES + 1 } else { bytes }
}

/// Finds the point at which a frame was split in two. For each possible split point, joins the
/// start of `first` with the end of `second`. The correct split point gives a frame with a valid
/// checksum. The frame starts at `position` in its store.
pub(crate) fn cut(
    first: &Half<'_>,
    second: &Half<'_>,
    position: u64,
    is_aligned: bool,
    seed: Seed,
    ordinal: u32,
) -> Option<u64> {
    let head = first.header()?;
    let length = u64::from(length_of(&head));
    let step = if is_aligned { BLOCK_BYTES } else { 1 };
    if length / step > MOST_CUTS {
        return None;
    }
    let (start, end) = (position + HEADER_BYTES, position + HEADER_BYTES + length);
    let check = |cut: u64, payload: u32| {
        let mut bytes = head;
        if cut < start {
            let rest = second.header()?;
            let kept = usize::try_from(cut - position).ok()?;
            bytes.get_mut(kept..)?.copy_from_slice(rest.get(kept..)?);
        }
        let header = frame::decode_header(&bytes)?;
        let fits = header.kind.is_record() && header.ordinal == ordinal;
        (fits && frame::verifies(&bytes, PayloadChecksum::from_value(payload), seed)).then_some(cut)
    };
    // List the possible split points. They divide the frame into chunks. Compute the checksum of
    // each chunk.
    let cuts: Vec<u64> = (1..)
        .map(|number| (position / step + number) * step)
        .take_while(|cut| *cut < end)
        .filter(|cut| *cut >= position + 8)
        // The second file must contain the rest of the frame, even if those bytes are zeros. So
        // skip the split points that lie before the start of that file.
        .filter(|cut| second.at.saturating_add_unsigned(cut - position) >= 0)
        .collect();
    let inner: Vec<u64> = cuts.iter().copied().filter(|cut| *cut > start).collect();
    let edges: Vec<u64> = std::iter::once(start).chain(inner.iter().copied()).chain([end]).collect();
    let (before, after) = (first.checksums(&edges, position), second.checksums(&edges, position));
    // `rest[i]` is the checksum of the payload from `edges[i]` to the end.
    let mut rest = vec![0u32; edges.len()];
    for number in (0..after.len()).rev() {
        let later = *rest.get(number + 1)?;
        let left = u32::try_from(end - edges.get(number + 1)?).ok()?;
        *rest.get_mut(number)? = prefix::shifted(*after.get(number)?, left) ^ later;
    }
    for cut in cuts.iter().filter(|cut| **cut <= start) {
        if let Some(cut) = check(*cut, *rest.first()?) {
            return Some(cut);
        }
    }
    let mut begun = 0u32;
    for (number, cut) in inner.iter().enumerate() {
        let [from, until] = edges.get(number..number + 2)? else { return None };
        begun = prefix::shifted(begun, u32::try_from(until - from).ok()?) ^ before.get(number)?;
        let left = u32::try_from(end - cut).ok()?;
        if let Some(cut) = check(*cut, prefix::shifted(begun, left) ^ rest.get(number + 1)?) {
            return Some(cut);
        }
    }
    None
}
