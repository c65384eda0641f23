//! Parks idle logs, and wakes them. One ping for each pair of nodes replaces their heartbeats.
//!
//! The leader of a log decides, and asks each follower that is up. Invariant: a follower stays parked
//! only while its leader's node answers pings, and has not stopped that log since it asked.

use std::collections::BTreeMap;
use std::io::ErrorKind;
use std::sync::atomic::Ordering;
use std::sync::{Arc, Weak};
use std::time::Duration;

use futures_util::future::join_all;
use openraft::{LogIdOptionExt, ServerState};
use tokio::time::{Instant, sleep, sleep_until};

use crate::format::pulse::{Mark, Pulse};
use crate::format::wire::{Reply, Request};
use crate::host::core::{Host, Serving};
use crate::host::{balance, members};
use crate::net::peers::Lane;
use crate::net::pulses::Heard;
use crate::replica::group::Group;
use crate::replica::proposer::{Room, room};
use crate::replica::rest::{Standstill, standstill};
use crate::support::rules::{Rule, broken};

/// The pause between two logs, when many have to wake. All at once would overload the node.
const WAKE_PAUSE: Duration = Duration::from_millis(5);

/// Parks the log whenever this node leads it, and it is idle. Never returns.
pub(crate) async fn park(host: &Host, group: &Group) {
    let (peers, election) = (&host.shared.peers, host.shared.config.election);
    loop {
        group.rest.awake().await;
        let at = standstill(&group.raft);
        sleep(election * 2).await;
        let is_idle = standstill(&group.raft) == at && !group.rest.was_parked_within(election);
        let Some(followers) = is_idle.then(|| followers_to_park(host, group)).flatten() else { continue };
        group.rest.is_agreed.store(false, Ordering::Relaxed);
        group.rest.park(at);
        let request = Request::Park { log: group.name.to_string(), at, mark: peers.pulses.mark(peers.run()) };
        let asked = followers.iter().map(|raft| peers.call(*raft, Lane::Control, &request, election * 2));
        let all_agree = join_all(asked).await.iter().all(|reply| matches!(reply, Ok(Reply::Parked)));
        group.rest.is_agreed.store(all_agree, Ordering::Relaxed);
        // A node may have come back meanwhile.
        if !all_agree || followers_to_park(host, group) != Some(followers) {
            group.rest.wake();
        }
    }
}

/// The followers that are up. `None` if this node does not lead, or if the log still has work to do.
fn followers_to_park(host: &Host, group: &Group) -> Option<Vec<u64>> {
    let (metrics, shared) = (group.metrics(), &host.shared);
    let must_hand_over = group.is_stalled.load(Ordering::Relaxed)
        || shared.space.is_full() && room(&group.raft, &shared.peers, false) == Room::Enough;
    let is_durable = group.store.witness.seen().last.index() == metrics.last_log_index;
    let is_done = is_durable
        && metrics.last_applied.index() == metrics.last_log_index
        && members::is_settled(host, &metrics);
    if metrics.state != ServerState::Leader || must_hand_over || !is_done {
        return None;
    }
    let pulses = &shared.peers.pulses;
    let others =
        metrics.replication?.into_iter().filter(|(raft, _)| *raft != metrics.id && !pulses.is_down(*raft));
    others
        .map(|(raft, has)| (pulses.is_up(raft) && has.index() == metrics.last_log_index).then_some(raft))
        .collect()
}

/// Parks a follower at the request of its leader, which was at `mark` when it asked.
pub(crate) fn obey(group: &Group, at: Standstill, mark: Mark) -> Reply {
    if standstill(&group.raft) == at && group.applied.progress().borrow().end.checked_sub(1) == at.1 {
        // Park first. A ping that overtakes the check below then finds a log to wake.
        group.rest.park(at);
        let heard = group.shared.peers.pulses.heard(at.0.leader_id().node_id);
        if !heard.is_down
            && heard.mark.is_some_and(|seen| seen.run == mark.run && seen.changes <= mark.changes)
        {
            return Reply::Parked;
        }
        group.rest.wake();
    }
    Reply::Failed("the log is not idle on this node".to_string())
}

