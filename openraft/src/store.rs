//! The store that users hold. The modules `v0_*` give its calls openraft's names.
//!
//! Invariant: only opening and dropping block on the disk.

use std::collections::BTreeMap;
use std::marker::PhantomData;
use std::ops::Range;
use std::path::Path;
use std::sync::Arc;
use std::{fmt, io};

use serde::Serialize;
use serde::de::DeserializeOwned;
use stonelog::Options;

use crate::encoding::{Encoding, MessagePack};
use crate::read::{self, Cursor};
use crate::shared::{Batch, Shared};

/// What [`LogStore::check_request`] allows for the log id, which a request does not have yet.
const LOG_ID_BYTES: usize = 512;

/// openraft's `RaftLogStorage`, and its `RaftLogReader`, for the type configuration `C` and the
/// [`Encoding`] `E`.
///
/// Clones use the same store. While openraft has one, use the others only to check requests, and to
/// read entries and the vote.
///
/// Dropping the last clone closes the store, and blocks until that is done. To avoid that, or to see
/// an error, call [`LogStore::close`] first.
pub struct LogStore<C, E = MessagePack> {
    pub(crate) shared: Arc<Shared<E>>,
    cursor: Option<Cursor>,
    config: PhantomData<fn() -> C>,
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
    /// holds something else. `Unsupported` if a newer version wrote it. `InvalidInput` if it has another
    /// encoding. These change no file. Other errors are those of [`Options::open`], such as
    /// `StorageFull`.
    pub fn open_with(directory: impl AsRef<Path>, options: Options) -> io::Result<LogStore<C>> {
        LogStore::open_with_encoding(directory, options, MessagePack)
    }
}

impl<C, E: Encoding> LogStore<C, E> {
    /// Like [`LogStore::open_with`], with your own [`Encoding`]. A store keeps the encoding with which
    /// it was created.
    ///
    /// # Errors
    /// See [`LogStore::open_with`].
    pub fn open_with_encoding(
        directory: impl AsRef<Path>,
        options: Options,
        encoding: E,
    ) -> io::Result<LogStore<C, E>> {
        let shared = Shared::open(directory.as_ref(), options, encoding)?;
        Ok(LogStore { shared: Arc::new(shared), cursor: None, config: PhantomData })
    }

    /// Checks that the store would accept an entry with `request`, and stores nothing. Call it on a
    /// clone before `Raft::client_write`, because openraft stops the node if the store refuses an entry.
    ///
    /// The check encodes and decodes the request. It allows 512 bytes for the entry's log id. If you
    /// have your own type of entry, pass a whole entry.
    ///
    /// # Errors
    /// `InvalidInput` if the request cannot be encoded, cannot be decoded again, would come back as
    /// another value, or does not fit into `max_record_bytes`.
    pub fn check_request<T: Serialize + DeserializeOwned>(&self, request: &T) -> io::Result<()> {
        // An encoding can limit the depth of a value, so nest the request as an entry does.
        type Nested<T> = BTreeMap<String, BTreeMap<String, T>>;
        let nested = BTreeMap::from([("payload", BTreeMap::from([("Normal", request)]))]);
        self.shared.encode_record::<Nested<T>>("the request", &nested, LOG_ID_BYTES).map(drop)
    }

    /// Saves the committed id, and unlocks the directory. Call it on a clone, after `Raft::shutdown`.
    ///
    /// # Errors
    /// Those of [`Log::close`](stonelog::Log::close).
    pub async fn close(&self) -> io::Result<()> {
        Ok(self.shared.log.start_close()?.await?)
    }

    /// Returns the entries that exist in `wanted`, up to the first that reaches `most_bytes`.
    pub(crate) async fn read<T: DeserializeOwned>(
        &mut self,
        wanted: Range<u64>,
        most_bytes: usize,
    ) -> io::Result<Vec<T>> {
        read::entries(&self.shared, &mut self.cursor, wanted, most_bytes).await
    }

    pub(crate) async fn last_entry<T: DeserializeOwned>(&mut self) -> io::Result<Option<T>> {
        let end = self.shared.check()?.end;
        Ok(self.read(end.saturating_sub(1)..end, usize::MAX).await?.pop())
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

impl<C, E> Clone for LogStore<C, E> {
    fn clone(&self) -> LogStore<C, E> {
        LogStore { shared: self.shared.clone(), cursor: None, config: PhantomData }
    }
}

impl<C, E> fmt::Debug for LogStore<C, E> {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.debug_struct("LogStore").field("directory", &self.shared.directory).finish_non_exhaustive()
    }
}
