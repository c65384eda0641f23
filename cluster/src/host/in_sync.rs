//! Which nodes are dead, and which replicas keep up with their leader.
//!
//! Only a leader knows its followers, so the other nodes ask it. Invariant: this is for reports only,
//! and each verdict changes slowly. A short pause, a parked log or a new leader changes none.

use std::collections::{BTreeMap, BTreeSet};
use std::sync::{Arc, Mutex, MutexGuard, PoisonError};

use futures_util::future::join_all;
use openraft::LogIdOptionExt;
use openraft::async_runtime::watch::WatchReceiver;

use crate::format::wire::{Reply, Request};
use crate::host::core::Host;
use crate::net::peers::Lane;
use crate::replica::group::Group;

/// A node is dead when it has answered no ping for this many rounds. A round takes a second.
const SILENT_ROUNDS: u32 = 5;
/// A follower is out of sync when it lacks an entry that was committed this many rounds ago.
const LAGGING_ROUNDS: u32 = 10;
/// A new leader waits only this long, because the follower may have lagged under the old one.
const FIRST_ROUNDS: u32 = 3;

/// How one follower keeps up.
#[derive(Debug, Clone, Copy)]
struct Pace {
    /// The end of the committed entries, `age` rounds ago.
    goal: u64,
    age: u32,
    is_in_sync: bool,
}

impl Pace {
    fn new(committed: u64) -> Pace {
        Pace { goal: committed, age: LAGGING_ROUNDS - FIRST_ROUNDS, is_in_sync: true }
    }

    /// `end` is the end of the follower's entries, or `None` if it does not answer.
    fn next(self, end: Option<u64>, committed: u64) -> Pace {
        if end.is_some_and(|end| end >= self.goal) {
            // To return, it is not enough to reach an old goal.
            let is_in_sync = self.is_in_sync || self.age == 0 || end >= Some(committed);
            return Pace { goal: committed, age: 0, is_in_sync };
        }
        let age = self.age.saturating_add(1);
        Pace { age, is_in_sync: self.is_in_sync && age < LAGGING_ROUNDS, ..self }
    }
}

/// The followers of one log, by their raft ids.
type Paces = BTreeMap<u64, Pace>;

#[derive(Debug, Default)]
struct Rounds {
    /// For how many rounds each node has been silent.
    silent: BTreeMap<u64, u32>,
    /// The logs that this node leads.
    led: BTreeMap<Arc<str>, Paces>,
}

#[derive(Debug, Default)]
pub(crate) struct InSync(Mutex<Rounds>);

impl InSync {
    fn rounds(&self) -> MutexGuard<'_, Rounds> {
        self.0.lock().unwrap_or_else(PoisonError::into_inner)
    }
}

fn next_paces(group: &Group, before: Option<&Paces>, dead: &BTreeSet<u64>) -> Paces {
    let metrics = group.raft.metrics();
    let metrics = metrics.borrow_watched();
    let (lively, committed) = (group.lively_voters(&metrics, true), metrics.last_applied.next_index());
    let next = |raft: u64| {
        let end = lively.iter().find(|(id, _)| *id == raft).map(|(_, end)| *end);
        let pace = before.and_then(|paces| paces.get(&raft).copied()).unwrap_or(Pace::new(committed));
        let pace = pace.next(end, committed);
        (raft, Pace { is_in_sync: pace.is_in_sync && !dead.contains(&raft), ..pace })
    };
    metrics.membership_config.voter_ids().filter(|raft| *raft != metrics.id).map(next).collect()
}

impl Host {
    /// Looks at the other nodes, and at the followers of this node's logs. Call it once a second.
    pub(crate) fn observe_replicas(&self) {
        let (peers, groups) = (&self.shared.peers, self.groups());
        let down: Vec<u64> = peers.others().into_iter().filter(|raft| peers.pulses.is_down(*raft)).collect();
        let mut rounds = self.in_sync.rounds();
        let longer = |raft: u64| (raft, rounds.silent.get(&raft).map_or(1, |count| count.saturating_add(1)));
        rounds.silent = down.into_iter().map(longer).collect();
        let (dead, own) = (self.dead_in(&rounds), peers.raft());
        let led = groups.iter().filter(|group| group.leader() == Some(own));
        let next =
            |group: &Arc<Group>| (group.name.clone(), next_paces(group, rounds.led.get(&group.name), &dead));
        rounds.led = led.map(next).collect();
    }

