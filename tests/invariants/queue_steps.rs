//! No call of a large queue does much of its upkeep. The tests count segments and disk calls, not time.

use std::sync::Arc;
use std::time::Duration;

use stonelog::disk::sim::{Operation, SimDisk};
use stonelog::internals::SimInternals;
use stonelog::{PushOptions, Queue, QueueOptions, WhenFull};
use testkit::DIRECTORY;

use crate::queue::{MIB, take};

fn store_ids(disk: &SimDisk) -> Vec<u64> {
    let id = |name: &String| u64::from_str_radix(name.strip_suffix(".store")?, 16).ok();
    disk.file_names(DIRECTORY).iter().filter_map(id).collect()
}

#[test]
fn reminders_move_in_steps_although_they_nearly_fill_the_queue() {
    const JOB: &[u8] = &[7; 20_000];
    const REMINDERS: u64 = 12 * MIB / JOB.len() as u64;
    let disk = SimDisk::new(1);
    let options = QueueOptions::new().disk(Arc::new(disk.clone())).max_bytes(16 * MIB, WhenFull::Refuse);
    let queue = options.open(DIRECTORY).unwrap();
    let later = PushOptions::new().delay(Duration::from_secs(10_000_000));
    (0..REMINDERS).for_each(|_| assert!(queue.push_with(JOB, &later).unwrap().is_new));

    // A segment has half a MiB.
    let newest = || store_ids(&disk).into_iter().max().unwrap();
    let filled = newest();
    for _ in 0..200 {
        let before = newest();
        queue.push(JOB).unwrap();
        take(&queue).ack().unwrap();
        assert!(newest() - before <= 4, "one job has begun {} segments", newest() - before);
    }
    assert!(store_ids(&disk).iter().all(|id| *id > filled), "the reminders have not moved");
    assert!(newest() - filled < 8 * 17, "4 MB of jobs have begun {} segments", newest() - filled);

    let poll = || (0..1000).for_each(|_| assert!(queue.take(Duration::ZERO).unwrap().is_none()));
    poll();
    let rested = newest();
    poll();
    assert_eq!(newest(), rested, "the jobs of an idle queue keep moving");
    assert_eq!(queue.stats().unwrap().delayed, REMINDERS);
}

/// Finishes 200,000 small jobs, but sets the first ones aside. Returns how many segments that has begun, and how
/// many the queue had after each batch. The jobs fill 39 segments, and their attempts 9.
fn drain(failed_jobs: usize, batch: usize) -> (u64, Vec<usize>) {
    let disk = SimDisk::new(1);
    let queue = QueueOptions::new().disk(Arc::new(disk.clone())).open(DIRECTORY).unwrap();
    for _ in 0..400 {
        queue.push_batch(vec![[7; 128]; 500]).unwrap();
    }
    let newest = || store_ids(&disk).into_iter().max().unwrap();
    let filled = newest();
    (0..failed_jobs).for_each(|_| take(&queue).set_aside("no").unwrap());
    let mut segments = Vec::new();
    for _ in 0..200_000 / batch {
        let jobs = queue.take_batch(batch, usize::MAX, Duration::ZERO).unwrap();
        queue.ack_batch(jobs).unwrap();
        segments.push(store_ids(&disk).len());
    }
    assert_eq!(queue.stats().unwrap().waiting, 0);
    (newest() - filled, segments)
}

#[test]
fn a_drain_copies_few_jobs_and_frees_its_space() {
    for batch in [500, 100_000] {
        let (begun, segments) = drain(0, batch);
        assert!(begun <= 11, "batches of {batch} have begun {begun} segments");
        assert!(segments.last().is_some_and(|left| *left <= 4), "{segments:?}");
    }
}

#[test]
fn a_failed_job_keeps_no_space_until_the_end_of_a_drain() {
    let (_, segments) = drain(1, 500);
    assert!(segments[300] <= 20 && segments[399] <= 4, "{segments:?}");
}

/// Pushes batches of 88 kB. Returns the queue, and how often one of its stores has grown.
fn fill(disk: &SimDisk, options: QueueOptions, batches: usize) -> (Queue, usize) {
    let queue = options.disk(Arc::new(disk.clone())).open(DIRECTORY).unwrap();
    disk.record_trace(true);
    for _ in 0..batches {
        queue.push_batch(vec![[7; 128]; 500]).unwrap();
    }
    let reserves = disk.trace().into_iter().filter(|call| call.operation == Operation::Reserve);
    disk.record_trace(false);
    (queue, reserves.filter(|call| call.path.ends_with(".store")).count())
}

#[test]
fn stores_grow_in_large_steps_only_while_there_is_much_room() {
    let steps = |capacity, options| {
        let disk = SimDisk::new(1);
        disk.set_capacity(capacity);
        fill(&disk, options, 44).1
    };
    let with_room = steps(None, QueueOptions::new());
    let on_small_disk = steps(Some(10 * MIB), QueueOptions::new());
    let with_small_size = steps(None, QueueOptions::new().max_bytes(32 * MIB, WhenFull::Refuse));
    assert!(with_room <= 26, "{with_room} steps");
    assert!(on_small_disk > 30 && with_small_size > 30, "{on_small_disk} and {with_small_size} steps");
}

#[test]
fn a_queue_drains_if_its_disk_fills_after_large_steps() {
    for batches in 1..=24 {
        let disk = SimDisk::new(1);
        let (queue, _) = fill(&disk, QueueOptions::new(), batches);
        disk.set_capacity(Some(disk.used_bytes()));
        take(&queue).set_aside("it keeps the first segment").unwrap();
        for _ in 0..batches {
            let jobs = queue.take_batch(500, usize::MAX, Duration::ZERO).unwrap();
            queue.ack_batch(jobs).unwrap();
        }
        let stats = queue.stats().unwrap();
        assert_eq!((stats.waiting, stats.failed, stats.lost), (0, 1, 0), "after {batches} batches");
    }
}
