//! The golden queues in `tests/queues` must open with all their jobs in every later release. All were killed.
//! `first` has each kind of record of MANIFEST version 1, `shared` those of version 4, and `tracked` of 5.
//!
//! Never change their files. `STONELOG_BLESS=logs` writes them only if a folder is missing.

use std::collections::BTreeSet;
use std::fs;
use std::path::Path;
use std::sync::Arc;
use std::time::Duration;

use stonelog::disk::Disk;
use stonelog::disk::sim::SimDisk;
use stonelog::internals::SimInternals;
use stonelog::{Error, JobState, PushOptions, Queue, QueueOptions, WhenFull};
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
    queue.push_with("delayed", &PushOptions::new().delay(HOUR)).unwrap();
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

const REMINDERS: u64 = 200;

fn reminder(id: u64) -> PushOptions {
    PushOptions::new().key(format!("reminder {id}")).priority(id as i8).delay(HOUR * 24 * 90)
}

fn make_tracked() -> SimDisk {
    let disk = SimDisk::new(1);
    let options = shared(&disk).max_bytes(1 << 20, WhenFull::Refuse).max_tracked_jobs(300);
    let queue = options.open(DIRECTORY).unwrap();
    (0..REMINDERS).for_each(|id| assert!(queue.push_with(id.to_string(), &reminder(id)).unwrap().is_new));
    let report = PushOptions::new().key("report");
    for job in ["has lost its key", "failed"] {
        queue.push_with(job, &report).unwrap();
        queue.take(Duration::ZERO).unwrap().unwrap().set_aside("in a part").unwrap();
    }
    queue.push_with("has the key", &report).unwrap();
    queue.retry_failed([REMINDERS]).unwrap();
    for _ in 0..40 {
        queue.cancel([queue.push([0; 5000]).unwrap()]).unwrap();
    }
    queue.push("plain").unwrap();
    queue.close().unwrap();

    let queue = shared(&disk).open(DIRECTORY).unwrap();
    queue.push_with("urgent", &PushOptions::new().priority(1)).unwrap();
    queue.run_now([128]).unwrap();
    queue.push_with("finds its key", &report).unwrap();
    killed(&disk)
}

#[test]
fn the_golden_tracked_queue_has_its_priorities_its_keys_and_its_limit() {
    let (disk, kinds) = load("tracked", make_tracked);
    assert_eq!(kinds, BTreeSet::from([1, 3, 4, 5, 8, 9, 10, 11, 12]));
    let queue = shared(&disk).open(DIRECTORY).unwrap();
    for id in 0..REMINDERS {
        let job = queue.job(id).unwrap().unwrap();
        assert_eq!((job.priority, job.bytes), (id as i8, id.to_string().into_bytes()));
        assert_eq!(job.due_at, (id != 128).then(|| job.pushed_at + HOUR * 24 * 90));
        assert_eq!(queue.push_with("", &reminder(id)).unwrap().id, id);
    }
    assert_eq!(queue.job(REMINDERS).unwrap().unwrap().key, None);
    assert_eq!(queue.job(REMINDERS + 1).unwrap().unwrap().reason.unwrap(), "in a part");
    assert_eq!(queue.push_with("", &PushOptions::new().key("report")).unwrap().id, REMINDERS + 2);
    let refused = queue.push_batch_with([""; 100], &PushOptions::new().priority(1));
    assert!(matches!(refused, Err(Error::QueueFull { .. })));
    let jobs = queue.take_batch(10, 1000, Duration::ZERO).unwrap();
    let texts = Vec::from_iter(jobs.iter().map(|job| std::str::from_utf8(job).unwrap()));
    assert_eq!(texts, ["urgent", "has lost its key", "has the key", "plain", "128"]);
}
