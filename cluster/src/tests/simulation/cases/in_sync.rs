//! What every node reports about dead nodes and about the replicas that are in sync.

use std::slice::from_ref;

use tokio::time::sleep;

use super::many_logs::node;
use crate::tests::simulation::scene::{SECOND, Scene};
use crate::tests::simulation::seeded;

/// The replicas that are in sync, and the dead nodes, as the node `id` sees them.
async fn report(scene: &Scene, id: usize) -> (Option<Vec<u64>>, Vec<u64>) {
    let node = node(&scene.world, id);
    (node.in_sync(from_ref(&scene.logs[id - 1])).await.remove(0), node.dead_members())
}

fn all_but(id: usize) -> Option<Vec<u64>> {
    Some((1..=3).filter(|other| *other != id as u64).collect())
}

async fn stays_whole(scene: &Scene, id: usize, seconds: u32) {
    for _ in 0..seconds * 4 {
        sleep(SECOND / 4).await;
        assert_eq!(report(scene, id).await, (Some(vec![1, 2, 3]), Vec::new()));
    }
}

#[test]
fn a_dead_node_drops_out_and_returns_but_a_parked_or_paused_one_stays() {
    seeded(1, async {
        let mut scene = Scene::new(5).await;
        let [leader, follower, other] = scene.ids;
        stays_whole(&scene, follower, 12).await;
        assert!(scene.world.group(leader).unwrap().rest.parked().is_some());

        scene.world.network.split(3, |node| node == other);
        scene.append(leader, 5..6).await;
        stays_whole(&scene, follower, 3).await;
        assert_eq!(node(&scene.world, follower).status().down, [other as u64]);
        scene.world.network.heal();
        stays_whole(&scene, follower, 8).await;

        scene.world.crash(other, false);
        sleep(SECOND * 8).await;
        for id in [leader, follower] {
            assert_eq!(report(&scene, id).await, (all_but(other), vec![other as u64]));
        }
        scene.boot(other).await;
        sleep(SECOND * 3).await;
        stays_whole(&scene, other, 1).await;
        scene.finish(0..6).await;
    });
}

#[test]
fn a_follower_that_answers_but_takes_no_records_is_alive_and_out_of_sync() {
    seeded(1, async {
        let mut scene = Scene::new(5).await;
        let [leader, follower, full] = scene.ids;
        scene.world.crash(full, false);
        // Its recovery frees about 40 KiB. The sum must stay below the reserve of 64 KiB.
        scene.limit_disk(full, 10 << 10);
        scene.boot(full).await;
        scene.append(leader, 5..6).await;
        sleep(SECOND * 13).await;
        for id in [leader, follower, full] {
            assert_eq!(report(&scene, id).await, (all_but(full), Vec::new()));
        }
        scene.world.machine(full).disk.set_capacity(None);
        scene.logs[full - 1].wait_for(6).await.unwrap();
        sleep(SECOND * 3).await;
        stays_whole(&scene, follower, 1).await;
        scene.finish(0..6).await;
    });
}
