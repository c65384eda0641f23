//! The bad days of one move, and the reads of a node without a copy.

use std::time::Duration;

use stonelog::disk::sim::Loss;
use tokio::time::{Instant, sleep};

use super::broken_rules::needs;
use super::many_logs::node;
use crate::support::rules::Rule;
use crate::tests::simulation::damage::{files, flip_entry};
use crate::tests::simulation::scene::{SECOND, record};
use crate::tests::simulation::seeded;
use crate::tests::simulation::stage::Stage;
use crate::tests::simulation::world::{LOG, World};
use crate::tests::sized;
use crate::{Change, Compaction, Copies, Error, Messages, Retention};

impl Stage {
    /// Appends three records, each of which needs a message of its own.
    async fn append_large(&mut self, id: usize) {
        for _ in 0..3 {
            self.log(id).await.append(record(self.records) + &" ".repeat(1 << 20)).await.unwrap();
            self.records += 1;
        }
    }

    /// Needs a second for each such record.
    async fn slow(nodes: usize, on: &[u64]) -> Stage {
        let mut stage = Stage::tuned(nodes, nodes, on, |config, _| config.move_rate(1 << 20)).await;
        stage.append_large(1).await;
        stage
    }
}

fn is_dropped(world: &World, id: usize) -> bool {
    files(&world.machines[id - 1].disk, "data/logs/orders").is_empty()
}

#[test]
fn a_node_without_a_copy_does_all_that_does_not_need_one() {
    seeded(1, async {
        let mut stage = Stage::new(4, &[1, 2, 3]).await;
        let (own, other) = (stage.log(1).await, stage.log(4).await);
        let mut follower = other.follow(10);
        stage.append(4, 1).await;
        assert_eq!(follower.next().await.unwrap().bytes, record(10));
        let mut messages = Messages::default();
        messages.push(Some(77), Some(b"key"), None, &[(b"name", Some(b"value"))]);
        assert!(matches!(other.send(messages.clone()).await, Err(Error::NotLeader { .. })));
        own.send(messages).await.unwrap();
        let sent = own.read(11).await.unwrap();
        assert_eq!(other.read_latest(11).await.unwrap(), sent);
        assert_eq!(other.find_by_time(70).await.unwrap(), Some(sent.clone()));
        assert_eq!(other.find_newest().await.unwrap(), Some(sent));
        assert_eq!(other.read_many(3, 1 << 20).await.unwrap(), own.read_many(3, 1 << 20).await.unwrap());
        let (leader, term) = own.leader().unwrap();
        stage.until("the leader is known", |_| other.leader() == Some((leader, term))).await;
        assert_eq!(other.term_at(11).await.unwrap(), term);
        assert_eq!(other.end_of_term(term).await.unwrap(), Some((term, 12)));
        assert_eq!(node(&stage.world, 4).in_sync(std::slice::from_ref(&other)).await, [Some(vec![1, 2, 3])]);
        other.consumer("billing").commit(None, 5).await.unwrap();
        assert_eq!(other.consumer("billing").position().await.unwrap(), Some(5));
        let limits = Some(Retention::new().max_records(100));
        assert!(other.set_retention_from(async { Ok::<_, Error>(limits) }).await.unwrap());
        assert_eq!(other.retention().await.unwrap(), limits);
        other.truncate_front(4).await.unwrap();
        assert!(matches!(other.read(3).await, Err(Error::OutOfRange { offset: 3, first: 4, next: 12 })));
        assert!(other.change(Change::default().set("a", Some(vec![1]))).await.unwrap());
        assert!(matches!(other.value("a"), Err(Error::Unavailable { .. })));
        assert!(node(&stage.world, 4).status().logs.is_empty() && is_dropped(&stage.world, 4));
        stage.stop();
    });
}

#[test]
fn a_handle_does_not_go_back_when_a_lagging_node_answers() {
    needs(Rule::ReadsCarrySeen, 1, async || {
        let stage = Stage::new(5, &[1, 2, 3]).await;
        let log = stage.log(5).await;
        stage.part(3, &[1, 2]);
        assert_eq!(log.append("new").await.unwrap(), 10);
        stage.part(5, &[1, 2]);
        sleep(2 * SECOND).await;
        let read = log.read(10).await;
        assert!(matches!(read, Err(Error::Behind { .. })), "{read:?}");
        stage.stop();
    });
}

