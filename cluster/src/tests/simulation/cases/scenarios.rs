//! Single faults, each with its own checks. The clock is simulated, so a test can say how long
//! something may take.

mod clocks;
mod old_copies;

use std::sync::Arc;
use std::time::Duration;

use stonelog::disk::Disk;
use tokio::time::{Instant, sleep};

use crate::format::state::CATALOGUE;
use crate::support::rules::{Rule, break_rule};
use crate::tests::simulation::damage::{active_store, files};
use crate::tests::simulation::scene::{SECOND, Scene, record};
use crate::tests::simulation::world::{LOG, World};
use crate::tests::simulation::{PLAN, finish, seeded};
use crate::tests::sized;
use crate::{AppendOptions, Error, Health, LogStatus};

fn status(world: &World, id: usize) -> Option<LogStatus> {
    world.machines[id - 1].node()?.status().logs.into_iter().find(|log| log.name == LOG)
}

fn says(world: &World, id: usize, health: Health, words: &str) -> bool {
    status(world, id)
        .is_some_and(|log| log.health == health && log.failure.is_some_and(|why| why.contains(words)))
}

#[test]
fn a_node_that_lost_records_waits_for_the_node_that_has_them() {
    for is_cut in [true, false].into_iter().take(sized(1, 2)) {
        seeded(1, async {
            let mut scene = Scene::new(10).await;
            let [a, b, c] = scene.ids;
            scene.world.crash(c, false);
            scene.append(a, 10..40).await;
            [a, b].into_iter().for_each(|id| scene.world.crash(id, false));
            if is_cut {
                scene.world.mark_hurt(b);
                let disk = &scene.world.machine(b).disk;
                let mut stores = files(disk, "data/logs/orders").into_iter();
                let store = stores.find(|file| file.extension().is_some_and(|end| end == "store")).unwrap();
                disk.truncate(store, 6000).unwrap();
            } else {
                scene.remove(b, "data/logs/orders", "");
            }
            scene.boot(b).await;
            scene.boot(c).await;
            let refused = scene.logs[c - 1].append("too early").await;
            assert!(matches!(refused, Err(Error::TimedOut { .. })), "{refused:?}");
            assert!(
                says(&scene.world, b, Health::Fenced, &format!("none from node {a}")),
                "{}",
                scene.world.states()
            );
            assert!(status(&scene.world, b).unwrap().entries_to_heal > 0);
            scene.finish(0..40).await;
        });
    }
}

#[test]
fn a_follower_that_went_back_is_told_so_by_its_leader() {
    seeded(2, async {
        let mut scene = Scene::new(10).await;
        let [a, b, _] = scene.ids;
        // No generation lies between the copy and the kill, so only the leader can know.
        let ledger = scene.world.machine(b).node().unwrap().host.shared.peers.ledger.clone();
        sleep(3 * SECOND).await;
        let before = ledger.generation();
        ledger.note_write();
        scene.until("a generation begins", |_| ledger.generation() != before).await;
        let (copy, generation) = (scene.world.machine(b).disk.fork(), ledger.generation());
        scene.append(a, 10..12).await;
        sleep(SECOND / 50).await;
        assert_eq!(ledger.generation(), generation);
        scene.world.crash(b, false);
        scene.world.mark_hurt(b);
        copy.process_crash();
        scene.world.machine(b).disk = copy;
        scene.boot(b).await;
        scene
            .until("the follower was fenced and healed", |world| {
                status(world, b).is_some_and(|log| log.healed > 0)
            })
            .await;
        scene.finish(0..12).await;
    });
}

#[test]
fn damaged_records_on_every_node_do_not_stop_a_replacement() {
    seeded(3, async {
        let mut scene = Scene::new(0).await;
        scene.append(1, 0..150).await;
        for id in 1..=3 {
            scene.flip(id, 10 * id as u64);
            scene.world.crash(id, false);
        }
        scene.world.replace_disk(3);
        scene.boot(1).await;
        scene.boot(2).await;
        assert_eq!(scene.logs[0].read(10).await.unwrap().bytes, record(10));
        scene.append(1, 150..160).await;
        scene.finish(0..160).await;
    });
}

#[test]
fn the_scrub_heals_what_no_reader_has_met() {
    seeded(4, async {
        let mut scene = Scene::new(150).await;
        scene.flip(2, 5);
        scene.flip(2, 148);
        assert!(scene.world.check_whole(2).is_err());
        scene.until_whole(&[2]).await;
        assert!(status(&scene.world, 2).unwrap().healed > 0);
        scene.finish(0..150).await;
    });
}

