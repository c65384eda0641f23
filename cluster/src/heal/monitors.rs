//! The tasks that look after a node's health while its logs run.
//!
//! Invariant: a node announces a generation only after it has saved it, and only to a peer that has
//! said what it remembers. Otherwise, an old copy could overwrite the proof against itself.

use std::sync::Arc;
use std::sync::atomic::Ordering;
use std::time::Duration;

use futures_util::future::join_all;
use openraft::{LogIdOptionExt, ServerState};
use tokio::time::{Instant, sleep, timeout};

use crate::format::messages::health::{Question, Told};
use crate::format::messages::wire::Request;
use crate::heal::health::LogHealth;
use crate::heal::inspect::discard_damaged;
use crate::heal::mender::Remedy;
use crate::net::peers::{Lane, Peers};
use crate::replica::group::Group;
use crate::replica::proposer::{Room, room};

/// The pause between two generations of a node that writes.
const GENERATION: Duration = Duration::from_secs(1);
/// The pause between two checks of a log.
const PAUSE: Duration = Duration::from_millis(250);
/// A disk is stalled if it makes no progress for this many election timeouts.
const STALLED: u32 = 8;
/// A leader hands over at most this often, because all disks may be slow.
const HAND_OVER: Duration = Duration::from_secs(10);

/// Saves and announces generations.
pub(crate) async fn announce_generations(peers: Arc<Peers>) {
    let mut saved = None;
    loop {
        let (begun, fences) = (Instant::now(), peers.ledger.fences());
        peers.ledger.advance();
        if peers.ledger.is_unsaved() || saved.is_none_or(|(_, then)| then != fences) {
            saved = peers.identity.save_ledger().await.ok().map(|generation| (generation, fences));
        }
        if let Some((generation, _)) = saved {
            let request = Request::Ask { log: String::new(), question: Question::Announce(generation) };
            let announce = async |raft: u64| {
                let link = peers
                    .links
                    .link(raft, Lane::Control)
                    .await
                    .ok()
                    .filter(|_| peers.ledger.fences() == fences)?;
                link.call(&request).await.ok()
            };
            join_all(peers.addresses.others().into_iter().map(|raft| timeout(GENERATION, announce(raft))))
                .await;
        }
        tokio::time::sleep_until(begun + GENERATION).await;
    }
}

/// Ends the healing of a log when it has reached the floor. Never returns.
pub(crate) async fn reach_floor(group: &Group, health: &LogHealth) -> Remedy {
    let (peers, name) = (&group.shared.peers, &group.name);
    let floor = peers.ledger.standing(name).floor;
    if peers.ledger.is_healing(name) {
        let is_new_copy = group.shared.map.get(name).is_some_and(|it| !it.is_complete_on(peers.raft()));
        while group.is_below_floor() {
            sleep(PAUSE / 10).await;
        }
        // Only the applied catalogue names all logs that this node may have started.
        while group.applied.state().applied < floor {
            sleep(PAUSE / 10).await;
        }
        let catalogue = group.applied.state().catalogue.clone();
        let logs = catalogue.logs.keys().filter(|key| catalogue.holds(key, peers.raft())).cloned().collect();
        let (config, log) = (group.shared.config.clone(), name.clone());
        if let Err(error) = group.io.run(move || discard_damaged(&config, &log)).await {
            tracing::warn!(log = %name, %error, "the damaged files could not be deleted");
        }
        peers.ledger.healed(name, logs);
        let _ = peers.identity.save_ledger().await;
        if !is_new_copy {
            health.healed(name, "the log has caught up after its fence");
        }
    }
    std::future::pending().await
}

/// Hands the leadership over if this node's disk is stalled or full. Returns if that gets stuck.
pub(crate) async fn watch_disk(group: &Group) -> Remedy {
    let (shared, store) = (&group.shared, &group.store);
    let (mut synced, mut applied) = ((0, Instant::now()), (0, Instant::now()));
    let mut next_attempt = Instant::now();
    loop {
        if group.rest.parked().is_some() {
            group.is_stalled.store(false, Ordering::Relaxed);
            group.rest.awake().await;
            (synced.1, applied.1) = (Instant::now(), Instant::now());
        }
        sleep(PAUSE).await;
        let is_stuck = |last: &mut (u64, Instant), done: u64, wanted: u64| {
            if done != last.0 || done >= wanted {
                *last = (done, Instant::now());
            }
            last.1.elapsed() >= shared.config.election * STALLED
        };
        let end = group.applied.progress().borrow().end;
        let is_stalled =
            is_stuck(&mut synced, store.witness.seen().last.next_index(), store.end().0.next_index())
                | is_stuck(&mut applied, end, store.witness.committed().next_index());
        if !group.is_stalled.swap(is_stalled, Ordering::Relaxed) && is_stalled {
            tracing::warn!(name: "stonelog.cluster.disk_stalled",
                log = %group.name, "the log makes no progress on this node's disk");
        }
        let is_full = shared.space.is_full() && room(&group.raft, &shared.peers, false) == Room::Enough;
        if (is_stalled || is_full) && next_attempt <= Instant::now() && group.raft.as_leader().is_ok() {
            next_attempt = Instant::now() + HAND_OVER;
            if !group.hand_over().await {
                return Remedy::Reopen;
            }
        }
    }
}

/// While the disk is full, asks the leader which records are truncated. The `TruncateFront` entry
/// waits behind the entries that this node refuses. Never returns.
pub(crate) async fn follow_front(group: &Group) -> Remedy {
    loop {
        group.rest.awake().await;
        sleep(PAUSE * 2).await;
        if group.shared.space.is_full()
            && group.metrics().state != ServerState::Leader
            && let Some(leader) = group.leader()
            && let Ok(Told::Report(report)) =
                group.shared.peers.links.ask(leader, &group.name, Question::Report).await
        {
            group.applied.truncate_front(report.first_offset);
        }
    }
}
