//! No call of a large queue does much of its upkeep. The tests count new segments, not time.

use std::sync::Arc;
use std::time::Duration;

use stonelog::disk::sim::SimDisk;
use stonelog::{PushOptions, QueueOptions, WhenFull};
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
