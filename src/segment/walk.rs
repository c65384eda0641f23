//! Reads a segment's frames in order, without the index.
//!
//! A `Walk` remembers where the next frame should begin, and reads from the store's memory map.
//! Without a map, the walk loads many records at once into a buffer called the *window*. `step`
//! always checks the frame's ordinal and bounds. If `verify` is set, `step` verifies the checksum
//! too. If `step` rejects the frame, the caller uses the index to find the record.

use std::ops::Range;
use std::sync::Arc;

use super::Segment;
use crate::disk::{Map, MapSlice};
use crate::error::Result;
use crate::format::frame::{self, HEADER_BYTES, PayloadChecksum, Seed};
use crate::segment::store::{self, Payload, Store};
use crate::support::mutant::{self, Mutant};

/// The size of the first read into a window, in bytes. This size is small, because a reader may
/// stop after a few records.
const FIRST_WINDOW: usize = 16 << 10;
/// The window doubles in size with each read, up to this limit. The limit keeps the window small
/// enough for the CPU cache.
const LARGEST_WINDOW: usize = 256 << 10;
/// The walk rejects a larger frame that is not in its window yet. The caller then reads it through
/// the index, which copies its bytes only once.
const LARGEST_FRAME: usize = 64 << 10;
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
    /// The offset at which the segment ends. The walk must stop there, because the store may still
    /// contain the frames of truncated records.
    end: u64,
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

/// A buffer that contains a copy of some bytes of the store.
#[derive(Debug, Default)]
struct Window {
    start: u64,
    /// Only `buffer[..filled]` contains valid data.
    buffer: Vec<u8>,
    filled: usize,
}

impl Walk {
    /// Starts a walk at `position`, where the frame of the record `ordinal` should begin.
    pub(crate) fn new(segment: Arc<Segment>, position: u64, ordinal: u32, verify: bool) -> Result<Walk> {
        let store = segment.store()?.clone();
        let seed = (verify && !mutant::on(Mutant::ScanUnverified)).then(|| store.seed());
        let end = segment.sealed.map_or(u64::MAX, |sealed| sealed.next_offset);
        let source = Source::Window(Window::default());
        let mut walk = Walk { segment, store, source, seed, position, ordinal, record: 0..0, end };
        walk.refresh();
        Ok(walk)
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
        let (head, rest) = bytes.split_first_chunk()?;
        let header = store::check_header(head, 0, self.ordinal, bytes.len() as u64).ok()?;
        let payload = rest.get(..header.length as usize)?;
        if self.seed.is_some_and(|seed| !frame::verifies(head, PayloadChecksum::of(payload), seed)) {
            return None;
        }
        if let Source::Map(ahead) = &self.source {
            ahead.prefetch(position, header.frame_bytes());
        }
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
        let published = self.store.published();
        let wanted = (window.filled * 2).clamp(FIRST_WINDOW, LARGEST_WINDOW);
        window.fill(&self.store, self.position, wanted, published)?;
        let frame_bytes = window.frame_bytes(self.position, self.ordinal, published)?;
        if frame_bytes > window.filled {
            if frame_bytes > LARGEST_FRAME {
                return None;
            }
            window.fill(&self.store, self.position, frame_bytes, published)?;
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

impl Window {
    #[inline]
    fn bytes(&self, range: Range<u64>) -> Option<&[u8]> {
        let start = usize::try_from(range.start.checked_sub(self.start)?).ok()?;
        let end = usize::try_from(range.end.checked_sub(self.start)?).ok()?;
        self.buffer.get(..self.filled)?.get(start..end)
    }

    /// Returns all its bytes from `position` on.
    #[inline]
    fn bytes_from(&self, position: u64) -> Option<&[u8]> {
        let start = usize::try_from(position.checked_sub(self.start)?).ok()?;
        self.buffer.get(start..self.filled)
    }

    /// Returns the length of the frame at `position`. Returns `None` if there is no frame, or if
    /// the frame extends beyond the position `published`.
    fn frame_bytes(&self, position: u64, ordinal: u32, published: u64) -> Option<usize> {
        let head = self.bytes(position..position.checked_add(HEADER_BYTES)?)?;
        let header = store::check_header(head.first_chunk()?, position, ordinal, published).ok()?;
        usize::try_from(header.frame_bytes()).ok()
    }

    /// Reads `wanted` bytes that begin at `position`. Never reads beyond `published`.
    fn fill(&mut self, store: &Store, position: u64, wanted: usize, published: u64) -> Option<()> {
        let there = usize::try_from(published.checked_sub(position)?).unwrap_or(usize::MAX);
        let length = wanted.min(there);
        self.filled = 0;
        if length > self.buffer.len() {
            self.buffer = vec![0; length];
        }
        store.read_exact(self.buffer.get_mut(..length)?, position).ok()?;
        self.start = position;
        self.filled = length;
        Some(())
    }
}
