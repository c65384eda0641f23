//! The golden queues in `tests/queues` must open with all their jobs in every later release. Both were killed.
//! `first` has each kind of record of MANIFEST version 1, and `shared` those of version 4.
//!
//! Never change their files. `STONELOG_BLESS=logs` writes them only if a folder is missing.

use std::collections::BTreeSet;
use std::fs;
use std::path::Path;
use std::sync::Arc;
use std::time::Duration;

use stonelog::disk::Disk;
use stonelog::disk::sim::SimDisk;
use stonelog::{Error, JobState, Queue, QueueOptions, WhenFull};
use testkit::common::{self, DIRECTORY, files, killed, path};

const GOLDEN: &str = concat!(env!("CARGO_MANIFEST_DIR"), "/queues");
const HOUR: Duration = Duration::from_secs(3600);

fn open(disk: &SimDisk) -> Queue {
    disk.set_tick_millis(0);
    let options = QueueOptions::new().disk(Arc::new(disk.clone())).max_attempts(2);
    options.max_bytes(1 << 20, WhenFull::DropOldest).open(DIRECTORY).unwrap()
}

fn make_first() -> SimDisk {
    let disk = SimDisk::new(1);
    let queue = open(&disk);
    let take = || queue.take(Duration::ZERO).unwrap();
    (0..30).for_each(|_| assert!(queue.push([0; 20_000]).is_ok()));
    std::iter::from_fn(take).for_each(|job| job.ack().unwrap());
    queue.push_batch(["failed", "delayed", "running"]).unwrap();
    (0..2).for_each(|_| drop(take()));
    take().unwrap().retry_after(HOUR).unwrap();
    let _running = take();
    for _ in 0..20 {
        queue.push([0; 5000]).unwrap();
        take().unwrap().ack().unwrap();
    }
    queue.push_batch(["waiting", ""]).unwrap();
    killed(&disk)
}

/// Returns the queue, and the kinds of its records.
fn load(name: &str, make: fn() -> SimDisk) -> (SimDisk, BTreeSet<u8>) {
    let folder = Path::new(GOLDEN).join(name);
    if std::env::var("STONELOG_BLESS").is_ok_and(|what| what == "logs") && !folder.exists() {
        let mut files = files(&make());
        files.retain(|name, _| !["MANIFEST.next", "LOCK"].contains(&name.as_str()));
        fs::create_dir_all(&folder).unwrap();
        files.into_iter().for_each(|(name, bytes)| fs::write(folder.join(name), bytes).unwrap());
    }
    let disk = SimDisk::new(1);
    disk.create_dir(Path::new(DIRECTORY)).unwrap();
    for entry in fs::read_dir(folder).unwrap().map(Result::unwrap) {
        disk.write_file(path(entry.file_name().to_str().unwrap()), fs::read(entry.path()).unwrap()).unwrap();
    }
    let log = common::options(&disk).open_read_only(DIRECTORY).unwrap();
    let kinds = log.records(..).map(|record| record.unwrap()[2]).collect();
    (disk, kinds)
}

#[test]
fn the_golden_queue_has_its_jobs_and_its_counts() {
    let (disk, kinds) = load("first", make_first);
    assert_eq!(kinds, BTreeSet::from([1, 2, 3, 4, 5]));
    let queue = open(&disk);
    let stats = queue.stats().unwrap();
    assert_eq!([stats.waiting, stats.delayed, stats.failed, stats.dropped, stats.lost], [4, 1, 1, 9, 0]);
    let failed: Vec<_> =
        queue.failed().map(Result::unwrap).map(|job| (job.id, job.attempts, job.bytes)).collect();
    assert_eq!(failed, [(30, 2, b"failed".to_vec())]);
    disk.set_now_millis(disk.now_millis() + HOUR.as_millis() as u64);
    for expected in [(31, 2, "delayed"), (32, 2, "running"), (53, 1, "waiting"), (54, 1, "")] {
        let job = queue.take(Duration::ZERO).unwrap().unwrap();
        assert_eq!((job.id(), job.attempts(), std::str::from_utf8(&job).unwrap()), expected);
        job.ack().unwrap();
    }
    assert_eq!(queue.push("next").unwrap(), 55);
}

fn shared(disk: &SimDisk) -> QueueOptions {
    disk.set_tick_millis(0);
    QueueOptions::new().disk(Arc::new(disk.clone())).shared(true)
}

fn make_shared() -> SimDisk {
    let disk = SimDisk::new(1);
    let options =
        shared(&disk).max_bytes(1 << 20, WhenFull::Refuse).backoff(HOUR, HOUR).time_limit(HOUR / 60);
    let queue = options.open(DIRECTORY).unwrap();
    let take = |queue: &Queue| queue.take(Duration::ZERO).unwrap().unwrap();
    queue.push_batch(["set aside", "late", "crashed", "failed", "borrowed"]).unwrap();
    take(&queue).set_aside("in the listing").unwrap();
    let _late = take(&queue);
    disk.set_now_millis(disk.now_millis() + 60_000);
    let _crashed = take(&queue);
    queue.close().unwrap();

    let queue = shared(&disk).open(DIRECTORY).unwrap();
    take(&queue).fail("after the listing").unwrap();
    let _borrowed = queue.borrow_batch(1, 100, Duration::ZERO).unwrap();
    queue.push_delayed("delayed", HOUR).unwrap();
    killed(&disk)
}

#[test]
fn the_golden_shared_queue_has_its_reasons_and_its_settings() {
    let (disk, kinds) = load("shared", make_shared);
    assert_eq!(kinds, BTreeSet::from([1, 3, 5, 8, 9]));
    let queue = shared(&disk).open(DIRECTORY).unwrap();
    let jobs: Vec<_> = queue.jobs(None).map(Result::unwrap).collect();
    let expected = [
        ("set aside", JobState::Failed, 1, "in the listing"),
        ("late", JobState::Delayed, 1, "time limit"),
        ("crashed", JobState::Delayed, 1, "crashed"),
        ("failed", JobState::Delayed, 1, "after the listing"),
        ("borrowed", JobState::Waiting, 0, "none"),
        ("delayed", JobState::Delayed, 0, "none"),
    ];
    assert_eq!(jobs.len(), expected.len());
    for (job, (bytes, state, attempts, reason)) in jobs.iter().zip(expected) {
        assert_eq!((&job.bytes[..], job.state, job.attempts), (bytes.as_bytes(), state, attempts));
        assert!(job.reason.as_deref().unwrap_or("none").contains(reason), "{job:?}");
    }
    assert!(matches!(queue.push([0; 70_000]), Err(Error::TooLarge { limit: 65_536, .. })));
    let _late = queue.take(Duration::ZERO).unwrap();
    disk.set_now_millis(disk.now_millis() + 60_000);
    assert_eq!(queue.stats().unwrap().delayed, 5);
}
