//! Reads the records of a segment from the back. The index finds each frame, and one read loads many.
//!
//! Invariant: this is only a shortcut. It checks each frame as [`Segment::read`] does, and leaves all
//! trouble to that function.

use std::ops::Range;
use std::sync::Arc;

use super::Segment;
use super::store::{self, Found, Payload, Store};
use super::window::Window;
use crate::error::Result;
use crate::format::frame::{self, HEADER_BYTES, TIMED_EVERY};

/// A larger frame gets a read of its own, which copies its bytes only once.
const LARGEST_FRAME: u64 = 4 << 10;

/// Reading so many bytes costs less than a binary search among their frames.
const LARGEST_LOAD: u64 = 16 << 10;

/// The time of a record. The records before it have that time too, from the ordinal `since` on.
#[derive(Debug, Clone, Copy)]
pub(crate) struct Stamp {
    /// `None` if the store does not tell.
    pub(crate) nanos: Option<u64>,
    pub(crate) since: u32,
}

/// What a reader keeps between two steps backwards.
#[derive(Debug, Default)]
pub(crate) struct Rewind {
    /// The store whose bytes are in `window`.
    store: Option<Arc<Store>>,
    window: Window,
    /// The times of the records that come next, in the order of their ordinals.
    stamps: Vec<Stamp>,
}

impl Rewind {
    /// Like [`Segment::read`]. From the second call on, it loads the records before this one too.
    #[inline]
    pub(crate) fn read_or_ask(&mut self, segment: &Segment, offset: u64, verify: bool) -> Result<Found> {
        self.read(segment, offset, verify).map_or_else(|| segment.read(offset, verify), Ok)
    }

    #[inline]
    fn read(&mut self, segment: &Segment, offset: u64, verify: bool) -> Option<Found> {
        let ordinal = u32::try_from(offset.checked_sub(segment.base)?).ok()?;
        let position = self.load_frame(segment, ordinal)?;
        let bytes = self.window.bytes_from(position)?;
        let (header, payload) = store::frame_in(bytes, ordinal, segment.seed_if(verify))?;
        let (record, time) = frame::split_time(&header, payload);
        Some(Found { payload: Payload::Owned(record.into()), header, position, time })
    }

    /// Returns the time of the record that was read last. `search` finds it if the window does not.
    #[inline]
    pub(crate) fn time(
        &mut self,
        segment: &Segment,
        ordinal: u32,
        verify: bool,
        search: impl FnOnce() -> Result<Stamp>,
    ) -> Result<Option<u64>> {
        self.turn_to(segment.store()?);
        while self.stamps.pop_if(|stamp| stamp.since > ordinal).is_some() {}
        if self.stamps.is_empty() && self.gather_stamps(segment, ordinal, verify).is_none() {
            self.stamps = vec![search()?];
        }
        Ok(self.stamps.last().and_then(|stamp| stamp.nanos))
    }

    /// Notes the times of all records up to `last`, from the nearest one on that always has a time.
    fn gather_stamps(&mut self, segment: &Segment, last: u32, verify: bool) -> Option<()> {
        // Without a window, the records are large, or the caller may want only one.
        if !self.holds(segment, last) {
            return None;
        }
        let first = last - last % TIMED_EVERY;
        let mut position = segment.position(first).ok()??;
        let end = segment.position(last).ok()??;
        if self.window.bytes(position..end).is_none() {
            let is_small = end.checked_sub(position)? <= u64::from(TIMED_EVERY) * LARGEST_FRAME;
            self.window.fill_backwards(segment.store.get().filter(|_| is_small)?, position..end)?;
        }
        self.stamps.push(Stamp { nanos: None, since: first });
        for ordinal in first..last {
            let bytes = self.window.bytes_from(position)?;
            let (header, _) = store::frame_in(bytes, ordinal, None)?;
            if header.timed {
                let (_, payload) = store::frame_in(bytes, ordinal, segment.seed_if(verify))?;
                self.stamps.push(Stamp { nanos: frame::split_time(&header, payload).1, since: ordinal });
            }
            position += header.frame_bytes();
        }
        Some(())
    }

    /// Forgets what it has of another store. Returns whether it was at this one already.
    #[inline]
    fn turn_to(&mut self, store: &Arc<Store>) -> bool {
        let is_same = self.store.as_ref().is_some_and(|known| Arc::ptr_eq(known, store));
        if !is_same {
            *self = Rewind { store: Some(store.clone()), ..Rewind::default() };
        }
        is_same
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
        let position = self.load_frame(segment, ordinal)?;
        self.window.bytes_from(position)
    }

    /// Brings the frame of record `ordinal` into the window, and returns its position.
    #[inline]
    fn load_frame(&mut self, segment: &Segment, ordinal: u32) -> Option<u64> {
        let store = segment.store.get().filter(|_| !segment.place.use_maps)?;
        // The first record may be the only one that the caller wants.
        if !self.turn_to(store) {
            return None;
        }
        let position = segment.position(ordinal).ok()??;
        if self.window.bytes(position..position + HEADER_BYTES).is_none() {
            let length = segment.frame_bound(ordinal, position).filter(|length| *length <= LARGEST_FRAME)?;
            segment.note_read();
            self.window.fill_backwards(store, position..position + length)?;
        }
        Some(position)
    }
}
