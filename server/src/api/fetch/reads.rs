//! Reads the records of one fetch, within its limits and within the memory for all answers.
//!
//! Invariant: a node calls an offset out of range only if no node has it. Otherwise, a new leader
//! that is a moment behind would make consumers reset their position.

use std::io::ErrorKind;

use bytes::Bytes;
use stonelog_cluster::kafka::{Aborted, Stable};
use stonelog_cluster::{Error, Health, ReplicatedLog, Wanted};
use tokio::time::{Instant, timeout_at};

use crate::broker::{Broker, NO_EPOCH, epoch_of};
use crate::protocol::codes::{self, Answer, Refusal};
use crate::protocol::fetched;
use crate::protocol::messages::{FetchPartition, FetchRequest, READ_COMMITTED};
use crate::registry::with_timeout;
use crate::support::limits::{FETCH_BYTES, MEMORY_PATIENCE, SMALL_ANSWER_BYTES};
use crate::support::memory::Lease;

/// Beside its first batch, an answer takes at most this share of the free memory.
const SHARES: usize = 16;
/// A read can cost an entry of this size, even if nothing of it fits. So an answer of this size that
/// has less room left is full.
const ENTRY_BYTES: usize = 1 << 20;

fn bytes(limit: i32) -> usize {
    usize::try_from(limit).unwrap_or(0).min(FETCH_BYTES)
}

#[derive(Clone, Copy, Default, PartialEq, Eq)]
pub struct Offsets {
    pub start: u64,
    /// An open transaction holds back the records from here on.
    pub stable: u64,
    pub end: u64,
}

/// A partition that this node leads.
pub struct Source {
    pub log: ReplicatedLog,
    /// The offsets of the partition at the last look.
    pub offsets: Offsets,
    pub chunks: Vec<Bytes>,
    pub aborted: Vec<Aborted>,
    is_read_committed: bool,
    /// The offset after `chunks`.
    next: u64,
    limit: usize,
    /// How many more bytes it may add.
    room: usize,
}

impl Source {
    pub fn new(log: ReplicatedLog, wanted: &FetchPartition) -> Source {
        let (next, room) = (wanted.fetch_offset.cast_unsigned(), bytes(wanted.partition_max_bytes));
        Source {
            log,
            offsets: Offsets::default(),
            chunks: Vec::new(),
            aborted: Vec::new(),
            is_read_committed: false,
            next,
            limit: room,
            room,
        }
    }

    /// The offset after the records that the client may see.
    fn end(&self) -> u64 {
        if self.is_read_committed { self.offsets.stable } else { self.offsets.end }
    }

    pub fn has_records(&self) -> bool {
        !self.chunks.is_empty()
    }

    /// Whether the same fetch finds nothing until the partition changes.
    pub fn is_idle(&self) -> bool {
        !self.has_records() && self.next >= self.end()
    }

    /// Returns when the partition has changed or failed, or at times without a cause.
    pub fn changed(&self) -> impl Future<Output = ()> + use<> {
        self.log.changed(self.offsets.start..self.offsets.end)
    }

    async fn look(&mut self, is_read_committed: bool) -> Answer<()> {
        let (mut all, mut stable) = with_timeout(self.log.stable_offsets()).await?;
        if self.next > all.end {
            with_timeout(self.log.latest()).await?;
            (all, stable) = with_timeout(self.log.stable_offsets()).await?;
        }
        self.offsets = Offsets { start: all.start, stable, end: all.end };
        self.is_read_committed = is_read_committed;
        match (self.offsets.start..=self.offsets.end).contains(&self.next) {
            true => Ok(()),
            false => Err(Refusal::new(codes::OFFSET_OUT_OF_RANGE, "")),
        }
    }
}

struct Batches {
    chunks: Vec<Bytes>,
    aborted: Vec<Aborted>,
    /// The offset after them.
    next: u64,
}

enum Read {
    Batches(Batches),
    /// The first batch has this size.
    TooLarge(usize),
}

