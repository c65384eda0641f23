//! What many logs need: parking, balanced leaders, one memory budget, deletion, and own retention.

use std::sync::Arc;
use std::sync::atomic::AtomicBool;
use std::time::Duration;

use tokio::time::{sleep, timeout};

use super::broken_rules::needs;
use crate::format::ids::LogId;
use crate::format::messages::wire::{Answer, Proposed};
use crate::format::operation::Operation;
use crate::format::state::Outcome;
use crate::support::rules::{Rule, break_rule};
use crate::tests::simulation::damage::files;
use crate::tests::simulation::scene::{SECOND, Scene, record};
use crate::tests::simulation::world::{LOG, World};
use crate::tests::simulation::{PLAN, Plan, faults, seeded, seeds, simulate_all};
use crate::tests::sized;
use crate::{Copies, Error, Node, Retention, Role};

pub(crate) fn node(world: &World, id: usize) -> Arc<Node> {
    world.machines[id - 1].node().unwrap()
}

fn is_parked(world: &World, id: usize) -> bool {
    world.group(id).is_some_and(|group| group.rest.parked().is_some())
}

async fn parked_scene() -> Scene {
    let scene = Scene::new(5).await;
    scene.until("the log is parked", |world| (1..=3).all(|id| is_parked(world, id))).await;
    scene
}

fn term(scene: &Scene) -> u64 {
    scene.world.group(scene.ids[0]).unwrap().metrics().current_term
}

#[test]
fn a_parked_log_keeps_its_leader_and_wakes_for_an_append() {
    seeded(1, async {
        let mut scene = parked_scene().await;
        let ([leader, follower, other], before) = (scene.ids, term(&scene));
        for _ in 0..sized(10, 100) {
            sleep(SECOND / 5).await;
            assert_eq!(scene.logs[follower - 1].latest().await.unwrap(), 0..5);
            assert!((1..=3).all(|id| is_parked(&scene.world, id)));
        }
        assert_eq!(node(&scene.world, leader).status().logs[0].spare_voters, Some(1));
        timeout(SECOND / 20, scene.append(follower, 5..6)).await.unwrap();

        scene.world.crash(other, false);
        scene.append(leader, 6..7).await;
        scene.until("two nodes park", |world| is_parked(world, leader) && is_parked(world, follower)).await;
        assert_eq!(node(&scene.world, leader).status().logs[0].spare_voters, Some(0));
        scene.boot(other).await;
        timeout(SECOND, scene.logs[other - 1].wait_for(7)).await.unwrap().unwrap();
        assert_eq!(term(&scene), before);
        scene.finish(0..7).await;
    });
}

/// Kafka's clients get each refusal, so one attempt must do.
#[test]
fn a_parked_leader_waits_for_slow_followers_but_not_for_dead_ones() {
    seeded(1, async {
        let mut scene = parked_scene().await;
        let [leader, follower, other] = scene.ids;
        let group = scene.world.group(leader).unwrap();
        let attempt = async || {
            let forget = Proposed::alone(Operation::Forget { consumer: "billing".to_string() });
            group.propose(forget, &AtomicBool::default()).await
        };
        for millis in [50, 100, 200, 300, 400, 400] {
            scene.world.network.set_distance(Duration::from_millis(millis));
            sleep(2 * SECOND).await;
        }
        assert!(is_parked(&scene.world, leader));
        assert_eq!(attempt().await, Answer::Outcome(Outcome::Done));
        [follower, other].into_iter().for_each(|id| scene.world.crash(id, false));
        sleep(20 * SECOND).await;
        assert!(matches!(timeout(SECOND, attempt()).await, Ok(Answer::NotLeader(_))));
        scene.world.crash(leader, false);
    });
}

#[test]
fn a_single_node_appends_to_a_parked_log_at_once() {
    seeded(1, async {
        let mut world = World::new(Plan { nodes: 1, idle: true, ..PLAN });
        world.repair(true);
        let log = world.logs().await.remove(0);
        sleep(SECOND * 3).await;
        assert!(is_parked(&world, 1));
        timeout(SECOND / 20, log.append(b"paid")).await.unwrap().unwrap();
        world.crash(1, false);
    });
}

