//! Reads committed records as the log stores them, for a server that passes them on.
//!
//! The caller accounts for the memory of what it gets. Invariant: a result keeps at most twice
//! its own size alive, and a node reads only a few entries from the disk for it at a time.

use std::io;
use std::ops::Range;

use bytes::Bytes;
use futures_util::FutureExt;

use crate::api::log::ReplicatedLog;
use crate::api::reads::bulk;
use crate::api::reads::reading::{missing, refuse_lost};
use crate::api::reads::record::{Part, Record, StoredBatch, each_kept_part, each_part};
use crate::api::reads::terms::term_of;
use crate::api::reads::wanted::Wanted;
use crate::format::codec::Malformed;
use crate::format::entry::Entry;
use crate::replica::compaction::view::View;
use crate::replica::storage::store::Store;
use crate::support::error::{Error, Result};
use crate::support::io::damaged;

/// What [`Stored::Records`] costs beside its records. Kafka's header of a batch fits into it.
const RUN_BYTES: usize = 64;
/// After a part or an entry of this size, the next entry is read only if another such one would fit.
const LARGE_BYTES: usize = 64 << 10;
/// After a smaller entry, the next ones are read together, up to [`PIECE_BYTES`].
const SMALL_BYTES: usize = 8 << 10;
const PIECE_BYTES: usize = 256 << 10;
/// The caller copies a smaller batch.
const COPIED_BYTES: usize = 2 << 10;

/// Records that were written in one term. Compaction leaves gaps between them.
#[derive(Debug)]
pub enum Stored {
    /// A producer's batch. Its base offset and its leader epoch are not set.
    Batch {
        /// The term of its entry.
        term: u64,
        /// The offsets of all its records.
        offsets: Range<u64>,
        /// The whole batch. Below 2 KiB, it may keep its whole entry alive, so copy it.
        bytes: Bytes,
    },
    /// Batches of any terms, with their base offsets and leader epochs.
    Complete {
        /// The batches, one after the other.
        chunks: Vec<Bytes>,
        /// The offset after their last record.
        end: u64,
    },
    /// Other records. They may keep their whole entries alive, so copy them.
    Records {
        /// The term of their entries.
        term: u64,
        /// At least one record.
        records: Vec<Record>,
    },
}

impl Stored {
    /// The offset after its last record.
    pub(super) fn end(&self) -> u64 {
        match self {
            Stored::Batch { offsets, .. } => offsets.end,
            Stored::Complete { end, .. } => *end,
            Stored::Records { records, .. } => records.last().map_or(0, |last| last.offset + 1),
        }
    }
}

impl ReplicatedLog {
    /// Reads at least one batch or record, if there is any below [`Wanted::end`]. Inflates no batch. Only
    /// `stonelogd` calls this.
    ///
    /// # Errors
    /// Returns [`Error::TooLarge`] with the size of the first batch or record, if that does not fit.
    /// For other errors, see [`ReplicatedLog::read`].
    #[doc(hidden)]
    pub async fn read_stored(&self, wanted: Wanted) -> Result<Vec<Stored>> {
        let (group, now) = self.readable().await?;
        let (store, is_kept) = (group.store.clone(), wanted.offset < now.compacted);
        if now.offsets().contains(&wanted.offset) && !is_kept {
            refuse_known(&store, wanted)?;
            if let Some((chunks, end)) = bulk::read(&group, wanted, now.end).await {
                return Ok(vec![Stored::Complete { chunks, end }]);
            }
        }
        if now.offsets().contains(&wanted.offset) && (is_kept || store.recent_with(wanted.offset).is_none()) {
            // The disk goes on reading if the caller leaves, so the turn travels with the work.
            let turn = group.shared.budget.turn_to_read().await;
            let read = group.io.run(move || Ok((read(&store, &now, wanted)?, turn)));
            // After damage, the read waits for another node's copy. It must not keep a turn then.
            if let Ok((read, _turn)) = read.await {
                return read;
            }
        }
        self.read_with(Some(wanted.offset), move |store, now| read(store, now, wanted)).await?
    }

