//! Fetches good copies of damaged entries from the other nodes.
//!
//! Readers get a copy at once, from memory. To write it into the files, the log restarts on this
//! node. Invariant: a log is cut at a damaged entry only if all other nodes show that the entries
//! from there on were never committed.

use std::io;
use std::sync::Arc;
use std::time::Duration;

use bytes::Bytes;
use openraft::LogIdOptionExt;
use tokio::time::{Instant, sleep};

use crate::format::entry::Entry;
use crate::format::messages::health::{Question, Told};
use crate::format::state::State;
use crate::heal::health::LogHealth;
use crate::heal::inspect::Found;
use crate::replica::group::Shared;
use crate::replica::storage::store::{Store, intact};
use crate::support::io::commands;

/// The pause between two rounds. It lets readers finish, and lets one restart mend several entries.
const PAUSE: Duration = Duration::from_millis(300);
/// The files are mended when the copies in memory reach this size.
pub(crate) const MOST_BYTES: usize = 64 << 20;
/// A round ends after this many entries for which no node has a copy.
const MOST_MISSES: usize = 8;

/// Why a running log must restart.
#[derive(Debug)]
pub(crate) enum Remedy {
    /// Write the copies in memory into the files.
    Mend,
    /// Take over this snapshot. It covers a damaged entry that the other nodes have purged.
    Adopt(Bytes),
    /// Give up the entries from this index on.
    Cut(u64),
    /// Opening the log again deals with the problem.
    Reopen,
}

enum Fetched {
    /// The entries below this index have a copy, or need none.
    Upto(u64),
    Remedy(Remedy),
    /// No node gave a copy, for these reasons.
    Missed(Vec<String>),
}

/// Fetches the damaged entries that readers report, until the log must restart.
pub(crate) async fn mend(shared: &Shared, health: &LogHealth, found: &Found, store: &Arc<Store>) -> Remedy {
    loop {
        store.holes.appeared().await;
        store.holes.retain(store.indexes());
        let (mut from, mut misses) = (0, Vec::new());
        while let Some(index) = store.holes.wanted_from(from) {
            if misses.len() >= MOST_MISSES || store.holes.copied_bytes() >= MOST_BYTES {
                break;
            }
            let fetched = fetch(shared, found, store, index).await;
            match fetched.unwrap_or_else(|error| Fetched::Missed(vec![error.to_string()])) {
                Fetched::Upto(end) => from = end,
                Fetched::Remedy(remedy) => return remedy,
                Fetched::Missed(reasons) => {
                    misses.push(trouble(shared, found, index, &reasons));
                    from = index.saturating_add(1);
                }
            }
        }
        let trouble = misses.into_iter().next();
        let before = std::mem::replace(&mut health.repairs().trouble, trouble.clone());
        if let (None, Some(why)) = (before, trouble) {
            tracing::error!(name: "stonelog.cluster.no_copy",
                log = found.name, why, "a damaged entry cannot be healed");
        }
        sleep(PAUSE).await;
        let may_mend = health.repairs().next_mend.is_none_or(|time| time <= Instant::now());
        if may_mend && store.holes.copy_from(0).is_some() && !shared.space.is_full() {
            return Remedy::Mend;
        }
        if store.holes.count() == 0 {
            health.repairs().trouble = None;
        }
    }
}

fn trouble(shared: &Shared, found: &Found, index: u64, reasons: &[String]) -> String {
    let effect = match found.applied.bypass(index) {
        true => "Its records cannot be read",
        false => "The log does not get past that entry",
    };
    let repair = |flags| commands("repair", &shared.config.directory, flags);
    let advice = match shared.map.others(&found.name, &shared.peers).is_empty() {
        true => format!("there is no other node. {effect}. Stop the node, and run {}", repair("")),
        false => format!(
            "{}. {effect}, and no replica that is behind it can catch up from here. Start a node that has \
             the entry. If none has it, stop all nodes, and run {} on one",
            reasons.join(", "),
            repair(" --start-alone")
        ),
    };
    format!("entry {index} is damaged on this node, and no copy can be fetched: {advice}")
}

