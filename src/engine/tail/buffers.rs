//! The memory into which records are encoded.
//!
//! Invariant: the log keeps a limited number of unused buffers. Each of them has a size limit.

use super::chunk::{Chunk, FrameAt};
use crate::disk::Hold;
use crate::error::{Error, Result};
use crate::segment::store::{FIRST_FRAME, Store};

/// The maximum number of empty buffers in a pool. `Tail` and `WriteStage` each have one pool.
/// Reusing buffers needs less memory than freeing and reallocating them. Allocators keep freed
/// memory in per-thread caches, where other threads cannot reuse it.
const MOST_RECYCLED: usize = 2;
/// The maximum capacity of a reusable buffer.
const MOST_RECYCLED_BYTES: usize = 2 << 20;
/// A longer list of frames is not reused. Its write was so large that an allocation does not matter.
const MOST_RECYCLED_FRAMES: usize = 4;

/// A pool of empty, reusable buffers. Buffers that are too large are not kept.
#[derive(Default)]
pub(crate) struct Buffers {
    pub(super) bytes: Vec<Vec<u8>>,
    /// The lists of the last write. A small write would otherwise allocate each of them.
    pub(super) chunks: Vec<Chunk>,
    pub(super) holds: Vec<Hold>,
    pub(super) frames: Vec<FrameAt>,
}

impl Buffers {
    pub(crate) fn keep(&mut self, mut buffer: Vec<u8>) {
        if self.bytes.len() < MOST_RECYCLED && buffer.capacity() <= MOST_RECYCLED_BYTES {
            buffer.clear();
            self.bytes.push(buffer);
        }
    }

    pub(crate) fn keep_frames(&mut self, mut frames: Vec<FrameAt>) {
        if frames.capacity() <= MOST_RECYCLED_FRAMES {
            frames.clear();
            self.frames = frames;
        }
    }

    /// Drops their items, which lets the stores close.
    pub(crate) fn keep_lists(&mut self, chunks: Vec<Chunk>, holds: Vec<Hold>) {
        self.chunks = chunks;
        self.chunks.clear();
        self.holds = holds;
        self.holds.clear();
    }

    pub(super) fn get(&mut self) -> Vec<u8> {
        self.bytes.pop().unwrap_or_default()
    }

    /// Allocates the memory for a large batch that will be written to `store`. A failed allocation
    /// returns an error instead of aborting the process.
    pub(super) fn prepare(&mut self, bytes: u64, store: &Store) -> Result<()> {
        if bytes <= MOST_RECYCLED_BYTES as u64 {
            return Ok(());
        }
        let mut buffer = self.get();
        // Add room for the base sector, which is part of the first write to a new segment.
        let needed = usize::try_from(bytes + FIRST_FRAME).unwrap_or(usize::MAX);
        buffer.try_reserve_exact(needed).map_err(|_| {
            Error::io("appending to", store.path(), None, std::io::ErrorKind::OutOfMemory.into())
        })?;
        self.bytes.push(buffer);
        Ok(())
    }
}

/// Reserves extra space in `buffer`. The argument `more` is the size of that space in bytes. If the
/// needed capacity is at most `MOST_RECYCLED_BYTES`, this function rounds it up to a power of two.
/// This function avoids `Vec::reserve`, which can allocate more than that limit. A buffer above the
/// limit is not reused.
#[inline]
pub(super) fn make_capacity(buffer: &mut Vec<u8>, more: u64) {
    let more = usize::try_from(more).unwrap_or(usize::MAX);
    if buffer.capacity() - buffer.len() < more {
        let needed = buffer.len().saturating_add(more);
        let wanted = if needed <= MOST_RECYCLED_BYTES { needed.next_power_of_two() } else { needed };
        buffer.reserve_exact(wanted - buffer.len());
    }
}

/// Writes to each cache line in the next `more` bytes of the buffer. A reused buffer may still be in
/// the cache of the CPU that last used it. Loading many cache lines at once is faster than loading
/// them one by one: on some CPUs, this makes appending a small record twice as fast.
pub(super) fn touch_ahead(buffer: &mut Vec<u8>, more: u64) {
    const LINE: usize = 64;
    if buffer.capacity() <= MOST_RECYCLED_BYTES {
        let ahead = buffer.spare_capacity_mut().iter_mut().take(usize::try_from(more).unwrap_or(0));
        ahead.step_by(LINE).for_each(|byte| _ = byte.write(0));
    }
}
