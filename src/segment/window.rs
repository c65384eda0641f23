//! A copy of some bytes of a store, which saves a read for each of many neighbouring frames.
//!
//! Invariant: a window has only published bytes, which never change. It checks no frame. It starts
//! small and doubles with each read, because a reader may stop after a few records.

use std::ops::Range;

use super::store::{self, FIRST_FRAME, Store};
use crate::format::frame::HEADER_BYTES;

const FIRST_WINDOW: usize = 4 << 10;
/// This keeps the window small enough for the CPU cache.
const LARGEST_WINDOW: usize = 256 << 10;

/// See the module's documentation.
#[derive(Debug, Default)]
pub(super) struct Window {
    start: u64,
    /// Only `buffer[..filled]` contains valid data.
    buffer: Vec<u8>,
    filled: usize,
}

impl Window {
    #[inline]
    pub(super) fn bytes(&self, range: Range<u64>) -> Option<&[u8]> {
        let start = usize::try_from(range.start.checked_sub(self.start)?).ok()?;
        let end = usize::try_from(range.end.checked_sub(self.start)?).ok()?;
        self.buffer.get(..self.filled)?.get(start..end)
    }

    /// Returns all its bytes from `position` on.
    #[inline]
    pub(super) fn bytes_from(&self, position: u64) -> Option<&[u8]> {
        let start = usize::try_from(position.checked_sub(self.start)?).ok()?;
        self.buffer.get(start..self.filled)
    }

    /// Returns the length of the frame at `position`, if the window has its header, and all of it is
    /// published.
    pub(super) fn frame_bytes(&self, store: &Store, position: u64, ordinal: u32) -> Option<u64> {
        let head = self.bytes(position..position.checked_add(HEADER_BYTES)?)?;
        let header = store::check_header(head.first_chunk()?, position, ordinal, store.published()).ok()?;
        Some(header.frame_bytes())
    }

    fn next_length(&self) -> u64 {
        (self.filled * 2).clamp(FIRST_WINDOW, LARGEST_WINDOW) as u64
    }

    /// Reads the bytes at `needed`, and those that follow them.
    pub(super) fn fill_forwards(&mut self, store: &Store, needed: Range<u64>) -> Option<()> {
        let end = needed.start.saturating_add(self.next_length());
        self.fill(store, needed.start..end.max(needed.end))
    }

    /// Reads the bytes at `needed`, and those before them.
    pub(super) fn fill_backwards(&mut self, store: &Store, needed: Range<u64>) -> Option<()> {
        let start = needed.end.saturating_sub(self.next_length()).max(FIRST_FRAME);
        self.fill(store, start.min(needed.start)..needed.end)
    }

    /// Reads exactly these bytes, as far as they are published.
    pub(super) fn fill(&mut self, store: &Store, positions: Range<u64>) -> Option<()> {
        self.filled = 0;
        let end = positions.end.min(store.published());
        let length = usize::try_from(end.checked_sub(positions.start)?).ok()?;
        if length > self.buffer.len() {
            self.buffer = vec![0; length];
        }
        store.read_exact(self.buffer.get_mut(..length)?, positions.start).ok()?;
        self.start = positions.start;
        self.filled = length;
        Some(())
    }
}
