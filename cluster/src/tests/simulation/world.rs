//! The machines of a simulated cluster. A machine keeps its disk when its node stops or crashes.

use std::collections::BTreeSet;
use std::sync::atomic::{AtomicBool, Ordering};
use std::sync::{Arc, Mutex};
use std::time::Duration;

use openraft::LogIdOptionExt;
use stonelog::disk::Disk;
use stonelog::disk::sim::{Loss, SimDisk};
use tokio::time::sleep;

use super::faults::Fault;
use super::history::History;
use super::model::{self, Model};
use super::{Plan, chance, clients};
use crate::api::reports::status::Role;
use crate::format::state::CATALOGUE;
use crate::sim::network::{Cable, Network};
use crate::support::runtime::{Tasks, random};
use crate::tests::sized;
use crate::{Config, Copies, Error, Node, ReplicatedLog};

/// The log that the clients use.
pub(super) const LOG: &str = "orders";
/// The polling interval while a test waits for an event.
const PAUSE: Duration = Duration::from_millis(50);

/// Changes the configuration of the node with this id.
pub(super) type Tune = fn(Config, usize) -> Config;

pub(super) struct World {
    pub(super) plan: Plan,
    pub(super) network: Arc<Network>,
    pub(super) history: Arc<History>,
    pub(super) model: Arc<Model>,
    pub(super) machines: Vec<Machine>,
    /// The faults injected so far. The `bool` is `true` if the leader lost power during that fault.
    pub(super) faults: Vec<(Fault, bool)>,
    /// The nodes that were damaged, and are not known to be whole again.
    pub(super) hurt: BTreeSet<usize>,
    /// How often a node was damaged.
    pub(super) damages: usize,
    /// The nodes up to this one create the cluster. `None` means all.
    pub(super) founders: Option<usize>,
    pub(super) tune: Tune,
    /// Where the log begins. `None` means on all nodes.
    pub(super) copies: Option<Copies>,
    /// The nodes that the log was sent to, oldest first.
    pub(super) lists: Vec<Vec<u64>>,
}

pub(super) struct Machine {
    id: usize,
    pub(super) disk: SimDisk,
    pub(super) tasks: Arc<Tasks>,
    node: Arc<Mutex<Option<Arc<Node>>>>,
    /// Why the last attempt to start the node failed.
    error: Arc<Mutex<Option<Error>>>,
    running: bool,
    /// Whether the node starts with `Config::fence_at_start`.
    pub(super) is_strict: bool,
    pub(super) reserve_bytes: u64,
    copies: Option<Copies>,
    /// Whether a fault has destroyed data on this disk. No other node may ever be fenced.
    pub(super) was_damaged: Arc<AtomicBool>,
}

impl Machine {
    /// The running node. `None` if it has not started yet.
    pub(super) fn node(&self) -> Option<Arc<Node>> {
        self.node.lock().unwrap().clone()
    }

    /// Removes the node from the machine and returns it, so that it can be shut down.
    pub(super) fn take(&mut self) -> Option<Node> {
        self.node.lock().unwrap().take().and_then(Arc::into_inner)
    }

    /// Replaces the disk with an empty one.
    pub(super) fn replace_disk(&mut self) {
        self.disk = SimDisk::new(random());
        self.was_damaged = Arc::default();
    }

    /// The node's Raft role and Raft term for the test's log (`LOG`).
    fn role(&self) -> Option<(Role, u64)> {
        let status = self.node()?.status();
        let log = status.logs.iter().find(|log| log.name == LOG)?;
        Some((log.role, log.term))
    }

    /// Opens the log that the clients use. The call runs in one of the node's tasks.
    pub(super) async fn log(&self) -> ReplicatedLog {
        loop {
            if let Some(node) = self.node()
                && let Ok(log) = self.tasks.run(open(node, self.copies.clone())).await
            {
                return log;
            }
            sleep(PAUSE).await;
        }
    }
}

async fn open(node: Arc<Node>, copies: Option<Copies>) -> ReplicatedLog {
    loop {
        let opened = match copies.clone() {
            Some(copies) => node.log_with(LOG, copies).await,
            None => node.log(LOG).await,
        };
        match opened {
            Ok(log) => return log,
            Err(_) => sleep(PAUSE).await,
        }
    }
}

/// Only a node that `was_damaged` may ever be fenced.
fn forbid_fences(node: &Node, id: usize, history: &Arc<History>, was_damaged: &Arc<AtomicBool>) {
    for name in [LOG, CATALOGUE] {
        let (ledger, history) = (node.host.shared.peers.ledger.clone(), history.clone());
        let was_damaged = was_damaged.clone();
        crate::support::runtime::spawn(async move {
            ledger.barred(name).await;
            if !was_damaged.load(Ordering::Relaxed) {
                history.fail(format!("node {id} is fenced without damage: {:?}", ledger.standing(name)));
            }
        });
    }
}

