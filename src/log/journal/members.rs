//! The table of a journal's members, and the summaries that it gives. Nothing here touches the disk.
//!
//! Invariants: a member is in the table before the journal has its Join, so that a checkpoint never
//! drops a Join without writing a new one. A summary covers no append that is still under way.

use std::collections::BTreeMap;
use std::sync::Arc;

use crate::engine::Backlog;
use crate::format::redo::{Join, Link, Mark, Neighbours, Progress};
use crate::recovery::redo::Part;
use crate::support::mutant::{self, Mutant};

/// A member whose log has joined in this run.
#[derive(Clone)]
pub(super) struct Open {
    /// Leads from the journal to the log.
    pub(super) link: Link,
    pub(super) backlog: Arc<Backlog>,
    /// The log needs no record of the journal below this offset.
    since: u64,
    /// The end of its last shared commit.
    end: Option<Mark>,
}

/// By their numbers. No member is both open and crashed.
#[derive(Default)]
pub(super) struct Members {
    open: BTreeMap<u64, Open>,
    /// The logs of earlier runs, and those that have failed in this one. They get no more writes.
    crashed: BTreeMap<u64, Arc<Part>>,
    /// For each append that is under way, an offset that is not above those of its records.
    appending: Vec<u64>,
}

impl Members {
    pub(super) fn join(&mut self, link: Link, backlog: Arc<Backlog>, since: u64) -> Join {
        let member = Open { link, backlog, since, end: None };
        let join = member.join(since);
        self.open.insert(join.member, member);
        join
    }

    pub(super) fn release(&mut self, member: u64) {
        self.open.remove(&member);
        self.crashed.remove(&member);
    }

    pub(super) fn open(&self) -> impl ExactSizeIterator<Item = &Open> {
        self.open.values()
    }

    pub(super) fn crashed(&self) -> &BTreeMap<u64, Arc<Part>> {
        &self.crashed
    }

    /// Adds what a reading of the files has found. A known member keeps its coverage.
    pub(super) fn add_parts(&mut self, parts: BTreeMap<u64, Part>) {
        for (member, part) in parts {
            if let Some(known) = self.crashed.get_mut(&member) {
                Arc::make_mut(known).add_all(member, &part);
            } else if !self.open.contains_key(&member) {
                self.crashed.insert(member, Arc::new(part));
            }
        }
    }

    /// `part` must have been read after the member's backlog has failed.
    pub(super) fn note_crashed(&mut self, member: u64, mut part: Part) {
        let Some(open) = self.open.remove(&member) else { return };
        assert!(open.backlog.has_failed(), "a log that can still commit has no final part");
        part.link = Some(open.link);
        self.crashed.insert(member, Arc::new(part));
    }

    /// The member's stores were synced after the journal had reached `offset`.
    pub(super) fn note_synced(&mut self, member: u64, offset: u64) {
        if let Some(open) = self.open.get_mut(&member) {
            open.since = open.since.max(offset);
        }
    }

    /// The journal goes on at `offset` in a log whose offsets may be unrelated to the earlier ones. The
    /// stores of all open members must be synced.
    pub(super) fn restart_at(&mut self, offset: u64) {
        for open in self.open.values_mut() {
            open.since = offset;
        }
    }

    /// Whether an open member needs a record below `offset`.
    pub(super) fn need_records_below(&self, offset: u64) -> bool {
        self.open.values().any(|open| open.since < offset)
    }

    pub(super) fn begin_append(&mut self, durable_end: u64) {
        self.appending.push(durable_end);
    }

    /// Takes the offset that [`Members::begin_append`] got.
    pub(super) fn end_append(&mut self, durable_end: u64) {
        if let Some(index) = self.appending.iter().position(|offset| *offset == durable_end) {
            self.appending.swap_remove(index);
        }
    }

    /// Notes a durable write. Returns `false` if it must not count, because the member has failed, and
    /// its part may have been read without it.
    pub(super) fn note_write(&mut self, member: u64, end: Mark) -> bool {
        if mutant::on(Mutant::SharedUnlinked) {
            return true;
        }
        let Some(open) = self.open.get_mut(&member) else { return false };
        open.end = Some(end);
        !open.backlog.has_failed()
    }

    /// The Joins of all open members.
    pub(super) fn summary(&self, durable_end: u64) -> Vec<Join> {
        let as_of = self.appending.iter().copied().fold(durable_end, u64::min);
        self.open.values().map(|open| open.join(as_of)).collect()
    }
}

impl Open {
    fn join(&self, as_of: u64) -> Join {
        Join {
            member: self.link.member,
            link: Some(self.link.clone()),
            since: self.since,
            is_complete: true,
            neighbours: Neighbours::NONE,
            progress: Some(Progress { as_of, end: self.end }),
        }
    }
}
