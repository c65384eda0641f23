//! A record of 30 KB whose checksum points at a single, wrong bit once one of its sectors is zeroed.
//!
//! About one content in 18,000 is like that. Only zeros surround the marker, so the damage is the same
//! wherever a file puts the sector's bounds.

use std::ops::Range;

use stonelog::disk::sim::SimDisk;

/// The first number for which this works, found by counting up from 0.
const MARKER: &str = "balance: 318";

pub fn record() -> Vec<u8> {
    let mut record = vec![b'.'; 30_000];
    record[14_000..16_000].fill(0);
    record[15_000..][..MARKER.len()].copy_from_slice(MARKER.as_bytes());
    record
}

/// The sector of `file` to zero, if the file has the record.
pub fn sector_in(file: &[u8]) -> Option<Range<u64>> {
    let position = file.windows(MARKER.len()).position(|bytes| bytes == MARKER.as_bytes())? as u64;
    let start = position / 512 * 512;
    assert!(position + MARKER.len() as u64 <= start + 512, "the marker lies in two sectors");
    Some(start..start + 512)
}

/// Zeroes that sector in the file of `directory` that has the record.
pub fn zero_sector(disk: &SimDisk, directory: &str) {
    let marked = |name: &String| {
        let file = format!("{directory}/{name}");
        let sector = sector_in(&disk.read_file(&file)?)?;
        Some((file, sector))
    };
    let (file, sector) = disk.file_names(directory).iter().find_map(marked).expect("a file has the record");
    disk.zero(file, sector).unwrap();
}
