//! Faults that need more than the steps of a story, or more than the judge's checks. Each is a short script.
//!
//! Invariant: the operator and the judge are those of the search. Each script also names words that
//! its history must have, so that it cannot pass by missing its situation.

use futures_util::future::LocalBoxFuture;
use tokio::time::{Instant, sleep};

use super::clients::admin::Cleanup;
use super::clients::connection::{Client, Partition};
use super::clients::producer::Producer;
use super::disks::{Crash, Damage};
use super::judge::Verdict;
use super::judge::losses::unwrapped;
use super::steps::faults::spoil;
use super::steps::write;
use super::story::Setup;
use super::world::{MACHINES, SPARE, State, World, address, seconds};
use super::{Report, Variant, found, recovery, simulate};
use crate::protocol::messages::{FindCoordinatorRequest, MetadataRequest};
use crate::protocol::wire::Encode;

pub type Script = for<'a> fn(&'a mut World) -> LocalBoxFuture<'a, Verdict>;

pub fn run(variant: &Variant, script: Script) -> Report {
    simulate(0, &Setup::default(), variant, script)
}

pub fn check(words: &str, script: Script) {
    let report = run(&Variant::default(), script);
    assert_eq!(report.verdict, Ok(()), "{}", report.history);
    assert!(unwrapped(&report.history.replace('|', "")).contains(words), "{}", report.history);
}

/// Creates the topic `a` with one partition, and writes to it. Without `replicas`, every node has it.
pub async fn create(world: &World, replicas: &[i32], compacts: bool) -> (Client, Partition) {
    let (mut client, cleanup) = (world.client(), Cleanup { compacts, ..Cleanup::default() });
    world.model.borrow_mut().allow("a", cleanup);
    client.metadata().await.unwrap();
    let (count, lists) = if replicas.is_empty() { (1, Vec::new()) } else { (-1, vec![replicas.to_vec()]) };
    client.create("a", (count, -1), lists, cleanup).await.unwrap();
    write(world).await;
    let partition = client.metadata().await.unwrap().partitions.remove(0);
    (client, partition)
}

/// Makes this the only backup for the next restore.
async fn back_up(world: &mut World, machine: usize, code: u8) {
    let (backup, ended) = recovery::back_up(world, machine, "/backup").await;
    assert_eq!(ended.code, code, "{}", ended.output);
    world.backups = vec![backup];
}

#[test]
fn a_topic_that_was_made_again_is_saved_and_named() {
    async fn story(world: &mut World) -> Verdict {
        found(world, 1, None).await?;
        let (mut client, first) = create(world, &[1], false).await;
        client.delete(first.id).await.unwrap();
        world.model.borrow_mut().delete(first.id, true);
        create(world, &[1], false).await;
        back_up(world, 1, 0).await;
        write(world).await;
        recovery::trial(world).await
    }
    check("topic a, partition 0: any acknowledged", |world| Box::pin(story(world)));
}

#[test]
fn the_logs_outlive_their_catalogue() {
    async fn story(world: &mut World) -> Verdict {
        found(world, 2, None).await?;
        create(world, &[2], false).await;
        spoil(world, vec![1, 2], "_catalogue", Damage::Directory, Crash::Kill);
        // It cannot join, so its backup belongs to no cluster.
        world.join(3, "");
        Ok(())
    }
    check("--lost _catalogue (exit code 0)", |world| Box::pin(story(world)));
}

#[test]
fn a_lagging_copy_does_not_silently_beat_a_damaged_pass() {
    async fn story(world: &mut World) -> Verdict {
        found(world, 3, None).await?;
        create(world, &[1, 2, 3], true).await;
        world.stop(&[3]).await;
        write(world).await;
        spoil(world, vec![1, 2], "a-0", Damage::LastSurvivors, Crash::KillUnlinked);
        Ok(())
    }
    check("--lost a-0", |world| Box::pin(story(world)));
}

#[test]
fn a_lost_log_keeps_the_copy_of_an_earlier_run() {
    async fn story(world: &mut World) -> Verdict {
        found(world, 2, None).await?;
        let (mut client, partition) = create(world, &[1, 2], false).await;
        back_up(world, 1, 0).await;
        client.reassign(&partition, Some(vec![2])).await.unwrap();
        write(world).await;
        back_up(world, 1, 0).await;
        recovery::trial(world).await
    }
    check("--lost a-0 (exit code 0)", |world| Box::pin(story(world)));
}

