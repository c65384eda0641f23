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
const MOST_SPARES: usize = 4;
const LIFETIME: Duration = Duration::from_secs(1);

/// Consecutive Kafka batches, as a consumer gets them.
#[derive(Debug, Clone)]
pub(crate) struct Bulk {
    pub(crate) chunks: Vec<Bytes>,
    /// The offset after the last batch.
    pub(crate) end: u64,
    /// The buffer that the chunks lie in, unless they are a copy.
    pub(crate) buffer: Option<Bytes>,
}

/// The first consumer fills it, and the others wait for that.
type Slot = Arc<OnceCell<Bulk>>;

#[derive(Debug)]
struct Read {
    store: Weak<Store>,
    /// The first offset, and the limit in bytes.
    request: (u64, usize),
    begun: Instant,
    slot: Slot,
}

#[derive(Debug, Default)]
pub(crate) struct ReadCache {
    /// The oldest comes first.
    reads: Mutex<VecDeque<Read>>,
    spares: Mutex<Vec<BytesMut>>,
}

impl ReadCache {
    pub(crate) fn slot(&self, store: &Arc<Store>, offset: u64, limit: usize) -> Slot {
        let (mut reads, store, request) = (lock(&self.reads), Arc::downgrade(store), (offset, limit));
        if let Some(read) = reads.iter().find(|read| read.request == request && read.store.ptr_eq(&store)) {
            return read.slot.clone();
        }
        let oldest = if reads.len() >= MOST_READS { reads.pop_front() } else { None };
        if let Some(buffer) = oldest.and_then(|read| Arc::into_inner(read.slot)?.into_inner()?.buffer) {
            self.give_back(buffer);
        }
        let slot = Slot::default();
        reads.push_back(Read { store, request, begun: Instant::now(), slot: slot.clone() });
        slot
    }

    /// It may have old bytes of any log.
    pub(crate) fn buffer(&self) -> BytesMut {
        let spare = lock(&self.spares).pop();
        spare.unwrap_or_else(|| BytesMut::zeroed(BUFFER_BYTES))
    }

    pub(crate) fn give_back(&self, buffer: Bytes) {
        let mut spares = lock(&self.spares);
        if spares.len() < MOST_SPARES {
            spares.extend(buffer.try_into_mut());
        }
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
