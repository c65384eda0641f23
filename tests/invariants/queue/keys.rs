//! While a job with a key waits, is delayed or runs, another push with that key stores nothing.

use std::time::Duration;

use stonelog::disk::Background;
use stonelog::disk::sim::Loss;
use stonelog::{QueueOptions, WhenFull};
use testkit::DIRECTORY;
use testkit::common::after;
use testkit::waits::until;

use super::processes::Processes;
use super::{HOUR, MIB, disk, drain, keyed, open, push_key, small, take};
use crate::sharing::machine::poll;

#[test]
fn a_key_protects_until_its_job_ends() {
    for mut processes in Processes::of_each_kind() {
        let mut process = processes.start(&QueueOptions::new());
        process.queue.push_with("first", &keyed("report").delay(HOUR)).unwrap();
        for _ in 0..2 {
            processes.restart(&mut process, &QueueOptions::new());
            assert_eq!(push_key(&process.queue, "report"), (0, false));
            processes.pass(HOUR);
        }
        let queue = &process.queue;
        let job = take(queue);
        assert_eq!((&*job, push_key(queue, "report")), (&b"first"[..], (0, false)));
        job.ack().unwrap();
        assert_eq!(push_key(queue, "report"), (1, true));
        queue.cancel([1]).unwrap();
        assert_eq!(push_key(queue, "report"), (2, true));
        queue.clear().unwrap();
        assert_eq!(push_key(queue, "report"), (3, true));
    }
}

#[test]
fn a_failed_job_frees_its_key() {
    for restarts in [false, true] {
        for mut processes in Processes::of_each_kind() {
            let mut process = processes.start(&QueueOptions::new());
            for id in 0..4 {
                assert_eq!(push_key(&process.queue, "report"), (id, true));
                take(&process.queue).set_aside("").unwrap();
            }
            // Only the first of one call gets the key back.
            assert_eq!(process.queue.retry_failed([1, 2]).unwrap(), 2);
            assert_eq!(process.queue.retry_failed([0]).unwrap(), 1);
            if restarts {
                processes.restart(&mut process, &QueueOptions::new());
            }
            let queue = &process.queue;
            assert_eq!(push_key(queue, "report"), (1, false));
            assert_eq!(
                [0, 1, 2].map(|id| queue.job(id).unwrap().unwrap().key.is_some()),
                [false, true, false]
            );
            // The end of the others leaves it there.
            take(queue).ack().unwrap();
            queue.discard_failed([3]).unwrap();
            assert_eq!(push_key(queue, "report"), (1, false));
            take(queue).ack().unwrap();
            assert_eq!(push_key(queue, "report"), (4, true));
        }
    }
}

#[test]
fn the_end_of_the_last_time_limit_frees_a_key() {
    for processes in Processes::of_each_kind() {
        let queue = processes.start(&QueueOptions::new().max_attempts(1).time_limit(HOUR)).queue;
        push_key(&queue, "report");
        let _hanging = take(&queue);
        processes.pass(2 * HOUR);
        assert_eq!(push_key(&queue, "report"), (1, true));
    }
}

/// The first push is polled only once, so it does not ask for a sync.
#[test]
fn a_push_that_finds_its_key_waits_for_the_sync() {
    let disk = disk(1).with_background(Background::Threads);
    let queue = open(&disk);
    let options = keyed("report");
    for id in 0..10 {
        let mut first = Box::pin(queue.push_with_async("", &options));
        let _either = poll(first.as_mut());
        until("the job is stored", || queue.stats().unwrap().waiting == 1);
        assert_eq!(push_key(&queue, "report"), (id, false));
        assert_eq!(drain(&open(&after(&disk, Loss::LoseAll).with_background(Background::Inline))), [id]);
        take(&queue).ack().unwrap();
    }
}

#[test]
fn a_full_queue_still_finds_a_key() {
    for processes in Processes::of_each_kind() {
        let queue =
            processes.start(&QueueOptions::new().max_bytes(MIB, WhenFull::Wait(Duration::ZERO))).queue;
        push_key(&queue, "report");
        for length in [10_000, 500, 0] {
            while queue.push(vec![7; length]).is_ok() {}
        }
        // In a shared queue, the receipts alone would use up the reserve.
        (0..testkit::size(3000, 30_000)).for_each(|_| assert_eq!(push_key(&queue, "report"), (0, false)));
        assert_eq!(queue.stats().unwrap().waiting, queue.clear().unwrap());
    }
}

#[test]
fn the_largest_job_can_have_the_largest_key() {
    let options = keyed([0xFF; 255]).priority(1).delay(3650 * super::DAY);
    for (queue, length) in
        [(small(&disk(1), WhenFull::Refuse).open(DIRECTORY).unwrap(), 1 << 16), (open(&disk(1)), 16 << 20)]
    {
        queue.push_with(vec![7; length], &options).unwrap();
        queue.run_now([0]).unwrap();
        assert_eq!(take(&queue).len(), length);
    }
}