/// Whether the others elect a leader, without any client, after the leader's node or log has stopped.
fn replaces_its_leader(is_killed: bool) -> bool {
    seeded(1, async {
        let mut scene = parked_scene().await;
        let leader = scene.ids[0];
        match is_killed {
            true => scene.world.crash(leader, false),
            false => node(&scene.world, leader).host.logs.health(LOG).unwrap().retire().await,
        }
        sleep(SECOND * 3 / 2).await;
        let is_replaced = scene.world.leader().is_some_and(|new| new != leader);
        (1..=3).for_each(|id| scene.world.crash(id, false));
        is_replaced
    })
}

#[test]
fn a_parked_log_notices_that_its_leader_is_gone() {
    for (is_killed, rule) in [(true, Rule::SilenceWakes), (false, Rule::StopsReported)] {
        assert!(replaces_its_leader(is_killed), "{rule:?}");
        if sized(false, true) {
            break_rule(Some(rule));
            let is_replaced = replaces_its_leader(is_killed);
            break_rule(None);
            assert!(!is_replaced, "the test does not need {rule:?}");
        }
    }
}

#[test]
fn slow_nodes_keep_their_leader_and_take_appends() {
    seeded(1, async {
        let scene = Scene::new(5).await;
        let ([leader, follower, _], before) = (scene.ids, term(&scene));
        for (step, millis) in (0..).zip([50, 100, 200, 300, 400, 400]) {
            scene.world.network.set_distance(Duration::from_millis(millis));
            scene.append(leader, 5 + step * 2..6 + step * 2).await;
            sleep(2 * SECOND).await;
            scene.append(follower, 6 + step * 2..7 + step * 2).await;
        }
        assert_eq!(term(&scene), before);
        scene.finish(0..17).await;
    });
}

#[test]
fn a_new_log_needs_one_election_even_if_a_node_starts_it_late() {
    seeded(1, async {
        let mut scene = Scene::new(0).await;
        let [leader, _, late] = scene.ids;
        scene.world.machine(late).tasks.stop();
        let names: Vec<String> = (0..6).map(|number| format!("new-{number}")).collect();
        for name in &names {
            node(&scene.world, leader).log(name).await.unwrap().append(b"first").await.unwrap();
        }
        scene.world.machine(late).tasks.go_on();
        // Too soon for the balancer to have moved more than its first log.
        let mut terms = Vec::new();
        for name in &names {
            let log = node(&scene.world, late).log(name).await.unwrap();
            log.wait_for(1).await.unwrap();
            terms.push(node(&scene.world, late).host.logs.running(name).unwrap().metrics().current_term);
        }
        assert!(terms.iter().filter(|term| **term > 1).count() <= 1, "{terms:?}");
        (1..=3).for_each(|id| scene.world.crash(id, false));
    });
}

#[test]
fn each_node_wins_its_share_of_the_first_elections() {
    seeded(1, async {
        let mut scene = Scene::new(0).await;
        let (first, mut won) = (node(&scene.world, 1), std::collections::BTreeMap::new());
        for name in (0..6).map(|number| format!("new-{number}")) {
            first.log(&name).await.unwrap().append(b"first").await.unwrap();
            let leader = *first.host.logs.running(&name).unwrap().metrics().vote.leader_id();
            *won.entry((leader.term, leader.node_id)).or_insert(0) += 1;
        }
        assert!(won.iter().all(|((term, _), count)| (*term, *count) == (1, 2)), "{won:?}");
        (1..=3).for_each(|id| scene.world.crash(id, false));
    });
}

#[test]
fn a_node_below_its_floor_never_campaigns() {
    needs(Rule::Floor, 1, async || {
        let mut scene = Scene::new(5).await;
        let [leader, healing, _] = scene.ids;
        let last = scene.world.group(healing).unwrap().store.end().0.unwrap();
        // As if it had acknowledged one more entry, which only the leader still has.
        let peers = node(&scene.world, healing).host.shared.peers.clone();
        peers.ledger.set_floor(LOG, Some(LogId::new(*last.committed_leader_id(), last.index() + 1)));
        peers.identity.save_ledger().await.unwrap();
        drop(peers);
        scene.world.crash(healing, false);
        scene.world.crash(leader, false);
        scene.world.boot(healing);
        sleep(10 * SECOND).await;
        assert!(scene.world.group(healing).unwrap().is_below_floor());
        assert_eq!(scene.world.leader(), None);
        (1..=3).for_each(|id| scene.world.crash(id, false));
    });
}

#[test]
fn a_read_does_not_wait_for_a_leader_that_was_replaced() {
    seeded(1, async {
        let mut scene = Scene::new(5).await;
        let [leader, follower, _] = scene.ids;
        scene.world.machine(leader).tasks.stop();
        assert_eq!(timeout(SECOND * 3 / 2, scene.logs[follower - 1].latest()).await.unwrap().unwrap(), 0..5);
        scene.world.machine(leader).tasks.go_on();
        scene.finish(0..5).await;
    });
}

