//! Reads the committed records of a log in order, and waits for new records.
//!
//! Invariant: the follower skips no record silently, except those that compaction has removed, and those
//! of transactions that are not committed.

use std::collections::VecDeque;
use std::pin::Pin;
use std::sync::Arc;
use std::task::{Context, Poll};
use std::time::Duration;

use futures_util::Stream;
use futures_util::future::BoxFuture;
use tokio::time::Instant;

use crate::api::log::ReplicatedLog;
use crate::api::reads::committed::Fate;
use crate::api::reads::reading::{failed, refuse_lost, survivors};
use crate::api::reads::record::{Record, each_record};
use crate::format::entry::Entry;
use crate::format::messages::inquiry::{Query, Reached};
use crate::format::parts::transactions::Outcomes;
use crate::replica::compaction::view::View;
use crate::replica::group::Group;
use crate::replica::storage::machine::Progress;
use crate::replica::storage::store::Store;
use crate::support::error::{Error, Result};
use crate::support::io::damaged;
use crate::support::runtime::watch;

/// The follower reads entries in chunks of roughly this many bytes.
const PIECE_BYTES: usize = 1 << 20;

/// Reads the committed records of a log in order. See [`ReplicatedLog::follow`]. Call
/// [`Follower::next`] for each record, or use the follower as a `Stream`.
pub struct Follower {
    log: ReplicatedLog,
    position: Position,
    is_read_committed: bool,
    /// The pending read of the next record. Only the `Stream` implementation uses this field.
    pending: Option<BoxFuture<'static, (Position, Result<Record>)>>,
}

/// The position of a follower.
#[derive(Debug, Default)]
struct Position {
    next: u64,
    /// The index of the next entry to read, if it is known.
    entry: Option<u64>,
    ready: VecDeque<Record>,
    outcomes: Outcomes,
    source: Option<(Arc<Group>, watch::Receiver<Progress>)>,
}

impl std::fmt::Debug for Follower {
    fn fmt(&self, f: &mut std::fmt::Formatter<'_>) -> std::fmt::Result {
        write!(f, "Follower {{ log: {:?}, next: {} }}", self.log.name(), self.position.next)
    }
}

impl ReplicatedLog {
    /// Reads the committed records in order, starting at the offset `from`. After the last record,
    /// waits for new records. Skips the records that compaction has removed.
    ///
    /// If Kafka producers use transactions in this log, the follower skips the aborted records and the
    /// markers, and waits at an open transaction.
    pub fn follow(&self, from: u64) -> Follower {
        let position = Position { next: from, ..Position::default() };
        Follower { log: self.clone(), position, is_read_committed: true, pending: None }
    }
}

impl Follower {
    /// Also returns the records of open and aborted Kafka transactions, and the markers that end
    /// transactions. Call this before the first read.
    pub fn read_uncommitted(self) -> Follower {
        Follower { is_read_committed: false, ..self }
    }

    /// Waits for the next record, and returns it. This method is cancel-safe: if you drop the
    /// future, you do not miss a record.
    ///
    /// # Errors
    /// Returns [`Error::OutOfRange`] if the record was deleted, and [`Error::Lost`] if a repair has
    /// given it up. To continue after these errors, call [`Follower::seek`]. The other possible errors
    /// are [`Error::Closed`] and [`Error::Io`].
    pub async fn next(&mut self) -> Result<Record> {
        if let Some(pending) = &mut self.pending {
            let (position, record) = pending.await;
            self.pending = None;
            self.position = position;
            return record;
        }
        self.position.next(&self.log, self.is_read_committed).await
    }

    /// Moves the follower, so that its next read starts at `offset`.
    pub fn seek(&mut self, offset: u64) {
        self.pending = None;
        self.position = Position { next: offset, ..Position::default() };
    }
}

impl Position {
    async fn next(&mut self, log: &ReplicatedLog, is_read_committed: bool) -> Result<Record> {
        loop {
            while let Some(record) = self.ready.front().filter(|_| is_read_committed) {
                let offset = record.offset;
                match Fate::of(record, &self.outcomes) {
                    Fate::Valid => break,
                    Fate::Unstable => Box::pin(self.learn_outcome(log, offset)).await?,
                    _ => (self.next, _) = (offset.saturating_add(1), self.ready.pop_front()),
                }
            }
            if let Some(record) = self.ready.pop_front() {
                self.next = record.offset.saturating_add(1);
                return Ok(record);
            }
            let (host, key) = (log.host(), log.key());
            if host.logs.serves(key) {
                tokio::select! {
                    biased;
                    read = self.fill_here(log) => if host.logs.serves(key) { read? },
                    () = async { Box::pin(host.logs.stops_serving(key)).await } => {}
                }
            } else {
                (self.entry, self.source) = (None, None);
                Box::pin(self.fill_elsewhere(log)).await?;
            }
        }
    }

    /// Tries to find out how the transaction of the record at `offset` has ended.
    async fn learn_outcome(&mut self, log: &ReplicatedLog, offset: u64) -> Result<()> {
        let last = self.ready.back().map_or(offset, |last| last.offset);
        let learnt = async {
            let end = log.end().await?;
            self.outcomes = log.outcomes(offset..last.saturating_add(1)).await?;
            if self.outcomes.offsets.start > offset {
                // A pass or a truncation has overtaken the read.
                (self.entry, self.ready) = Default::default();
            } else if self.outcomes.offsets.is_empty() {
                log.wait_for(end.saturating_add(1)).await?;
            }
            Ok(())
        };
        match learnt.await {
            Err(Error::Behind { .. } | Error::TimedOut { .. }) => Ok(()),
            learnt => learnt,
        }
    }

