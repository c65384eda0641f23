//! The Raft log storage, built on Stonelog.
//!
//! Each Raft entry is one Stonelog record: the entry with index n is stored at offset n. The user
//! records inside the entries are numbered separately, and this module sets each entry's
//! `first_offset`. Invariant: an entry is readable as soon as it is appended. Invariant: a vote is
//! saved only after all previously appended entries are on disk. Invariant: if a crash interrupts a
//! purge, the next `open` completes the purge.

use std::collections::VecDeque;
use std::fmt::Debug;
use std::io;
use std::ops::{Bound, Range, RangeBounds};
use std::sync::{Arc, Mutex, MutexGuard, PoisonError};
use std::time::{Duration, UNIX_EPOCH};

use bytes::Bytes;
use futures_util::{Stream, StreamExt, stream};
use openraft::entry::RaftEntry;
use openraft::storage::{IOFlushed, LogState, RaftLogReader, RaftLogStorage};
use stonelog::{Change, Log, SegmentInfo};

use crate::format::codec::{Malformed, Put, Reader};
use crate::format::entry::Entry;
use crate::format::ids::{LogId, Vote, decode_vote, encode_vote, log_id, put_log_id};
use crate::format::types::Types;
use crate::io::{Io, damaged};
use crate::rules::{Rule, broken};

/// The size limit for the cache of recent entries. The cache helps because the followers and the
/// state machine usually read an entry soon after it is appended.
const RECENT_BYTES: usize = 16 << 20;
/// To send entries to a follower, the leader reads them in chunks of about this many bytes.
const PIECE_BYTES: usize = 1 << 20;

const VOTE: &str = "raft.vote";
const PURGED: &str = "raft.purged";

/// Stores the Raft entries of one replicated log.
#[derive(Debug)]
pub(crate) struct Store {
    log: Log,
    io: Io,
    tail: Mutex<Tail>,
    failure: Mutex<Option<Failure>>,
}

/// The reason why a log stopped.
#[derive(Debug, Clone, PartialEq, Eq)]
pub(crate) enum Failure {
    /// The disk is full.
    NoSpace,
    /// The log is damaged or differs from the leader's copy. A restart does not help.
    Damaged(String),
    Other(String),
}

impl Failure {
    pub(crate) fn of(error: &io::Error) -> Failure {
        match error.kind() {
            io::ErrorKind::StorageFull | io::ErrorKind::QuotaExceeded => Failure::NoSpace,
            io::ErrorKind::InvalidData => Failure::Damaged(error.to_string()),
            _ => Failure::Other(error.to_string()),
        }
    }
}

/// The in-memory state of the log's tail.
#[derive(Debug, Default)]
struct Tail {
    last: Option<LogId>,
    purged: Option<Base>,
    /// The offset of the next user record.
    next_offset: u64,
    /// The position where the installed Raft snapshot ends. The next purge will remove all entries
    /// before this position.
    installed: Option<Base>,
    recent: VecDeque<Entry>,
    recent_bytes: usize,
}

/// A position between two entries.
#[derive(Debug, Clone, PartialEq, Eq)]
struct Base {
    /// The entry before the position.
    log_id: LogId,
    /// The offset of the first user record after the entry `log_id`.
    next_offset: u64,
}

impl Tail {
    fn next_index(&self) -> u64 {
        self.last.as_ref().map_or(0, |last| last.index().saturating_add(1))
    }

    fn remember(&mut self, entry: Entry) {
        self.recent_bytes += entry.bytes();
        self.recent.push_back(entry);
        while self.recent_bytes > RECENT_BYTES && self.recent.len() > 1 {
            let Some(oldest) = self.recent.pop_front() else { break };
            self.recent_bytes = self.recent_bytes.saturating_sub(oldest.bytes());
        }
    }

