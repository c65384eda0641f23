//! What all clones of a store share, and each call that changes it.
//!
//! Invariants: entry n is the record at offset n. A removal reaches the [`Tail`] before the log, and
//! an append after it, so the log has all that the tail lists.

use std::ops::Range;
use std::path::{Path, PathBuf};
use std::sync::{Mutex, MutexGuard, PoisonError};
use std::{fmt, io};

use serde::Serialize;
use serde::de::DeserializeOwned;
use stonelog::internals::LogInternals;
use stonelog::{Change, Log, Options, Ticket};

use crate::encoding::Encoding;
use crate::format::{COMMITTED, MARKER, Marker, PROOF, PURGED, VOTE};
use crate::tail::{Encoded, Tail};
use crate::{errors, fingerprint, open};

pub(crate) struct Shared<E> {
    pub(crate) log: Log,
    pub(crate) directory: PathBuf,
    encoding: E,
    tail: Mutex<Tail>,
    /// The log shows a lazy value only when it is durable.
    committed: Mutex<Option<Vec<u8>>>,
    /// `None` once a vote has replaced the one that the opening found.
    #[cfg(feature = "v0_9")]
    opening: Mutex<Option<Opening>>,
}

/// What the opening found beside the vote.
#[cfg(feature = "v0_9")]
#[derive(Clone)]
struct Opening {
    committed: Option<Vec<u8>>,
    end: u64,
}

/// Encoded entries with consecutive indexes.
pub(crate) struct Batch {
    first: u64,
    entries: Vec<Encoded>,
}

impl<E: Encoding> Shared<E> {
    pub(crate) fn open(directory: &Path, options: Options, encoding: E) -> io::Result<Shared<E>> {
        let log = open::open(directory, options, E::NAME)?;
        let committed = log.meta(COMMITTED)?;
        Ok(Shared {
            #[cfg(feature = "v0_9")]
            opening: Mutex::new(Some(Opening { committed: committed.clone(), end: log.offsets().end })),
            committed: Mutex::new(committed),
            tail: Mutex::new(Tail::new(log.offsets())),
            log,
            directory: directory.to_path_buf(),
            encoding,
        })
    }