impl World {
    pub(super) fn new(plan: Plan) -> World {
        let machine = |id| Machine {
            id,
            disk: SimDisk::new(random()),
            tasks: Arc::default(),
            node: Arc::default(),
            error: Arc::default(),
            running: false,
            is_strict: false,
            reserve_bytes: 64 << 10,
            copies: None,
            was_damaged: Arc::default(),
        };
        let machines = (1..=plan.nodes).map(machine).collect();
        let (network, history, model) = Default::default();
        World {
            plan,
            network,
            history,
            model,
            machines,
            faults: Vec::new(),
            hurt: BTreeSet::new(),
            damages: 0,
            founders: None,
            tune: |config, _| config,
            copies: plan.factor.filter(|_| !chance(4)).map(|factor| Copies::Factor(factor as u32)),
            lists: Vec::new(),
        }
    }

    pub(super) fn machine(&mut self, id: usize) -> &mut Machine {
        &mut self.machines[id - 1]
    }

    /// Starts a node and its clients.
    pub(super) fn boot(&mut self, id: usize) {
        let (plan, founders, tune, copies) = (self.plan, self.founders, self.tune, self.copies.clone());
        let (network, history, model) = (self.network.clone(), self.history.clone(), self.model.clone());
        let machine = self.machine(id);
        machine.tasks = Arc::default();
        machine.node = Arc::default();
        machine.running = true;
        machine.copies.clone_from(&copies);
        let mut config = tune(Config::new("data"), id)
            .id(id as u64)
            .advertise(id)
            .peers(1..=founders.unwrap_or(plan.nodes))
            .replace_member()
            .segment_bytes(16 << 10)
            .journal(plan.has_journal && id % 2 == 1)
            .timeout(Duration::from_secs(5))
            .disk(Arc::new(machine.disk.clone()));
        config.reserve_bytes = machine.reserve_bytes;
        if machine.is_strict {
            config = config.fence_at_start();
        }
        config.transport = Some(Arc::new(Cable { network, node: id }));
        let (slot, last_error) = (machine.node.clone(), machine.error.clone());
        let (was_damaged, disk) = (machine.was_damaged.clone(), machine.disk.clone());
        machine.tasks.run(async move {
            let node = loop {
                match Node::start(config.clone()).await {
                    Ok(node) => break Arc::new(node),
                    Err(error) => *last_error.lock().unwrap() = Some(error),
                }
                sleep(PAUSE).await;
            };
            *slot.lock().unwrap() = Some(node.clone());
            forbid_fences(&node, id, &history, &was_damaged);
            if plan.compacts {
                crate::support::runtime::spawn(model::observe(Arc::downgrade(&node), disk, model.clone()));
                return model::start(&open(node, copies).await, &model, &history, plan.truncate);
            }
            let log = open(node.clone(), copies).await;
            if plan.idle {
                return;
            }
            // Healing takes many simulated seconds, so fewer appends keep these runs short.
            let is_long = plan.faults.iter().any(|fault| *fault >= Fault::FlippedBit);
            if plan.is_quiet {
                return clients::start_quiet(&node, &log, &history, id);
            }
            let pace = if is_long { sized(20, 6) } else { sized(8, 1) };
            // Moves take time too, and there are more nodes with clients.
            clients::start(
                &log,
                &history,
                id,
                if plan.factor.is_some() { pace + plan.nodes as u32 } else { pace },
            );
            if plan.truncate {
                crate::support::runtime::spawn(clients::truncate(log, history));
            }
        });
    }

    /// Crashes a machine. `power` selects a power cut (`true`) or a process kill (`false`).
    pub(super) fn crash(&mut self, id: usize, power: bool) {
        let machine = self.machine(id);
        // Crash the disk before killing the node, so that the node's cleanup code cannot write
        // anything.
        if power {
            let loss = if chance(2) { Loss::LoseAll } else { Loss::Seeded(random()) };
            machine.disk.power_loss(loss);
        } else {
            machine.disk.process_crash();
        }
        machine.tasks.kill();
        if let Some(node) = machine.node.lock().unwrap().take() {
            node.abandon();
        }
        machine.running = false;
    }

