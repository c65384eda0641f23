//! Nodes that catch up, and meet a late message or an outdated state on the way.

use std::time::Duration;

use openraft::LogIdOptionExt;
use openraft::raft::AppendEntriesRequest;
use tokio::time::{Instant, sleep, timeout};

use super::broken_rules::needs;
use super::many_logs::{has_files, node};
use crate::AppendOptions;
use crate::format::messages::wire::{Reply, Request};
use crate::format::operation::Operation;
use crate::format::state::CATALOGUE;
use crate::support::rules::Rule;
use crate::tests::simulation::scene::{SECOND, Scene};
use crate::tests::simulation::world::{LOG, World};
use crate::tests::simulation::{PLAN, Plan, seeded};

/// The follower has entries whose commit it does not know, and the leader has missed its answer.
#[test]
fn a_snapshot_that_ends_inside_the_log_does_not_stop_the_follower() {
    seeded(1, async {
        let scene = Scene::new(5).await;
        let [a, b, _] = scene.ids;
        let (leader, follower) = (scene.world.group(a).unwrap(), scene.world.group(b).unwrap());
        let (vote, known) = (leader.metrics().vote, follower.store.end().0);
        scene.world.network.split(3, |node| node == b);
        scene.append(a, 5..6).await;
        let state = leader.applied.state().encode().into();
        scene.append(a, 6..8).await;
        let append = |previous, entries| {
            let request =
                AppendEntriesRequest { vote, prev_log_id: previous, entries, leader_commit: previous };
            Request::Append { log: LOG.to_string(), request }
        };
        let entries = leader.store.entries(known.next_index()..u64::MAX, usize::MAX).unwrap();
        follower.clone().answer(append(known, entries)).await;
        let reply = follower.clone().answer(Request::Snapshot { log: LOG.to_string(), vote, state }).await;
        assert!(matches!(reply, Reply::Snapshot(answer) if answer == vote), "{reply:?}");
        follower.answer(append(leader.store.end().0, Vec::new())).await;
        timeout(SECOND, scene.logs[b - 1].wait_for(8)).await.unwrap().unwrap();
        scene.finish(0..8).await;
    });
}

#[test]
fn a_read_does_not_wait_for_an_entry_of_a_leader_that_committed_nothing() {
    needs(Rule::ReadIndexCommitted, 10, async || {
        let mut scene = Scene::new(5).await;
        let [a, b, c] = scene.ids;
        [b, c].into_iter().for_each(|id| scene.world.crash(id, false));
        let brief = AppendOptions::new().timeout(SECOND / 10);
        scene.logs[a - 1].append_with(["never committed"], brief).await.unwrap_err();
        scene.world.crash(a, false);
        // On its full disk, `b` answers heartbeats, but takes no records.
        scene.boot(b).await;
        scene.limit_disk(b, 60 << 10);
        scene.until("the disk is full", |world| node(world, b).status().disk_full).await;
        scene.boot(a).await;
        scene.until("the longest log leads", |world| world.leader() == Some(a)).await;
        let reader = scene.logs[b - 1].clone();
        let latest = tokio::spawn(async move { reader.latest().await });
        sleep(SECOND / 4).await;
        scene.world.crash(a, false);
        scene.boot(c).await;
        assert_eq!(latest.await.unwrap().unwrap(), 0..5);
        scene.finish(0..5).await;
    });
}

/// Node 1 creates the log `old` alone. Then the cluster grows, and deletes that log.
async fn grown_without_its_first_log() -> Scene {
    let mut world = World::new(Plan { idle: true, ..PLAN });
    world.plan.nodes = 1;
    world.boot(1);
    world.machines[0].log().await;
    let first = node(&world, 1);
    first.log("old").await.unwrap();
    // These large entries make the catalogue travel in pieces.
    for _ in 0..2 {
        let padding = Operation::Forget { consumer: "x".repeat(1 << 20) };
        first.host.router.operate(CATALOGUE, padding, Instant::now() + SECOND).await.unwrap();
    }
    world.plan.nodes = 3;
    world.repair(true);
    let scene = Scene { logs: world.logs().await, world, ids: [1, 2, 3] };
    scene.until("all nodes vote", World::all_vote).await;
    first.delete_log("old").await.unwrap();
    scene.until("the files are gone", |world| (1..=3).all(|id| !has_files(world, id, "old"))).await;
    sleep(SECOND / 10).await;
    scene
}

#[test]
fn a_catalogue_that_is_copied_again_revives_no_deleted_log() {
    needs(Rule::CreationConfirmed, 1, async || {
        let mut scene = grown_without_its_first_log().await;
        scene.world.crash(1, false);
        scene.remove(1, "data/logs/_catalogue", "");
        // A leader sends a commit position only after its own first commit.
        sleep(2 * SECOND).await;
        scene.world.boot(1);
        let is_outdated = || {
            scene.world.machines[0].node().is_some_and(|it| it.host.logs.catalogue().logs.contains_key("old"))
        };
        let replay = async {
            while !is_outdated() {
                sleep(Duration::from_millis(1)).await;
            }
        };
        assert!(timeout(30 * SECOND, replay).await.is_ok(), "{}", scene.world.states());
        scene.world.network.split(3, |node| node == 1);
        let first = node(&scene.world, 1);
        let appended = tokio::spawn(async move {
            loop {
                if let Ok(log) = first.log("old").await {
                    return log.append("paid").await;
                }
                sleep(SECOND / 10).await;
            }
        });
        sleep(SECOND).await;
        scene.world.network.heal();
        assert_eq!(timeout(30 * SECOND, appended).await.unwrap().unwrap().unwrap(), 0);
        let log = node(&scene.world, 2).existing_log("old").await.unwrap();
        assert_eq!(log.read_latest(0).await.unwrap().bytes, "paid");
        scene.finish(0..0).await;
    });
}
