//! Tests the repair of a node. This file has the nodes that the tests damage.

mod chaos;
mod compacted;
mod crashes;
mod journal;
mod losses;
mod terms;

use std::collections::BTreeMap;
use std::ops::Range;
use std::path::{Path, PathBuf};
use std::sync::Arc;

use stonelog::disk::{Disk, SimDisk};

use super::cluster::{PATIENCE, until};
use crate::files::tree::files_in;
use crate::offline::{self, RepairOptions, RepairReport};
use crate::{Change, Config, Error, Messages, Node, ReplicatedLog, Retention};

const BATCH: u64 = 10;
const RECORDS: u64 = 200;

fn disk(sim: &SimDisk) -> Arc<dyn Disk> {
    Arc::new(sim.clone())
}

fn config(sim: &SimDisk) -> Config {
    Config::new("/node").timeout(PATIENCE).segment_bytes(4096).reserve_bytes(0).disk(disk(sim))
}

fn record(offset: u64) -> Vec<u8> {
    format!("record {offset:06} {:60}", "").into_bytes()
}

/// A batch of the producer 7, which numbers its records like the log.
fn batch(first: u64) -> Messages {
    let mut messages = Messages::default();
    (first..first + BATCH).for_each(|offset| messages.push(None, None, Some(&record(offset)), &[]));
    messages.numbered(7, 0, first as u32)
}

async fn orders(node: &Node) -> ReplicatedLog {
    let log = node.log("orders").await.unwrap();
    log.latest().await.unwrap();
    until(async || log.leader().is_some()).await;
    log
}

/// A node with 200 records, from `front` on. After each batch, the value `count` has changed. Returns
/// the disk after a kill, and after a shutdown.
async fn filled(front: u64) -> [SimDisk; 2] {
    let sim = SimDisk::new(1);
    let node = Node::start(config(&sim)).await.unwrap();
    let log = orders(&node).await;
    log.set_retention(Some(Retention::new().max_records(1 << 40))).await.unwrap();
    for first in (0..RECORDS).step_by(BATCH as usize) {
        let count = |count: u64| (count > 0).then(|| format!("count {count:06}").into_bytes());
        let change = Change::default().only_if("count", count(first)).set("count", count(first + BATCH));
        assert!(log.change(change).await.unwrap());
        log.send(batch(first)).await.unwrap();
        if first == front && front > 0 {
            log.truncate_front(front).await.unwrap();
            let is_purged = || node.host.logs.groups().iter().any(|group| group.store.indexes().start > 0);
            until(async || is_purged()).await;
        }
    }
    let killed = sim.fork();
    killed.process_crash();
    node.shutdown().await.unwrap();
    [killed, sim]
}

/// All files of the node, except the locks.
fn files(sim: &SimDisk) -> BTreeMap<PathBuf, Vec<u8>> {
    let paths = files_in(sim, Path::new("/node")).unwrap().into_iter().filter(|path| !path.ends_with("LOCK"));
    paths.map(|path| (path.clone(), sim.read_file(path).unwrap())).collect()
}

/// The store that has `bytes` first, and their position.
fn find(sim: &SimDisk, bytes: &[u8]) -> Option<(PathBuf, usize)> {
    let stores =
        files(sim).into_iter().filter(|(path, _)| path.extension().is_some_and(|end| end == "store"));
    let mut found =
        stores.map(|(path, all)| Some((path, all.windows(bytes.len()).position(|it| it == bytes)?)));
    found.find_map(|found| found)
}

/// Damages the entry that has `bytes`, beyond what a checksum can correct.
fn spoil(sim: &SimDisk, bytes: &[u8]) {
    let (path, position) = find(sim, bytes).unwrap();
    sim.overwrite(path, position as u64, b"######").unwrap();
}

fn plan() -> RepairOptions {
    RepairOptions::new("/node")
}

fn accept() -> RepairOptions {
    RepairOptions { apply: true, accept_loss: true, ..plan() }
}

fn repair(sim: &SimDisk, options: &RepairOptions) -> RepairReport {
    offline::repair(&disk(sim), options).unwrap()
}

/// Reads `offsets` with a follower, checks each record, and returns the ranges that are lost.
async fn gaps(log: &ReplicatedLog, offsets: Range<u64>) -> Vec<(u64, u64)> {
    let (mut follower, mut next, mut gaps) = (log.follow(offsets.start), offsets.start, Vec::new());
    while next < offsets.end {
        match follower.next().await {
            Ok(read) => {
                assert_eq!((read.offset, read.bytes.to_vec()), (next, record(next)));
                next += 1;
            }
            Err(Error::Lost { offsets }) => {
                assert_eq!(offsets.start, next);
                gaps.push((next, offsets.end));
                next = offsets.end;
                follower.seek(next);
            }
            Err(error) => panic!("at offset {next}: {error}"),
        }
    }
    gaps
}
