//! The bad days of the archive, each as a short script.
//!
//! Invariant: each checks more than the judge does. What the judge alone can show is a saved story.

use std::sync::Arc;
use std::time::Duration;

use stonelog_cluster::archive::{Archive, clusters, prune_as_rival};
use tokio::time::sleep;

use super::bucket::Condition;
use super::trials::{at_newest, restore, spans};
use super::{URL, turn_on};
use crate::tests::cases::{check, create};
use crate::tests::clients::connection::{Client, Partition};
use crate::tests::clients::producer::Producer;
use crate::tests::disks::{Crash, Damage};
use crate::tests::found;
use crate::tests::judge::{Verdict, violation};
use crate::tests::steps::faults::spoil;
use crate::tests::steps::{take, write};
use crate::tests::story::Step;
use crate::tests::world::{SPARE, State, World, address, seconds};

pub(super) const HOUR_MILLIS: u64 = 3_600_000;

pub(super) async fn begin(world: &mut World, nodes: usize, keep_millis: u64) -> Verdict<(Client, Partition)> {
    turn_on(world, 1000, keep_millis);
    found(world, nodes, None).await?;
    Ok(create(world, &[], false).await)
}

/// Each batch must be acknowledged.
pub(super) async fn produce(world: &World, to: &Partition, batches: usize) {
    let mut producer = Producer::new('y', Client::new(Vec::new()), world.model.clone());
    for key in 0..batches {
        producer.send(to, &[(key, Some(1000))]).await.unwrap();
    }
}

async fn trim(world: &World, client: &mut Client, partition: &Partition, left: i64) {
    let offset = client.offset(partition, -1).await.unwrap() - left;
    world.model.borrow_mut().trim(partition, offset, true);
    client.trim(partition, offset).await.unwrap();
}

fn bytes_in_bucket(world: &World) -> usize {
    world.archive.bucket.contents().objects.values().map(|(bytes, _)| bytes.len()).sum()
}

#[test]
fn what_is_deleted_during_an_outage_of_an_hour_can_be_restored() {
    async fn story(world: &mut World) -> Verdict {
        let (mut client, partition) = begin(world, 3, 2 * HOUR_MILLIS).await?;
        world.archive.set(Condition::Down);
        produce(world, &partition, 20).await;
        sleep(seconds(3)).await;
        let time = world.clock()();
        sleep(seconds(1)).await;
        trim(world, &mut client, &partition, 0).await;
        sleep(seconds(2)).await;
        produce(world, &partition, 3).await;
        world.model.borrow_mut().delete(partition.id, true);
        client.delete(partition.id).await.unwrap();
        world.pass_time_of_day(Duration::from_millis(HOUR_MILLIS));
        sleep(seconds(30)).await;
        let status = world.status(1).await;
        assert!(status.code == 1 && status.output.contains("503"), "{}", status.output);
        world.archive.set(Condition::Fine);
        sleep(seconds(5)).await;
        let (cluster, ..) = spans(world).await?.remove(0);
        restore(world, &cluster, time).await?;
        world.run(0, &format!("stonelogd restore-topic a old --server {}", address(1)), seconds(60)).await;
        let copy = client.metadata().await.unwrap().partitions.remove(0);
        client.delete(copy.id).await.unwrap();
        Ok(())
    }
    check("Topic old has the 3 records", |world| Box::pin(story(world)));
}

#[test]
fn a_small_disk_makes_a_gap_and_stops_no_producer() {
    async fn story(world: &mut World) -> Verdict {
        let (mut client, partition) = begin(world, 1, HOUR_MILLIS).await?;
        world.archive.may_lack_records = true;
        world.archive.set(Condition::Down);
        world.disk(1).set_capacity(Some(world.disk(1).used_bytes() + (500 << 10)));
        let time = world.clock()() + 5000;
        for _ in 0..20 {
            produce(world, &partition, 40).await;
            trim(world, &mut client, &partition, 2).await;
            sleep(seconds(2)).await;
        }
        world.archive.set(Condition::Fine);
        sleep(seconds(5)).await;
        let ended = world
            .run(SPARE, &format!("stonelogd restore --data /data {URL} --time {time}"), seconds(60))
            .await;
        assert_eq!((ended.code, ended.output.matches("--time").count()), (1, 2), "{}", ended.output);
        at_newest(world).await
    }
    check("the archive lacks records of a-0", |world| Box::pin(story(world)));
}

