//! What the planner does with many logs, when nodes come, go and fail.

use tokio::time::sleep;

use super::many_logs::node;
use crate::tests::simulation::scene::SECOND;
use crate::tests::simulation::seeded;
use crate::tests::simulation::stage::Stage;
use crate::tests::simulation::world::{LOG, Tune, World};
use crate::tests::sized;
use crate::{Copies, Error, Placement, Role};

/// Adds logs with three copies, each of which has its name as its record.
async fn with_logs(founders: usize, nodes: usize, logs: usize, tune: Tune) -> Stage {
    let stage = Stage::tuned(founders, nodes, &[1], tune).await;
    for name in (0..logs).map(|number| format!("part-{number}")) {
        node(&stage.world, 1).log_with(&name, Copies::Factor(3)).await.unwrap().append(&name).await.unwrap();
    }
    stage
}

fn parts(world: &World) -> Vec<Placement> {
    node(world, 1).placements().into_iter().filter(|it| it.log != LOG).collect()
}

fn spread(counts: impl Iterator<Item = usize> + Clone) -> usize {
    counts.clone().max().unwrap() - counts.min().unwrap()
}

/// Whether nothing moves, and the nodes `ids` hold and lead about the same number of logs.
fn is_even(world: &World, ids: &[usize]) -> bool {
    let statuses = ids.iter().filter_map(|id| Some(world.machines[id - 1].node()?.status().logs));
    let statuses: Vec<_> = statuses.collect();
    let led = statuses.iter().map(|logs| logs.iter().filter(|log| log.role == Role::Leader).count());
    let is_still = |it: &Placement| it.leader == Some(it.nodes[0]) && world.check_placed(&it.log).is_ok();
    statuses.len() == ids.len()
        && spread(statuses.iter().map(Vec::len)) <= 1
        && spread(led) <= 2
        && parts(world).iter().all(|it| is_still(it) && it.nodes.len() == 3)
}

async fn check_records(stage: &Stage, id: usize) {
    for Placement { log: name, .. } in parts(&stage.world) {
        let log = node(&stage.world, id).existing_log(&name).await.unwrap();
        assert_eq!(log.read_latest(0).await.unwrap().bytes, name);
    }
}

/// Repeats the call as long as it only times out.
async fn remove(stage: &Stage, asked: usize, id: u64) -> Result<(), Error> {
    for _ in 0..12 {
        match node(&stage.world, asked).remove_member(id).await {
            Err(Error::TimedOut { .. }) => {}
            done => return done,
        }
    }
    panic!("the removal does not end: {}", stage.world.states());
}

#[test]
fn new_nodes_take_their_share_and_a_removed_one_gives_it_back() {
    seeded(1, async {
        let mut stage = with_logs(3, 5, sized(5, 20), |config, _| config).await;
        (4..=5).for_each(|id| stage.world.boot(id));
        stage.until("five nodes share the logs", |world| is_even(world, &[1, 2, 3, 4, 5])).await;
        assert_eq!(stage.log(1).await.placement().unwrap().nodes, [1], "a pinned log stays");
        for (asked, id, rest) in [(2, 2, &[1, 3, 4, 5][..]), (1, 5, &[1, 3, 4])] {
            if id == 5 {
                stage.world.crash(id, true);
            }
            remove(&stage, asked, id as u64).await.unwrap();
            stage.world.crash(id, false);
            stage.until("the rest shares the logs", |world| is_even(world, rest)).await;
        }
        check_records(&stage, 4).await;
        stage.stop();
    });
}

#[test]
fn a_replaced_node_copies_only_its_share() {
    seeded(1, async {
        let mut stage = with_logs(5, 5, 4, |config, _| config).await;
        stage.log(1).await.place(Copies::On(vec![1, 2, 4])).await.unwrap();
        stage
            .until("the logs stand still", |world| {
                is_even(world, &[1, 2, 3, 4, 5]) && world.check_placed(LOG).is_ok()
            })
            .await;
        let before = node(&stage.world, 1).placements();
        stage.world.replace_disk(4);
        stage
            .until("the copies are missed", |world| {
                node(world, 1).placements().iter().any(|it| it.lacks_copies)
            })
            .await;
        stage.until("all is as before", |world| node(world, 1).placements() == before).await;
        let share = before.iter().filter(|it| it.nodes.contains(&4)).map(|it| it.log.clone());
        assert!(node(&stage.world, 4).status().logs.into_iter().map(|log| log.name).eq(share));
        check_records(&stage, 4).await;
        stage.finish().await;
    });
}

#[test]
fn a_removal_is_refused_if_the_rest_cannot_hold_the_logs() {
    let tunes: [Tune; 2] = [|config, _| config, |config, id| config.max_logs(if id == 4 { 0 } else { 9 })];
    for (tune, lacks_space) in tunes.into_iter().zip([true, false]) {
        seeded(1, async {
            let mut stage = Stage::tuned(4, 4, &[1, 2, 3], tune).await;
            stage.append(1, 2000).await;
            if lacks_space {
                let disk = &stage.world.machine(4).disk;
                disk.set_capacity(Some(disk.used_bytes() + (300 << 10)));
            }
            sleep(SECOND).await;
            let refused = remove(&stage, 1, 3).await;
            assert!(
                matches!(&refused, Err(Error::Refused(why)) if why.contains("log orders")),
                "{refused:?}"
            );
            assert!(node(&stage.world, 1).members().iter().all(|member| !member.is_leaving));
            stage.finish().await;
        });
    }
}

