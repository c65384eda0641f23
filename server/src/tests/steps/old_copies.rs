//! Puts an old copy of a node's directory back, while all nodes that have seen a newer one are down.
//!
//! Invariant: the judge gets no excuse for this, so the copy must cost no acknowledged record.

use std::path::Path;

use tokio::time::sleep;

use crate::tests::dice::{chance, millis, shuffled};
use crate::tests::disks::{copy_tree, files};
use crate::tests::judge::{Verdict, audit};
use crate::tests::world::{World, address};

/// Returns whether the step has done anything.
pub async fn put_back(world: &mut World, machine: usize) -> Verdict<bool> {
    audit::after_healing(world).await?;
    let mut others = shuffled(world.running());
    others.retain(|other| *other != machine);
    if !world.running().contains(&machine) || others.len() < 2 || has_only_copy(world, machine).await {
        return Ok(false);
    }
    let (unaware, aware) = others.split_at(others.len() / 2);
    world.stop(unaware).await;
    world.stop(&[machine]).await;
    let old = world.disk(machine).fork();
    world.start(machine);
    produce_on(world, &world.running()).await;

    aware.iter().chain([&machine]).for_each(|machine| world.crash(*machine, false));
    world.history.note(format!("put an old copy of node {machine} back"));
    let (disk, is_in_place) = (world.disk(machine), chance(2));
    for file in files(&disk, Path::new("/data")) {
        if !is_in_place || old.read_file(&file).is_none() {
            disk.remove_file(file).unwrap();
        }
    }
    copy_tree(&old, "/data", &disk, "/data");
    unaware.iter().chain([&machine]).for_each(|machine| world.start(*machine));
    produce_on(world, &world.running()).await;

    aware.iter().for_each(|machine| world.start(*machine));
    audit::after_healing(world).await?;
    Ok(true)
}

/// Nothing can bring back what only this node had. Without an answer, that may be so.
async fn has_only_copy(world: &World, machine: usize) -> bool {
    let Ok(known) = world.client().metadata().await else { return true };
    known.partitions.iter().any(|partition| partition.replicas == [machine as i32])
}

async fn produce_on(world: &World, machines: &[usize]) {
    let bootstrap: Vec<String> = machines.iter().copied().map(address).collect();
    for _ in 0..4 {
        sleep(millis(500, 1500)).await;
        world.traffic.produce(&bootstrap);
    }
    sleep(millis(0, 1000)).await;
}
