//! A growable array with lock-free reads.
//!
//! Invariant: a chunk always stays at the same memory address.

use std::sync::OnceLock;

/// The chunk size doubles after every four chunks. From the fifth chunk on, a new chunk increases
/// the array's capacity by at most 25%.
const CHUNKS_OF_A_LENGTH_BITS: u32 = 2;
/// Each of the first four chunks has room for `1 << FIRST_CHUNK_BITS` records.
const FIRST_CHUNK_BITS: u32 = 8;
/// With this many chunks, the array has room for 2^32 records.
pub(super) const CHUNKS: usize = 89;

/// Returns which chunk contains a record, and the record's index in that chunk.
#[inline]
pub(super) fn place_of(record: u32) -> (usize, usize) {
    // `number` is `record` plus the total capacity of the first four chunks. The highest set bit of
    // `number` determines the chunk size.
    let number = u64::from(record) + (1 << (FIRST_CHUNK_BITS + CHUNKS_OF_A_LENGTH_BITS));
    let bits = number.ilog2() - CHUNKS_OF_A_LENGTH_BITS;
    // There are four chunks of each size. The two bits after the highest set bit select the chunk.
    let doublings = u64::from(bits - FIRST_CHUNK_BITS);
    let chunk = (doublings << CHUNKS_OF_A_LENGTH_BITS) + (number >> bits) - (1 << CHUNKS_OF_A_LENGTH_BITS);
    let place = number & ((1 << bits) - 1);
    // Both values are always below 2^32.
    (usize::try_from(chunk).unwrap_or(usize::MAX), usize::try_from(place).unwrap_or(usize::MAX))
}

/// Returns the capacity of a chunk, in records.
pub(super) fn records_of(chunk: usize) -> usize {
    1 << FIRST_CHUNK_BITS << (chunk >> CHUNKS_OF_A_LENGTH_BITS)
}

/// A chunked array of `T`. Each `T` has room for `RECORDS` records. If the array holds `n` records,
/// its unused capacity is at most `256 + n / 4` records.
#[derive(Debug)]
pub(super) struct Chunks<T, const RECORDS: usize>(Box<[OnceLock<Box<[T]>>]>);

impl<T: Default, const RECORDS: usize> Chunks<T, RECORDS> {
    pub(super) fn new() -> Self {
        Self((0..CHUNKS).map(|_| OnceLock::new()).collect())
    }

    /// Returns the array element that contains `record`, and the record's index within that
    /// element. Returns `None` if the chunk does not exist.
    #[inline]
    pub(super) fn get(&self, record: u32) -> Option<(&T, usize)> {
        let (chunk, place) = place_of(record);
        Some((self.0.get(chunk)?.get()?.get(place / RECORDS)?, place % RECORDS))
    }

    /// Like `get`, but creates the chunk if it does not exist. Only one thread may call this
    /// function at a time.
    #[inline]
    pub(super) fn get_or_grow(&self, record: u32) -> Option<(&T, usize)> {
        let (chunk, place) = place_of(record);
        let entries = self.0.get(chunk)?.get_or_init(|| new_chunk(records_of(chunk) / RECORDS));
        Some((entries.get(place / RECORDS)?, place % RECORDS))
    }

    /// The number of records that fit into the allocated memory.
    #[cfg(test)]
    pub(super) fn records(&self) -> usize {
        self.0.iter().filter_map(OnceLock::get).map(|chunk| chunk.len() * RECORDS).sum()
    }
}

#[cold]
fn new_chunk<T: Default>(length: usize) -> Box<[T]> {
    (0..length).map(|_| T::default()).collect()
}
