//! Connects [`Store`] to openraft.
//!
//! Invariant: openraft never gets an error for a damaged entry, because every error is fatal there.
//! A call that needs such an entry waits for the healer. Invariant: the witness knows of an entry
//! before openraft learns that the entry is durable.

use std::fmt::Debug;
use std::io;
use std::ops::{Bound, Range, RangeBounds, RangeInclusive};
use std::sync::Arc;

use futures_util::{Stream, StreamExt, stream};
use openraft::storage::{IOFlushed, LogState, RaftLogReader, RaftLogStorage};

use crate::format::entry::Entry;
use crate::format::ids::{LogId, Vote};
use crate::format::types::Types;
use crate::replica::storage::store::Store;
use crate::support::io::{Io, damaged, is_damage};
use crate::support::rules::{Rule, broken};
use crate::support::runtime::older_level;

/// To send entries to a follower, the leader reads them in chunks of about this many bytes.
pub(crate) const PIECE_BYTES: usize = 1 << 20;

/// Whether a release with this format level can read the entry.
fn fits(entry: &Entry, level: u32) -> bool {
    let openraft::EntryPayload::Normal(payload) = &entry.payload else { return true };
    payload.operations().is_ok_and(|all| all.iter().all(|operation| operation.level() <= level))
}

impl Store {
    /// Runs blocking work. If the work meets a damaged entry, repeats it until the healer has a
    /// copy.
    pub(crate) async fn patiently<T, W>(self: &Arc<Self>, work: W) -> io::Result<T>
    where
        T: Send + 'static,
        W: Fn(&Store) -> io::Result<T> + Clone + Send + 'static,
    {
        self.until(work, || true).await
    }

    /// Like [`Store::patiently`], but gives up when `may_wait` returns `false`.
    pub(crate) async fn until<T, W>(self: &Arc<Self>, work: W, may_wait: impl Fn() -> bool) -> io::Result<T>
    where
        T: Send + 'static,
        W: Fn(&Store) -> io::Result<T> + Clone + Send + 'static,
    {
        loop {
            let (store, work) = (self.clone(), work.clone());
            match self.io.run(move || work(&store)).await {
                Err(error) if is_damage(&error) && may_wait() && self.holes.changed().await => {}
                done => return done,
            }
        }
    }

    /// Reads the first entries of `range`.
    async fn piece(self: &Arc<Self>, range: Range<u64>) -> io::Result<Vec<Entry>> {
        if self.is_in_memory(range.start)
            && let Ok(entries) = self.entries(range.clone(), PIECE_BYTES)
        {
            return Ok(entries);
        }
        let read = self.patiently(move |store| store.entries(range.clone(), PIECE_BYTES));
        read.await.map_err(|error| self.failed(error))
    }
}

impl RaftLogReader<Types> for Arc<Store> {
    async fn try_get_log_entries<RB: RangeBounds<u64> + Clone + Debug + Send>(
        &mut self,
        range: RB,
    ) -> io::Result<Vec<Entry>> {
        let (mut range, mut entries) = (bounds(&range), Vec::new());
        while !range.is_empty() {
            let piece = self.piece(range.clone()).await?;
            let Some(last) = piece.last() else { break };
            range.start = last.log_id.index().saturating_add(1);
            entries.extend(piece);
        }
        Ok(entries)
    }

    /// Only replication calls this. It takes an empty result for a heartbeat, and asks again. So a
    /// damaged entry does not keep it from noticing that its leader is gone.
    async fn limited_get_log_entries(&mut self, start: u64, end: u64) -> io::Result<Vec<Entry>> {
        if self.is_in_memory(start) {
            return self.piece(start..end).await;
        }
        let store = self.clone();
        match self.io.run(move || store.entries(start..end, PIECE_BYTES)).await {
            Err(error) if is_damage(&error) && self.holes.changed().await => Ok(Vec::new()),
            read => read.map_err(|error| self.failed(error)),
        }
    }

