//! Reads committed entries from this node's disk, and packs them into bundles. All calls block.
//!
//! Invariant: a stream goes on only with the same history. After a purge that could not wait, a repair, or a
//! return to older files, the log begins a new stream.

use std::io;
use std::ops::Range;

use bytes::Bytes;
use openraft::EntryPayload;

use super::copies::{LocalCopies, LocalCopy, READ_BYTES};
use super::messages::UploadTask;
use crate::archive::journal::{Piece, Tail};
use crate::format::codec::length;
use crate::format::entry::Entry;
use crate::format::names::split;
use crate::format::operation::Operation;
use crate::format::state::State;
use crate::support::io::is_damage;
use crate::support::rules::{Rule, broken};
use crate::support::seed::small_in_tests;

/// How a copy relates to the end of its stream in the archive.
#[derive(PartialEq, Eq)]
enum Fit {
    Continues,
    /// It has not got that far yet.
    Behind,
    NeedsNewStream,
}

/// `is_newest` says that the copy must have all that the archive has.
fn fit(copy: &LocalCopy, tail: &Tail, is_newest: bool) -> io::Result<Fit> {
    let held = copy.indexes();
    let has_hole = held.start > tail.end;
    let has_gone_back = is_newest && held.end < tail.end;
    if has_hole || has_gone_back {
        return Ok(Fit::NeedsNewStream);
    }
    if copy.committed().end < tail.end {
        return Ok(Fit::Behind);
    }
    if broken(Rule::StreamsKeepOneHistory) {
        return Ok(Fit::Continues);
    }
    // The last archived entry shows whether the history is the same, if both sides still have it.
    let Some(checksum) = tail.last_checksum.filter(|_| held.start < tail.end) else {
        return Ok(Fit::Continues);
    };
    match copy.read(tail.end - 1..tail.end) {
        Ok(last) if last.iter().all(|entry| checksum_of(entry) == checksum) => Ok(Fit::Continues),
        Ok(_) => Ok(Fit::NeedsNewStream),
        // Damage is no sign of another history. A repair of it begins a new stream later.
        Err(error) if is_damage(&error) => Ok(Fit::Continues),
        Err(error) => Err(error),
    }
}

/// The registry gets a piece in nearly each journal, and a restore needs all since the last base. So it gets
/// bases often, but a large one only after more journals.
fn due_base(copy: &LocalCopy, tail: &Tail, journal: u64) -> Option<State> {
    const BYTES_PER_JOURNAL: u64 = 32 << 10;
    let journals = journal.saturating_sub(tail.base_journal);
    let is_last_base_in_use = tail.needed == tail.base.0;
    if journals < small_in_tests(6, 32) || !is_last_base_in_use {
        return None;
    }
    let state = copy.state_without_records()?;
    let is_small = state.values.encoded_bytes() as u64 <= journals.saturating_mul(BYTES_PER_JOURNAL);
    (is_small && state.end() > tail.end).then_some(state)
}

fn checksum_of(entry: &Entry) -> u32 {
    crc32fast::hash(&entry.encoded())
}

/// The state after a repair fits only the repaired entries, and not the originals in the archive.
fn is_repair(entry: &Entry) -> bool {
    let EntryPayload::Normal(payload) = &entry.payload else { return false };
    let is_restate =
        |operation: &Operation| matches!(operation, Operation::Restate { .. } | Operation::RestatePart(_));
    payload.records == 0 && payload.operations().is_ok_and(|all| all.iter().any(is_restate))
}

/// A log that is being packed.
struct Job {
    key: String,
    copy: LocalCopy,
    stream: u64,
    /// The stream knows each repair below this index.
    checked_end: u64,
    /// The indexes that are still to be packed.
    left: Range<u64>,
    /// The state at the end of those, which follows them as a base.
    last_base: Option<State>,
}

