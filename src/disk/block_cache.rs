//! Keeps decoded blocks of index files in memory, within one limit for all logs of the process.
//!
//! Invariant: a block is only a copy, so it can go at any time. No lock here is held during a call of
//! the disk, and the cache's own lock is never taken under that of a file's blocks.

use std::collections::VecDeque;
use std::sync::atomic::{AtomicUsize, Ordering};
use std::sync::{Arc, Mutex, PoisonError, RwLock, Weak};

use super::fork::PerProcess;

/// Enough for 8 million records of uneven size. Those of equal size need no blocks.
const LIMIT_BYTES: usize = 32 << 20;

static CACHE: PerProcess<Arc<Cache>> = PerProcess::new();

struct Cache {
    limit_bytes: usize,
    bytes: AtomicUsize,
    /// The files that have blocks, in the order in which they lose them.
    files: Mutex<VecDeque<Weak<Blocks>>>,
}

impl Cache {
    fn new(limit_bytes: usize) -> Arc<Cache> {
        Arc::new(Cache { limit_bytes, bytes: AtomicUsize::new(0), files: Mutex::default() })
    }

    fn add(&self, file: &Arc<Blocks>) {
        let mut files = self.files.lock().unwrap_or_else(PoisonError::into_inner);
        if files.len() == files.capacity() {
            files.retain(|file| file.strong_count() > 0);
            let alive = files.len();
            files.reserve(alive);
        }
        files.push_back(Arc::downgrade(file));
    }

    fn trim(&self) {
        while self.bytes.load(Ordering::Relaxed) > self.limit_bytes {
            let oldest = self.files.lock().unwrap_or_else(PoisonError::into_inner).pop_front();
            let Some(oldest) = oldest else { return };
            oldest.upgrade().inspect(|file| file.clear());
        }
    }
}

/// The cached blocks of one file, by their numbers.
pub(crate) struct Blocks {
    cache: Arc<Cache>,
    blocks: RwLock<Vec<Option<Box<[u32]>>>>,
}

impl Blocks {
    pub(crate) fn new() -> Arc<Blocks> {
        Blocks::within(CACHE.get(|| Cache::new(LIMIT_BYTES)))
    }

    fn within(cache: Arc<Cache>) -> Arc<Blocks> {
        Arc::new(Blocks { cache, blocks: RwLock::default() })
    }

    /// Returns `None` if the block is not in memory.
    #[inline]
    pub(crate) fn with<T>(&self, number: usize, look: impl FnOnce(&[u32]) -> T) -> Option<T> {
        let blocks = self.blocks.read().unwrap_or_else(PoisonError::into_inner);
        blocks.get(number)?.as_deref().map(look)
    }

    pub(crate) fn insert(self: &Arc<Blocks>, number: usize, block: Box<[u32]>) {
        let mut blocks = self.blocks.write().unwrap_or_else(PoisonError::into_inner);
        let is_first = blocks.is_empty();
        if blocks.len() <= number {
            blocks.resize(number + 1, None);
        }
        if let Some(place @ None) = blocks.get_mut(number) {
            self.cache.bytes.fetch_add(size_of_val(&*block), Ordering::Relaxed);
            *place = Some(block);
        }
        drop(blocks);
        if is_first {
            self.cache.add(self);
        }
        self.cache.trim();
    }

    fn clear(&self) {
        let blocks = std::mem::take(&mut *self.blocks.write().unwrap_or_else(PoisonError::into_inner));
        let bytes = blocks.iter().flatten().map(|block| size_of_val(&**block)).sum();
        self.cache.bytes.fetch_sub(bytes, Ordering::Relaxed);
    }
}

impl Drop for Blocks {
    fn drop(&mut self) {
        self.clear();
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn all_files_share_one_limit_and_the_oldest_loses_its_blocks() {
        let cache = Cache::new(100);
        let [old, new] = [(); 2].map(|()| Blocks::within(cache.clone()));
        let first_of = |file: &Blocks, number| file.with(number, |block| block[0]);
        old.insert(3, [7; 10].into());
        new.insert(0, [8; 10].into());
        assert_eq!((first_of(&old, 3), first_of(&old, 2), first_of(&new, 0)), (Some(7), None, Some(8)));

        new.insert(1, [9; 10].into());
        assert_eq!((first_of(&old, 3), first_of(&new, 0), first_of(&new, 1)), (None, Some(8), Some(9)));
        old.insert(3, [7; 10].into());
        assert_eq!((first_of(&old, 3), first_of(&new, 0)), (Some(7), None));

        drop(old);
        assert_eq!(cache.bytes.load(Ordering::Relaxed), 0);
    }

    #[test]
    fn closed_files_leave_no_growing_list() {
        let cache = Cache::new(100);
        (0..1000).for_each(|_| Blocks::within(cache.clone()).insert(0, [1].into()));
        assert!(cache.files.lock().unwrap().len() < 10);
    }
}
