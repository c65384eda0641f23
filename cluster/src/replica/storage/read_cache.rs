//! The latest bulk reads of a node. Consumers at the same place share one, and its buffer is then used
//! again without being zeroed.
//!
//! Invariant: only committed records get here, so a result is never outdated while its store is open.
//! Invariant: a buffer is reused only after the last answer has let go of it.

use std::collections::VecDeque;
use std::sync::{Arc, Mutex, Weak};
use std::time::Duration;

use bytes::{Bytes, BytesMut};
use tokio::sync::OnceCell;
use tokio::time::Instant;

use crate::replica::storage::store::Store;
use crate::support::lock;

/// What an entry usually needs beside its batches, at most.
pub(crate) const SLACK_BYTES: usize = 16 << 10;
/// An entry with Kafka's largest default batch fits.
pub(crate) const BUFFER_BYTES: usize = (1 << 20) + SLACK_BYTES;
const MOST_READS: usize = 32;
/// Reads that no consumer has asked for yet. They stay for their lifetime, which bounds the wasted work.
const MOST_AHEAD: usize = MOST_READS / 2;
/// A few consumers can each let go of a whole answer at once.
const MOST_SPARES: usize = MOST_READS;
const LIFETIME: Duration = Duration::from_secs(1);

/// Consecutive Kafka batches, as a consumer gets them.
#[derive(Debug, Clone)]
pub(crate) struct Bulk {
    pub(crate) chunks: Vec<Bytes>,
    /// The offset after the last batch.
    pub(crate) end: u64,
}

/// The first consumer fills it, and the others wait for that.
pub(crate) type Slot = Arc<OnceCell<Bulk>>;

#[derive(Debug)]
struct Read {
    store: Weak<Store>,
    /// The first offset, and the limit in bytes.
    request: (u64, usize),
    begun: Instant,
    is_ahead: bool,
    slot: Slot,
}

impl Read {
    fn new(store: &Arc<Store>, request: (u64, usize), is_ahead: bool) -> Read {
        Read { store: Arc::downgrade(store), request, begun: Instant::now(), is_ahead, slot: Slot::default() }
    }

    fn is_for(&self, store: &Arc<Store>, request: (u64, usize)) -> bool {
        self.request == request && self.store.as_ptr() == Arc::as_ptr(store)
    }
}

type Spares = Arc<Mutex<Vec<BytesMut>>>;

/// A filled buffer. It becomes a spare when its read has left the cache, and its last answer is sent.
struct Lent {
    buffer: BytesMut,
    spares: Spares,
}

impl AsRef<[u8]> for Lent {
    fn as_ref(&self) -> &[u8] {
        &self.buffer
    }
}

impl Drop for Lent {
    fn drop(&mut self) {
        let mut spares = lock(&self.spares);
        if spares.len() < MOST_SPARES {
            spares.push(std::mem::take(&mut self.buffer));
        }
    }
}

#[derive(Debug, Default)]
pub(crate) struct ReadCache {
    /// The oldest comes first.
    reads: Mutex<VecDeque<Read>>,
    spares: Spares,
}

impl ReadCache {
    pub(crate) fn slot(&self, store: &Arc<Store>, request: (u64, usize)) -> Slot {
        let mut reads = lock(&self.reads);
        if let Some(read) = reads.iter_mut().find(|read| read.is_for(store, request)) {
            read.is_ahead = false;
            return read.slot.clone();
        }
        add(&mut reads, Read::new(store, request, false))
    }

    /// A slot for a read that a consumer may ask for soon. `None` if it exists, or too many wait.
    pub(crate) fn slot_ahead(&self, store: &Arc<Store>, request: (u64, usize)) -> Option<Slot> {
        let mut reads = lock(&self.reads);
        let is_useful = reads.iter().filter(|read| read.is_ahead).count() < MOST_AHEAD
            && !reads.iter().any(|read| read.is_for(store, request));
        is_useful.then(|| add(&mut reads, Read::new(store, request, true)))
    }

    /// It may have old bytes of any log.
    pub(crate) fn buffer(&self) -> BytesMut {
        let spare = lock(&self.spares).pop();
        spare.unwrap_or_else(|| BytesMut::zeroed(BUFFER_BYTES))
    }

    /// Freezes a buffer from [`ReadCache::buffer`]. The cache gets it back after its last use.
    pub(crate) fn lend(&self, buffer: BytesMut) -> Bytes {
        Bytes::from_owner(Lent { buffer, spares: self.spares.clone() })
    }

    /// Call this regularly, so that a node without consumers keeps nothing.
    pub(crate) fn expire(&self) {
        let mut reads = lock(&self.reads);
        reads.retain(|read| read.begun.elapsed() < LIFETIME);
        if reads.is_empty() {
            lock(&self.spares).clear();
        }
    }
}

fn add(reads: &mut VecDeque<Read>, read: Read) -> Slot {
    if let Some(oldest) = reads.iter().position(|read| !read.is_ahead).filter(|_| reads.len() >= MOST_READS) {
        reads.remove(oldest);
    }
    let slot = read.slot.clone();
    reads.push_back(read);
    slot
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_buffer_is_used_again_only_after_its_last_answer() {
        let cache = ReadCache::default();
        let mut buffer = cache.buffer();
        buffer.fill(7);
        let answer = cache.lend(buffer).slice(1..2);
        assert_eq!(cache.buffer().first(), Some(&0));
        drop(answer);
        assert_eq!(cache.buffer().first(), Some(&7));
    }
}
