//! One pass of compaction, in steps that each block for a moment. `compactor` drives it.
//!
//! It first maps the keys of the new records. Then it copies the survivors: those of the listed
//! pieces, and then the new ones. Invariant: it skips only truncated records, and those that a repair
//! has given up. An entry that it cannot read stops it, or an older value would return.

use std::io;
use std::ops::Range;

use stonelog::disk::Disk;

use crate::files::clock::Moment;
use crate::format::codec::Malformed;
use crate::format::compacted::runs::{Item, Run};
use crate::format::compacted::survivors::Survivors;
use crate::format::entry::Entry;
use crate::format::messages::wire::Proposed;
use crate::format::operation::Operation;
use crate::format::parts::kept::{Keep, Kept, THIS_PASS, bytes_of, end_of, from_offset, share};
use crate::format::parts::transactions::Outcomes;
use crate::replica::compaction::keys::Keys;
use crate::replica::compaction::view::entry_of;
use crate::replica::storage::machine::Progress;
use crate::replica::storage::store::Store;
use crate::support::io::{damaged, is_damage};
use crate::support::rules::{Rule, broken};

/// A step ends after it has read this much.
const STEP_BYTES: usize = if cfg!(test) { 1 << 10 } else { 4 << 20 };
/// Small entries are read in chunks of this size.
const CHUNK_BYTES: usize = STEP_BYTES / 32;

#[derive(Debug)]
pub(super) struct Pass {
    /// The state when this leader took up the pass.
    kept: Kept,
    /// The next piece, without its content.
    keep: Keep,
    /// When this leader took up the pass.
    moment: Moment,
    /// The offset of the last record of the log. A gap at the end would make some readers hang.
    last: Option<u64>,
    keys: Keys,
    outcomes: Outcomes,
    /// The offset of the next record to map, and to copy.
    mapped: u64,
    copied: u64,
    /// Where this leader began both.
    begun: (u64, u64),
    /// The size of the new records.
    dirty_bytes: u64,
    survivors: Survivors,
    /// Whether a step has failed in the middle of an entry. Any other failed step can be repeated.
    pub(super) is_spoilt: bool,
}

impl Pass {
    /// Begins a pass up to the offset `goal`, or resumes the pending one.
    pub(super) fn new(
        kept: Kept,
        now: Progress,
        goal: u64,
        outcomes: Outcomes,
        moment: Moment,
        disk: &dyn Disk,
    ) -> Pass {
        let (from, millis) = (end_of(&kept.pending), moment.millis);
        let goal = if kept.pending.is_empty() || broken(Rule::GoalOnlyFalls) {
            goal.max(kept.goal)
        } else {
            kept.goal
        };
        let begun = (from.max(now.front()), from.max(now.first_offset));
        Pass {
            keep: Keep { pass: kept.pass, from, goal, millis, ..Keep::default() },
            kept,
            moment,
            last: now.next_offset.checked_sub(1).filter(|_| !broken(Rule::LastRecordStays)),
            keys: Keys::new([disk.random(), disk.random()], goal.saturating_sub(begun.0)),
            outcomes,
            mapped: begun.0,
            copied: begun.1,
            begun,
            dirty_bytes: 0,
            survivors: Survivors::default(),
            is_spoilt: false,
        }
    }

    pub(super) fn is_mapped(&self) -> bool {
        self.mapped >= self.keep.goal
    }

    /// The most bytes that the rest of the pass appends, as far as they are known.
    pub(super) fn needs(&self) -> u64 {
        let new = share(self.dirty_bytes, self.keys.records - self.keys.replaced, self.keys.records);
        new + bytes_of(from_offset(&self.kept.pieces, self.copied))
    }

    /// The mapping counts as the first third.
    pub(super) fn percent(&self) -> u8 {
        let done = |most, from: u64, at: u64| {
            share(most, at.saturating_sub(from), self.keep.goal.saturating_sub(from))
        };
        let mapped = if self.is_mapped() { 33 } else { done(33, self.begun.0, self.mapped) };
        u8::try_from(mapped + done(66, self.begun.1, self.copied)).unwrap_or(99).min(99)
    }

    /// Maps some more keys. If the map is full, lowers the goal.
    pub(super) fn map(&mut self, store: &Store, now: Progress) -> io::Result<()> {
        self.mapped = self.mapped.max(now.first_offset);
        let mut read = 0;
        while !self.is_mapped() && read < STEP_BYTES {
            for entry in chunk(store, self.mapped, now.end)? {
                read += entry.bytes();
                self.map_entry(&entry).map_err(|error| self.spoil(error))?;
            }
        }
        Ok(())
    }

    fn map_entry(&mut self, entry: &Entry) -> Result<(), Malformed> {
        let from = self.mapped;
        for run in Run::all_of(entry)?.into_iter().filter(|run| run.offsets.end > from) {
            if run.offsets.start >= self.keep.goal {
                break;
            }
            if !self.keys.admit(&run.offsets) {
                (self.keep.goal, self.keep.has_more) = (run.offsets.start, true);
                break;
            }
            if self.is_spent(&run)? {
                continue;
            }
            self.dirty_bytes += run.bytes() as u64;
            let (wanted, keys) = (from..self.keep.goal, &mut self.keys);
            run.each(&run.open()?, |item| {
                wanted.contains(&item.offset).then(|| keys.note(item.offset, item.key));
                Ok(())
            })?;
        }
        self.mapped = from.max(entry.offsets().end);
        Ok(())
    }

