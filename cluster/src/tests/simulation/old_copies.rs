//! Starts a node on an old state of its data, while only nodes that have missed the newer state are up.
//!
//! Invariant: a copied directory loses nothing, so it is a fault like any other. After a snapshot of the whole
//! disk, records can be lost, but no two running copies of a log differ, and a stopped one says why.

use std::path::{Path, PathBuf};
use std::time::Duration;

use stonelog::disk::Disk;
use stonelog::disk::sim::SimDisk;
use tokio::time::{sleep, timeout};

use super::world::World;
use super::{PLAN, Plan, RECOVERY, between, chance, seeds};
use crate::kafka::is_dispute;
use crate::sim::try_seeded;
use crate::support::runtime::random;

/// How an old state gets back onto a machine.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(super) enum Way {
    /// As by `rm -r` and `cp -a`.
    NewFiles,
    /// As by `rsync --inplace --delete`.
    InPlace,
    /// A snapshot keeps each file's identity.
    WholeDisk,
}

fn all_files(disk: &SimDisk, directory: &Path) -> Vec<PathBuf> {
    let mut files = Vec::new();
    for entry in disk.list(directory).unwrap() {
        let path = directory.join(entry.name);
        files.extend(if entry.is_directory { all_files(disk, &path) } else { vec![path] });
    }
    files
}

impl World {
    /// Gives a stopped machine the state `old`, which is a fork of its disk.
    pub(super) fn put_back(&mut self, id: usize, old: SimDisk, way: Way) {
        self.mark_hurt(id);
        if way == Way::WholeDisk {
            // A fork would repeat the random numbers of its original, and with them the id of its next run.
            old.random();
            self.machine(id).disk = old;
            return self.align_clocks();
        }
        let (disk, data) = (&self.machine(id).disk, Path::new("data"));
        let copied = all_files(&old, data);
        for file in all_files(disk, data) {
            if way == Way::NewFiles || !copied.contains(&file) {
                disk.remove_file(file).unwrap();
            }
        }
        for file in copied {
            disk.write_file(&file, old.read_file(&file).unwrap()).unwrap();
        }
    }

    /// Lets a node acknowledge records while a minority is down. Then runs only that minority and the old node.
    pub(super) async fn go_back(&mut self, id: usize, way: Way) {
        let nodes = self.plan.nodes;
        if nodes == 1 || !self.calm().await {
            return;
        }
        let unaware: Vec<usize> = (0..nodes / 2).map(|step| 1 + (id + step) % nodes).collect();
        for node in unaware.iter().chain([&id]) {
            self.crash(*node, chance(2));
        }
        let old = self.machine(id).disk.fork();
        self.boot(id);
        sleep(between(1000, 3000)).await;
        (1..=nodes).for_each(|node| self.crash(node, false));
        self.put_back(id, old, way);
        unaware.iter().chain([&id]).for_each(|node| self.boot(*node));
        sleep(between(1000, 3000)).await;
    }

    /// Why logs are stopped, on all nodes.
    fn failures(&self) -> Vec<String> {
        let statuses = self.machines.iter().filter_map(|machine| Some(machine.node()?.status()));
        let logs = statuses.flat_map(|status| status.logs.into_iter().chain([status.catalogue]));
        logs.filter_map(|log| log.failure).collect()
    }
}

/// Returns the failures that the nodes report in the end.
async fn run_on_old_disk(plan: Plan) -> Result<Vec<String>, String> {
    let mut world = World::new(plan);
    world.repair(true);
    timeout(RECOVERY, world.logs()).await.map_err(|_| "the cluster was not created")?;
    sleep(between(50, 500)).await;
    world.go_back(1 + random() as usize % plan.nodes, Way::WholeDisk).await;
    world.repair(true);
    sleep(between(0, 2000)).await;
    // No crash may make the nodes forget the comparison.
    if chance(2) {
        world.crash(1 + random() as usize % plan.nodes, true);
        world.repair(true);
    }
    sleep(Duration::from_secs(8)).await;
    world.check_equal().map_err(|why| format!("{why}: {}", world.states()))?;
    let failures = world.failures();
    if failures.is_empty() && timeout(RECOVERY / 3, world.all_whole()).await.is_err() {
        return Err(format!("the nodes neither heal nor fail: {}", world.states()));
    }
    (1..=plan.nodes).for_each(|id| world.crash(id, false));
    Ok(failures)
}

fn run(number: u64) -> Vec<String> {
    let nodes = if number % 4 == 3 { 5 } else { 3 };
    let plan = Plan { nodes, truncate: number % 2 == 1, has_journal: number % 3 != 1, ..PLAN };
    let outcome = try_seeded(number, run_on_old_disk(plan)).and_then(|outcome| outcome);
    outcome.unwrap_or_else(|why| panic!("seed {number} of {plan:?}: {why}"))
}

#[test]
fn after_an_old_disk_the_copies_are_equal_or_stopped() {
    let (mut disputes, mut stops) = (0, 0);
    for number in seeds(1, 40) {
        let failures = run(number);
        disputes += usize::from(failures.iter().any(|why| is_dispute(why)));
        stops += usize::from(!failures.is_empty());
    }
    println!("{stops} runs have stopped a log, {disputes} of them after a comparison");
}

/// Two nodes lead one term. The old node has committed the entries of one, so it can never take those of the
/// next leader, who has the entries of the other. In the last two runs, the entries that differ are deleted.
#[test]
fn a_difference_that_keeps_the_old_node_from_healing_is_reported() {
    for number in [241_315_120_359_922, 700_075, 700_083] {
        let failures = run(number);
        assert!(failures.iter().any(|why| is_dispute(why)), "{number}: {failures:?}");
    }
}