#[test]
fn a_record_without_a_copy_is_reported_and_can_be_truncated() {
    seeded(5, async {
        let mut scene = Scene::new(150).await;
        for id in 1..=3 {
            scene.flip(id, 20);
            scene.world.shut_down(id).await;
        }
        for id in 1..=3 {
            scene.boot(id).await;
        }
        assert!(matches!(scene.logs[0].read(20).await, Err(Error::Io { .. })));
        assert_eq!(scene.logs[0].read(21).await.unwrap().bytes, record(21));
        scene
            .until("all nodes report it", |world| {
                (1..=3).all(|id| says(world, id, Health::Damaged, "no copy can be fetched"))
            })
            .await;
        scene.append(1, 150..155).await;
        scene.logs[0].truncate_front(150).await.unwrap();
        scene.finish(150..155).await;
    });
}

#[test]
fn a_lost_snapshot_and_a_damaged_checkpoint_heal() {
    seeded(6, async {
        let mut scene = Scene::new(150).await;
        let [a, b, _] = scene.ids;
        scene.logs[a - 1].truncate_front(100).await.unwrap();
        scene
            .until("the entries are purged", |world| world.group(b).unwrap().store.indexes().start > 0)
            .await;
        scene.world.shut_down(b).await;
        scene.remove(b, "data/state", "orders.snapshot");
        scene.world.machine(b).disk.flip_bit("data/state/_catalogue.checkpoint", 20, 1).unwrap();
        scene.world.network.split(3, |node| node == b);
        scene.world.boot(b);
        scene
            .until("the node says why", |world| {
                says(world, b, Health::Damaged, "orders.snapshot is damaged or missing")
            })
            .await;
        scene.finish(100..150).await;
    });
}

#[test]
fn a_fenced_node_forwards_appends() {
    seeded(7, async {
        let mut scene = Scene::new(10).await;
        let [a, b, c] = scene.ids;
        scene.world.crash(b, false);
        scene.remove(b, "data/logs/orders", "");
        scene.world.network.block(b, c);
        scene.boot(b).await;
        scene.append(b, 10..20).await;
        assert_eq!(status(&scene.world, b).unwrap().health, Health::Fenced);
        scene.until("redundancy is gone", |world| status(world, a).unwrap().spare_voters == Some(0)).await;
        for _ in 0..sized(40, 100) {
            sleep(SECOND / 20).await;
            assert_eq!(status(&scene.world, a).unwrap().spare_voters, Some(0), "while the log tries to park");
        }
        scene.world.network.heal();
        scene.until("redundancy is back", |world| status(world, a).unwrap().spare_voters == Some(1)).await;
        scene.finish(0..20).await;
    });
}

#[test]
fn a_node_without_a_majority_serves_what_it_knew_to_be_committed() {
    seeded(8, async {
        let mut scene = Scene::new(30).await;
        let b = scene.ids[1];
        (1..=3).for_each(|id| scene.world.crash(id, false));
        scene.boot(b).await;
        assert_eq!(scene.logs[b - 1].offsets().await.unwrap(), 0..30);
        assert_eq!(scene.logs[b - 1].read(29).await.unwrap().bytes, record(29));
        scene.finish(0..30).await;
    });
}

/// A simulated disk has no background thread. Only a change deletes old segments.
fn delete_old_segments(world: &World, id: usize) {
    if let Some(group) = world.group(id) {
        group.store.put_vote(group.store.vote().unwrap().unwrap()).unwrap();
    }
}

#[test]
fn one_full_disk_stops_nobody_and_a_truncation_reaches_it() {
    for role in 0..=sized(0, 1) {
        seeded(9, async {
            let mut scene = Scene::new(400).await;
            let (full, other) = (scene.ids[role], scene.ids[2]);
            scene.limit_disk(full, 60 << 10);
            let is_full = |world: &World| world.machines[full - 1].node().unwrap().status().disk_full;
            scene
                .until("a node with space leads", |world| {
                    is_full(world) && world.leader().is_some_and(|id| id != full)
                })
                .await;
            scene.append(other, 400..420).await;
            assert!(is_full(&scene.world) && status(&scene.world, full).unwrap().next_offset == 400);
            // The entries that the full node lacks are kept, so it gets no snapshot.
            scene.logs[other - 1].truncate_front(390).await.unwrap();
            let has_caught_up = |world: &World| {
                delete_old_segments(world, full);
                status(world, full).unwrap().next_offset == 420
            };
            scene.until("the node has caught up", has_caught_up).await;
            scene.finish(390..420).await;
        });
    }
}

