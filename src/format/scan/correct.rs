//! Finds the one flipped bit in a damaged frame.
//!
//! Invariant: the result is a guess, because other damage can look like one flipped bit. So only a repair
//! may use it, with the operator's consent.

use std::ops::Range;

use super::window::{Ahead, Window};
use crate::format::frame::flip::{self, Flip};
use crate::format::frame::{
    self, HEADER_BYTES, HEADER_LENGTH, Header, MAX_PAYLOAD_BYTES, PayloadChecksum, Seed,
};
use crate::format::scan::{self, SECTOR_BYTES, Source};

/// The repair offers to correct a flipped bit only if the risk of a mistake is at most 1 in `LEAST_ODDS`.
/// Mistakes are possible because damage to several bits can look like one flipped bit. The risk
/// grows with the frame length.
pub(crate) const LEAST_ODDS: u64 = 10_000;
/// One read of this size has a short frame, and most of the places where it might end.
const NEAR_BYTES: usize = 8 << 10;
/// The byte range of the ordinal in a frame.
const ORDINAL: Range<u64> = 8..12;

/// A frame with one corrected bit.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(crate) struct Corrected {
    pub(crate) flip: Flip,
    /// The size of the frame in bytes.
    pub(crate) bytes: u64,
    pub(crate) lag: Option<u32>,
    pub(crate) odds: u64,
}

/// What confirms the correction of a frame's length or ordinal.
#[derive(Debug, Clone, Copy)]
pub(crate) enum Evidence {
    /// The previous record ends in the sector in which the frame begins, so the frame is of this store.
    PreviousRecord,
    /// The frame must end at this position.
    End(u64),
    /// The next record must follow the frame.
    NextRecord,
}

impl Evidence {
    pub(crate) fn of_end(end: Option<u64>) -> Evidence {
        end.map_or(Evidence::NextRecord, Evidence::End)
    }

    fn confirms(self, frame_end: u64, next_record_follows: impl FnOnce() -> bool) -> bool {
        match self {
            Evidence::PreviousRecord => true,
            Evidence::End(end) => end == frame_end,
            Evidence::NextRecord => next_record_follows(),
        }
    }
}

/// Finds the flipped bit in the frame at position `at`. `ordinal` is the frame's expected ordinal.
pub(crate) fn corrected(
    source: &impl Source,
    at: u64,
    seed: Seed,
    ordinal: u32,
    evidence: Evidence,
) -> Option<Corrected> {
    let mut window = Window::new(source, source.length(), NEAR_BYTES, Ahead::Yes);
    let bytes = window.header_bytes(at)?;
    let accept = |flip: Flip, header: Header| {
        let odds = flip::odds(header.length);
        let fits = header.kind.is_record() && header.ordinal == ordinal && odds >= LEAST_ODDS;
        let bytes = header.frame_bytes();
        fits.then_some(Corrected { flip, bytes, lag: header.lag.records(), odds })
    };
    let length = u64::from(length_of(&bytes));
    // An intact frame of another segment looks like one with a flipped bit in its ordinal, if the two ids
    // differ in that bit. So the frame must share a sector with an intact record of this store.
    let is_confirmed = |header: &Header| {
        let after = at.saturating_add(header.frame_bytes());
        let next = || scan::frame_at(source, seed, after, source.length()).ok().map(|next| next.ordinal);
        let shares_last_sector = || {
            !after.is_multiple_of(SECTOR_BYTES)
                && next().is_some_and(|next| Some(next) == ordinal.checked_add(1))
        };
        matches!(evidence, Evidence::PreviousRecord) || shares_last_sector()
    };
    if let Some(payload) = payload(&mut window, at, length)
        && let Some(flip) = frame::flip::flipped_bit(&bytes, payload, seed)
        && let Some(header) = flipped(&bytes, flip)
        && u64::from(header.length) == length
        && (!ORDINAL.contains(&flip.byte) || is_confirmed(&header))
        && let Some(corrected) = accept(flip, header)
    {
        return Some(corrected);
    }
    // The flipped bit may be in the length field, so try flipping each bit of that field. Compute
    // the checksum only for a length that is confirmed, and short enough to be corrected.
    for bit in 0..u32::BITS - MAX_PAYLOAD_BYTES.leading_zeros() {
        let flip = Flip { byte: u64::from(4 + bit / 8), mask: 1 << (bit % 8) };
        let Some(header) = flipped(&bytes, flip) else { continue };
        let after = at.saturating_add(header.frame_bytes());
        // The next header counts even if the file ends inside its frame.
        let follows = || {
            let next = window.header_bytes(after).and_then(|bytes| frame::decode_header(&bytes));
            next.is_some_and(|next| Some(next.ordinal) == ordinal.checked_add(1))
        };
        if let Some(corrected) = accept(flip, header)
            && evidence.confirms(after, follows)
            && let Some(bytes) = with(&bytes, flip)
            && let Some(payload) = payload(&mut window, at, u64::from(header.length))
            && frame::verifies(&bytes, payload, seed)
        {
            return Some(corrected);
        }
    }
    None
}

pub(crate) fn length_of(bytes: &[u8; HEADER_LENGTH]) -> u32 {
    let word = bytes.get(4..).and_then(|rest| rest.first_chunk()).map_or(0, |word| u32::from_le_bytes(*word));
    word & MAX_PAYLOAD_BYTES
}

fn payload(window: &mut Window<'_, impl Source>, at: u64, length: u64) -> Option<PayloadChecksum> {
    let start = at.checked_add(HEADER_BYTES)?;
    window.checksum(start, length).filter(|_| start.saturating_add(length) <= window.end)
}

fn with(bytes: &[u8; HEADER_LENGTH], flip: Flip) -> Option<[u8; HEADER_LENGTH]> {
    let mut bytes = *bytes;
    if let Some(byte) = usize::try_from(flip.byte).ok().and_then(|place| bytes.get_mut(place)) {
        *byte ^= flip.mask;
    }
    Some(bytes)
}

fn flipped(bytes: &[u8; HEADER_LENGTH], flip: Flip) -> Option<Header> {
    frame::decode_header(&with(bytes, flip)?)
}
