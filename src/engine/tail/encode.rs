//! Encodes batches into the newest chunk.
//!
//! The checks for room cost more than a small record does. So after each checked batch, the tail
//! works out its *leeway*: how many more bytes would pass the same checks. Invariant: the leeway
//! ends with its chunk, and with any change of the spare segments or the ballast.

use std::ops::Range;
use std::sync::Arc;

use super::buffers::{make_capacity, touch_ahead};
use super::chunk::{Chunk, FrameAt};
use super::{Hashed, MOST_PENDING_BYTES, Room, Tail, are_large, most_time_bytes, room_for_mark};
use crate::error::{Error, Result};
use crate::format::frame::{self, Header, Kind, Lag};

/// The largest leeway, in bytes.
const MOST_LEEWAY: u64 = 16 << 10;

impl Tail {
    /// Whether a batch is known to fit, so that [`Tail::push`] may take it. `bytes` is the total
    /// size of its frames.
    #[inline]
    pub(crate) fn has_leeway(&mut self, bytes: u64, records: usize) -> bool {
        let fits = self.chunks.last().is_some_and(|chunk| bytes + most_time_bytes(records) <= chunk.leeway);
        debug_assert!(!fits || matches!(self.make_room(bytes, records, |_| ()), Ok(Room::Ready)));
        fits
    }

    pub(crate) fn forget_leeway(&mut self) {
        self.chunks.iter_mut().for_each(|chunk| chunk.leeway = 0);
        self.clearance = 0;
    }

