//! Another program fills the disk of a single node. The node's reserve must let it free space.

use tokio::time::{Instant, timeout};

use super::broken_rules::needs;
use super::many_logs::{has_files, node};
use crate::format::operation::Operation;
use crate::format::state::CATALOGUE;
use crate::support::rules::Rule;
use crate::tests::simulation::scene::{SECOND, Scene, record};
use crate::tests::simulation::world::{LOG, World};
use crate::tests::simulation::{PLAN, Plan};

/// The disk has room for a few more entries, but not for another copy of the state of `log`.
async fn filled_disk(log: &str) -> Scene {
    let mut world = World::new(Plan { nodes: 1, idle: true, ..PLAN });
    world.machine(1).reserve_bytes = 1 << 20;
    world.repair(true);
    let mut scene = Scene { logs: world.logs().await, world, ids: [1; 3] };
    for number in 0..30 {
        let commit = Operation::Commit { consumer: format!("{number:8000}"), expected: None, position: 0 };
        node(&scene.world, 1).host.router.operate(log, commit, Instant::now() + SECOND).await.unwrap();
    }
    scene.append(1, 0..10).await;
    scene.limit_disk(1, 48 << 10);
    scene
}

#[test]
fn a_deletion_frees_a_disk_that_has_no_room_for_a_checkpoint() {
    needs(Rule::ReserveReleased, 1, async || {
        let mut scene = filled_disk(CATALOGUE).await;
        node(&scene.world, 1).delete_log(LOG).await.unwrap();
        scene.until("the files are gone", |world| !has_files(world, 1, LOG)).await;
        scene.world.crash(1, false);
    });
}

#[test]
fn a_truncation_frees_a_disk_that_has_no_room_for_a_snapshot() {
    needs(Rule::ReserveReleased, 1, async || {
        let mut scene = filled_disk(LOG).await;
        scene.logs[0].truncate_front(9).await.unwrap();
        let is_purged = |world: &World| world.group(1).is_some_and(|group| group.store.indexes().start > 0);
        let begun = Instant::now();
        scene.until("the entries are gone", is_purged).await;
        // One restart of the log must do. Several would fill the disk, which frees the reserve too.
        assert!(begun.elapsed() < SECOND * 5 / 4, "{:?}", begun.elapsed());
        assert_eq!(scene.logs[0].read(9).await.unwrap().bytes, record(9));
        scene.world.crash(1, false);
    });
}

#[test]
fn a_node_starts_on_a_disk_that_has_no_room_for_its_ledger() {
    needs(Rule::ReserveReleased, 1, async || {
        let mut scene = filled_disk(LOG).await;
        scene.world.crash(1, true);
        scene.limit_disk(1, 0);
        timeout(5 * SECOND, scene.boot(1)).await.unwrap();
        assert_eq!(scene.logs[0].read_latest(9).await.unwrap().bytes, record(9));
        scene.world.crash(1, false);
    });
}
