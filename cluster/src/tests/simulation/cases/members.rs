//! Removals of members: they never cost the majority, and a removed member can read what it gets.

use tokio::time::{Instant, sleep};

use super::broken_rules::needs;
use super::many_logs::node;
use crate::format::messages::wire::Hello;
use crate::format::operation::{LEVEL, Operation};
use crate::format::state::{CATALOGUE, Outcome};
use crate::support::rules::Rule;
use crate::tests::simulation::scene::{SECOND, Scene};
use crate::tests::simulation::seeded;
use crate::tests::simulation::world::World;
use crate::{Error, Retention};

fn raft(world: &World, id: usize) -> u64 {
    node(world, id).host.shared.peers.raft()
}

/// Changes the catalogue through the node `id`, without any check.
async fn operate(world: &World, id: usize, operation: Operation) {
    let outcome =
        node(world, id).host.router.operate(CATALOGUE, operation, Instant::now() + 5 * SECOND).await;
    assert_eq!(outcome.unwrap(), Outcome::Done);
}

fn voters(world: &World, id: usize) -> usize {
    world.group(id).unwrap().metrics().committed_membership_config.voter_ids().count()
}

fn stop(mut scene: Scene) {
    (1..=3).for_each(|id| scene.world.crash(id, false));
}

#[test]
fn a_removal_that_would_cost_the_majority_is_refused() {
    needs(Rule::LiveMajority, 1, async || {
        let mut scene = Scene::new(1).await;
        let [a, b, c] = scene.ids;
        scene.world.crash(c, false);
        for asked in [a, b] {
            let refused = node(&scene.world, asked).remove_member(b as u64).await;
            let words = format!("no answer from node {c}");
            assert!(matches!(&refused, Err(Error::Refused(why)) if why.contains(&words)), "{refused:?}");
        }
        scene.append(a, 1..2).await;
        // The advice works.
        for id in [c, b] {
            node(&scene.world, a).remove_member(id as u64).await.unwrap();
        }
        scene.world.crash(b, false);
        scene.append(a, 2..3).await;
        stop(scene);
    });
}

#[test]
fn a_removal_waits_if_the_new_voters_lose_their_majority() {
    needs(Rule::LiveMajority, 1, async || {
        let mut scene = Scene::new(1).await;
        let [a, b, c] = scene.ids;
        scene.world.crash(c, false);
        sleep(SECOND).await;
        operate(&scene.world, a, Operation::Leave { raft: raft(&scene.world, b) }).await;
        sleep(2 * SECOND).await;
        scene.append(a, 1..2).await;
        node(&scene.world, a).logs().await.unwrap();
        assert_eq!(voters(&scene.world, a), 3);
        scene.boot(c).await;
        node(&scene.world, a).remove_member(b as u64).await.unwrap();
        assert_eq!(voters(&scene.world, a), 2);
        scene.append(c, 2..3).await;
        stop(scene);
    });
}

#[test]
fn the_removal_of_the_catalogues_leader_ends_on_whichever_node_it_is_asked() {
    for step in 0..=1 {
        seeded(1, async {
            let mut scene = Scene::new(1).await;
            let leader = node(&scene.world, 1).status().catalogue.leader.unwrap() as usize;
            let asked = 1 + (leader - 1 + step) % 3;
            node(&scene.world, asked).remove_member(leader as u64).await.unwrap();
            scene.world.crash(leader, false);
            scene.append(1 + leader % 3, 1..2).await;
            stop(scene);
        });
    }
}

#[test]
fn a_log_holds_nothing_new_while_an_old_removed_member_votes() {
    needs(Rule::FormerLevels, 1, async || {
        let mut scene = Scene::new(1).await;
        let old = raft(&scene.world, 3);
        scene.world.crash(3, false);
        // Only a cluster that has an old member accepts one.
        for group in (1..=2).flat_map(|id| node(&scene.world, id).host.logs.groups()) {
            group.applied.state().catalogue.members.entry(3).and_modify(|member| member.level = 1);
        }
        let join =
            |raft, level, replaces| Operation::Join { member: 3, raft, address: "9".into(), level, replaces };
        operate(&scene.world, 1, join(old, 1, None)).await;
        // The replacement never catches up, so the old member stays a voter.
        operate(&scene.world, 1, join(77, LEVEL, Some(old))).await;
        let limits = Some(Retention::new().max_records(5));
        for is_restarted in [false, true] {
            for id in (1..=2).filter(|_| is_restarted) {
                scene.world.shut_down(id).await;
                scene.boot(id).await;
            }
            let is_raised =
                |world: &World| (1..=2).all(|id| node(world, id).host.shared.peers.level() == LEVEL);
            scene.until("the cluster's level has risen", is_raised).await;
            let refused = scene.logs[0].set_retention(limits).await;
            assert!(
                matches!(&refused, Err(Error::Refused(why)) if why.contains("older version")),
                "{refused:?}"
            );
        }
        node(&scene.world, 1).remove_member(3).await.unwrap();
        scene.logs[0].set_retention(limits).await.unwrap();
        stop(scene);
    });
}

#[test]
fn an_older_program_is_told_to_upgrade_once_all_members_are_upgraded() {
    seeded(1, async {
        let scene = Scene::new(1).await;
        let [peers, third] = [1, 3].map(|id| node(&scene.world, id).host.shared.peers.clone());
        let refusal = |level| {
            let sent = Hello { level, ..third.identity.hello() }.encode();
            peers.admission.greet(&Hello::decode(sent.into()).unwrap(), &Default::default()).refusal
        };
        let mut catalogue = node(&scene.world, 1).host.logs.catalogue();
        for level in [LEVEL - 1, LEVEL] {
            catalogue.members.values_mut().for_each(|member| member.level = level + 1);
            peers.learn(&catalogue);
            assert!(refusal(level).unwrap().to_string().contains("Upgrade that node"));
            catalogue.members.entry(2).and_modify(|member| member.level = level);
            peers.learn(&catalogue);
            assert_eq!(refusal(level), None, "a node can go back while another one is old");
        }
        stop(scene);
    });
}