    /// Removes all entries from memory, unless their index is in `kept`.
    fn retain(&mut self, kept: Range<u64>) {
        self.recent.retain(|entry| kept.contains(&entry.index()));
        self.recent_bytes = self.recent.iter().map(Entry::bytes).sum();
    }

    fn recent(&self, index: u64) -> Option<&Entry> {
        let first = self.recent.front()?.index();
        self.recent.get(usize::try_from(index.checked_sub(first)?).ok()?)
    }
}

impl Store {
    /// Creates the store from an open log. The log's option `readers_see_appended` must be `true`.
    pub(crate) fn open(log: Log, io: Io) -> io::Result<Store> {
        let purged = match log.meta(PURGED)? {
            Some(bytes) => Some(Base::decode(bytes).map_err(damaged)?),
            None => None,
        };
        let mut tail = Tail {
            last: purged.as_ref().map(|base| base.log_id),
            next_offset: purged.as_ref().map_or(0, |base| base.next_offset),
            purged,
            ..Tail::default()
        };
        let offsets = log.offsets();
        if tail.purged.is_some() && offsets.start != tail.next_index() {
            return Err(damaged(format!(
                "the log begins at entry {}, but should begin at entry {}, directly after the last removed entry",
                offsets.start,
                tail.next_index()
            )));
        }
        if !offsets.is_empty() {
            let last = read(&log, offsets.end.saturating_sub(1))?;
            tail.next_offset = last.offsets().end;
            tail.last = Some(last.log_id);
        }
        Ok(Store { log, io, tail: Mutex::new(tail), failure: Mutex::default() })
    }