#[test]
fn a_drain_turns_back_from_a_disk_that_fills_and_can_be_cancelled() {
    seeded(1, async {
        let mut stage = Stage::tuned(4, 4, &[1, 2, 3], |config, _| config.move_rate(1 << 20)).await;
        let log = stage.log(1).await;
        log.place(Copies::Factor(3)).await.unwrap();
        for _ in 0..3 {
            stage.append(1, 5000).await;
        }
        let asked = node(&stage.world, 1);
        let removal = tokio::spawn(async move { asked.remove_member(3).await });
        stage.until("the copy begins", |world| world.group(4).is_some_and(|it| it.store.end().1 > 0)).await;
        let disk = &stage.world.machine(4).disk;
        disk.set_capacity(Some(disk.used_bytes() + (100 << 10)));
        stage.until("the copy is gone", |world| world.check_placed(LOG).is_ok()).await;
        stage.until("the disk has space", |world| !node(world, 4).status().disk_full).await;
        assert!(matches!(removal.await.unwrap(), Err(Error::TimedOut { .. })));
        let leaving = &node(&stage.world, 2).members()[2];
        assert_eq!((leaving.is_leaving, leaving.placed_logs), (true, 1));
        node(&stage.world, 2).cancel_removal(3).await.unwrap();
        stage.world.repair(true);
        sleep(7 * SECOND).await;
        assert_eq!(log.placement().unwrap().nodes, [1, 2, 3]);
        assert_eq!(log.append("more").await.unwrap(), stage.records);
        stage.stop();
    });
}

#[test]
fn with_two_dead_nodes_of_seven_the_logs_with_a_majority_go_on() {
    seeded(1, async {
        let mut stage = Stage::new(7, &[6, 1, 2]).await;
        let stuck = node(&stage.world, 1).log_with("stuck", Copies::On(vec![5, 6, 7])).await.unwrap();
        stuck.append("one").await.unwrap();
        (6..=7).for_each(|id| stage.world.crash(id, true));
        sleep(8 * SECOND).await;
        stage.append(4, 1).await;
        for id in [1, 4, 5] {
            let all = node(&stage.world, id).placements();
            let seen: Vec<_> =
                all.iter().map(|it| (it.leader.is_some(), it.copies, it.lacks_copies)).collect();
            assert_eq!(seen, [(true, 2, true), (false, 1, true)], "node {id}");
            assert!(all.iter().all(|it| !it.is_moving), "a node that is only down keeps its logs");
        }
        let new = node(&stage.world, 1).log_with("new", Copies::Factor(5)).await.unwrap();
        assert!(new.placement().unwrap().nodes.iter().all(|id| *id < 6));
        stage.finish().await;
    });
}

#[test]
fn an_unplaced_log_stays_everywhere_until_it_gets_a_factor_and_then_spreads_over_racks() {
    seeded(1, async {
        let stage =
            Stage::tuned(5, 5, &[1], |config, id| config.rack(["a", "a", "a", "b", "c"][id - 1])).await;
        let log = node(&stage.world, 1).log("plain").await.unwrap();
        log.append("plain").await.unwrap();
        sleep(2 * SECOND).await;
        assert_eq!(log.placement(), None);
        assert!((1..=5).all(|id| node(&stage.world, id).host.logs.running("plain").is_ok()));
        for wrong in [vec![1, 1], vec![9]] {
            assert!(matches!(log.place(Copies::On(wrong)).await, Err(Error::Refused(_))));
        }
        assert!(matches!(log.place(Copies::Factor(0)).await, Err(Error::Config(_))));
        log.place(Copies::Factor(3)).await.unwrap();
        let is_placed =
            |world: &World| parts(world)[0].nodes.len() == 3 && world.check_placed("plain").is_ok();
        stage.until("three copies are left", is_placed).await;
        assert_eq!(log.placement().unwrap().nodes.iter().filter(|id| **id > 3).count(), 2);
        check_records(&stage, 2).await;
        stage.stop();
    });
}

#[test]
fn nothing_is_placed_while_a_member_is_old() {
    seeded(1, async {
        let mut scene = crate::tests::simulation::scene::Scene::new(1).await;
        scene.world.crash(3, false);
        for id in 1..=2 {
            let catalogue =
                node(&scene.world, id).host.logs.running(crate::format::state::CATALOGUE).unwrap();
            assert!(
                catalogue.applied.state().encode()[0] < 7,
                "a cluster that places nothing stores nothing new"
            );
            catalogue.applied.state().catalogue.members.entry(3).and_modify(|member| member.level = 3);
        }
        let created = node(&scene.world, 1).log_with("new", Copies::Factor(2)).await.map(drop);
        for refused in [created, scene.logs[0].place(Copies::Factor(2)).await] {
            assert!(matches!(&refused, Err(Error::Refused(why)) if why.contains("Upgrade")), "{refused:?}");
        }
        (1..=2).for_each(|id| scene.world.crash(id, false));
    });
}
