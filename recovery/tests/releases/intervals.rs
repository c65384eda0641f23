//! What a release has written without a sync survives its kill. A queue on a small disk stays small.
//!
//! `tests/releases/write_intervals.rs` writes the data.

use std::fs;
use std::path::Path;
use std::process::Command;
use std::sync::Arc;
use std::time::Duration;

use stonelog::disk::Disk;
use stonelog::{Durability, JobState, Log, Options, PushOptions, Queue, QueueOptions};

use crate::data::{record, since, unpack};
use crate::queues::load;

const HOUR: Duration = Duration::from_secs(3600);
const QUEUES: [&str; 3] = ["closed", "killed", "killed-shared"];
/// The size that a queue chooses on a disk of 2 MiB.
const SMALL_SEGMENT: u64 = 64 << 10;

fn each_release(directory: &str) -> impl Iterator<Item = tempfile::TempDir> {
    since("b294d5b6").iter().map(move |release| unpack(&format!("{release}-intervals"), directory))
}

fn options_of(name: &str) -> QueueOptions {
    QueueOptions::new().shared(name == "killed-shared").backoff(HOUR, HOUR)
}

/// Returns the queue's identity, and the time of its last call.
fn note_of(directory: &Path) -> (String, u64) {
    let note = fs::read_to_string(directory.with_extension("note")).unwrap();
    let (identity, millis) = note.split_once(' ').unwrap();
    (identity.to_string(), millis.parse().unwrap())
}

/// Returns each job with its attempts, in the order of the takes.
fn finish_due_jobs(queue: &Queue) -> Vec<String> {
    let mut finished = Vec::new();
    while let Some(job) = queue.take(Duration::ZERO).unwrap() {
        finished.push(format!("{} {}", String::from_utf8_lossy(&job).trim_end_matches('\0'), job.attempts()));
        job.ack().unwrap();
    }
    finished
}

#[test]
fn a_log_with_write_through_has_each_unsynced_record() {
    for home in each_release("logs") {
        for name in ["closed", "killed-mapped", "killed-buffered"] {
            let directory = home.path().join(name);
            let options = Options::new().durability(Durability::Manual).write_through(true);
            let log = options.open(&directory).unwrap();
            assert_eq!(log.append(record(2000)).unwrap(), 2000, "{name}");
            log.close().unwrap();

            let log = Log::open_read_only(&directory).unwrap();
            let records = log.records(..).map(|it| String::from_utf8(it.unwrap().to_vec()).unwrap());
            assert_eq!(Vec::from_iter(records), Vec::from_iter((0..=2000).map(record)), "{name}");
        }
    }
}

#[test]
fn a_queue_with_an_interval_has_each_unsynced_call() {
    for (release, home) in since("b294d5b6").iter().zip(each_release("queues")) {
        // A simulated disk has no other processes.
        fs::remove_dir_all(home.path().join("killed-shared/sharing")).unwrap();
        for name in QUEUES {
            let directory = home.path().join(name);
            let (_, begun) = note_of(&directory);
            let disk = load(&directory, begun);
            let options = options_of(name).durability(Durability::Interval(HOUR));
            let queue = options.disk(Arc::new(disk.clone())).open("/queue").unwrap();
            let again = queue.push_with("again", &PushOptions::new().key("once")).unwrap();
            assert_eq!((again.id, again.is_new), (7, false), "{name}");

            // A job that was running at the end may pause first.
            let mut finished = finish_due_jobs(&queue);
            disk.set_now_millis(begun + 2 * 3_600_000);
            finished.extend(finish_due_jobs(&queue));
            let (running, others): (Vec<_>, Vec<_>) =
                finished.into_iter().partition(|job| job.starts_with("running"));
            assert_eq!(running, ["running 2"], "{name}");
            assert_eq!(others, ["urgent 1", "synced 1", "unsynced 1", "pausing 2"], "{name}");
            disk.set_now_millis(disk.now_millis() + 48 * 3_600_000);
            assert_eq!(finish_due_jobs(&queue), ["reminder 1"], "{name}");
            // A client may have learnt of ids that the kill has lost, so the reserved ones are skipped.
            let has_reserved_ids = since("da43deb0").contains(release) && name != "closed";
            let possible = if has_reserved_ids { 65_536..2 * 65_536 } else { 9..10 };
            let next = queue.push("next").unwrap();
            assert!(possible.contains(&next), "{release} {name}: {next}");
            queue.close().unwrap();
        }
    }
}

/// A receiver that skips the ids that it knows relies on the identity.
#[test]
fn a_queue_with_an_interval_opens_in_place_with_its_identity() {
    for home in each_release("queues") {
        for name in QUEUES {
            let directory = home.path().join(name);
            let queue = options_of(name).open(&directory).unwrap();
            assert_eq!(queue.identity().unwrap(), note_of(&directory).0, "{name}");
            let jobs = Vec::from_iter(queue.jobs(None).map(Result::unwrap));
            assert_eq!(Vec::from_iter(jobs.iter().map(|job| job.id)), [1, 2, 3, 4, 5, 7, 8], "{name}");
            assert_eq!(
                (jobs[0].state, jobs[0].reason.as_deref()),
                (JobState::Failed, Some("no such address"))
            );
            queue.close().unwrap();
        }
    }
}

fn small_jobs() -> Vec<String> {
    (100..600).map(|id| format!("{} 1", record(id))).collect()
}

#[test]
fn a_queue_of_a_small_disk_drains_on_that_disk() {
    for home in each_release("small-disk/queue") {
        let disk = load(home.path(), std::time::UNIX_EPOCH.elapsed().unwrap().as_millis() as u64);
        disk.set_capacity(Some(2 << 20));
        let queue = QueueOptions::new().disk(Arc::new(disk)).open("/queue").unwrap();
        assert_eq!(finish_due_jobs(&queue), small_jobs());
        assert_eq!(queue.push("next").unwrap(), 600);
    }
}

/// Only the stored size can tell the salvage that the segments are small: it writes to a large disk.
#[test]
fn a_salvage_keeps_the_stored_segment_size_of_a_queue() {
    for home in each_release("small-disk") {
        let mut command = Command::new(env!("CARGO_BIN_EXE_log-repair"));
        let output = command.args(["salvage", "queue", "--out", "copy"]).current_dir(&home).output().unwrap();
        assert!(output.status.success(), "{output:?}");

        let copy = home.path().join("copy");
        let segments = Log::open_read_only(&copy).unwrap().segments();
        let largest = segments.iter().map(|segment| segment.length).max().unwrap();
        assert!(SMALL_SEGMENT / 2 < largest && largest <= SMALL_SEGMENT, "{segments:?}");
        let queue = QueueOptions::new().durability(Durability::Interval(HOUR)).open(&copy).unwrap();
        assert_eq!(finish_due_jobs(&queue), small_jobs());
    }
}
