//! Parks idle logs, and wakes them. One ping for each pair of nodes replaces their heartbeats.
//!
//! The leader of a log decides, and asks each follower that is up. Invariant: a follower stays parked
//! only while its leader's node answers pings, and has not stopped that log since it asked.

use std::collections::BTreeSet;
use std::sync::Arc;
use std::sync::atomic::Ordering;
use std::time::Duration;

use futures_util::future::join_all;
use futures_util::stream::FuturesUnordered;
use futures_util::{FutureExt, StreamExt};
use openraft::{LogIdOptionExt, ServerState};
use tokio::sync::Notify;
use tokio::time::{Instant, sleep, sleep_until, timeout_at};

use crate::config::Config;
use crate::files::space::Space;
use crate::format::messages::pulse::{Mark, Pulse};
use crate::format::messages::wire::{Reply, Request};
use crate::format::parts::placement::Placements;
use crate::host::logs::{Logs, Serving};
use crate::host::members::voters::Voters;
use crate::host::placement::balance::Balancer;
use crate::net::peers::{Lane, Peers};
use crate::net::pulses::Heard;
use crate::replica::consensus::rest::{Standstill, standstill};
use crate::replica::group::{Group, Shared};
use crate::replica::proposer::{Room, room};
use crate::support::rules::{Rule, broken};

/// The pause between two logs, when many have to wake. All at once would overload the node.
const WAKE_PAUSE: Duration = Duration::from_millis(5);
/// A node that needs more than this many election timeouts for a ping is down, not busy.
const MOST_LAG: u32 = 8;

#[derive(Debug)]
pub(crate) struct Parking {
    config: Arc<Config>,
    peers: Arc<Peers>,
    space: Arc<Space>,
    logs: Arc<Logs>,
    balancer: Arc<Balancer>,
    voters: Arc<Voters>,
    must_wake_all: Notify,
}

impl Parking {
    pub(crate) fn new(
        shared: &Shared,
        logs: Arc<Logs>,
        balancer: Arc<Balancer>,
        voters: Arc<Voters>,
    ) -> Arc<Parking> {
        let Shared { config, peers, space, .. } = shared.clone();
        Arc::new(Parking { config, peers, space, logs, balancer, voters, must_wake_all: Notify::new() })
    }

    /// Parks the log whenever this node leads it, and it is idle. Never returns.
    pub(crate) async fn park(&self, group: &Group) {
        let (peers, election) = (&self.peers, self.config.election);
        loop {
            group.rest.awake().await;
            let at = standstill(&group.raft);
            sleep(election * 2).await;
            let is_idle = standstill(&group.raft) == at && !group.rest.was_parked_within(election);
            let Some(followers) = is_idle.then(|| self.followers_to_park(group)).flatten() else { continue };
            group.rest.is_agreed.store(false, Ordering::Relaxed);
            group.rest.park(at);
            let request = Request::Park {
                log: group.name.to_string(),
                at,
                mark: peers.pulses.mark(peers.identity.run()),
            };
            let patience = election * 2 + peers.pulses.slack();
            let asked =
                followers.iter().map(|raft| peers.links.call(*raft, Lane::Control, &request, patience));
            let all_agree = join_all(asked).await.iter().all(|reply| matches!(reply, Ok(Reply::Parked)));
            group.rest.is_agreed.store(all_agree, Ordering::Relaxed);
            // A node may have come back meanwhile.
            if !all_agree || self.followers_to_park(group) != Some(followers) {
                group.rest.wake();
            }
        }
    }

    /// The followers that are up. `None` if this node does not lead, or if the log still has work to do.
    fn followers_to_park(&self, group: &Group) -> Option<Vec<u64>> {
        let metrics = group.metrics();
        let must_hand_over = group.is_stalled.load(Ordering::Relaxed)
            || self.space.is_full() && room(&group.raft, &self.peers, false) == Room::Enough;
        let is_durable = group.store.witness.seen().last.index() == metrics.last_log_index;
        let is_done = is_durable
            && metrics.last_applied.index() == metrics.last_log_index
            && self.voters.can_rest(group, &metrics);
        if metrics.state != ServerState::Leader || must_hand_over || !is_done {
            return None;
        }
        let pulses = &self.peers.pulses;
        let others = metrics
            .replication?
            .into_iter()
            .filter(|(raft, _)| *raft != metrics.id && !pulses.is_down(*raft));
        others
            .map(|(raft, has)| (pulses.is_up(raft) && has.index() == metrics.last_log_index).then_some(raft))
            .collect()
    }

    /// Pings the other nodes, and wakes the logs that their answers or their silence concern.
    pub(crate) async fn ping(self: Arc<Self>) {
        let (mut pings, mut pinged) = (FuturesUnordered::new(), BTreeSet::new());
        loop {
            let new = self.peers.addresses.others().into_iter().filter(|raft| pinged.insert(*raft));
            pings.extend(new.map(|raft| self.ping_peer(raft).map(move |()| raft)));
            self.balancer.step();
            let next = Instant::now() + self.config.election / 2;
            while let Ok(Some(former)) = timeout_at(next, pings.next()).await {
                pinged.remove(&former);
            }
            sleep_until(next).await;
        }
    }

