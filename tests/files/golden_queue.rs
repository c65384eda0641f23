//! The golden queue in `tests/queues/first` must open with all its jobs in every later release. It was killed,
//! and has each kind of record.
//!
//! Never change its files. `STONELOG_BLESS=logs` writes them only if the folder is missing.

use std::collections::BTreeSet;
use std::fs;
use std::path::Path;
use std::sync::Arc;
use std::time::Duration;

use stonelog::disk::Disk;
use stonelog::disk::sim::SimDisk;
use stonelog::{Queue, QueueOptions, WhenFull};
use testkit::common::{self, DIRECTORY, files, killed, path};

const GOLDEN: &str = concat!(env!("CARGO_MANIFEST_DIR"), "/queues/first");
const HOUR: Duration = Duration::from_secs(3600);

fn open(disk: &SimDisk) -> Queue {
    disk.set_tick_millis(0);
    let options = QueueOptions::new().disk(Arc::new(disk.clone())).max_attempts(2);
    options.max_bytes(1 << 20, WhenFull::DropOldest).open(DIRECTORY).unwrap()
}

fn bless() {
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
    fs::create_dir_all(GOLDEN).unwrap();
    for (name, bytes) in files(&killed(&disk))
        .into_iter()
        .filter(|(name, _)| !["MANIFEST.next", "LOCK"].contains(&name.as_str()))
    {
        fs::write(Path::new(GOLDEN).join(name), bytes).unwrap();
    }
}

#[test]
fn the_golden_queue_has_its_jobs_and_its_counts() {
    if std::env::var("STONELOG_BLESS").is_ok_and(|what| what == "logs") && !Path::new(GOLDEN).exists() {
        bless();
    }
    let disk = SimDisk::new(1);
    disk.create_dir(Path::new(DIRECTORY)).unwrap();
    for entry in fs::read_dir(GOLDEN).unwrap().map(Result::unwrap) {
        disk.write_file(path(entry.file_name().to_str().unwrap()), fs::read(entry.path()).unwrap()).unwrap();
    }
    let log = common::options(&disk).open_read_only(DIRECTORY).unwrap();
    let kinds: BTreeSet<u8> = log.records(..).map(|record| record.unwrap()[2]).collect();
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
