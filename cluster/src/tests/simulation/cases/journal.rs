//! Nodes whose logs commit through a shared journal. The nodes 1 and 3 do.

use stonelog::disk::sim::Loss;
use tokio::time::sleep;

use crate::Health;
use crate::tests::simulation::damage::{JOURNAL, files, used};
use crate::tests::simulation::scene::{SECOND, Scene, record};
use crate::tests::simulation::world::{LOG, World};
use crate::tests::simulation::{PLAN, Plan, seeded};
use crate::tests::sized;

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
        scene.until("the node says that it has lost data", |world| is_fenced(world, 1)).await;
        scene.finish(0..20).await;
    });
}

fn is_fenced(world: &World, id: usize) -> bool {
    let logs = world.machines[id - 1].node().map(|node| node.status().logs).unwrap_or_default();
    logs.iter().any(|log| log.name == LOG && log.health == Health::Fenced)
}

/// Nothing that was not synced survives, so the witness goes back too.
fn cut_power(scene: &mut Scene, id: usize) {
    scene.world.crash(id, false);
    scene.world.machine(id).disk.power_loss(Loss::LoseAll);
}

async fn let_node_1_lead(scene: &Scene) {
    while scene.world.leader() != Some(1) {
        if let Some(leader) = scene.world.leader() {
            let target = scene.world.group(1).unwrap().shared.peers.raft();
            scene.world.group(leader).unwrap().raft.trigger().transfer_leader(target).await.unwrap();
        }
        sleep(SECOND).await;
    }
}

#[test]
fn a_node_heals_any_zeroed_block_of_its_journal() {
    for number in (sized(3, 0)..).take(sized(1, usize::MAX)) {
        let is_tried = seeded(2, async {
            let mut scene = linked().await;
            scene.world.mark_hurt(1);
            cut_power(&mut scene, 1);
            let disk = scene.world.machine(1).disk.clone();
            let all = files(&disk, JOURNAL);
            let mut blocks = all
                .iter()
                .flat_map(|file| (0..used(&disk, file)).step_by(512).map(move |start| (file, start)));
            let block = blocks.nth(number);
            if let Some((file, start)) = block {
                disk.zero(file, start..start + 512).unwrap();
            }
            scene.finish(0..20).await;
            block.is_some()
        });
        if !is_tried {
            return assert!(number > 3);
        }
    }
}

#[test]
fn a_kept_front_loses_the_entries_that_were_never_committed() {
    seeded(3, async {
        let mut scene = linked().await;
        let_node_1_lead(&scene).await;
        // A leader appends only if it has just heard from a majority.
        scene.append(1, 20..21).await;
        scene.world.network.split(3, |node| node == 1);
        let _ = tokio::time::timeout(SECOND / 10, scene.logs[0].append(record(99))).await;
        assert_eq!(scene.world.group(1).unwrap().store.end().1, 22);
        scene.world.crash(1, false);
        scene.remove(1, JOURNAL, "");
        scene.append(2, 21..25).await;

        // Files that are set aside take this one with them.
        let disk = scene.world.machine(1).disk.clone();
        disk.write_file("data/logs/orders/mark", "mark").unwrap();
        scene.finish(0..25).await;
        assert!(disk.read_file("data/logs/orders/mark").is_some(), "the whole log was copied again");
    });
}

#[test]
fn a_majority_without_its_journals_does_not_follow_a_node_that_lags() {
    seeded(4, async {
        let mut scene = linked().await;
        let_node_1_lead(&scene).await;
        scene.world.crash(2, false);
        scene.append(1, 20..22).await;
        [1, 3].into_iter().for_each(|id| cut_power(&mut scene, id));
        let old = scene.world.machine(1).disk.fork();
        [1, 3].into_iter().for_each(|id| scene.remove(id, JOURNAL, ""));
        scene.world.repair(true);
        sleep(10 * SECOND).await;
        assert!(is_fenced(&scene.world, 1) && is_fenced(&scene.world, 3), "{}", scene.world.states());

        // Without its files, the log no longer shows that it has needed a journal.
        scene.world.crash(3, false);
        scene.remove(3, "data/logs/orders", "");
        scene.world.boot(3);
        sleep(20 * SECOND).await;
        assert!(is_fenced(&scene.world, 1) && is_fenced(&scene.world, 3), "{}", scene.world.states());

        // One journal is enough.
        scene.world.crash(1, false);
        for file in files(&old, JOURNAL) {
            scene.world.machine(1).disk.write_file(&file, old.read_file(&file).unwrap()).unwrap();
        }
        scene.finish(0..22).await;
    });
}
