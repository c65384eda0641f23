//! Node 2 acknowledges a record together with node 1, and then runs on an older state beside node 3.

use std::path::Path;
use std::sync::Arc;

use stonelog::disk::Disk;
use tokio::time::{sleep, timeout};

use super::says;
use crate::sim::intact_entries;
use crate::support::rules::Rule;
use crate::tests::simulation::cases::broken_rules::needs;
use crate::tests::simulation::old_copies::Way;
use crate::tests::simulation::scene::{SECOND, Scene};
use crate::tests::simulation::world::World;
use crate::tests::simulation::{PLAN, Plan, seeded};
use crate::{Error, Health, offline};

/// All nodes are stopped in the end. Only node 1 has the record 10.
async fn with_old_node(way: Way) -> Scene {
    let mut scene = Scene::new(10).await;
    (1..=3).for_each(|id| scene.world.crash(id, false));
    // So node 2 wins each election, and its entries have the same ids in both histories.
    scene.world.tune = |config, id| if id == 2 { config } else { config.election_timeout(4 * SECOND) };
    let old = scene.world.machine(2).disk.fork();
    scene.boot(1).await;
    scene.boot(2).await;
    scene.append(2, 10..11).await;
    sleep(SECOND / 2).await;
    (1..=2).for_each(|id| scene.world.crash(id, false));
    scene.world.put_back(2, old, way);
    scene
}

#[test]
fn a_copied_directory_loses_nothing() {
    for way in [Way::NewFiles, Way::InPlace] {
        needs(Rule::CopiesFenced, 1, async || {
            let mut scene = with_old_node(way).await;
            scene.boot(3).await;
            scene.boot(2).await;
            let other = scene.logs[1].append("other").await;
            assert!(matches!(other, Err(Error::TimedOut { .. } | Error::Unavailable { .. })), "{other:?}");
            for words in ["is a copy", "none from node 1", "accept-move"] {
                assert!(says(&scene.world, 2, Health::Fenced, words), "{}", scene.world.states());
            }
            scene.finish(0..11).await;
        });
    }
}

fn is_disputed(world: &World, id: usize) -> bool {
    says(world, id, Health::Damaged, "node 2 and node 1 have committed different records from offset 10 on")
}

/// Nodes 2 and 3 have another record 10 than node 1, which is still stopped.
async fn with_two_histories() -> Scene {
    let mut scene = with_old_node(Way::WholeDisk).await;
    scene.boot(3).await;
    scene.boot(2).await;
    assert_eq!(scene.logs[1].append("other").await.unwrap(), 10);
    sleep(SECOND).await;
    scene
}

/// The elections of the catalogue can differ between the two histories too. Then no node can be replaced.
async fn has_one_catalogue() -> bool {
    let mut scene = with_two_histories().await;
    (2..=3).for_each(|id| scene.world.crash(id, false));
    let [first, second] = [1, 2].map(|id| {
        intact_entries(Arc::new(scene.world.machine(id).disk.clone()), Path::new("data/logs/_catalogue"))
    });
    first.iter().skip(1).all(|(index, entry)| second.get(index).is_some_and(|it| it.bytes == entry.bytes))
}

#[test]
fn copies_that_differ_stop_the_log_until_one_is_replaced() {
    let seed = (1..30).find(|seed| seeded(*seed, has_one_catalogue())).unwrap();
    needs(Rule::EntriesCompared, seed, async || {
        let mut scene = with_two_histories().await;
        scene.boot(1).await;
        scene.until("the log stops", |world| (1..=3).all(|id| is_disputed(world, id))).await;
        assert!(matches!(scene.logs[0].read(10).await, Err(Error::Unavailable { .. })));

        // The two nodes that have only been told remember it without the third.
        (1..=3).for_each(|id| scene.world.crash(id, true));
        scene.world.tune = |config, _| config;
        [1, 3].into_iter().for_each(|id| scene.world.boot(id));
        sleep(2 * SECOND).await;
        assert!(is_disputed(&scene.world, 1) && is_disputed(&scene.world, 3), "{}", scene.world.states());

        scene.world.boot(2);
        scene.world.replace_disk(1);
        scene.until_whole(&[1, 2, 3]).await;
        for log in scene.world.logs().await {
            assert_eq!(log.read_latest(10).await.unwrap().bytes, "other");
        }
        (1..=3).for_each(|id| scene.world.crash(id, false));
    });
}

#[test]
fn an_old_disk_that_has_committed_nothing_heals_and_ends_its_comparison() {
    seeded(1, async {
        let mut scene = with_old_node(Way::WholeDisk).await;
        scene.boot(1).await;
        scene.boot(2).await;
        scene.until("node 2 is fenced", |world| says(world, 2, Health::Fenced, "an old copy")).await;
        scene.boot(3).await;
        let ledger = scene.world.machine(2).node().unwrap().host.shared.peers.ledger.clone();
        let is_compared = |log| !ledger.is_fenced(log) && !ledger.is_uncompared(log);
        scene.until("the logs are compared", |_| is_compared("orders") && is_compared("_catalogue")).await;
        scene.finish(0..11).await;
    });
}

#[test]
fn an_accepted_move_needs_only_a_majority() {
    for has_started in [false, true] {
        seeded(1, async {
            let mut scene = Scene::new(10).await;
            (2..=3).for_each(|id| scene.world.crash(id, false));
            let moved = scene.world.machine(2).disk.fork();
            scene.world.put_back(2, moved, Way::NewFiles);
            let disk: Arc<dyn Disk> = Arc::new(scene.world.machine(2).disk.clone());
            if has_started {
                scene.boot(2).await;
                scene.until("it waits", |world| says(world, 2, Health::Fenced, "none from node 3")).await;
                assert!(
                    offline::accept_move(&disk, "data").unwrap_err().to_string().contains("Stop the node")
                );
                scene.world.crash(2, false);
            }
            offline::accept_move(&disk, "data").unwrap();
            scene.boot(2).await;
            scene.append(2, 10..11).await;
            scene.finish(0..11).await;
        });
    }
}

#[test]
fn a_cluster_whose_directories_have_all_moved_starts_by_itself() {
    seeded(1, async {
        let mut scene = Scene::new(10).await;
        for id in 1..=3 {
            scene.world.crash(id, false);
            let moved = scene.world.machine(id).disk.fork();
            scene.world.put_back(id, moved, Way::NewFiles);
        }
        scene.finish(0..10).await;
    });
}

#[test]
fn a_sole_node_starts_on_a_copy_without_a_fence() {
    seeded(1, async {
        let mut world = World::new(Plan { nodes: 1, idle: true, ..PLAN });
        world.repair(true);
        world.logs().await[0].append("paid").await.unwrap();
        world.crash(1, false);
        let moved = world.machine(1).disk.fork();
        world.put_back(1, moved, Way::NewFiles);
        // Now any fence is a violation.
        world.machine(1).was_damaged = Arc::default();
        world.boot(1);
        let logs = timeout(5 * SECOND, world.logs()).await.unwrap();
        assert_eq!(logs[0].read_latest(0).await.unwrap().bytes, "paid");
        assert_eq!(world.history.violation(), None);
        world.crash(1, false);
    });
}