/// The pings to one peer that have failed in a row, and the time of the last answer before them.
type Misses = BTreeMap<u64, (u32, Instant)>;

/// Pings the other nodes, and wakes the logs that their answers or their silence concern.
pub(crate) async fn ping(node: Weak<Host>) {
    let mut misses = Misses::new();
    while let Some(host) = node.upgrade() {
        let (peers, election, begun) = (&host.shared.peers, host.shared.config.election, Instant::now());
        let ask = async |raft: u64| {
            let request = Request::Ping { since: peers.pulses.heard(raft).mark.unwrap_or_default() };
            let reply = peers.call(raft, Lane::Control, &request, election * 2).await;
            if let Ok(Reply::Pulse(pulse)) = &reply {
                host.hear(raft, pulse, begun.elapsed());
            }
            (raft, reply)
        };
        for (raft, reply) in join_all(peers.others().into_iter().map(ask)).await {
            let (count, since) = misses.entry(raft).or_insert((0, begun));
            match reply {
                Ok(Reply::Pulse(_)) => (*count, *since) = (0, begun),
                Err(error) if error.kind() == ErrorKind::Unsupported => host.hear_old_version(raft),
                // One miss proves nothing, because this node may have been paused.
                _ if *count > 0 && since.elapsed() >= election * 3 / 2 => host.miss(raft),
                _ => *count = 1,
            }
        }
        balance::step(&host);
        drop(host);
        sleep_until(begun + election / 2).await;
    }
}

impl Host {
    fn hear(&self, raft: u64, pulse: &Pulse, round_trip: Duration) {
        let peers = &self.shared.peers;
        let before = peers.pulses.heard(raft);
        // A ping can wait in a busy node, so trust a slow one only little.
        let round_trip =
            round_trip.min(before.round_trip + before.round_trip / 8 + Duration::from_micros(500));
        let heard = Heard { mark: Some(pulse.mark), leading: pulse.leading, round_trip, is_down: false };
        peers.pulses.hear(raft, heard);
        if pulse.is_full || peers.is_full(raft) == Some(true) {
            peers.report_full(raft, pulse.is_full);
        }
        for log in pulse.changed.iter().filter(|_| !broken(Rule::StopsReported)) {
            if let Some(Serving::Running(group)) = self.state_of(log) {
                group.rest.wake();
                group.retry_soon(raft);
            }
        }
        match before.mark {
            // A node that has restarted reports each log when it runs again.
            Some(mark) if mark.run != pulse.mark.run => self.wake_followers_of(raft),
            _ if before.is_down => self.welcome(raft),
            _ => {}
        }
    }

    fn hear_old_version(&self, raft: u64) {
        let before = self.shared.peers.pulses.heard(raft);
        self.shared.peers.pulses.hear(raft, Heard::default());
        if before.is_down || before.mark.is_some() {
            self.welcome(raft);
        }
    }

    /// A node is back, which may lack entries, or may think that it still leads.
    fn welcome(&self, raft: u64) {
        self.groups().iter().for_each(|group| group.retry_soon(raft));
        self.must_wake_all.notify_one();
    }

    fn miss(&self, raft: u64) {
        let pulses = &self.shared.peers.pulses;
        let before = pulses.heard(raft);
        pulses.hear(raft, Heard { is_down: true, leading: None, ..before });
        if !before.is_down && !broken(Rule::SilenceWakes) {
            self.wake_followers_of(raft);
        }
    }

    fn wake_followers_of(&self, leader: u64) {
        for group in self.groups() {
            if group.rest.parked().is_some_and(|(vote, _)| vote.leader_id().node_id == leader) {
                group.rest.wake();
            }
        }
    }
}

/// Wakes the logs that this node leads, after an event that concerns them all.
pub(crate) async fn wake_all(host: Arc<Host>) {
    loop {
        host.must_wake_all.notified().await;
        // The catalogue comes first, because the other logs follow its members.
        for group in host.groups().iter().rev().map(Arc::downgrade).collect::<Vec<_>>() {
            if group.upgrade().is_some_and(|group| group.raft.as_leader().is_ok() && group.rest.wake()) {
                sleep(WAKE_PAUSE).await;
            }
        }
    }
}
