//! Tests damage to the real files of nodes with journals, as a kill or a power cut has left them.
//!
//! The nodes first run on simulated disks, because a test cannot cut the power of a real one.

#![allow(
    clippy::disallowed_methods,
    clippy::disallowed_types,
    reason = "the tests damage and copy real files"
)]

use std::path::Path;
use std::sync::Arc;

use futures_util::future::try_join_all;
use stonelog::disk::sim::{Loss, SimDisk};

use super::directory::{log_repair, store};
use crate::files::tree::files_in;
use crate::tests::cluster::{Cluster, contents, stop_all, until};
use crate::tests::sized;
use crate::{Health, Node};

fn record(number: u64) -> Vec<u8> {
    format!("{number:-<100}").into_bytes()
}

/// Returns the disks after a kill while node 1 uses its journal, and the number of records.
async fn killed(cluster: &Cluster) -> ([SimDisk; 3], u64) {
    let disks = [1, 2, 3].map(SimDisk::new);
    let start =
        |id: usize| Node::start(cluster.config(id).journal(true).disk(Arc::new(disks[id - 1].clone())));
    let nodes = try_join_all((1..=3).map(start)).await.unwrap();
    let orders = nodes[0].log("orders").await.unwrap();
    let link = cluster.directory(1).join("logs/orders/JOURNAL");
    let mut count = 0;
    let mut shared = 0;
    while shared < 20 {
        count = orders.append(record(count)).await.unwrap() + 1;
        shared += u64::from(disks[0].read_file(&link).is_some());
    }
    for node in &nodes {
        node.log("orders").await.unwrap().wait_for(count).await.unwrap();
    }
    let killed = disks.each_ref().map(SimDisk::fork);
    stop_all(nodes).await;
    (killed, count)
}

fn write_real_files(killed: &SimDisk, loss: Loss, directory: &Path) {
    let disk = killed.fork();
    disk.power_loss(loss);
    std::fs::remove_dir_all(directory).unwrap();
    for file in files_in(&disk, directory).unwrap() {
        std::fs::create_dir_all(file.parent().unwrap()).unwrap();
        std::fs::write(&file, disk.read_file(&file).unwrap()).unwrap();
    }
}

const DAMAGES: [fn(&Path) -> std::io::Result<()>; 6] = [
    |node| std::fs::remove_dir_all(node.join("journal")),
    |node| std::fs::remove_file(node.join("journal/MANIFEST")),
    |node| std::fs::remove_file(node.join("logs/orders/MANIFEST")),
    |node| std::fs::remove_file(store(node)),
    |node| std::fs::File::options().write(true).open(store(node))?.set_len(1100),
    |node| std::fs::remove_dir_all(node.join("logs/orders")),
];

#[tokio::test]
async fn the_files_of_a_crashed_node_heal_and_pass_the_check() {
    let cluster = Cluster::new(3);
    let (disks, count) = killed(&cluster).await;
    let expected: Vec<Vec<u8>> = (0..count).map(record).collect();
    let cases = DAMAGES.into_iter().flat_map(|damage| [(damage, Loss::LoseAll), (damage, Loss::KeepAll)]);
    for (damage, loss) in cases.take(sized(1, usize::MAX)) {
        (1..).zip(&disks).for_each(|(id, disk)| write_real_files(disk, loss, cluster.directory(id)));
        damage(cluster.directory(1)).unwrap();

        let nodes =
            try_join_all((1..=3).map(|id| Node::start(cluster.config(id).journal(true)))).await.unwrap();
        let is_whole = |log: &crate::LogStatus| log.health == Health::Intact && log.next_offset == count;
        until(async || nodes[0].status().logs.iter().any(is_whole)).await;
        assert_eq!(contents(&nodes[0].log("orders").await.unwrap(), count).await, expected);
        until(async || nodes[0].status().logs.iter().any(is_whole)).await;
        stop_all(nodes).await;
        let (code, output) = log_repair(&["check"], cluster.directory(1));
        assert_eq!(code, 0, "{output}");
    }
}