impl Job {
    /// Whether a repair has written the next entry since the stream began.
    fn is_repaired(&mut self, next: &Entry) -> io::Result<bool> {
        if broken(Rule::StreamsKeepOneHistory) {
            return Ok(false);
        }
        // A placeholder comes before the entry that shows when its repair was.
        if next.is_lost() {
            return self.has_repair_ahead();
        }
        Ok(self.left.start >= self.checked_end && is_repair(next))
    }

    fn has_repair_ahead(&mut self) -> io::Result<bool> {
        loop {
            let unchecked = self.checked_end.max(self.left.start)..self.left.end;
            if unchecked.is_empty() {
                return Ok(false);
            }
            for entry in self.copy.read(unchecked)? {
                if is_repair(&entry) {
                    return Ok(true);
                }
                self.checked_end = entry.log_id.index() + 1;
            }
        }
    }
}

/// One bundle.
pub(super) struct Packed {
    pub(super) pieces: Vec<Piece>,
    pub(super) content: Bytes,
    /// Why a log was skipped.
    pub(super) failure: Option<String>,
}

/// Why the copying of entries has stopped.
enum Stop {
    /// The job is done, or the bundle is full.
    AtLimit,
    AtRepair,
}

pub(super) struct Packer {
    copies: LocalCopies,
    /// The number of the next journal. It also names the streams that begin now.
    journal: u64,
    tasks: Vec<UploadTask>,
    job: Option<Job>,
    /// The key of the last log of which entries were packed.
    last_packed: String,
    pieces: Vec<Piece>,
    content: Vec<u8>,
    /// The size at which this bundle ends.
    full_bytes: usize,
}

impl Packer {
    pub(super) fn new(copies: LocalCopies, journal: u64, tasks: Vec<UploadTask>) -> Packer {
        Packer {
            copies,
            journal,
            tasks,
            job: None,
            last_packed: String::new(),
            pieces: Vec::new(),
            content: Vec::new(),
            full_bytes: 0,
        }
    }

    pub(super) fn is_done(&self) -> bool {
        self.job.is_none() && self.tasks.is_empty()
    }

    fn is_full(&self) -> bool {
        self.content.len() >= self.full_bytes
    }

    pub(super) fn next_bundle(&mut self, full_bytes: usize) -> Packed {
        self.full_bytes = full_bytes;
        let mut failure = None;
        while !self.is_full() {
            let (key, outcome) = if let Some(job) = self.job.take() {
                (job.key.clone(), self.add_entries(job))
            } else if let Some(task) = self.tasks.pop() {
                (task.key.clone(), self.begin(task))
            } else {
                break;
            };
            if let Err(error) = self.go_on(&key, outcome) {
                failure = Some(format!("{}: {error}", split(&key).0));
            }
        }
        let content = std::mem::take(&mut self.content).into();
        Packed { pieces: std::mem::take(&mut self.pieces), content, failure }
    }

    /// Takes the outcome of a step. `Ok(None)` means that this copy has nothing to give.
    fn go_on(&mut self, key: &str, outcome: io::Result<Option<Job>>) -> io::Result<()> {
        let is_stuck = match &outcome {
            Ok(job) => job.is_none(),
            Err(error) => is_damage(error),
        };
        // Nothing heals a deleted log, so its files can go. But first, its packed entries must reach the bucket.
        if is_stuck && self.last_packed != key {
            let was_deleted = self.copies.holds.give_up(key);
            if was_deleted {
                return Ok(());
            }
        }
        match outcome {
            Ok(job) => self.job = job.filter(|job| !job.left.is_empty()),
            // A log can stop at any time. The next poll shows where it is then.
            Err(_) if !self.copies.is_running(key) => {}
            Err(error) => return Err(error),
        }
        Ok(())
    }

