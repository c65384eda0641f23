//! Moves the clients' log at random, under all faults and with the checks of the other runs.

use std::collections::BTreeSet;
use std::sync::Arc;

use tokio::time::sleep;

use super::world::{LOG, World};
use super::{PLAN, Plan, between, chance, faults, seeds, simulate_all};
use crate::format::parts::placement::Placement;
use crate::support::runtime::random;
use crate::tests::sized;
use crate::{Copies, ReplicatedLog};

impl World {
    /// The newest placement that a running node knows.
    pub(super) fn placement(&self, key: &str) -> Option<Arc<Placement>> {
        let known = self.machines.iter().filter_map(|machine| machine.node()?.host.shared.map.get(key));
        known.max_by_key(|placement| placement.version)
    }

    /// The running nodes among these.
    pub(super) fn ids_of(&self, rafts: &BTreeSet<u64>) -> Vec<usize> {
        let is_one = |id: &usize| {
            self.machines[id - 1].node().is_some_and(|it| rafts.contains(&it.host.shared.peers.raft()))
        };
        (1..=self.plan.nodes).filter(is_one).collect()
    }

    /// Most faults should hit a node that takes part in the log, or the leader of the catalogue.
    pub(super) fn victim(&self) -> Option<usize> {
        let holders = self.ids_of(&self.placement(LOG)?.holders);
        let planner = self.machines.iter().find_map(|machine| machine.node()?.status().catalogue.leader);
        match random() % 6 {
            0 => None,
            1 => planner.map(|id| id as usize),
            _ => holders.get(random() as usize % holders.len().max(1)).copied(),
        }
    }

    /// Lets some node move the log soon. Often, the log returns to nodes that have dropped it.
    pub(super) fn start_move(&mut self) {
        let Some(factor) = self.plan.factor else { return };
        let count = self.plan.nodes;
        let mut nodes = self.lists.last().filter(|_| chance(2)).cloned().unwrap_or_default();
        nodes.truncate(factor - 1);
        if let (true, [.., earlier, _]) = (chance(3), &self.lists[..]) {
            nodes.clone_from(earlier);
        }
        let size = count.min(factor + if chance(4) { random() as usize % 3 } else { 0 });
        while nodes.len() < size {
            let id = 1 + random() % count as u64;
            nodes.extend((!nodes.contains(&id)).then_some(id));
        }
        nodes.rotate_left(random() as usize % size);
        self.lists.push(nodes.clone());
        let machine = self.machine(1 + random() as usize % count);
        let Some(host) = machine.node().map(|node| node.host.clone()) else { return };
        machine.tasks.run(async move {
            let log = ReplicatedLog::new(host, LOG);
            sleep(between(0, 300)).await;
            let _ = log.place(if chance(5) { Copies::Factor(size as u32) } else { Copies::On(nodes) }).await;
            if chance(6) {
                sleep(between(0, 1500)).await;
                let _ = log.cancel_move().await;
            }
        });
    }

    /// Whether no copy of the log is on a disk that was replaced. Until then, no other one may be destroyed.
    pub(super) fn has_all_copies(&self, current: &BTreeSet<u64>) -> Option<bool> {
        let placement = self.placement(LOG)?;
        let is_enough = |nodes: &[u64]| {
            Some(nodes.len()) >= self.plan.factor && nodes.iter().all(|it| current.contains(it))
        };
        Some(is_enough(placement.complete()) && is_enough(&placement.wish.nodes))
    }

    /// Checks that no move is under way, and that exactly the wished nodes have the log, and vote.
    pub(super) fn check_placed(&self, key: &str) -> Result<(), String> {
        let Some(placement) = self.placement(key) else { return Ok(()) };
        let voters = placement.wish.voters();
        if placement.before.is_some() || self.ids_of(&voters).len() < voters.len() {
            return Err(format!("log {key} moves: {placement:?}"));
        }
        for (machine, node) in self.machines.iter().filter_map(|machine| Some((machine, machine.node()?))) {
            let (is_voter, id) =
                (voters.contains(&node.host.shared.peers.raft()), node.host.shared.config.id);
            let has_files = !super::damage::files(&machine.disk, &format!("data/logs/{key}")).is_empty();
            let members =
                node.host.logs.running(key).ok().map(|group| group.applied.state().membership.clone());
            let members = members.map(|it| (it.voter_ids().collect(), it.nodes().count()));
            if has_files != is_voter || members != is_voter.then(|| (voters.clone(), voters.len())) {
                return Err(format!(
                    "node {id} has files of {key}: {has_files}, and the members {members:?}"
                ));
            }
        }
        Ok(())
    }
}

/// Runs each seed on four to nine nodes.
fn simulate_moves(plan: Plan, seeds: std::ops::Range<u64>) {
    for nodes in 4..=9 {
        let own: Vec<u64> = seeds.clone().filter(|seed| 4 + seed / 2 % 6 == nodes).collect();
        if !own.is_empty() {
            simulate_all(Plan { nodes: nodes as usize, rounds: sized(2, 4), ..plan }, own);
        }
    }
}

const MOVES: Plan = Plan { factor: Some(3), ..PLAN };

#[test]
fn a_moving_log_keeps_its_promises_during_any_fault() {
    simulate_moves(Plan { faults: faults::ALL, ..MOVES }, seeds(1, 600));
}

#[test]
fn a_moving_log_heals_any_damage() {
    simulate_moves(Plan { faults: faults::DAMAGE, ..MOVES }, seeds(1, 200));
}

#[test]
fn a_moving_log_with_one_copy_survives_what_keeps_the_disks() {
    let faults = &faults::ALL[..faults::ALL.len() - 2];
    simulate_moves(Plan { faults, factor: Some(1), ..MOVES }, seeds(1, 140));
}

#[test]
fn a_moving_log_is_compacted_during_any_fault() {
    simulate_moves(Plan { faults: faults::ALL, compacts: true, ..MOVES }, seeds(1, 60));
}
