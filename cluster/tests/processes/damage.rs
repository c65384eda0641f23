//! Damages the files of killed nodes, and upgrades a cluster node by node.

use std::cell::Cell;
use std::path::{Path, PathBuf};
use std::process::Command;
use std::rc::Rc;
use std::time::Instant;

use crate::cluster::Cluster;
use crate::{between, duration, tell};

/// Cuts or changes the store with the most records, or deletes the whole log.
fn destroy(log: &Path, kind: usize) {
    let files = std::fs::read_dir(log).unwrap().map(|entry| entry.unwrap().path());
    let used = |bytes: &[u8]| bytes.iter().rposition(|byte| *byte != 0).unwrap_or_default();
    let stores = files.filter(|file| file.extension().is_some_and(|end| end == "store"));
    let stores = stores.map(|file| (std::fs::read(&file).unwrap(), file));
    let (mut bytes, store): (Vec<u8>, PathBuf) = stores.max_by_key(|(bytes, _)| used(bytes)).unwrap();
    let middle = (1024 + used(&bytes)) / 2;
    match kind % 3 {
        0 => bytes.truncate(middle),
        1 => return std::fs::remove_dir_all(log).unwrap(),
        _ => bytes[middle] ^= 4,
    }
    std::fs::write(store, bytes).unwrap();
}

#[test]
fn damaged_nodes_heal_and_lose_nothing() {
    damage_and_heal(false);
}

#[test]
fn damaged_nodes_with_a_journal_heal_and_lose_nothing() {
    damage_and_heal(true);
}

fn damage_and_heal(has_journal: bool) {
    let program = move |_| {
        let mut command = Command::new(std::env::current_exe().unwrap());
        command.envs(has_journal.then_some((crate::node::JOURNAL, "1")));
        command
    };
    let mut cluster = Cluster::start(nodekit::ports::addresses(3), Box::new(program));
    let end = Instant::now() + duration();
    let mut rounds = 0;
    while rounds < 3 || Instant::now() < end {
        let behind = rand::random_range(cluster.ids());
        let (damaged, holder) = (1 + behind % 3, 1 + (behind + 1) % 3);
        cluster.kill(behind);
        cluster.wait_for_append(&[damaged]);
        cluster.listen(between(200, 600));
        cluster.kill(holder);
        cluster.kill(damaged);
        destroy(&cluster.directory(damaged).join("logs").join(crate::node::LOG), rounds);
        // A node that has lost its journal runs without one until its next start.
        let journal = cluster.directory(damaged).join("journal");
        if journal.exists() && rounds % 2 == 0 {
            destroy(&journal, rounds / 2);
        }
        cluster.spawn(damaged);
        cluster.spawn(behind);
        cluster.listen(between(1000, 2000));
        cluster.spawn(holder);
        cluster.ids().for_each(|id| cluster.wait_until_whole(id));
        rounds += 1;
    }
    tell(&format!("{rounds} damaged nodes, {} acknowledged records", cluster.finish()));
}

/// In a checkout of an earlier release, build this test program with `--no-run`. Then run:
///
/// ```text
/// STONELOG_CLUSTER_OLD=PROGRAM cargo test -p stonelog-cluster --test processes -- --ignored upgrades
/// ```
#[test]
#[ignore = "needs a build of an earlier release, in STONELOG_CLUSTER_OLD"]
fn a_cluster_upgrades_node_by_node_under_load() {
    let old = PathBuf::from(std::env::var_os("STONELOG_CLUSTER_OLD").expect("set STONELOG_CLUSTER_OLD"));
    let upgraded = Rc::new(Cell::new(0));
    let count = upgraded.clone();
    let program = move |id| if id <= count.get() { std::env::current_exe().unwrap() } else { old.clone() };
    let mut cluster =
        Cluster::start(nodekit::ports::addresses(3), Box::new(move |id| Command::new(program(id))));
    for id in cluster.ids() {
        upgraded.set(id);
        // Restart every node, so that both versions get to lead.
        for restarted in [id, 1, 2, 3] {
            cluster.kill(restarted);
            cluster.listen(between(500, 1000));
            cluster.spawn(restarted);
            cluster.ids().for_each(|id| cluster.wait_for_append(&[id]));
        }
    }
    cluster.ids().for_each(|id| cluster.wait_until_whole(id));
    tell(&format!("{} acknowledged records", cluster.finish()));
}