#[test]
fn a_move_survives_a_power_cut_of_each_party_at_each_step() {
    for (victim, leader_moves) in
        [(0, true), (1, true), (2, true), (0, false), (1, false), (2, false), (3, true)]
    {
        seeded(1, async {
            let lists = if leader_moves { [[1, 2, 3], [4, 2, 3]] } else { [[2, 3, 1], [2, 3, 4]] };
            let mut stage = Stage::new(5, &lists[0]).await;
            // Each step takes at least 200 ms. The log goes back and forth.
            for (round, delay) in (0..1700).step_by(sized(900, 50)).enumerate() {
                let (source, target) = if round % 2 == 0 { (1, 4) } else { (4, 1) };
                let planner = node(&stage.world, 5).status().catalogue.leader.unwrap_or(5) as usize;
                let victim = [source, target, 2, planner][victim];
                stage.place(5, &lists[1 - round % 2]).await;
                sleep(Duration::from_millis(delay)).await;
                stage.world.crash(victim, true);
                stage.append(if victim == 3 { 5 } else { 3 }, 1).await;
                stage.world.boot(victim);
                stage.world.logs().await;
                stage.check().await;
            }
            stage.stop();
        });
        if !sized(false, true) {
            return;
        }
    }
}

#[test]
fn a_copy_stays_until_all_others_are_whole() {
    needs(Rule::CopiesComplete, 1, async || {
        let mut stage = Stage::new(5, &[1, 2, 3]).await;
        stage.world.crash(2, false);
        stage.append(1, 1).await;
        stage.place(1, &[1, 2, 4]).await;
        sleep(4 * SECOND).await;
        assert!(stage.has_copy(3) && stage.has_copy(4));
        let placement = stage.log(5).await.placement().unwrap();
        assert_eq!((placement.adding, placement.removing), (vec![4], vec![3]));
        // Its copy is out of date, so the node reads from another one.
        stage.append(3, 1).await;
        assert_eq!(stage.log(3).await.latest().await.unwrap(), 0..12);
        stage.finish().await;
    });
}

#[test]
fn a_leader_with_an_old_catalogue_does_not_take_a_move_back() {
    needs(Rule::MoverIsCurrent, 1, async || {
        let stage = Stage::new(5, &[2, 1, 3]).await;
        stage.plan_on(5).await;
        stage.part(5, &[2, 3]);
        stage.place(5, &[1, 2, 4]).await;
        stage.lead(LOG, 1).await;
        stage.until("the move ends", |world| world.placement(LOG).unwrap().before.is_none()).await;
        stage.lead(LOG, 2).await;
        sleep(3 * SECOND).await;
        let voters = stage.world.group(2).unwrap().metrics().membership_config.voter_ids().collect();
        assert_eq!(stage.world.ids_of(&voters), [1, 2, 4]);
        stage.finish().await;
    });
}

#[test]
fn a_log_that_returns_does_not_replay_its_old_majority() {
    needs(Rule::ReturnHasFloor, 1, async || {
        let mut stage = Stage::slow(3, &[1]).await;
        stage.move_to(3, &[2]).await;
        stage.until("the copy is gone", |world| is_dropped(world, 1)).await;
        stage.place(3, &[1]).await;
        // The first entries make node 1 the only voter.
        stage
            .until("some entries are back", |world| world.group(1).is_some_and(|it| it.store.end().1 > 0))
            .await;
        stage.part(1, &[2]);
        for _ in 0..30 {
            sleep(SECOND / 10).await;
            assert!(stage.world.group(1).unwrap().raft.as_leader().is_err());
        }
        stage.append(2, 1).await;
        stage.finish().await;
    });
}

#[test]
fn a_log_that_returns_refuses_a_leader_that_slept_through_its_absence() {
    needs(Rule::ReturnHasVote, 2, async || {
        let mut stage = Stage::new(5, &[1, 2, 3]).await;
        stage.plan_on(5).await;
        let stale = stage.log(1).await;
        stage.part(1, &[2, 3, 4, 5]);
        stage.move_to(5, &[2, 4]).await;
        stage.until("the copy is gone", |world| is_dropped(world, 3)).await;
        stage.append(5, 1).await;
        stage.world.network.heal();
        stage.part(1, &[2, 4, 5]);
        stage.part(3, &[2, 4]);
        stage.place(5, &[2, 4, 3]).await;
        sleep(4 * SECOND).await;
        assert!(stage.has_copy(3));
        assert!(stale.append("stale").await.is_err());
        stage.stop();
    });
}