    /// Reads the entries in chunks, because a node that was offline may have to apply gigabytes of
    /// entries.
    async fn entries_stream<RB>(&mut self, range: RB) -> impl Stream<Item = io::Result<Entry>> + Send
    where
        RB: RangeBounds<u64> + Clone + Debug + Send,
    {
        // The range is allowed to extend past the last entry.
        let range = bounds(&range);
        let range = range.start..range.end.min(self.indexes().end);
        let pieces = stream::unfold((self.clone(), range), |(store, range)| async move {
            if range.is_empty() {
                return None;
            }
            let piece = match store.piece(range.clone()).await {
                Ok(piece) if piece.is_empty() => Err(damaged(format!("entry {} is missing", range.start))),
                piece => piece,
            };
            match piece {
                Ok(piece) => {
                    let next = range.start.saturating_add(piece.len() as u64);
                    store.note_applied(next);
                    Some((
                        stream::iter(piece.into_iter().map(Ok).collect::<Vec<_>>()),
                        (store, next..range.end),
                    ))
                }
                Err(error) => Some((stream::iter(vec![Err(error)]), (store, range.end..range.end))),
            }
        });
        Box::pin(pieces.flatten())
    }

    async fn get_key_log_ids(&mut self, range: RangeInclusive<LogId>) -> io::Result<Vec<LogId>> {
        let (first, last) = range.into_inner();
        self.patiently(move |store| store.leaders(first, last)).await
    }

    async fn read_vote(&mut self) -> io::Result<Option<Vote>> {
        self.vote()
    }
}

fn bounds(range: &impl RangeBounds<u64>) -> Range<u64> {
    let start = match range.start_bound() {
        Bound::Included(start) => *start,
        Bound::Excluded(start) => start.saturating_add(1),
        Bound::Unbounded => 0,
    };
    let end = match range.end_bound() {
        Bound::Included(end) => end.saturating_add(1),
        Bound::Excluded(end) => *end,
        Bound::Unbounded => u64::MAX,
    };
    start..end
}

impl RaftLogStorage<Types> for Arc<Store> {
    type LogReader = Arc<Store>;

    async fn get_log_state(&mut self) -> io::Result<LogState<Types>> {
        Ok(LogState { last_purged_log_id: self.purged(), last_log_id: self.end().0 })
    }

    async fn get_log_reader(&mut self) -> Arc<Store> {
        self.clone()
    }

    async fn save_vote(&mut self, vote: &Vote) -> io::Result<()> {
        let (store, vote) = (self.clone(), *vote);
        self.io.run(move || store.put_vote(vote)).await.map_err(|error| self.failed(error))
    }

    async fn save_committed(&mut self, committed: Option<LogId>) -> io::Result<()> {
        self.witness.commit(committed);
        Ok(())
    }

    async fn read_committed(&mut self) -> io::Result<Option<LogId>> {
        Ok(self.witness.committed())
    }

    async fn append<I>(&mut self, entries: I, callback: IOFlushed<Types>) -> io::Result<()>
    where
        I: IntoIterator<Item = Entry> + Send,
        I::IntoIter: Send,
    {
        let entries: Vec<Entry> = entries.into_iter().collect();
        if let Some(level) = older_level() {
            assert!(entries.iter().all(|entry| fits(entry, level)), "an older release gets a newer entry");
        }
        // A leader creates its entries with `first_offset` 0 (not set). Received entries have the
        // value 0 only if no user record comes before them.
        let is_own = entries.first().is_some_and(|entry| entry.first_offset == 0);
        let submitted = self.submit(entries).await.map_err(|error| self.failed(error))?;
        let Some((ticket, last)) = submitted.filter(|_| !(is_own && broken(Rule::FlushedOnly))) else {
            callback.io_completed(Ok(()));
            return Ok(());
        };
        let (store, cuts) = (self.clone(), self.witness.cuts());
        let done = move |written: stonelog::Result<Range<u64>>| {
            let noted = written.map_err(io::Error::from).and_then(|_| store.witness.flushed(last, cuts));
            callback.io_completed(noted.map_err(|error| store.failed(error)));
        };
        match self.io {
            Io::Threads => ticket.on_done(done),
            Io::Inline => {
                let io = self.io;
                crate::support::runtime::spawn(async move {
                    io.latency().await;
                    done(ticket.await);
                });
            }
        }
        Ok(())
    }

    async fn truncate_after(&mut self, last: Option<LogId>) -> io::Result<()> {
        let keep = last.map_or(0, |last| last.index().saturating_add(1));
        self.patiently(move |store| store.truncate(keep)).await.map_err(|error| self.failed(error))
    }

    async fn purge(&mut self, log_id: LogId) -> io::Result<()> {
        self.patiently(move |store| store.purge_to(log_id)).await.map_err(|error| self.failed(error))
    }
}
