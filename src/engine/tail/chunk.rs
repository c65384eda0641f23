//! A chunk contains the encoded records for a single write to a store.
//!
//! Just before it writes a chunk, the log puts the current time and `durable_end` into the frames.
//! Invariant: whenever the log changes a frame, it updates the frame's checksum.

use std::sync::Arc;

use crate::format::frame::{Header, PayloadChecksum};
use crate::segment::Segment;
use crate::segment::store::Store;

/// Encoded records that will be written to one range of a store.
pub(crate) struct Chunk {
    pub(crate) segment: Arc<Segment>,
    pub(crate) store: Arc<Store>,
    pub(crate) position: u64,
    pub(crate) bytes: Vec<u8>,
    /// The offset of the first record.
    pub(crate) first_offset: u64,
    /// The frames that get a timestamp when the chunk is written.
    pub(crate) timed: Vec<FrameAt>,
    /// The last frame of the chunk. Just before the chunk is written, `finish_frames` updates this
    /// frame's header with the current `durable_end`.
    pub(crate) last: Option<FrameAt>,
    /// This many more bytes are known to fit. See the module `encode`.
    pub(super) leeway: u64,
}

/// A frame in a chunk.
pub(crate) struct FrameAt {
    pub(crate) at: usize,
    pub(crate) header: Header,
    /// The checksum of the payload. After `finish_frames`, the checksum covers the timestamp too.
    pub(crate) checksum: PayloadChecksum,
}

impl Chunk {
    /// The position in the store where this chunk ends.
    pub(crate) fn end_position(&self) -> u64 {
        self.position + self.bytes.len() as u64
    }

    /// The ordinal of the record after this chunk.
    pub(crate) fn next_ordinal(&self) -> u32 {
        self.last.as_ref().map_or(0, |last| last.header.ordinal.saturating_add(1))
    }
}