    /// Whether the run is aborted, or is a marker that need not stay. Either replaces no record.
    fn is_spent(&self, run: &Run) -> Result<bool, Malformed> {
        let (Some(head), last) = (run.head()?, run.offsets.end - 1) else { return Ok(false) };
        Ok(match head.transaction() {
            _ if head.is_marker() => Some(last) != self.last,
            Some(producer) => {
                self.outcomes.of(producer, last) == Some(false) && !broken(Rule::AbortedNeverWins)
            }
            None => false,
        })
    }

    /// Copies some more survivors. Returns the next piece if it has about `bytes`, or is the last.
    pub(super) fn copy(
        &mut self,
        store: &Store,
        now: Progress,
        bytes: usize,
    ) -> io::Result<Option<Proposed>> {
        self.copied = self.copied.max(now.first_offset);
        let mut read = 0;
        while self.copied < self.keep.goal && !self.survivors.fill(bytes) {
            if read >= STEP_BYTES {
                return Ok(None);
            }
            read += match self.copied < self.kept.end() {
                true => self.copy_piece(store)?,
                false => self.copy_new(store, now.end)?,
            };
        }
        let is_copied = self.copied >= self.keep.goal;
        if is_copied {
            self.survivors.close().map_err(|error| self.spoil(error))?;
        }
        let mut keep = self.keep.clone();
        let (records, compress) = self.survivors.take(bytes, &mut keep);
        if is_copied && self.survivors.is_empty() {
            keep.piece.end = keep.goal;
        }
        self.keep.from = keep.piece.end;
        Ok(Some(Proposed { records, compress, ..Proposed::alone(Operation::Keep(Box::new(keep))) }))
    }

    fn spoil(&mut self, error: Malformed) -> io::Error {
        self.is_spoilt = true;
        damaged(error)
    }

    /// Whether the last piece has been made.
    pub(super) fn is_done(&self) -> bool {
        self.keep.from >= self.keep.goal
    }

    /// Returns the bytes that it has read.
    fn copy_piece(&mut self, store: &Store) -> io::Result<usize> {
        let piece = from_offset(&self.kept.pieces, self.copied).first().copied().unwrap_or_default();
        let entry = match entry_of(store, &piece) {
            Err(error) if is_damage(&error) && broken(Rule::DamageStopsPass) => None,
            entry => entry?,
        };
        let runs = entry.as_ref().map(Run::all_of).transpose().map_err(damaged)?;
        let (from, millis) = (self.copied, self.keep.millis);
        let life = self.kept.policy.map_or(u64::MAX, |policy| policy.tombstone_millis);
        for mut run in runs.into_iter().flatten().filter(|run| run.offsets.end > from) {
            if self.is_spent(&run).map_err(|error| self.spoil(error))? {
                continue;
            }
            if run.first_kept == THIS_PASS {
                run.first_kept = self.kept.millis.max(1);
            }
            let has_expired = self.moment.before(life).is_some_and(|time| run.first_kept <= time)
                || broken(Rule::TombstonesStay);
            let survives = |item: &Item<'_>| {
                item.offset >= from
                    && !(item.is_tombstone && has_expired && Some(item.offset) != self.last)
                    && !item.key.is_some_and(|key| self.keys.contains(key))
            };
            self.survivors.add(run, millis, survives).map_err(|error| self.spoil(error))?;
        }
        self.copied = piece.end;
        Ok(piece.bytes as usize)
    }

    /// Reads only entries that have a survivor. Returns the bytes that it has read.
    fn copy_new(&mut self, store: &Store, end: u64) -> io::Result<usize> {
        self.keys.forget();
        let Some(from) = self.keys.first_alive(self.copied..self.keep.goal) else {
            self.copied = self.keep.goal;
            return Ok(0);
        };
        let entries = chunk(store, from, end)?;
        for entry in &entries {
            self.copy_entry(store, entry, from).map_err(|error| self.spoil(error))?;
            self.copied = entry.offsets().end;
        }
        Ok(entries.iter().map(Entry::bytes).sum())
    }

    fn copy_entry(&mut self, store: &Store, entry: &Entry, from: u64) -> Result<(), Malformed> {
        let has_survivor = |at: Range<u64>| self.keys.first_alive(at.start.max(from)..at.end).is_some();
        if !has_survivor(entry.offsets()) {
            return Ok(());
        }
        let written = store.written_millis(entry.log_id.index()).unwrap_or(self.keep.millis);
        for run in Run::all_of(entry)?.into_iter().filter(|run| has_survivor(run.offsets.clone())) {
            let survives = |item: &Item<'_>| has_survivor(item.offset..item.offset + 1);
            self.survivors.add(Run { written: (written, written), ..run }, self.keep.millis, survives)?;
        }
        Ok(())
    }
}

/// The entry with the record at `offset`. After a small one, also the next entries that have records.
fn chunk(store: &Store, offset: u64, end: u64) -> io::Result<Vec<Entry>> {
    let first = store.entry_with(offset, end)?;
    if !first.offsets().contains(&offset) {
        return Err(damaged(format!("the record at offset {offset} is missing")));
    }
    let following = first.log_id.index() + 1..end;
    let mut entries = vec![first];
    if entries.iter().all(|first| first.bytes() < CHUNK_BYTES) {
        // If these cannot be read, the next chunk begins with them.
        for entry in store.entries(following, CHUNK_BYTES).unwrap_or_default() {
            let goes_on = entries.last().is_some_and(|last| last.offsets().end == entry.first_offset);
            entries.extend((goes_on && entry.records() > 0).then_some(entry));
        }
    }
    entries.last().into_iter().for_each(|last| store.note_landmark(last));
    Ok(entries)
}
