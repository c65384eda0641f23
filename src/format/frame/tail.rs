//! Computes the last part of a frame's CRC-32. This part covers 16 bytes: the fields of the header,
//! and the seed.
//!
//! Invariant: this module computes the same checksum as [`crc32fast`]. A test compares the two.
//!
//! `crc32fast` is slow for short inputs: it needs the same time for 16 bytes as for 100. In a scan
//! of small records, `crc32fast` spent half of the scan time on these 16 bytes. This module uses
//! one table lookup per byte instead. It is faster, because the CPU can run the 16 lookups in
//! parallel.

const POLYNOMIAL: u32 = 0xEDB8_8320;

/// Lookup tables for slicing-by-16 CRC-32. Table 0 is for the last byte, table 1 for the byte
/// before it, and so on.
static BEHIND: [[u32; 256]; 16] = tables();

#[allow(clippy::indexing_slicing, reason = "runs at compile time, so a wrong index is a compile error")]
const fn tables() -> [[u32; 256]; 16] {
    let mut tables = [[0u32; 256]; 16];
    let mut byte = 0u32;
    while byte < 256 {
        let mut value = byte;
        let mut bit = 0;
        while bit < 8 {
            value = if value & 1 == 1 { (value >> 1) ^ POLYNOMIAL } else { value >> 1 };
            bit += 1;
        }
        tables[0][byte as usize] = value;
        byte += 1;
    }
    let mut distance = 1;
    while distance < 16 {
        let mut byte = 0;
        while byte < 256 {
            let nearer = tables[distance - 1][byte];
            tables[distance][byte] = (nearer >> 8) ^ tables[0][(nearer & 0xFF) as usize];
            byte += 1;
        }
        distance += 1;
    }
    tables
}

/// Updates `checksum` with the bytes of `words`, in little-endian order.
#[inline]
pub(super) fn continued(checksum: u32, words: [u32; 4]) -> u32 {
    let [first, second, third, fourth] = words;
    let [t0, t1, t2, t3, t4, t5, t6, t7, t8, t9, t10, t11, t12, t13, t14, t15] = &BEHIND;
    let known =
        over(second, [t11, t10, t9, t8]) ^ over(third, [t7, t6, t5, t4]) ^ over(fourth, [t3, t2, t1, t0]);
    !(known ^ over(first ^ !checksum, [t15, t14, t13, t12]))
}

/// Updates `checksum` with eight bytes, such as a timestamp.
#[inline]
pub(super) fn continued_by_eight(checksum: u32, [a, b, c, d, e, f, g, h]: [u8; 8]) -> u32 {
    let [t0, t1, t2, t3, t4, t5, t6, t7, ..] = &BEHIND;
    let first = over(u32::from_le_bytes([a, b, c, d]) ^ !checksum, [t7, t6, t5, t4]);
    !(first ^ over(u32::from_le_bytes([e, f, g, h]), [t3, t2, t1, t0]))
}

#[inline]
fn over(word: u32, tables: [&[u32; 256]; 4]) -> u32 {
    let [a, b, c, d] = word.to_le_bytes();
    let [at, bt, ct, dt] = tables;
    entry(at, a) ^ entry(bt, b) ^ entry(ct, c) ^ entry(dt, d)
}

#[inline]
fn entry(table: &[u32; 256], byte: u8) -> u32 {
    // The lookup cannot fail, because the table has an entry for every byte value.
    table.get(usize::from(byte)).copied().unwrap_or(0)
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::property;
    use proptest::prelude::*;

    proptest! {
        #![proptest_config(property::config(32, None))]
        #[test]
        fn the_continued_checksum_matches_crc32fast(checksum in any::<u32>(), words in any::<[u32; 4]>()) {
            let mut hasher = crc32fast::Hasher::new_with_initial(checksum);
            for word in words {
                hasher.update(&word.to_le_bytes());
            }
            prop_assert_eq!(continued(checksum, words), hasher.finalize());
        }
    }
}
