//! The background task of a running log that purges its entries.
//!
//! Invariant: no task here blocks its thread. The runtime belongs to the user's program.

use std::sync::Arc;
use std::time::Duration;

use openraft::LogIdOptionExt;
use openraft::async_runtime::watch::WatchReceiver;
use tokio::time::sleep;

use crate::format::state::State;
use crate::replica::retention::holds::Hold;
use crate::replica::storage::machine::{Applied, Progress, Raft};
use crate::replica::storage::store::Store;
use crate::support::seed::small_in_tests;

/// The shortest pause between two attempts to purge.
const SHORTEST_PAUSE: Duration = Duration::from_millis(50);
/// The pause while the entries wait for the archive.
const ARCHIVE_PAUSE: Duration = Duration::from_secs(1);

/// A log of named values without records drops its old entries after this many new ones. Each time, it writes
/// all its values once, so a large one waits longer.
fn compact_entries(state: &State) -> u64 {
    (state.values.size().stored as u64 / 1024).max(small_in_tests(40, 4096))
}

/// It also drops them after this many bytes.
pub(crate) fn compact_bytes(state: &State) -> u64 {
    (state.values.encoded_bytes() as u64).max(8 << 20)
}

/// Purges entries whose records are truncated or copied. An entry can be purged only if a snapshot
/// covers it. This function therefore requests a snapshot first. While openraft sends a snapshot to
/// a follower, it purges nothing. So this function retries the purge.
pub(crate) async fn purge(raft: Raft, applied: Arc<Applied>, store: Arc<Store>, hold: Arc<Hold>) {
    let mut progress = applied.progress();
    let (mut done, mut compacted, mut compacted_bytes) = ((0, 0), store.indexes().start, 0);
    // A pass can free entries without moving the front.
    let mark = |now: &Progress| {
        (now.front(), if now.compacted > 0 { now.first_offset.saturating_add(now.pass) } else { 0 })
    };
    // The goal of a compaction must stand still, or a busy log would never reach it.
    let (mut goal, mut start) = (None, compacted);
    let mut pause = SHORTEST_PAUSE;
    loop {
        let due_bytes = compacted_bytes + compact_bytes(&applied.state());
        let due_end = compacted + compact_entries(&applied.state());
        let is_large = |now: &Progress| now.end >= due_end || store.growth.bytes() >= due_bytes;
        let is_due = |now: &Progress| now.offsets().is_empty() && (goal.is_some() || is_large(now));
        let changed = progress.wait_for(|now| mark(now) > done || is_due(now) || now.stopped);
        let Some(mut now) = changed.await.ok().map(|now| *now).filter(|now| !now.stopped) else { return };
        if mark(&now) <= done {
            if goal.is_none() {
                compacted_bytes = store.growth.bytes();
            }
            if applied.state().values.is_empty() {
                (compacted, goal) = (now.end, None);
                continue;
            }
            now.end = *goal.get_or_insert(now.end);
        }
        let (reading, needed) = (store.clone(), applied.state().kept.needed(now.first_offset));
        let (held, hold) = (store.indexes(), hold.clone());
        let search = move || {
            let wanted = reading.cut(now.front(), now.end)?.min(needed);
            Ok((wanted, hold.allow(&reading, wanted)))
        };
        let cut = match store.io.run(search).await {
            Ok((wanted, allowed)) if (allowed..wanted).contains(&store.indexes().start) => {
                sleep(ARCHIVE_PAUSE).await;
                continue;
            }
            Ok((_, allowed)) => allowed,
            Err(error) => {
                sleep(SHORTEST_PAUSE).await;
                // A snapshot reaches the state before the store, and a purge can overtake the search.
                if held.end >= now.end && held.start == store.indexes().start {
                    tracing::warn!(%error, "old entries could not be deleted, because they cannot be read");
                    sleep(Duration::from_secs(5)).await;
                }
                continue;
            }
        };
        let Some(last) = cut.checked_sub(1).filter(|_| cut > store.indexes().start) else {
            (done, compacted, goal) = (mark(&now), now.end.max(store.indexes().start), None);
            pause = SHORTEST_PAUSE;
            continue;
        };
        // A busy log gets new truncations all the time. Slow down only while nothing is purged.
        if std::mem::replace(&mut start, store.indexes().start) != start {
            pause = SHORTEST_PAUSE;
        }
        let covered = raft.metrics().borrow_watched().snapshot.index() >= Some(last);
        let trigger = raft.trigger();
        let asked = if covered { trigger.purge_log(last).await } else { trigger.snapshot().await };
        if asked.is_err() {
            return;
        }
        tokio::time::sleep(pause).await;
        pause = (pause * 2).min(Duration::from_secs(5));
    }
}
