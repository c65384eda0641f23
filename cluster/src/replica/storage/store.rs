//! The Raft log storage, built on Stonelog.
//!
//! Each Raft entry is one Stonelog record: the entry with index n is stored at offset n. The user
//! records inside the entries are numbered separately, and this module sets each entry's
//! `first_offset`. Invariant: an entry is readable as soon as it is appended. Invariant: a vote is
//! saved only after all previously appended entries are on disk. Invariant: if a crash interrupts a
//! purge, the next `open` completes the purge. Invariant: no lock is held during a sync.

use std::io;
use std::ops::Range;
use std::sync::atomic::AtomicU64;
use std::sync::{Arc, Mutex, MutexGuard, PoisonError};
use std::time::{Duration, UNIX_EPOCH};

use bytes::Bytes;
use openraft::LogIdOptionExt;
use openraft::entry::RaftEntry;
use stonelog::internals::LogInternals;
use stonelog::{Change, Log, SegmentInfo, Ticket};

use crate::files::witness::Witness;
use crate::format::codec::{Malformed, Put, Reader};
use crate::format::entry::Entry;
use crate::format::ids::{LogId, Vote, decode_vote, encode_vote, log_id, put_log_id};
use crate::format::parts::ages::Ages;
use crate::replica::storage::growth::{Growth, SMALLEST_SEGMENT};
use crate::replica::storage::holes::Holes;
use crate::replica::storage::landmarks::Landmarks;
use crate::replica::storage::recent::{Budget, Recent};
use crate::support::compaction::millis;
use crate::support::io::{Io, damage, damaged, is_damage};
use crate::support::rules::{Rule, broken};

const VOTE: &str = "raft.vote";
const PURGED: &str = "raft.purged";

/// Stores the Raft entries of one replicated log.
#[derive(Debug)]
pub(crate) struct Store {
    log: Log,
    pub(crate) io: Io,
    pub(crate) witness: Arc<Witness>,
    pub(crate) holes: Holes,
    pub(crate) growth: Growth,
    pub(super) landmarks: Landmarks,
    /// No snapshot may cover the entry at this index, because the archive needs it.
    pub(crate) purge_limit: AtomicU64,
    /// A copy of `State::ages`.
    ages: Mutex<Ages>,
    tail: Mutex<Tail>,
    failure: Mutex<Option<Failure>>,
}

/// The reason why a log stopped.
#[derive(Debug, Clone, PartialEq, Eq)]
pub(crate) enum Failure {
    /// The disk is full.
    NoSpace,
    /// The log differs from the leader's copy, or a newer version wrote it. A restart does not
    /// help.
    Damaged(String),
    Other(String),
}