/// A parked log whose leader and first follower have just lost the link between them.
async fn scene_with_a_broken_link() -> Scene {
    let scene = parked_scene().await;
    let [leader, follower, _] = scene.ids;
    scene.world.network.block(leader, follower);
    scene.world.network.block(follower, leader);
    scene
}

#[test]
fn a_parked_leader_stays_in_office_if_only_one_follower_loses_it() {
    needs(Rule::VotesWakeLeader, 1, async || {
        let scene = scene_with_a_broken_link().await;
        let ([leader, _, other], before) = (scene.ids, term(&scene));
        sleep(5 * SECOND).await;
        scene.append(other, 5..6).await;
        timeout(SECOND, scene.logs[leader - 1].wait_for(6)).await.unwrap().unwrap();
        assert_eq!(term(&scene), before);
        scene.finish(0..6).await;
    });
}

#[test]
fn a_parked_leader_learns_of_a_successor_that_it_cannot_reach() {
    needs(Rule::VotesWakeLeader, 1, async || {
        let scene = scene_with_a_broken_link().await;
        let [leader, follower, other] = scene.ids;
        let candidate = scene.world.group(follower).unwrap();
        let is_alone = |_: &World| candidate.rest.parked().is_none();
        scene.until("the follower misses its leader", is_alone).await;
        let voter = scene.world.group(other).unwrap();
        voter.note_restart(voter.leader().unwrap());
        candidate.raft.trigger().elect(false).await.unwrap();
        sleep(2 * SECOND).await;
        assert_eq!(scene.world.leader(), Some(follower));
        assert_eq!(scene.logs[leader - 1].leader(), None);
        scene.finish(0..5).await;
    });
}

#[test]
fn a_parked_log_notices_a_damaged_disk() {
    seeded(1, async {
        let mut scene = parked_scene().await;
        let victim = scene.ids[1];
        scene.flip(victim, 2);
        assert!(scene.world.check_whole(victim).is_err());
        scene.until_whole(&[victim]).await;
        scene.finish(0..5).await;
    });
}

#[test]
fn leaders_spread_evenly_and_idle_logs_hold_no_entries() {
    seeded(1, async {
        let mut scene = Scene::new(0).await;
        let each = sized(3, 7);
        for number in 1..3 * each {
            let log = node(&scene.world, 1).log(&format!("log-{number}")).await.unwrap();
            log.append(vec![7; 10_000]).await.unwrap();
            let used = node(&scene.world, 1).host.shared.budget.used();
            assert!(used >= 10_000, "{used}");
        }
        let is_calm = |world: &World| {
            (1..=3).all(|id| {
                let Some(node) = world.machines[id - 1].node() else { return false };
                let led = node.status().logs.iter().filter(|log| log.role == Role::Leader).count();
                let groups = node.host.logs.groups();
                led.abs_diff(each) <= 1 && groups.len() == 3 * each + 1 && node.host.shared.budget.used() == 0
            })
        };
        scene.until("the leaders are spread", is_calm).await;
        scene.world.crash(2, false);
        sleep(3 * SECOND).await;
        scene.boot(2).await;
        scene.until("the leaders are spread again", is_calm).await;
        scene.finish(0..0).await;
    });
}

pub(crate) fn has_files(world: &World, id: usize, key: &str) -> bool {
    let disk = &world.machines[id - 1].disk;
    let is_ours = |file: &std::path::PathBuf| file.file_stem().is_some_and(|stem| stem == key);
    !files(disk, &format!("data/logs/{key}")).is_empty() || files(disk, "data/state").iter().any(is_ours)
}