    /// A hint that [`ReplicatedLog::read_stored`] will soon get the same request. It never waits.
    #[doc(hidden)]
    pub fn read_ahead(&self, wanted: Wanted) {
        if let Some(Ok((group, now))) = self.readable().now_or_never()
            && now.offsets().contains(&wanted.offset)
            && wanted.offset >= now.compacted
        {
            bulk::read_ahead(group, wanted, now.end);
        }
    }

    /// Returns when the offsets on this node differ from `known`, or when the log stops here or gets
    /// another leader. The future has no time limit, and keeps no file open. Only `stonelogd` calls this.
    #[doc(hidden)]
    pub fn changed(&self, known: Range<u64>) -> impl Future<Output = ()> + Send + use<> {
        let progress = self.host().logs.running(self.key()).map(|group| group.applied.progress()).ok();
        let leader = progress.as_ref().and_then(|progress| progress.borrow().leader);
        async move {
            let Some(mut progress) = progress else { return };
            let _ =
                progress.wait_for(|now| now.stopped || now.offsets() != known || now.leader != leader).await;
        }
    }
}

/// Fails if an earlier read has shown that nothing fits.
fn refuse_known(store: &Store, wanted: Wanted) -> Result<()> {
    match (store.size_at(wanted.at(wanted.offset)), wanted.first_limit()) {
        (Some(bytes), limit) if bytes > limit => Err(Error::TooLarge { bytes, limit }),
        _ => Ok(()),
    }
}

/// Reads survivors of compaction, or else ordinary entries.
fn read(store: &Store, now: &View, wanted: Wanted) -> io::Result<Result<Vec<Stored>>> {
    let mut taken = Taken::new(wanted);
    let next = now.read(store, wanted.offset, wanted.bytes, |run| {
        let (term, mut outcome) = (run.term, Ok(true));
        let take = |part| {
            outcome = taken.take_part(term, part);
            outcome == Ok(true)
        };
        each_kept_part(run, wanted.offset, take).and(outcome).map_err(damaged)
    })?;
    taken.detach(0);
    match (next, taken.refused.filter(|_| taken.parts.is_empty())) {
        (Some(offset), _) if offset >= wanted.end => Ok(Ok(Vec::new())),
        (Some(offset), _) => gather(store, Wanted { offset, ..wanted }, now.end),
        (None, Some(bytes)) => Ok(Err(Error::TooLarge { bytes, limit: wanted.first_limit() })),
        (None, None) => Ok(Ok(taken.parts)),
    }
}

/// Reads from the entries below the index `end`.
fn gather(store: &Store, wanted: Wanted, end: u64) -> io::Result<Result<Vec<Stored>>> {
    if let Err(error) = refuse_known(store, wanted) {
        return Ok(Err(error));
    }
    let mut entry = store.entry_with(wanted.offset, end)?;
    refuse_lost(store, &entry, wanted.offset, end)?;
    let (mut taken, mut ahead) = (Taken::new(wanted), Vec::new().into_iter());
    loop {
        if entry.first_offset > taken.next {
            return Err(missing(taken.next));
        }
        taken.take_entry(&entry).map_err(damaged)?;
        let index = entry.log_id.index() + 1;
        let following = || {
            if ahead.len() == 0 && entry.bytes() < SMALL_BYTES {
                ahead = store.entries(index..end, PIECE_BYTES.min(wanted.bytes - taken.bytes))?.into_iter();
            }
            ahead.next().filter(|next| next.log_id.index() == index).map_or_else(|| store.entry(index), Ok)
        };
        // If the next entry is damaged or lost, the next read begins there.
        match (index < end && taken.may_take(store, index, &entry)).then(following) {
            // Many more of these may follow. A search gets past them sooner.
            Some(Ok(following)) if following.is_keep() && !taken.parts.is_empty() => break,
            Some(Ok(following)) if !following.is_lost() || following.records() == 0 => entry = following,
            _ => break,
        }
    }
    store.note_landmark(&entry);
    taken.refused.into_iter().for_each(|bytes| store.note_size(wanted.at(taken.next), bytes));
    match (taken.parts.is_empty(), taken.refused) {
        (false, _) => Ok(Ok(taken.parts)),
        (true, Some(bytes)) => Ok(Err(Error::TooLarge { bytes, limit: wanted.first_limit() })),
        (true, None) => Err(missing(wanted.offset)),
    }
}