impl Failure {
    pub(crate) fn of(error: &io::Error) -> Failure {
        match error.kind() {
            io::ErrorKind::StorageFull | io::ErrorKind::QuotaExceeded => Failure::NoSpace,
            io::ErrorKind::InvalidData if !is_damage(error) => Failure::Damaged(error.to_string()),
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
    recent: Recent,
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
}

impl Store {
    /// Creates the store from an open log. The log's option `readers_see_appended` must be `true`.
    ///
    /// The store ends at the last intact entry below the index `limit`. If the files contain more,
    /// call [`Store::cut_rest`] before any other change.
    pub(crate) fn open(log: Log, io: Io, witness: Arc<Witness>, limit: u64) -> io::Result<Store> {
        let purged = saved_base(&log)?.map(|(log_id, next_offset)| Base { log_id, next_offset });
        let mut tail = Tail {
            last: purged.as_ref().map(|base| base.log_id),
            next_offset: purged.as_ref().map_or(0, |base| base.next_offset),
            purged,
            ..Tail::default()
        };
        let offsets = log.offsets();
        if tail.purged.is_some() && offsets.start != tail.next_index() {
            return Err(damage(format!(
                "the log begins at entry {}, but should begin at entry {}, directly after the last removed entry",
                offsets.start,
                tail.next_index()
            )));
        }
        for index in (offsets.start..offsets.end.min(limit)).rev() {
            if let Some(last) = intact(read(&log, index))? {
                tail.next_offset = last.offsets().end;
                tail.last = Some(last.log_id);
                break;
            }
        }
        Ok(Store {
            growth: Growth::of(&log),
            log,
            io,
            witness,
            holes: Holes::default(),
            landmarks: Landmarks::default(),
            purge_limit: u64::MAX.into(),
            ages: Mutex::default(),
            tail: Mutex::new(tail),
            failure: Mutex::default(),
        })
    }

    /// The indexes of the entries that the files contain after the store's end.
    pub(crate) fn rest(&self) -> Range<u64> {
        let offsets = self.log.offsets();
        self.tail().next_index().max(offsets.start)..offsets.end
    }

    /// Removes the entries in [`Store::rest`].
    pub(crate) fn cut_rest(&self) -> io::Result<()> {
        match self.rest() {
            rest if rest.is_empty() => Ok(()),
            rest => self.cut_files(rest.start),
        }
    }

    fn cut_files(&self, keep: u64) -> io::Result<()> {
        // `truncate_back` must read one of the two entries at the cut. `reset_to` reads none.
        let is_all = keep == self.log.offsets().start;
        Ok(if is_all { self.log.reset_to(keep) } else { self.log.truncate_back(keep) }?)
    }

    /// Lets the store keep its newest entries in memory, as far as `budget` allows.
    pub(crate) fn cache_within(&self, budget: Arc<Budget>) {
        self.tail().recent = Recent::within(budget);
    }

    /// Frees the memory and the disk space that only a busy log needs.
    pub(crate) fn free_memory(&self) {
        self.tail().recent.retain(0..0);
        self.log.shrink_to_fit();
    }

    /// Whether the log was opened with known damage.
    pub(crate) fn was_damaged(&self) -> bool {
        self.log.recovery().verdict == stonelog::Verdict::Damage || !self.log.recovery().damaged.is_empty()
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

    pub(crate) fn bytes(&self) -> u64 {
        self.segments().iter().map(|segment| segment.length).sum()
    }

    /// The first index of the newest entries that have at most `bytes` together.
    pub(crate) fn newest_within(&self, bytes: u64) -> io::Result<u64> {
        Ok(self.log.newest_within(bytes)?)
    }

    pub(crate) fn ages(&self) -> MutexGuard<'_, Ages> {
        self.ages.lock().unwrap_or_else(PoisonError::into_inner)
    }

    /// Returns the index of the first entry that was written at or after `time`, here or before a move.
    /// `time` is a Unix timestamp.
    pub(crate) fn written_since(&self, time: Duration) -> io::Result<u64> {
        let before_move = self.ages().end_before(millis(time));
        Ok(self.log.offset_at(UNIX_EPOCH + time)?.max(before_move))
    }

    /// When the entry at `index` was written, in milliseconds since the Unix epoch.
    pub(crate) fn written_millis(&self, index: u64) -> Option<u64> {
        let here = millis(self.log.written_at(index).ok()??.duration_since(UNIX_EPOCH).ok()?);
        Some(self.ages().written_by(index).map_or(here, |before_move| before_move.min(here)))
    }

    /// Every entry below this index is on disk.
    pub(crate) fn durable_end(&self) -> u64 {
        self.log.durable_end()
    }

    pub(crate) fn close(&self) -> io::Result<()> {
        let closed = self.close_files();
        self.witness.close();
        closed
    }

    /// Closes the log, but not its witness.
    pub(crate) fn close_files(&self) -> io::Result<()> {
        self.holes.stop();
        Ok(self.log.close()?)
    }

    pub(crate) fn sync(&self) -> io::Result<()> {
        Ok(self.log.sync()?)
    }

    /// The id of the last entry that was removed from the front.
    pub(crate) fn purged(&self) -> Option<LogId> {
        self.tail().purged.as_ref().map(|base| base.log_id)
    }

    pub(crate) fn vote(&self) -> io::Result<Option<Vote>> {
        saved_vote(&self.log)
    }

    /// Syncs all appended entries, and then saves the vote. This order is required by openraft.
    pub(crate) fn put_vote(&self, vote: Vote) -> io::Result<()> {
        let change = Change::values().put(VOTE, encode_vote(&vote));
        if broken(Rule::VoteSynced) {
            return Ok(self.log.change(change.lazy())?);
        }
        self.log.change(change)?;
        self.witness.voted(vote)
    }

    /// Appends entries. Returns the ticket for their sync and the last id, unless there are none.
    pub(crate) async fn submit(&self, entries: Vec<Entry>) -> io::Result<Option<(Ticket, LogId)>> {
        let entries = self.number(entries)?;
        let (Some(first), Some(last)) = (entries.first(), entries.last()) else { return Ok(None) };
        let last = last.log_id;
        // The purge after a pass frees the segment with the originals only if no survivor is in it.
        if entries.iter().any(Entry::begins_pass) {
            self.growth.limit_segments(SMALLEST_SEGMENT);
        }
        self.growth.prepare(&self.log, self.offsets().start, &entries);
        // After a failed write, the log ends earlier than `Tail` says. Then this call must fail.
        let ticket = self.log.submit_at(first.index(), entries.iter().map(Entry::encoded)).await?;
        self.publish(entries);
        Ok(Some((ticket, last)))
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
            tail.recent.push(entry);
        }
    }

    /// Returns the entry at `index`. The entry must exist. Reports a damaged entry to the healer.
    pub(crate) fn entry(&self, index: u64) -> io::Result<Entry> {
        self.peek(index).inspect_err(|error| {
            if is_damage(error) {
                self.holes.want(index);
            }
        })
    }

    /// Like [`Store::entry`], but reports nothing.
    pub(crate) fn peek(&self, index: u64) -> io::Result<Entry> {
        if let Some(entry) = self.tail().recent.get(index) {
            return Ok(entry.clone());
        }
        read(&self.log, index).or_else(|error| self.holes.copy(index).ok_or(error))
    }

    /// The entry that contains the user record at `offset`, if it is in memory. Then all later
    /// entries are in memory too.
    pub(crate) fn recent_with(&self, offset: u64) -> Option<Entry> {
        self.tail().recent.with(offset).cloned()
    }

    /// Notes that the state machine has got the entries below the index `end`.
    pub(crate) fn note_applied(&self, end: u64) {
        self.tail().recent.applied(end);
    }

    pub(crate) fn is_in_memory(&self, index: u64) -> bool {
        self.tail().recent.get(index).is_some()
    }

    /// Returns the existing entries in `range`, in order, up to the first damaged one. `bytes` is
    /// an approximate limit on their total size. The result is empty only if the log has no entry
    /// in `range`. Fails if the first entry is damaged.
    pub(crate) fn entries(&self, range: Range<u64>, bytes: usize) -> io::Result<Vec<Entry>> {
        let kept = self.indexes();
        let range = range.start.max(kept.start)..range.end.min(kept.end);
        let (mut entries, mut taken) = (Vec::new(), 0);
        {
            let tail = self.tail();
            for entry in range.clone().map_while(|index| tail.recent.get(index)) {
                if taken >= bytes {
                    break;
                }
                taken += entry.bytes();
                entries.push(entry.clone());
            }
        }
        if range.is_empty() || !entries.is_empty() {
            return Ok(entries);
        }
        let mut records = self.log.records(range.clone());
        for index in range.clone() {
            let entry = match records.next() {
                Some(Ok(record)) => {
                    Entry::decode(record.offset(), Bytes::from_owner(record)).map_err(damaged)?
                }
                None => break,
                Some(Err(_)) => {
                    records = self.log.records(index.saturating_add(1)..range.end);
                    match self.entry(index) {
                        Err(_) if !entries.is_empty() => break,
                        entry => entry?,
                    }
                }
            };
            taken += entry.bytes();
            entries.push(entry);
            if taken >= bytes {
                break;
            }
        }
        Ok(entries)
    }

    /// See `Log::read_bulk`.
    pub(crate) fn read_bulk(
        &self,
        indexes: Range<u64>,
        buffer: &mut [u8],
        limit: usize,
    ) -> Vec<Range<usize>> {
        self.log.read_bulk(indexes, buffer, limit)
    }

    /// The offsets of the user records in the stored entries.
    pub(crate) fn offsets(&self) -> Range<u64> {
        let tail = self.tail();
        tail.purged.as_ref().map_or(0, |base| base.next_offset)..tail.next_offset
    }

    /// Returns the first entry in `indexes` that is not damaged.
    pub(crate) fn first_intact(&self, mut indexes: Range<u64>) -> io::Result<Option<Entry>> {
        while !indexes.is_empty() {
            if let Some(entry) = intact(self.peek(indexes.start))? {
                return Ok(Some(entry));
            }
            let next = indexes.start.saturating_add(1);
            let readable = self.log.readable_from(next);
            indexes.start = self.holes.copy_from(next).map_or(readable, |copy| copy.min(readable));
        }
        Ok(None)
    }

    /// Returns the id of the last entry of each leader, from the entry `first` to the entry `last`.
    /// A damaged entry matters only where the leader changes.
    pub(crate) fn leaders(&self, first: LogId, last: LogId) -> io::Result<Vec<LogId>> {
        let (mut ids, mut spans) = (Vec::new(), vec![(first, last)]);
        while let Some((low, high)) = spans.pop() {
            let inner = low.index().saturating_add(1)..high.index();
            if low.committed_leader_id() == high.committed_leader_id() {
                continue;
            }
            if inner.is_empty() {
                ids.push(low);
                continue;
            }
            let middle = inner.start + (inner.end - inner.start) / 2;
            let between = match self.first_intact(middle..inner.end)? {
                Some(entry) => entry,
                None => {
                    self.first_intact(inner.start..middle)?.map_or_else(|| self.entry(inner.start), Ok)?
                }
            };
            spans.extend([(between.log_id, high), (low, between.log_id)]);
        }
        ids.push(last);
        Ok(ids)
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

    /// Removes the entries from the index `keep` on.
    pub(crate) fn truncate(&self, keep: u64) -> io::Result<()> {
        let start = self.log.offsets().start;
        let keep = keep.max(start);
        if keep >= self.tail().next_index() {
            return Ok(());
        }
        if let Some(committed) = self.witness.committed().filter(|committed| committed.index() >= keep) {
            return Err(damaged(format!(
                "the leader lacks entry {keep}, but this node knows that the entries up to {committed} \
                 are committed. The others have lost acknowledged records, so this node keeps its files"
            )));
        }
        let purged = self.tail().purged.clone();
        let base = match keep.checked_sub(1).filter(|last| *last >= start) {
            Some(last) => Some(Base::after(&self.entry(last)?)),
            None => purged,
        };
        let last = base.as_ref().map(|base| base.log_id);
        if !broken(Rule::WitnessLowered) {
            self.log.sync()?;
            self.witness.lower(last)?;
        }
        {
            let mut tail = self.tail();
            (tail.last, tail.next_offset) = (last, base.map_or(0, |base| base.next_offset));
            tail.recent.retain(0..keep);
        }
        self.cut_files(keep)?;
        self.holes.retain(0..keep);
        Ok(())
    }

    /// Removes the entries up to `log_id`.
    pub(crate) fn purge_to(&self, log_id: LogId) -> io::Result<()> {
        if self.purged().next_index() > log_id.index() {
            return Ok(());
        }
        let end = log_id.index().saturating_add(1);
        let (next_index, installed) = {
            let tail = self.tail();
            (tail.next_index(), tail.installed.clone())
        };
        let next_offset = match installed {
            Some(base) if base.log_id == log_id => base.next_offset,
            // The log keeps no entry. Without a snapshot, this happens only in openraft's tests.
            _ if end >= next_index => self.end().1,
            _ => match intact(self.peek(end.max(self.log.offsets().start)))? {
                Some(first) => first.first_offset,
                None => self.entry(log_id.index())?.offsets().end,
            },
        };
        self.drop_front(Base { log_id, next_offset }, end > next_index)
    }

    /// Makes the log begin after a snapshot. Keeps the later entries only if `is_prefix` says that
    /// they continue the snapshot. Call this only while openraft is not running.
    pub(crate) fn begin_after(&self, log_id: LogId, next_offset: u64, is_prefix: bool) -> io::Result<()> {
        if !is_prefix {
            self.witness.lower(None)?;
        }
        self.drop_front(Base { log_id, next_offset }, !is_prefix)
    }

    fn drop_front(&self, base: Base, all: bool) -> io::Result<()> {
        let end = base.log_id.index().saturating_add(1);
        let purge = if all { Change::reset_to(end) } else { Change::truncate_front(end) };
        self.log.change(purge.put(PURGED, base.encode()))?;
        let kept = if all { 0..0 } else { end..u64::MAX };
        {
            let mut tail = self.tail();
            if all {
                (tail.last, tail.next_offset) = (Some(base.log_id), base.next_offset);
            }
            tail.purged = Some(base.clone());
            tail.recent.retain(kept.clone());
        }
        self.holes.retain(kept);
        if all { self.witness.flushed(base.log_id, self.witness.cuts()) } else { Ok(()) }
    }
}

/// Turns the error for a damaged entry into `None`.
pub(crate) fn intact(entry: io::Result<Entry>) -> io::Result<Option<Entry>> {
    match entry {
        Err(error) if is_damage(&error) => Ok(None),
        entry => entry.map(Some),
    }
}

pub(crate) fn read(log: &Log, index: u64) -> io::Result<Entry> {
    let record = log.read(index)?;
    Entry::decode(index, Bytes::from_owner(record)).map_err(damaged)
}

pub(crate) fn saved_vote(log: &Log) -> io::Result<Option<Vote>> {
    log.meta(VOTE)?.map(|bytes| decode_vote(&mut Reader::new(bytes.into()))).transpose().map_err(damaged)
}

/// The last entry that was removed from the front, and the offset after it.
pub(crate) fn saved_base(log: &Log) -> io::Result<Option<(LogId, u64)>> {
    let base = log.meta(PURGED)?.map(Base::decode).transpose().map_err(damaged)?;
    Ok(base.map(|base| (base.log_id, base.next_offset)))
}

/// Lets `change` set what [`saved_base`] and [`saved_vote`] return.
pub(crate) fn with_marks(change: Change, base: Option<(LogId, u64)>, vote: &Vote) -> Change {
    let change = change.put(VOTE, encode_vote(vote));
    match base {
        Some((log_id, next_offset)) => change.put(PURGED, Base { log_id, next_offset }.encode()),
        None => change,
    }
}

impl Base {
    fn after(entry: &Entry) -> Base {
        Base { log_id: entry.log_id, next_offset: entry.offsets().end }
    }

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
