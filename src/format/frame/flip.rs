//! Finds the flipped bit in a damaged frame. The search works only if exactly one bit was flipped.
//!
//! Flipping one input bit changes a CRC-32 by a fixed XOR pattern. The pattern depends only on the
//! bit's distance from the end of the input. Each distance has its own pattern. So
//! `stored_checksum ^ computed_checksum` identifies the bit. The search needs one table lookup per
//! byte of the frame.
//!
//! By chance, damage to several bits can look like one flipped bit. [`odds`] tells how often that
//! happens.

use super::{HEADER_BYTES, HEADER_LENGTH, PayloadChecksum, Seed, frame_bytes, word_at};

const POLYNOMIAL: u32 = 0xEDB8_8320;
/// The length of the seed in bytes. The seed is the last input to a frame's checksum.
const SEED_BYTES: u64 = 4;
/// The length of the checksum in bytes. The checksum is the first field of a header.
const CHECKSUM_BYTES: u64 = 4;

/// A flipped bit.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(crate) struct Flip {
    /// The index of the byte in the frame.
    pub(crate) byte: u64,
    /// A mask that contains only the flipped bit.
    pub(crate) mask: u8,
}

/// A table for running a CRC-32 backwards by one byte. Each entry is an (index, value) pair from
/// the standard CRC table. The highest byte of the checksum selects the entry.
static UNDO: [(u32, u32); 256] = undo();

#[allow(clippy::indexing_slicing, reason = "runs at compile time, so a wrong index is a compile error")]
const fn undo() -> [(u32, u32); 256] {
    let mut table = [(0, 0); 256];
    let mut byte = 0u32;
    while byte < 256 {
        let mut value = byte;
        let mut bit = 0;
        while bit < 8 {
            value = if value & 1 == 1 { (value >> 1) ^ POLYNOMIAL } else { value >> 1 };
            bit += 1;
        }
        table[(value >> 24) as usize] = (byte, value);
        byte += 1;
    }
    table
}

/// Runs the CRC backwards by one byte. The input `difference` is the XOR of two checksums.
fn earlier(difference: u32) -> u32 {
    let (byte, entry) = UNDO.get((difference >> 24) as usize).copied().unwrap_or((0, 0));
    ((difference ^ entry) << 8) | byte
}

/// Returns `difference` as a `u8` if it is one of 1, 2, 4, ..., 128. Otherwise, returns `None`.
fn bit(difference: u32) -> Option<u8> {
    u8::try_from(difference).ok().filter(|mask| mask.is_power_of_two())
}

/// Finds the single flipped bit that caused a frame's checksum mismatch. The argument `payload` is
/// the payload's checksum, not its bytes. The length of the payload is taken from the header.
///
/// This function cannot find a flipped bit in the length field. A wrong length means that the
/// caller has hashed the wrong number of bytes.
pub(crate) fn flipped_bit(bytes: &[u8; HEADER_LENGTH], payload: PayloadChecksum, seed: Seed) -> Option<Flip> {
    let fields = [word_at(bytes, 4), word_at(bytes, 8), word_at(bytes, 12)];
    let mut difference = payload.seal(fields, seed) ^ word_at(bytes, 0);
    if difference.is_power_of_two() {
        let place = difference.trailing_zeros();
        return Some(Flip { byte: u64::from(place / 8), mask: 1 << (place % 8) });
    }
    for _ in 0..SEED_BYTES {
        difference = earlier(difference);
    }
    let length = u64::from(fields[0] & super::MAX_PAYLOAD_BYTES);
    let header = (CHECKSUM_BYTES..HEADER_BYTES).rev();
    for byte in header.chain((HEADER_BYTES..HEADER_BYTES + length).rev()) {
        difference = earlier(difference);
        if let Some(mask) = bit(difference) {
            return Some(Flip { byte, mask });
        }
    }
    None
}

/// Estimates how often a multi-bit error looks like a single-bit error. A result of 1000 means once
/// in 1000 cases. `length` is the payload length in bytes.
pub(crate) fn odds(length: u32) -> u64 {
    (1 << 32) / (8 * frame_bytes(length))
}

#[cfg(test)]
mod tests {
    use super::super::{Header, Kind, Lag, encode_into, header_bytes};
    use super::*;

    fn frame(payload: &[u8]) -> (Vec<u8>, Seed) {
        let seed = Seed::of_segment(b"0123456789abcdef", 7);
        let length = u32::try_from(payload.len()).unwrap();
        let header = Header { kind: Kind::Record, timed: false, length, ordinal: 300, lag: Lag::ZERO };
        let mut bytes = Vec::new();
        encode_into(&mut bytes, &header, payload, seed);
        (bytes, seed)
    }

    fn found(bytes: &[u8], payload: usize, seed: Seed) -> Option<Flip> {
        let end = HEADER_LENGTH + payload;
        flipped_bit(header_bytes(bytes).unwrap(), PayloadChecksum::of(&bytes[HEADER_LENGTH..end]), seed)
    }

    /// This test flips each bit in turn, but skips the length field.
    #[test]
    fn every_flipped_bit_is_found() {
        let payload = b"three apples and a pear, paid by card";
        let (whole, seed) = frame(payload);
        for place in 0..(HEADER_LENGTH + payload.len()) * 8 {
            let (byte, mask) = (place / 8, 1 << (place % 8));
            let is_length = (4..7).contains(&byte) || (byte == 7 && mask < 16);
            if !is_length {
                let mut bytes = whole.clone();
                bytes[byte] ^= mask;
                assert_eq!(found(&bytes, payload.len(), seed), Some(Flip { byte: byte as u64, mask }));
            }
        }
    }

    #[test]
    fn multi_bit_damage_is_not_reported_as_a_single_bit_flip() {
        let payload = b"three apples and a pear, paid by card";
        let (whole, seed) = frame(payload);
        for first in 17 * 8..(HEADER_LENGTH + payload.len()) * 8 {
            let mut bytes = whole.clone();
            bytes[first / 8] ^= 1 << (first % 8);
            bytes[16] ^= 0x11;
            assert_eq!(found(&bytes, payload.len(), seed), None, "bit {first}");
        }
    }

    #[test]
    fn longer_frames_have_a_higher_risk_of_false_correction() {
        assert_eq!((odds(48), odds(8176)), (8_388_608, 65_536));
    }
}
