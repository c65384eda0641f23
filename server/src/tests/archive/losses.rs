//! Scripts for lost objects, lost nodes and wrong clocks.
//!
//! Invariant: each checks what the operator is told, and that the advice then works.

use tokio::time::sleep;

use super::cases::{HOUR_MILLIS, begin, produce};
use super::harm::{Harm, cause};
use super::topics::create_on;
use super::{URL, trials, turn_on};
use crate::support::system::Rule;
use crate::tests::cases::{check, run};
use crate::tests::clients::connection::Client;
use crate::tests::judge::Verdict;
use crate::tests::judge::losses::{number_after, unwrapped};
use crate::tests::recovery::start_alone;
use crate::tests::world::{SPARE, State, World, address, seconds};
use crate::tests::{Variant, found};

fn lose(world: &mut World, folder: &str, percent: usize) {
    assert!(cause(world, &Harm::Lose { folder: folder.to_string(), percent }));
}

/// Runs `restore` on the spare machine, and checks its exit code and its words.
async fn restore(world: &mut World, flags: &str, code: u8, words: &str) -> String {
    world.wipe(SPARE, State::Stopped);
    let ended = world.run(SPARE, &format!("stonelogd restore --data /data {URL} {flags}"), seconds(60)).await;
    let text = unwrapped(&ended.output);
    assert!(ended.code == code && text.contains(words), "{flags}: {text}");
    text
}

/// Starts the node of a restore that has `said` this, without an archive. Returns its number of records.
async fn restored_records(world: &mut World, said: &str) -> Verdict<usize> {
    let flags = std::mem::take(&mut world.archive.flags);
    start_alone(world, SPARE, number_after(said, "has the id ").unwrap()).await?;
    world.archive.flags = flags;
    sleep(seconds(3)).await;
    let mut client = Client::new(vec![address(SPARE)]);
    let mut records = 0;
    for partition in client.metadata().await.unwrap().partitions {
        records += client.content(&partition).await.unwrap().records.len();
    }
    world.wipe(SPARE, State::Unused);
    Ok(records)
}

/// Waits until `status --strict` has this exit code and these words.
async fn await_status(world: &World, machine: usize, code: u8, words: &str) {
    let mut last = String::new();
    for _ in 0..60 {
        let status = world.status(machine).await;
        last = unwrapped(&status.output);
        if status.code == code && last.contains(words) {
            return world.history.quote(&status.output);
        }
        sleep(seconds(1)).await;
    }
    panic!("the status never says {words:?}: {last}");
}

#[test]
fn each_kind_of_loss_fails_the_strict_checks_until_it_is_healed_and_pruned() {
    async fn story(world: &mut World) -> Verdict {
        turn_on(world, 300, 10_000);
        found(world, 1, None).await?;
        let partition = create_on(world, vec![vec![1]]).await.remove(0);
        for folder in ["bundles", "journal", "kept", "checkpoints"] {
            for _ in 0..8 {
                produce(world, &partition, 1).await;
                sleep(seconds(2)).await;
            }
            assert!(cause(world, &Harm::Rot { folder: folder.to_string(), percent: 100 }));
            await_status(world, 1, 1, &format!("/{folder}/")).await;
            assert!(world.warnings().contains("the archive has lost objects"));
            await_status(world, 1, 0, "New moments can be restored again").await;
            restore(world, "", 0, "The moment is").await;
        }
        sleep(seconds(25)).await;
        world.run(0, &format!("stonelogd verify {URL}"), seconds(60)).await;
        Ok(())
    }
    check("Nothing is damaged", |world| Box::pin(story(world)));
}

#[test]
fn a_lost_journal_without_bundles_uploads_nothing_again() {
    async fn story(world: &mut World) -> Verdict {
        begin(world, 1, HOUR_MILLIS).await?;
        sleep(seconds(8)).await;
        let bundles = |world: &World| {
            world
                .archive
                .bucket
                .contents()
                .objects
                .iter()
                .filter(|(path, _)| path.contains("/bundles/"))
                .map(|(_, (bytes, _))| bytes.len())
                .sum::<usize>()
        };
        let before = bundles(world);
        lose(world, "journal", 100);
        await_status(world, 1, 1, "is missing").await;
        sleep(seconds(2)).await;
        restore(world, "", 0, "The moment is").await;
        assert!(bundles(world) < before + before / 4, "{before}, then {}", bundles(world));
        Ok(())
    }
    check("FAILURE: The archive has lost objects", |world| Box::pin(story(world)));
}

#[test]
fn the_gap_of_an_emptied_bucket_blames_no_leader() {
    async fn story(world: &mut World) -> Verdict {
        begin(world, 1, HOUR_MILLIS).await?;
        assert!(cause(world, &Harm::EmptyBucket));
        await_status(world, 1, 1, "has lost objects").await;
        sleep(seconds(3)).await;
        let said = unwrapped(&world.run(0, &format!("stonelogd history {URL}"), seconds(60)).await.output);
        assert!(said.contains("Gap from the start") && !said.contains("no leader"), "{said}");
        Ok(())
    }
    check("Restorable from", |world| Box::pin(story(world)));
}

