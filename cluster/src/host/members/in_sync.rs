//! Which nodes are dead, and which replicas keep up with their leader.
//!
//! Only a leader knows its followers, so the other nodes ask it. Invariant: this is for reports only,
//! and each verdict changes slowly. A short pause, a parked log or a new leader changes none.

use std::collections::{BTreeMap, BTreeSet};
use std::sync::{Arc, Mutex};

use futures_util::future::join_all;
use openraft::LogIdOptionExt;
use openraft::async_runtime::watch::WatchReceiver;

use crate::config::Config;
use crate::format::messages::wire::{Reply, Request};
use crate::host::logs::Logs;
use crate::host::members::paces::{Pace, Paces};
use crate::host::router::Router;
use crate::net::peers::{Lane, Peers};
use crate::replica::group::{Group, Shared};
use crate::support::lock;

/// A node is dead when it has answered no ping for this many rounds. A round takes a second.
const SILENT_ROUNDS: u32 = 5;

#[derive(Debug, Default)]
struct Rounds {
    /// For how many rounds each node has been silent.
    silent: BTreeMap<u64, u32>,
    /// The logs that this node leads.
    led: BTreeMap<Arc<str>, Paces>,
}

#[derive(Debug)]
pub(crate) struct InSync {
    config: Arc<Config>,
    peers: Arc<Peers>,
    logs: Arc<Logs>,
    router: Arc<Router>,
    rounds: Mutex<Rounds>,
}

impl InSync {
    pub(crate) fn new(shared: &Shared, logs: Arc<Logs>, router: Arc<Router>) -> Arc<InSync> {
        let Shared { config, peers, .. } = shared.clone();
        Arc::new(InSync { config, peers, logs, router, rounds: Mutex::default() })
    }

    /// Looks at the other nodes, and at the followers of this node's logs. Call it once a second.
    pub(crate) fn observe_replicas(&self) {
        let (peers, groups) = (&self.peers, self.logs.groups());
        let down: Vec<u64> =
            peers.addresses.others().into_iter().filter(|raft| peers.pulses.is_down(*raft)).collect();
        let mut rounds = lock(&self.rounds);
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
        silent.filter(|raft| self.peers.pulses.is_down(*raft)).collect()
    }

    pub(crate) fn dead_members(&self) -> Vec<u64> {
        let dead = self.dead_in(&lock(&self.rounds));
        self.members_of(dead)
    }

    fn members_of(&self, rafts: impl IntoIterator<Item = u64>) -> Vec<u64> {
        let members = rafts.into_iter().filter_map(|raft| self.peers.addresses.member(raft));
        members.collect::<BTreeSet<u64>>().into_iter().collect()
    }

    /// The members that are in sync in each log. The list of a log that this node does not lead is empty.
    pub(crate) fn in_sync_here(&self, keys: &[String]) -> Vec<Vec<u64>> {
        let own = self.peers.raft();
        let dead = self.dead_in(&lock(&self.rounds));
        let of_log = |key: &String| {
            let group = self.logs.running(key).ok().filter(|group| group.leader() == Some(own))?;
            let membership = group.raft.server_metrics().borrow_watched().membership_config.clone();
            let paces = lock(&self.rounds).led.get(key.as_str()).cloned().unwrap_or_default();
            let keeps_up = |raft: &u64| paces.get(raft).map_or(!dead.contains(raft), |pace| pace.is_in_sync);
            Some(self.members_of(membership.voter_ids().filter(keeps_up).chain([own])))
        };
        keys.iter().map(|key| of_log(key).unwrap_or_default()).collect()
    }

    /// Asks the leader of each log, with one request for each node.
    pub(crate) async fn in_sync_anywhere(&self, keys: &[&str]) -> Vec<Option<Vec<u64>>> {
        let mut by_leader: BTreeMap<u64, (Vec<usize>, Vec<String>)> = BTreeMap::new();
        for (place, key) in keys.iter().enumerate() {
            let own_view = self
                .logs
                .running(key)
                .ok()
                .filter(|_| self.logs.serves(key))
                .and_then(|group| group.leader());
            if let Some(leader) = own_view.or_else(|| Some(self.router.known_leader(key)?.0)) {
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
        let (peers, patience) = (&self.peers, self.config.election * 2);
        if leader == peers.raft() {
            return self.in_sync_here(&logs);
        }
        if peers.pulses.is_down(leader) {
            return Vec::new();
        }
        match peers.links.call(leader, Lane::Control, &Request::InSync { logs }, patience).await {
            Ok(Reply::InSync(lists)) => lists,
            _ => Vec::new(),
        }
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
