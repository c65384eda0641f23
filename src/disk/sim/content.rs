//! The bytes of one simulated file. Each file has a cached version and a durable version.
//!
//! Invariants: every page starts before the end of the file. The unused part of the last page
//! contains zeros, so extending the file never exposes old data. A missing page is a hole: it takes
//! no space and reads as zeros.
//!
//! Copies of a disk share their pages through `Arc`. Copying must be cheap, because crash tests
//! make millions of copies.

use std::collections::BTreeMap;
use std::sync::Arc;

use super::random::Digest;

/// The page size in bytes. The simulated disk allocates and copies whole pages.
pub(super) const PAGE: u64 = 4096;
const PAGE_BYTES: usize = 4096;

/// One page, or `None` for reserved space, which reads as zeros.
type Page = Option<Arc<[u8; PAGE_BYTES]>>;

#[derive(Debug, Clone, Default)]
pub(super) struct Content {
    length: u64,
    pages: BTreeMap<u64, Page>,
}

impl Content {
    pub(super) const fn length(&self) -> u64 {
        self.length
    }

    /// The number of allocated pages.
    pub(super) fn allocated(&self) -> u64 {
        self.pages.len() as u64
    }

    /// The number of unallocated pages in `start..end`.
    pub(super) fn missing(&self, start: u64, end: u64) -> u64 {
        let (first, beyond) = (start / PAGE, end.div_ceil(PAGE));
        if first >= beyond {
            return 0;
        }
        (beyond - first).saturating_sub(self.pages.range(first..beyond).count() as u64)
    }

    /// Returns how many bytes of `start..end` fit on the disk. `free` is the number of free pages.
    pub(super) fn fitting(&self, start: u64, end: u64, free: u64) -> u64 {
        let mut free = free;
        let mut page = start / PAGE;
        while page.saturating_mul(PAGE) < end {
            if !self.pages.contains_key(&page) {
                if free == 0 {
                    return page.saturating_mul(PAGE).saturating_sub(start);
                }
                free -= 1;
            }
            page += 1;
        }
        end - start
    }

    /// Fills `buffer`, but stops at the end of the file. Returns the number of bytes that were
    /// read.
    pub(super) fn read(&self, buffer: &mut [u8], position: u64) -> usize {
        let within = usize::try_from(self.length.saturating_sub(position)).unwrap_or(usize::MAX);
        let count = buffer.len().min(within);
        let mut rest = buffer.get_mut(..count).unwrap_or_default();
        let mut at = position;
        while !rest.is_empty() {
            let start = offset_in_page(at);
            let take = rest.len().min(PAGE_BYTES - start);
            let (piece, later) = rest.split_at_mut(take);
            match self.pages.get(&(at / PAGE)) {
                Some(Some(page)) => copy(piece, page.get(start..).unwrap_or_default()),
                Some(None) | None => piece.fill(0),
            }
            rest = later;
            at = at.saturating_add(take as u64);
        }
        count
    }

    /// Writes bytes. The file grows if necessary.
    pub(super) fn write(&mut self, position: u64, bytes: &[u8]) {
        let mut rest = bytes;
        let mut at = position;
        while !rest.is_empty() {
            let start = offset_in_page(at);
            let (piece, later) = rest.split_at(rest.len().min(PAGE_BYTES - start));
            let page = self.pages.entry(at / PAGE).or_default();
            let page = page.get_or_insert_with(|| Arc::new([0; PAGE_BYTES]));
            copy(Arc::make_mut(page).get_mut(start..).unwrap_or_default(), piece);
            rest = later;
            at = at.saturating_add(piece.len() as u64);
        }
        self.length = self.length.max(at);
    }

    /// Shortens or extends the file. Extending takes no space.
    pub(super) fn set_length(&mut self, length: u64) {
        if length < self.length {
            drop(self.pages.split_off(&length.div_ceil(PAGE)));
            let tail = offset_in_page(length);
            if tail > 0
                && let Some(Some(page)) = self.pages.get_mut(&(length / PAGE))
            {
                Arc::make_mut(page).get_mut(tail..).unwrap_or_default().fill(0);
            }
        }
        self.length = length;
    }

    /// Makes the file at least `length` bytes long.
    pub(super) fn extend(&mut self, length: u64) {
        self.length = self.length.max(length);
    }

    /// Allocates space up to `length`, and grows the file to at least this length.
    pub(super) fn reserve(&mut self, length: u64) {
        for page in 0..length.div_ceil(PAGE) {
            self.pages.entry(page).or_default();
        }
        self.extend(length);
    }

    /// Returns all bytes of the file, or `None` if they do not fit into memory. The length of a
    /// sparse file can exceed the available memory.
    pub(super) fn to_vec(&self) -> Option<Vec<u8>> {
        let length = usize::try_from(self.length).ok()?;
        let mut bytes = Vec::new();
        bytes.try_reserve_exact(length).ok()?;
        bytes.resize(length, 0);
        self.read(&mut bytes, 0);
        Some(bytes)
    }

    /// Hashes the bytes that a read would return. So holes and reserved space are hashed like
    /// zeros.
    pub(super) fn digest(&self, digest: &mut Digest) {
        digest.word(self.length);
        for (index, page) in &self.pages {
            if let Some(page) = page
                && page.iter().any(|byte| *byte != 0)
            {
                digest.word(*index);
                digest.bytes(page.as_slice());
            }
        }
    }
}

fn offset_in_page(position: u64) -> usize {
    usize::try_from(position % PAGE).unwrap_or(0)
}

/// Copies bytes between two slices. Stops at the end of the shorter slice.
fn copy(into: &mut [u8], from: &[u8]) {
    let count = into.len().min(from.len());
    if let (Some(into), Some(from)) = (into.get_mut(..count), from.get(..count)) {
        into.copy_from_slice(from);
    }
}
