//! The traits of openraft 0.9. Invariant: this module only translates, except in `read_vote`.

use std::fmt::Debug;
use std::io;
use std::ops::RangeBounds;

use openraft_0_9::storage::{LogFlushed, LogState, RaftLogReader, RaftLogStorage};
use openraft_0_9::{
    ErrorSubject, ErrorVerb, LogId, NodeId, OptionalSend, RaftLogId, RaftTypeConfig, StorageError, Vote,
};

use crate::encoding::Encoding;
use crate::format::{PURGED, VOTE};
use crate::read::{MESSAGE_BYTES, bounds};
use crate::store::LogStore;

type Result<T, C> = std::result::Result<T, StorageError<<C as RaftTypeConfig>::NodeId>>;

fn reading<N: NodeId>(subject: ErrorSubject<N>) -> impl FnOnce(io::Error) -> StorageError<N> {
    |error| StorageError::from_io_error(subject, ErrorVerb::Read, error)
}

fn writing<N: NodeId>(subject: ErrorSubject<N>) -> impl FnOnce(io::Error) -> StorageError<N> {
    |error| StorageError::from_io_error(subject, ErrorVerb::Write, error)
}

impl<C: RaftTypeConfig, E: Encoding> RaftLogReader<C> for LogStore<C, E> {
    async fn try_get_log_entries<R>(&mut self, range: R) -> Result<Vec<C::Entry>, C>
    where
        R: RangeBounds<u64> + Clone + Debug + OptionalSend,
    {
        self.read(bounds(&range), usize::MAX).await.map_err(reading(ErrorSubject::Logs))
    }

    async fn limited_get_log_entries(&mut self, start: u64, end: u64) -> Result<Vec<C::Entry>, C> {
        self.read(start..end, MESSAGE_BYTES).await.map_err(reading(ErrorSubject::Logs))
    }
}

// The bound can fail only with openraft's feature `singlethreaded`.
impl<C: RaftTypeConfig, E: Encoding> RaftLogStorage<C> for LogStore<C, E>
where
    LogFlushed<C>: Send,
{
    type LogReader = LogStore<C, E>;

    async fn get_log_state(&mut self) -> Result<LogState<C>, C> {
        let last_purged_log_id = self.shared.value(PURGED).map_err(reading(ErrorSubject::Logs))?;
        let last = self.last_entry::<C::Entry>().await.map_err(reading(ErrorSubject::Logs))?;
        let last_log_id = last.map(|entry| entry.get_log_id().clone()).or_else(|| last_purged_log_id.clone());
        Ok(LogState { last_purged_log_id, last_log_id })
    }

    async fn get_log_reader(&mut self) -> LogStore<C, E> {
        self.clone()
    }

    async fn save_vote(&mut self, vote: &Vote<C::NodeId>) -> Result<(), C> {
        self.shared.save_vote(vote).await.map_err(writing(ErrorSubject::Vote))
    }

    /// In 0.9, a node with its own committed vote resumes as the leader, and serves reads from the stored
    /// committed id. If that id may lag, the vote is reported as not committed, which forces an election.
    /// 0.10 does the same by itself.
    async fn read_vote(&mut self) -> Result<Option<Vote<C::NodeId>>, C> {
        // In this order, a vote that openraft saves meanwhile cannot make the old one look safe.
        let may_lag = self.shared.committed_may_lag(|id: &LogId<C::NodeId>| id.index);
        let may_lag = may_lag.map_err(reading(ErrorSubject::Vote))?;
        let vote = self.shared.value::<Vote<C::NodeId>>(VOTE).map_err(reading(ErrorSubject::Vote))?;
        Ok(vote.map(|vote| Vote { committed: vote.committed && !may_lag, ..vote }))
    }

    async fn save_committed(&mut self, committed: Option<LogId<C::NodeId>>) -> Result<(), C> {
        self.shared.save_committed(&committed).map_err(writing(ErrorSubject::Store))
    }

    async fn read_committed(&mut self) -> Result<Option<LogId<C::NodeId>>, C> {
        self.shared.committed(|id: &LogId<C::NodeId>| id.index).map_err(reading(ErrorSubject::Store))
    }

    async fn append<I>(&mut self, entries: I, callback: LogFlushed<C>) -> Result<(), C>
    where
        I: IntoIterator<Item = C::Entry> + OptionalSend,
        I::IntoIter: OptionalSend,
    {
        let batch = self.shared.batch(entries, |entry| entry.get_log_id().index);
        let appended = self.append_batch(batch, move |synced| callback.log_io_completed(synced)).await;
        appended.map_err(writing(ErrorSubject::Logs))
    }

    async fn truncate(&mut self, first: LogId<C::NodeId>) -> Result<(), C> {
        self.shared.truncate(first.index).await.map_err(writing(ErrorSubject::Logs))
    }

    async fn purge(&mut self, id: LogId<C::NodeId>) -> Result<(), C> {
        self.shared.purge(id.index, &id).await.map_err(writing(ErrorSubject::Logs))
    }
}
