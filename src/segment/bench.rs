//! Lets the benchmarks in `benches/own/` use the inner modules.
//!
//! This module exists only if the feature `_bench` is on. The Cargo features for tests make
//! Stonelog slower, so the benchmarks do not enable them.

use crate::format::frame::{self, Header, Seed};
use crate::segment::index::{self, INDEX_HEADER_BYTES, IndexHeader, IndexIdentity};

/// Encodes a payload as a frame, and appends the frame to `buffer`.
pub fn encode(buffer: &mut Vec<u8>, header: &Header, payload: &[u8], seed: Seed) {
    frame::encode_into(buffer, header, payload, seed);
}

/// The index of a segment that is being written.
#[derive(Debug)]
pub struct MemoryIndex(index::MemoryIndex);

impl MemoryIndex {
    /// Creates an index for frames at these positions. Returns `None` if the index cannot encode a
    /// position.
    pub fn of(positions: &[u64]) -> Option<MemoryIndex> {
        let memory = index::MemoryIndex::new();
        for position in positions {
            memory.push(*position)?;
        }
        Some(MemoryIndex(memory))
    }

    /// The position of a record's frame.
    #[inline]
    pub fn get(&self, ordinal: u32) -> Option<u64> {
        self.0.get(ordinal)
    }
}

/// The index of a sealed segment, in the format of the index file.
#[derive(Debug)]
pub struct SealedIndex {
    header: IndexHeader,
    file: Vec<u8>,
}

impl SealedIndex {
    /// Creates an index for frames at these positions. `store_length` is the length of the store in
    /// bytes. Returns `None` if there are too many frames.
    pub fn of(positions: &[u64], store_length: u64) -> Option<SealedIndex> {
        let identity = IndexIdentity { segment_id: 1, seed: 1 };
        let count = u32::try_from(positions.len()).ok()?;
        let file = index::encode(&identity, store_length, positions.iter().copied(), count);
        Some(SealedIndex { header: IndexHeader::parse(&file).ok()?, file })
    }

    /// The position of a record's frame.
    #[inline]
    pub fn get(&self, ordinal: u32) -> Option<u64> {
        self.header.lookup_in(self.file.get(INDEX_HEADER_BYTES..)?, ordinal)
    }
}

/// The log's writable map, with nothing around it.
#[derive(Debug)]
pub struct PlainMap(crate::disk::WritableMap);

impl PlainMap {
    /// Maps the first `length` bytes, if the filesystem allows it. The file must have them.
    pub fn of(file: &dyn crate::disk::DiskFile, length: u64) -> Option<PlainMap> {
        file.map_for_writing(0..length).ok()?.map(PlainMap)
    }

    /// Copies `bytes` to `position`.
    #[inline]
    pub fn copy(&mut self, bytes: &[u8], position: u64) -> std::io::Result<()> {
        self.0.copy([bytes], position)
    }
}
