//! Scripts for consumer groups.

use tokio::time::sleep;

use super::cases::{check, create, run};
use super::clients::admin::Cleanup;
use super::clients::connection::{Client, SILENCE, with};
use super::clients::member::{Kind, Member, SESSION};
use super::clients::program::Program;
use super::judge::Verdict;
use super::steps;
use super::story::Step;
use super::world::{MACHINES, World, address, seconds};
use super::{OLD_LEVEL, Variant, found};
use crate::protocol::codes;
use crate::protocol::messages::*;
use crate::support::system::Rule;

async fn join(world: &World) -> codes::Code {
    let request = with!(ConsumerGroupHeartbeatRequest {
        group_id: "g".into(),
        member_id: "m".into(),
        rebalance_timeout_ms: 1000,
        subscribed_topic_names: Some(Vec::new()),
        topic_partitions: Some(Vec::new()),
    });
    let mut client = world.client();
    client.metadata().await.unwrap();
    let to = client.coordinator(0).await.unwrap();
    client
        .call::<ConsumerGroupHeartbeatResponse>(&to, "ConsumerGroupHeartbeat", &request)
        .await
        .unwrap()
        .error_code
}

#[test]
fn the_protocol_waits_for_the_last_upgrade() {
    async fn offers(world: &World, machine: usize) -> bool {
        let api_versions = [0, 18, 0, 0, 0, 0, 0, 0, 0xff, 0xff];
        let answer = world.client().exchange(&address(machine), &api_versions).await.unwrap();
        answer[10..].chunks(6).any(|api| api[..2] == [0, 68])
    }

    async fn story(world: &mut World) -> Verdict {
        found(world, 3, Some(OLD_LEVEL)).await?;
        for machine in 1..=3 {
            sleep(seconds(3)).await;
            assert!(!offers(world, 1).await && !offers(world, 3).await);
            assert_eq!(join(world).await, codes::UNSUPPORTED_VERSION);
            steps::take(world, Step::Upgrade(machine)).await?;
        }
        sleep(seconds(3)).await;
        assert!(offers(world, 1).await && offers(world, 3).await);
        assert_eq!(join(world).await, codes::NONE);
        Ok(())
    }
    check("upgrade node 3", |world| Box::pin(story(world)));
}

/// A node that returns gets its share of the leaders. Some clients fail if the coordinator is among them.
#[test]
fn spreading_the_leaders_never_moves_the_coordinator() {
    async fn story(world: &mut World) -> Verdict {
        found(world, 3, None).await?;
        let mut client = world.client();
        world.model.borrow_mut().allow("a", Cleanup::default());
        client.metadata().await.unwrap();
        client.create("a", (8, -1), Vec::new(), Cleanup::default()).await.unwrap();
        let coordinator = client.coordinator(0).await.unwrap();
        let others = (1..=3).filter(|machine| address(*machine) != coordinator);
        for machine in others.cycle().take(12) {
            steps::take(world, Step::Stop(machine)).await?;
            steps::take(world, Step::Start(machine)).await?;
            sleep(seconds(5)).await;
            let mut client = world.client();
            let partitions = client.metadata().await.unwrap().partitions;
            assert!(
                partitions.iter().any(|it| it.leader == address(machine)),
                "node {machine} leads nothing"
            );
            assert_eq!(client.coordinator(0).await.unwrap(), coordinator);
        }
        Ok(())
    }
    check("stop nodes", |world| Box::pin(story(world)));
}