#[test]
fn full_disks_on_a_majority_reject_appends_until_records_are_removed() {
    for count in 2..=sized(2, 3) {
        seeded(10, async {
            let mut scene = Scene::new(400).await;
            let log = scene.logs[scene.ids[0] - 1].clone();
            scene.ids.into_iter().rev().take(count).for_each(|id| scene.limit_disk(id, sized(90, 150) << 10));
            let mut next = 400;
            let refusal = loop {
                match log.append(record(next)).await {
                    Ok(_) => next += 1,
                    Err(error) => break error,
                }
            };
            assert!(matches!(refusal, Error::NoSpace { .. }), "{refusal:?}");
            log.truncate_front(next).await.unwrap();
            let has_space = |world: &World| {
                (1..=3).for_each(|id| delete_old_segments(world, id));
                world.machines.iter().take(3).all(|machine| !machine.node().unwrap().status().disk_full)
            };
            scene.until("the disks have space", has_space).await;
            sleep(SECOND).await;
            assert_eq!(log.append(record(next)).await.unwrap(), next);
            scene.finish(next..next + 1).await;
        });
    }
}

#[test]
fn a_leader_whose_disk_hangs_hands_over_to_a_living_node() {
    seeded(11, async {
        let mut scene = Scene::new(10).await;
        let a = scene.ids[0];
        scene.world.machine(a).tasks.slow_disk(100_000 * SECOND);
        scene.append(a, 10..12).await;
        scene.until("another node leads", |world| world.leader().is_some_and(|id| id != a)).await;
        scene.append(a, 12..20).await;
        scene.world.crash(a, true);
        scene.finish(0..20).await;
    });
}

#[test]
fn a_leader_does_not_hand_over_to_a_dead_follower() {
    for dead in 1..=sized(1, 2) {
        seeded(12, async {
            let mut scene = Scene::new(10).await;
            let a = scene.ids[0];
            scene.world.crash(scene.ids[dead], false);
            sleep(SECOND).await;
            let begun = Instant::now();
            assert!(scene.world.group(a).unwrap().hand_over().await);
            scene.append(a, 10..11).await;
            assert!(begun.elapsed() < SECOND / 4, "the nodes waited for an election");
            scene.finish(0..11).await;
        });
    }
}

#[test]
fn an_idle_leader_takes_appends_over_a_long_distance() {
    seeded(13, async {
        let scene = Scene::new(1).await;
        scene.world.network.set_distance(Duration::from_millis(50));
        for number in 1..4 {
            sleep(3 * SECOND).await;
            scene.append(scene.ids[0], number..number + 1).await;
        }
        scene.finish(0..4).await;
    });
}

#[test]
fn a_large_append_crosses_a_slow_link() {
    // Each hop takes eight or six seconds.
    for (bytes, rate) in [(4_000_000, 500_000), (30_000_000, 5_000_000)].into_iter().take(sized(1, 2)) {
        seeded(14, async {
            let mut scene = Scene::new(0).await;
            scene.world.network.set_rate(rate);
            let (log, begun) = (&scene.logs[scene.ids[1] - 1], Instant::now());
            let patient = AppendOptions::new().timeout(60 * SECOND);
            assert_eq!(log.append_with([vec![7; bytes]], patient).await.unwrap(), 0..1);
            scene.append(scene.ids[0], 1..3).await;
            let hop = SECOND * (bytes as u64 / rate) as u32;
            assert!(
                begun.elapsed() < hop * 5 / 2,
                "the record was sent more than once: {:?}",
                begun.elapsed()
            );
            (1..=3).for_each(|id| scene.world.crash(id, false));
        });
    }
}

#[test]
fn a_strict_node_asks_every_voter_at_every_start() {
    seeded(15, async {
        let mut scene = Scene::new(10).await;
        let [a, b, c] = scene.ids;
        [b, c].into_iter().for_each(|id| scene.world.crash(id, false));
        scene.world.mark_hurt(b);
        scene.world.machine(b).is_strict = true;
        scene.boot(b).await;
        scene
            .until("the node waits", |world| says(world, b, Health::Fenced, &format!("none from node {c}")))
            .await;
        scene.boot(c).await;
        scene.append(a, 10..12).await;
        scene.finish(0..12).await;
    });
}

