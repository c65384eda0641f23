//! Asks the other nodes for good copies of damaged entries, and for snapshots.
//!
//! Invariant: a copy counts only if the log was not cut while it was on its way. Another entry may have its
//! index by then.

use std::io;
use std::ops::Range;
use std::sync::Arc;

use bytes::Bytes;
use openraft::LogIdOptionExt;

use crate::format::entry::Entry;
use crate::format::ids::LogId;
use crate::format::messages::health::{Question, Told};
use crate::format::state::State;
use crate::replica::group::Shared;
use crate::replica::storage::store::Store;

/// The files are mended when the copies in memory reach this size.
pub(super) const MOST_BYTES: usize = 64 << 20;

pub(super) enum Fetched {
    /// The entries below this index have a copy, or need none.
    Upto(u64),
    /// Another node has purged the entry. This snapshot covers it.
    Snapshot(Bytes),
    /// All other nodes show that the entry was never committed.
    Uncommitted,
    /// No node gave a copy, for these reasons.
    Missed(Vec<String>),
}

/// How the questions to one node have ended.
enum Answered {
    Enough,
    Snapshot(Bytes),
    Lacking,
    Failed(String),
}

/// A run of damaged entries.
struct Gap<'a> {
    store: &'a Store,
    /// The indexes that have no copy yet.
    missing: Range<u64>,
    /// A later entry of this log. It tells another node which history is meant.
    anchor: LogId,
    /// The index after the last entry that is known to be committed.
    committed: u64,
    /// How often the log had been cut when the gap was found.
    cuts: u64,
}

/// Fetches the damaged entry at `start`, and the damaged entries right after it.
pub(super) async fn fetch_entries(
    shared: &Shared,
    log: &str,
    store: &Arc<Store>,
    start: u64,
) -> io::Result<Fetched> {
    let cuts = store.witness.cuts();
    let Some(last) = store.end().0.filter(|last| last.index() >= start) else {
        return Ok(Fetched::Upto(u64::MAX));
    };
    let log_end = last.index().saturating_add(1);
    let reading = store.clone();
    let next_intact = store.io.run(move || reading.first_intact(start..log_end)).await?;
    let next_id = next_intact.as_ref().map(|entry| entry.log_id);
    let gap = Gap {
        store,
        missing: start..next_id.index().unwrap_or(log_end),
        anchor: next_id.unwrap_or(last),
        committed: store.witness.committed().next_index(),
        cuts,
    };
    if gap.missing.is_empty() {
        // The read failed only once. Do not trust that place of the disk.
        store.holes.fill(Vec::from_iter(next_intact), || gap.is_current());
        return Ok(Fetched::Upto(start.saturating_add(1)));
    }
    Ok(gap.ask_all(shared, log).await)
}

impl Gap<'_> {
    fn is_current(&self) -> bool {
        self.store.witness.cuts() == self.cuts && self.store.end().0.next_index() > self.anchor.index()
    }

    async fn ask_all(mut self, shared: &Shared, log: &str) -> Fetched {
        let start = self.missing.start;
        let others = shared.map.others(log, &shared.peers);
        let mut reasons = Vec::new();
        let mut lacking = 0;
        for raft in &others {
            match self.ask(shared, log, *raft).await {
                Answered::Enough => break,
                Answered::Snapshot(state) => return Fetched::Snapshot(state),
                Answered::Lacking => {
                    lacking += 1;
                    reasons.push(blame(shared, *raft, "it lacks the entry"));
                }
                Answered::Failed(why) => reasons.push(why),
            }
        }

        let next = self.missing.start;
        if next > start {
            tracing::warn!(name: "stonelog.cluster.damage",
                log, first = start, entries = next - start, "damaged entries were fetched from another node");
            if !self.missing.is_empty() {
                self.store.holes.want(next);
            }
            return Fetched::Upto(next);
        }
        let is_ours_alone = !others.is_empty() && lacking == others.len();
        if is_ours_alone && start >= self.committed && self.is_current() {
            return Fetched::Uncommitted;
        }
        Fetched::Missed(reasons)
    }

    async fn ask(&mut self, shared: &Shared, log: &str, raft: u64) -> Answered {
        while !self.missing.is_empty() && self.store.holes.copied_bytes() < MOST_BYTES {
            let Range { start, end } = self.missing;
            let question = Question::Entries { start, end, anchor: self.anchor, committed: self.committed };
            let entries = match shared.peers.links.ask(raft, log, question).await {
                Ok(Told::Entries(entries)) if are_within(&entries, start..end) => entries,
                Ok(Told::Snapshot(state)) if covers(&state, start + 1) => return Answered::Snapshot(state),
                Ok(Told::Lacking) => return Answered::Lacking,
                Ok(_) => return Answered::Failed(blame(shared, raft, "it sent other entries")),
                Err(why) => return Answered::Failed(why),
            };
            self.missing.start += entries.len() as u64;
            assert!(self.missing.start <= end, "no copy replaces an intact entry");
            self.store.holes.fill(entries, || self.is_current());
        }
        Answered::Enough
    }
}

/// Fetches a snapshot that covers the entries below the index `end`. An error names the nodes that
/// gave none.
pub(crate) async fn fetch_snapshot(shared: &Shared, log: &str, end: u64) -> Result<Bytes, String> {
    let mut reasons = Vec::new();
    for raft in shared.map.others(log, &shared.peers) {
        match shared.peers.links.ask(raft, log, Question::Snapshot { end }).await {
            Ok(Told::Snapshot(state)) if covers(&state, end) => return Ok(state),
            Ok(_) => reasons.push(blame(shared, raft, "it sent another snapshot")),
            Err(why) => reasons.push(why),
        }
    }
    if reasons.is_empty() {
        return Err("there is no other node".to_string());
    }
    Err(reasons.join(", "))
}

fn blame(shared: &Shared, raft: u64, why: &str) -> String {
    format!("{} ({why})", shared.peers.addresses.name(raft))
}

/// Whether `entries` are the first ones of `asked`.
pub(in crate::heal) fn are_within(entries: &[Entry], asked: Range<u64>) -> bool {
    let first = entries.first().map(|entry| entry.log_id.index());
    first == Some(asked.start) && entries.len() as u64 <= asked.end.saturating_sub(asked.start)
}

pub(in crate::heal) fn covers(state: &Bytes, end: u64) -> bool {
    State::decode(state.clone()).is_ok_and(|state| state.end() >= end)
}
