//! Tests whole clusters in one thread, with simulated disks, networks, and clocks.
//!
//! One seed determines the behavior of all nodes, clients, and faults. The test injects faults
//! while clients on all nodes append, read, and truncate. At the end, the test stops the faults and
//! checks the results of all client calls.
//!
//! | file | content |
//! |---|---|
//! | `world` | starts, crashes, and repairs the nodes |
//! | `faults` | the faults |
//! | `damage` | the faults that destroy data, and the check that a node is whole |
//! | `old_copies` | a node on an old state of its data, which no running peer can recognise |
//! | `scene` | a cluster without clients, for single faults |
//! | `cases` | chosen faults with their own checks, and broken rules |
//! | `model` | the clients of a compacted log, and what judges them |
//! | `placed` | moves under all faults, and the check that a log is where it should be |
//! | `stage` | a cluster of any size, for moves |
//! | `clients` | the clients |
//! | `history` | records what the clients saw, and checks it |

mod cases;
mod clients;
mod damage;
mod faults;
mod history;
mod model;
mod old_copies;
mod placed;
mod scene;
mod stage;
mod world;

use std::collections::BTreeMap;
use std::ops::Range;
use std::time::Duration;

use tokio::time::{sleep, timeout};

use self::faults::Fault;
use self::world::World;
use crate::sim::try_seeded;
use crate::support::runtime::random;

/// After the faults end, the cluster must serve all records within this simulated time.
const RECOVERY: Duration = Duration::from_secs(120);

/// The parameters of a simulation run.
#[derive(Debug, Clone, Copy)]
struct Plan {
    nodes: usize,
    /// The faults to choose from.
    faults: &'static [Fault],
    /// The number of faults.
    rounds: usize,
    /// Whether clients truncate the front of the log.
    truncate: bool,
    /// Whether any number of nodes may lose data. Then the cluster may stop, but must say why.
    beyond: bool,
    /// Whether the nodes run without clients.
    idle: bool,
    /// Whether the clients pause long enough for the log to park, and create and delete another log.
    is_quiet: bool,
    /// Whether the log is compacted, and has the clients of `model`.
    compacts: bool,
    /// If the log moves: the fewest copies that it has.
    factor: Option<usize>,
    /// Whether the nodes with odd ids commit through a shared journal. That can undo damage to a store.
    has_journal: bool,
}

/// Three nodes with clients, and no faults.
const PLAN: Plan = Plan {
    nodes: 3,
    faults: &[],
    rounds: 5,
    truncate: false,
    beyond: false,
    idle: false,
    is_quiet: false,
    compacts: false,
    factor: None,
    has_journal: false,
};

fn chance(one_in: u64) -> bool {
    random().is_multiple_of(one_in)
}

fn between(least: u64, most: u64) -> Duration {
    Duration::from_millis(least + random() % (most - least))
}

/// What happened in a run.
#[derive(Debug, PartialEq, Eq)]
struct Report {
    acknowledged: usize,
    /// The injected faults. The `bool` is `true` if the leader lost power during that fault.
    faults: Vec<(Fault, bool)>,
    /// How often a node was damaged.
    damages: usize,
    /// Whether the cluster could not heal, and said so.
    has_stopped: bool,
    /// A hash of everything that the clients saw.
    digest: u32,
}

async fn run(plan: Plan) -> Result<Report, String> {
    let mut world = World::new(plan);
    world.repair(true);
    // Usually, wait until the cluster is ready. Some runs skip the wait, to test faults during
    // cluster creation.
    if !chance(8) && timeout(RECOVERY, world.logs()).await.is_err() {
        return Err(format!("the cluster was not created: {}", world.states()));
    }
    for _ in 0..plan.rounds {
        world.start_move();
        sleep(between(50, if plan.is_quiet { 3000 } else { 500 })).await;
        if plan.factor.is_some() {
            sleep(between(0, 1200)).await;
        }
        world.cause_fault().await;
        if let Some(violation) = world.history.violation() {
            return Err(violation);
        }
    }
    finish(world).await
}