#[test]
fn clients_see_nothing_of_a_bad_sector() {
    seeded(16, async {
        let mut world = World::new(PLAN);
        world.repair(true);
        sleep(sized(4, 5) * SECOND).await;
        world.mark_hurt(2);
        let disk = &world.machine(2).disk;
        let mut stores = files(disk, "data/logs/orders").into_iter();
        let store = stores.find(|file| file.extension().is_some_and(|end| end == "store")).unwrap();
        disk.set_unreadable(store, 4096..4608).unwrap();
        assert!(world.check_whole(2).is_err());
        finish(world).await.unwrap();
    });
}

#[test]
fn a_leader_that_stops_hands_over_before_it_ends() {
    seeded(17, async {
        let mut scene = Scene::new(10).await;
        let ([a, b, _], begun) = (scene.ids, Instant::now());
        scene.world.shut_down(a).await;
        scene.append(b, 10..11).await;
        assert!(begun.elapsed() < SECOND / 4, "the nodes waited for an election");
        scene.finish(0..11).await;
    });
}

#[test]
fn appends_wait_or_fail_while_the_majority_is_away_and_a_retry_appends_once() {
    seeded(18, async {
        let mut scene = Scene::new(1).await;
        let [a, b, c] = scene.ids;
        let orders = scene.logs[a - 1].clone();
        let cut_off = |cut| [b, c].map(|id| scene.world.machines[id - 1].node().unwrap().cut_off(cut));
        cut_off(true);
        let outcome = orders.append_with([b"unknown"], AppendOptions::new().timeout(SECOND / 5)).await;
        let Err(Error::OutcomeUnknown(unknown)) = outcome else { panic!("{outcome:?}") };

        // These are as many pending appends as a handle allows.
        let waiting = (0..1024).map(|number| orders.append(format!("waiting-{number}")));
        let mut waiting = Box::pin(futures_util::future::join_all(waiting));
        assert!(tokio::time::timeout(SECOND / 10, &mut waiting).await.is_err());
        let busy = orders.append_with([b"busy"], AppendOptions::new().fail_when_busy()).await;
        assert!(matches!(busy, Err(Error::Busy { .. })), "{busy:?}");

        cut_off(false);
        waiting.await.into_iter().for_each(|offset| _ = offset.unwrap());
        let offsets = unknown.retry().await.unwrap();
        assert_eq!(unknown.retry().await.unwrap(), offsets);
        assert_eq!(orders.read(offsets.start).await.unwrap().bytes, "unknown");
        assert_eq!(orders.latest().await.unwrap(), 0..2 + 1024);
        (1..=3).for_each(|id| scene.world.crash(id, false));
    });
}

#[test]
fn a_checkpoint_ahead_of_the_log_fences_it_and_purges_nothing() {
    seeded(19, async {
        let mut scene = Scene::new(20).await;
        let b = scene.ids[1];
        scene.world.shut_down(b).await;
        let old = scene.world.machine(b).disk.fork();
        scene.boot(b).await;
        scene.append(b, 20..30).await;
        scene.logs[b - 1].wait_for(30).await.unwrap();
        scene.world.shut_down(b).await;
        scene.remove(b, "data/state", "orders.witness");
        scene.remove(b, "data/logs/orders", "");
        for file in files(&old, "data/logs/orders") {
            scene.world.machine(b).disk.write_file(&file, old.read_file(&file).unwrap()).unwrap();
        }
        scene.world.network.split(3, |node| node == b);
        scene.world.boot(b);
        scene
            .until("the node says why", |world| says(world, b, Health::Fenced, "its checkpoint covers"))
            .await;
        scene.finish(0..30).await;
    });
}

