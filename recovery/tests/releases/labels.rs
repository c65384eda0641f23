//! The queues of version 5 of every release keep their priorities, keys and long delays, also after a kill.
//!
//! `tests/releases/write_labels.rs` writes the data.

use std::fs;
use std::sync::Arc;
use std::time::Duration;

use stonelog::disk::{Disk, SimDisk};
use stonelog::{JobState, PushOptions, Queue, QueueOptions, WhenFull};

use crate::data::{since, unpack};
use crate::queues::load;

const HOUR: Duration = Duration::from_secs(3600);
const QUEUES: [&str; 3] = ["closed", "killed", "killed-shared"];

/// A shared queue has stored its options.
fn options_of(name: &str) -> QueueOptions {
    if name == "killed-shared" {
        return QueueOptions::new().shared(true);
    }
    QueueOptions::new().max_bytes(1 << 20, WhenFull::Refuse).backoff(HOUR, HOUR).max_tracked_jobs(1000)
}

/// The clock of each queue stands at the time of its last write.
fn with_each_queue(test: impl Fn(&SimDisk, &Queue)) {
    for release in since("117555e3") {
        let home = unpack(&format!("{release}-labels"), "queues");
        // A simulated disk has no other processes.
        fs::remove_dir_all(home.path().join("killed-shared/sharing")).unwrap();
        for name in QUEUES {
            println!("{release}: {name}");
            let directory = home.path().join(name);
            let millis = fs::read_to_string(directory.with_extension("millis")).unwrap();
            let disk = load(&directory, millis.parse().unwrap());
            let queue = options_of(name).disk(Arc::new(disk.clone())).open("/queue").unwrap();
            test(&disk, &queue);
            queue.close().unwrap();
        }
    }
}

/// Returns each job with its attempts, in the order of the takes.
fn finish_due_jobs(queue: &Queue) -> Vec<String> {
    let mut finished = Vec::new();
    while let Some(job) = queue.take(Duration::ZERO).unwrap() {
        finished.push(format!("{} {}", String::from_utf8_lossy(&job), job.attempts()));
        job.ack().unwrap();
    }
    finished
}

#[test]
fn each_job_of_version_5_comes_at_its_time_and_by_its_priority() {
    with_each_queue(|disk, queue| {
        let begun = disk.now_millis();
        let finish_at = |hours: u64| {
            disk.set_now_millis(begun + hours * 3_600_000);
            finish_due_jobs(queue)
        };
        // A job that was running at the end may pause first.
        let (running, others): (Vec<_>, Vec<_>) =
            [finish_at(0), finish_at(2)].concat().into_iter().partition(|job| job.starts_with("running"));
        assert_eq!(running, ["running 2"]);
        assert_eq!(others, ["urgent 1", "twice 1", "early 1", "plain 1", "last 1", "pausing 2"]);
        assert_eq!(finish_at(31 * 24 + 1), ["twice 1"]);
        for number in 0..100 {
            let hours = (40 + 36 * number) * 24;
            assert_eq!(finish_at(hours - 1), [""; 0]);
            assert_eq!(finish_at(hours + 1), [format!("reminder {number} 1")]);
        }
        let left = queue.jobs(None).map(Result::unwrap).map(|job| (job.id, job.state, job.reason));
        assert_eq!(Vec::from_iter(left), [(100, JobState::Failed, Some("no such address".to_string()))]);
        assert_eq!(queue.stats().unwrap().lost, 0);
    });
}

#[test]
fn each_job_of_version_5_keeps_its_key() {
    with_each_queue(|_, queue| {
        let push = |key: &[u8]| queue.push_with("new", &PushOptions::new().key(key)).unwrap();
        let holder_of = |key: &[u8]| Some(push(key)).filter(|pushed| !pushed.is_new).map(|pushed| pushed.id);
        for id in 0..100 {
            assert_eq!(holder_of(format!("reminder {id}").as_bytes()), Some(id));
        }
        let keys: [&[u8]; 5] = [b"pausing", b"running", b"twice", b"early", &[0xFF; 255]];
        assert_eq!(keys.map(holder_of), [101, 102, 354, 355, 359].map(Some));
        assert_eq!([holder_of(b"failed"), holder_of(b"cancelled")], [None, None]);
    });
}

/// It checks no state, because that depends on today's date.
#[test]
fn a_queue_of_version_5_opens_in_place_with_its_priorities() {
    for release in since("117555e3") {
        let home = unpack(&format!("{release}-labels"), "queues");
        for name in QUEUES {
            let queue = options_of(name).open(home.path().join(name)).unwrap();
            let priorities = Vec::from_iter(queue.jobs(None).map(|job| job.unwrap().priority));
            let reminders = (0..100).map(|number| number % 3);
            assert_eq!(priorities, Vec::from_iter(reminders.chain([9, 8, 7, 2, 0, 1, -128, 0, 127])));
            queue.close().unwrap();
        }
    }
}
