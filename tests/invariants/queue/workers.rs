//! Backoffs, batches, delays, time limits and reasons: one story for each promise.

use std::time::{Duration, SystemTime};

use stonelog::disk::sim::{Loss, Operation, SimDisk};
use stonelog::disk::{Background, Disk};
use stonelog::internals::SimInternals;
use stonelog::{Error, Job, JobState, Queue, QueueOptions, WhenFull};
use testkit::DIRECTORY;
use testkit::common::{self, after, killed};
use testkit::waits::spawn_blocked;

use super::copies::WAYS;
use super::{
    HOUR, content, delayed, disk, drain, failed_ids, manifest_version, open, options, pass, small, take,
};

const SECOND: Duration = Duration::from_secs(1);
const NOW: Duration = Duration::ZERO;

fn with_backoff(disk: &SimDisk) -> QueueOptions {
    options(disk).backoff(SECOND, 600 * SECOND)
}

fn push(queue: &Queue, jobs: u64) {
    queue.push_batch((0..jobs).map(|id| content(id, 10))).unwrap();
}

fn ids(jobs: &[Job]) -> Vec<u64> {
    jobs.iter().map(Job::id).collect()
}

fn listed(queue: &Queue, state: JobState) -> Vec<u64> {
    queue.jobs(Some(state)).map(|job| job.unwrap().id).collect()
}

fn reasons(queue: &Queue) -> Vec<String> {
    queue.jobs(None).filter_map(|job| job.unwrap().reason).collect()
}

fn clock(disk: &SimDisk) -> SystemTime {
    SystemTime::UNIX_EPOCH + Duration::from_millis(disk.now_millis())
}

/// The length of each such operation during `work`.
pub fn traced(disk: &SimDisk, operation: Operation, work: impl FnOnce()) -> Vec<u64> {
    // This forgets any earlier trace.
    disk.record_trace(false);
    disk.record_trace(true);
    work();
    disk.trace().into_iter().filter(|step| step.operation == operation).map(|step| step.length).collect()
}

#[test]
fn a_backoff_doubles_and_outlasts_a_day() {
    let disk = disk(1);
    let queue = with_backoff(&disk).open(DIRECTORY).unwrap();
    push(&queue, 1);
    let mut pauses = Vec::new();
    let mut longest = SECOND;
    loop {
        take(&queue).fail("no route").unwrap();
        let Some(due_at) = queue.jobs(None).next().unwrap().unwrap().due_at else { break };
        let pause = due_at.duration_since(clock(&disk)).unwrap();
        assert!(longest * 3 / 4 <= pause && pause <= longest, "{pause:?} of {longest:?}");
        assert!(queue.take(NOW).unwrap().is_none());
        pass(&disk, pause);
        pauses.push(pause);
        longest = (2 * longest).min(600 * SECOND);
    }
    assert!((24 * HOUR..33 * HOUR).contains(&pauses.iter().sum()));
    assert!(pauses[20..].windows(2).any(|pair| pair[0] != pair[1]), "there is no jitter");
    assert_eq!(failed_ids(&queue), [0]);
}

#[test]
fn with_a_backoff_a_job_that_kills_its_process_takes_no_other_along() {
    for (max_attempts, expected_crashes) in [(None, 5), (Some(1), 2), (Some(3), 3)] {
        let mut disk = disk(1);
        push(&open(&disk), 8);
        let mut crashes = 0;
        let queue = 'life: loop {
            let options = max_attempts.into_iter().fold(with_backoff(&disk), QueueOptions::max_attempts);
            let queue = options.open(DIRECTORY).unwrap();
            pass(&disk, HOUR);
            loop {
                // Each of eight threads takes what it can get.
                let jobs: Vec<Job> = (0..8).filter_map(|_| queue.take(NOW).unwrap()).collect();
                if jobs.is_empty() {
                    break 'life queue;
                }
                if ids(&jobs).contains(&3) {
                    crashes += 1;
                    disk = killed(&disk);
                    break;
                }
                queue.ack_batch(jobs).unwrap();
            }
        };
        assert_eq!((failed_ids(&queue), queue.stats().unwrap().waiting), (vec![3], 0));
        assert_eq!(crashes, expected_crashes);
        assert!(reasons(&queue)[0].contains("crashed"));
    }
}

