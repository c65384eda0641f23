//! Scripts for `restore-topic` in a running cluster.
//!
//! Invariant: each deletes its copies at the end, because the model knows no such topic.

use std::time::Duration;

use tokio::time::sleep;

use super::bucket::Condition;
use super::cases::{HOUR_MILLIS, begin, produce};
use super::turn_on;
use crate::tests::cases::check;
use crate::tests::clients::admin::Cleanup;
use crate::tests::clients::connection::Partition;
use crate::tests::found;
use crate::tests::judge::Verdict;
use crate::tests::judge::losses::unwrapped;
use crate::tests::world::{World, address, seconds};

/// Creates the topic `a`, with these nodes for each partition.
pub(super) async fn create_on(world: &World, replicas: Vec<Vec<i32>>) -> Vec<Partition> {
    let mut client = world.client();
    world.model.borrow_mut().allow("a", Cleanup::default());
    client.metadata().await.unwrap();
    client.create("a", (-1, -1), replicas, Cleanup::default()).await.unwrap();
    partitions(world, "a").await
}

async fn partitions(world: &World, topic: &str) -> Vec<Partition> {
    let mut all = world.client().metadata().await.unwrap().partitions;
    all.retain(|partition| partition.topic == topic);
    all
}

async fn delete(world: &World, topic: &str) {
    let mut client = world.client();
    let all = client.metadata().await.unwrap().partitions;
    let id = all.iter().find(|partition| partition.topic == topic).unwrap().id;
    world.model.borrow_mut().delete(id, true);
    client.delete(id).await.unwrap();
}

/// Runs `restore-topic a ARGUMENTS`, and checks its exit code and its words.
async fn restore_topic(world: &World, arguments: &str, code: u8, words: &str) -> String {
    let line = format!("stonelogd restore-topic a {arguments} --server {}", address(1));
    let ended = world.run(0, &line, seconds(120)).await;
    let text = unwrapped(&ended.output);
    assert!(ended.code == code && text.contains(words), "{line}: {text}");
    text
}

async fn count(world: &World, topic: &str) -> usize {
    let mut client = world.client();
    client.metadata().await.unwrap();
    let mut records = 0;
    for partition in partitions(world, topic).await {
        records += client.content(&partition).await.unwrap().records.len();
    }
    records
}

#[test]
fn a_topic_that_was_deleted_just_now_comes_back_whole() {
    async fn story(world: &mut World) -> Verdict {
        turn_on(world, 10_000, HOUR_MILLIS);
        found(world, 2, None).await?;
        for round in 0..3 {
            for partition in create_on(world, (0..8).map(|index| vec![index % 2 + 1]).collect()).await {
                produce(world, &partition, 10).await;
            }
            sleep(Duration::from_millis(round * 300)).await;
            delete(world, "a").await;
            restore_topic(world, "copy", 0, "has the 80 records").await;
            assert_eq!(count(world, "copy").await, 80);
            delete(world, "copy").await;
        }
        Ok(())
    }
    check("An earlier topic a was deleted", |world| Box::pin(story(world)));
}

#[test]
fn a_copy_with_a_gap_needs_the_flag_and_is_completed_later() {
    async fn story(world: &mut World) -> Verdict {
        turn_on(world, 1000, HOUR_MILLIS);
        found(world, 3, None).await?;
        let all = create_on(world, vec![vec![1], vec![3]]).await;
        for partition in &all {
            produce(world, partition, 10).await;
        }
        sleep(seconds(3)).await;
        world.archive.set(Condition::Down);
        produce(world, &all[1], 5).await;
        world.crash(3, false);
        world.archive.set(Condition::Fine);
        sleep(seconds(6)).await;
        delete(world, "a").await;
        restore_topic(world, "copy", 1, "lacks records of a-1").await;
        assert!(partitions(world, "copy").await.is_empty());
        restore_topic(world, "copy --accept-loss", 0, "has the 20 records").await;

        sleep(seconds(15)).await;
        world.start(3);
        sleep(seconds(5)).await;
        restore_topic(world, "copy", 0, "has the 25 records").await;
        assert_eq!(count(world, "copy").await, 25);
        restore_topic(world, "copy", 0, "restored already").await;
        delete(world, "copy").await;
        Ok(())
    }
    check("Node 3 may have later records", |world| Box::pin(story(world)));
}

