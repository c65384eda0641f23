//! A chunk contains the encoded records for a single write to a store.
//!
//! Just before it writes a chunk, the log puts the current time and `durable_end` into the frames.
//! Invariant: whenever the log changes a frame, it updates the frame's checksum.

use std::sync::Arc;

use crate::format::frame::{self, Header, Lag, PayloadChecksum};
use crate::segment::Segment;
use crate::segment::store::Store;

/// Encoded records that will be written to one range of a store.
pub(crate) struct Chunk {
    pub(crate) segment: Arc<Segment>,
    pub(crate) store: Arc<Store>,
    pub(crate) position: u64,
    pub(crate) bytes: Vec<u8>,
    /// The offset of the first record.
    pub(super) first_offset: u64,
    /// The frames that get a timestamp when the chunk is written.
    pub(super) timed: Vec<FrameAt>,
    /// The last frame of the chunk. Just before the chunk is written, `restamp` updates this
    /// frame's header with the current `durable_end`.
    pub(super) last: Option<FrameAt>,
}

/// A frame in a chunk.
pub(super) struct FrameAt {
    pub(super) at: usize,
    pub(super) header: Header,
    /// The checksum of the payload. After a call to `stamp`, the checksum covers the timestamp too.
    pub(super) checksum: PayloadChecksum,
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

    /// Sets the timestamp in the frames, just before the chunk is written.
    pub(crate) fn stamp(&mut self, nanos: u64) {
        let seed = self.store.seed();
        for frame in self.timed.drain(..) {
            let Some(bytes) = self.bytes.get_mut(frame.at..) else { continue };
            let checksum = frame::set_time(bytes, &frame.header, frame.checksum, nanos, seed);
            if let Some(last) = self.last.as_mut().filter(|last| last.at == frame.at) {
                last.checksum = checksum;
            }
        }
    }

    /// Uses `durable_end` to recompute the lag in the last frame's header. Call `stamp` before this
    /// function, because the header's checksum covers the timestamp.
    pub(crate) fn restamp(&mut self, durable_end: u64) {
        let Some(FrameAt { at, header, checksum }) = &self.last else { return };
        let offset = self.segment.base + u64::from(header.ordinal);
        let header = Header { lag: Lag::between(offset, durable_end), ..*header };
        let bytes = frame::encode_header(&header, *checksum, self.store.seed());
        if let Some(place) = self.bytes.get_mut(*at..*at + bytes.len()) {
            place.copy_from_slice(&bytes);
        }
    }
}
