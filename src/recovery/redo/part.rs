//! Sorts the intact records of a journal by member. All functions are pure.
//!
//! Invariant: an offset counts as known only if its record was read, or is proven to be no write.

use std::collections::BTreeMap;
use std::sync::Arc;

use super::fate::{self, Coverage};
use crate::format::redo::{Join, Link, Mark, Record, Write};
use crate::manifest::OffsetRanges;

/// The bytes for one store, by their position.
pub(crate) type Writes = BTreeMap<u64, Vec<u8>>;

/// What a journal has for one member.
#[derive(Debug, Clone, Default)]
pub(crate) struct Part {
    /// Leads from the journal to the log. `None` if damage has taken it.
    pub(crate) link: Option<Link>,
    /// By the id of the store.
    pub(super) stores: BTreeMap<u64, Arc<Writes>>,
    /// The first offsets of their segments.
    pub(super) bases: BTreeMap<u64, u64>,
    pub(crate) coverage: Coverage,
}

impl Part {
    pub(crate) fn bytes(&self) -> u64 {
        self.stores.values().flat_map(|writes| writes.values()).map(|bytes| bytes.len() as u64).sum()
    }

    /// In the order of the log.
    pub(super) fn writes(&self, member: u64) -> impl Iterator<Item = Write<'_>> {
        self.stores.iter().flat_map(move |(store, writes)| {
            let base = self.bases.get(store).copied();
            writes.iter().map(move |(position, bytes)| Write {
                member,
                store: *store,
                base,
                position: *position,
                bytes,
            })
        })
    }

    fn add(&mut self, write: &Write<'_>) {
        let writes = Arc::make_mut(self.stores.entry(write.store).or_default());
        writes.insert(write.position, write.bytes.to_vec());
        if let Some(base) = write.base {
            self.bases.insert(write.store, base);
        }
    }

    /// Adds what another reading has found for the same member. The coverage stays.
    pub(crate) fn add_all(&mut self, member: u64, other: &Part) {
        for write in other.writes(member) {
            self.add(&write);
        }
        if self.link.is_none() {
            self.link.clone_from(&other.link);
        }
    }

    /// What is still known if any of its writes get lost.
    pub(super) fn coverage_without_writes(&self, member: u64) -> Coverage {
        let last: Option<Mark> = match self.writes(member).last().map(|write| write.end()) {
            Some(None) => return Coverage::Unknown,
            Some(end) => end,
            None => None,
        };
        match self.coverage {
            Coverage::Complete => Coverage::GapsBefore(last),
            Coverage::GapsBefore(mark) => Coverage::GapsBefore(mark.max(last)),
            Coverage::Unknown => Coverage::Unknown,
        }
    }
}

/// Whose parts a reading keeps.
#[derive(Debug, Clone, Copy)]
pub(crate) enum Wanted<'a> {
    All,
    Only(&'a [u64]),
}

/// The intact records of the journal's log, or of the file `PARTS`.
pub(super) struct Found<'a> {
    wanted: Wanted<'a>,
    pub(super) offsets: OffsetRanges,
    /// The summaries prove that the records below this offset were durable.
    pub(super) proven_end: u64,
    /// The bytes that the parts take.
    pub(super) bytes: u64,
    /// The newest Join of each member.
    joins: BTreeMap<u64, Join>,
    parts: BTreeMap<u64, Part>,
}

impl<'a> Found<'a> {
    pub(super) fn new(wanted: Wanted<'a>) -> Found<'a> {
        let offsets = OffsetRanges::default();
        Found { wanted, offsets, proven_end: 0, bytes: 0, joins: BTreeMap::new(), parts: BTreeMap::new() }
    }

    /// `offset` is `None` if the record's store has no known place in the journal.
    pub(super) fn add(&mut self, record: Record<'_>, offset: Option<u64>) {
        if let Some(offset) = offset {
            self.note_offset(&record, offset);
        }
        let member = record.member();
        if matches!(self.wanted, Wanted::Only(members) if !members.contains(&member)) {
            return;
        }
        let part = self.parts.entry(member).or_default();
        match record {
            Record::Write(write) => {
                self.bytes += write.bytes.len() as u64;
                part.add(&write);
            }
            Record::Join(join) => {
                let rank = |join: &Join| (join.since, !join.is_complete, join.progress.map(|it| it.as_of));
                if self.joins.get(&member).is_none_or(|known| rank(known) < rank(&join)) {
                    self.joins.insert(member, join);
                }
            }
        }
    }

    fn note_offset(&mut self, record: &Record<'_>, offset: u64) {
        let mut known = offset..offset.saturating_add(1);
        if let Record::Join(join) = record {
            known.start = known.start.saturating_sub(join.neighbours.before.into());
            known.end = known.end.saturating_add(join.neighbours.after.into());
            self.proven_end = self.proven_end.max(join.progress.map_or(0, |progress| progress.as_of));
        }
        self.offsets.insert(known);
    }

    /// The offset after the last known one.
    pub(super) fn end(&self) -> u64 {
        self.offsets.iter().last().map_or(0, |range| range.end)
    }

    /// The members that have a Join.
    pub(super) fn joined(&self) -> impl Iterator<Item = u64> {
        self.joins.keys().copied()
    }

    /// The first offset from which no record is missing below `end`.
    pub(super) fn intact_from(&self, end: u64) -> u64 {
        end.checked_sub(1).and_then(|last| self.offsets.start_of(last)).unwrap_or(end)
    }

    /// No record from `end` on was acknowledged. `None` means that nothing proves the end.
    pub(super) fn into_parts(mut self, end: Option<u64>) -> BTreeMap<u64, Part> {
        let intact = end.map(|end| self.intact_from(end)..=end);
        for (member, join) in self.joins {
            let part = self.parts.entry(member).or_default();
            part.coverage = fate::coverage(&join, intact.as_ref());
            part.link = join.link;
        }
        self.parts
    }
}
