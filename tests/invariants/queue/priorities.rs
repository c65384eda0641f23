//! Jobs with a higher priority run first.

use std::cmp::Reverse;
use std::time::Duration;

use stonelog::{QueueOptions, WhenFull};
use testkit::DIRECTORY;

use super::processes::Processes;
use super::{HOUR, disk, drain, push_key, small, take, with_priority};

#[test]
fn higher_ones_run_first_and_equal_ones_in_order() {
    const PRIORITIES: [i8; 12] = [0, -1, 0, 0, 5, i8::MIN, 0, i8::MAX, 5, -1, 0, 1];
    for batch in [1, 3, 100] {
        for mut processes in Processes::of_each_kind() {
            let mut process = processes.start(&QueueOptions::new());
            for priority in PRIORITIES {
                process.queue.push_with("", &with_priority(priority)).unwrap();
            }
            // These are tracked, and have their turns between plain ones.
            push_key(&process.queue, "key");
            process.queue.push("").unwrap();
            push_key(&process.queue, "other");
            processes.restart(&mut process, &QueueOptions::new());

            let next = |_| process.queue.take_batch(batch, usize::MAX, Duration::ZERO).unwrap();
            let jobs: Vec<_> = (0..15).flat_map(next).collect();
            let mut expected = Vec::from_iter(0..15);
            expected.sort_by_key(|id| Reverse(PRIORITIES.get(*id as usize).unwrap_or(&0)));
            assert_eq!(Vec::from_iter(jobs.iter().map(|job| job.id())), expected);
        }
    }
}

#[test]
fn a_job_keeps_its_priority_however_it_comes_back() {
    for mut processes in Processes::of_each_kind() {
        let options = QueueOptions::new().backoff(HOUR, HOUR).time_limit(HOUR);
        let mut process = processes.start(&options);
        process.queue.push("older").unwrap();
        process.queue.push_with("urgent", &with_priority(1).delay(HOUR)).unwrap();
        for way in 0..6 {
            processes.pass(HOUR);
            let job = take(&process.queue);
            assert_eq!(job.id(), 1, "before way {way}");
            match way {
                0 => job.fail("down").unwrap(),
                1 => job.retry_after(HOUR).unwrap(),
                2 => processes.restart(&mut process, &options),
                3 => processes.pass(HOUR),
                _ => job.set_aside("wrong").unwrap(),
            }
            process.queue.retry_failed([1]).unwrap();
        }
    }
}

#[test]
fn a_full_queue_drops_by_age_and_frees_the_keys() {
    let queue = small(&disk(1), WhenFull::DropOldest).open(DIRECTORY).unwrap();
    queue.push_with("", &with_priority(i8::MAX).key("oldest")).unwrap();
    for id in 1..60 {
        queue.push_with(super::content(id, 20_000), &with_priority(-(id as i8))).unwrap();
    }
    let dropped = queue.stats().unwrap().dropped;
    assert!(dropped > 0 && drain(&queue).into_iter().eq(dropped..60));
    assert_eq!(push_key(&queue, "oldest"), (60, true));
}
