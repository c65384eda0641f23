//! Reads a segment's frames in order, without the index.
//!
//! A `Walk` remembers where the next frame should begin, and reads from the store's memory map.
//! Without a map, the walk loads many records at once into a buffer called the *window*. `step`
//! always checks the frame's ordinal and bounds. If `verify` is set, `step` verifies the checksum
//! too. If `step` rejects the frame, the caller uses the index to find the record.

use std::ops::Range;
use std::sync::Arc;

use super::Segment;
use super::window::Window;
use crate::disk::{Map, MapSlice};
use crate::error::Result;
use crate::format::frame::{self, HEADER_BYTES, Kind, Seed};
use crate::segment::store::{self, Found, Payload, Store};
use crate::support::mutant::{self, Mutant};

/// The walk rejects a larger frame that is not in its window yet. The caller then reads it through
/// the index, which copies its bytes only once.
const LARGEST_FRAME: u64 = 64 << 10;
/// The size of the first prefetch from a memory map, in bytes. The size doubles with each prefetch,
/// up to `LARGEST_AHEAD`.
const FIRST_AHEAD: u64 = 32 << 10;
const LARGEST_AHEAD: u64 = 2 << 20;

/// Reads the frames of one segment in order.
#[derive(Debug)]
pub(crate) struct Walk {
    segment: Arc<Segment>,
    store: Arc<Store>,
    source: Source,
    seed: Option<Seed>,
    /// The expected position and ordinal of the next frame.
    position: u64,
    ordinal: u32,
    /// The positions of the last record's bytes.
    record: Range<u64>,
    /// The walk must stop at this offset, because the store may still contain the frames of truncated
    /// or lost records.
    end: u64,
    /// The kind of the last record's frame.
    kind: Kind,
    /// When the last record was written, if that is known.
    pub(crate) time: Option<u64>,
    /// The offset of a record that ends its batch, whatever its frame says.
    pub(crate) sealing_record: Option<u64>,
}

#[derive(Debug)]
enum Source {
    Map(Ahead),
    Window(Window),
}

/// Prefetches bytes of a store's memory map, because the kernel's read-ahead is off for that map.
#[derive(Debug)]
struct Ahead {
    map: Arc<Map>,
    /// The walk starts another prefetch when it reaches the position `next`. All bytes below `end`
    /// are already prefetched.
    next: u64,
    end: u64,
    length: u64,
}

impl Walk {
    /// Starts a walk after the frame `last`. It ends with the segment, or at the offset `end`.
    pub(crate) fn new(segment: Arc<Segment>, last: &Found, end: u64, verify: bool) -> Result<Walk> {
        let store = segment.store()?.clone();
        let mut walk = Walk {
            seed: (verify && !mutant::on(Mutant::ScanUnverified)).then(|| store.seed()),
            end: segment.sealed.map_or(end, |sealed| sealed.next_offset.min(end)),
            segment,
            store,
            source: Source::Window(Window::default()),
            position: last.end(),
            ordinal: last.header.ordinal.wrapping_add(1),
            record: 0..0,
            kind: last.header.kind,
            time: last.time,
            sealing_record: None,
        };
        walk.refresh();
        Ok(walk)
    }

    /// Whether this walk has ended just before the frame `first`, with which the walk `next` has begun.
    pub(crate) fn is_before(&self, next: &Walk, first: &Found) -> bool {
        Arc::ptr_eq(&self.store, &next.store) && self.position == first.position
    }

    /// Whether the last record ends its batch.
    #[inline]
    pub(crate) fn ends_batch(&self) -> bool {
        let offset = || self.segment.base.saturating_add(self.ordinal.wrapping_sub(1).into());
        self.kind == Kind::Record || self.sealing_record == Some(offset())
    }

    /// Switches to the store's current memory map, if there is one. The map covers all published
    /// bytes.
    pub(crate) fn refresh(&mut self) {
        let Some(map) = self.segment.map_for_reading(&self.store) else { return };
        match &mut self.source {
            Source::Map(ahead) => ahead.map = map,
            Source::Window(_) => {
                let (next, end) = (self.position, self.position);
                self.source = Source::Map(Ahead { map, next, end, length: FIRST_AHEAD });
            }
        }
    }

