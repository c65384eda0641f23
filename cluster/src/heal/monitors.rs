//! The tasks that look after a node's health while its logs run.
//!
//! Invariant: a node announces a generation only after it has saved it, and only to a peer that has
//! said what it remembers. Otherwise, an old copy could overwrite the proof against itself.

use std::sync::Arc;
use std::sync::atomic::Ordering;
use std::time::Duration;

use futures_util::future::join_all;
use openraft::{LogIdOptionExt, ServerState};
use tokio::time::{Instant, sleep, sleep_until, timeout};

use crate::format::ids::LogId;
use crate::format::messages::health::{Generation, Question, Told};
use crate::format::messages::wire::Request;
use crate::heal::aside::discard_damaged;
use crate::heal::health::LogHealth;
use crate::heal::holes::mender::Remedy;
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

/// A generation that is on the disk.
#[derive(Clone, Copy)]
struct Saved {
    generation: Generation,
    /// How often all logs had been fenced by then.
    fences: u64,
}

/// Saves and announces generations.
pub(crate) async fn announce_generations(peers: Arc<Peers>) {
    let mut saved: Option<Saved> = None;
    loop {
        let begun = Instant::now();
        let fences = peers.ledger.fences();
        peers.ledger.advance();
        if peers.ledger.is_unsaved() || saved.is_none_or(|saved| saved.fences != fences) {
            // After a failure, the next round tries again.
            let generation = peers.identity.save_ledger().await.ok();
            saved = generation.map(|generation| Saved { generation, fences });
        }
        if let Some(saved) = saved {
            assert_eq!(saved.fences, fences, "each fence is saved before the next announcement");
            let others = peers.addresses.others().into_iter();
            join_all(others.map(|raft| timeout(GENERATION, announce(&peers, raft, saved)))).await;
        }
        sleep_until(begun + GENERATION).await;
    }
}

/// Drops all errors, because a peer that misses one generation gets the next.
async fn announce(peers: &Peers, raft: u64, saved: Saved) {
    let Ok(link) = peers.links.link(raft, Lane::Control).await else { return };
    // The peer's greeting may just have shown that this directory is an old copy.
    if peers.ledger.fences() != saved.fences {
        return;
    }
    let request = Request::Ask { log: String::new(), question: Question::Announce(saved.generation) };
    let _ = link.call(&request).await;
}

/// Ends the healing of a log when it has reached the floor. Never returns.
pub(crate) async fn reach_floor(group: &Group, health: &LogHealth) -> Remedy {
    let peers = &group.shared.peers;
    let floor = peers.ledger.standing(&group.name).floor;
    if peers.ledger.is_healing(&group.name) {
        let placement = group.shared.map.get(&group.name);
        let is_new_copy = placement.is_some_and(|placement| !placement.is_complete_on(peers.raft()));
        // Only the applied catalogue names all logs that this node may have started.
        while group.is_below_floor() || group.applied.state().applied < floor {
            sleep(PAUSE / 10).await;
        }
        end_healing(group, floor).await;
        if !is_new_copy {
            health.healed(&group.name, "the log has caught up after its fence");
        }
    }
    std::future::pending().await
}

async fn end_healing(group: &Group, floor: Option<LogId>) {
    let peers = &group.shared.peers;
    let catalogue = group.applied.state().catalogue.clone();
    let own_logs = catalogue.logs.keys().filter(|key| catalogue.holds(key, peers.raft())).cloned().collect();

    assert!(group.applied.state().applied >= floor, "the old files stay until the log is whole");
    let config = group.shared.config.clone();
    let name = group.name.clone();
    if let Err(error) = group.io.run(move || discard_damaged(&config, &name)).await {
        tracing::warn!(log = %group.name, %error, "the damaged files could not be deleted");
    }
    peers.ledger.healed(&group.name, own_logs);
    // A floor that stays on the disk does no harm, and the next generation saves the ledger again.
    let _ = peers.identity.save_ledger().await;
}

/// Notices that an index no longer rises.
struct Headway {
    done: u64,
    since: Instant,
}

impl Headway {
    fn new() -> Headway {
        Headway { done: 0, since: Instant::now() }
    }

    /// For how long `done` has stayed the same, below `wanted`.
    fn stuck_for(&mut self, done: u64, wanted: u64) -> Duration {
        if done != self.done || done >= wanted {
            *self = Headway { done, since: Instant::now() };
        }
        self.since.elapsed()
    }
}

/// Hands the leadership over if this node's disk is stalled or full. Returns if that gets stuck.
pub(crate) async fn watch_disk(group: &Group) -> Remedy {
    let Group { shared, store, .. } = group;
    let mut syncing = Headway::new();
    let mut applying = Headway::new();
    let mut next_attempt = Instant::now();
    loop {
        if group.rest.parked().is_some() {
            show_stall(group, false);
            group.rest.awake().await;
            syncing.since = Instant::now();
            applying.since = Instant::now();
        }
        sleep(PAUSE).await;
        let applied = group.applied.progress().borrow().end;
        let synced = store.witness.seen().last.next_index();
        let sync_wait = syncing.stuck_for(synced, store.end().0.next_index());
        let apply_wait = applying.stuck_for(applied, store.witness.committed().next_index());
        let is_stalled = sync_wait.max(apply_wait) >= shared.config.election * STALLED;
        show_stall(group, is_stalled);

        let is_full = shared.space.is_full() && room(&group.raft, &shared.peers, false) == Room::Enough;
        let may_hand_over = next_attempt <= Instant::now() && group.raft.as_leader().is_ok();
        if (is_stalled || is_full) && may_hand_over {
            next_attempt = Instant::now() + HAND_OVER;
            if !group.hand_over().await {
                return Remedy::Reopen;
            }
        }
    }
}

fn show_stall(group: &Group, is_stalled: bool) {
    let was_stalled = group.is_stalled.swap(is_stalled, Ordering::Relaxed);
    if is_stalled && !was_stalled {
        tracing::warn!(name: "stonelog.cluster.disk_stalled",
            log = %group.name, "the log makes no progress on this node's disk");
    }
}

/// While the disk is full, asks the leader which records are truncated. The `TruncateFront` entry
/// waits behind the entries that this node refuses. Never returns.
pub(crate) async fn follow_front(group: &Group) -> Remedy {
    loop {
        group.rest.awake().await;
        sleep(PAUSE * 2).await;
        if !group.shared.space.is_full() || group.metrics().state == ServerState::Leader {
            continue;
        }
        // This log takes no entries now, and what it has reserved for them may be all that fills the disk.
        group.store.free_memory();
        let Some(leader) = group.leader() else { continue };
        let told = group.shared.peers.links.ask(leader, &group.name, Question::Report).await;
        // Without an answer, the next round asks again.
        if let Ok(Told::Report(report)) = told {
            group.applied.truncate_front(report.first_offset);
        }
    }
}
