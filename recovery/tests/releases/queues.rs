//! The queues of every release open with their own size, hand out all their jobs, and take new ones.
//!
//! `tests/releases/write_queues.rs` writes the data.

use std::fs;
use std::path::Path;
use std::sync::Arc;
use std::time::Duration;

use stonelog::disk::{Disk, SimDisk};
use stonelog::{Queue, QueueOptions, WhenFull};

use crate::data::{since, unpack};

const SIZE: u64 = 1 << 20;
const DAY_MILLIS: u64 = 24 * 3_600_000;
/// Each queue, and the bytes of its jobs.
const QUEUES: [(&str, usize); 5] =
    [("closed", 100), ("full", 5000), ("killed", 100), ("killed-full", 5000), ("killed-full-tiny", 2)];

fn job(id: u64, bytes: usize) -> Vec<u8> {
    let mut job = id.to_le_bytes().to_vec();
    job.resize(bytes, 0);
    job
}

/// A simulated disk has a clock that the test can set, and thousands of syncs cost nothing there.
pub(crate) fn load(directory: &Path, millis: u64) -> SimDisk {
    let disk = SimDisk::new(1);
    disk.set_now_millis(millis);
    disk.create_dir(Path::new("/queue")).unwrap();
    for file in fs::read_dir(directory).unwrap().map(Result::unwrap) {
        disk.write_file(Path::new("/queue").join(file.file_name()), fs::read(file.path()).unwrap()).unwrap();
    }
    disk
}

fn finish(queue: &Queue, id: u64, attempts: u32, bytes: usize) {
    let taken = queue.take(Duration::ZERO).unwrap().unwrap();
    assert_eq!((taken.id(), taken.attempts(), taken.to_vec()), (id, attempts, job(id, bytes)));
    taken.ack().unwrap();
}

fn drain(disk: &SimDisk, pushed: u64, bytes: usize) {
    let options = QueueOptions::new().disk(Arc::new(disk.clone())).max_attempts(2);
    let queue = options.max_bytes(SIZE, WhenFull::Refuse).open("/queue").unwrap();
    let stats = queue.stats().unwrap();
    assert_eq!([stats.waiting, stats.delayed, stats.dropped, stats.lost], [pushed - 2, 1, 0, 0]);

    finish(&queue, 3, 2, bytes);
    (4..pushed).for_each(|id| finish(&queue, id, 1, bytes));
    assert!(queue.take(Duration::ZERO).unwrap().is_none());
    disk.set_now_millis(disk.now_millis() + DAY_MILLIS);
    finish(&queue, 2, 2, bytes);

    let failed = queue.failed().map(Result::unwrap).map(|job| (job.id, job.attempts, job.bytes));
    assert_eq!(Vec::from_iter(failed), [(1, 2, job(1, bytes))]);
    assert_eq!(queue.push(job(pushed, bytes)).unwrap(), pushed);
    queue.close().unwrap();
}

#[test]
fn full_and_killed_queues_drain() {
    for release in since("754884cf") {
        let home = unpack(&format!("{release}-queues"), "queues");
        for (name, bytes) in QUEUES {
            println!("{release}: {name}");
            let directory = home.path().join(name);
            let note = fs::read_to_string(directory.with_extension("pushed")).unwrap();
            let (pushed, millis) = note.split_once(' ').unwrap();
            drain(&load(&directory, millis.parse().unwrap()), pushed.parse().unwrap(), bytes);
        }
    }
}
