//! The bytes of one simulated file. Each file has a cached version and a durable version.
//!
//! Invariants: every page starts before the end of the file. The unused part of the last page
//! contains zeros, so extending the file never exposes old data. A missing page reads as zeros. It is a
//! hole, and takes no space, unless it is reserved.
//!
//! Copies of a disk share their pages through `Arc`. Copying must be cheap, because crash tests
//! make millions of copies.

use std::collections::BTreeMap;
use std::sync::{Arc, OnceLock};

use super::random::{Digest, hash};

/// The page size in bytes. The simulated disk allocates and copies whole pages.
pub(super) const PAGE: u64 = 4096;
const PAGE_BYTES: usize = 4096;

#[derive(Debug, Clone)]
struct Page {
    bytes: [u8; PAGE_BYTES],
    /// Many crash states share a page, and each one needs its hash. A page of zeros has none.
    hash: OnceLock<Option<u64>>,
}

impl Page {
    fn zeros() -> Arc<Page> {
        Arc::new(Page { bytes: [0; PAGE_BYTES], hash: OnceLock::new() })
    }

    fn bytes_from(page: &mut Arc<Page>, start: usize) -> &mut [u8] {
        let page = Arc::make_mut(page);
        page.hash.take();
        page.bytes.get_mut(start..).unwrap_or_default()
    }

    fn is_zeros(&self) -> bool {
        self.bytes == [0; PAGE_BYTES]
    }

    fn hash(&self) -> Option<u64> {
        *self.hash.get_or_init(|| (!self.is_zeros()).then(|| hash(&self.bytes)))
    }
}

#[derive(Debug, Clone, Default)]
pub(super) struct Content {
    length: u64,
    pages: BTreeMap<u64, Arc<Page>>,
    /// So many pages at the start of the file are reserved.
    reserved: u64,
    /// The number of `pages` after the reserved ones.
    unreserved: u64,
}

impl Content {
    pub(super) const fn length(&self) -> u64 {
        self.length
    }

    /// The number of allocated pages.
    pub(super) fn allocated(&self) -> u64 {
        self.reserved + self.unreserved
    }

    /// The number of unallocated pages in `start..end`.
    pub(super) fn missing(&self, start: u64, end: u64) -> u64 {
        let first = (start / PAGE).max(self.reserved);
        let beyond = end.div_ceil(PAGE);
        if first >= beyond {
            return 0;
        }
        (beyond - first).saturating_sub(self.pages.range(first..beyond).count() as u64)
    }

    /// Returns how many bytes of `start..end` fit on the disk. `free` is the number of free pages.
    pub(super) fn fitting(&self, start: u64, end: u64, free: u64) -> u64 {
        let mut free = free;
        let mut page = (start / PAGE).max(self.reserved);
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
                Some(page) => copy(piece, page.bytes.get(start..).unwrap_or_default()),
                None => piece.fill(0),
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
            let page = self.pages.entry(at / PAGE).or_insert_with(|| {
                self.unreserved += u64::from(at / PAGE >= self.reserved);
                Page::zeros()
            });
            copy(Page::bytes_from(page, start), piece);
            rest = later;
            at = at.saturating_add(piece.len() as u64);
        }
        self.length = self.length.max(at);
    }

    /// Shortens or extends the file. Extending takes no space.
    pub(super) fn set_length(&mut self, length: u64) {
        if length < self.length {
            drop(self.pages.split_off(&length.div_ceil(PAGE)));
            self.set_reserved(self.reserved.min(length.div_ceil(PAGE)));
            let tail = offset_in_page(length);
            if tail > 0
                && let Some(page) = self.pages.get_mut(&(length / PAGE))
            {
                Page::bytes_from(page, tail).fill(0);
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
        self.set_reserved(self.reserved.max(length.div_ceil(PAGE)));
        self.extend(length);
    }

    fn set_reserved(&mut self, pages: u64) {
        self.reserved = pages;
        self.unreserved = self.pages.range(pages..).count() as u64;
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

    /// The position and the bytes of each page that has anything but zeros.
    pub(super) fn written_pages(&self) -> impl Iterator<Item = (u64, &[u8])> {
        self.pages.iter().filter(|(_, page)| page.hash().is_some()).map(|(index, page)| {
            let left = usize::try_from(self.length - index * PAGE).unwrap_or(PAGE_BYTES);
            (index * PAGE, page.bytes.get(..left).unwrap_or(&page.bytes))
        })
    }

    /// Hashes the bytes that a read would return. So holes and reserved space are hashed like
    /// zeros.
    pub(super) fn digest(&self, digest: &mut Digest) {
        digest.word(self.length);
        for (index, page) in self.pages.iter().filter(|(_, page)| !page.is_zeros()) {
            digest.word(*index);
            digest.bytes(&page.bytes);
        }
    }

    /// Like `digest`, but faster. The result of `digest` is public, so it cannot change.
    pub(super) fn fingerprint(&self, digest: &mut Digest) {
        digest.word(self.length);
        for (index, page) in &self.pages {
            if let Some(hash) = page.hash() {
                digest.word(*index);
                digest.word(hash);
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