    /// Moves to the next record, whose expected offset is `offset`. Returns `None` if it rejects the
    /// frame. Otherwise, [`Walk::bytes`] returns the record.
    #[inline]
    pub(crate) fn step(&mut self, offset: u64) -> Option<()> {
        if offset >= self.end {
            return None;
        }
        self.step_in_memory().or_else(|| self.step_beyond_window())
    }

    /// This is compiled as one function, so its speed does not depend on what a program inlines. It
    /// leaves its result in `record`, because the caller's copy of a returned range stalls the CPU.
    #[inline(never)]
    fn step_in_memory(&mut self) -> Option<()> {
        let position = self.position;
        let bytes = match &mut self.source {
            Source::Map(ahead) => ahead.bytes_from(position)?,
            Source::Window(window) => window.bytes_from(position)?,
        };
        let (header, payload) = store::frame_in(bytes, self.ordinal, self.seed)?;
        if let (_, Some(time)) = frame::split_time(&header, payload) {
            self.time = Some(time);
        }
        if let Source::Map(ahead) = &self.source {
            ahead.prefetch(position, header.frame_bytes());
        }
        self.kind = header.kind;
        self.position += header.frame_bytes();
        self.ordinal = self.ordinal.wrapping_add(1);
        let start = position + HEADER_BYTES;
        self.record = start..start + u64::from(header.record_length());
        Some(())
    }

    /// Returns the record of the last successful `step`.
    #[inline]
    pub(crate) fn bytes(&self) -> Option<&[u8]> {
        let range = self.record.clone();
        match &self.source {
            Source::Map(ahead) => ahead.map.bytes(range),
            Source::Window(window) => window.bytes(range),
        }
    }

    /// Like [`Walk::bytes`], but the result stays valid after the next `step`. Without a memory
    /// map, this function copies the bytes out of the window. The copy prevents one small record
    /// from keeping the whole window in memory.
    #[inline]
    pub(crate) fn payload(&self) -> Option<Payload> {
        let range = self.record.clone();
        Some(match &self.source {
            Source::Map(ahead) => Payload::Mapped(MapSlice::new(ahead.map.clone(), range)?),
            Source::Window(window) => Payload::Owned(window.bytes(range)?.into()),
        })
    }

    #[cold]
    fn step_beyond_window(&mut self) -> Option<()> {
        let Source::Window(window) = &mut self.source else { return None };
        let position = self.position;
        if window.frame_bytes(&self.store, position, self.ordinal).is_none() {
            window.fill_forwards(&self.store, position..position)?;
        }
        let length = window.frame_bytes(&self.store, position, self.ordinal)?;
        if window.bytes(position..position + length).is_none() {
            if length > LARGEST_FRAME {
                return None;
            }
            window.fill_forwards(&self.store, position..position + length)?;
        }
        self.step_in_memory()
    }
}

impl Ahead {
    /// Returns all published bytes from `position` on.
    #[inline]
    fn bytes_from(&mut self, position: u64) -> Option<&[u8]> {
        if position >= self.next {
            self.ask(position);
        }
        self.map.bytes(position..self.map.published().min(self.map.len()))
    }

    /// Loads the frames further on into the CPU's cache. The CPU's own prefetcher stops at the end of
    /// each page.
    #[inline]
    fn prefetch(&self, position: u64, frame_bytes: u64) {
        const PAGE: u16 = 4096;
        const SMALL_FRAME: u16 = 192;
        let load = |distance: u16, length: u16| {
            self.map.prefetch(position.saturating_add(distance.into()), length.into());
        };
        match u16::try_from(frame_bytes).unwrap_or(PAGE) {
            // A constant length needs no loop.
            ..=SMALL_FRAME => load(PAGE / 2, SMALL_FRAME),
            length => load(PAGE, length.min(PAGE / 2)),
        }
    }

    #[cold]
    fn ask(&mut self, position: u64) {
        // After a large record, `position` can be far beyond the prefetched range. Do not prefetch
        // bytes that the walk has already passed.
        self.next = self.end.max(position);
        self.end = self.next.saturating_add(self.length);
        self.map.advise_will_need(self.next..self.end);
        self.length = LARGEST_AHEAD.min(self.length * 2);
    }
}