    fn begin(
        &mut self,
        UploadTask { key, tail, wants_base, is_newest }: UploadTask,
    ) -> io::Result<Option<Job>> {
        let copy = self.copies.open(&key)?;
        let Some(tail) = tail else { return self.begin_stream(key, copy) };
        match fit(&copy, &tail, is_newest)? {
            Fit::Behind => return Ok(None),
            Fit::NeedsNewStream => return self.begin_stream(key, copy),
            Fit::Continues => {}
        }
        let last_base = due_base(&copy, &tail, self.journal);
        if wants_base && last_base.is_none() {
            // A further base must be later than the last one, and the stream must have its next entry.
            self.add_snapshot(&key, &copy, tail.stream, tail.base.0.saturating_add(1)..tail.end)?;
        }
        let left = tail.end..last_base.as_ref().map_or_else(|| copy.committed().end, State::end);
        Ok(Some(Job { key, copy, stream: tail.stream, checked_end: tail.begun, left, last_base }))
    }

    fn begin_stream(&mut self, key: String, copy: LocalCopy) -> io::Result<Option<Job>> {
        let stream = self.journal;
        let left = self.add_snapshot(&key, &copy, stream, copy.indexes().start..u64::MAX)?;
        Ok(left.map(|left| Job { key, copy, stream, checked_end: left.end, left, last_base: None }))
    }

    /// Adds the snapshot if its index is `useful`. Returns the committed entries after it.
    fn add_snapshot(
        &mut self,
        key: &str,
        copy: &LocalCopy,
        stream: u64,
        useful: Range<u64>,
    ) -> io::Result<Option<Range<u64>>> {
        let snapshot = self.copies.snapshot(key)?;
        // The end comes second, so that it covers each truncation that the snapshot knows.
        let committed = copy.committed();
        let first = snapshot.end();
        if committed.is_partial || first > committed.end || !useful.contains(&first) {
            return Ok(None);
        }
        self.add_base(key, stream, &snapshot, committed.end);
        Ok(Some(first..committed.end))
    }

    fn add_base(&mut self, key: &str, stream: u64, state: &State, end: u64) {
        let encoded = state.encode();
        self.pieces.push(Piece {
            key: key.to_string(),
            stream,
            is_base: true,
            first: state.end(),
            end,
            bytes: length(encoded.len()),
            checksum: crc32fast::hash(&encoded),
            last_checksum: 0,
        });
        self.content.extend(encoded);
    }

    fn add_entries(&mut self, mut job: Job) -> io::Result<Option<Job>> {
        let start = self.content.len();
        let first = job.left.start;
        let mut last = None;
        let stopped = self.copy_entries(&mut job, &mut last);
        // The entries before a failure count, so their piece comes before the error.
        if let Some(last) = last {
            let added = self.content.split_at(start).1;
            self.pieces.push(Piece {
                key: job.key.clone(),
                stream: job.stream,
                is_base: false,
                first,
                end: job.left.start,
                bytes: length(added.len()),
                checksum: crc32fast::hash(added),
                last_checksum: checksum_of(&last),
            });
            self.last_packed.clone_from(&job.key);
        }
        if let Stop::AtRepair = stopped? {
            return self.begin_stream(job.key, job.copy);
        }
        // The base comes after all its entries, so that a failure between two bundles leaves no hole.
        if let Some(state) = job.last_base.take_if(|_| job.left.is_empty()) {
            self.add_base(&job.key, job.stream, &state, state.end());
        }
        Ok(Some(job))
    }

    /// `last` gets the last entry that was copied, also after an error.
    fn copy_entries(&mut self, job: &mut Job, last: &mut Option<Entry>) -> io::Result<Stop> {
        while !job.left.is_empty() && !self.is_full() {
            // This bundle is no small one. By doubling, it would take up to twice its size.
            if self.content.len() > READ_BYTES {
                self.content.reserve_exact(self.full_bytes + self.full_bytes / 4 - self.content.len());
            }
            for entry in job.copy.read(job.left.clone())? {
                debug_assert_eq!(entry.log_id.index(), job.left.start, "a piece has no hole");
                if job.is_repaired(&entry)? {
                    return Ok(Stop::AtRepair);
                }
                entry.put(&mut self.content);
                job.left.start += 1;
                *last = Some(entry);
            }
        }
        Ok(Stop::AtLimit)
    }
}
