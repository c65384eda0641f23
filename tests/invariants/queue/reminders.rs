//! Delays of months and years, and what an alarm sees beside them.

use std::time::Duration;

use stonelog::disk::Disk;
use stonelog::disk::sim::{Loss, Operation};
use stonelog::{Error, QueueOptions, WhenFull};
use testkit::DIRECTORY;
use testkit::common::{after, killed};

use super::processes::Processes;
use super::tracked::move_all;
use super::workers::traced;
use super::{DAY, HOUR, content, delayed, disk, drain, open, options, pass, small, take, with_priority};

const START_MILLIS: u64 = 1_800_000_000_123;
const MILLISECOND: Duration = Duration::from_millis(1);

#[test]
fn a_long_delay_keeps_its_due_time_whatever_the_clock_does() {
    for delay in [30 * DAY + MILLISECOND, 50 * DAY, 3650 * DAY] {
        for wrong_millis in [START_MILLIS - 5000, START_MILLIS - 2 * DAY.as_millis() as u64, 1] {
            let disk = disk(1);
            disk.set_now_millis(START_MILLIS);
            let queue = small(&disk, WhenFull::Refuse).open(DIRECTORY).unwrap();
            queue.push_with(content(0, 9), &delayed(delay)).unwrap();
            disk.set_now_millis(wrong_millis);
            assert!(drain(&queue).is_empty(), "{delay:?} ends at {wrong_millis}");
            pass(&disk, Duration::from_secs(2));
            assert!(drain(&queue).is_empty(), "{delay:?} ends soon after {wrong_millis}");
            move_all(&disk, &queue);
            let cut = after(&disk, Loss::LoseAll);
            for (disk, queue) in [(&disk, queue), (&cut, open(&cut))] {
                disk.set_now_millis(START_MILLIS);
                pass(disk, delay - MILLISECOND);
                assert!(drain(&queue).is_empty(), "{delay:?} ends early after {wrong_millis}");
                pass(disk, MILLISECOND);
                assert_eq!(drain(&queue), [0]);
            }
        }
    }
}

#[test]
fn a_clock_that_goes_back_ends_no_delay_early() {
    for behind in [HOUR, 2 * DAY, 15_000 * DAY] {
        let disk = disk(1);
        disk.set_now_millis(START_MILLIS);
        let queue = small(&disk, WhenFull::Refuse).open(DIRECTORY).unwrap();
        queue.push_with(content(0, 9), &with_priority(1).delay(DAY)).unwrap();
        disk.set_now_millis(START_MILLIS - behind.as_millis() as u64);
        assert!(drain(&queue).is_empty(), "{behind:?} behind");
        move_all(&disk, &queue);
        // The clock is corrected again.
        let cut = after(&disk, Loss::LoseAll);
        for (disk, queue) in [(&disk, queue), (&cut, open(&cut))] {
            disk.set_now_millis(START_MILLIS);
            pass(disk, DAY - MILLISECOND);
            assert!(drain(&queue).is_empty(), "{behind:?} behind");
            pass(disk, MILLISECOND);
            assert_eq!(drain(&queue), [0]);
        }
    }
}

#[test]
fn a_delay_begins_again_if_the_clock_stays_far_behind() {
    let disk = disk(1);
    disk.set_now_millis(START_MILLIS);
    let queue = small(&disk, WhenFull::Refuse).open(DIRECTORY).unwrap();
    queue.push_with(content(0, 9), &delayed(30 * DAY)).unwrap();
    disk.set_now_millis(1);
    assert!(drain(&queue).is_empty());
    pass(&disk, 30 * DAY - MILLISECOND);
    move_all(&disk, &queue);
    assert!(drain(&queue).is_empty());
    pass(&disk, Duration::from_secs(1));
    assert_eq!(drain(&queue), [0]);
}

#[test]
fn a_retry_waits_for_up_to_ten_years_and_a_longer_delay_is_refused() {
    for is_shared in [false, true] {
        let disk = disk(1);
        let queue = options(&disk).shared(is_shared).open(DIRECTORY).unwrap();
        queue.push(content(0, 9)).unwrap();
        let refused = take(&queue).retry_after(3654 * DAY).unwrap_err();
        assert!(matches!(refused, Error::InvalidOption { option: "delay", .. }), "{refused}");
        queue.take(HOUR).unwrap().unwrap().retry_after(90 * DAY).unwrap();
        let listed = queue.job(0).unwrap();
        queue.close().unwrap();

        let queue = open(&disk);
        assert_eq!(queue.job(0).unwrap(), listed);
        pass(&disk, 90 * DAY - MILLISECOND);
        assert!(drain(&queue).is_empty());
        pass(&disk, MILLISECOND);
        assert_eq!(take(&queue).attempts(), 3);
    }
}