/// The result of a read so far.
struct Taken {
    wanted: Wanted,
    parts: Vec<Stored>,
    /// The offset after `parts`.
    next: u64,
    bytes: usize,
    /// The size of the last batch or record.
    last: usize,
    /// The size of the batch or record at `next`, if it did not fit.
    refused: Option<usize>,
}

impl Taken {
    fn new(wanted: Wanted) -> Taken {
        Taken { wanted, parts: Vec::new(), next: wanted.offset, bytes: 0, last: 0, refused: None }
    }

    /// Whether the entry at `index` is worth reading.
    fn may_take(&self, store: &Store, index: u64, previous: &Entry) -> bool {
        let guess = || match self.last.max(previous.bytes()) {
            last @ LARGE_BYTES.. if !store.is_in_memory(index) => last,
            _ => 1,
        };
        let size = || store.size_at(self.wanted.at(self.next)).unwrap_or_else(guess);
        self.refused.is_none() && self.next < self.wanted.end && self.bytes + size() <= self.wanted.bytes
    }

    fn take_entry(&mut self, entry: &Entry) -> Result<(), Malformed> {
        let (term, before, mut outcome) = (term_of(entry), (self.parts.len(), self.bytes), Ok(true));
        each_part(entry, self.next, |part| {
            outcome = self.take_part(term, part);
            outcome == Ok(true)
        })?;
        if self.bytes - before.1 < (entry.bytes() - entry.bytes() / 8).saturating_sub(256) {
            self.detach(before.0);
        }
        outcome.map(drop)
    }

    /// Returns whether all of it has fit.
    fn take_part(&mut self, term: u64, part: Part) -> Result<bool, Malformed> {
        match part {
            Part::Record(Record { offset: first, .. })
            | Part::Batch(StoredBatch { offsets: Range { start: first, .. }, .. })
                if first >= self.wanted.end =>
            {
                Ok(false)
            }
            Part::Record(record) => Ok(self.take_record(term, record)),
            Part::Batch(batch) if !self.wanted.knows_zstd && is_zstd(&batch.bytes) => {
                batch.each_record(self.next, |record| self.take_record(term, record))
            }
            Part::Batch(batch) => {
                let fits = self.admit(batch.bytes.len(), batch.offsets.end);
                self.parts.extend(fits.then(|| Stored::Batch {
                    term,
                    offsets: batch.offsets,
                    bytes: batch.bytes,
                }));
                Ok(fits)
            }
        }
    }

    /// Copies the batches after the first `count` parts. A slice keeps its whole entry alive.
    fn detach(&mut self, count: usize) {
        for part in self.parts.iter_mut().skip(count) {
            if let Stored::Batch { bytes, .. } = part
                && bytes.len() >= COPIED_BYTES
            {
                *bytes = Bytes::copy_from_slice(bytes);
            }
        }
    }

    fn take_record(&mut self, term: u64, record: Record) -> bool {
        let is_near = |first: &Record| record.offset - first.offset < i32::MAX as u64;
        let goes_on = matches!(self.parts.last(),
            Some(Stored::Records { term: last, records }) if *last == term && records.first().is_some_and(is_near));
        if !self.admit(record.size() + if goes_on { 0 } else { RUN_BYTES }, record.offset + 1) {
            // A read that begins with this record pays for a run.
            self.refused = Some(record.size() + RUN_BYTES);
            return false;
        }
        match self.parts.last_mut() {
            Some(Stored::Records { records, .. }) if goes_on => records.push(record),
            _ => self.parts.push(Stored::Records { term, records: vec![record] }),
        }
        true
    }

    /// Counts a batch or a record that ends before the offset `next`, if it fits.
    fn admit(&mut self, size: usize, next: u64) -> bool {
        let limit = if self.parts.is_empty() { self.wanted.first_limit() } else { self.wanted.bytes };
        match self.bytes + size <= limit {
            true => (self.bytes, self.last, self.next) = (self.bytes + size, size, next),
            false => self.refused = Some(size),
        }
        self.refused.is_none()
    }
}

/// The lowest three bits of a batch's attributes name its codec.
fn is_zstd(batch: &[u8]) -> bool {
    batch.get(22).is_some_and(|attributes| attributes & 7 == 4)
}
