//! Nodes whose newest records are only in their journal when the power fails.
//!
//! `orders` damages each file and block, and tries the operator's steps in each order. `cases` has scripts.
//!
//! Invariant: damage meets the files as the crash has left them. Nothing replays the journal first.

mod cases;
mod orders;

use std::path::Path;

use stonelog::disk::sim::{Loss, SimDisk};
use tokio::time::sleep;

use super::clients::admin::Cleanup;
use super::clients::connection::Partition;
use super::clients::producer::Producer;
use super::disks::{JOURNAL, files, intact};
use super::world::{World, seconds};

const PARTITIONS: usize = 4;
/// The size of a value. A few of them fill a segment of the journal.
const VALUE_BYTES: usize = 300;

/// Creates the topic `a` on all nodes.
async fn create(world: &World) -> Vec<Partition> {
    // A node allows its journal within a second.
    sleep(seconds(2)).await;
    let mut client = world.client();
    world.model.borrow_mut().allow("a", Cleanup::default());
    client.metadata().await.unwrap();
    client.create("a", (PARTITIONS as i32, -1), Vec::new(), Cleanup::default()).await.unwrap();
    sleep(seconds(3)).await;
    client.metadata().await.unwrap().partitions
}

fn remove_journal(disk: &SimDisk) {
    files(disk, Path::new(JOURNAL)).iter().for_each(|file| disk.remove_file(file).unwrap());
}

/// The number of records that only the journal would have after a power cut.
fn only_in_journal(disk: &SimDisk) -> usize {
    let disk = disk.fork();
    disk.power_loss(Loss::LoseAll);
    let all = intact(&disk, "/data").len();
    remove_journal(&disk);
    all - intact(&disk, "/data").len()
}

async fn kill_while_busy(world: &mut World, partitions: &[Partition]) {
    fill_journal(world, partitions).await;
    world.crash(1, false);
}

/// Writes until node 1 needs its journal for several records of each partition.
async fn fill_journal(world: &World, partitions: &[Partition]) {
    let mut producer = Producer::new('j', world.client(), world.model.clone());
    for key in 0..200 {
        for partition in partitions {
            producer.send(partition, &[(key, Some(VALUE_BYTES))]).await.unwrap();
        }
        if key >= 4 && only_in_journal(&world.disk(1)) >= 3 * partitions.len() {
            return;
        }
    }
    panic!("the partitions share no commits");
}
