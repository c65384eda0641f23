//! Reads one record of a store.
//!
//! Invariant: without a map, a record is checked in the copy that the caller gets. So it cannot change
//! after its check.

use std::sync::Arc;

use super::{Header, LARGE_FRAME, Payload, ReadFailure, Store, check_frame, check_header};
use crate::disk::{Map, MapSlice};
use crate::format::frame::{self, HEADER_BYTES, HEADER_LENGTH, Seed};
use crate::format::scan::Defect;

const FIRST_PREFETCH: usize = 1088;
/// A longer frame is read only after its header has confirmed the length, because the index may be wrong.
const LARGEST_GUESS: u64 = 64 << 10;

const BEYOND_END: ReadFailure = ReadFailure::Defect(Defect::LengthBeyondEnd);

/// A record's frame, checked.
pub(crate) struct Found {
    pub(crate) payload: Payload,
    pub(crate) header: Header,
    pub(crate) position: u64,
    /// In nanoseconds since the Unix epoch. Only some frames have one.
    pub(crate) time: Option<u64>,
}

impl Found {
    /// The position after the frame.
    pub(crate) fn end(&self) -> u64 {
        self.header.positions(self.position).end
    }
}

impl Store {
    /// Reads record `ordinal` from the frame at `position`. Fails if that frame belongs to another
    /// record. Verifies the checksum if `seed` is given.
    #[inline]
    pub(crate) fn read_mapped(
        &self,
        map: Arc<Map>,
        position: u64,
        ordinal: u32,
        seed: Option<Seed>,
    ) -> Result<Found, ReadFailure> {
        // If the earlier frames are large, load the payload together with the header.
        if position >= u64::from(ordinal) * LARGE_FRAME {
            map.prefetch(position, FIRST_PREFETCH);
        }
        let (header, payload) =
            check_frame(|range| map.bytes(range), position, ordinal, self.published(), seed)?;
        let (_, time) = frame::split_time(&header, payload);
        let start = position + HEADER_BYTES;
        let slice = MapSlice::new(map, start..start + u64::from(header.record_length()));
        debug_assert!(slice.is_some(), "`check_frame` accepted a frame that is not published");
        Ok(Found { payload: Payload::Mapped(slice.ok_or(BEYOND_END)?), header, position, time })
    }

    /// Like [`Store::read_mapped`], but copies the bytes. If the frame has at most `bound` bytes, that
    /// takes one read.
    #[inline]
    pub(crate) fn read_buffered(
        &self,
        position: u64,
        ordinal: u32,
        seed: Option<Seed>,
        bound: Option<u64>,
    ) -> Result<Found, ReadFailure> {
        let published = self.published();
        let there = published.saturating_sub(position);
        let guess = bound.filter(|bound| (HEADER_BYTES..=LARGEST_GUESS.min(there)).contains(bound));
        // A failed read may have hit a bad sector beyond this record.
        let guessed = guess.and_then(|length| self.copy_of(position, length).ok());
        let header = match guessed.as_deref().and_then(frame::header_bytes) {
            Some(head) => check_header(head, position, ordinal, published)?,
            None => self.header_at(position, ordinal)?,
        };
        let length = HEADER_BYTES + u64::from(header.length);
        let bytes = match guessed.filter(|bytes| bytes.len() as u64 >= length) {
            Some(bytes) => bytes,
            // This allocation cannot exceed the file's size, because the header was checked.
            None => self.copy_of(position, length)?,
        };
        let within = |range: std::ops::Range<u64>| {
            bytes.get(usize::try_from(range.start).ok()?..usize::try_from(range.end).ok()?)
        };
        let (header, payload) = check_frame(within, 0, ordinal, there, seed)?;
        let (_, time) = frame::split_time(&header, payload);
        Ok(Found { payload: Payload::Frame(bytes, header.record_length()), header, position, time })
    }

    /// Reads only the header of the frame at `position`, which must belong to record `ordinal`.
    pub(crate) fn header_at(&self, position: u64, ordinal: u32) -> Result<Header, ReadFailure> {
        let published = self.published();
        if published.saturating_sub(position) < HEADER_BYTES {
            return Err(BEYOND_END);
        }
        let mut head = [0; HEADER_LENGTH];
        self.read_exact(&mut head, position).map_err(ReadFailure::Io)?;
        check_header(&head, position, ordinal, published)
    }

    #[inline]
    fn copy_of(&self, position: u64, length: u64) -> Result<Arc<[u8]>, ReadFailure> {
        let length = usize::try_from(length).map_err(|_| BEYOND_END)?;
        let mut bytes: Arc<[u8]> = std::iter::repeat_n(0, length).collect();
        self.read_exact(Arc::make_mut(&mut bytes), position).map_err(ReadFailure::Io)?;
        Ok(bytes)
    }
}
