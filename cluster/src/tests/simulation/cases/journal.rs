//! Nodes whose logs commit through a shared journal. The nodes 1 and 3 do.

use tokio::time::sleep;

use crate::Health;
use crate::tests::simulation::damage::JOURNAL;
use crate::tests::simulation::scene::{SECOND, Scene};
use crate::tests::simulation::world::{LOG, World};
use crate::tests::simulation::{PLAN, Plan, seeded};

/// Returns a scene with 20 records, in which the log of node 1 needs its journal.
async fn linked() -> Scene {
    let mut scene = Scene::of(Plan { has_journal: true, ..PLAN }, 0).await;
    sleep(2 * SECOND).await;
    scene.append(scene.ids[0], 0..20).await;
    sleep(SECOND / 10).await;
    assert!(scene.world.machine(1).disk.read_file("data/logs/orders/JOURNAL").is_some());
    scene
}

#[test]
fn a_blackout_loses_no_record_and_fences_no_node() {
    for seed in 0..3 {
        seeded(seed, async {
            let mut scene = linked().await;
            (1..=3).for_each(|id| scene.world.crash(id, true));
            scene.finish(0..20).await;
        });
    }
}

#[test]
fn a_node_that_has_lost_its_journal_knows_it_and_heals() {
    seeded(1, async {
        let mut scene = linked().await;
        (1..=3).for_each(|id| scene.world.crash(id, true));
        scene.remove(1, JOURNAL, "");
        scene.world.boot(1);
        let is_fenced = |world: &World| {
            let logs = world.machines[0].node().map(|node| node.status().logs).unwrap_or_default();
            logs.iter().any(|log| log.name == LOG && log.health == Health::Fenced)
        };
        scene.until("the node says that it has lost data", is_fenced).await;
        scene.finish(0..20).await;
    });
}