    fn tail(&self) -> MutexGuard<'_, Tail> {
        self.tail.lock().unwrap_or_else(PoisonError::into_inner)
    }

    /// Saves a fatal error, so that `failure()` can return it later. The crate openraft keeps only
    /// the error's message, not the error itself.
    pub(crate) fn failed(&self, error: io::Error) -> io::Error {
        let mut failure = self.failure.lock().unwrap_or_else(PoisonError::into_inner);
        failure.get_or_insert_with(|| Failure::of(&error));
        error
    }

    pub(crate) fn failure(&self) -> Option<Failure> {
        self.failure.lock().unwrap_or_else(PoisonError::into_inner).clone()
    }

    /// The Raft indexes of the stored entries.
    pub(crate) fn indexes(&self) -> Range<u64> {
        self.log.offsets()
    }

    /// The segments of the log. Their offsets are Raft indexes.
    pub(crate) fn segments(&self) -> Vec<SegmentInfo> {
        self.log.segments()
    }

    /// Returns the index of the first entry that this node wrote at or after `time`. `time` is a
    /// Unix timestamp.
    pub(crate) fn written_since(&self, time: Duration) -> io::Result<u64> {
        self.log.offset_at(UNIX_EPOCH + time).map_err(io::Error::from)
    }

    /// Every entry below this index is on disk.
    pub(crate) fn durable_end(&self) -> u64 {
        self.log.durable_end()
    }

    pub(crate) fn close(&self) -> io::Result<()> {
        self.log.close().map_err(io::Error::from)
    }

    /// The id of the last entry, and the offset of the next user record.
    pub(crate) fn end(&self) -> (Option<LogId>, u64) {
        let tail = self.tail();
        (tail.last, tail.next_offset)
    }

    /// Appends entries, and then saves a vote. Call this only while openraft is not running.
    pub(crate) fn add(&self, entries: Vec<Entry>, vote: &Vote) -> io::Result<()> {
        let entries = self.number(entries)?;
        if !entries.is_empty() {
            self.log.submit_batch(entries.iter().map(Entry::encode)).wait()?.wait()?;
            self.publish(entries);
        }
        self.log.put_meta(VOTE, encode_vote(vote)).map_err(io::Error::from)
    }

    /// Checks the Raft index of each new entry, and sets its `first_offset`.
    fn number(&self, entries: impl IntoIterator<Item = Entry>) -> io::Result<Vec<Entry>> {
        let tail = self.tail();
        let (mut index, mut next_offset) = (tail.next_index(), tail.next_offset);
        let mut numbered = Vec::new();
        for mut entry in entries {
            // The first entry of a new log can have any index. Make the log start at that index.
            if tail.last.is_none() && numbered.is_empty() && entry.index() > index {
                index = entry.index();
                self.log.reset_to(index)?;
            }
            if entry.index() != index {
                return Err(damaged(format!("received entry {}, but expected entry {index}", entry.log_id)));
            }
            // The leader has already set `first_offset` in the entries that it sends. Reject an
            // entry if its `first_offset` differs from the local `next_offset`.
            if entry.first_offset != 0 && entry.first_offset != next_offset {
                return Err(damaged(format!(
                    "entry {} begins at offset {} on the leader, and at {next_offset} here",
                    entry.log_id, entry.first_offset
                )));
            }
            entry.first_offset = next_offset;
            next_offset = entry.offsets().end;
            index = index.saturating_add(1);
            numbered.push(entry);
        }
        Ok(numbered)
    }

    /// Adds entries to the in-memory `Tail` after the Stonelog log has accepted them.
    fn publish(&self, entries: Vec<Entry>) {
        let mut tail = self.tail();
        for entry in entries {
            tail.last = Some(entry.log_id);
            tail.next_offset = entry.offsets().end;
            tail.remember(entry);
        }
    }

    /// Returns the entry at `index`. The entry must exist.
    pub(crate) fn entry(&self, index: u64) -> io::Result<Entry> {
        if let Some(entry) = self.tail().recent(index) {
            return Ok(entry.clone());
        }
        read(&self.log, index)
    }

    /// Returns the existing entries in `range`, in order. `bytes` is an approximate limit on their
    /// total size. The result is empty only if the log has no entry in `range`.
    pub(crate) fn entries(&self, range: Range<u64>, bytes: usize) -> io::Result<Vec<Entry>> {
        let kept = self.indexes();
        let range = range.start.max(kept.start)..range.end.min(kept.end);
        let mut entries = Vec::new();
        let mut taken = 0;
        let mut take = |entry: Entry| {
            taken += entry.bytes();
            entries.push(entry);
            taken < bytes
        };
        if range.is_empty() {
            return Ok(entries);
        }
        {
            let tail = self.tail();
            if tail.recent(range.start).is_some() {
                for entry in range.map_while(|index| tail.recent(index)) {
                    if !take(entry.clone()) {
                        break;
                    }
                }
                return Ok(entries);
            }
        }
        for record in self.log.records(range) {
            let record = record?;
            let entry = Entry::decode(record.offset(), Bytes::from_owner(record)).map_err(damaged)?;
            if !take(entry) {
                break;
            }
        }
        Ok(entries)
    }

    /// Finds the entry that contains the user record at `offset`. Returns the index of the first
    /// entry with `offsets().end > offset`. Searches only indexes below `end`, and returns `end` if
    /// nothing matches. Skips damaged entries.
    pub(crate) fn find(&self, offset: u64, end: u64) -> io::Result<u64> {
        let mut indexes = self.indexes().start..end;
        while !indexes.is_empty() {
            let middle = indexes.start + (indexes.end - indexes.start) / 2;
            match self.first_intact(middle..indexes.end)? {
                Some(entry) if entry.offsets().end <= offset => {
                    indexes.start = entry.index().saturating_add(1);
                }
                Some(entry) if entry.first_offset <= offset => return Ok(entry.index()),
                _ => indexes.end = middle,
            }
        }
        Ok(indexes.start)
    }

    fn first_intact(&self, mut indexes: Range<u64>) -> io::Result<Option<Entry>> {
        let entry = indexes.find_map(|index| match self.entry(index) {
            Err(error) if error.kind() == io::ErrorKind::InvalidData => None,
            entry => Some(entry),
        });
        entry.transpose()
    }

    /// For a front truncation at `offset`, returns the index of the first entry to keep. The last
    /// applied entry, at index `end - 1`, is always kept.
    pub(crate) fn cut(&self, offset: u64, end: u64) -> io::Result<u64> {
        Ok(self.find(offset, end)?.min(end.saturating_sub(1)))
    }

    /// Remembers where an installed snapshot ends. After the next purge, the log begins at this
    /// position.
    pub(crate) fn installed(&self, log_id: LogId, next_offset: u64) {
        self.tail().installed = Some(Base { log_id, next_offset });
    }

    fn truncate(&self, keep: u64) -> io::Result<()> {
        let mut tail = self.tail();
        let keep = keep.max(self.log.offsets().start);
        if keep >= tail.next_index() {
            return Ok(());
        }
        let removed = match tail.recent(keep) {
            Some(entry) => entry.clone(),
            None => read(&self.log, keep)?,
        };
        let last = match keep.checked_sub(1) {
            Some(last) if last >= self.log.offsets().start => Some(match tail.recent(last) {
                Some(entry) => entry.log_id,
                None => read(&self.log, last)?.log_id,
            }),
            _ => tail.purged.as_ref().map(|base| base.log_id),
        };
        self.log.truncate_back(keep)?;
        tail.last = last;
        tail.next_offset = removed.first_offset;
        tail.retain(0..keep);
        Ok(())
    }

    fn purge(&self, log_id: LogId) -> io::Result<()> {
        let mut tail = self.tail();
        if tail.purged.as_ref().is_some_and(|purged| purged.log_id.index() >= log_id.index()) {
            return Ok(());
        }
        let end = log_id.index().saturating_add(1);
        let beyond = log_id.index() >= tail.next_index();
        let next_offset = match &tail.installed {
            Some(base) if base.log_id == log_id => base.next_offset,
            // `log_id` is after the last entry, and has no snapshot. This happens only in
            // openraft's storage tests.
            _ if beyond => tail.next_offset,
            _ if end <= self.log.offsets().start => read(&self.log, self.log.offsets().start)?.first_offset,
            _ => read(&self.log, log_id.index())?.offsets().end,
        };
        let base = Base { log_id, next_offset };
        let purge = if beyond { Change::reset_to(end) } else { Change::truncate_front(end) };
        self.log.change(purge.put(PURGED, base.encode()))?;
        if beyond {
            tail.last = Some(log_id);
            tail.next_offset = next_offset;
        }
        tail.purged = Some(base);
        tail.retain(end..u64::MAX);
        Ok(())
    }
}