#[test]
fn the_last_copy_of_a_record_serves_from_the_files_that_were_set_aside() {
    seeded(20, async {
        let mut scene = Scene::new(10).await;
        let [a, b, c] = scene.ids;
        scene.world.crash(c, false);
        scene.fill(a, 10..150).await;
        scene.world.shut_down(a).await;
        scene.boot(a).await;
        scene.append(a, 150..151).await;
        scene.flip(a, 20);
        // After a kill, nothing says how many entries the missing store had. So the log is given up.
        [a, b].into_iter().for_each(|id| scene.world.crash(id, false));
        let store = active_store(&scene.world.machine(b).disk, LOG).unwrap();
        scene.remove(b, "data/logs/orders", store.to_str().unwrap());
        // Without a leader, nobody needs the damaged entry before the other copy is set aside.
        scene.world.network.block(a, c);
        (1..=3).for_each(|id| scene.world.boot(id));
        let is_aside =
            |world: &World| world.machines[b - 1].disk.exists("data/damaged/orders".as_ref()).unwrap();
        scene.until("the files are set aside", is_aside).await;
        scene.finish(0..151).await;
    });
}

/// Each log has one voter. The other two nodes have all entries, but are still learners.
#[test]
fn a_sole_voter_gets_its_lost_end_back_from_a_learner() {
    let cases = [(LOG, true, 0), (CATALOGUE, true, 0), (LOG, false, 0), (LOG, false, 20)];
    for (log, is_cut, first) in cases.into_iter().take(sized(1, usize::MAX)) {
        seeded(21, async {
            let mut scene = Scene::new(30).await;
            let group = |world: &World, id: usize| {
                world.machines[id - 1]
                    .node()?
                    .host
                    .logs
                    .groups()
                    .into_iter()
                    .find(|group| &*group.name == log)
            };
            scene.logs[0].truncate_front(first).await.unwrap();
            sleep(SECOND).await;
            let leads = |id: &usize| group(&scene.world, *id).unwrap().raft.as_leader().is_ok();
            let voter = (1..=3).find(leads).unwrap();
            let leader = group(&scene.world, voter).unwrap();
            leader.rest.wake();
            sleep(SECOND / 50).await;
            leader
                .raft
                .change_membership(std::collections::BTreeSet::from([leader.metrics().id]), true)
                .await
                .unwrap();
            sleep(SECOND / 50).await;
            assert_eq!(leader.metrics().membership_config.voter_ids().count(), 1);
            scene.world.crash(voter, false);
            if is_cut {
                scene.cut(voter, log);
            } else {
                scene.remove(voter, "data/logs/orders", "");
                let _ = scene.world.machine(voter).disk.remove_file("data/state/orders.snapshot");
            }
            scene.finish(first..30).await;
        });
    }
}

impl Scene {
    /// Node `b` loses the end of its log while `c` is being replaced. `ahead` records are then on
    /// `b` and the old `c` only.
    async fn lose_end_during_replacement(ahead: u64) -> Scene {
        let mut scene = Scene::new(30).await;
        let [c, b, a] = scene.ids;
        scene.world.network.block(c, a);
        scene.append(c, 30..30 + ahead).await;
        (1..=3).for_each(|id| scene.world.crash(id, false));
        scene.cut(b, LOG);
        scene.world.machine(c).replace_disk();
        scene.world.repair(true);
        scene
    }
}

#[test]
fn a_node_that_loses_its_end_during_a_replacement_heals() {
    seeded(22, async { Scene::lose_end_during_replacement(0).await.finish(0..30).await });
}

#[test]
fn a_log_whose_last_records_went_with_the_replaced_node_stops_until_start_alone() {
    seeded(23, async {
        let mut scene = Scene::lose_end_during_replacement(1).await;
        let [c, b, a] = scene.ids;
        let words = format!("only the former node {c} has");
        scene.until("the node says why", |world| says(world, b, Health::Fenced, &words)).await;
        let log = scene.world.machines[a - 1].log().await;
        assert!(matches!(log.append("too early").await, Err(Error::TimedOut { .. })));
        assert!(says(&scene.world, b, Health::Fenced, "accept the loss with start-alone"));

        (1..=3).for_each(|id| scene.world.crash(id, false));
        let disk: Arc<dyn Disk> = Arc::new(scene.world.machine(a).disk.clone());
        crate::offline::start_alone(&disk, "data").unwrap();
        [b, c].into_iter().for_each(|id| scene.world.machine(id).replace_disk());
        scene.finish(0..30).await;
    });
}

#[test]
fn a_node_that_does_not_wait_for_the_replaced_node_is_caught() {
    break_rule(Some(Rule::AskRemovedVoters));
    // The acknowledged record 30 is gone, and nobody says so.
    seeded(23, async { Scene::lose_end_during_replacement(1).await.finish(0..30).await });
    break_rule(None);
}