    fn dead_in(&self, rounds: &Rounds) -> BTreeSet<u64> {
        let silent = rounds.silent.iter().filter(|(_, count)| **count > SILENT_ROUNDS).map(|(raft, _)| *raft);
        silent.filter(|raft| self.shared.peers.pulses.is_down(*raft)).collect()
    }

    pub(crate) fn dead_members(&self) -> Vec<u64> {
        let dead = self.dead_in(&self.in_sync.rounds());
        self.members_of(dead)
    }

    fn members_of(&self, rafts: impl IntoIterator<Item = u64>) -> Vec<u64> {
        let members = rafts.into_iter().filter_map(|raft| self.shared.peers.member(raft));
        members.collect::<BTreeSet<u64>>().into_iter().collect()
    }

    /// The members that are in sync in each log. The list of a log that this node does not lead is empty.
    pub(crate) fn in_sync_here(&self, keys: &[String]) -> Vec<Vec<u64>> {
        let own = self.shared.peers.raft();
        let dead = self.dead_in(&self.in_sync.rounds());
        let of_log = |key: &String| {
            let group = self.running(key).ok().filter(|group| group.leader() == Some(own))?;
            let membership = group.raft.server_metrics().borrow_watched().membership_config.clone();
            let paces = self.in_sync.rounds().led.get(key.as_str()).cloned().unwrap_or_default();
            let keeps_up = |raft: &u64| paces.get(raft).map_or(!dead.contains(raft), |pace| pace.is_in_sync);
            Some(self.members_of(membership.voter_ids().filter(keeps_up).chain([own])))
        };
        keys.iter().map(|key| of_log(key).unwrap_or_default()).collect()
    }

    /// Asks the leader of each log, with one request for each node.
    pub(crate) async fn in_sync_anywhere(&self, keys: &[&str]) -> Vec<Option<Vec<u64>>> {
        let mut by_leader: BTreeMap<u64, (Vec<usize>, Vec<String>)> = BTreeMap::new();
        for (place, key) in keys.iter().enumerate() {
            if let Some(leader) = self.running(key).ok().and_then(|group| group.leader()) {
                let (places, logs) = by_leader.entry(leader).or_default();
                places.push(place);
                logs.push(key.to_string());
            }
        }
        let ask = |(leader, (places, logs))| async move { (places, self.ask_in_sync(leader, logs).await) };
        let mut all = vec![None; keys.len()];
        for (places, lists) in join_all(by_leader.into_iter().map(ask)).await {
            for (place, members) in places.into_iter().zip(lists) {
                if let Some(known) = all.get_mut(place) {
                    *known = Some(members).filter(|members| !members.is_empty());
                }
            }
        }
        all
    }

    async fn ask_in_sync(&self, leader: u64, logs: Vec<String>) -> Vec<Vec<u64>> {
        let (peers, patience) = (&self.shared.peers, self.shared.config.election * 2);
        if leader == peers.raft() {
            return self.in_sync_here(&logs);
        }
        if peers.pulses.is_down(leader) {
            return Vec::new();
        }
        match peers.call(leader, Lane::Control, &Request::InSync { logs }, patience).await {
            Ok(Reply::InSync(lists)) => lists,
            _ => Vec::new(),
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    /// The verdict after each round, for a leader that commits 100 entries in a round.
    fn verdicts(end: impl Fn(u64) -> Option<u64>) -> String {
        let rounds = (1..=30).scan(Pace::new(0), |pace, round| {
            *pace = pace.next(end(round), round * 100);
            Some(if pace.is_in_sync { '+' } else { '-' })
        });
        rounds.collect()
    }

    #[test]
    fn a_follower_leaves_late_and_returns_only_when_it_has_caught_up() {
        assert_eq!(verdicts(|round| Some((round * 100).saturating_sub(500))), "+".repeat(30));
        assert_eq!(verdicts(|_| None), "++".to_string() + &"-".repeat(28));
        // It pauses after round 1, and from round 15 on gains 200 entries in each round.
        let paused = |round: u64| match round {
            1 => Some(100),
            2..15 => None,
            _ => Some((100 + (round - 15) * 300).min(round * 100 - 1)),
        };
        assert_eq!(verdicts(paused), "+".repeat(10) + &"-".repeat(12) + &"+".repeat(8));
    }
}
