//! Tests the repair of a node. This file has the nodes that the tests damage.
//!
//! No intact entry may be lost and no offset reused, even with a power cut at each step of the
//! repair. The tests of damage run with and without a journal.

/// Runs each of these tests once more, on nodes with a journal. That is the default of `stonelogd`.
macro_rules! also_with_journal {
    ($($test:ident,)*) => {
        mod with_journal {
            $(#[test]
            fn $test() {
                super::HAS_JOURNAL.set(true);
                super::$test();
            })*
        }
    };
}

mod chaos;
mod compacted;
mod crashes;
mod ends;
mod journal;
mod losses;
mod orders;
mod terms;

use std::cell::Cell;
use std::collections::BTreeMap;
use std::ops::Range;
use std::path::{Path, PathBuf};
use std::sync::Arc;

use stonelog::disk::{Disk, SimDisk};
use stonelog::internals::JournalInternals;

use super::cluster::{PATIENCE, until};
use crate::files::tree::files_in;
use crate::offline::tool::{Plain, verify_with};
use crate::offline::{self, RepairOptions, RepairReport};
use crate::{Change, Config, Error, Messages, Node, ReplicatedLog, Retention};

const BATCH: u64 = 10;
const RECORDS: u64 = 200;
/// A second log, which only a node with a journal has.
const NEIGHBOUR: &str = "neighbour";

thread_local! {
    static HAS_JOURNAL: Cell<bool> = const { Cell::new(false) };
}

fn disk(sim: &SimDisk) -> Arc<dyn Disk> {
    Arc::new(sim.clone())
}

fn config(sim: &SimDisk) -> Config {
    let config = Config::new("/node").timeout(PATIENCE).segment_bytes(4096).reserve_bytes(0);
    config.journal(HAS_JOURNAL.get()).disk(disk(sim))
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

/// The node itself does that only within a second.
fn allow_journal(node: &Node) {
    if let Some(journal) = node.host.shared.config.journal.get() {
        journal.allow(true);
    }
}

async fn orders(node: &Node) -> ReplicatedLog {
    let log = node.log("orders").await.unwrap();
    log.latest().await.unwrap();
    until(async || log.leader().is_some()).await;
    allow_journal(node);
    log
}

/// Returns the disk after a kill, and after a shutdown. `last` is a part of the last entry of `orders`.
///
/// A journal sums its logs up when their writes stop. On this disk, only other writes let that time pass.
async fn killed_and_stopped(sim: SimDisk, node: Node, last: &[u8]) -> [SimDisk; 2] {
    let newest = |bytes| places(&sim, "/node/journal", bytes).pop();
    while newest(last) > newest(b"logs/orders") {
        node.log(NEIGHBOUR).await.unwrap().append("later").await.unwrap();
    }
    let killed = sim.fork();
    killed.process_crash();
    node.shutdown().await.unwrap();
    [killed, sim]
}

/// A node with 200 records, from `front` on. After each batch, the value `count` has changed. Returns
/// the disk after a kill, and after a shutdown. At the kill, a journal has the last two batches or more.
async fn filled(front: u64) -> [SimDisk; 2] {
    for seed in 1..100 {
        let disks = fill(SimDisk::new(seed), front).await;
        if has(&disks[0], "/node/journal", &record(RECORDS - 2 * BATCH)) == HAS_JOURNAL.get() {
            return disks;
        }
    }
    panic!("a checkpoint has always emptied the journal");
}

async fn fill(sim: SimDisk, front: u64) -> [SimDisk; 2] {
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
    killed_and_stopped(sim, node, &record(RECORDS - 1)).await
}

/// All files of the node, except the locks.
fn files(sim: &SimDisk) -> BTreeMap<PathBuf, Vec<u8>> {
    let paths = files_in(sim, Path::new("/node")).unwrap().into_iter().filter(|path| !path.ends_with("LOCK"));
    paths.map(|path| (path.clone(), sim.read_file(path).unwrap())).collect()
}

fn positions_in<'a>(all: &'a [u8], bytes: &'a [u8]) -> impl Iterator<Item = usize> {
    (0..all.len()).filter(move |at| all[*at] == bytes[0] && all[*at..].starts_with(bytes))
}

/// Where the stores below `directory` have `bytes`, in order.
fn places(sim: &SimDisk, directory: &str, bytes: &[u8]) -> Vec<(PathBuf, usize)> {
    let mut stores = files_in(sim, Path::new(directory)).unwrap();
    stores.retain(|path| path.extension().is_some_and(|end| end == "store"));
    stores.sort();
    let mut places = Vec::new();
    for path in stores {
        let all = sim.read_file(&path).unwrap();
        places.extend(positions_in(&all, bytes).map(|position| (path.clone(), position)));
    }
    places
}

fn has(sim: &SimDisk, directory: &str, bytes: &[u8]) -> bool {
    !places(sim, directory, bytes).is_empty()
}

/// The store of a log that has `bytes` first, and their position.
fn find(sim: &SimDisk, bytes: &[u8]) -> Option<(PathBuf, usize)> {
    places(sim, "/node/logs", bytes).into_iter().next()
}

/// Damages the entry that has `bytes`, beyond what a checksum can correct. Also damages its copy in a
/// journal, which would bring it back.
fn spoil(sim: &SimDisk, bytes: &[u8]) {
    let copy = places(sim, "/node/journal", bytes).into_iter().next();
    for (path, position) in copy.into_iter().chain([find(sim, bytes).unwrap()]) {
        sim.overwrite(path, position as u64, b"######").unwrap();
    }
}

/// Cuts each store that has this record, also that of a journal.
fn cut_at(sim: &SimDisk, offset: u64) {
    for (path, position) in places(sim, "/node", &record(offset)) {
        sim.truncate(path, position as u64).unwrap();
    }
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

fn verify(sim: &SimDisk, backup: &str) -> Result<(), String> {
    verify_with(&disk(sim), &[backup.into()], &Plain, &|_| Ok(())).map_err(|error| error.to_string())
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
