//! Reads the records of a segment from the back. The index finds each frame, and one read loads many.
//!
//! Invariant: this is only a shortcut. It checks each frame as [`Segment::read`] does, and leaves all
//! trouble to that function.

use std::ops::Range;
use std::sync::Arc;

use super::Segment;
use super::store::{self, Payload, Store};
use super::window::Window;
use crate::format::frame::{self, HEADER_BYTES};

/// A larger frame gets a read of its own, which copies its bytes only once.
const LARGEST_FRAME: u64 = 4 << 10;

/// Reading so many bytes costs less than a binary search among their frames.
const LARGEST_LOAD: u64 = 16 << 10;

/// What a reader keeps between two steps backwards.
#[derive(Debug, Default)]
pub(crate) struct Rewind {
    /// The store whose bytes are in `window`.
    store: Option<Arc<Store>>,
    window: Window,
}

impl Rewind {
    /// Returns `None` if the caller must use [`Segment::read`].
    #[inline]
    pub(crate) fn read(&mut self, segment: &Segment, offset: u64, verify: bool) -> Option<Payload> {
        let ordinal = u32::try_from(offset.checked_sub(segment.base)?).ok()?;
        let bytes = self.bytes_from(segment, ordinal)?;
        let (header, payload) = store::frame_in(bytes, ordinal, segment.seed_if(verify))?;
        Some(Payload::Owned(frame::split_time(&header, payload).0.into()))
    }

    /// Whether the header of this record is in memory.
    pub(super) fn holds(&self, segment: &Segment, ordinal: u32) -> bool {
        let position = segment.position(ordinal).ok().flatten();
        position.is_some_and(|position| self.window.bytes(position..position + HEADER_BYTES).is_some())
    }

    /// Reads the frames of these records at once, if they are small and not in memory yet.
    pub(super) fn load(&mut self, segment: &Segment, ordinals: Range<u32>) -> Option<()> {
        let store = segment.store.get().filter(|_| !segment.place.use_maps)?;
        let start = segment.position(ordinals.start).ok()??;
        let last = ordinals.end.checked_sub(1)?;
        let last_start = segment.position(last).ok()??;
        let end = last_start + segment.frame_bound(last, last_start)?;
        if end.checked_sub(start)? <= LARGEST_LOAD && self.window.bytes(start..end).is_none() {
            self.store = Some(store.clone());
            self.window.fill(store, start..end)?;
        }
        Some(())
    }

    /// Returns the bytes from the frame of record `ordinal` on, unchecked.
    #[inline]
    pub(super) fn bytes_from(&mut self, segment: &Segment, ordinal: u32) -> Option<&[u8]> {
        if segment.place.use_maps {
            return None;
        }
        let store = segment.store.get()?;
        if !self.store.as_ref().is_some_and(|known| Arc::ptr_eq(known, store)) {
            // The first record may be the only one that the caller wants.
            *self = Rewind { store: Some(store.clone()), window: Window::default() };
            return None;
        }
        let position = segment.position(ordinal).ok()??;
        if self.window.bytes(position..position + HEADER_BYTES).is_none() {
            let length = segment.frame_bound(ordinal, position).filter(|length| *length <= LARGEST_FRAME)?;
            segment.note_read();
            self.window.fill_backwards(store, position..position + length)?;
        }
        self.window.bytes_from(position)
    }
}