#[test]
fn a_bucket_that_was_emptied_during_a_stop_is_reported_and_filled() {
    async fn story(world: &mut World) -> Verdict {
        begin(world, 1, HOUR_MILLIS).await?;
        world.stop(&[1]).await;
        sleep(seconds(1)).await;
        let last =
            world.archive.bucket.contents().objects.keys().rfind(|it| it.contains("/journal/")).cloned();
        world.archive.bucket.contents().objects.clear();
        world.start(1);
        await_status(world, 1, 1, "journal is empty").await;
        // A deposed coordinator may still write its next journal, which must not pass for the newest.
        let first =
            world.archive.bucket.contents().objects.keys().find(|it| it.contains("/journal/")).cloned();
        assert!(first > last, "{first:?} follows {last:?}");
        sleep(seconds(2)).await;
        world.run(0, &format!("stonelogd verify {URL}"), seconds(60)).await;
        Ok(())
    }
    check("Nothing is damaged", |world| Box::pin(story(world)));
}

#[test]
fn two_clusters_with_one_id_do_not_take_turns() {
    async fn story(world: &mut World) -> Verdict {
        begin(world, 1, HOUR_MILLIS).await?;
        world.wipe(SPARE, State::Stopped);
        let copy = world.disk(1).fork();
        copy.process_crash();
        world.set_disk(SPARE, copy);
        // The original lists a writer that the copy never hears of.
        world.stop(&[1]).await;
        world.start(1);
        sleep(seconds(3)).await;
        world.configure(SPARE, "", 1, &[]);
        world.start(SPARE);
        await_status(world, SPARE, 1, "another cluster with this id").await;
        assert_eq!(world.status(1).await.code, 0);
        world.wipe(SPARE, State::Unused);
        Ok(())
    }
    check("a new prefix", |world| Box::pin(story(world)));
}

#[test]
fn a_snapshot_from_before_a_restart_leaves_the_newer_archive_alone() {
    async fn story(world: &mut World) -> Verdict {
        turn_on(world, 1000, HOUR_MILLIS);
        found(world, 1, None).await?;
        let partition = create_on(world, vec![vec![1]]).await.remove(0);
        produce(world, &partition, 50).await;
        sleep(seconds(3)).await;
        let snapshot = world.disk(1).fork();
        snapshot.process_crash();
        world.stop(&[1]).await;
        world.start(1);
        sleep(seconds(5)).await;
        world.stop(&[1]).await;
        let current = world.disk(1).fork();
        current.process_crash();
        let newer = world.archive.bucket.contents().objects.clone();
        world.set_disk(1, snapshot);
        world.start(1);
        sleep(seconds(70)).await;
        await_status(world, 1, 1, "returned to a snapshot").await;
        assert!(world.archive.bucket.contents().objects == newer);
        world.stop(&[1]).await;
        world.set_disk(1, current);
        world.start(1);
        await_status(world, 1, 0, "").await;
        Ok(())
    }
    check("the archive is newer", |world| Box::pin(story(world)));
}

#[test]
fn all_intact_records_come_back_without_the_registry_or_the_catalogue() {
    async fn story(world: &mut World) -> Verdict {
        turn_on(world, 1000, HOUR_MILLIS);
        found(world, 1, None).await?;
        sleep(seconds(2)).await;
        let partition = create_on(world, vec![vec![1]]).await.remove(0);
        sleep(seconds(2)).await;
        produce(world, &partition, 50).await;
        sleep(seconds(2)).await;
        let mut client = world.client();
        client.metadata().await.unwrap();
        client.grant("late").await.unwrap();
        world.model.borrow_mut().rules.insert("late".to_string(), Some(true));
        sleep(seconds(2)).await;
        produce(world, &partition, 50).await;
        world.stop(&[1]).await;

        let intact = world.archive.bucket.contents().objects.clone();
        let mut whole = 0;
        for path in intact.keys().filter(|path| path.contains("/bundles/") || path.contains("/journal/")) {
            world.archive.bucket.contents().objects.remove(path);
            let said = restore(world, "--accept-loss", 0, "The moment is").await;
            let records = restored_records(world, &said).await?;
            let is_named = said.contains("a-0: lost") || said.contains("no moment is recorded");
            assert!(records == 100 || is_named || path.contains("/journal/"), "{path}: {records}: {said}");
            if records == 100 && said.contains("The registry is older") {
                restore(world, "", 1, "--accept-loss takes all that is intact").await;
                whole += 1;
            }
            world.archive.bucket.contents().objects.clone_from(&intact);
        }
        assert!(whole >= 2, "{whole}");
        world.wipe(SPARE, State::Unused);
        Ok(())
    }
    check("The catalogue is older", |world| Box::pin(story(world)));
}