#[test]
fn a_node_keeps_a_log_that_returns_while_it_is_being_dropped() {
    needs(Rule::StopBeforeDrop, 1, async || {
        let mut stage = Stage::new(5, &[1, 2, 3]).await;
        let early = node(&stage.world, 1).log_with("early", Copies::On(vec![1, 2, 3])).await.unwrap();
        early.append("one").await.unwrap();
        sleep(SECOND).await;
        // The node stops its logs by name. This holds it up after the first.
        let health = node(&stage.world, 3).host.logs.health("early").unwrap();
        let holdup = tokio::spawn(async move {
            let _running = health.running.lock().await;
            std::future::pending::<()>().await;
        });
        stage.world.machine(3).tasks.stop();
        early.place(Copies::On(vec![1, 2])).await.unwrap();
        stage.move_to(1, &[1, 2]).await;
        sleep(SECOND).await;
        stage.world.machine(3).tasks.go_on();
        stage.until("the drop begins", |world| node(world, 3).host.dropper.dropping().len() == 2).await;
        stage.move_to(1, &[1, 2, 3]).await;
        stage.append(1, 1).await;
        sleep(SECOND).await;
        let marker = "data/logs/orders/kept";
        stage.world.machine(3).disk.write_file(marker, *b"1").unwrap();
        holdup.abort();
        sleep(3 * SECOND).await;
        assert!(stage.world.machine(3).disk.remove_file(marker).is_ok());
        stage.finish().await;
    });
}

#[test]
fn a_node_that_sleeps_through_moves_or_is_an_old_copy_finds_its_place() {
    for (last, is_old_copy) in [([1, 2, 3], true), ([1, 4, 5], true), ([1, 2, 3], false), ([1, 4, 5], false)]
    {
        seeded(1, async {
            let mut stage = Stage::new(5, &[1, 2, 3]).await;
            let old = stage.world.machine(3).disk.fork();
            if !is_old_copy {
                stage.world.crash(3, true);
            }
            for on in [[1, 2, 4], [2, 4, 5]] {
                stage.move_to(1, &on).await;
                stage.append(1, 1).await;
            }
            stage.place(1, &last).await;
            if is_old_copy {
                stage.check().await;
                sleep(3 * SECOND).await;
                stage.world.crash(3, false);
                stage.world.mark_hurt(3);
                old.power_loss(Loss::LoseAll);
                stage.world.machine(3).disk = old;
            }
            stage.append(1, 1).await;
            stage.finish().await;
        });
        if !sized(false, true) {
            return;
        }
    }
}

#[test]
fn a_move_keeps_to_its_rate_and_can_be_cancelled() {
    seeded(1, async {
        let mut stage = Stage::slow(4, &[1, 2, 3]).await;
        let log = stage.log(4).await;
        assert!(!log.cancel_move().await.unwrap());
        stage.place(4, &[1, 2, 4]).await;
        sleep(SECOND).await;
        assert!(log.cancel_move().await.unwrap());
        stage.check().await;
        assert_eq!(log.placement().unwrap().nodes, [1, 2, 3]);
        let begun = Instant::now();
        stage.place(4, &[1, 2, 4]).await;
        sleep(SECOND / 2).await;
        // These do not count.
        stage.append_large(4).await;
        stage
            .until("the copy is there", |world| world.group(4).is_some_and(|it| it.store.end().1 == 16))
            .await;
        assert!((2 * SECOND..4 * SECOND).contains(&begun.elapsed()), "{:?}", begun.elapsed());
        stage.finish().await;
    });
}