fn read(log: &Log, index: u64) -> io::Result<Entry> {
    let record = log.read(index)?;
    Entry::decode(index, Bytes::from_owner(record)).map_err(damaged)
}

impl Base {
    fn encode(&self) -> Vec<u8> {
        let mut bytes = vec![1];
        put_log_id(&mut bytes, Some(&self.log_id));
        bytes.put_u64(self.next_offset);
        bytes
    }

    fn decode(bytes: Vec<u8>) -> Result<Base, Malformed> {
        let mut reader = Reader::new(bytes.into());
        if reader.u8()? != 1 {
            return Err(Malformed("value `raft.purged`: a newer version of Stonelog wrote it"));
        }
        let log_id = log_id(&mut reader)?.ok_or(Malformed("value raft.purged"))?;
        Ok(Base { log_id, next_offset: reader.u64()? })
    }
}

impl RaftLogReader<Types> for Arc<Store> {
    async fn try_get_log_entries<RB: RangeBounds<u64> + Clone + Debug + Send>(
        &mut self,
        range: RB,
    ) -> io::Result<Vec<Entry>> {
        let range = bounds(&range);
        let store = self.clone();
        self.io.run(move || store.entries(range, usize::MAX).map_err(|error| store.failed(error))).await
    }

    async fn limited_get_log_entries(&mut self, start: u64, end: u64) -> io::Result<Vec<Entry>> {
        if self.tail().recent(start).is_some() {
            return self.entries(start..end, PIECE_BYTES);
        }
        let store = self.clone();
        let read = move || store.entries(start..end, PIECE_BYTES).map_err(|error| store.failed(error));
        self.io.run(read).await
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
        let pieces = stream::unfold((self.clone(), range), |(mut store, range)| async move {
            if range.is_empty() {
                return None;
            }
            let piece = match store.limited_get_log_entries(range.start, range.end).await {
                Ok(piece) if piece.is_empty() => Err(damaged(format!("entry {} is missing", range.start))),
                piece => piece,
            };
            match piece {
                Ok(piece) => {
                    let next = range.start.saturating_add(piece.len() as u64);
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

    async fn read_vote(&mut self) -> io::Result<Option<Vote>> {
        match self.log.meta(VOTE)? {
            Some(bytes) => decode_vote(&mut Reader::new(bytes.into())).map(Some).map_err(damaged),
            None => Ok(None),
        }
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
        let tail = self.tail();
        let last_purged_log_id = tail.purged.as_ref().map(|base| base.log_id);
        Ok(LogState { last_purged_log_id, last_log_id: tail.last })
    }

    async fn get_log_reader(&mut self) -> Arc<Store> {
        self.clone()
    }

    /// Syncs all appended entries, and then saves the vote. This order is required by openraft.
    async fn save_vote(&mut self, vote: &Vote) -> io::Result<()> {
        let (store, vote) = (self.clone(), encode_vote(vote));
        self.io
            .run(move || {
                let vote = Change::values().put(VOTE, vote);
                let vote = if broken(Rule::VoteSynced) { vote.lazy() } else { vote };
                let saved = store.log.change(vote).map_err(io::Error::from);
                saved.map_err(|error| store.failed(error))
            })
            .await
    }

    async fn append<I>(&mut self, entries: I, callback: IOFlushed<Types>) -> io::Result<()>
    where
        I: IntoIterator<Item = Entry> + Send,
        I::IntoIter: Send,
    {
        let mut entries = entries.into_iter().peekable();
        // A leader creates its entries with `first_offset` 0 (not set). Received entries have the
        // value 0 only if no user record comes before them.
        let is_own = entries.peek().is_some_and(|entry| entry.first_offset == 0);
        let entries = self.number(entries).map_err(|error| self.failed(error))?;
        if entries.is_empty() {
            callback.io_completed(Ok(()));
            return Ok(());
        }
        let submit = self.log.submit_batch(entries.iter().map(Entry::encode));
        let ticket = submit.await.map_err(|error| self.failed(error.into()))?;
        self.publish(entries);
        if is_own && broken(Rule::FlushedOnly) {
            callback.io_completed(Ok(()));
            return Ok(());
        }
        let store = self.clone();
        let done = move |written: stonelog::Result<Range<u64>>| {
            callback.io_completed(written.map(drop).map_err(|error| store.failed(error.into())));
        };
        match self.io {
            Io::Threads => ticket.on_done(done),
            Io::Inline => {
                let io = self.io;
                crate::runtime::spawn(async move {
                    io.latency().await;
                    done(ticket.await);
                });
            }
        }
        Ok(())
    }

    async fn truncate_after(&mut self, last: Option<LogId>) -> io::Result<()> {
        let keep = last.map_or(0, |last| last.index().saturating_add(1));
        let store = self.clone();
        self.io.run(move || store.truncate(keep).map_err(|error| store.failed(error))).await
    }

    async fn purge(&mut self, log_id: LogId) -> io::Result<()> {
        let store = self.clone();
        self.io.run(move || Store::purge(&store, log_id).map_err(|error| store.failed(error))).await
    }
}
