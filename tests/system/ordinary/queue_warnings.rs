//! A queue says when it takes a job from its worker, and when it lacks jobs.

use std::sync::Arc;
use std::time::Duration;

use stonelog::disk::{Disk, SimDisk};
use stonelog::{AutoRepair, PushOptions, QueueOptions, WhenFull};
use testkit::{DIRECTORY, common};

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
fn opening_a_queue_warns_of_the_jobs_that_it_lacks() {
    testkit::alone::alone(|_| {
        let warnings = count("these jobs");
        let intact = SimDisk::new(1);
        let open = |disk: &SimDisk| {
            let options =
                QueueOptions::new().disk(Arc::new(disk.clone())).auto_repair(AutoRepair::AcceptLoss);
            options.max_bytes(1 << 20, WhenFull::Refuse).open(DIRECTORY).unwrap()
        };
        let queue = open(&intact);
        for _ in 0..60 {
            queue.push_with([0; 2000], &PushOptions::new().delay(Duration::from_secs(3600))).unwrap();
        }
        queue.close().unwrap();
        open(&intact).close().unwrap();
        assert_eq!(warnings(), 0);

        let without_a_store = intact.fork();
        without_a_store.remove_file(common::path(&common::stores(&intact)[1])).unwrap();
        let without_its_start = intact.fork();
        common::open(&without_its_start).truncate_front(20).unwrap();
        // The first loss can be repaired, so each opening reminds of it.
        for (disk, expected) in
            [(&without_a_store, 1), (&without_a_store, 2), (&without_its_start, 3), (&without_its_start, 3)]
        {
            open(disk).close().unwrap();
            assert_eq!(warnings(), expected);
        }
    });
}