/// Ends the faults, waits until all nodes are whole, and checks the history.
async fn finish(mut world: World) -> Result<Report, String> {
    world.repair(true);
    let limit = if world.plan.beyond { RECOVERY / 8 } else { RECOVERY / 3 };
    let has_stopped = timeout(limit, world.all_whole()).await.is_err();
    if has_stopped {
        let statuses = world.machines.iter().filter_map(|machine| Some(machine.node()?.status()));
        let mut logs = statuses.flat_map(|status| status.logs.into_iter().chain([status.catalogue]));
        if !world.plan.beyond || !logs.any(|log| log.failure.is_some_and(|why| !why.contains("tries again")))
        {
            return Err(format!("the nodes did not heal: {}", world.states()));
        }
        world.history.violation().map_or(Ok(()), Err)?;
    } else if world.plan.compacts {
        let judged = timeout(RECOVERY / 4, world.judge_compaction()).await;
        world.history.violation().map_or(Ok(()), Err)?;
        judged.map_err(|_| format!("the log is not compacted, or cannot be read: {}", world.states()))?;
        world.check_equal()?;
    } else {
        let Ok(end) = timeout(RECOVERY, world.read_everything()).await else {
            return Err(format!("the cluster did not recover: {}", world.states()));
        };
        world.history.verdict(end)?;
        world.check_equal()?;
    }
    let (acknowledged, digest) = (world.history.acknowledged() + world.model.len(), world.history.digest());
    (1..=world.plan.nodes).for_each(|id| world.crash(id, false));
    Ok(Report { acknowledged, faults: world.faults, damages: world.damages, has_stopped, digest })
}

fn seeded<T>(number: u64, test: impl Future<Output = T>) -> T {
    try_seeded(number, test).unwrap()
}

/// Runs the simulation with one seed.
fn simulate(number: u64, plan: Plan) -> Result<Report, String> {
    try_seeded(number, run(plan))
        .and_then(|report| report)
        .map_err(|why| format!("seed {number} of {plan:?}: {why}"))
}

/// The first `usual` seeds, or the first `full` ones in a full run.
/// `STONELOG_CLUSTER_SEEDS=first..last` overrides both. See docs/internals/TESTING.md.
fn seeds(usual: u64, full: u64) -> Range<u64> {
    let chosen = std::env::var("STONELOG_CLUSTER_SEEDS").ok();
    match chosen.as_deref().map(|range| range.split_once("..").unwrap()) {
        Some((first, last)) => first.parse().unwrap()..last.parse().unwrap(),
        None => 0..super::sized(usual, full),
    }
}

/// Runs the simulation with many seeds, and prints how often each fault happened. A small run has only
/// two faults for each seed.
fn simulate_all(plan: Plan, seeds: impl IntoIterator<Item = u64> + Clone + std::fmt::Debug) {
    let (nodes, mut acknowledged, mut damages, mut stops) = (plan.nodes, 0, 0, 0);
    let mut faults: BTreeMap<Fault, (u32, u32)> = BTreeMap::new();
    let mut failures = Vec::new();
    for number in seeds.clone() {
        let rounds = super::sized(2, plan.rounds);
        let plan = Plan { truncate: number % 2 == 0, has_journal: number % 3 != 1, rounds, ..plan };
        match simulate(number, plan) {
            Ok(report) => {
                acknowledged += report.acknowledged;
                damages += report.damages;
                stops += usize::from(report.has_stopped);
                for (fault, leader_lost) in report.faults {
                    let (count, lost) = faults.entry(fault).or_default();
                    *count += 1;
                    *lost += u32::from(leader_lost);
                }
            }
            Err(why) => {
                println!("{why}");
                failures.push(number);
            }
        }
    }
    println!("{nodes} nodes, seeds {seeds:?}: {acknowledged} records, {damages} damages, {stops} stops");
    for (fault, (count, lost)) in faults {
        println!("{nodes} nodes: {count} x {fault:?}, with a power cut of the leader in {lost} of them");
    }
    assert!(failures.is_empty(), "seeds {failures:?} failed");
}

#[test]
fn three_nodes_keep_their_promises_during_any_fault() {
    simulate_all(Plan { faults: faults::ALL, ..PLAN }, seeds(1, 140));
}

#[test]
fn five_nodes_keep_their_promises_during_any_fault() {
    simulate_all(Plan { nodes: 5, faults: faults::ALL, ..PLAN }, seeds(1, 60));
}

#[test]
fn three_nodes_heal_any_damage() {
    simulate_all(Plan { faults: faults::DAMAGE, ..PLAN }, seeds(1, 20));
}

#[test]
fn five_nodes_heal_any_damage() {
    simulate_all(Plan { nodes: 5, faults: faults::DAMAGE, ..PLAN }, seeds(1, 6));
}

#[test]
fn a_damaged_majority_heals_or_says_why_not() {
    simulate_all(Plan { faults: faults::BEYOND, rounds: 3, beyond: true, ..PLAN }, seeds(1, 8));
}

#[test]
fn a_damaged_single_node_heals_or_says_why_not() {
    simulate_all(Plan { nodes: 1, faults: faults::BEYOND, rounds: 3, beyond: true, ..PLAN }, seeds(1, 16));
}

#[test]
fn the_same_seed_gives_the_same_simulation() {
    let plan = Plan { faults: faults::ALL, rounds: super::sized(1, 3), truncate: true, ..PLAN };
    for plan in [plan, Plan { faults: faults::DAMAGE, ..plan }].into_iter().take(super::sized(1, 2)) {
        assert_eq!(simulate(1, plan), simulate(1, plan));
    }
}
