//! The nodes and backups of every release are healthy, start, and have their records.
//!
//! In each golden cluster, node 3 was stopped, and the others were killed.

use std::ffi::OsStr;
use std::ops::Range;
use std::path::Path;
use std::sync::Arc;
use std::time::Duration;

use stonelog::disk::{Disk, OsDisk};
use stonelog_cluster::{Config, Health, Node, Retention, offline};

use crate::data::{record, reserve, since, unpack};

const PEERS: [&str; 3] = ["127.0.0.1:19101", "127.0.0.1:19102", "127.0.0.1:19103"];

fn disk() -> Arc<dyn Disk> {
    Arc::new(OsDisk)
}

fn config(directory: &Path, id: usize) -> Config {
    let config = Config::new(directory).id(id as u64).listen(PEERS[id - 1]);
    config.segment_bytes(4096).timeout(Duration::from_secs(120))
}

/// Checks every log of a directory, and compares the last records of one.
fn is_healthy(directory: &Path, log: &str, expected: impl DoubleEndedIterator<Item = String>) {
    for entry in std::fs::read_dir(directory.join("logs")).unwrap() {
        let path = entry.unwrap().path();
        let arguments = [OsStr::new("log-repair"), OsStr::new("check"), path.as_os_str()].map(Into::into);
        let streams = log_repair::Streams::to(std::io::sink(), std::io::stderr());
        assert_eq!(log_repair::run(arguments.to_vec(), streams), 0, "{}", path.display());
    }
    assert!(offline::positions(&disk(), directory).unwrap().iter().any(|position| position.log == log));
    let mut dumped: Vec<_> = offline::dump(disk(), directory, log).unwrap().map(Result::unwrap).collect();
    for record in expected.rev() {
        assert_eq!(dumped.pop().unwrap().record.bytes, record, "{}", directory.display());
    }
}

/// Returns the directory to which the backup in `from` was restored.
fn restored(from: &Path) -> tempfile::TempDir {
    let to = tempfile::tempdir().unwrap();
    offline::restore(&disk(), from, to.path(), None).unwrap();
    to
}

async fn has(node: &Node, release: &str, offsets: Range<u64>) {
    let orders = node.existing_log("orders").await.unwrap();
    assert_eq!(orders.latest().await.unwrap(), offsets, "{release}");
    for offset in offsets {
        assert_eq!(orders.read(offset).await.unwrap().bytes, record(offset));
    }
    assert_eq!(orders.consumer("billing").position().await.unwrap(), Some(100));
    assert_eq!(node.logs().await.unwrap(), ["empty", "orders"]);
    if since("f9fe43e2").contains(&release) {
        assert_eq!(orders.value("owner").unwrap().unwrap(), b"anna");
        assert_eq!(orders.retention().await.unwrap(), Some(Retention::new().max_records(1000)));
    }
    let status = node.status().logs.into_iter().find(|log| log.name == "orders").unwrap();
    assert_eq!((status.health, status.healed), (Health::Intact, 0), "{release}");
}

async fn grow(node: &Node, first: u64) {
    let orders = node.existing_log("orders").await.unwrap();
    orders.append_at(first, (first..first + 60).map(record)).await.unwrap();
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn every_cluster_starts_with_its_records_and_takes_new_ones() {
    let _addresses = reserve(PEERS[0]);
    for release in since("fb34738d") {
        let home = unpack(release, "cluster");
        let directory = |id: usize| home.path().join(format!("node-{id}"));
        (1..=3).for_each(|id| is_healthy(&directory(id), "orders", (30..120).map(record)));
        for end in [120, 180] {
            let start = |id| Node::start(config(&directory(id), id).peers(PEERS));
            let nodes: [Node; 3] = tokio::try_join!(start(1), start(2), start(3)).unwrap().into();
            has(&nodes[0], release, 30..end).await;
            grow(&nodes[1], end).await;
            for node in &nodes {
                has(node, release, 30..end + 60).await;
            }
            for node in nodes {
                node.shutdown().await.unwrap();
            }
        }
        (1..=3).for_each(|id| is_healthy(&directory(id), "orders", (30..240).map(record)));
        offline::backup(&disk(), directory(1), home.path().join("backup")).unwrap();
        is_healthy(restored(&home.path().join("backup")).path(), "orders", (30..240).map(record));
    }
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn every_backup_begins_a_new_cluster() {
    let _addresses = reserve(PEERS[0]);
    for release in since("fb34738d") {
        let home = unpack(release, "cluster");
        let new = restored(&home.path().join("backup"));
        is_healthy(new.path(), "orders", (30..120).map(record));
        offline::start_alone(&disk(), new.path()).unwrap();
        let node = Node::start(config(new.path(), 1)).await.unwrap();
        grow(&node, 120).await;
        has(&node, release, 30..180).await;
        node.shutdown().await.unwrap();
    }
}

#[test]
fn the_tools_read_and_copy_the_directories_of_every_server() {
    for release in since("f9fe43e2") {
        let home = unpack(release, "server");
        for id in 1..=3 {
            let [node, backup] = ["node", "backup"].map(|name| home.path().join(format!("{name}-{id}")));
            is_healthy(&node, "orders-0", (10..40).map(record));
            offline::backup(&disk(), &node, &backup).unwrap();
            is_healthy(restored(&backup).path(), "orders-0", (10..40).map(record));
        }
    }
}