/// What all partitions of a fetch share.
pub struct Reads<'a> {
    broker: &'a Broker,
    knows_zstd: bool,
    is_read_committed: bool,
    min_bytes: usize,
    max_bytes: usize,
    taken: usize,
    /// The memory for `taken`, except for the first [`SMALL_ANSWER_BYTES`].
    lease: Lease,
    /// How long the first batch may wait for memory.
    deadline: Instant,
    /// Whether a partition has failed, or has more than fits.
    is_final: bool,
}

impl<'a> Reads<'a> {
    pub fn new(broker: &'a Broker, request: &FetchRequest, knows_zstd: bool, deadline: Instant) -> Reads<'a> {
        let max_bytes = bytes(request.max_bytes);
        Reads {
            broker,
            knows_zstd,
            is_read_committed: request.isolation_level == READ_COMMITTED,
            min_bytes: bytes(request.min_bytes).min(max_bytes),
            max_bytes,
            taken: 0,
            lease: broker.fetched.nothing(),
            deadline: deadline.max(Instant::now() + MEMORY_PATIENCE),
            is_final: false,
        }
    }

    pub fn bytes(&self) -> usize {
        self.taken
    }

    pub fn is_enough(&self) -> bool {
        self.is_final || self.taken >= self.min_bytes
    }

    pub fn holds_memory(&self) -> bool {
        self.lease.bytes() > 0
    }

    /// A chunk without bytes that holds the memory of the answer.
    pub fn into_lease(self) -> Option<Bytes> {
        self.holds_memory().then(|| self.lease.into_chunk())
    }

    /// Adds what the partition has, as far as it fits.
    pub async fn read(&mut self, source: &mut Answer<Source>) {
        let outcome = match source {
            Ok(source) => self.add(source).await,
            Err(refusal) => Err(refusal.clone()),
        };
        outcome.unwrap_or_else(|refusal| self.fail(source, refusal));
    }

    /// Records that were read before a failure are still good. The next fetch meets the failure.
    pub fn fail(&mut self, source: &mut Answer<Source>, refusal: Refusal) {
        self.is_final = true;
        if !source.as_ref().is_ok_and(Source::has_records) {
            *source = Err(refusal);
        }
    }

    async fn add(&mut self, source: &mut Source) -> Answer<()> {
        source.look(self.is_read_committed).await?;
        if source.next >= source.end() {
            return Ok(());
        }
        if let Some(Batches { chunks, aborted, next }) = self.within_memory(source).await? {
            let size: usize = chunks.iter().map(Bytes::len).sum();
            (self.taken, source.room) = (self.taken + size, source.room.saturating_sub(size));
            // A client hides a producer's batches until it meets the marker. A later read may not have that.
            if aborted.iter().any(|aborted| aborted.last >= next || !aborted.has_marker) {
                source.room = 0;
            }
            // A pass since the last look can have merged later records into the last batch.
            (source.next, source.offsets.end) = (next, source.offsets.end.max(next));
            source.offsets.stable = source.offsets.stable.max(if self.is_read_committed { next } else { 0 });
            source.aborted.extend(aborted);
            source.chunks.extend(chunks);
        }
        self.is_final |= source.next < source.end();
        Ok(())
    }

    fn wanted(&self, source: &Source, bytes: usize, first_bytes: usize) -> Wanted {
        Wanted {
            offset: source.next,
            end: source.end(),
            bytes,
            first_bytes,
            knows_zstd: self.knows_zstd,
            epoch: (self.broker.epoch(1) != NO_EPOCH).then_some(epoch_of),
        }
    }

    /// Whether the answer is so large that the next one is worth reading ahead.
    pub fn is_large(&self) -> bool {
        self.taken >= ENTRY_BYTES / 2
    }

    /// Lets the disk begin on the next fetch, which will take the `sources` in this order.
    pub fn read_ahead<'s>(&self, sources: impl Iterator<Item = &'s Source>) {
        let mut left = self.max_bytes;
        for source in sources.filter(|source| source.next < source.end()) {
            source.log.read_ahead(self.wanted(source, source.limit.min(left), 0));
            left = left.saturating_sub(source.limit);
            if left < ENTRY_BYTES {
                return;
            }
        }
    }

