//! The tracked jobs, with an index for each question that a call asks. All functions are pure.
//!
//! Invariant: the indexes follow from the entries alone. So a replay leaves them out, and builds them once.

use std::collections::BTreeMap;
use std::ops::Range;

use super::delayed::Delayed;
use super::label::Digest;
use super::ready::Ready;
use super::record::Tracked;
use super::sorted::{Index, Keyed, Sorted, merge};
use super::status::Stage;
use crate::support::mutant::{self, Mutant};

#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(crate) struct Entry {
    pub(crate) job: Tracked,
    pub(crate) label: Digest,
}

const _: () = assert!(size_of::<Entry>() <= 64, "with its indexes, a job must stay within 160 bytes");

impl Keyed for Entry {
    type Key = u64;

    fn key(&self) -> u64 {
        self.job.id
    }
}

impl Entry {
    /// Its item in [`Indexes::keys`].
    pub(super) fn by_key(&self) -> Option<(u64, u64)> {
        let is_freed = self.job.status.stage == Stage::Failed && !mutant::on(Mutant::QueueFailedKeepsKey);
        let holds_key = self.label.has_key() && !self.job.status.has_lost_key && !is_freed;
        holds_key.then_some((self.label.key_hash, self.job.id))
    }

    /// Its item in [`Indexes::offsets`].
    fn by_offset(&self) -> Option<(u64, u64)> {
        self.job.status.holder().is_none().then_some((self.job.offset, self.job.id))
    }
}

#[derive(Debug, Default)]
pub(super) struct Indexes {
    is_built: bool,
    pub(super) ready: Ready,
    pub(super) delayed: Delayed,
    /// No delay has started or ended after this time.
    pub(super) latest_delay_millis: u64,
    /// The hashes of the keys that are in use.
    pub(super) keys: Index,
    /// Running jobs are left out, because they are few and end soon.
    pub(super) offsets: Index,
    /// How many jobs each client has.
    pub(super) clients: BTreeMap<u32, u64>,
}

impl Indexes {
    fn replace(&mut self, old: Option<&Entry>, new: Option<&Entry>) {
        if !self.is_built {
            return;
        }
        replace_in(&mut self.keys, old.and_then(Entry::by_key), new.and_then(Entry::by_key));
        replace_in(&mut self.offsets, old.and_then(Entry::by_offset), new.and_then(Entry::by_offset));
        let place = |entry: &Entry| (entry.job.status, entry.label.priority);
        if old.map(place) != new.map(place) {
            old.into_iter().for_each(|entry| self.leave_stage(entry));
            new.into_iter().for_each(|entry| self.enter_stage(entry));
        }
    }

    fn enter_stage(&mut self, Entry { job, label }: &Entry) {
        match job.status.stage {
            Stage::Waiting => self.ready.insert(job, label.priority),
            Stage::Due(delay) => {
                self.ready.insert(job, label.priority);
                self.note_past(Some(delay.end_millis()));
            }
            Stage::Delayed(delay) => {
                self.delayed.insert(job.id, label.priority, delay.end_millis());
                self.note_past(delay.start_millis());
            }
            Stage::Running(holder) => *self.clients.entry(holder.client).or_default() += 1,
            Stage::Failed => {}
        }
    }

    fn note_past(&mut self, millis: Option<u64>) {
        self.latest_delay_millis = self.latest_delay_millis.max(millis.unwrap_or(0));
    }

    fn leave_stage(&mut self, Entry { job, label }: &Entry) {
        match job.status.stage {
            Stage::Waiting | Stage::Due(_) => self.ready.remove(job, label.priority),
            Stage::Delayed(delay) => self.delayed.remove(job.id, label.priority, delay.end_millis()),
            Stage::Running(holder) => match self.clients.get_mut(&holder.client) {
                Some(jobs @ 2..) => *jobs -= 1,
                _ => drop(self.clients.remove(&holder.client)),
            },
            Stage::Failed => {}
        }
    }
}

