//! A memory map of a file. Only the bytes below its *published end* can be read.
//!
//! Invariants: bytes below the published end never change. The file never becomes shorter than the
//! published end. The published end never decreases. A map outlives its slices.
//!
//! The bytes after the published end can still change. So this module never creates a slice of the
//! whole file. In Rust, it is undefined behaviour to change bytes while a `&[u8]` points to them,
//! even if nobody reads them.
//!
//! A process must lock the log before it maps any file. Otherwise, another process could break the
//! invariants, for example by truncating a mapped file. Reading the removed pages would raise
//! `SIGBUS`. A failing disk can cause `SIGBUS` too.

use std::ops::Range;
use std::sync::Arc;
use std::sync::atomic::{AtomicU64, Ordering};

use memmap2::MmapRaw;

use super::map_limit::Counted;
use super::raw;

/// A read-only map of the first bytes of a file. Reads must stay below the *published end*, a file
/// position set by `Map::publish`.
#[derive(Debug)]
pub struct Map {
    raw: MmapRaw,
    /// Bytes below this position are in the file and never change again.
    published: AtomicU64,
    _counted: Counted,
}

impl Map {
    /// Wraps a map. No bytes can be read before the first call of [`Map::publish`].
    pub(super) fn new(raw: MmapRaw) -> Self {
        Self { raw, published: AtomicU64::new(0), _counted: Counted::new() }
    }

    /// Allows reading the bytes below `end`. `end` may exceed the map's length.
    ///
    /// The caller must guarantee that the file contains all bytes below `end`. These bytes must
    /// never change while the map exists. Otherwise, [`Map::bytes`] causes undefined behaviour. The
    /// compiler cannot check these rules.
    #[inline]
    pub(crate) fn publish(&self, end: u64) {
        // With `Release`, a thread that sees the new end also sees the bytes below it.
        self.published.fetch_max(end, Ordering::Release);
    }

    /// The published end, as a position in the file. It can be greater than [`Map::len`].
    #[inline]
    #[must_use]
    pub fn published(&self) -> u64 {
        self.published.load(Ordering::Acquire)
    }

    /// The number of bytes in the map. The file may be shorter.
    #[inline]
    #[must_use]
    pub fn len(&self) -> u64 {
        self.raw.len() as u64
    }

    /// Whether the map is empty.
    #[inline]
    #[must_use]
    pub fn is_empty(&self) -> bool {
        self.raw.len() == 0
    }

    /// The bytes in this range. Returns `None` if the range is invalid, not fully published, or not
    /// fully mapped.
    #[inline]
    #[must_use]
    pub fn bytes(&self, range: Range<u64>) -> Option<&[u8]> {
        if range.end > self.published() {
            return None;
        }
        let (start, end) = (usize::try_from(range.start).ok()?, usize::try_from(range.end).ok()?);
        raw::map_bytes(&self.raw, start..end)
    }

    /// Asks the CPU to load `length` bytes at `position` into its cache. They need not exist.
    #[inline(always)]
    pub(crate) fn prefetch(&self, position: u64, length: usize) {
        let start = usize::try_from(position).unwrap_or(0);
        raw::prefetch(&self.raw, start..start.wrapping_add(length));
    }

    /// Tells the kernel to expect sequential access. The kernel then increases read-ahead.
    pub fn advise_sequential(&self) {
        #[cfg(unix)]
        let _ = self.raw.advise(memmap2::Advice::Sequential);
    }

    /// Tells the kernel to expect random access. The kernel then turns off read-ahead.
    pub fn advise_random(&self) {
        #[cfg(unix)]
        let _ = self.raw.advise(memmap2::Advice::Random);
    }

    /// Asks the kernel to prefetch `range`.
    pub fn advise_will_need(&self, range: Range<u64>) {
        #[cfg(unix)]
        {
            let end = range.end.min(self.len());
            let start = usize::try_from(range.start).unwrap_or(usize::MAX);
            let length = usize::try_from(end.saturating_sub(range.start)).unwrap_or(0);
            if length > 0 {
                let _ = self.raw.advise_range(memmap2::Advice::WillNeed, start, length);
            }
        }
        #[cfg(not(unix))]
        let _ = range;
    }
}

/// Published bytes of a map. The slice keeps the map alive, so reading the slice cannot fail.
#[derive(Clone)]
pub(crate) struct MapSlice(raw::Slice<Map>);

impl MapSlice {
    /// Returns `None` in the same cases as [`Map::bytes`].
    #[inline]
    pub(crate) fn new(map: Arc<Map>, range: Range<u64>) -> Option<MapSlice> {
        raw::Slice::new(map, |map| map.bytes(range)).map(MapSlice)
    }

    #[inline]
    pub(crate) fn bytes(&self) -> &[u8] {
        self.0.bytes()
    }
}

#[cfg(all(test, unix))]
mod tests {
    use std::ops::Range;

    use crate::disk::{Disk, OpenMode, OsDisk, write_all_at};

    #[test]
    fn a_memory_map_exposes_only_published_bytes() {
        let dir = tempfile::tempdir().unwrap();
        let file = OsDisk.open(&dir.path().join("file"), OpenMode::CreateNew).unwrap();
        write_all_at(&*file, b"written before", 0).unwrap();
        assert!(file.map(0).unwrap().is_none());

        // The map is much longer than the file.
        let map = file.map(1 << 20).unwrap().unwrap();
        assert_eq!((map.len(), map.is_empty(), map.published()), (1 << 20, false, 0));
        assert_eq!(map.bytes(0..0), Some(&b""[..]));
        assert_eq!(map.bytes(0..1), None);
        map.advise_sequential();
        map.advise_random();
        map.advise_will_need(0..u64::MAX);
        map.advise_will_need(Range { start: u64::MAX, end: 3 });

        map.publish(7);
        map.publish(3);
        assert_eq!(map.published(), 7);
        assert_eq!(map.bytes(0..7), Some(&b"written"[..]));
        assert_eq!(map.bytes(2..4), Some(&b"it"[..]));
        assert_eq!(map.bytes(7..7), Some(&b""[..]));
        assert_eq!(map.bytes(0..8), None);
        assert_eq!(map.bytes(8..8), None);
        assert_eq!(map.bytes(Range { start: 5, end: 4 }), None);
        assert_eq!(map.bytes(Range { start: u64::MAX, end: 7 }), None);

        // Published bytes are visible, even if they were written after the map was created.
        write_all_at(&*file, &[5; 4096], (1 << 20) - 2048).unwrap();
        map.publish((1 << 20) + 2048);
        assert_eq!(map.bytes((1 << 20) - 2..1 << 20), Some(&[5, 5][..]));
        assert_eq!(map.bytes((1 << 20) - 2..(1 << 20) + 1), None);
        assert_eq!(map.bytes(u64::MAX..u64::MAX), None);

        // The map stays valid after the file is closed and deleted.
        drop(file);
        OsDisk.remove(&dir.path().join("file")).unwrap();
        assert_eq!(map.bytes(0..7), Some(&b"written"[..]));

        // For an invalid range, `MapSlice::new` returns `None`, not an empty slice. A valid slice
        // keeps the map alive.
        let map = std::sync::Arc::new(map);
        assert!(super::MapSlice::new(map.clone(), 0..2 << 20).is_none());
        let slice = super::MapSlice::new(map, 2..4).unwrap();
        let copy = slice.clone();
        drop(slice);
        assert_eq!(copy.bytes(), b"it");
    }
}