#[test]
fn a_batch_keeps_its_limits_and_takes_one_sync() {
    let disk = disk(1);
    let queue = open(&disk);
    push(&queue, 600);
    assert_eq!(ids(&queue.take_batch(9, 39, NOW).unwrap()), [0, 1, 2]);
    assert_eq!(ids(&queue.take_batch(9, 1, NOW).unwrap()), [0]);
    let (even, _odd): (Vec<Job>, _) =
        queue.take_batch(500, usize::MAX, NOW).unwrap().into_iter().partition(|job| job.id() % 2 == 0);
    // The simulated disk runs background work within calls. This ends it.
    (0..20).for_each(|_| assert_eq!(queue.retry_failed([]).unwrap(), 0));
    assert_eq!(traced(&disk, Operation::Sync, || queue.ack_batch(even).unwrap()).len(), 1);
    assert!(drain(&open(&after(&disk, Loss::LoseAll))).into_iter().eq((1..500).step_by(2).chain(500..600)));
}

#[test]
fn borrowed_jobs_keep_their_place_and_their_attempts() {
    let disk = disk(1);
    let open =
        |disk: &SimDisk| with_backoff(disk).max_attempts(1).time_limit(SECOND).open(DIRECTORY).unwrap();
    let queue = open(&disk);
    push(&queue, 5);
    let end = || common::open(&killed(&disk)).offsets().end;
    let before = end();
    for _ in 0..100 {
        let mut jobs = queue.borrow_batch(3, 100, NOW).unwrap();
        pass(&disk, HOUR);
        assert_eq!((ids(&jobs), listed(&queue, JobState::Running)), (vec![0, 1, 2], vec![0, 1, 2]));
        jobs.remove(0).fail("the link is down").unwrap();
    }
    assert_eq!(end(), before, "an outage must not wear out the flash");
    let _jobs = queue.borrow_batch(3, 100, NOW).unwrap();
    // A checkpoint lists them while they are borrowed.
    queue.push(content(5, 400_000)).unwrap();
    let jobs = open(&killed(&disk)).take_batch(9, usize::MAX, NOW).unwrap();
    assert!(jobs.iter().map(|job| (job.id(), job.attempts())).eq((0..6).map(|id| (id, 1))));
}

#[test]
fn a_delayed_push_survives_a_power_cut_and_a_step_of_the_clock() {
    // After a short step, the job keeps its due time. After a long one, its delay begins again.
    for (step, wait) in [(NOW, HOUR), (2 * SECOND, HOUR + 2 * SECOND), (3 * HOUR, HOUR)] {
        let disk = disk(1);
        disk.set_now_millis(1_700_000_000_000);
        let queue = open(&disk);
        queue.push_with(content(0, 10), &delayed(HOUR)).unwrap();
        let cut = after(&disk, Loss::LoseAll);
        for (disk, queue) in [(&disk, queue), (&cut, open(&cut))] {
            disk.set_now_millis(disk.now_millis() - step.as_millis() as u64);
            queue.push(content(1, 10)).unwrap();
            assert_eq!(drain(&queue), [1]);
            pass(disk, wait - SECOND);
            assert_eq!(listed(&queue, JobState::Delayed), [0]);
            pass(disk, SECOND);
            assert_eq!(take(&queue).attempts(), 1);
        }
    }
}

#[test]
fn delayed_pushes_leave_room_for_ready_jobs() {
    let queue = open(&disk(1));
    stonelog::internals::try_push_with(&queue, vec![b""; 95_000], &delayed(HOUR)).unwrap();
    let refused = queue.push_with("one more", &delayed(HOUR)).unwrap_err();
    assert!(matches!(refused, Error::QueueFull { .. }) && refused.to_string().contains("95,000"));
    queue.push("").unwrap();
    assert_eq!(drain(&queue), [95_000]);
}

#[test]
fn a_late_worker_does_not_disturb_the_next_attempt() {
    let calls: [fn(Job) -> stonelog::Result<()>; 5] = [
        Job::ack,
        |job| job.fail("late"),
        |job| job.set_aside("late"),
        |job| job.retry_after(HOUR),
        |job| job.extend(),
    ];
    for call in calls {
        let disk = disk(1);
        let queue = options(&disk).time_limit(10 * SECOND).open(DIRECTORY).unwrap();
        push(&queue, 1);
        let late = take(&queue);
        pass(&disk, 9 * SECOND);
        late.extend().unwrap();
        pass(&disk, 9 * SECOND);
        assert!(queue.take(NOW).unwrap().is_none());
        pass(&disk, SECOND);
        assert_eq!(reasons(&queue), ["it exceeded its time limit"]);
        let next = take(&queue);
        assert!(matches!(call(late), Err(Error::JobExpired { id: 0, .. })));
        assert_eq!((listed(&queue, JobState::Running), next.attempts()), (vec![0], 2));
        next.ack().unwrap();
    }
}