#[test]
fn a_move_heals_the_damage_that_it_meets() {
    seeded(1, async {
        let mut stage = Stage::new(4, &[1, 2, 3]).await;
        stage.append(1, 1).await;
        // A parked log has nothing in memory.
        sleep(2 * SECOND).await;
        stage.world.mark_hurt(1);
        let group = stage.world.group(1).unwrap();
        flip_entry(&stage.world.machine(1).disk, &group, group.store.find(0, u64::MAX).unwrap());
        drop(group);
        stage.move_to(4, &[1, 2, 4]).await;
        stage.until("the leader has healed", |world| node(world, 1).status().logs[0].healed > 0).await;
        stage.finish().await;
    });
}

#[test]
fn a_log_can_be_deleted_during_a_move() {
    for delay in (0..3500).step_by(sized(4000, 250)) {
        seeded(1, async {
            let stage = Stage::slow(4, &[1, 2, 3]).await;
            stage.place(1, &[4, 2, 3]).await;
            sleep(Duration::from_millis(delay + 600)).await;
            node(&stage.world, 2).delete_log(LOG).await.unwrap();
            stage.until("all files are gone", |world| (1..=4).all(|id| is_dropped(world, id))).await;
            assert_eq!(node(&stage.world, 4).placements(), []);
            let again = node(&stage.world, 1).log_with(LOG, Copies::Factor(2)).await.unwrap();
            assert_eq!(again.append("first").await.unwrap(), 0);
            stage.stop();
        });
    }
}

#[test]
fn a_move_keeps_the_age_of_records() {
    needs(Rule::AgesMove, 1, async || {
        let mut stage = Stage::new(3, &[1]).await;
        let (start, minute) = (stonelog::disk::Disk::now_millis(&stage.world.machine(1).disk), 60_000);
        let set_clocks = |stage: &Stage, minutes: u64| {
            stage.world.machines.iter().for_each(|it| it.disk.set_now_millis(start + minutes * minute));
        };
        set_clocks(&stage, 30);
        stage.append(1, 10).await;
        set_clocks(&stage, 50);
        stage.move_to(1, &[2]).await;
        set_clocks(&stage, 55);
        stage.move_to(1, &[3]).await;
        let log = stage.log(1).await;
        log.set_retention(Some(Retention::new().max_age(3600 * SECOND))).await.unwrap();
        for (minutes, first) in [(59, 0), (61, 10), (89, 10), (91, 20)] {
            set_clocks(&stage, minutes);
            sleep(SECOND).await;
            assert_eq!(log.latest().await.unwrap(), first..20, "after {minutes} minutes");
        }
        stage.stop();
    });
}

#[test]
fn a_compacted_log_moves_with_its_gaps() {
    seeded(1, async {
        let stage = Stage::new(4, &[1, 2, 3]).await;
        let (own, other) = (stage.log(1).await, stage.log(4).await);
        other.truncate_front(10).await.unwrap();
        other.set_compaction(Some(Compaction::new().max_lag(Duration::ZERO))).await.unwrap();
        let mut messages = Messages::default();
        (0..30).for_each(|number| messages.push(None, Some(&[number % 3]), Some(&[number]), &[]));
        own.send(messages).await.unwrap();
        stage.until("a pass ends", |world| world.group(1).unwrap().applied.state().kept.passes > 0).await;
        for on in [[1, 2, 3], [4, 2, 3]] {
            stage.move_to(1, &on).await;
            assert!(matches!(other.read(11).await, Err(Error::Compacted { offsets }) if offsets == (11..37)));
            assert_eq!(other.follow(10).next().await.unwrap().bytes, [27][..]);
        }
        stage.stop();
    });
}

#[test]
fn any_node_elects_the_preferred_leader_unless_that_is_down() {
    seeded(1, async {
        let mut stage = Stage::new(4, &[1, 2, 3]).await;
        let log = stage.log(4).await;
        sleep(2 * SECOND).await;
        assert_eq!((log.preferred_leader(), log.elect_preferred_leader().await.unwrap()), (Some(1), false));
        stage.place(4, &[2, 1, 3]).await;
        assert_eq!((log.preferred_leader(), log.elect_preferred_leader().await.unwrap()), (Some(2), true));
        assert_eq!(log.leader().unwrap().0, 2);
        stage.world.crash(2, false);
        sleep(5 * SECOND).await;
        assert!(matches!(log.elect_preferred_leader().await, Err(Error::Unavailable { .. })));
        stage.stop();
    });
}