/// Fetches the damaged entry at `start`, and the damaged entries right after it.
async fn fetch(shared: &Shared, found: &Found, store: &Arc<Store>, start: u64) -> io::Result<Fetched> {
    let (cuts, reading) = (store.witness.cuts(), store.clone());
    let Some(last) = store.end().0.filter(|last| last.index() >= start) else {
        return Ok(Fetched::Upto(u64::MAX));
    };
    let next = store.io.run(move || reading.first_intact(start..last.index().saturating_add(1))).await?;
    let (end, anchor) =
        next.as_ref().map_or((Some(last).next_index(), last), |next| (next.log_id.index(), next.log_id));
    let is_valid = || store.witness.cuts() == cuts && store.end().0.next_index() > anchor.index();
    if end == start {
        // The read failed only once. Do not trust that place of the disk.
        store.holes.fill(next.into_iter().collect(), is_valid);
        return Ok(Fetched::Upto(start.saturating_add(1)));
    }
    let (committed, others) =
        (store.witness.committed().next_index(), shared.map.others(&found.name, &shared.peers));
    let (mut next, mut reasons, mut lacking) = (start, Vec::new(), 0);
    for raft in &others {
        while next < end && store.holes.copied_bytes() < MOST_BYTES {
            let question = Question::Entries { start: next, end, anchor, committed };
            match shared.peers.links.ask(*raft, &found.name, question).await {
                Ok(Told::Entries(entries)) if are_within(&entries, next, end) => {
                    next += entries.len() as u64;
                    store.holes.fill(entries, is_valid);
                    continue;
                }
                Ok(Told::Snapshot(state)) if covers(&state, next.saturating_add(1)) => {
                    return Ok(Fetched::Remedy(Remedy::Adopt(state)));
                }
                Ok(Told::Lacking) => {
                    lacking += 1;
                    reasons.push(format!("{} (it lacks the entry)", shared.peers.addresses.name(*raft)));
                }
                Ok(_) => {
                    reasons.push(format!("{} (it sent other entries)", shared.peers.addresses.name(*raft)))
                }
                Err(why) => reasons.push(why),
            }
            break;
        }
    }
    if next > start {
        tracing::warn!(name: "stonelog.cluster.damage",
            log = found.name, first = start, entries = next - start,
            "damaged entries were fetched from another node");
        if next < end {
            store.holes.want(next);
        }
        return Ok(Fetched::Upto(next));
    }
    let is_ours_alone = lacking > 0 && lacking == others.len() && start >= committed && is_valid();
    Ok(if is_ours_alone { Fetched::Remedy(Remedy::Cut(start)) } else { Fetched::Missed(reasons) })
}

pub(crate) fn are_within(entries: &[Entry], start: u64, end: u64) -> bool {
    entries.first().is_some_and(|first| first.log_id.index() == start) && entries.len() as u64 <= end - start
}

pub(crate) fn covers(state: &Bytes, end: u64) -> bool {
    State::decode(state.clone()).is_ok_and(|state| state.end() >= end)
}

/// Fetches a snapshot that covers the entries below the index `end`. An error names the nodes that
/// gave none.
pub(crate) async fn fetch_snapshot(shared: &Shared, log: &str, end: u64) -> Result<Bytes, String> {
    let mut reasons = Vec::new();
    for raft in shared.map.others(log, &shared.peers) {
        match shared.peers.links.ask(raft, log, Question::Snapshot { end }).await {
            Ok(Told::Snapshot(state)) if covers(&state, end) => return Ok(state),
            Ok(_) => {
                reasons.push(format!("{} (it sent another snapshot)", shared.peers.addresses.name(raft)))
            }
            Err(why) => reasons.push(why),
        }
    }
    Err(if reasons.is_empty() { "there is no other node".to_string() } else { reasons.join(", ") })
}

/// Keeps this node's own copies of the entries in `indexes`, as far as it can still read them from
/// a cache or an open file. Reports the first other entry of each run as a hole.
pub(crate) fn rescue(store: &Store, indexes: std::ops::Range<u64>) -> io::Result<()> {
    let (cuts, kept) = (store.witness.cuts(), store.indexes());
    let (mut entries, mut bytes) = (Vec::new(), store.holes.copied_bytes());
    for index in indexes.start.max(kept.start)..indexes.end.min(kept.end) {
        let Some(entry) = intact(store.entry(index))?.filter(|_| bytes < MOST_BYTES) else { break };
        bytes += entry.bytes();
        entries.push(entry);
    }
    let end = entries.last().map(|last| last.log_id).next_index();
    store.holes.fill(entries, || store.witness.cuts() == cuts && store.end().0.next_index() >= end);
    Ok(())
}