    /// Encodes a batch. `bytes` is the total size of its frames. Call `make_room` first. All checks
    /// run before the first frame is encoded, so an error never leaves an incomplete batch.
    pub(crate) fn encode(
        &mut self,
        batch: &[Hashed<'_>],
        bytes: u64,
        durable_end: u64,
    ) -> Result<Range<u64>> {
        let most_bytes = bytes + most_time_bytes(batch.len());
        let is_large = are_large(bytes, batch.len());
        let leeway = if is_large { 0 } else { self.leeway(most_bytes, batch.len()) };
        let chunk = self.open_chunk(most_bytes, batch.len())?;
        make_capacity(&mut chunk.bytes, most_bytes);
        // Only `make_capacity` may grow the buffer.
        chunk.leeway = leeway.min((chunk.bytes.capacity() - chunk.bytes.len()) as u64);
        // In a log that flushes, most chunks never get a second batch.
        if !is_large && chunk.last.is_some() {
            touch_ahead(&mut chunk.bytes, chunk.leeway);
        }
        self.push(batch, durable_end)
    }

    /// How many bytes pass all checks of `make_room`, if a batch of `bytes` has just passed them.
    pub(super) fn leeway(&self, bytes: u64, records: usize) -> u64 {
        let (Some(active), Some(spare), true) = (&self.active, self.spares.back(), self.has_ballast) else {
            return 0;
        };
        let (start, most) = (active.position + room_for_mark(), bytes + MOST_LEEWAY);
        let most_records = records + (MOST_LEEWAY / frame::HEADER_BYTES) as usize;
        let is_indexed = active.segment.memory_index().is_some_and(|index| {
            index.has_room(active.position..active.position + most, most_records.saturating_add(1))
        });
        let end = match active.store.reserved() {
            reserved if reserved >= self.sizes.segment_bytes => self.sizes.segment_bytes,
            reserved => reserved.saturating_sub(self.sizes.ahead(start + most)),
        };
        (if is_indexed { most } else { 0 })
            .min(end.saturating_sub(start))
            .min(MOST_PENDING_BYTES.saturating_sub(self.pending_bytes))
            .min(spare.reserved().saturating_sub(self.bytes_to_copy()))
            .min(self.bytes_until_commit())
    }

    /// Returns the chunk for the active store, if its index has room for the batch.
    fn open_chunk(&mut self, bytes: u64, records: usize) -> Result<&mut Chunk> {
        let internal = |what| Error::internal(&self.place.directory, what);
        let active = self.active.as_ref().ok_or_else(|| internal("there is no active segment"))?;
        let index =
            active.segment.memory_index().ok_or_else(|| internal("the active segment has no index"))?;
        if !index.has_room(active.position..active.position + bytes, records) {
            return Err(self.place.index_overflow());
        }
        if !self.chunks.last().is_some_and(|chunk| Arc::ptr_eq(&chunk.store, &active.store)) {
            self.chunks.push(Chunk {
                segment: active.segment.clone(),
                store: active.store.clone(),
                position: active.position,
                bytes: self.recycled.get(),
                first_offset: self.next_offset,
                timed: std::mem::take(&mut self.recycled.frames),
                last: None,
                leeway: 0,
            });
        }
        self.chunks.last_mut().ok_or_else(|| internal("there is no write buffer"))
    }

    /// Encodes a batch for which there is leeway. Inlined, so that a single record needs no loop.
    #[inline(always)]
    pub(crate) fn push(&mut self, batch: &[Hashed<'_>], durable_end: u64) -> Result<Range<u64>> {
        let (Some(active), Some(chunk)) = (&mut self.active, self.chunks.last_mut()) else {
            return Err(Error::internal(&self.place.directory, "there is no write buffer"));
        };
        let Some(index) = active.segment.memory_index() else {
            return Err(Error::internal(&self.place.directory, "the active segment has no index"));
        };
        let (first, seed) = (self.next_offset, active.store.seed());
        let (end, mut position, mut payload_bytes) = (first + batch.len() as u64, active.position, 0);
        // The conversions cannot fail: `batch_bytes` has checked the lengths, and `make_room` has
        // checked the ordinals.
        let mut ordinal = u32::try_from(first - active.segment.base).unwrap_or(u32::MAX);
        let mut is_first = chunk.last.is_none();
        for (offset, (payload, checksum)) in (first..).zip(batch) {
            let length = u32::try_from(payload.len()).unwrap_or(frame::MAX_PAYLOAD_BYTES);
            // Omit the timestamp if it would make the payload exceed `MAX_PAYLOAD_BYTES`. In that
            // case, the record uses the previous record's timestamp.
            let timed = (std::mem::take(&mut is_first) || ordinal.is_multiple_of(frame::TIMED_EVERY))
                && length <= frame::MAX_PAYLOAD_BYTES - frame::TIME_BYTES;
            let kind = if offset + 1 == end { Kind::Record } else { Kind::RecordMore };
            let lag = Lag::between(offset, durable_end);
            let (at, checksum) = (chunk.bytes.len(), *checksum);
            let time_bytes = if timed { frame::TIME_BYTES } else { 0 };
            let header = Header { kind, timed, length: length + time_bytes, ordinal, lag };
            if timed {
                push_timed(chunk, FrameAt { at, header, checksum }, payload);
            } else {
                frame::push_frame(&mut chunk.bytes, &header, payload, checksum, seed);
            }
            if kind == Kind::Record {
                chunk.last = Some(FrameAt { at, header, checksum });
            }
            let indexed = index.push(position);
            debug_assert!(indexed.is_some(), "`has_room` accepted the batch");
            position += header.frame_bytes();
            payload_bytes += u64::from(length);
            ordinal = ordinal.wrapping_add(1);
        }
        let added = position - std::mem::replace(&mut active.position, position);
        chunk.leeway = chunk.leeway.saturating_sub(added);
        self.pending_bytes += added;
        self.exposed_bytes += added;
        self.accepted_bytes += payload_bytes;
        self.accepted_records += end - first;
        (self.next_offset, self.appended) = (end, true);
        Ok(first..end)
    }
}

/// Appends a frame with room for a timestamp.
#[inline(never)]
fn push_timed(chunk: &mut Chunk, frame: FrameAt, payload: &[u8]) {
    frame::push_untimed(&mut chunk.bytes, payload);
    chunk.timed.push(frame);
}
