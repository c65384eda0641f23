//! Replaces the damaged entries of a running log with good copies.
//!
//! Readers get a copy at once, from memory. To write it into the files, the log restarts on this
//! node. Invariant: a log is cut at a damaged entry only if all other nodes show that the entries
//! from there on were never committed.

use std::io;
use std::ops::{ControlFlow, Range};
use std::sync::Arc;
use std::time::Duration;

use bytes::Bytes;
use openraft::LogIdOptionExt;
use stonelog::internals::OptionsInternals;
use tokio::time::{Instant, sleep};

use crate::config::Config;
use crate::format::entry::Entry;
use crate::heal::health::LogHealth;
use crate::heal::holes::fetch::{Fetched, MOST_BYTES, fetch_entries};
use crate::heal::inspect::{Found, directory, options};
use crate::replica::group::Shared;
use crate::replica::storage::store::{Store, intact};
use crate::support::io::commands;

/// The pause between two rounds. It lets readers finish, and lets one restart mend several entries.
const PAUSE: Duration = Duration::from_millis(300);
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

/// What became of the copies that were to go into the files.
pub(crate) enum Mended {
    Written,
    /// No segment can take them.
    NoPlace,
}

/// Fetches the damaged entries that readers report, until the log must restart.
pub(crate) async fn mend(shared: &Shared, health: &LogHealth, found: &Found, store: &Arc<Store>) -> Remedy {
    loop {
        store.holes.appeared().await;
        store.holes.retain(store.indexes());
        match fetch_round(shared, found, store).await {
            ControlFlow::Break(remedy) => return remedy,
            ControlFlow::Continue(trouble) => show_trouble(health, &found.name, trouble),
        }
        sleep(PAUSE).await;
        let is_due = health.repairs().next_mend.is_none_or(|time| time <= Instant::now());
        let has_copies = store.holes.copy_from(0).is_some();
        if is_due && has_copies && !shared.space.is_full() {
            return Remedy::Mend;
        }
        if store.holes.count() == 0 {
            show_trouble(health, &found.name, None);
        }
    }
}

/// Unless the log must restart, returns what to say of the first entry that got no copy.
async fn fetch_round(
    shared: &Shared,
    found: &Found,
    store: &Arc<Store>,
) -> ControlFlow<Remedy, Option<String>> {
    let mut from = 0;
    let mut misses = Vec::new();
    while let Some(index) = store.holes.wanted_from(from) {
        if misses.len() >= MOST_MISSES || store.holes.copied_bytes() >= MOST_BYTES {
            break;
        }
        let fetched = fetch_entries(shared, &found.name, store, index).await;
        match fetched.unwrap_or_else(|error| Fetched::Missed(vec![error.to_string()])) {
            Fetched::Upto(end) => from = end,
            Fetched::Snapshot(state) => return ControlFlow::Break(Remedy::Adopt(state)),
            Fetched::Uncommitted => return ControlFlow::Break(Remedy::Cut(index)),
            Fetched::Missed(reasons) => {
                misses.push(trouble(shared, found, index, &reasons));
                from = index.saturating_add(1);
            }
        }
        assert!(from > index, "a round ends");
    }
    ControlFlow::Continue(misses.into_iter().next())
}

fn show_trouble(health: &LogHealth, log: &str, trouble: Option<String>) {
    let is_new = health.repairs().trouble.is_none();
    if is_new && let Some(why) = &trouble {
        tracing::error!(name: "stonelog.cluster.no_copy", log, why, "a damaged entry cannot be healed");
    }
    health.repairs().trouble = trouble;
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

/// Writes good copies of damaged entries into the files of a closed log. Blocks.
pub(crate) fn write_copies(config: &Config, name: &str, copies: &[Entry]) -> io::Result<Mended> {
    // The last close may have failed.
    let log = options(config).open(directory(config, name))?;
    let kept = log.offsets();
    log.close()?;
    let wanted = copies.iter().filter(|entry| kept.contains(&entry.log_id.index()));
    let records: Vec<(u64, Vec<u8>)> = wanted.map(|entry| (entry.log_id.index(), entry.encode())).collect();
    match options(config).mend(directory(config, name), &records) {
        Ok(_) => Ok(Mended::Written),
        Err(stonelog::Error::RepairRefused { .. }) => Ok(Mended::NoPlace),
        Err(error) => Err(error.into()),
    }
}

/// Keeps this node's own copies of the entries in `indexes`, as far as it can still read them from
/// a cache or an open file. Reports the first other entry of each run as a hole.
pub(super) fn rescue(store: &Store, indexes: Range<u64>) -> io::Result<()> {
    let cuts = store.witness.cuts();
    let kept = store.indexes();
    let mut entries = Vec::new();
    let mut bytes = store.holes.copied_bytes();
    for index in indexes.start.max(kept.start)..indexes.end.min(kept.end) {
        let Some(entry) = intact(store.entry(index))? else { break };
        if bytes >= MOST_BYTES {
            break;
        }
        bytes += entry.bytes();
        entries.push(entry);
    }
    let end = entries.last().map(|last| last.log_id).next_index();
    store.holes.fill(entries, || store.witness.cuts() == cuts && store.end().0.next_index() >= end);
    Ok(())
}
