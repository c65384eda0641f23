//! Computes prefix checksums. A prefix checksum covers the first `n` bytes of a file. The scanner
//! combines the checksums of `..a` and `..b` to get the checksum of `a..b`.
//!
//! Prefix checksums let the scanner check a payload without hashing all its bytes. A malicious file
//! can contain many long frames that overlap. Without prefix checksums, the scanner would hash the
//! same bytes again for each frame. Invariant: the scanner keeps at most [`MOST_PREFIXES`] prefix
//! checksums per file.

use std::ops::Range;
use std::sync::LazyLock;

use super::window::Window;
use super::{MOST_PREFIXES, PROBE_BYTES, Source};
use crate::format::frame;

/// Lookup tables for `shifted`, which helps to combine checksums. The formula is
/// `crc(concat(a, b)) == shifted(crc(a), b.len()) ^ crc(b)`.
///
/// Table `n` computes `shifted` for a length of 2^n bytes. `crc32fast` can also combine checksums,
/// but its `combine` is ten times slower than these tables.
struct Shifts {
    powers: Vec<[[u32; 256]; 4]>,
}

impl Shifts {
    /// Creates the tables for payloads of any valid length.
    fn new() -> Shifts {
        let powers = 0..u32::BITS - frame::MAX_PAYLOAD_BYTES.leading_zeros();
        Shifts { powers: powers.map(|power| Shifts::table(1 << power)).collect() }
    }

    fn table(length: u64) -> [[u32; 256]; 4] {
        let zeros = crc32fast::Hasher::new_with_initial_len(0, length);
        let mut table = [[0; 256]; 4];
        for (place, entries) in (0u32..).zip(&mut table) {
            for (byte, entry) in (0u32..).zip(entries) {
                let mut hasher = crc32fast::Hasher::new_with_initial(byte << (8 * place));
                hasher.combine(&zeros);
                *entry = hasher.finalize();
            }
        }
        table
    }

    /// A helper for combining two checksums. For the formula, see the comment on `Shifts`.
    fn shifted(&self, checksum: u32, length: u32) -> u32 {
        let mut checksum = checksum;
        for (power, [a, b, c, d]) in self.powers.iter().enumerate() {
            if (length >> power) & 1 == 1 {
                let entry = |table: &[u32; 256], byte: u8| table.get(usize::from(byte)).copied().unwrap_or(0);
                let bytes = checksum.to_le_bytes();
                checksum = entry(a, bytes[0]) ^ entry(b, bytes[1]) ^ entry(c, bytes[2]) ^ entry(d, bytes[3]);
            }
        }
        checksum
    }
}

/// The tables are the same for every file.
static SHIFTS: LazyLock<Shifts> = LazyLock::new(Shifts::new);

/// A helper for combining two checksums. For the formula, see the comment on `Shifts`.
pub(crate) fn shifted(checksum: u32, length: u32) -> u32 {
    SHIFTS.shifted(checksum, length)
}

/// Contains one prefix checksum for every `stride` bytes of a range.
pub(crate) struct Prefixes {
    range: Range<u64>,
    pub(crate) stride: u64,
    checksums: Vec<u32>,
}

impl Prefixes {
    /// The distance in bytes between two prefix checksums. It is 8 for files up to 32 MiB, and more
    /// for larger files.
    fn stride(length: u64) -> u64 {
        length.div_ceil(MOST_PREFIXES).next_power_of_two().max(frame::ALIGNMENT)
    }

    /// Reads and hashes `range` once, and keeps the prefix checksums in memory.
    pub(crate) fn build<S: Source + ?Sized>(
        probe: &mut Window<'_, S>,
        range: Range<u64>,
    ) -> Option<Prefixes> {
        let stride = Prefixes::stride(range.end.saturating_sub(range.start));
        let count = range.end.saturating_sub(range.start) / stride;
        let mut checksums = Vec::with_capacity(usize::try_from(count).ok()?.checked_add(1)?);
        let mut checksum = 0;
        let mut position = range.start;
        loop {
            checksums.push(checksum);
            if position + stride > range.end {
                return Some(Prefixes { range, stride, checksums });
            }
            // `PROBE_BYTES` is a multiple of `stride`, so this loop reads no byte twice.
            if !probe.holds_all(position, stride) {
                let bytes = (PROBE_BYTES as u64).min(range.end - position);
                probe.bytes(position, usize::try_from(bytes).ok()?)?;
            }
            checksum = probe.checksum_from(checksum, position, stride)?;
            position += stride;
        }
    }

    /// Returns the checksum of the `length` bytes at `start`. These bytes must lie within
    /// `self.range`.
    pub(crate) fn between<'a, S: Source + ?Sized>(
        &self,
        window: &mut Window<'a, S>,
        probe: &mut Window<'a, S>,
        start: u64,
        length: u32,
    ) -> Option<u32> {
        let from = self.until(window, probe, start)?;
        let until = self.until(window, probe, start.checked_add(u64::from(length))?)?;
        Some(until ^ SHIFTS.shifted(from, length))
    }

    /// The number of bytes that must be hashed to check the range from `start` to `end`.
    pub(crate) fn cost(&self, start: u64, end: u64) -> u64 {
        let after = |position: u64| position.saturating_sub(self.range.start) % self.stride;
        after(start) + after(end)
    }

    /// Returns the checksum of the bytes in `self.range.start..end`. Starts from the nearest prefix
    /// checksum, and hashes the remaining bytes.
    fn until<'a, S: Source + ?Sized>(
        &self,
        window: &mut Window<'a, S>,
        probe: &mut Window<'a, S>,
        end: u64,
    ) -> Option<u32> {
        let index = usize::try_from(end.checked_sub(self.range.start)? / self.stride).ok()?;
        let from = self.range.start + index as u64 * self.stride;
        let prefix = *self.checksums.get(index)?;
        if from == end {
            return Some(prefix);
        }
        let window = if window.holds_all(from, end - from) { window } else { probe };
        window.checksum_from(prefix, from, end - from)
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::property;
    use proptest::prelude::*;

    proptest! {
        #![proptest_config(property::config(8, None))]
        #[test]
        fn a_range_checksum_is_computed_from_two_prefix_checksums(
            bytes in prop::collection::vec(any::<u8>(), 0..5000), cut in any::<prop::sample::Index>(),
        ) {
            let cut = cut.index(bytes.len() + 1);
            let (first, second) = bytes.split_at(cut);
            let between = crc32fast::hash(&bytes)
                ^ Shifts::new().shifted(crc32fast::hash(first), u32::try_from(second.len()).unwrap());
            prop_assert_eq!(between, crc32fast::hash(second));
        }

        #[test]
        fn a_shifted_checksum_matches_crc32fast_combine(checksum in any::<u32>(), length in 0..=frame::MAX_PAYLOAD_BYTES) {
            let mut hasher = crc32fast::Hasher::new_with_initial(checksum);
            hasher.combine(&crc32fast::Hasher::new_with_initial_len(0, u64::from(length)));
            prop_assert_eq!(Shifts::new().shifted(checksum, length), hasher.finalize());
        }
    }
}