#[test]
fn a_deleted_log_is_gone_everywhere_and_its_name_starts_anew() {
    seeded(1, async {
        let mut scene = Scene::new(0).await;
        let first = node(&scene.world, 1);
        let is_missing =
            |error: Option<Error>| matches!(error, Some(Error::NoSuchLog { log }) if log == "old");
        assert!(is_missing(first.existing_log("old").await.err()));
        let old = first.log("old").await.unwrap();
        old.append_batch(["one", "two"]).await.unwrap();
        node(&scene.world, 3).existing_log("old").await.unwrap().wait_for(2).await.unwrap();
        assert_eq!(node(&scene.world, 2).logs().await.unwrap(), ["old", LOG]);

        scene.world.crash(3, true);
        let mut follower = old.follow(2);
        let (deleted, next) = tokio::join!(first.delete_log("old"), follower.next());
        deleted.unwrap();
        assert!(is_missing(next.err()) && is_missing(first.delete_log("old").await.err()));
        assert_eq!(first.logs().await.unwrap(), [LOG]);
        assert_eq!(first.log("old").await.unwrap().append("new").await.unwrap(), 0);
        assert!(is_missing(old.append("late").await.err()) && is_missing(old.read(0).await.err()));

        assert!(has_files(&scene.world, 3, "old"));
        scene.boot(3).await;
        scene.until("the files are gone", |world| (1..=3).all(|id| !has_files(world, id, "old"))).await;
        let new = node(&scene.world, 3).existing_log("old").await.unwrap();
        assert_eq!((new.name(), new.latest().await.unwrap()), ("old", 0..1));
        let names: Vec<String> =
            node(&scene.world, 3).status().logs.into_iter().map(|log| log.name).collect();
        assert_eq!(names, ["old", LOG]);
        scene.finish(0..0).await;
    });
}

#[test]
fn a_log_keeps_its_own_retention_through_a_restart() {
    seeded(1, async {
        let mut scene = Scene::new(20).await;
        let (other, limits) =
            (node(&scene.world, 1).log("other").await.unwrap(), Retention::new().max_records(5));
        other.append_batch((0..20).map(record)).await.unwrap();
        let wrong = limits.max_age(SECOND).max_held_age(Duration::ZERO);
        assert!(matches!(scene.logs[0].set_retention(Some(wrong)).await, Err(Error::Config(_))));
        scene.logs[0].set_retention(Some(limits)).await.unwrap();
        sleep(SECOND).await;
        assert_eq!((scene.logs[0].latest().await.unwrap(), other.latest().await.unwrap()), (15..20, 0..20));
        for id in 1..=3 {
            scene.world.shut_down(id).await;
            scene.boot(id).await;
        }
        assert_eq!(scene.logs[1].retention().await.unwrap(), Some(limits));
        scene.logs[2].set_retention(None).await.unwrap();
        scene.append(1, 20..30).await;
        sleep(SECOND).await;
        scene.finish(15..30).await;
    });
}

#[test]
fn parked_and_deleted_logs_survive_any_fault() {
    simulate_all(Plan { faults: faults::ALL, is_quiet: true, ..PLAN }, seeds(1, 24));
}

#[test]
fn parked_and_deleted_logs_heal_any_damage() {
    simulate_all(Plan { faults: faults::DAMAGE, is_quiet: true, ..PLAN }, seeds(1, 8));
}

#[test]
fn a_late_creation_fails_after_the_end_of_its_epoch() {
    seeded(1, async {
        let scene = Scene::new(1).await;
        let (slow, fast) = (node(&scene.world, 1), node(&scene.world, 2));
        for (epoch, copies) in (0..).zip([None, Some(Copies::Factor(2)), Some(Copies::On(vec![3]))]) {
            assert_eq!(fast.epoch("t-"), epoch);
            let name = format!("t-{epoch}");
            fast.end_epoch("t-").await.unwrap();
            let late = slow.log_in_epoch(&name, copies.clone(), Some(epoch)).await;
            assert!(matches!(late, Err(Error::NoSuchLog { .. })));
            assert_eq!(fast.logs().await.unwrap(), [LOG]);
            slow.log_in_epoch(&name, copies, Some(epoch + 1)).await.unwrap().delete().await.unwrap();
        }
        slow.log_in_epoch("t-1-0", None, Some(0)).await.unwrap().delete().await.unwrap();
        drop((slow, fast));
        scene.finish(0..1).await;
    });
}

#[test]
fn a_late_deletion_fails_after_a_claim() {
    seeded(1, async {
        let scene = Scene::new(1).await;
        let (slow, fast) = (node(&scene.world, 1), node(&scene.world, 2));
        let log = slow.log("t-7").await.unwrap();
        assert!(matches!(slow.delete_unclaimed(&log, fast.claim("t-")).await, Err(Error::Refused(_))));
        assert!(slow.logs().await.unwrap().contains(&"t-7".to_string()));
        slow.delete_unclaimed(&log, fast.claim("other-")).await.unwrap();
        assert_eq!(fast.logs().await.unwrap(), [LOG]);
        drop((log, slow, fast));
        scene.finish(0..1).await;
    });
}
