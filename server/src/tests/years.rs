//! What piles up in a year, as short scripts: offsets that nobody needs, floods, and wrong clocks.
//!
//! Invariant: each script also runs the operator and the judge of the search.

use std::time::Duration;

use tokio::time::sleep;

use super::cases::{Script, check, create, run};
use super::clients::admin::Cleanup;
use super::clients::connection::Partition;
use super::clients::program::Program;
use super::judge::{Verdict, violation};
use super::steps::floods::Excess;
use super::steps::take;
use super::story::{Request, Step};
use super::world::{World, address, seconds};
use super::{Variant, found, simulate};
use crate::protocol::codec::Writer;
use crate::support::system::Rule;

const DAY: Duration = Duration::from_secs(86_400);

async fn program(world: &World, name: &str) -> Program {
    let mut program = Program::new(world.client());
    program.rename(name);
    program.connect().await.unwrap();
    program
}

async fn create_on(world: &mut World, topic: &str, node: i32) -> Verdict<Partition> {
    let request =
        Request::CreateOn { topic: topic.into(), replicas: vec![vec![node]], cleanup: Cleanup::default() };
    take(world, Step::Ask(request)).await?;
    let all = world.client().metadata().await.unwrap().partitions;
    Ok(all.into_iter().find(|partition| partition.topic == topic).unwrap())
}

fn subscription(topic: &str) -> Vec<u8> {
    let mut metadata = Writer::default();
    metadata.i16(0).array([topic], |out, topic| out.string(topic));
    metadata.0
}

/// The coordinator looks at the groups once a minute.
async fn pass_days(world: &World, days: u32) {
    world.pass_time_of_day(DAY * days);
    sleep(seconds(62)).await;
}

#[test]
fn the_offsets_for_a_topic_that_a_live_group_has_left_expire() {
    async fn story(world: &mut World) -> Verdict {
        found(world, 1, None).await?;
        let (_, old) = create(world, &[1], false).await;
        let new = create_on(world, "b", 1).await?;
        let mut groups = Vec::new();
        for (name, metadata) in [("moved", subscription("a")), ("unreadable", vec![9])] {
            let mut group = program(world, name).await;
            group.join(metadata, 1_800_000).await.unwrap();
            group.commit(&old, "old".into()).await.unwrap();
            group.commit(&new, "new".into()).await.unwrap();
            groups.push(group);
        }
        let mut left = async |days| {
            pass_days(world, days).await;
            let mut all = Vec::new();
            for group in &mut groups {
                all.extend(group.committed(&old).await.unwrap());
                all.extend(group.committed(&new).await.unwrap());
            }
            all.join(" ")
        };
        // The commits are older than the retention, but nobody has seen the group without "b" before.
        assert_eq!(left(40).await, "old new old new");
        assert_eq!(left(29).await, "old new old new");
        assert_eq!(left(2).await, "old old new");
        Ok(())
    }
    check("the end", |world| Box::pin(story(world)));
}

#[test]
fn a_coordinator_with_a_wrong_clock_expires_no_offset() {
    async fn story(world: &mut World) -> Verdict {
        found(world, 3, None).await?;
        let (_, partition) = create(world, &[], false).await;
        let mut group = program(world, "quiet").await;
        group.commit(&partition, "kept".into()).await.unwrap();
        let coordinator = coordinator(world).await;
        take(world, Step::Clock { machine: coordinator, hours: 40 * 24 }).await?;
        sleep(seconds(125)).await;
        if group.committed(&partition).await.unwrap().is_none() {
            return violation(1, "the offset is lost".to_string());
        }
        let status = world.status(1).await;
        assert!(
            status.output.contains(&format!("WARNING: The clock of node {coordinator} is 40 days ahead"))
        );
        assert_eq!(status.code, 0);
        Ok(())
    }
    check("the end", |world| Box::pin(story(world)));
    let broken = run(&Variant::breaking(Rule::WrongClocksDeleteNothing), |world| Box::pin(story(world)));
    assert_eq!(broken.verdict.map_err(|violation| violation.invariant), Err(1));
}

