//! What a program sees of a queue's calls. Each test runs with and without sharing.

use std::path::Path;
use std::pin::Pin;
use std::sync::Arc;
use std::task::{Context, Waker};
use std::time::{Duration, UNIX_EPOCH};

use stonelog::disk::Disk;
use stonelog::disk::sim::{Loss, SimDisk};
use stonelog::internals::SimInternals;
use stonelog::internals::{QueueInternals, queue_report, try_push_with};
use stonelog::{Error, Job, JobState, PushOptions, Queue, QueueOptions, WhenFull};
use testkit::DIRECTORY;
use testkit::common::after;

const HOUR: Duration = Duration::from_secs(3600);
const TEN_YEARS: Duration = Duration::from_secs(3653 * 24 * 3600);

/// The disk's clock stands still.
fn both_kinds(options: QueueOptions, test: impl Fn(&Queue, &SimDisk)) {
    for is_shared in [false, true] {
        println!("shared: {is_shared}");
        let disk = SimDisk::new(1);
        disk.set_tick_millis(0);
        let options = options.clone().disk(Arc::new(disk.clone())).lock_timeout(HOUR);
        test(&options.shared(is_shared).open(DIRECTORY).unwrap(), &disk);
    }
}

fn pass(disk: &SimDisk, time: Duration) {
    disk.set_now_millis(disk.now_millis() + time.as_millis() as u64);
}

fn take(queue: &Queue) -> Job {
    queue.take(Duration::ZERO).unwrap().expect("a job is ready")
}

fn block_on<T>(future: impl Future<Output = T> + Send) -> T {
    tokio::runtime::Builder::new_current_thread().build().unwrap().block_on(future)
}

fn begin<F: Future>(call: F) -> Pin<Box<F>> {
    let mut call = Box::pin(call);
    assert!(call.as_mut().poll(&mut Context::from_waker(Waker::noop())).is_pending());
    call
}

#[track_caller]
fn invalid_option<T: std::fmt::Debug>(outcome: stonelog::Result<T>) -> &'static str {
    match outcome {
        Err(Error::InvalidOption { option, .. }) => option,
        other => panic!("{other:?}"),
    }
}

#[test]
fn a_shared_queue_changes_its_size_and_its_rule_for_a_full_queue_separately() {
    let disk = Arc::new(SimDisk::new(1));
    let stored_after = |options: QueueOptions| {
        let queue = options.shared(true).disk(disk.clone()).open(DIRECTORY).unwrap();
        let settings = queue.settings().unwrap();
        (settings.max_bytes, settings.when_full)
    };
    let new = QueueOptions::new;
    let both = new().when_full(WhenFull::Refuse).max_bytes(1 << 20, None);
    assert_eq!(stored_after(both), (Some(1 << 20), WhenFull::Refuse));
    assert_eq!(stored_after(new().when_full(WhenFull::DropOldest)), (Some(1 << 20), WhenFull::DropOldest));
    assert_eq!(stored_after(new().max_bytes(2 << 20, None)), (Some(2 << 20), WhenFull::DropOldest));
}

#[test]
fn each_form_of_a_push_takes_its_options() {
    both_kinds(QueueOptions::new(), |queue, _| {
        let priority = |priority| PushOptions::new().priority(priority);
        assert_eq!(queue.push_batch_with(["a", "b"], &priority(i8::MIN)).unwrap(), 0..2);
        assert_eq!(block_on(queue.push_batch_with_async(["c"], &priority(i8::MAX))).unwrap(), 2..3);
        queue.push("d").unwrap();
        let first = queue.push_with("e", &priority(-3).key([0xFF; 255]).delay(TEN_YEARS)).unwrap();
        let second = block_on(queue.push_with_async("f", &priority(9).key([0xFF; 255]))).unwrap();
        assert_eq!([(first.id, first.is_new), (second.id, second.is_new)], [(4, true), (4, false)]);
        assert_eq!(queue.id_of_key(&[0xFF; 255]).unwrap(), Some(4));

        let job = block_on(queue.job_async(4)).unwrap().unwrap();
        assert_eq!((job.bytes, job.priority, job.key), (b"e".to_vec(), -3, Some(vec![0xFF; 255])));
        assert_eq!(job.due_at, Some(job.pushed_at + TEN_YEARS));
        assert_eq!(block_on(queue.run_now_async([4])).unwrap(), 1);
        let jobs = queue.take_batch(9, 99, Duration::ZERO).unwrap();
        assert_eq!(Vec::from_iter(jobs.iter().map(Job::id)), [2, 3, 4, 0, 1]);
    });
}

#[test]
fn bad_input_names_its_option_and_stores_nothing() {
    both_kinds(QueueOptions::new(), |queue, _| {
        for length in [0, 256] {
            assert_eq!(invalid_option(queue.push_with("a", &PushOptions::new().key(vec![7; length]))), "key");
        }
        for jobs in 0..3 {
            assert_eq!(
                invalid_option(queue.push_batch_with(vec!["a"; jobs], &PushOptions::new().key("k"))),
                "key"
            );
        }
        for delay in [TEN_YEARS + Duration::from_nanos(1), Duration::MAX] {
            assert_eq!(
                invalid_option(block_on(queue.push_with_async("a", &PushOptions::new().delay(delay)))),
                "delay"
            );
        }
        assert_eq!(queue.push("a").unwrap(), 0);
    });
}

