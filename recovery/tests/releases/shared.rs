//! A killed shared queue of every release keeps its settings, reasons and delays. A journal keeps its parts.
//!
//! `tests/releases/write_shared.rs` writes the data.

use std::fs;
use std::sync::Arc;
use std::time::Duration;

use stonelog::disk::{Disk, SimDisk};
use stonelog::{Error, JobState, Log, Queue, QueueOptions};

use crate::data::{record, since, unpack};
use crate::queues::load;

const HOUR_MILLIS: u64 = 3_600_000;

fn open(release: &str) -> (SimDisk, Queue) {
    let home = unpack(&format!("{release}-shared"), "shared");
    let millis = fs::read_to_string(home.path().join("queue.millis")).unwrap();
    // A simulated disk has no other processes.
    fs::remove_dir_all(home.path().join("queue/sharing")).unwrap();
    let disk = load(&home.path().join("queue"), millis.parse().unwrap());
    let queue = QueueOptions::new().shared(true).disk(Arc::new(disk.clone())).open("/queue").unwrap();
    (disk, queue)
}

fn wait(disk: &SimDisk, hours: u64) {
    disk.set_now_millis(disk.now_millis() + hours * HOUR_MILLIS);
}

/// Returns each job with its attempts, sorted.
fn finish_due_jobs(queue: &Queue) -> Vec<String> {
    let mut finished = Vec::new();
    while let Some(job) = queue.take(Duration::ZERO).unwrap() {
        finished.push(format!("{} {}", String::from_utf8_lossy(&job), job.attempts()));
        job.ack().unwrap();
    }
    finished.sort();
    finished
}

#[test]
fn each_job_of_a_killed_shared_queue_comes_at_its_time() {
    for release in since("993eb8ce") {
        let (disk, queue) = open(release);
        assert_eq!(finish_due_jobs(&queue), ["borrowed 1", "waiting 1"]);
        wait(&disk, 2);
        assert_eq!(finish_due_jobs(&queue), ["pausing 2", "running 2"]);
        wait(&disk, 23);
        assert_eq!(finish_due_jobs(&queue), ["postponed 2"]);
        wait(&disk, 24);
        assert_eq!(finish_due_jobs(&queue), ["reminder 1"]);
    }
}

#[test]
fn a_killed_shared_queue_keeps_its_settings() {
    for release in since("993eb8ce") {
        let (disk, queue) = open(release);
        queue.clear().unwrap();
        queue.push("hangs").unwrap();
        for _ in 0..3 {
            let job = queue.take(Duration::ZERO).unwrap().unwrap();
            wait(&disk, 6);
            assert!(queue.take(Duration::ZERO).unwrap().is_none());
            assert!(matches!(job.ack(), Err(Error::JobExpired { .. })));
            wait(&disk, 3);
        }
        assert_eq!(queue.stats().unwrap().failed, 1);

        let refusal = (0..20).find_map(|_| queue.push([0; 60_000]).err());
        assert!(matches!(refusal, Some(Error::QueueFull { .. })), "{refusal:?}");
    }
}

#[test]
fn a_killed_shared_queue_opens_in_place_with_its_reasons() {
    for release in since("993eb8ce") {
        let home = unpack(&format!("{release}-shared"), "shared/queue");
        let queue = QueueOptions::new().shared(true).open(&home).unwrap();
        let jobs = Vec::from_iter(queue.jobs(None).map(Result::unwrap));
        assert_eq!(Vec::from_iter(jobs.iter().map(|job| job.id)), [1, 2, 3, 4, 5, 6, 8]);
        assert_eq!((jobs[0].state, jobs[0].reason.as_deref()), (JobState::Failed, Some("no such address")));
        assert_eq!(jobs[1].reason.as_deref(), Some("the shop is down"));
        assert_eq!(queue.stats().unwrap().running, 0);
        queue.close().unwrap();
    }
}

#[test]
fn the_parts_of_a_journal_give_back_what_a_store_lacks() {
    for release in since("993eb8ce") {
        let home = unpack(&format!("{release}-shared"), "shared");
        let directory = home.path().join("b");
        // The journal has synced this record, and the store has not. So a power cut can take it.
        let unsynced = record(35).into_bytes();
        let mut erased = 0;
        for file in fs::read_dir(&directory).unwrap().map(Result::unwrap) {
            let mut bytes = fs::read(file.path()).unwrap();
            if let Some(start) = bytes.windows(unsynced.len()).position(|it| it == unsynced) {
                bytes[start..].fill(0);
                fs::write(file.path(), bytes).unwrap();
                erased += 1;
            }
        }
        assert_eq!(erased, 1);

        let log = Log::open(&directory).unwrap();
        let records = log.records(0..).map(|it| String::from_utf8(it.unwrap().to_vec()).unwrap());
        assert_eq!(Vec::from_iter(records), Vec::from_iter((0..40).map(record)));
    }
}