    /// Tries to get more records from another node.
    async fn fill_elsewhere(&mut self, log: &ReplicatedLog) -> Result<()> {
        let (offset, next_offset) = (self.next, self.next.saturating_add(1));
        if log.seen().next_offset < next_offset {
            let wanted = Query::Reach(Reached { next_offset, ..Reached::default() });
            return match log.elsewhere::<Reached>(&wanted).await {
                Some(Err(Error::Behind { .. } | Error::TimedOut { .. }) | Ok(_)) | None => Ok(()),
                Some(Err(error)) => Err(error),
            };
        }
        match log.elsewhere::<Vec<Record>>(&Query::Records { offset, bytes: PIECE_BYTES as u64 }).await {
            Some(Err(Error::Behind { .. } | Error::TimedOut { .. })) | None => {}
            Some(records) => self.ready = records?.into(),
        }
        Ok(())
    }

    /// Gets more records from this node.
    async fn fill_here(&mut self, log: &ReplicatedLog) -> Result<()> {
        while self.ready.is_empty() {
            let (group, mut progress) = match self.source.take() {
                Some(source) => source,
                None => {
                    let group = log.group().await?;
                    let progress = group.applied.progress();
                    (group, progress)
                }
            };
            let next = self.next;
            let wanted = |progress: &Progress| {
                (progress.next_offset > next && !progress.is_partial) || progress.stopped
            };
            let now = progress.wait_for(wanted).await.map(|now| *now).map_err(|_| Error::Closed)?;
            if now.stopped {
                // The log has stopped, but may restart soon. Wait and try again.
                tokio::time::sleep(Duration::from_millis(5)).await;
                continue;
            }
            let now = group.applied.view(now);
            if now.is_partial {
                continue;
            }
            if next < now.first_offset {
                return Err(Error::OutOfRange {
                    offset: next,
                    first: now.first_offset,
                    next: now.next_offset,
                });
            }
            let (pass, front) = (now.pass, group.store.indexes().start);
            if let Err(error) = self.read(&group, now, log.deadline()).await {
                // The purge after a pass may have removed an entry under the read.
                let has_moved = progress.borrow().pass != pass || group.store.indexes().start != front;
                if has_moved || group.store.holes.is_stopped() {
                    self.entry = None;
                    tokio::time::sleep(Duration::from_millis(5)).await;
                    continue;
                }
                let now = *progress.borrow();
                return Err(match next < now.first_offset {
                    // The record was removed before it could be read.
                    true => {
                        Error::OutOfRange { offset: next, first: now.first_offset, next: now.next_offset }
                    }
                    false => failed("reading records", error),
                });
            }
            self.source = Some((group, progress));
        }
        Ok(())
    }

    async fn read(&mut self, group: &Group, now: View, deadline: Instant) -> std::io::Result<()> {
        let (entry, next) = (self.entry, self.next);
        let read = move |store: &Store| {
            let (entry, next) = match survivors(store, &now, next, PIECE_BYTES)? {
                Ok(records) => return Ok((None, records.into())),
                Err(later) => (entry.filter(|_| later == next), later),
            };
            let first = match entry {
                Some(entry) => entry,
                None => store.find(next, now.end)?,
            };
            let entries = store.entries(first..now.end, PIECE_BYTES)?;
            let (mut ready, mut taken, mut after) = (VecDeque::new(), 0, first);
            // Compressed entries can hold far more than their own size.
            for entry in &entries {
                if entry.is_lost() && entry.records() > 0 && !ready.is_empty() {
                    break;
                }
                refuse_lost(store, entry, next, now.end)?;
                let take = |record: Record| {
                    taken += record.size();
                    ready.push_back(record);
                    true
                };
                each_record(entry, next, take).map_err(damaged)?;
                after = entry.log_id.index().saturating_add(1);
                if taken >= 2 * PIECE_BYTES {
                    break;
                }
            }
            let is_end = entries.is_empty() || after >= now.end;
            if ready.front().map_or(is_end, |record| record.offset != next) {
                return Err(damaged(format!("the record at offset {next} is missing")));
            }
            // Many more pieces may follow. A search gets past them sooner.
            let is_at_piece =
                entry.is_some() && ready.is_empty() && entries.last().is_some_and(Entry::is_keep);
            Ok(((!is_at_piece).then_some(after), ready))
        };
        let (after, ready) = group.read(deadline, read).await?;
        self.entry = after;
        self.ready = ready;
        Ok(())
    }
}

impl Stream for Follower {
    type Item = Result<Record>;

    fn poll_next(mut self: Pin<&mut Self>, context: &mut Context<'_>) -> Poll<Option<Result<Record>>> {
        let this = &mut *self;
        let is_read_committed = this.is_read_committed;
        let Position { ready, outcomes, .. } = &mut this.position;
        let is_due = |record: &mut Record| !is_read_committed || Fate::of(record, outcomes) == Fate::Valid;
        if this.pending.is_none()
            && let Some(record) = ready.pop_front_if(is_due)
        {
            this.position.next = record.offset.saturating_add(1);
            return Poll::Ready(Some(Ok(record)));
        }
        let pending = this.pending.get_or_insert_with(|| {
            let (log, mut position) = (this.log.clone(), std::mem::take(&mut this.position));
            Box::pin(async move {
                let record = position.next(&log, is_read_committed).await;
                (position, record)
            })
        });
        let (position, record) = std::task::ready!(pending.as_mut().poll(context));
        self.pending = None;
        self.position = position;
        Poll::Ready(Some(record))
    }
}