#[test]
fn a_clock_that_was_ahead_for_a_moment_ends_no_delay() {
    for (delay, is_retry) in [(90 * DAY, false), (20 * DAY, false), (20 * DAY, true)] {
        let disk = disk(1);
        let queue = open(&disk);
        if is_retry {
            queue.push(content(0, 9)).unwrap();
            take(&queue).retry_after(delay).unwrap();
        } else {
            queue.push_with(content(0, 9), &delayed(delay)).unwrap();
        }
        let right_millis = disk.now_millis();
        pass(&disk, 3650 * DAY);
        assert_eq!(queue.stats().unwrap().delayed, 0);
        disk.set_now_millis(right_millis);
        pass(&disk, delay - MILLISECOND);
        assert_eq!(open(&killed(&disk)).stats().unwrap().delayed, 1);
        assert!(drain(&queue).is_empty(), "{delay:?} ends early");
        pass(&disk, MILLISECOND);
        assert_eq!(drain(&queue), [0]);
    }
}

#[test]
fn a_reminder_that_has_run_early_does_not_get_its_delay_back() {
    let disk = disk(1);
    let queue = small(&disk, WhenFull::Refuse).open(DIRECTORY).unwrap();
    queue.push_with(content(0, 9), &delayed(90 * DAY)).unwrap();
    assert_eq!(queue.run_now([0, 0]).unwrap(), 1);
    assert_eq!(drain(&open(&after(&disk, Loss::LoseAll))), [0]);
    take(&queue).retry_after(HOUR).unwrap();
    move_all(&disk, &queue);
    pass(&disk, HOUR);
    assert_eq!(drain(&open(&killed(&disk))), [0]);
}

#[test]
fn the_wait_of_a_reminder_counts_from_its_due_time() {
    for delay in [DAY, 90 * DAY] {
        let disk = disk(1);
        let queue = small(&disk, WhenFull::Refuse).open(DIRECTORY).unwrap();
        queue.push_with("reminder", &delayed(delay)).unwrap();
        pass(&disk, delay - HOUR);
        assert_eq!(queue.stats().unwrap().oldest_due, None);
        pass(&disk, 2 * HOUR);
        assert_eq!(queue.stats().unwrap().oldest_due, Some(HOUR));
        move_all(&disk, &queue);
        assert_eq!(queue.stats().unwrap().oldest_due, Some(HOUR));
        assert_eq!(open(&killed(&disk)).stats().unwrap().oldest_due, Some(HOUR));
    }
}

#[test]
fn a_reminder_that_comes_back_has_not_waited_since_its_push() {
    let disk = disk(1);
    let queue = small(&disk, WhenFull::Refuse).open(DIRECTORY).unwrap();
    let waits =
        || [&queue, &open(&killed(&disk))].map(|it| it.stats().unwrap().oldest_due.unwrap().as_secs());
    let id = queue.push_with("reminder", &delayed(90 * DAY)).unwrap().id;
    pass(&disk, 90 * DAY + HOUR);
    let borrowed = queue.borrow_batch(1, usize::MAX, Duration::ZERO).unwrap();
    move_all(&disk, &queue);
    drop(borrowed);
    assert_eq!(waits(), [3600; 2]);

    take(&queue).set_aside("no").unwrap();
    pass(&disk, DAY);
    queue.retry_failed([id]).unwrap();
    pass(&disk, 2 * HOUR);
    move_all(&disk, &queue);
    assert_eq!(waits(), [7200; 2]);
    assert_eq!(queue.job(id).unwrap().unwrap().failed_at, None);
}

#[test]
fn an_alarm_sees_a_job_that_starves_behind_urgent_ones() {
    for processes in Processes::of_each_kind() {
        let queue = processes.start(&QueueOptions::new()).queue;
        queue.push_with("due last", &with_priority(-1).delay(2 * HOUR)).unwrap();
        queue.push_with("starves", &with_priority(-1)).unwrap();
        processes.pass(3 * HOUR);
        queue.push_with("urgent", &with_priority(1)).unwrap();
        queue.push("plain").unwrap();
        assert_eq!(queue.stats().unwrap().oldest_due, Some(3 * HOUR));
    }
}

#[test]
fn one_job_is_found_without_reading_the_backlog() {
    let disk = disk(1);
    let queue = open(&disk);
    queue.push_batch((0..20_000).map(|id| content(id, 20))).unwrap();
    let find = || assert_eq!(queue.job(19_000).unwrap().unwrap().bytes, content(19_000, 20));
    let bytes: u64 = traced(&disk, Operation::Read, find).iter().sum();
    assert!(bytes < 100_000, "it has read {bytes} bytes, of 1.4 MB");
}