    /// Pings one node while it is a peer. Each has its own pace, so that a silent one delays no other.
    async fn ping_peer(&self, raft: u64) {
        let (mut misses, mut since, mut leads) = (0, Instant::now(), None);
        while self.peers.addresses.others().contains(&raft) {
            let (peers, election, begun) = (&self.peers, self.config.election, Instant::now());
            let heard = peers.pulses.heard(raft);
            let request = Request::Ping { since: heard.mark.unwrap_or_default() };
            // A node that has suddenly become very slow must not count as down for ever.
            let patience =
                election * if misses > 2 && misses % 2 == 1 { MOST_LAG } else { 2 } + heard.lag * 2;
            let reply = peers.links.call(raft, Lane::Control, &request, patience).await;
            match reply {
                Ok(Reply::Pulse(pulse)) => {
                    (misses, since) = (0, begun);
                    self.hear(raft, &pulse, begun.elapsed());
                    self.balancer.hear_leads(raft, &mut leads).await;
                }
                _ => {
                    // One miss proves nothing, because this node may have been paused.
                    if misses > 0 && since.elapsed() >= election * 3 / 2 {
                        self.miss(raft);
                    }
                    misses = u32::saturating_add(misses, 1);
                }
            }
            sleep_until(begun + election / 2).await;
        }
        // The last answer can have come after the node was forgotten. Its clock would then count for ever.
        self.peers.forget_answers(raft);
    }

    fn hear(&self, raft: u64, pulse: &Pulse, round_trip: Duration) {
        let peers = &self.peers;
        let before = peers.pulses.heard(raft);
        // One pause of a node must not delay the elections of the next seconds much.
        let election = self.config.election;
        let lag = round_trip.min(before.lag * 4 + election).clamp(before.lag * 31 / 32, election * MOST_LAG);
        // A ping can wait in a busy node, so trust a slow one only little.
        let round_trip =
            round_trip.min(before.round_trip + before.round_trip / 8 + Duration::from_micros(500));
        let (mark, leading, answered) = (Some(pulse.mark), pulse.leading, Some(Instant::now()));
        peers.pulses.hear(raft, Heard { mark, leading, round_trip, lag, answered, is_down: false });
        peers.clocks.hear(raft, pulse.millis);
        if pulse.is_full || peers.pulses.is_full(raft) == Some(true) {
            peers.pulses.report_full(raft, pulse.is_full);
        }
        for log in pulse.changed.iter().filter(|_| !broken(Rule::StopsReported)) {
            if let Some(Serving::Running(group)) = self.logs.state_of(log) {
                group.note_restart(raft);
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

    /// A node is back, which may lack entries, or may think that it still leads.
    fn welcome(&self, raft: u64) {
        self.logs.groups().iter().for_each(|group| group.retry_soon(raft));
        self.must_wake_all.notify_one();
    }

    fn miss(&self, raft: u64) {
        let pulses = &self.peers.pulses;
        let before = pulses.heard(raft);
        pulses.hear(raft, Heard { is_down: true, leading: None, ..before });
        if !before.is_down && !broken(Rule::SilenceWakes) {
            self.wake_followers_of(raft);
        }
    }

    fn wake_followers_of(&self, leader: u64) {
        for group in self.logs.groups() {
            group.note_restart(leader);
            if group.rest.parked().is_some_and(|(vote, _)| vote.leader_id().node_id == leader) {
                group.rest.wake();
            }
        }
    }

    /// Wakes the logs that this node leads, after an event that concerns them all.
    pub(crate) async fn wake_all(self: Arc<Self>) {
        loop {
            self.must_wake_all.notified().await;
            // The catalogue comes first, because the other logs follow its members.
            for group in self.logs.groups().iter().rev().map(Arc::downgrade).collect::<Vec<_>>() {
                if group.upgrade().is_some_and(|group| group.raft.as_leader().is_ok() && group.rest.wake()) {
                    sleep(WAKE_PAUSE).await;
                }
            }
        }
    }

    pub(crate) fn wake_all_soon(&self) {
        self.must_wake_all.notify_one();
    }

    /// Wakes the logs that this node leads, if their placement differs from the one in `before`.
    pub(crate) fn wake_placed(&self, before: &Placements, now: &Placements) {
        let is_changed =
            |key: &str| before.get(key).map(|it| it.version) != now.get(key).map(|it| it.version);
        if !Arc::ptr_eq(before, now) {
            self.logs
                .groups()
                .iter()
                .filter(|group| is_changed(&group.name) && group.raft.as_leader().is_ok())
                .for_each(|group| _ = group.rest.wake());
        }
    }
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
