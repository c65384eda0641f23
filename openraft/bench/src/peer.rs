//! A store on the crate `raft-log`, as fast as we can make it.
//!
//! It encodes without the names of fields, keeps decoded entries in its cache, and saves no committed
//! id. Invariant: it syncs before it confirms an entry or a vote.

use std::fmt::Debug;
use std::io;
use std::ops::{Bound, RangeBounds};
use std::path::Path;
use std::sync::{Arc, RwLock};
use std::time::Duration;

use openraft::LogIdOptionExt;
use openraft::storage::{IOFlushed, LogState, RaftLogReader, RaftLogStorage};
use openraft::type_config::TypeConfigExt;
use openraft::type_config::alias::{LogIdOf, PayloadOf, VoteOf};
use raft_log::api::raft_log_writer::RaftLogWriter;
use raft_log::{Config, RaftLog, codeq};
use serde::Serialize;
use serde::de::DeserializeOwned;

use crate::node::{Entry, Types, VALUE_BYTES};

#[derive(Debug, Clone, Copy)]
pub enum Setting {
    /// How long it waits for more entries before a sync. Its cache holds all entries of a run.
    Wait(Duration),
    /// Old entries are only in its files, as in a log that is larger than the cache.
    SmallCache,
}

#[derive(Debug, Clone, PartialEq, Eq, PartialOrd, Ord)]
struct Packed<T>(T);

impl<T: Serialize> codeq::Encode for Packed<T> {
    fn encode<W: io::Write>(&self, mut writer: W) -> io::Result<usize> {
        let bytes = rmp_serde::to_vec(&self.0).map_err(io::Error::other)?;
        writer.write_all(&bytes).map(|()| bytes.len())
    }
}

impl<T: DeserializeOwned> codeq::Decode for Packed<T> {
    fn decode<R: io::Read>(reader: R) -> io::Result<Packed<T>> {
        rmp_serde::from_read(reader).map(Packed).map_err(io::Error::other)
    }
}

struct Flushed(IOFlushed<Types>);

impl raft_log::Callback for Flushed {
    fn send(self, result: io::Result<()>) {
        self.0.io_completed(result);
    }
}

#[derive(Debug, Clone, Default, PartialEq, Eq)]
struct Stored;

impl raft_log::Types for Stored {
    type LogId = Packed<LogIdOf<Types>>;
    type LogPayload = Packed<PayloadOf<Types>>;
    type Vote = Packed<VoteOf<Types>>;
    type Callback = Flushed;
    type UserData = Packed<()>;

    fn log_index(id: &Self::LogId) -> u64 {
        id.0.index
    }

    fn payload_size(_: &Self::LogPayload) -> u64 {
        VALUE_BYTES as u64
    }
}

#[derive(Clone)]
pub struct Peer(Arc<RwLock<RaftLog<Stored>>>);

impl Peer {
    pub fn open(directory: &Path, setting: Setting) -> io::Result<Peer> {
        let mut config = Config::new(directory.display());
        match setting {
            Setting::Wait(wait) => {
                config.wal.flush_batch_wait = Some(wait);
                config.log_cache_max_items = Some(usize::MAX);
            }
            Setting::SmallCache => {
                config.wal.chunk_max_records = Some(10_000);
                config.log_cache_max_items = Some(1000);
            }
        }
        Ok(Peer(Arc::new(RwLock::new(RaftLog::open(Arc::new(config))?))))
    }

    async fn sync(&self) -> io::Result<()> {
        let (sender, synced) = Types::oneshot();
        self.0.write().unwrap().flush(true, Some(Flushed(IOFlushed::signal(sender))))?;
        synced.await.map_err(io::Error::other)?
    }
}

impl RaftLogReader<Types> for Peer {
    async fn try_get_log_entries<R>(&mut self, range: R) -> io::Result<Vec<Entry>>
    where
        R: RangeBounds<u64> + Clone + Debug + Send,
    {
        let start = match range.start_bound() {
            Bound::Included(start) => *start,
            Bound::Excluded(start) => start + 1,
            Bound::Unbounded => 0,
        };
        let end = match range.end_bound() {
            Bound::Included(end) => end + 1,
            Bound::Excluded(end) => *end,
            Bound::Unbounded => u64::MAX,
        };
        let log = self.0.read().unwrap();
        log.read(start, end)
            .map(|read| read.map(|(id, data)| Entry { log_id: id.0, payload: data.0 }))
            .collect()
    }

    async fn read_vote(&mut self) -> io::Result<Option<VoteOf<Types>>> {
        Ok(self.0.read().unwrap().log_state().vote().map(|vote| vote.0))
    }
}

impl RaftLogStorage<Types> for Peer {
    type LogReader = Peer;

    async fn get_log_state(&mut self) -> io::Result<LogState<Types>> {
        let log = self.0.read().unwrap();
        let state = log.log_state();
        Ok(LogState {
            last_purged_log_id: state.purged().map(|id| id.0),
            last_log_id: state.last().map(|id| id.0),
        })
    }

    async fn get_log_reader(&mut self) -> Peer {
        self.clone()
    }

    async fn save_vote(&mut self, vote: &VoteOf<Types>) -> io::Result<()> {
        self.0.write().unwrap().save_vote(Packed(*vote))?;
        self.sync().await
    }

    async fn append<I>(&mut self, entries: I, callback: IOFlushed<Types>) -> io::Result<()>
    where
        I: IntoIterator<Item = Entry> + Send,
    {
        let mut log = self.0.write().unwrap();
        log.append(entries.into_iter().map(|entry| (Packed(entry.log_id), Packed(entry.payload))))?;
        log.flush(true, Some(Flushed(callback)))
    }

    async fn truncate_after(&mut self, last: Option<LogIdOf<Types>>) -> io::Result<()> {
        self.0.write().unwrap().truncate(last.next_index())?;
        self.sync().await
    }

    async fn purge(&mut self, id: LogIdOf<Types>) -> io::Result<()> {
        self.0.write().unwrap().purge(Packed(id))?;
        self.sync().await
    }
}