#[test]
fn only_a_shared_queue_stores_its_options() {
    for (is_shared, attempts) in [(false, 5), (true, 1)] {
        let options = QueueOptions::new().disk(Arc::new(SimDisk::new(1))).shared(is_shared);
        options.clone().max_attempts(1).open(DIRECTORY).unwrap().close().unwrap();
        let queue = options.open(DIRECTORY).unwrap();
        queue.push("a").unwrap();
        while let Some(job) = queue.take(Duration::ZERO).unwrap() {
            job.fail("down").unwrap();
        }
        assert_eq!(queue.job(0).unwrap().unwrap().attempts, attempts, "shared: {is_shared}");
    }
}

#[test]
fn a_refused_opening_creates_nothing() {
    for is_shared in [false, true] {
        let home = tempfile::tempdir().unwrap();
        let options = || QueueOptions::new().shared(is_shared);
        for directory in [home.path().to_path_buf(), home.path().join("a/b")] {
            assert!(matches!(options().create_if_missing(false).open(&directory), Err(Error::NoLog { .. })));
            for jobs in [0, 99, 10_000_001] {
                assert_eq!(
                    invalid_option(options().max_tracked_jobs(jobs).open(&directory)),
                    "max_tracked_jobs"
                );
            }
        }
        assert_eq!(home.path().read_dir().unwrap().count(), 0);
        options().open(&home).unwrap();
        options().create_if_missing(false).open(&home).unwrap();
    }
}

#[test]
fn one_job_costs_a_few_reads_whatever_the_backlog() {
    both_kinds(QueueOptions::new(), |queue, disk| {
        for first in (0..10_000u64).step_by(100) {
            queue.push_batch((first..first + 100).map(|id| id.to_le_bytes().repeat(200))).unwrap();
        }
        let start = disk.steps();
        assert_eq!(queue.job(9999).unwrap().unwrap().bytes[..8], 9999u64.to_le_bytes());
        let for_one = disk.steps() - start;
        assert_eq!(queue.jobs(None).count(), 10_000);
        let for_all = disk.steps() - start - for_one;
        assert!(for_one * 10 < for_all, "{for_one} and {for_all}");
        queue.cancel([5000]).unwrap();
        for id in [5000, 10_000, u64::MAX] {
            assert_eq!(queue.job(id).unwrap(), None);
        }
    });
}

#[test]
fn run_now_durably_ends_only_delays() {
    both_kinds(QueueOptions::new().backoff(9 * HOUR, 9 * HOUR), |queue, disk| {
        queue.push_batch(["pauses", "failed", "running", "waiting"]).unwrap();
        take(queue).fail("down").unwrap();
        take(queue).set_aside("never").unwrap();
        let _running = take(queue);
        queue.push_with("due", &PushOptions::new().delay(HOUR)).unwrap();
        queue.push_with("delayed", &PushOptions::new().delay(2 * HOUR)).unwrap();
        let before = queue.job(0).unwrap().unwrap();
        pass(disk, HOUR);
        assert_eq!(queue.run_now([0, 0, 1, 2, 3, 4, 5, 6, u64::MAX]).unwrap(), 2);

        let queue = QueueOptions::new().disk(Arc::new(after(disk, Loss::LoseAll))).open(DIRECTORY).unwrap();
        assert_eq!(queue.stats().map(|stats| (stats.delayed, stats.failed)).unwrap(), (0, 1));
        let job = queue.job(0).unwrap().unwrap();
        assert_eq!((job.attempts, job.failed_at, job.reason), (1, before.failed_at, before.reason));
    });
}

#[test]
fn the_wait_of_a_job_begins_when_it_is_due() {
    both_kinds(QueueOptions::new(), |queue, disk| {
        let after_hours = |hours| {
            pass(disk, hours * HOUR);
            queue.stats().unwrap().oldest_due
        };
        queue.push_with("reminder", &PushOptions::new().delay(5 * HOUR)).unwrap();
        assert_eq!(after_hours(4), None);
        assert_eq!(after_hours(2), Some(HOUR));
        let _running = take(queue);
        assert_eq!(after_hours(1), None);
        queue.push_with("starves", &PushOptions::new().priority(-1)).unwrap();
        assert_eq!(after_hours(1), Some(HOUR));
        queue.push("plain").unwrap();
        assert_eq!(after_hours(1), Some(2 * HOUR));
        queue.cancel([1]).unwrap();
        assert_eq!(after_hours(2), Some(3 * HOUR));
    });
}