    /// Ends the faults, and starts all stopped nodes. If `all` is `false`, the function may leave
    /// some faults active.
    pub(super) fn repair(&mut self, all: bool) {
        let ends = || all || !chance(4);
        if ends() {
            self.network.heal();
        }
        for id in 1..=self.plan.nodes {
            if !ends() {
                continue;
            }
            let machine = self.machine(id);
            machine.disk.clear_faults();
            machine.disk.set_capacity(None);
            machine.tasks.slow_disk(Duration::ZERO);
            machine.tasks.go_on();
            if !machine.running {
                self.boot(id);
            }
        }
    }

    /// A simulated clock advances with each reading. So that of a busy node runs ahead.
    pub(super) fn align_clocks(&self) {
        let now = self.machines.iter().map(|machine| machine.disk.now_millis()).max().unwrap();
        self.machines.iter().for_each(|machine| machine.disk.set_now_millis(now));
    }

    /// The leader of the log that the clients use. `None` if there is no leader.
    pub(super) fn leader(&self) -> Option<usize> {
        let leaders = self.machines.iter().filter_map(|machine| match machine.role() {
            Some((Role::Leader, term)) => Some((term, machine.id)),
            _ => None,
        });
        leaders.max().map(|(_, id)| id)
    }

    /// Whether all nodes are voters in every log, with their current Raft ids. While this function
    /// returns `false`, the test must not destroy a disk.
    pub(super) fn all_vote(&self) -> bool {
        let nodes: Vec<Arc<Node>> = self.machines.iter().filter_map(Machine::node).collect();
        let wanted: BTreeSet<u64> = nodes.iter().map(|node| node.host.shared.peers.raft()).collect();
        if wanted.len() < self.plan.nodes {
            return false;
        }
        let catalogues: Vec<_> = nodes.iter().map(|node| node.host.logs.catalogue().logs).collect();
        let others = catalogues.iter().flat_map(|logs| logs.keys().map(String::as_str));
        [CATALOGUE, LOG].into_iter().chain(others).all(|log| {
            if let Some(has_all) = self.has_all_copies(&wanted).filter(|_| log == LOG) {
                return has_all;
            }
            nodes.iter().flat_map(|node| node.host.logs.groups()).any(|group| {
                let metrics = group.metrics();
                let membership = &metrics.membership_config;
                *group.name == *log
                    && group.leader() == Some(metrics.id)
                    && membership.membership().get_joint_config() == &vec![wanted.clone()]
                    && membership.log_id().index() <= metrics.last_applied.index()
            })
        })
    }

    /// Waits until all nodes serve the clients' log. Returns one handle per node.
    pub(super) async fn logs(&self) -> Vec<ReplicatedLog> {
        let mut logs = Vec::new();
        for machine in &self.machines {
            logs.push(machine.log().await);
        }
        logs
    }

    /// Reads the whole log on every node, and returns the log's end offset.
    pub(super) async fn read_everything(&self) -> u64 {
        let logs = self.logs().await;
        let end = loop {
            match logs[0].latest().await {
                Ok(offsets) => break offsets.end,
                Err(_) => sleep(PAUSE).await,
            }
        };
        for (log, node) in logs.iter().zip(1..) {
            if let Err(why) = self.read_all(log, node, end).await {
                self.history.fail(why);
                break;
            }
        }
        end
    }

    async fn read_all(&self, log: &ReplicatedLog, node: usize, end: u64) -> Result<(), String> {
        let mut next = loop {
            match log.wait_for(end).await {
                Ok(offsets) => break offsets.start,
                Err(_) => sleep(PAUSE).await,
            }
        };
        self.history.first(node, next);
        let mut follower = log.follow(next);
        while next < end {
            match follower.next().await {
                Ok(record) => {
                    self.history.read(node, record.offset, &String::from_utf8_lossy(&record.bytes));
                    next = record.offset + 1;
                }
                // A client truncated the log.
                Err(Error::OutOfRange { first, .. }) if first > next => {
                    next = first;
                    follower.seek(first);
                }
                Err(error) => return Err(format!("node {node} cannot read offset {next}: {error}")),
            }
        }
        Ok(())
    }

    /// The status of every node.
    pub(super) fn states(&self) -> String {
        let status = |machine: &Machine| match machine.node() {
            Some(node) => {
                let groups =
                    node.host.logs.groups().into_iter().map(|group| format!("\n  {}", group.metrics()));
                let whole = self.check_whole(machine.id);
                format!("\n{:?}\n  {whole:?}{}", node.status(), groups.collect::<String>())
            }
            None => format!("\nnode {} has not started: {:?}", machine.id, machine.error.lock().unwrap()),
        };
        let placed = (self.placement(LOG), self.check_placed(LOG));
        format!("{:?} {placed:?}{}", self.faults, self.machines.iter().map(status).collect::<String>())
    }
}
