//! Reads consecutive frames straight into a caller's buffer.
//!
//! Invariant: a record is returned only after its copy in that buffer has passed the checksum. So it
//! does not matter what becomes of the file or the page cache afterwards.

use std::ops::Range;

use super::Segment;
use super::store::{Store, check_header};
use crate::format::frame::{self, HEADER_LENGTH, PayloadChecksum};

/// One read takes at least this much. A larger one would leave the processor's cache before its check.
const READ_BYTES: usize = 128 << 10;

/// A copy of the store from `start` on, which is loaded as needed.
struct Loader<'a> {
    store: &'a Store,
    start: u64,
    buffer: &'a mut [u8],
    filled: usize,
    /// Nothing beyond this length is read ahead.
    limit: usize,
}

impl Loader<'_> {
    fn load(&mut self, range: Range<usize>) -> Option<&[u8]> {
        if range.end > self.filled {
            let published = self.store.published().checked_sub(self.start)?;
            let most = usize::try_from(published).unwrap_or(usize::MAX).min(self.limit);
            let ahead = range.end.saturating_add(HEADER_LENGTH).max(self.filled + READ_BYTES);
            let end = ahead.min(most).max(range.end);
            self.store
                .read_exact(self.buffer.get_mut(self.filled..end)?, self.start + self.filled as u64)
                .ok()?;
            self.filled = end;
        }
        self.buffer.get(range)
    }

    /// The record of the frame at `at`, and the place of the next frame.
    fn record(&mut self, at: usize, ordinal: u32) -> Option<(Range<usize>, usize)> {
        let body = at + HEADER_LENGTH;
        let head = *self.load(at..body)?.first_chunk()?;
        let header = check_header(&head, self.start + at as u64, ordinal, self.store.published()).ok()?;
        let next = at.checked_add(usize::try_from(header.frame_bytes()).ok()?)?;
        if at > 0 && next > self.limit {
            return None;
        }
        // With the padding, the same read also gets the next header.
        self.load(body..next.min(self.buffer.len()))?;
        let checksum = PayloadChecksum::of(self.load(body..body + header.length as usize)?);
        let record = body..body + header.record_length() as usize;
        frame::verifies(&head, checksum, self.store.seed()).then_some((record, next))
    }
}

impl Segment {
    /// See `Log::read_bulk`.
    pub(crate) fn read_bulk(
        &self,
        offsets: Range<u64>,
        buffer: &mut [u8],
        limit: usize,
    ) -> Option<Vec<Range<usize>>> {
        // The store may still have the frames of truncated records.
        let end = self.sealed.map_or(offsets.end, |sealed| sealed.next_offset.min(offsets.end));
        let first = u32::try_from(offsets.start.checked_sub(self.base)?).ok()?;
        let (store, start) = (self.store().ok()?, self.position(first).ok()??);
        self.note_read();
        let limit = limit.min(buffer.len());
        let (mut loader, mut at) = (Loader { store, start, buffer, filled: 0, limit }, 0);
        let records = (offsets.start..end).zip(first..=u32::MAX).map_while(|(_, ordinal)| {
            let (record, next) = loader.record(at, ordinal)?;
            at = next;
            Some(record)
        });
        Some(records.collect())
    }
}
