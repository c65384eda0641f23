//! A queue that one process has for itself, and that syncs at an interval.

use std::path::Path;
use std::sync::Arc;
use std::time::Duration;

use stonelog::disk::sim::{Fault, FaultError, Loss, Operation, SimDisk};
use stonelog::disk::{Background, Disk};
use stonelog::internals::open_for_operator;
use stonelog::{Backups, Durability, Error, Options, Queue, RestorePoint};
use testkit::DIRECTORY;
use testkit::common::{after, killed, poll_to_end};

use super::{HOUR, content, disk, drain, open, options, pass, take};

fn with_interval(disk: &SimDisk, interval: Duration) -> Queue {
    options(disk).durability(Durability::Interval(interval)).open(DIRECTORY).unwrap()
}

fn push(queue: &Queue, ids: std::ops::Range<u64>) {
    ids.for_each(|id| assert_eq!(queue.push(content(id, 20)).unwrap(), id));
}

fn after_a_power_cut(disk: &SimDisk) -> Vec<u64> {
    drain(&open(&after(disk, Loss::LoseAll)))
}

#[test]
fn calls_survive_a_kill_at_once_and_a_power_cut_after_the_interval() {
    let disk = disk(1);
    let queue = with_interval(&disk, HOUR);
    push(&queue, 0..3);
    take(&queue).ack().unwrap();
    let _running = take(&queue);
    let restarted = open(&killed(&disk));
    assert_eq!([take(&restarted).attempts(), restarted.stats().unwrap().waiting as u32], [2, 1]);

    pass(&disk, HOUR - Duration::from_millis(1));
    push(&queue, 3..4);
    assert_eq!(after_a_power_cut(&disk), [0; 0]);
    pass(&disk, Duration::from_millis(1));
    queue.stats().unwrap();
    assert_eq!(after_a_power_cut(&disk), [1, 2, 3]);
}

#[test]
fn each_form_of_sync_makes_all_calls_durable() {
    let syncs: [fn(&Queue) -> stonelog::Result<()>; 3] =
        [Queue::sync, Queue::close, |queue| poll_to_end(queue.sync_async()).0];
    for sync in syncs {
        let disk = disk(1);
        let queue = with_interval(&disk, Duration::MAX);
        push(&queue, 0..2);
        take(&queue).ack().unwrap();
        sync(&queue).unwrap();
        assert_eq!(after_a_power_cut(&disk), [1]);
    }
}

#[test]
fn an_operator_finds_the_jobs_of_a_new_queue_that_was_killed() {
    let disk = disk(1);
    let queue = with_interval(&disk, HOUR);
    push(&queue, 0..2);
    let operated = open_for_operator(Arc::new(killed(&disk)), Path::new(DIRECTORY)).unwrap();
    assert_eq!(drain(&operated), [0, 1]);
}

#[test]
fn a_clock_that_jumps_back_does_not_delay_the_sync() {
    let disk = disk(1);
    let queue = with_interval(&disk, Duration::from_secs(1));
    push(&queue, 0..1);
    disk.set_now_millis(disk.now_millis() - HOUR.as_millis() as u64);
    queue.stats().unwrap();
    assert_eq!(after_a_power_cut(&disk), [0]);
}

#[test]
fn an_idle_queue_syncs_by_itself() {
    let disk = disk(1).with_background(Background::Threads);
    let queue = with_interval(&disk, Duration::from_millis(5));
    push(&queue, 0..1);
    pass(&disk, HOUR);
    let is_durable = || {
        std::thread::sleep(Duration::from_millis(5));
        let cut = after(&disk, Loss::LoseAll).with_background(Background::Inline);
        drain(&open(&cut)) == [0]
    };
    assert!((0..10_000).any(|_| is_durable()));
}

#[test]
fn a_durability_that_makes_no_sense_is_refused() {
    for durability in [Durability::Manual, Durability::Interval(Duration::ZERO)] {
        for is_shared in [false, true] {
            let disk = disk(1);
            let error = options(&disk).durability(durability).shared(is_shared).open(DIRECTORY).unwrap_err();
            assert!(matches!(error, Error::InvalidOption { option: "durability", .. }), "{error}");
            assert_eq!(disk.mutations(), 0);
        }
    }
}

#[test]
fn a_failed_write_or_sync_says_what_may_be_lost() {
    for operation in [Operation::Write, Operation::Sync] {
        let disk = disk(1);
        let queue = with_interval(&disk, HOUR);
        push(&queue, 0..1);
        queue.sync().unwrap();
        push(&queue, 1..2);
        disk.inject(Fault::Error { operation, nth: 1, error: FaultError::Io });
        pass(&disk, HOUR);
        // Nobody waits for the sync that this call starts.
        let _ = queue.push(content(2, 20));
        for error in [queue.push("late").unwrap_err(), queue.sync().unwrap_err(), queue.close().unwrap_err()]
        {
            let says_what = error.to_string().contains("since the last sync may be lost");
            assert!(error.may_have_lost_calls(), "{error}");
            assert!(matches!(error, Error::Poisoned { .. }) && says_what, "{error}");
        }
        assert_eq!(after_a_power_cut(&disk), [0]);
    }
}

#[test]
fn a_backup_has_each_call_and_the_next_one_follows_a_power_cut() {
    let restored = |disk: &SimDisk, copy: &str| {
        let outside = Options::new().disk(Arc::new(disk.clone()));
        let backups = Backups::new("/backups").options(outside.clone());
        backups.save(&outside.open_read_only(DIRECTORY).unwrap()).unwrap();
        backups.restore(copy, RestorePoint::newest()).unwrap();
        let queue = options(disk).open(copy).unwrap();
        assert_eq!(queue.stats().unwrap().lost, 0);
        Vec::from_iter(queue.jobs(None).map(Result::unwrap).map(|job| (job.id, job.bytes.len())))
    };
    let disk = disk(1);
    let queue = with_interval(&disk, HOUR);
    push(&queue, 0..2);
    queue.sync().unwrap();
    take(&queue).ack().unwrap();
    push(&queue, 2..4);
    assert_eq!(restored(&disk, "/first"), [(1, 20), (2, 20), (3, 20)]);

    let disk = after(&disk, Loss::LoseAll);
    let queue = with_interval(&disk, HOUR);
    let id = queue.push_batch(["a"; 2]).unwrap().start;
    assert_eq!(restored(&disk, "/second"), [(0, 20), (1, 20), (id, 1), (id + 1, 1)]);
}

#[test]
fn without_an_interval_a_failed_sync_takes_back_no_call() {
    let disk = disk(1);
    let queue = open(&disk);
    disk.inject(Fault::Error { operation: Operation::Sync, nth: 1, error: FaultError::Io });
    for error in [queue.push("fails").unwrap_err(), queue.push("late").unwrap_err()] {
        assert!(!error.may_have_lost_calls(), "{error}");
    }
}
