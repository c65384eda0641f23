//! The promises of a queue: see docs/library/QUEUE-GUARANTEES.md.
//!
//! `worlds` runs random calls against `model`, with crashes at every write. `progress` searches for a queue that
//! cannot drain, and `fairness` for a job that bad ones hold up. The other modules tell one story each.

mod calls;
mod copies;
mod damage;
mod fairness;
mod holds;
mod identity;
mod ids;
mod intervals;
mod keys;
mod limit;
mod losses;
mod model;
mod priorities;
mod processes;
mod progress;
mod refusals;
mod reminders;
mod repairs;
mod restores;
mod space;
mod tasks;
mod tracked;
mod turns;
mod workers;
mod worlds;

use std::sync::Arc;
use std::time::Duration;

use stonelog::disk::Disk;
use stonelog::disk::sim::SimDisk;
use stonelog::internals::SimInternals;
use stonelog::{AutoRepair, Job, PushOptions, Queue, QueueOptions, WhenFull};
use testkit::DIRECTORY;

pub const MIB: u64 = 1 << 20;
const HOUR: Duration = Duration::from_secs(3600);
pub const DAY: Duration = Duration::from_secs(24 * 3600);

pub fn keyed(key: impl AsRef<[u8]>) -> PushOptions {
    PushOptions::new().key(key.as_ref())
}

pub fn delayed(delay: Duration) -> PushOptions {
    PushOptions::new().delay(delay)
}

pub fn with_priority(priority: i8) -> PushOptions {
    PushOptions::new().priority(priority)
}

/// Pushes an empty job. Returns the id, and whether it is new.
#[track_caller]
pub fn push_key(queue: &Queue, key: impl AsRef<[u8]>) -> (u64, bool) {
    let pushed = queue.push_with("", &keyed(key)).unwrap();
    (pushed.id, pushed.is_new)
}

fn manifest_version(disk: &SimDisk) -> u8 {
    disk.read_file("/log/MANIFEST").unwrap()[8]
}

fn pass(disk: &SimDisk, time: Duration) {
    disk.set_now_millis(disk.now_millis() + time.as_millis() as u64);
}

/// A disk whose clock stands still.
fn disk(seed: u64) -> SimDisk {
    let disk = SimDisk::new(seed);
    disk.set_tick_millis(0);
    disk
}

fn options(disk: &SimDisk) -> QueueOptions {
    QueueOptions::new().disk(Arc::new(disk.clone()))
}

fn open(disk: &SimDisk) -> Queue {
    options(disk).open(DIRECTORY).unwrap()
}

/// Opens a queue as an unattended device does.
fn open_accepting_loss(options: QueueOptions) -> Queue {
    options.auto_repair(AutoRepair::AcceptLoss).open(DIRECTORY).unwrap()
}

/// The options of the smallest queue, whose segments have 32 KiB.
fn small(disk: &SimDisk, when_full: WhenFull) -> QueueOptions {
    options(disk).max_bytes(MIB, when_full)
}

/// The bytes of the job with this id.
fn content(id: u64, length: usize) -> Vec<u8> {
    let mut bytes = format!("<{id}>").repeat(length / 3 + 1).into_bytes();
    bytes.truncate(length);
    bytes
}

#[track_caller]
pub fn take(queue: &Queue) -> Job {
    queue.take(Duration::ZERO).unwrap().expect("a job is ready")
}

/// Acknowledges all jobs that are ready, and returns their ids.
fn drain(queue: &Queue) -> Vec<u64> {
    let mut ids = Vec::new();
    while let Some(job) = queue.take(Duration::ZERO).unwrap() {
        assert!(*job == content(job.id(), job.len()), "{job:?} has other bytes");
        ids.push(job.id());
        job.ack().unwrap();
    }
    ids
}

/// Only this error tells the next id without a push, for which a full queue has no room.
fn next_id(queue: &Queue) -> u64 {
    let text = queue.cancel([u64::MAX]).unwrap_err().to_string();
    let (_, rest) = text.split_once("gets the id ").unwrap();
    rest.split('.').next().unwrap().parse().unwrap()
}

fn failed_ids(queue: &Queue) -> Vec<u64> {
    queue.failed().map(|job| job.unwrap().id).collect()
}
