//! Faults while a node joins. Each test also fails with its rule broken.

use stonelog::disk::sim::Loss;
use tokio::time::{sleep, timeout};

use crate::support::rules::{Rule, break_rule};
use crate::tests::simulation::scene::{SECOND, Scene};
use crate::tests::simulation::world::World;
use crate::tests::simulation::{PLAN, Plan, seeded};

fn passes_only_with<F: Future<Output = bool>>(rule: Rule, test: impl Fn() -> F) {
    assert!(seeded(1, test()));
    break_rule(Some(rule));
    let passes = seeded(1, test());
    break_rule(None);
    assert!(!passes);
}

/// Otherwise, the others may have made voters of ids that no longer exist.
#[test]
fn a_node_that_waits_to_join_keeps_its_identity_across_a_power_cut() {
    passes_only_with(Rule::DataDirectorySynced, || async {
        let mut world = World::new(PLAN);
        world.boot(2);
        sleep(SECOND).await;
        world.machine(2).disk.power_loss(Loss::LoseAll);
        world.crash(2, false);
        world.machine(2).disk.read_file("data/node").is_some()
    });
}

#[test]
fn a_replacement_joins_although_its_first_peer_has_lost_the_catalogue() {
    passes_only_with(Rule::JoinAsksAll, || async {
        let mut scene = Scene::of(Plan { nodes: 5, ..PLAN }, 10).await;
        scene.world.crash(1, false);
        scene.world.crash(4, false);
        scene.remove(1, "data/logs/_catalogue", "");
        scene.remove(1, "data/state", "_catalogue");
        scene.world.boot(1);
        sleep(SECOND).await;
        scene.world.replace_disk(4);
        let has_healed = timeout(40 * SECOND, scene.world.all_whole()).await.is_ok();
        (1..=5).for_each(|id| scene.world.crash(id, false));
        has_healed
    });
}