fn replace_in(index: &mut Index, old: Option<(u64, u64)>, new: Option<(u64, u64)>) {
    if old == new {
        return;
    }
    if let Some(old) = old {
        index.remove(old);
    }
    if let Some(new) = new {
        index.insert(new);
    }
}

#[derive(Debug, Default)]
pub(super) struct Table {
    pub(super) running: Sorted<Entry>,
    /// The jobs that are ready or delayed.
    pub(super) pending: Sorted<Entry>,
    pub(super) failed: Sorted<Entry>,
    pub(super) indexes: Indexes,
}

impl Table {
    pub(super) fn len(&self) -> usize {
        self.running.len() + self.pending.len() + self.failed.len()
    }

    pub(super) fn get(&self, id: u64) -> Option<&Entry> {
        self.running.get(id).or_else(|| self.pending.get(id)).or_else(|| self.failed.get(id))
    }

    pub(super) fn unordered(&self) -> impl Iterator<Item = &Entry> {
        self.pending.iter().chain(self.running.iter()).chain(self.failed.iter())
    }

    pub(super) fn iter_from(&self, id: u64) -> impl Iterator<Item = &Entry> {
        let others = merge(self.running.iter_from(id), self.failed.iter_from(id), |entry| entry.job.id);
        merge(self.pending.iter_from(id), others, |entry| entry.job.id)
    }

    /// Adds a job that is not there.
    pub(super) fn insert(&mut self, entry: Entry) {
        self.indexes.replace(None, Some(&entry));
        self.entries_like(&entry.job).insert(entry);
    }

    /// Without a new label, the job keeps its own. Returns whether it was there.
    pub(super) fn set(&mut self, job: Tracked, label: Option<Digest>) -> bool {
        let after =
            |old: Option<Entry>| Entry { job, label: label.or(old.map(|it| it.label)).unwrap_or_default() };
        let old = if let Some(entry) = self.entries_like(&job).get_mut(job.id) {
            Some(std::mem::replace(entry, after(Some(*entry))))
        } else {
            let all = [&mut self.running, &mut self.pending, &mut self.failed];
            let old = all.into_iter().find_map(|entries| entries.remove(job.id));
            self.entries_like(&job).insert(after(old));
            old
        };
        self.indexes.replace(old.as_ref(), Some(&after(old)));
        old.is_some()
    }

    fn entries_like(&mut self, job: &Tracked) -> &mut Sorted<Entry> {
        match job.status.stage {
            Stage::Running(_) => &mut self.running,
            Stage::Waiting | Stage::Due(_) | Stage::Delayed(_) => &mut self.pending,
            Stage::Failed => &mut self.failed,
        }
    }

    /// Returns how many of these jobs were there.
    pub(super) fn remove(&mut self, ids: &Range<u64>) -> u64 {
        let mut removed = 0;
        for entries in [&mut self.running, &mut self.pending, &mut self.failed] {
            if removed < ids.end - ids.start {
                entries.remove_range(ids, &mut |entry| {
                    self.indexes.replace(Some(&entry), None);
                    removed += 1;
                });
            }
        }
        removed
    }

    /// Sorting is several times as fast as inserting in a random order.
    pub(super) fn build_indexes(&mut self) {
        let mut indexes = Indexes {
            is_built: true,
            keys: Index::of(self.unordered().filter_map(Entry::by_key).collect()),
            offsets: Index::of(self.unordered().filter_map(Entry::by_offset).collect()),
            ..Indexes::default()
        };
        let mut ends: BTreeMap<i8, Vec<(u64, u64)>> = BTreeMap::new();
        for entry in self.unordered() {
            if let Stage::Delayed(delay) = entry.job.status.stage {
                ends.entry(entry.label.priority).or_default().push((delay.end_millis(), entry.job.id));
                indexes.note_past(delay.start_millis());
            } else {
                indexes.enter_stage(entry);
            }
        }
        self.indexes = Indexes { delayed: Delayed::of(ends), ..indexes };
    }
}