    /// The first batch of an answer may exceed the limits, and may wait for memory. Otherwise, it
    /// would stop its consumer for ever.
    async fn within_memory(&mut self, source: &Source) -> Answer<Option<Batches>> {
        let (memory, is_first) = (&self.broker.fetched, self.taken == 0);
        loop {
            let paid = SMALL_ANSWER_BYTES + self.lease.bytes();
            let most = self.max_bytes.min(paid.max((memory.free() + self.lease.bytes()) / SHARES));
            let left = most.saturating_sub(self.taken);
            let bytes = source.room.min(left);
            if !is_first && (bytes == 0 || (self.taken >= ENTRY_BYTES && left < ENTRY_BYTES)) {
                return Ok(None);
            }
            let first_bytes = if is_first { paid + memory.free() } else { 0 };
            let wanted = self.wanted(source, bytes, first_bytes);
            let size = match read(self.broker, source, wanted).await? {
                Read::TooLarge(size) => size,
                Read::Batches(batches) => {
                    let size: usize = batches.chunks.iter().map(Bytes::len).sum();
                    if self.lease.resize((self.taken + size).saturating_sub(SMALL_ANSWER_BYTES)) {
                        return Ok(Some(batches));
                    }
                    size
                }
            };
            if !is_first {
                return Ok(None);
            }
            self.lease.resize(0);
            match timeout_at(self.deadline, memory.take(size.saturating_sub(SMALL_ANSWER_BYTES))).await {
                Ok(lease) if Instant::now() < self.deadline => self.lease = lease,
                _ => return Ok(None),
            }
        }
    }
}

async fn read(broker: &Broker, source: &Source, wanted: Wanted) -> Answer<Read> {
    let is_own = |name: &str| name == source.log.name();
    let has_no_copy =
        || broker.node.status().logs.iter().any(|it| is_own(&it.name) && it.health == Health::Damaged);
    match with_timeout(past_gaps(broker, source, wanted)).await {
        Err(Refusal { code: codes::STORAGE_ERROR | codes::REQUEST_TIMED_OUT, .. }) if has_no_copy() => {
            Err(corrupt())
        }
        read => read,
    }
}

/// Reads on after the records that a repair has given up.
async fn past_gaps(broker: &Broker, source: &Source, mut wanted: Wanted) -> Answer<Read> {
    while wanted.offset < wanted.end {
        let read = match source.is_read_committed {
            true => Box::pin(source.log.read_stable(wanted)).await,
            false => source.log.read_stored(wanted).await.map(|parts| Stable {
                parts,
                aborted: Vec::new(),
                next: wanted.end,
            }),
        };
        match read {
            Ok(Stable { parts, next, .. }) if parts.is_empty() => wanted.offset = next,
            Err(Error::Lost { offsets }) => wanted.offset = offsets.end.min(wanted.end),
            Err(Error::TooLarge { bytes, .. }) => return Ok(Read::TooLarge(bytes)),
            Err(Error::Io { source, .. }) if source.kind() == ErrorKind::InvalidData => return Err(corrupt()),
            read => {
                let Stable { parts, aborted, .. } = read?;
                let (chunks, next) = fetched::encode(parts, |term| broker.epoch(term));
                return Ok(Read::Batches(Batches { chunks, aborted, next }));
            }
        }
    }
    let epoch = broker.epoch(source.log.term_at(wanted.offset - 1).await?);
    let chunks = vec![fetched::gap(source.next..wanted.offset, epoch)];
    Ok(Read::Batches(Batches { chunks, aborted: Vec::new(), next: wanted.offset }))
}

/// Clients pass this code on to the program. After `STORAGE_ERROR`, they try again in silence.
fn corrupt() -> Refusal {
    Refusal::new(codes::CORRUPT_MESSAGE, "")
}