#[test]
fn a_pruning_frees_what_has_expired_and_keeps_the_rest() {
    async fn story(world: &mut World) -> Verdict {
        let (mut client, partition) = begin(world, 3, 10_000).await?;
        // A pruning keeps whole pieces. The pauses keep the last one small, wherever the rounds fall.
        for _ in 0..5 {
            produce(world, &partition, 60).await;
            sleep(seconds(1)).await;
        }
        sleep(seconds(2)).await;
        // The three replicas have uploaded one copy.
        assert!((300_000..450_000).contains(&bytes_in_bucket(world)), "{}", bytes_in_bucket(world));
        trim(world, &mut client, &partition, 10).await;
        for _ in 0..45 {
            produce(world, &partition, 1).await;
            sleep(seconds(1)).await;
        }
        sleep(seconds(8)).await;
        assert!(bytes_in_bucket(world) < 250_000, "{}", bytes_in_bucket(world));
        at_newest(world).await
    }
    check("The moment is", |world| Box::pin(story(world)));
}

#[test]
fn prunings_at_once_lose_nothing() {
    async fn story(world: &mut World) -> Verdict {
        let (mut client, partition) = begin(world, 1, 10_000).await?;
        sleep(seconds(2)).await;
        let bucket = Arc::new(world.archive.bucket.clone());
        let archive = Archive::open(bucket.clone(), clusters(&*bucket).await.unwrap()[0].0).await.unwrap();
        // They keep different spans, so their checkpoints differ.
        let rival = async |keep| {
            for _ in 0..250 {
                let _ = prune_as_rival(&archive, seconds(keep)).await;
                sleep(Duration::from_millis(100)).await;
            }
        };
        let writer = async {
            for round in 0..25 {
                produce(world, &partition, 4).await;
                trim(world, &mut client, &partition, 3 * round).await;
                sleep(seconds(1)).await;
            }
        };
        tokio::join!(rival(10), rival(10), rival(12), writer);
        sleep(seconds(3)).await;
        assert!(bucket.contents().objects.keys().any(|path| path.ends_with("checkpoints/000000000002")));
        at_newest(world).await
    }
    check("The moment is", |world| Box::pin(story(world)));
}

#[test]
fn a_restore_that_fails_halfway_says_what_helps() {
    async fn story(world: &mut World) -> Verdict {
        let (_, partition) = begin(world, 1, HOUR_MILLIS).await?;
        produce(world, &partition, 200).await;
        sleep(seconds(3)).await;
        let line = format!("stonelogd restore --data /data {URL}");
        world.disk(SPARE).set_capacity(Some(150 << 10));
        let full = world.run(SPARE, &line, seconds(60)).await;
        assert!(full.code == 1 && full.output.contains("the disk of /data is full"), "{}", full.output);
        world.wipe(SPARE, State::Stopped);
        world.disk(SPARE).crash_at_mutation(80);
        world.run(SPARE, &line, seconds(60)).await;
        world.disk(SPARE).process_crash();
        world.configure(SPARE, "", 1, &[]);
        world.start(SPARE);
        sleep(seconds(2)).await;
        world.failure(SPARE).unwrap();
        world.wipe(SPARE, State::Unused);
        Ok(())
    }
    check("a restore was interrupted. Run it again", |world| Box::pin(story(world)));
}

