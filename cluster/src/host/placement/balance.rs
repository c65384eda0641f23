//! Spreads the leaders over the nodes. A placed log goes to its preferred leader. Of the logs that
//! are on every node, each node leads about the same number.
//!
//! Invariant: a node gives such a log away only to a node that leads clearly fewer. So a few logs
//! never move, and many logs come to rest.

use std::sync::Arc;
use std::sync::atomic::{AtomicBool, Ordering};
use std::time::Duration;

use futures_util::{StreamExt, stream};
use tokio::time::Instant;

use crate::config::Config;
use crate::files::space::Space;
use crate::format::messages::inquiry::Inquiry;
use crate::format::messages::pulse::Mark;
use crate::format::names::split;
use crate::format::parts::placement::Placement;
use crate::format::state::CATALOGUE;
use crate::host::leading::reachable_leader;
use crate::host::logs::{AT_A_TIME, Logs};
use crate::net::peers::Peers;
use crate::replica::group::{Group, Shared};
use crate::replica::map::Map;
use crate::support::lock;
use crate::support::runtime::random;

/// The nodes may differ by this many logs.
const TOLERATED: u64 = 2;
/// The most logs that one step moves. Each needs an election.
const MOST_MOVES: usize = 4;
/// The preferred leader may be unable to lead, so a log is offered to it only this often.
const OFFER: Duration = Duration::from_secs(5);

#[derive(Debug)]
pub(crate) struct Balancer {
    config: Arc<Config>,
    peers: Arc<Peers>,
    map: Arc<Map>,
    space: Arc<Space>,
    logs: Arc<Logs>,
    /// Whether the node is handing its logs over before it stops.
    is_leaving: AtomicBool,
}

impl Balancer {
    pub(crate) fn new(shared: &Shared, logs: Arc<Logs>) -> Arc<Balancer> {
        let Shared { config, peers, map, space, .. } = shared.clone();
        Arc::new(Balancer { config, peers, map, space, logs, is_leaving: AtomicBool::new(false) })
    }

    /// Counts the logs that this node leads, and starts to hand a few of them over if they are too many.
    pub(crate) fn step(&self) {
        let (peers, groups) = (&self.peers, self.logs.groups());
        let is_unfit = self.is_unfit(&groups);
        let own = peers.raft();
        let mut led: Vec<_> =
            groups.iter().filter(|it| &*it.name != CATALOGUE && it.leader() == Some(own)).collect();
        peers.pulses.set_awake(led.iter().filter(|group| group.rest.parked().is_none()).count());
        self.offer_placed(&groups);
        led.retain(|group| self.map.get(&group.name).is_none());
        let count = led.len() as u64;
        peers.pulses.set_leading((!is_unfit).then_some(count));
        let others = peers
            .addresses
            .others()
            .into_iter()
            .filter_map(|raft| Some((peers.pulses.heard(raft).leading?, raft)));
        let Some((fewest, transferee)) =
            others.min().filter(|(fewest, _)| count > fewest.saturating_add(TOLERATED))
        else {
            return;
        };
        if is_unfit || led.iter().any(|group| group.transferee.borrow().is_some()) {
            return;
        }
        led.retain(|group| self.config.log_with_kept_leader.as_deref() != Some(split(&group.name).0));
        // Prefer parked logs, because a move interrupts appends.
        led.sort_by_cached_key(|group| (group.rest.parked().is_none(), random()));
        for (group, _) in led.iter().zip(0..((count - fewest) / 8).max(1)).take(MOST_MOVES) {
            let _ = group.transferee.send_replace(Some(transferee));
        }
    }

    fn is_unfit(&self, groups: &[Arc<Group>]) -> bool {
        self.space.is_full()
            || self.is_leaving.load(Ordering::Relaxed)
            || self.logs.is_starting_logs()
            || groups.iter().any(|group| group.is_stalled.load(Ordering::Relaxed))
    }

    /// The preferred leader of a placed log, if the balancer would hand the log to it now.
    pub(crate) fn fit_leader(&self, placement: &Placement) -> Option<u64> {
        let (raft, pulses) = (*placement.wish.nodes.first()?, &self.peers.pulses);
        let leading = if raft == self.peers.raft() { pulses.leading() } else { pulses.heard(raft).leading };
        (leading.is_some() && placement.before.is_none()).then_some(raft)
    }

    /// Notes which placed logs this node leads, and hands a few to their preferred leaders.
    fn offer_placed(&self, groups: &[Arc<Group>]) {
        let (peers, placements) = (&self.peers, self.map.all());
        let own = peers.raft();
        let placed = groups.iter().filter_map(|group| Some((group, placements.get(&*group.name)?)));
        let led: Vec<_> = placed
            .filter_map(|(group, it)| {
                Some((group, it, reachable_leader(group).filter(|(raft, _)| *raft == own)?.1))
            })
            .collect();
        if self
            .map
            .set_led_by(own, led.iter().map(|(group, _, term)| (group.name.to_string(), *term)).collect())
        {
            peers.pulses.note_leads();
        }
        let under_way = led.iter().filter(|(group, ..)| group.transferee.borrow().is_some()).count();
        let offers = led.iter().filter_map(|(group, it, _)| Some((group, self.fit_leader(it)?)));
        let mut offers: Vec<_> = offers.filter(|(_, raft)| *raft != own).collect();
        offers.sort_by_cached_key(|_| random());
        let is_due = |(group, _): &(&&Arc<Group>, u64)| {
            let mut offered = lock(&group.offered);
            let is_due = offered.is_none_or(|at| at.elapsed() >= OFFER);
            *offered = if is_due { Some(Instant::now()) } else { *offered };
            is_due
        };
        for (group, transferee) in
            offers.into_iter().filter(is_due).take(MOST_MOVES.saturating_sub(under_way))
        {
            let _ = group.transferee.send_replace(Some(transferee));
        }
    }

    /// Asks a node what it leads, unless its pings show no change since `known`.
    pub(crate) async fn hear_leads(&self, raft: u64, known: &mut Option<Mark>) {
        let heard = self.peers.pulses.heard(raft);
        if !heard.is_down && heard.mark != *known && !self.map.all().is_empty() {
            let patience = self.config.election + heard.lag * 2;
            if let Some(terms) = self.peers.links.inquire(raft, Inquiry::Leads, patience).await {
                self.map.set_led_by(raft, terms);
                *known = heard.mark;
            }
        }
    }

    /// Transfers the leadership of all logs to other nodes, and asks for no more.
    pub(crate) async fn hand_over(&self) {
        let groups = self.logs.groups();
        self.is_leaving.store(true, Ordering::Relaxed);
        self.peers.pulses.set_leading(None);
        let handing: Vec<_> = groups.iter().map(|group| group.hand_over()).collect();
        stream::iter(handing).for_each_concurrent(AT_A_TIME, async |handing| _ = handing.await).await;
    }
}