    pub(crate) fn tail(&self) -> MutexGuard<'_, Tail> {
        lock(&self.tail)
    }

    pub(crate) fn failed(&self, error: stonelog::Error) -> io::Error {
        errors::of_log(&self.directory, error)
    }

    pub(crate) fn batch<T: Serialize + DeserializeOwned>(
        &self,
        entries: impl IntoIterator<Item = T>,
        index_of: impl Fn(&T) -> u64,
    ) -> io::Result<Batch> {
        let indexes = self.tail().indexes();
        // A snapshot has replaced these entries. The suite of 0.9 appends one.
        let is_purged = |entry: &T| index_of(entry) < indexes.start && self.has_purged();
        let mut entries = entries.into_iter().skip_while(is_purged).peekable();
        let first = entries.peek().map_or(indexes.end, &index_of);
        let mut batch = Batch { first, entries: Vec::new() };
        for entry in entries {
            let index = index_of(&entry);
            let expected = first.saturating_add(batch.entries.len() as u64);
            if index != expected {
                return Err(self.misplaced(index, expected));
            }
            batch.entries.push(self.encode_record::<T>(format_args!("entry {index}"), &entry, 0)?.into());
        }
        Ok(batch)
    }

    fn has_purged(&self) -> bool {
        // `meta` fails only in a forked child, where each change fails too.
        self.log.meta(PURGED).is_ok_and(|id| id.is_some())
    }

    fn misplaced(&self, index: u64, expected: u64) -> io::Error {
        errors::gap(&self.directory, format!("entry {index} in the place of entry {expected}"))
    }

    pub(crate) async fn submit(&self, Batch { first, entries }: Batch) -> io::Result<Ticket> {
        let indexes = self.tail().indexes();
        if first != indexes.end {
            // Only the very first entry can have any index.
            if !indexes.is_empty() || self.has_purged() {
                return Err(self.misplaced(first, indexes.end));
            }
            self.remove(first..first, Change::reset_to(first)).await?;
        }
        let ticket = self.log.submit_at(first, &entries).await.map_err(|error| self.failed(error))?;
        let mut tail = self.tail();
        tail.extend(entries);
        tail.evict(self.log.durable_end());
        Ok(ticket)
    }

    pub(crate) async fn save_vote(&self, vote: &(impl Serialize + DeserializeOwned)) -> io::Result<()> {
        let change = Change::values().put(VOTE, self.encode("the vote", vote)?);
        self.change(change).await?;
        #[cfg(feature = "v0_9")]
        lock(&self.opening).take();
        // Damage in the last edit of the MANIFEST looks like a torn write, and would bring back the
        // previous vote. Any later edit proves that this vote was durable.
        self.change(Change::values().remove(PROOF)).await
    }

    /// Whether the vote is still the one that the opening found, and that opening found entries
    /// beyond the committed id. A crash can lose that id, so these entries may be committed too.
    #[cfg(feature = "v0_9")]
    pub(crate) fn committed_may_lag<T: DeserializeOwned>(&self, index_of: fn(&T) -> u64) -> io::Result<bool> {
        let Some(Opening { committed, end }) = lock(&self.opening).clone() else { return Ok(false) };
        let id = self.decode_committed(committed)?;
        Ok(id.as_ref().map(index_of) != end.checked_sub(1))
    }

    /// Does not wait. The id becomes durable with the next vote, truncation, purge or close.
    pub(crate) fn save_committed(&self, id: &(impl Serialize + DeserializeOwned)) -> io::Result<()> {
        let id = self.encode("the committed id", id)?;
        // A lost id only lags, and the change that would have stored it reports the error.
        drop(self.log.start(Change::values().put(COMMITTED, id.clone()).lazy())?);
        *lock(&self.committed) = Some(id);
        Ok(())
    }

    /// Removes the entry `index`, and all later ones.
    pub(crate) async fn truncate(&self, index: u64) -> io::Result<()> {
        let indexes = self.tail().indexes();
        let end = index.max(indexes.start);
        if end >= indexes.end {
            return self.check().map(drop);
        }
        self.remove(indexes.start..end, Change::truncate_back(end)).await
    }

    /// Removes the entry `index`, whose id is `id`, and all earlier ones.
    pub(crate) async fn purge(&self, index: u64, id: &(impl Serialize + DeserializeOwned)) -> io::Result<()> {
        let indexes = self.tail().indexes();
        let start = index.saturating_add(1);
        if start <= indexes.start && self.has_purged() {
            return self.check().map(drop);
        }
        let id = self.encode("the purged id", id)?;
        if indexes.is_empty() || start > indexes.end {
            return self.remove(start..start, Change::reset_to(start).put(PURGED, id)).await;
        }
        if start < indexes.start {
            let what = format!("a purge up to entry {index}, since it begins at entry {}", indexes.start);
            return Err(errors::gap(&self.directory, what));
        }
        self.remove(start..indexes.end, Change::truncate_front(start).put(PURGED, id)).await
    }

    /// Applies `change`, which leaves the entries `kept`.
    async fn remove(&self, kept: Range<u64>, change: Change) -> io::Result<()> {
        self.check()?;
        self.tail().keep(kept.clone());
        self.change(change.put(MARKER, Marker::encode(kept.start, E::NAME))).await
    }

    async fn change(&self, change: Change) -> io::Result<()> {
        self.log.start(change)?.await.map_err(|error| self.failed(error))?;
        // openraft takes this success to mean that all earlier entries are durable.
        self.check().map(drop)
    }

    /// Returns the indexes of the entries. Fails if the log has taken back an append, or a removal
    /// has failed.
    pub(crate) fn check(&self) -> io::Result<Range<u64>> {
        let indexes = self.tail().indexes();
        if indexes == self.log.offsets() { Ok(indexes) } else { Err(errors::stopped(&self.directory)) }
    }

    /// Returns a durable named value, from memory.
    pub(crate) fn value<T: DeserializeOwned>(&self, key: &str) -> io::Result<Option<T>> {
        self.log.meta(key)?.map(|bytes| self.decode(format_args!("`{key}`"), &bytes)).transpose()
    }

    /// Returns the committed id, unless its entry has not arrived. openraft could not apply that.
    pub(crate) fn committed<T: DeserializeOwned>(&self, index_of: fn(&T) -> u64) -> io::Result<Option<T>> {
        let saved = lock(&self.committed).clone();
        let id = self.decode_committed(saved)?;
        Ok(id.filter(|id| index_of(id) < self.tail().indexes().end))
    }

    fn decode_committed<T: DeserializeOwned>(&self, saved: Option<Vec<u8>>) -> io::Result<Option<T>> {
        saved.map_or(Ok(None), |saved| self.decode(format_args!("`{COMMITTED}`"), &saved))
    }

    fn encode<T: Serialize + DeserializeOwned>(&self, what: &str, value: &T) -> io::Result<Vec<u8>> {
        let bytes = self.bytes_of(what, value)?;
        self.check_comes_back::<T>(what, value, &bytes)?;
        Ok(bytes)
    }

    /// Returns bytes that read as a `T` like `value`, and that leave `spare_bytes` in a record.
    pub(crate) fn encode_record<T: Serialize + DeserializeOwned>(
        &self,
        what: impl fmt::Display,
        value: &impl Serialize,
        spare_bytes: usize,
    ) -> io::Result<Vec<u8>> {
        let bytes = self.bytes_of(&what, value)?;
        let needed = bytes.len() + spare_bytes;
        let limit = self.log.max_record_bytes() as usize;
        if needed > limit {
            return Err(errors::too_large(&self.directory, what, needed, limit));
        }
        self.check_comes_back::<T>(what, value, &bytes)?;
        Ok(bytes)
    }

    fn bytes_of(&self, what: impl fmt::Display, value: &impl Serialize) -> io::Result<Vec<u8>> {
        self.encoding.encode(value).map_err(|cause| errors::unencodable(&self.directory, what, cause))
    }

    /// A stored value that cannot be read would keep the node from starting again. One that reads as
    /// another value would give the node another state than its peers.
    fn check_comes_back<T: Serialize + DeserializeOwned>(
        &self,
        what: impl fmt::Display,
        value: &impl Serialize,
        bytes: &[u8],
    ) -> io::Result<()> {
        let unreadable =
            |cause: &dyn fmt::Display| errors::unreadable(&self.directory, &what, E::NAME, cause);
        let unencodable = |cause| errors::unencodable(&self.directory, &what, cause);
        let decoded = self.encoding.decode::<T>(bytes).map_err(|cause| unreadable(&cause))?;
        let written = fingerprint::of(value).map_err(unencodable)?;
        let read = fingerprint::of(&decoded).map_err(unencodable)?;
        if read == written { Ok(()) } else { Err(unreadable(&errors::CHANGED)) }
    }

    pub(crate) fn decode<T: DeserializeOwned>(&self, what: impl fmt::Display, bytes: &[u8]) -> io::Result<T> {
        self.encoding.decode(bytes).map_err(|cause| errors::undecodable(&self.directory, what, cause))
    }
}

fn lock<T>(mutex: &Mutex<T>) -> MutexGuard<'_, T> {
    mutex.lock().unwrap_or_else(PoisonError::into_inner)
}