#[test]
fn each_damaged_or_missing_object_is_named_and_never_restored() {
    async fn story(world: &mut World) -> Verdict {
        let (_, partition) = begin(world, 1, 10_000).await?;
        for _ in 0..7 {
            produce(world, &partition, 5).await;
            sleep(seconds(4)).await;
        }
        world.stop(&[1]).await;
        sleep(seconds(1)).await;
        let (bucket, mut named) = (world.archive.bucket.clone(), String::new());
        let intact = bucket.contents().objects.clone();
        let restore = async |world: &mut World, flags: &str| {
            world.wipe(SPARE, State::Stopped);
            let ended =
                world.run(SPARE, &format!("stonelogd restore --data /data {URL} {flags}"), seconds(60)).await;
            (ended.output, crate::tests::disks::intact(&world.disk(SPARE), "/data"))
        };
        let (_, all) = restore(world, "").await;
        let last = intact.keys().rfind(|path| path.contains("/journal/")).unwrap();
        for (number, (path, (bytes, millis))) in intact.iter().chain(&intact).enumerate() {
            let flipped = bytes.iter().enumerate().map(|(at, byte)| byte ^ u8::from(at == bytes.len() / 2));
            bucket.contents().objects = intact.clone();
            // Nothing shows that the newest journal is gone.
            match number < intact.len() || path == last {
                true => bucket.contents().objects.insert(path.clone(), (flipped.collect(), *millis)),
                false => bucket.contents().objects.remove(path),
            };
            let verified = world.run(0, &format!("stonelogd verify {URL}"), seconds(60)).await;
            named.extend((verified.code == 1 && verified.output.contains(path)).then_some(&path[32..]));
            let (said, records) = restore(world, "").await;
            assert!(records == all || records.is_empty() && verified.code == 1, "{path}: {said}");
            if let Some(nearest) = said.lines().find(|line| line.starts_with("  --time")) {
                assert!(restore(world, nearest).await.0.contains("only member"), "{path}: {said}");
            }
        }
        assert!(
            ["/checkpoints/", "/journal/", "/bundles/", "/kept/"].iter().all(|it| named.contains(it)),
            "{named}"
        );
        world.wipe(SPARE, State::Unused);
        // A node that cannot read the end of the journal uploads everything again.
        bucket.contents().objects = intact.clone();
        bucket.contents().objects.get_mut(last).unwrap().0.clear();
        world.start(1);
        sleep(seconds(4)).await;
        assert!(restore(world, "").await.1 == all && !all.is_empty());
        bucket.contents().objects.insert(last.clone(), intact[last].clone());
        Ok(())
    }
    check("The nearest moments that work", |world| Box::pin(story(world)));
}

#[test]
fn an_idle_cluster_writes_one_object_a_minute() {
    async fn story(world: &mut World) -> Verdict {
        turn_on(world, 10_000, 100 * HOUR_MILLIS);
        found(world, 2, None).await?;
        create(world, &[], false).await;
        sleep(seconds(70)).await;
        let before = world.archive.bucket.contents().objects.len();
        sleep(seconds(140)).await;
        assert!((2..=3).contains(&(world.archive.bucket.contents().objects.len() - before)));
        assert_eq!(world.status(1).await.code, 0);
        Ok(())
    }
    check("the end", |world| Box::pin(story(world)));
}

#[test]
fn damage_keeps_no_deleted_log_on_the_disk() {
    async fn story(world: &mut World) -> Verdict {
        let (mut client, partition) = begin(world, 1, HOUR_MILLIS).await?;
        world.archive.set(Condition::Down);
        produce(world, &partition, 100).await;
        world.model.borrow_mut().delete(partition.id, true);
        client.delete(partition.id).await.unwrap();
        sleep(seconds(3)).await;
        spoil(world, vec![1], "a-0", Damage::MiddleEntry, Crash::KillUnlinked);
        take(world, Step::Heal).await?;
        let line = format!("stonelogd restore-topic a a --server {}", address(1));
        assert_eq!(world.run(0, &line, seconds(60)).await.code, 1);
        world.run(0, &format!("{line} --accept-loss"), seconds(60)).await;
        let mut client = world.client();
        let copy = client.metadata().await.unwrap().partitions.remove(0);
        client.delete(copy.id).await.unwrap();
        Ok(())
    }
    check("Topic a has the", |world| Box::pin(story(world)));
}

#[test]
fn the_placeholders_of_a_repair_complete_no_earlier_moment() {
    async fn story(world: &mut World) -> Verdict {
        let (_, partition) = begin(world, 1, HOUR_MILLIS).await?;
        world.archive.set(Condition::Down);
        produce(world, &partition, 200).await;
        world.stop(&[1]).await;
        spoil(world, vec![1], "a-0", Damage::MiddleEntry, Crash::KillUnlinked);
        world.archive.set(Condition::Fine);
        sleep(seconds(5)).await;
        let line = format!("stonelogd restore --data /data {URL} --time {}", world.clock()());
        take(world, Step::Heal).await?;
        write(world).await;
        match world.run(SPARE, &line, seconds(60)).await.code {
            0 => violation(10, "a moment is restored without its damaged record".to_string()),
            _ => Ok(()),
        }
    }
    check("lacks records of a-0", |world| Box::pin(story(world)));
}