#[test]
fn a_partition_keeps_its_archived_records_when_its_node_was_the_coordinator() {
    async fn story(world: &mut World) -> Verdict {
        turn_on(world, 1000, HOUR_MILLIS);
        found(world, 3, None).await?;
        let leads = |node: &&std::sync::Arc<stonelog_cluster::Node>| {
            let status = node.status();
            status.logs.iter().any(|log| log.name == crate::registry::NAME && log.leader == Some(status.id))
        };
        let coordinator = world.nodes().iter().find(leads).unwrap().status().id as usize;
        produce(world, &create_on(world, vec![vec![coordinator as i32]]).await[0], 50).await;
        sleep(seconds(3)).await;
        world.crash(coordinator, false);
        sleep(seconds(10)).await;
        let said = restore(world, "--lost a-0", 0, "a-0: lost").await;
        assert_eq!(restored_records(world, &said).await?, 50);
        Ok(())
    }
    check("the end", |world| Box::pin(story(world)));
}

#[test]
fn a_time_that_has_passed_twice_gives_a_choice() {
    async fn story(world: &mut World) -> Verdict {
        turn_on(world, 300, HOUR_MILLIS);
        found(world, 1, None).await?;
        let partition = create_on(world, vec![vec![1]]).await.remove(0);
        produce(world, &partition, 10).await;
        sleep(seconds(10)).await;
        let time = world.clock()() - 3000;
        world.set_clock(1, -8000);
        produce(world, &partition, 5).await;
        sleep(seconds(20)).await;
        let said = restore(world, &format!("--time {time}"), 1, "does not name one moment").await;
        let mut counts = Vec::new();
        for offer in said.split("--moment ").skip(1) {
            let flags = format!("--moment {}", offer.split(' ').next().unwrap());
            let said = restore(world, &flags, 0, "The moment is").await;
            counts.push(restored_records(world, &said).await?);
        }
        assert_eq!(counts, [10, 15]);
        restore(world, "--moment 2.99", 1, "has no moment 2.99").await;
        world.wipe(SPARE, State::Unused);
        world.run(0, &format!("stonelogd history {URL}"), seconds(60)).await;
        // The judge can tell only clocks that are wrong by hours.
        world.archive.clocks.take();
        world.set_clock(1, 0);
        Ok(())
    }
    check("The clock went back between", |world| Box::pin(story(world)));
}

#[test]
fn a_restore_needs_no_more_requests_after_a_long_history() {
    async fn story(world: &mut World) -> Verdict {
        turn_on(world, 100, HOUR_MILLIS);
        found(world, 1, None).await?;
        produce(world, &create_on(world, vec![vec![1]]).await[0], 10).await;
        let mut requests = Vec::new();
        for journals in [30, 270] {
            let mut client = world.client();
            client.metadata().await.unwrap();
            // Each journal gets a piece of the registry.
            for _ in 0..journals {
                client.grant("busy").await.unwrap();
                client.revoke("busy").await.unwrap();
                sleep(seconds(1) / 10).await;
            }
            world.stop(&[1]).await;
            sleep(seconds(1)).await;
            for flags in [String::new(), format!("--time {}", world.clock()() - 2500)] {
                world.archive.bucket.contents().requests = 0;
                restore(world, &flags, 0, "with offset 10 or higher").await;
                requests.push(world.archive.bucket.contents().requests);
            }
            world.wipe(SPARE, State::Unused);
            world.start(1);
            sleep(seconds(2)).await;
        }
        world.history.note(format!("requests: {requests:?}"));
        assert!(requests.iter().all(|count| *count < 80), "{requests:?}");
        Ok(())
    }
    check("the end", |world| Box::pin(story(world)));
}

#[test]
fn an_expired_time_does_not_name_a_moment_of_a_clock_that_was_behind() {
    async fn story(world: &mut World) -> Verdict {
        let (_, partition) = begin(world, 1, 20_000).await?;
        let time = world.clock()();
        sleep(seconds(21)).await;
        world.set_clock(1, -2 * HOUR_MILLIS.cast_signed());
        for _ in 0..30 {
            produce(world, &partition, 1).await;
            sleep(seconds(2)).await;
        }
        // A record next to the leap would make that a gap.
        sleep(seconds(3)).await;
        world.set_clock(1, 0);
        sleep(seconds(5)).await;
        let (cluster, ..) = trials::spans(world).await?.remove(0);
        trials::restore(world, &cluster, time).await
    }
    check("that time does not name one moment", |world| Box::pin(story(world)));
    let broken = run(&Variant::breaking(Rule::ExpiredJumpsCount), |world| Box::pin(story(world)));
    assert_eq!(broken.verdict.map_err(|violation| violation.invariant), Err(10), "{}", broken.history);
}
