//! The leaders of placed logs: tells the other nodes about them, and hands each log to its preferred one.
//!
//! Invariant: what another node says about leaders only guides requests. The leader itself decides.

use std::sync::{Arc, PoisonError};
use std::time::Duration;

use tokio::time::{Instant, sleep};

use crate::format::messages::inquiry::Inquiry;
use crate::format::messages::pulse::Mark;
use crate::host::core::{Host, Serving};
use crate::host::leading::reachable_leader;
use crate::replica::group::Group;
use crate::support::runtime::random;

/// The most logs that one step hands over. Each needs an election.
const MOST_HANDOVERS: usize = 4;
/// The preferred leader may be unable to lead, so a log is offered to it only this often.
const OFFER: Duration = Duration::from_secs(5);

/// Notes which placed logs this node leads, and hands a few to their preferred leaders.
pub(crate) fn step(host: &Host, groups: &[Arc<Group>]) {
    let (peers, placements) = (&host.shared.peers, host.shared.map.all());
    let own = peers.raft();
    let placed = groups.iter().filter_map(|group| Some((group, placements.get(&*group.name)?)));
    let led: Vec<_> = placed
        .filter_map(|(group, it)| {
            Some((group, it, reachable_leader(group).filter(|(raft, _)| *raft == own)?.1))
        })
        .collect();
    if host
        .shared
        .map
        .set_led_by(own, led.iter().map(|(group, _, term)| (group.name.to_string(), *term)).collect())
    {
        peers.pulses.note_leads();
    }
    let under_way = led.iter().filter(|(group, ..)| group.heir.borrow().is_some()).count();
    let is_fit = |raft: &u64| *raft != own && peers.pulses.heard(*raft).leading.is_some();
    let mut offers: Vec<_> = led
        .iter()
        .filter(|(_, placement, _)| placement.before.is_none())
        .filter_map(|(group, placement, _)| {
            Some((group, placement.wish.nodes.first().copied().filter(is_fit)?))
        })
        .collect();
    offers.sort_by_cached_key(|_| random());
    let is_due = |(group, _): &(&&Arc<Group>, u64)| {
        let mut offered = group.offered.lock().unwrap_or_else(PoisonError::into_inner);
        let is_due = offered.is_none_or(|at| at.elapsed() >= OFFER);
        *offered = if is_due { Some(Instant::now()) } else { *offered };
        is_due
    };
    for (group, heir) in offers.into_iter().filter(is_due).take(MOST_HANDOVERS.saturating_sub(under_way)) {
        let _ = group.heir.send_replace(Some(heir));
    }
}

impl Host {
    /// Asks a node what it leads, unless its pings show no change since `known`.
    pub(crate) async fn hear_leads(&self, raft: u64, known: &mut Option<Mark>) {
        let heard = self.shared.peers.pulses.heard(raft);
        if !heard.is_down && heard.mark != *known && !self.shared.map.all().is_empty() {
            let patience = self.shared.config.election + heard.lag * 2;
            if let Some(terms) = self.inquire(raft, Inquiry::Leads, patience).await {
                self.shared.map.set_led_by(raft, terms);
                *known = heard.mark;
            }
        }
    }

    /// Whether this node keeps a copy of the log, or gets one.
    pub(crate) fn holds(&self, key: &str) -> bool {
        self.shared.map.get(key).is_none_or(|placement| placement.holders.contains(&self.shared.peers.raft()))
    }

    /// Whether this node has a whole copy that stays.
    fn keeps(&self, key: &str) -> bool {
        self.shared.map.get(key).is_none_or(|placement| {
            let own = self.shared.peers.raft();
            placement.wish.nodes.contains(&own) && placement.is_complete_on(own)
        })
    }

    /// Whether calls use this node's copy. One that comes or goes can be far behind, unless it leads.
    pub(crate) fn serves(&self, key: &str) -> bool {
        let leads = |group: &Group| group.leader() == Some(self.shared.peers.raft());
        self.keeps(key) || matches!(self.state_of(key), Some(Serving::Running(group)) if leads(&group))
    }

    /// Waits until calls must go to another node.
    pub(crate) async fn stops_serving(&self, key: &str) {
        let mut placements = self.shared.map.placements.subscribe();
        while self.serves(key) {
            let known = self.shared.map.all();
            match self.keeps(key) {
                true => drop(placements.wait_for(|now| !Arc::ptr_eq(now, &known)).await),
                false => sleep(self.shared.config.election).await,
            }
        }
    }

    /// The raft id and the term of the leader, as far as this node knows.
    pub(crate) fn known_leader(&self, key: &str) -> Option<(u64, u64)> {
        match self.running(key) {
            Ok(group) if self.serves(key) => reachable_leader(&group),
            _ => self
                .shared
                .map
                .leader(key, &self.shared.peers)
                .filter(|(raft, _)| *raft != self.shared.peers.raft()),
        }
    }

    /// The member id and the term of the leader.
    pub(crate) fn leader_of(&self, key: &str) -> Option<(u64, u64)> {
        let (raft, term) = self.known_leader(key)?;
        Some((self.shared.peers.member(raft)?, term))
    }

    /// Another node to ask about a log: its leader, or else one that may know the leader.
    pub(crate) fn contact(&self, key: &str, is_retry: bool) -> Option<u64> {
        let (peers, map) = (&self.shared.peers, &self.shared.map);
        let others = map.others(key, peers);
        let leader =
            map.leader(key, peers).map(|(raft, _)| raft).filter(|raft| !is_retry && others.contains(raft));
        leader.or_else(|| others.into_iter().min_by_key(|raft| (!peers.pulses.is_up(*raft), random())))
    }
}