#[test]
fn a_process_is_taking_while_it_waits_works_or_asks() {
    both_kinds(QueueOptions::new(), |queue, disk| {
        let taking_after = |time| {
            pass(disk, time);
            queue.stats().unwrap().taking_processes.unwrap()
        };
        assert_eq!(taking_after(Duration::ZERO), 0);
        assert!(queue.take(Duration::ZERO).unwrap().is_none());
        assert_eq!([Duration::from_secs(59), HOUR].map(taking_after), [1, 0]);
        let waiting = begin(queue.take_async(Duration::MAX));
        assert_eq!(taking_after(HOUR), 1);
        queue.push("long").unwrap();
        let job = block_on(waiting).unwrap().unwrap();
        assert_eq!(taking_after(HOUR), 1);
        job.fail("down").unwrap();
        assert_eq!([Duration::ZERO, HOUR].map(taking_after), [1, 0]);
    });
}

#[test]
fn a_running_job_names_its_process_and_its_start_while_many_others_pass() {
    both_kinds(QueueOptions::new(), |queue, disk| {
        let running = || queue.job(0).unwrap().map(|job| (job.process_id, job.taken_at)).unwrap();
        queue.push_batch(["job"; 200]).unwrap();
        pass(disk, HOUR);
        let taken_at = UNIX_EPOCH + Duration::from_millis(disk.now_millis());
        let long = take(queue);
        pass(disk, HOUR);
        let mut next = Some(take(queue));
        while let Some(job) = next {
            next = job.ack_and_take().unwrap();
        }
        assert_eq!(queue.stats().unwrap().waiting, 0);
        assert_eq!(running(), (Some(disk.process_id()), Some(taken_at)));
        queue.give_back(long).unwrap();
        assert_eq!(running(), (None, None));
    });
}

#[test]
fn one_call_acknowledges_a_job_and_takes_the_next() {
    both_kinds(QueueOptions::new(), |queue, disk| {
        queue.push_batch(["first", "second", "third", "fourth"]).unwrap();
        let second = take(queue).ack_and_take().unwrap().unwrap();
        let durable = QueueOptions::new().disk(Arc::new(after(disk, Loss::LoseAll))).open(DIRECTORY).unwrap();
        assert_eq!(durable.job(0).unwrap(), None);
        let third = testkit::common::poll_to_end(second.ack_and_take_async()).0.unwrap().unwrap();
        assert_eq!((&*third, third.attempts()), (&b"third"[..], 1));
        queue.stop();
        assert!(third.ack_and_take().unwrap().is_none());
        let stats = queue.stats().unwrap();
        assert_eq!([stats.waiting, stats.running], [1, 0]);
    });
}

#[test]
fn a_push_that_waits_at_the_limit_holds_up_no_plain_one() {
    both_kinds(QueueOptions::new().max_tracked_jobs(100), |queue, _| {
        let urgent = PushOptions::new().priority(1);
        queue.push_batch_with(["a"; 99], &urgent).unwrap();
        let waiting = begin(queue.push_batch_with_async(["b", "c"], &urgent));
        // It would fit, but must not overtake.
        let refused = try_push_with(queue, vec![b"d"], &urgent).unwrap_err();
        assert!(matches!(refused, Error::QueueFull { limit: stonelog::QueueLimit::TrackedJobs, .. }));
        assert_eq!(invalid_option(queue.push_batch_with(["never fits"; 101], &urgent)), "max_tracked_jobs");
        assert_eq!(queue.push("plain").unwrap(), 99);
        take(queue).ack().unwrap();
        assert_eq!(block_on(waiting).unwrap(), 100..102);
    });
}

#[test]
fn the_files_show_the_limits_and_a_stall() {
    both_kinds(
        QueueOptions::new().max_tracked_jobs(100).max_bytes(8 << 20, WhenFull::Refuse),
        |queue, disk| {
            let report =
                || queue_report(Arc::new(after(disk, Loss::LoseAll)), Path::new(DIRECTORY)).unwrap().unwrap();
            queue.push_batch(["a"; 100]).unwrap();
            assert!(!report().is_stalled);
            (0..100).for_each(|_| take(queue).retry_after(HOUR).unwrap());
            queue.push("stalled").unwrap();
            queue.close().unwrap();
            let report = report();
            assert_eq!((report.settings.max_bytes, report.settings.max_tracked_jobs), (Some(8 << 20), 100));
            assert_eq!((report.tracked_jobs, report.is_stalled), (100, true));
        },
    );
}

#[test]
fn a_late_job_that_is_set_aside_swallows_no_push() {
    both_kinds(QueueOptions::new().time_limit(HOUR).max_attempts(1), |queue, disk| {
        let push = || queue.push_with("a", &PushOptions::new().key("k")).unwrap().is_new;
        assert!(push());
        let _hanging = take(queue);
        assert!(!push());
        pass(disk, HOUR);
        assert!(push());
    });
}

/// Only without sharing: an owner cannot see whether a task of another process is polled.
#[test]
fn a_task_that_is_not_polled_gets_no_job_and_passes_its_turn_on() {
    let queue = QueueOptions::new().disk(Arc::new(SimDisk::new(1))).open(DIRECTORY).unwrap();
    let [first, second] = [(); 2].map(|()| begin(queue.take_async(Duration::MAX)));
    queue.push("a").unwrap();
    drop(first);
    assert_eq!(queue.job(0).unwrap().unwrap().state, JobState::Waiting);
    assert_eq!(block_on(second).unwrap().unwrap().attempts(), 1);
}
