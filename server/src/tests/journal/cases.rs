//! What `status` advises after damage to the journal, and how much space the healing takes.
//!
//! Invariant: each script ends with the operator and the judge of the search.

use std::path::Path;

use stonelog::disk::sim::Loss;
use tokio::time::sleep;

use super::{PARTITIONS, create, fill_journal, kill_while_busy, only_in_journal, remove_journal};
use crate::tests::cases::check;
use crate::tests::clients::admin::Cleanup;
use crate::tests::clients::producer::Producer;
use crate::tests::disks::{JOURNAL, copy_tree, files};
use crate::tests::found;
use crate::tests::judge::Verdict;
use crate::tests::judge::losses::unwrapped;
use crate::tests::steps::write;
use crate::tests::world::{World, seconds};

async fn start_and_ask(world: &mut World) -> String {
    world.start(1);
    sleep(seconds(10)).await;
    let status = world.status(1).await.output;
    world.history.quote(&status);
    unwrapped(&status)
}

#[test]
fn the_registry_and_the_catalogue_never_use_the_journal() {
    async fn story(world: &mut World) -> Verdict {
        found(world, 1, None).await?;
        create(world).await;
        write(world).await;
        let is_linked = |log| world.disk(1).read_file(format!("/data/logs/{log}/JOURNAL")).is_some();
        assert_eq!(["a-0", "stonelogd", "_catalogue"].map(is_linked), [true, false, false]);
        Ok(())
    }
    check("the end", |world| Box::pin(story(world)));
}

async fn move_away_and_back(world: &mut World, stops_first: bool) -> Verdict {
    found(world, 1, None).await?;
    let partitions = create(world).await;
    kill_while_busy(world, &partitions).await;
    world.disk(1).power_loss(Loss::LoseAll);
    let away = world.disk(1).fork();
    remove_journal(&world.disk(1));

    let status = start_and_ask(world).await;
    let put_back = status.find("put it back").expect(&status);
    assert!(put_back < status.find("stonelogd repair").unwrap(), "{status}");
    assert!(status.find("First put the journal back").unwrap() < status.find("Stop node 1").unwrap());
    if stops_first {
        world.stop(&[1]).await;
    }
    assert!(files(&world.disk(1), Path::new(JOURNAL)).is_empty(), "a new journal is in the way");
    copy_tree(&away, JOURNAL, &world.disk(1), JOURNAL);
    if !stops_first {
        sleep(seconds(10)).await;
        let status = unwrapped(&world.status(1).await.output);
        assert!(status.contains("is back") && status.contains("After the copy, restart node 1"), "{status}");
        world.stop(&[1]).await;
    }
    // The operator knows of no damage, and so repairs nothing.
    Ok(())
}

#[test]
fn a_journal_that_was_moved_away_can_be_put_back() {
    let words = "the journal /data/journal is missing";
    check(words, |world| Box::pin(move_away_and_back(world, true)));
    check(words, |world| Box::pin(move_away_and_back(world, false)));
}

/// Zeroes the journal's copy of the record with this number.
fn zero_in_journal(world: &mut World, number: usize) {
    let disk = world.disk(1);
    let value = format!("{number:-<100}").into_bytes();
    let find = |file| Some((disk.read_file(&file)?.windows(100).position(|it| it == value)? as u64, file));
    let (position, file) = files(&disk, Path::new(JOURNAL)).into_iter().find_map(find).unwrap();
    disk.zero(file, position..position + 100).unwrap();
    world.model.borrow_mut().damaged.insert(number);
}

/// Gives node 1 a disk that is two thirds full, and cuts its power.
async fn fill_two_thirds(world: &mut World) -> Verdict {
    found(world, 3, None).await?;
    let partitions = create(world).await;
    let mut producer = Producer::new('f', world.client(), world.model.clone());
    for (key, partition) in partitions.iter().cycle().take(12 * PARTITIONS).enumerate() {
        producer.send(partition, &[(key, Some(15_000))]).await.unwrap();
    }
    kill_while_busy(world, &partitions).await;
    let disk = world.disk(1);
    disk.power_loss(Loss::LoseAll);
    disk.set_capacity(Some(disk.used_bytes() / 2 * 3));
    Ok(())
}

async fn heal_without_more_space(world: &mut World) -> Verdict {
    // Files that are set aside take these with them.
    let marks = Vec::from_iter((0..PARTITIONS).map(|index| format!("/data/logs/a-{index}/mark")));
    marks.iter().for_each(|mark| world.disk(1).write_file(mark, "mark").unwrap());
    let status = start_and_ask(world).await;
    assert_eq!(world.status(1).await.code, 0, "{status}");
    for mark in marks {
        world.disk(1).remove_file(mark).expect("a whole log was copied again");
    }
    Ok(())
}

#[test]
fn a_node_with_peers_fetches_only_what_its_journal_has_lost() {
    async fn one_block(world: &mut World) -> Verdict {
        fill_two_thirds(world).await?;
        let number = world.model.borrow().count() - 2 * PARTITIONS;
        zero_in_journal(world, number);
        heal_without_more_space(world).await
    }
    async fn all_files(world: &mut World) -> Verdict {
        fill_two_thirds(world).await?;
        remove_journal(&world.disk(1));
        heal_without_more_space(world).await
    }
    check("the end", |world| Box::pin(one_block(world)));
    check("the end", |world| Box::pin(all_files(world)));
}

#[test]
fn status_says_when_old_files_are_in_the_way() {
    async fn story(world: &mut World) -> Verdict {
        fill_two_thirds(world).await?;
        let disk = world.disk(1);
        let used = disk.used_bytes();
        disk.set_capacity(Some(used + (200 << 10)));
        (0..PARTITIONS).for_each(|index| disk.remove_file(format!("/data/logs/a-{index}/MANIFEST")).unwrap());
        let status = start_and_ask(world).await;
        assert!(status.contains("has a full disk") && !status.contains("delete a topic"), "{status}");

        files(&disk, Path::new("/data/damaged")).iter().for_each(|file| disk.remove_file(file).unwrap());
        // The reserve of a simulated node is smaller than one message from its leader.
        disk.set_capacity(Some(used / 2 * 3));
        sleep(seconds(15)).await;
        let status = world.status(1).await;
        assert_eq!(status.code, 0, "{}", status.output);
        Ok(())
    }
    check("Move /data/damaged to another disk", |world| Box::pin(story(world)));
}

#[test]
fn the_journal_gives_up_its_space_before_a_pass_asks_for_more() {
    async fn story(world: &mut World) -> Verdict {
        found(world, 1, None).await?;
        let partitions = create(world).await;
        fill_journal(world, &partitions).await;
        let disk = world.disk(1);
        disk.set_capacity(Some(disk.used_bytes() + (40 << 10)));
        let compact = Cleanup { compacts: true, ..Cleanup::default() };
        world.model.borrow_mut().allow("a", compact);
        let mut client = world.client();
        client.metadata().await.unwrap();
        client.configure("a", compact).await.unwrap();
        sleep(seconds(4)).await;
        assert_eq!(only_in_journal(&disk), 0);
        Ok(())
    }
    check("the end", |world| Box::pin(story(world)));
}