#[test]
fn a_topic_that_was_created_again_does_not_hide_the_earlier_one() {
    async fn story(world: &mut World) -> Verdict {
        turn_on(world, 300, HOUR_MILLIS);
        found(world, 1, None).await?;
        produce(world, &create_on(world, vec![vec![1]]).await[0], 7).await;
        delete(world, "a").await;
        let current = create_on(world, vec![vec![1]]).await;
        // The deletion must be far from the newest journal.
        sleep(seconds(40)).await;
        let said = restore_topic(world, "copy", 1, "was created again, and is empty").await;
        let time = said.split_once("--time ").unwrap().1;
        restore_topic(world, &format!("old --time {time}"), 0, "has the 7 records").await;
        produce(world, &current[0], 2).await;
        let said = restore_topic(world, "copy", 0, "has the 2 records").await;
        assert!(said.contains(&format!("For it, use --time {time}")), "{said}");
        delete(world, "old").await;
        delete(world, "copy").await;
        Ok(())
    }
    check("the end", |world| Box::pin(story(world)));
}

#[test]
fn a_moment_after_the_deletion_can_be_repeated() {
    async fn story(world: &mut World) -> Verdict {
        turn_on(world, 300, HOUR_MILLIS);
        found(world, 1, None).await?;
        produce(world, &create_on(world, vec![vec![1]]).await[0], 7).await;
        delete(world, "a").await;
        sleep(seconds(40)).await;
        // No command lists the numbers here, so this tries them from the newest down.
        let mut journal = 60;
        let line =
            |journal| format!("stonelogd restore-topic a copy --moment {journal}.0 --server {}", address(1));
        while world.run(0, &line(journal), seconds(120)).await.code != 0 {
            journal -= 1;
        }
        assert_eq!(count(world, "copy").await, 7);
        restore_topic(world, &format!("copy --moment {journal}.0"), 0, "restored already").await;
        restore_topic(world, "copy --moment 1.0", 1, "comes from another restore").await;
        delete(world, "copy").await;
        Ok(())
    }
    check("the end", |world| Box::pin(story(world)));
}

#[test]
fn a_topic_is_downloaded_once() {
    async fn story(world: &mut World) -> Verdict {
        let (_, partition) = begin(world, 1, HOUR_MILLIS).await?;
        produce(world, &partition, 200).await;
        restore_topic(world, "copy", 0, "Topic copy has").await;
        let downloaded = world.archive.bucket.contents().downloaded;
        assert!((200_000..300_000).contains(&downloaded), "{downloaded}");
        delete(world, "copy").await;
        Ok(())
    }
    check("the end", |world| Box::pin(story(world)));
}

#[test]
fn the_time_before_a_gap_works_although_the_gap_begins_with_it() {
    async fn story(world: &mut World) -> Verdict {
        turn_on(world, 1000, HOUR_MILLIS);
        found(world, 3, None).await?;
        produce(world, &create_on(world, vec![vec![3]]).await[0], 5).await;
        let time = world.clock()();
        world.stop_clocks(true);
        sleep(seconds(3)).await;
        world.crash(3, false);
        sleep(seconds(8)).await;
        world.stop_clocks(false);
        sleep(seconds(35)).await;
        world.start(3);
        sleep(seconds(5)).await;
        restore_topic(world, &format!("copy --time {time}"), 0, "has the 5 records").await;
        delete(world, "copy").await;
        Ok(())
    }
    check("the end", |world| Box::pin(story(world)));
}
