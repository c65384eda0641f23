//! A cluster of any size without clients, for tests that move logs step by step.

use tokio::time::{Instant, sleep};

use super::scene::{SECOND, record};
use super::world::{LOG, Tune, World};
use super::{PLAN, Plan};
use crate::format::state::CATALOGUE;
use crate::tests::simulation::cases::many_logs::node;
use crate::{Copies, ReplicatedLog};

pub(super) struct Stage {
    pub(super) world: World,
    /// The number of records in the log.
    pub(super) records: u64,
}

impl Stage {
    /// Starts the first `founders` of `nodes` nodes. The log is on the nodes `on`, and has ten records.
    pub(super) async fn tuned(founders: usize, nodes: usize, on: &[u64], tune: Tune) -> Stage {
        let mut world = World::new(Plan { nodes, idle: true, ..PLAN });
        (world.founders, world.tune, world.copies) = (Some(founders), tune, Some(Copies::On(on.to_vec())));
        (1..=founders).for_each(|id| world.boot(id));
        let mut stage = Stage { world, records: 0 };
        let votes = |world: &World, id: usize| {
            let status = world.machines[id - 1].node().map(|node| node.status());
            status.is_some_and(|it| it.members.len() == founders && it.catalogue.joining.is_empty())
        };
        stage.until("all nodes vote", |world| (1..=founders).all(|id| votes(world, id))).await;
        stage.append(1, 10).await;
        stage.lead(LOG, on[0] as usize).await;
        stage
    }

    pub(super) async fn new(nodes: usize, on: &[u64]) -> Stage {
        Stage::tuned(nodes, nodes, on, |config, _| config).await
    }

    pub(super) async fn log(&self, id: usize) -> ReplicatedLog {
        self.world.machines[id - 1].log().await
    }

    pub(super) async fn append(&mut self, id: usize, count: u64) {
        let (log, numbers) = (self.log(id).await, self.records..self.records + count);
        assert_eq!(log.append_batch(numbers.clone().map(record)).await.unwrap(), numbers);
        self.records = numbers.end;
    }

    /// Begins a move through the node `id`.
    pub(super) async fn place(&self, id: usize, on: &[u64]) {
        self.log(id).await.place(Copies::On(on.to_vec())).await.unwrap();
    }

    /// Moves the log through the node `id`, and waits for the end of the move.
    pub(super) async fn move_to(&self, id: usize, on: &[u64]) {
        self.place(id, on).await;
        self.until("the move ends", |world| world.placement(LOG).unwrap().before.is_none()).await;
    }

    /// Makes a node the leader of a log.
    pub(super) async fn lead(&self, key: &str, id: usize) {
        let raft = node(&self.world, id).host.shared.peers.raft();
        let leads = |world: &World| {
            let groups =
                world.machines.iter().filter_map(|machine| machine.node()?.host.logs.running(key).ok());
            let others = groups.filter(|it| it.raft.as_leader().is_ok() && it.shared.peers.raft() != raft);
            others.for_each(|group| _ = group.transferee.send_replace(Some(raft)));
            node(world, id).host.logs.running(key).is_ok_and(|group| group.leader() == Some(raft))
        };
        self.until("the node leads", leads).await;
    }

    pub(super) async fn plan_on(&self, id: usize) {
        self.lead(CATALOGUE, id).await;
    }

    /// Whether the node's ledger lists the log.
    pub(super) fn has_copy(&self, id: usize) -> bool {
        node(&self.world, id).host.shared.peers.ledger.lists(LOG)
    }

    /// Blocks all messages between a node and some others.
    pub(super) fn part(&self, id: usize, others: &[usize]) {
        for other in others {
            self.world.network.block(id, *other);
            self.world.network.block(*other, id);
        }
    }

    pub(super) async fn until(&self, what: &str, holds: impl Fn(&World) -> bool) {
        let end = Instant::now() + 60 * SECOND;
        while !holds(&self.world) {
            assert!(Instant::now() < end, "it never happened that {what}: {}", self.world.states());
            sleep(SECOND / 50).await;
        }
    }

    /// Waits until the log stands still, and checks that each running node reads all records.
    pub(super) async fn check(&self) {
        self.until("the log stands still", |world| world.check_placed(LOG).is_ok()).await;
        for id in (1..=self.world.plan.nodes).filter(|id| self.world.machines[id - 1].node().is_some()) {
            let log = self.log(id).await;
            assert_eq!(log.latest().await.unwrap(), 0..self.records);
            let mut follower = log.follow(0);
            for number in 0..self.records {
                assert!(follower.next().await.unwrap().bytes.starts_with(record(number).as_bytes()));
            }
        }
        self.world.check_equal().unwrap();
        assert_eq!(self.world.history.violation(), None);
    }

    pub(super) async fn finish(mut self) {
        self.world.repair(true);
        self.world.logs().await;
        self.check().await;
        self.stop();
    }

    pub(super) fn stop(mut self) {
        (1..=self.world.plan.nodes).for_each(|id| self.world.crash(id, false));
    }
}