/// Each node gives the last commit, or none.
#[test]
fn a_node_that_has_missed_a_commit_gives_no_older_offset() {
    async fn story(world: &mut World) -> Verdict {
        found(world, 3, None).await?;
        let (mut client, partition) = create(world, &[], false).await;
        let mut program = Program::new(world.client());
        program.rename("g");
        for machine in 1..=3 {
            world.network.split(MACHINES, |node| node == machine);
            world.history.note("a node is cut off");
            sleep(seconds(5)).await;
            let others = Client::new((1..=3).filter(|other| *other != machine).map(address).collect());
            program.client = others;
            program.connect().await.unwrap();
            program.commit(&partition, machine.to_string()).await.unwrap();

            for refusal in [codes::COORDINATOR_LOAD_IN_PROGRESS, SILENCE] {
                let cut_off = client.committed(&address(machine), "g", &partition).await;
                assert_eq!(cut_off.err(), Some(refusal));
            }
            let request =
                with!(FindCoordinatorRequest { key: "g".into(), coordinator_keys: vec!["g".into()] });
            let found =
                client.call::<FindCoordinatorResponse>(&address(machine), "FindCoordinator", &request).await;
            assert_eq!(found.err(), Some(SILENCE));
            world.network.heal();
            for node in [machine, 1, 2, 3] {
                let found = client.committed(&address(node), "g", &partition).await.unwrap();
                assert_eq!(found.metadata, Some(machine.to_string()));
            }
        }
        Ok(())
    }
    check("a node is cut off", |world| Box::pin(story(world)));
}

/// The coordinator pauses for less than a session. Then it hears only its member, which has paused too.
#[test]
fn a_deposed_coordinator_renews_no_session() {
    async fn story(world: &mut World) -> Verdict {
        found(world, 3, None).await?;
        let (mut client, _) = create(world, &[], false).await;
        let coordinator = client.coordinator(0).await.unwrap();
        let old = (1..=3).find(|machine| address(*machine) == coordinator).unwrap();
        let mut member = Member::new('m', Kind::default(), client, world.members.owners.clone());
        member.beat().await;

        world.tasks(old).unwrap().stop();
        world.network.split(MACHINES, |node| node == old);
        world.history.note("the coordinator pauses");
        sleep(SESSION - seconds(1) / 2).await;
        world.tasks(old).unwrap().go_on();
        member.beat().await;

        let others = Client::new((1..=3).filter(|machine| *machine != old).map(address).collect());
        let mut successor = Member::new('n', Kind::default(), others, world.members.owners.clone());
        for _ in 0..8 {
            sleep(successor.beat().await).await;
        }
        let owners = world.members.owners.take();
        owners.verdict()
    }
    check("the coordinator pauses", |world| Box::pin(story(world)));
    let broken = run(&Variant::breaking(Rule::DeposedCoordinatorsRefuse), |world| Box::pin(story(world)));
    assert_eq!(broken.verdict.map_err(|violation| violation.invariant), Err(13), "{}", broken.history);
}

#[test]
fn the_session_of_a_group_outlasts_its_coordinator() {
    async fn has_member(world: &World) -> bool {
        let mut client = Client::new(world.running().into_iter().map(address).collect());
        client.metadata().await.unwrap();
        let to = client.coordinator(0).await.unwrap();
        let request = with!(ConsumerGroupDescribeRequest { group_ids: vec!["g".into()] });
        let answer: ConsumerGroupDescribeResponse =
            client.call(&to, "ConsumerGroupDescribe", &request).await.unwrap();
        assert_eq!(answer.groups[0].error_code, codes::NONE);
        !answer.groups[0].members.is_empty()
    }

    async fn story(world: &mut World) -> Verdict {
        found(world, 3, None).await?;
        let (mut client, _) = create(world, &[], false).await;
        let value = Some((SESSION * 5).as_millis().to_string());
        let configs = vec![AlterableConfig { name: "consumer.session.timeout.ms".into(), value }];
        let resources = vec![AlterConfigsResource { resource_type: 32, resource_name: "g".into(), configs }];
        let answer: AlterConfigsResponse =
            client.ask("AlterConfigs", &with!(AlterConfigsRequest { resources })).await.unwrap();
        assert_eq!(answer.responses[0].error_code, codes::NONE);
        assert_eq!(join(world).await, codes::NONE);
        sleep(SESSION * 3).await;
        assert!(has_member(world).await);

        let coordinator = client.coordinator(0).await.unwrap();
        let old = (1..=3).find(|machine| address(*machine) == coordinator).unwrap();
        steps::take(world, Step::Stop(old)).await?;
        sleep(SESSION * 3).await;
        assert!(has_member(world).await);
        sleep(SESSION * 3).await;
        assert!(!has_member(world).await);
        Ok(())
    }
    check("stop nodes", |world| Box::pin(story(world)));
}
