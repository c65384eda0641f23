//! A queue says when it takes a job from its worker, and when it cuts a delay.

use std::sync::Arc;
use std::time::{Duration, UNIX_EPOCH};

use stonelog::QueueOptions;
use stonelog::disk::{Disk, SimDisk};

use super::warnings::count;

#[test]
fn a_late_job_is_reported_although_all_workers_hang() {
    testkit::alone::alone(|directory| {
        let warnings = count("37ms");
        for (is_shared, expected) in [(false, 1), (true, 2)] {
            let options = QueueOptions::new().time_limit(Duration::from_millis(37)).shared(is_shared);
            let queue = options.open(directory.join(is_shared.to_string())).unwrap();
            queue.push("hangs").unwrap();
            let _hung = queue.take(Duration::ZERO).unwrap();
            testkit::waits::until("the warning comes", || warnings() == expected);
        }
    });
}

#[test]
fn a_late_batch_causes_no_flood_of_warnings() {
    testkit::alone::alone(|_| {
        let warnings = count("exceeded");
        let disk = SimDisk::new(1);
        let options = QueueOptions::new().disk(Arc::new(disk.clone()));
        let queue = options.time_limit(Duration::from_secs(3600)).open("/queue").unwrap();
        queue.push_batch([""; 500]).unwrap();
        let _hung = queue.take_batch(500, 1, Duration::ZERO).unwrap();
        disk.set_now_millis(disk.now_millis() + 3_600_000);
        assert_eq!((queue.stats().unwrap().waiting, warnings()), (500, 11));
    });
}

#[test]
fn a_delay_of_ninety_days_is_cut_with_a_warning() {
    const DAY: Duration = Duration::from_secs(24 * 60 * 60);
    testkit::alone::alone(|_| {
        let warnings = count("cut to 30 days");
        let disk = SimDisk::new(1);
        disk.set_tick_millis(0);
        let due_at = UNIX_EPOCH + Duration::from_millis(disk.now_millis()) + 30 * DAY;
        let queue = QueueOptions::new().disk(Arc::new(disk)).open("/queue").unwrap();
        for (delay, expected) in [(30 * DAY, 0), (90 * DAY, 1), (Duration::MAX, 2)] {
            queue.push("later").unwrap();
            queue.take(Duration::ZERO).unwrap().unwrap().retry_after(delay).unwrap();
            assert_eq!(warnings(), expected);
        }
        assert!(queue.jobs(None).all(|job| job.unwrap().due_at == Some(due_at)));
    });
}