#[test]
fn a_restore_that_needs_a_repair_still_begins_a_new_cluster() {
    async fn story(world: &mut World) -> Verdict {
        found(world, 1, None).await?;
        create(world, &[], true).await;
        spoil(world, vec![1], "a-0", Damage::Snapshot, Crash::Kill);
        sleep(seconds(1)).await;
        back_up(world, 1, 1).await;
        recovery::trial(world).await
    }
    check("has lost its snapshot", |world| Box::pin(story(world)));
}

#[test]
fn the_empty_copy_of_a_new_node_does_not_beat_a_damaged_one() {
    async fn story(world: &mut World) -> Verdict {
        found(world, 1, None).await?;
        create(world, &[1], false).await;
        world.crash(1, false);
        world.disk(1).remove_file("/data/logs/stonelogd/MANIFEST").unwrap();
        world.note_destruction();
        world.start(1);
        world.join(2, "");
        Ok(())
    }
    check("is still joining", |world| Box::pin(story(world)));
}

#[test]
fn no_restored_partition_compacts_if_its_topic_does_not() {
    async fn story(world: &mut World) -> Verdict {
        found(world, 2, None).await?;
        let (mut client, compact) = (world.client(), Cleanup { compacts: true, ..Cleanup::default() });
        world.model.borrow_mut().allow("a", compact);
        client.metadata().await.unwrap();
        client.create("a", (-1, -1), vec![vec![1], vec![2]], Cleanup::default()).await.unwrap();
        write(world).await;
        let (older, _) = recovery::back_up(world, 1, "/backup").await;
        client.configure("a", compact).await.unwrap();
        back_up(world, 2, 0).await;
        world.backups.push(older);
        recovery::trial(world).await
    }
    check("comes from an older backup", |world| Box::pin(story(world)));
}

#[test]
fn damaged_partitions_do_not_hold_up_the_metadata() {
    async fn story(world: &mut World) -> Verdict {
        found(world, 1, None).await?;
        create(world, &[], false).await.0.grow("a", 3).await.unwrap();
        write(world).await;
        ["a-0", "a-1"]
            .into_iter()
            .for_each(|log| assert!(spoil(world, vec![1], log, Damage::Directory, Crash::Kill)));
        sleep(seconds(10)).await;
        let all = world.client().metadata().await.unwrap().partitions;
        assert_eq!(
            Vec::from_iter(all.iter().map(|partition| partition.leader.is_empty())),
            [true, true, false]
        );
        Ok(())
    }
    check("2 partitions are damaged", |world| Box::pin(story(world)));
}

#[test]
fn status_lists_nodes_in_the_order_of_their_ids() {
    async fn story(world: &mut World) -> Verdict {
        found(world, 5, None).await?;
        world.stop(&[2, 3, 4, 5]).await;
        sleep(seconds(10)).await;
        let status = world.status(1).await.output;
        world.history.quote(&status);
        Ok(())
    }
    check("Start nodes 2, 3, 4, 5,", |world| Box::pin(story(world)));
}

#[test]
fn a_move_does_not_hide_a_fenced_copy() {
    async fn story(world: &mut World) -> Verdict {
        found(world, 4, None).await?;
        let (_, partition) = create(world, &[1, 2, 3], false).await;
        world.stop(&[3]).await;
        spoil(world, vec![2], "a-0", Damage::Directory, Crash::Kill);
        sleep(seconds(5)).await;
        let mut client = world.client();
        client.metadata().await.unwrap();
        client.reassign(&partition, Some(vec![1, 4, 3])).await.unwrap();
        sleep(seconds(5)).await;
        let status = world.status(1).await.output;
        world.history.quote(&status);
        Ok(())
    }
    check("1 partition is fenced on node 2", |world| Box::pin(story(world)));
}

#[test]
fn a_joining_node_forgets_the_members_of_another_cluster() {
    async fn story(world: &mut World) -> Verdict {
        found(world, 1, None).await?;
        world.wipe(SPARE, State::Stopped);
        world.configure(SPARE, "", 4, &[]);
        world.start(SPARE);
        sleep(seconds(3)).await;
        world.stop(&[1, SPARE]).await;
        world.join(2, "");
        sleep(seconds(1)).await;
        world.configure(SPARE, "", 4, &[2]);
        world.start(SPARE);
        sleep(seconds(3)).await;
        world.wipe(SPARE, State::Unused);
        world.start(1);
        sleep(seconds(15)).await;
        let peers = Vec::from_iter(world.nodes().iter().map(|node| node.status().peers));
        world.history.note(format!("peers {peers:?}"));
        Ok(())
    }
    check("peers [[2], [1]]", |world| Box::pin(story(world)));
}