#[test]
fn a_jump_of_the_only_clock_expires_no_offset() {
    async fn story(world: &mut World) -> Verdict {
        found(world, 1, None).await?;
        let (_, partition) = create(world, &[1], false).await;
        let mut group = program(world, "quiet").await;
        group.commit(&partition, "kept".into()).await.unwrap();
        world.jump_clock(1, 40 * DAY.as_millis() as i64);
        for (days, is_kept) in [(0, true), (29, true), (2, false)] {
            pass_days(world, days).await;
            assert_eq!(group.committed(&partition).await.unwrap().is_some(), is_kept, "{days} more days");
        }
        Ok(())
    }
    check("the end", |world| Box::pin(story(world)));
}

#[test]
fn a_sole_node_warns_when_its_clock_jumps() {
    async fn story(world: &mut World) -> Verdict {
        found(world, 1, None).await?;
        take(world, Step::Clock { machine: 1, hours: 8 * 24 }).await?;
        sleep(seconds(3)).await;
        assert!(world.warnings().contains("The clock of node 1 has jumped 8 days ahead"));
        world.history.quote(&world.status(1).await.output);
        Ok(())
    }
    check("WARNING: The clock of node 1 has jumped 8 days ahead", |world| Box::pin(story(world)));
}

#[test]
fn retention_and_compaction_go_on_after_a_clock_was_ahead() {
    async fn story(world: &mut World, by_age: bool, compacts: bool) -> Verdict {
        let cleanup = Cleanup { by_age, compacts, ..Cleanup::default() };
        found(world, 1, None).await?;
        take(world, Step::Clock { machine: 1, hours: 365 * 24 }).await?;
        let request = Request::CreateOn { topic: "a".into(), replicas: vec![vec![1]], cleanup };
        take(world, Step::Ask(request)).await?;
        sleep(seconds(3)).await;
        take(world, Step::Clock { machine: 1, hours: 0 }).await
    }
    let scripts: [Script; 3] = [
        |world| Box::pin(story(world, true, false)),
        |world| Box::pin(story(world, false, true)),
        |world| Box::pin(story(world, true, true)),
    ];
    for script in scripts {
        check("the end", script);
        let broken = run(&Variant::breaking(Rule::FutureTimesStallNothing), script);
        assert_eq!(broken.verdict.map_err(|violation| violation.invariant), Err(4));
    }
}

#[test]
fn ids_from_a_clock_that_was_ahead_make_room() {
    async fn story(world: &mut World) -> Verdict {
        found(world, 1, None).await?;
        create_on(world, "a", 1).await?;
        take(world, Step::Clock { machine: 1, hours: 2 }).await?;
        take(world, Step::Flood(Excess::Ids)).await?;
        take(world, Step::Clock { machine: 1, hours: 0 }).await
    }
    check("a flood of Ids is refused", |world| Box::pin(story(world)));
}

async fn coordinator(world: &World) -> usize {
    let mut client = world.client();
    client.metadata().await.unwrap();
    let found = client.coordinator(0).await.unwrap();
    (1..=3).find(|machine| address(*machine) == found).unwrap()
}

#[test]
fn a_commit_gives_the_group_its_offsets_although_a_partition_is_down() {
    async fn story(world: &mut World) -> Verdict {
        found(world, 3, None).await?;
        let (_, input) = create(world, &[], false).await;
        let other = coordinator(world).await % 3 + 1;
        let output = create_on(world, "b", other as i32).await?;
        let mut job = program(world, "job").await;
        job.init().await.unwrap();
        job.add_partition(&output).await.unwrap();
        job.add_offset(&input, "done".into()).await.unwrap();
        world.crash(other, false);
        job.commit_transaction().await.unwrap();
        match job.committed(&input).await {
            Ok(Some(metadata)) if metadata == "done" => Ok(()),
            other => violation(12, format!("the group gets {other:?}")),
        }
    }
    check("the end", |world| Box::pin(story(world)));
    let broken = run(&Variant::breaking(Rule::DecisionsPublishOffsets), |world| Box::pin(story(world)));
    assert_eq!(broken.verdict.map_err(|violation| violation.invariant), Err(12));
}

#[test]
fn each_flood_meets_its_limit_and_the_advice_ends_it() {
    for excess in Excess::ALL.into_iter().filter(|excess| *excess != Excess::Aborts) {
        let report = simulate(0, &Default::default(), &Variant::default(), move |world| {
            Box::pin(async move {
                found(world, 3, None).await?;
                create(world, &[], false).await;
                take(world, Step::Flood(excess)).await
            })
        });
        assert_eq!(report.verdict, Ok(()), "{}", report.history);
        assert!(report.history.contains(&format!("a flood of {excess:?} is refused")), "{}", report.history);
    }
}
