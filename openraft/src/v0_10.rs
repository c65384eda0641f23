//! The traits of openraft 0.10. Invariant: this module only translates, and decides nothing.

use std::fmt::Debug;
use std::io;
use std::ops::RangeBounds;

use openraft::entry::RaftEntry;
use openraft::storage::{IOFlushed, LogState, RaftLogReader, RaftLogStorage};
use openraft::type_config::alias::{LogIdOf, VoteOf};
use openraft::{LogIdOptionExt, OptionalSend, RaftTypeConfig};

use crate::encoding::Encoding;
use crate::format::{PURGED, VOTE};
use crate::read::{MESSAGE_BYTES, bounds};
use crate::store::LogStore;

impl<C: RaftTypeConfig, E: Encoding> RaftLogReader<C> for LogStore<C, E> {
    async fn try_get_log_entries<R>(&mut self, range: R) -> io::Result<Vec<C::Entry>>
    where
        R: RangeBounds<u64> + Clone + Debug + OptionalSend,
    {
        self.read(bounds(&range), usize::MAX).await
    }

    async fn limited_get_log_entries(&mut self, start: u64, end: u64) -> io::Result<Vec<C::Entry>> {
        self.read(start..end, MESSAGE_BYTES).await
    }

    async fn read_vote(&mut self) -> io::Result<Option<VoteOf<C>>> {
        self.shared.value(VOTE)
    }
}

// The bound can fail only with openraft's feature `single-threaded`.
impl<C: RaftTypeConfig, E: Encoding> RaftLogStorage<C> for LogStore<C, E>
where
    IOFlushed<C>: Send,
{
    type LogReader = LogStore<C, E>;

    async fn get_log_state(&mut self) -> io::Result<LogState<C>> {
        let last_purged_log_id = self.shared.value(PURGED)?;
        let last = self.last_entry::<C::Entry>().await?;
        let last_log_id = last.map(|entry| entry.log_id()).or_else(|| last_purged_log_id.clone());
        Ok(LogState { last_purged_log_id, last_log_id })
    }

    async fn get_log_reader(&mut self) -> LogStore<C, E> {
        self.clone()
    }

    async fn save_vote(&mut self, vote: &VoteOf<C>) -> io::Result<()> {
        self.shared.save_vote(vote).await
    }

    async fn save_committed(&mut self, committed: Option<LogIdOf<C>>) -> io::Result<()> {
        self.shared.save_committed(&committed)
    }

    async fn read_committed(&mut self) -> io::Result<Option<LogIdOf<C>>> {
        self.shared.committed(|id: &LogIdOf<C>| id.index)
    }

    async fn append<I>(&mut self, entries: I, callback: IOFlushed<C>) -> io::Result<()>
    where
        I: IntoIterator<Item = C::Entry> + OptionalSend,
        I::IntoIter: OptionalSend,
    {
        let batch = self.shared.batch(entries, |entry| entry.index());
        self.append_batch(batch, move |synced| callback.io_completed(synced)).await
    }

    async fn truncate_after(&mut self, last: Option<LogIdOf<C>>) -> io::Result<()> {
        self.shared.truncate(last.next_index()).await
    }

    async fn purge(&mut self, id: LogIdOf<C>) -> io::Result<()> {
        self.shared.purge(id.index, &id).await
    }
}