#[test]
fn a_reason_is_bounded_and_outlives_its_segment_and_each_copy() {
    let disk = disk(1);
    disk.set_now_millis(1_700_000_000_000);
    let queue = small(&disk, WhenFull::Refuse).open(DIRECTORY).unwrap();
    push(&queue, 1);
    take(&queue).fail("an earlier one").unwrap();
    take(&queue).set_aside("€".repeat(5000)).unwrap();
    let expected = (2, Some(clock(&disk)), Some("€".repeat(333)));
    let mut disks = vec![after(&disk, Loss::LoseAll)];
    for _ in 0..60 {
        pass(&disk, HOUR);
        queue.push([7; 20_000]).unwrap();
        take(&queue).ack().unwrap();
    }
    queue.close().unwrap();
    disks.extend(WAYS.map(|way| way.copy(&disk)));
    for disk in disks {
        let queue = open(&disk);
        let failed = queue.failed().next().unwrap().unwrap();
        assert_eq!((failed.attempts, failed.failed_at, failed.reason), expected);
        assert_eq!(manifest_version(&disk), 5);
        queue.retry_failed([0]).unwrap();
        assert_eq!(reasons(&queue), [""; 0]);
    }
}

#[test]
fn the_version_rises_before_the_first_record() {
    let disk = disk(1);
    disk.record_moments(true);
    push(&open(&disk), 1);
    let has_records = |disk: &SimDisk| !common::open(&killed(disk)).offsets().is_empty();
    let moments = Vec::from_iter(disk.take_moments().into_iter().filter(|moment| has_records(&moment.disk)));
    assert!(!moments.is_empty());
    for moment in moments {
        assert_eq!(manifest_version(&after(&moment.disk, Loss::LoseAll)), 5);
    }
}

#[test]
fn cancelling_reads_little_and_spares_running_jobs() {
    let disk = disk(1);
    let queue = open(&disk);
    push(&queue, 20_000);
    let running = take(&queue);
    let cancel = || assert_eq!(queue.cancel([19_000, 0, 19_000, 5]).unwrap(), 2);
    let bytes: u64 = traced(&disk, Operation::Read, cancel).iter().sum();
    assert!(bytes < 100_000, "it has read {bytes} bytes, of 1.3 MB");
    assert!(
        listed(&queue, JobState::Waiting).into_iter().eq((1..20_000).filter(|id| ![5, 19_000].contains(id)))
    );
    take(&queue).set_aside("").unwrap();
    assert_eq!(queue.clear().unwrap(), 19_997);
    assert_eq!(drain(&open(&after(&disk, Loss::LoseAll))), [0]);
    running.ack().unwrap();
}

#[test]
fn a_stop_ends_the_takes_but_not_the_running_jobs() {
    let queue = open(&disk(1).with_background(Background::Threads));
    push(&queue, 1);
    let running = take(&queue);
    let workers =
        [queue.clone(), queue.clone()].map(|queue| spawn_blocked(move || queue.take(Duration::MAX)));
    queue.stop();
    assert!(workers.into_iter().all(|worker| worker.join().unwrap().unwrap().is_none()));
    queue.push("for the next start").unwrap();
    assert!(queue.is_stopped() && queue.take_batch(5, 100, Duration::MAX).unwrap().is_empty());
    running.ack().unwrap();
}

#[test]
fn bad_input_names_its_cause_and_loses_nothing() {
    let disk = disk(1);
    let queue = open(&disk);
    push(&queue, 2);
    let other = || options(&disk);
    for (outcome, cause) in [
        (queue.take_batch(0, 100, NOW).map(drop), "max_jobs: it is 0"),
        (queue.borrow_batch(1, 0, NOW).map(drop), "max_bytes: it is 0"),
        (queue.push_with("x", &delayed(3653 * 24 * HOUR + SECOND)).map(drop), "ten years"),
        (queue.cancel([0, 2]).map(drop), "never had a job 2"),
        (other().open("/other").unwrap().ack_batch([take(&queue)]), "another Queue"),
        (other().backoff(HOUR, SECOND).open("/other").map(drop), "backoff"),
        (other().backoff(NOW, SECOND).open("/other").map(drop), "backoff"),
        (other().time_limit(NOW).open("/other").map(drop), "time_limit"),
    ] {
        let error = outcome.unwrap_err();
        assert!(matches!(error, Error::InvalidOption { .. }) && error.to_string().contains(cause), "{error}");
    }
    assert_eq!(drain(&queue), [0, 1]);
}

#[test]
fn single_takes_share_their_reads() {
    let disk = disk(1);
    let queue = open(&disk);
    queue.push_batch((0..2000).map(|id| content(id, 128))).unwrap();
    let reads = traced(&disk, Operation::Read, || assert_eq!(super::drain(&queue).len(), 2000)).len();
    assert!(reads < 100, "{reads} reads");
}
