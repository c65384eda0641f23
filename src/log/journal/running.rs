//! An open journal, as its members see it: they join it, take room in it, and append to it.
//!
//! Invariant: a failure of the journal costs no record. The commit then syncs its own store, which has
//! the same bytes. A thread that takes both locks takes `state` before `members`.

use std::sync::Arc;
use std::sync::atomic::{AtomicU64, Ordering};
use std::time::Duration;

use super::members::Members;
use super::room::{self, Room};
use crate::engine::{Backlog, Task};
use crate::error::{Error, Result};
use crate::format::redo::{Link, Mark, Record, summary};
use crate::log::Log;
use crate::support::mutant::{self, Mutant};
use crate::support::sync::{Mutex, lock};

/// A checkpoint follows this long after a record, or when [`Room::needs_checkpoint`]. It costs each busy
/// log one sync.
pub(super) const CHECKPOINT_AFTER: Duration = Duration::from_secs(10);

#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(super) enum Health {
    Working,
    /// From a failure until a checkpoint has succeeded.
    Failed,
    Closed,
}

pub(super) struct State {
    pub(super) log: Log,
    pub(super) room: Room,
    pub(super) health: Health,
    /// See [`Journal::allow`](super::Journal::allow).
    pub(super) is_allowed: bool,
    /// How many logs were opened with the journal.
    pub(super) admitted: usize,
    /// Whether records have come since the last summary that was written twice.
    pub(super) has_open_end: bool,
}

/// See the module's documentation.
pub(super) struct Running {
    pub(super) state: Mutex<State>,
    pub(super) members: Mutex<Members>,
    pub(super) checkpoint_task: Arc<Task>,
    pub(super) summary_task: Arc<Task>,
    /// The member with the last small commit, or 0 before the first one.
    pub(super) last_committer: AtomicU64,
}

impl Running {
    pub(super) fn log(&self) -> Log {
        lock(&self.state).log.clone()
    }

    pub(super) fn note_commit(&self, member: u64) -> bool {
        if !lock(&self.state).is_allowed {
            return false;
        }
        let last = self.last_committer.swap(member, Ordering::Relaxed);
        last != member && last != 0
    }

    /// If many logs get busy at once, their links delay the commits. But each idle member costs syncs, and
    /// makes the summaries longer.
    pub(super) fn invites_early(&self) -> bool {
        const MANY_LOGS: usize = 32;
        const MOST_EARLY_MEMBERS: usize = 256;
        let has_many_logs = lock(&self.state).admitted >= MANY_LOGS;
        has_many_logs && lock(&self.members).open().len() < MOST_EARLY_MEMBERS
    }

    pub(super) fn join(&self, link: Link, backlog: Arc<Backlog>) -> Result<()> {
        let state = lock(&self.state);
        let log = state.log.clone();
        // Under this lock, the offset is not below the cut of a checkpoint that has missed the member.
        let mut members = lock(&self.members);
        let join = members.join(link, backlog, log.durable_end());
        drop(members);
        drop(state);

        if let Err(error) = log.append(join.encode()) {
            lock(&self.members).release(join.member);
            self.note_failure(&error);
            return Err(error);
        }
        self.demand_summary();
        Ok(())
    }

    pub(super) fn reserve(&self, bytes: u64) -> bool {
        let mut state = lock(&self.state);
        if state.health != Health::Working || !state.is_allowed {
            return false;
        }
        let has_room = state.room.take(bytes);
        let needs_checkpoint = state.room.needs_checkpoint();
        drop(state);
        if needs_checkpoint {
            self.checkpoint_task.demand();
        }
        self.checkpoint_task.demand_within(CHECKPOINT_AFTER);
        has_room
    }

    /// Returns whether the journal stands in for the syncs of these writes.
    pub(super) fn append(&self, writes: &[&[u8]]) -> bool {
        let Some(ends) = writes.iter().map(|write| end_of(write)).collect::<Option<Vec<_>>>() else {
            debug_assert!(false, "a commit writes whole frames");
            return false;
        };
        let (log, start, summary) = self.begin_append();
        // In the same batch, the summary needs no sync of its own.
        let records: Vec<&[u8]> = summary.iter().map(Vec::as_slice).chain(writes.iter().copied()).collect();
        let appended = append_durably(&log, &records);

        let mut members = lock(&self.members);
        members.end_append(start);
        if let Err(error) = appended {
            drop(members);
            self.note_failure(&error);
            return false;
        }
        let mut all_count = true;
        for (member, end) in ends {
            all_count &= members.note_write(member, end);
        }
        drop(members);
        self.demand_summary();
        // A checkpoint may have begun since `reserve`. These bytes must leave the journal even if no more come.
        self.checkpoint_task.demand_within(CHECKPOINT_AFTER);
        all_count
    }

    /// Returns the log, its durable end, and a summary if one is due.
    fn begin_append(&self) -> (Log, u64, Vec<Vec<u8>>) {
        let mut state = lock(&self.state);
        let mut members = lock(&self.members);
        let start = state.log.durable_end();
        members.begin_append(start);
        let mut records = Vec::new();
        state.room.note_members(members.open().len());
        if state.room.needs_summary() {
            records = summary::once(&members.summary(start));
            state.room.note_summary(room::bytes_of(&records));
        }
        (state.log.clone(), start, records)
    }

    fn demand_summary(&self) {
        let was_demanded = std::mem::replace(&mut lock(&self.state).has_open_end, true);
        if !was_demanded {
            let delay = room::summary_delay(lock(&self.members).open().len());
            self.summary_task.demand_within(delay);
        }
    }

    /// Appends a summary that one bad block cannot destroy, because the writes may have stopped.
    pub(super) fn summarize(&self) {
        let mut state = lock(&self.state);
        let had_open_end = std::mem::take(&mut state.has_open_end);
        if !had_open_end || state.health != Health::Working {
            return;
        }
        let log = state.log.clone();
        let joins = lock(&self.members).summary(log.durable_end());
        let records = summary::twice(&joins, state.room.block_bytes());
        state.room.note_summary(room::bytes_of(&records));
        drop(state);
        if let Err(error) = log.append_batch(&records) {
            self.note_failure(&error);
        }
    }

    /// Returns whether the journal was working.
    pub(super) fn stop_sharing(&self) -> bool {
        let mut state = lock(&self.state);
        let was_working = state.health == Health::Working;
        if was_working {
            state.health = Health::Failed;
        }
        was_working
    }

    pub(super) fn note_failure(&self, error: &Error) {
        if self.stop_sharing() {
            tracing::warn!(%error,
                "the journal takes no records. Until it does again, each log syncs by itself, which is slower");
            self.checkpoint_task.demand();
        }
    }
}

fn append_durably(log: &Log, records: &[&[u8]]) -> Result<()> {
    if mutant::on(Mutant::JournalUnsynced) {
        return log.submit_batch(records).wait().map(drop);
    }
    log.append_batch(records)?;
    // So the MANIFEST proves that no store after the first unsealed one has an acknowledged write.
    log.core()?.await_seals()
}

/// The member of an encoded write, and the place after its last frame.
fn end_of(record: &[u8]) -> Option<(u64, Mark)> {
    let Record::Write(write) = Record::decode(record)? else { return None };
    Some((write.member, write.end()?))
}
