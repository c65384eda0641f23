//! The store, and each call that changes it. The modules `v0_*` give these calls openraft's names.
//!
//! Invariants: entry n is the record at offset n. Only opening and dropping block on the disk. A
//! removal reaches the [`Tail`] before the log, and an append after it, so the log has all that the
//! tail lists.

use std::marker::PhantomData;
use std::ops::Range;
use std::path::{Path, PathBuf};
use std::sync::{Arc, Mutex, MutexGuard, PoisonError};
use std::{fmt, io};

use serde::Serialize;
use serde::de::DeserializeOwned;
use stonelog::{Change, Follower, Log, Options, Ticket};

use crate::format::{self, COMMITTED, MARKER, Marker, PURGED, VOTE};
use crate::tail::{Encoded, Tail};
use crate::{errors, open};

/// openraft's `RaftLogStorage`, and its `RaftLogReader`, for the type configuration `C`.
///
/// Clones use the same store. While openraft has one, use the others only to read entries and the vote.
///
/// Dropping the last clone closes the store, and blocks until that is done. To avoid that, or to see
/// an error, call [`LogStore::close`] first.
pub struct LogStore<C> {
    pub(crate) shared: Arc<Shared>,
    /// Where the last read from the disk ended, and the tail's `removals` at that time.
    pub(crate) cursor: Option<(Follower, u64)>,
    config: PhantomData<fn() -> C>,
}

pub(crate) struct Shared {
    pub(crate) log: Log,
    pub(crate) directory: PathBuf,
    tail: Mutex<Tail>,
    /// The log shows a lazy value only when it is durable.
    committed: Mutex<Option<Vec<u8>>>,
}

/// Encoded entries with consecutive indexes.
pub(crate) struct Batch {
    first: u64,
    entries: Vec<Encoded>,
}

impl<C> LogStore<C> {
    /// Opens the store in `directory`, or creates it if the directory is missing or empty. This call
    /// blocks while it recovers from a crash.
    ///
    /// # Errors
    /// See [`LogStore::open_with`].
    pub fn open(directory: impl AsRef<Path>) -> io::Result<LogStore<C>> {
        LogStore::open_with(directory, Options::new())
    }

    /// Like [`LogStore::open`], with options such as a shared `journal`, or a simulated `disk`. Once
    /// the store exists, pass `create_if_missing(false)`: a wrong path is then an error, and not a
    /// node without its vote.
    ///
    /// The store overrides the options that Raft depends on: `durability`, `write_through`,
    /// `retention`, `auto_repair`, `on_damage`, `readers_see_appended`, `verify_reads` and
    /// `first_offset`.
    ///
    /// # Errors
    /// `InvalidData` if the store is damaged, has lost data or was repaired, or if the directory
    /// holds something else. `Unsupported` if a newer version wrote it. These change no file. Other
    /// errors are those of [`Options::open`], such as `StorageFull`.
    pub fn open_with(directory: impl AsRef<Path>, options: Options) -> io::Result<LogStore<C>> {
        let directory = directory.as_ref().to_path_buf();
        let log = open::open(&directory, options)?;
        let tail = Mutex::new(Tail::new(log.offsets()));
        let committed = Mutex::new(log.meta(COMMITTED)?);
        let shared = Arc::new(Shared { log, directory, tail, committed });
        Ok(LogStore { shared, cursor: None, config: PhantomData })
    }

    /// Saves the committed id, and unlocks the directory. Call it on a clone, after `Raft::shutdown`.
    ///
    /// # Errors
    /// Those of [`Log::close`].
    pub async fn close(&self) -> io::Result<()> {
        Ok(self.shared.log.start_close()?.await?)
    }

    /// Returns when the entries are readable. `done` runs once: after their sync, or with the error.
    pub(crate) async fn append_batch(
        &mut self,
        batch: io::Result<Batch>,
        done: impl FnOnce(io::Result<()>) + Send + 'static,
    ) -> io::Result<()> {
        // An old cursor would keep a purged file open.
        self.cursor = None;
        match async { self.shared.submit(batch?).await }.await {
            Ok(ticket) => {
                ticket.on_done(move |synced| done(synced.map(drop).map_err(io::Error::from)));
                Ok(())
            }
            Err(error) => {
                done(Err(io::Error::new(error.kind(), error.to_string())));
                Err(error)
            }
        }
    }
}

impl Shared {
    pub(crate) fn tail(&self) -> MutexGuard<'_, Tail> {
        self.tail.lock().unwrap_or_else(PoisonError::into_inner)
    }

    pub(crate) fn failed(&self, error: stonelog::Error) -> io::Error {
        errors::of_log(&self.directory, error)
    }

    pub(crate) fn batch<E: Serialize>(
        &self,
        entries: impl IntoIterator<Item = E>,
        index_of: impl Fn(&E) -> u64,
    ) -> io::Result<Batch> {
        let indexes = self.tail().indexes();
        // A snapshot has replaced these entries. The suite of 0.9 appends one.
        let is_purged = |entry: &E| index_of(entry) < indexes.start && self.has_purged();
        let mut entries = entries.into_iter().skip_while(is_purged).peekable();
        let first = entries.peek().map_or(indexes.end, &index_of);
        let mut batch = Batch { first, entries: Vec::new() };
        for entry in entries {
            let index = index_of(&entry);
            let expected = first.saturating_add(batch.entries.len() as u64);
            if index != expected {
                return Err(self.misplaced(index, expected));
            }
            batch.entries.push(self.encode(format_args!("entry {index}"), &entry)?.into());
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

    async fn submit(&self, Batch { first, entries }: Batch) -> io::Result<Ticket> {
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

    pub(crate) async fn save_vote(&self, vote: &impl Serialize) -> io::Result<()> {
        let change = Change::values().put(VOTE, self.encode("the vote", vote)?);
        self.change(change).await
    }

    /// Does not wait. The id becomes durable with the next vote, truncation, purge or close.
    pub(crate) fn save_committed(&self, id: &impl Serialize) -> io::Result<()> {
        let id = self.encode("the committed id", id)?;
        // A lost id only lags, and the change that would have stored it reports the error.
        drop(self.log.start(Change::values().put(COMMITTED, id.clone()).lazy())?);
        *self.committed.lock().unwrap_or_else(PoisonError::into_inner) = Some(id);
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
    pub(crate) async fn purge(&self, index: u64, id: &impl Serialize) -> io::Result<()> {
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
        self.change(change.put(MARKER, Marker::encode(kept.start))).await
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
        let saved = self.committed.lock().unwrap_or_else(PoisonError::into_inner).clone();
        let Some(saved) = saved else { return Ok(None) };
        let id: Option<T> = self.decode(format_args!("`{COMMITTED}`"), &saved)?;
        Ok(id.filter(|id| index_of(id) < self.tail().indexes().end))
    }

    fn encode(&self, what: impl fmt::Display, value: &impl Serialize) -> io::Result<Vec<u8>> {
        format::encode(value).map_err(|cause| errors::unencodable(&self.directory, what, cause))
    }

    pub(crate) fn decode<T: DeserializeOwned>(&self, what: impl fmt::Display, bytes: &[u8]) -> io::Result<T> {
        format::decode(bytes).map_err(|cause| errors::undecodable(&self.directory, what, cause))
    }
}

impl<C> Clone for LogStore<C> {
    fn clone(&self) -> LogStore<C> {
        LogStore { shared: self.shared.clone(), cursor: None, config: PhantomData }
    }
}

impl<C> fmt::Debug for LogStore<C> {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.debug_struct("LogStore").field("directory", &self.shared.directory).finish_non_exhaustive()
    }
}