#[test]
fn a_size_limit_holds_for_larger_records_after_compaction_has_ended() {
    async fn story(world: &mut World) -> Verdict {
        found(world, 1, None).await?;
        let (mut client, partition) = create(world, &[], true).await;
        let mut producer = Producer::new('y', world.client(), world.model.clone());
        producer.send(&partition, &[(0, None); 20]).await.unwrap();
        let by_size = Cleanup { by_size: true, ..Cleanup::default() };
        world.model.borrow_mut().allow("a", by_size);
        client.configure("a", by_size).await.unwrap();
        for key in 0..20 {
            producer.send(&partition, &[(key, Some(2000))]).await.unwrap();
        }
        Ok(())
    }
    check("the end", |world| Box::pin(story(world)));
}

#[test]
fn the_only_copy_is_repaired_after_a_cancelled_move() {
    async fn story(world: &mut World) -> Verdict {
        found(world, 3, None).await?;
        let (_, partition) = create(world, &[1], false).await;
        spoil(world, vec![1], "a-0", Damage::LastEntry, Crash::KillUnlinked);
        sleep(seconds(3)).await;
        let mut client = world.client();
        client.metadata().await.unwrap();
        client.reassign(&partition, Some(vec![2])).await.unwrap();
        sleep(seconds(2)).await;
        client.reassign(&partition, None).await.unwrap();
        sleep(seconds(2)).await;
        let status = world.status(3).await.output;
        assert!(status.contains("is moving") && !status.contains("stop all nodes"), "{status}");
        Ok(())
    }
    check("You can start the node now", |world| Box::pin(story(world)));
}

#[test]
fn status_says_once_how_to_begin_a_new_cluster() {
    async fn story(world: &mut World) -> Verdict {
        found(world, 3, None).await?;
        create(world, &[1, 2, 3], false).await;
        spoil(world, vec![1, 2, 3], "a-0", Damage::LastEntry, Crash::KillUnlinked);
        sleep(seconds(10)).await;
        let status = world.status(1).await.output;
        let count = |words| status.matches(words).count();
        assert_eq!(
            [count(" on node "), count("stonelogd backup"), count("start-alone")],
            [3, 1, 0],
            "{status}"
        );
        Ok(())
    }
    check("only member", |world| Box::pin(story(world)));
}

#[test]
fn the_waits_for_an_election_do_not_add_up() {
    async fn story(world: &mut World) -> Verdict {
        found(world, 3, None).await?;
        create(world, &[3], false).await;
        world.stop(&[3]).await;
        sleep(seconds(3)).await;
        // A producer asks for metadata after each failed batch, so its requests alternate.
        let metadata = MetadataRequest::default();
        let other = FindCoordinatorRequest::default();
        let pair: [(&str, &dyn Encode); 2] = [("Metadata", &metadata), ("FindCoordinator", &other)];
        let begun = Instant::now();
        assert_eq!(world.client().pipeline(&address(1), &pair.repeat(20)).await, 40);
        assert!((seconds(1) / 2..seconds(2)).contains(&begun.elapsed()), "{:?}", begun.elapsed());
        Ok(())
    }
    check("the end", |world| Box::pin(story(world)));
}

/// librdkafka sends dozens of these requests while it looks for a coordinator.
#[test]
fn a_node_without_a_majority_hangs_up_at_the_first_of_many_requests() {
    async fn story(world: &mut World) -> Verdict {
        found(world, 3, None).await?;
        world.network.split(MACHINES, |node| node == 1);
        world.history.note("a node is cut off");
        sleep(seconds(5)).await;
        let metadata = MetadataRequest::default();
        let other = FindCoordinatorRequest::default();
        let pair: [(&str, &dyn Encode); 2] = [("Metadata", &metadata), ("FindCoordinator", &other)];
        for first in 0..2 {
            let begun = Instant::now();
            assert_eq!(world.client().pipeline(&address(1), &pair.repeat(20)[first..]).await, 0);
            assert!(begun.elapsed() < seconds(4), "{:?}", begun.elapsed());
        }
        world.network.heal();
        Ok(())
    }
    check("a node is cut off", |world| Box::pin(story(world)));
}
