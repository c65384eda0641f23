//! What each call of a queue does, and how it refuses bad input.

use std::path::Path;
use std::sync::Arc;
use std::time::Duration;

use stonelog::disk::Disk;
use stonelog::disk::sim::{Loss, Operation, SimDisk};
use stonelog::internals::LogInternals;
use stonelog::internals::SimInternals;
use stonelog::internals::queue_stats;
use stonelog::{Backups, Error, RestorePoint, WhenFull};
use testkit::DIRECTORY;
use testkit::common::{self, after, files, killed};

use super::{HOUR, MIB, content, disk, drain, failed_ids, open, options, pass, small, take};

#[test]
fn a_push_and_an_acknowledgement_survive_a_power_cut() {
    let disk = disk(1);
    let queue = open(&disk);
    for id in 0..20 {
        assert_eq!(queue.push(content(id, 10)).unwrap(), id);
        assert_eq!(drain(&open(&after(&disk, Loss::LoseAll))), [id]);
        take(&queue).ack().unwrap();
        assert_eq!(drain(&open(&after(&disk, Loss::LoseAll))), [0u64; 0]);
    }
    assert_eq!(queue.push_batch([""; 0]).unwrap(), 20..20);
}

#[test]
fn the_delay_of_a_retry_survives_a_power_cut() {
    let disk = disk(1);
    let queue = open(&disk);
    queue.push("later").unwrap();
    take(&queue).retry_after(Duration::from_secs(2)).unwrap();
    assert_eq!(open(&after(&disk, Loss::LoseAll)).stats().unwrap().delayed, 1);
}

#[test]
fn a_queue_that_is_restored_to_its_first_record_has_lost_nothing() {
    let disk = disk(1);
    open(&disk).close().unwrap();
    let backups = Backups::new("/backup").options(common::options(&disk));
    backups.save(&common::options(&disk).open_read_only(DIRECTORY).unwrap()).unwrap();
    backups.restore("/restored", RestorePoint::newest().offset(1).records_only()).unwrap();
    for id in 0..2 {
        let queue = options(&disk).open("/restored").unwrap();
        assert_eq!(queue.stats().unwrap().uncounted_losses, 0);
        assert_eq!(queue.push("first").unwrap(), id);
        queue.close().unwrap();
    }
}

#[test]
fn a_job_whose_worker_panics_comes_again() {
    let queue = open(&disk(1));
    queue.push_batch(["first", "second"]).unwrap();
    let worker = queue.clone();
    let panicked = std::thread::spawn(move || assert!(take(&worker).is_empty(), "on purpose")).join();
    assert!(panicked.is_err());
    let again = take(&queue);
    assert_eq!((&*again, again.attempts()), (&b"first"[..], 2));
}

#[test]
fn a_job_that_kills_the_process_is_set_aside() {
    for seed in 0..10 {
        let mut disk = disk(seed);
        open(&disk).push_batch([content(0, 9), content(1, 9)]).unwrap();
        for attempt in 1..=5 {
            let queue = open(&disk);
            let job = take(&queue);
            assert_eq!((job.id(), job.attempts()), (0, attempt));
            disk = killed(&disk);
        }
        let queue = open(&disk);
        assert_eq!(drain(&queue), [1]);
        assert_eq!(failed_ids(&queue), [0]);
        assert_eq!(queue.retry_failed(failed_ids(&queue)).unwrap(), 1);
        assert_eq!(take(&open(&after(&disk, Loss::LoseAll))).attempts(), 1);
    }
}

#[test]
fn a_delay_survives_a_kill_and_a_clock_that_goes_back() {
    let disk = disk(1);
    let queue = open(&disk);
    queue.push(content(0, 9)).unwrap();
    pass(&disk, 10_000 * HOUR);
    take(&queue).retry_after(HOUR).unwrap();

    for time in [HOUR - Duration::from_millis(1), HOUR] {
        let later = killed(&disk);
        pass(&later, time);
        assert_eq!(drain(&open(&later)).len(), usize::from(time == HOUR));
    }
    disk.set_now_millis(disk.now_millis() - 5000 * 3_600_000);
    let restarted = killed(&disk);
    for (disk, queue) in [(&disk, queue), (&restarted, open(&restarted))] {
        assert!(drain(&queue).is_empty());
        pass(disk, HOUR + Duration::from_secs(1));
        assert_eq!(drain(&queue), [0]);
    }
}

#[test]
fn the_queue_stays_open_for_its_jobs() {
    let disk = disk(1);
    let queue = open(&disk);
    queue.push_batch([content(0, 9), content(1, 9)]).unwrap();
    let job = take(&queue);
    drop(queue);
    assert!(matches!(options(&disk).open(DIRECTORY), Err(Error::Locked { .. })));
    job.ack().unwrap();

    let queue = open(&disk);
    let job = take(&queue);
    queue.close().unwrap();
    queue.close().unwrap();
    assert!(matches!(queue.push("late"), Err(Error::Closed)));
    assert!(matches!(job.ack(), Err(Error::Closed)));
    assert_eq!(drain(&open(&disk)), [1]);
}

#[test]
fn what_can_never_fit_is_refused_at_once() {
    let disk = disk(1);
    let queue = small(&disk, WhenFull::DropOldest).open(DIRECTORY).unwrap();
    queue.push(content(0, 65_536)).unwrap();
    let job = queue.push(vec![0; 65_537]).unwrap_err();
    assert!(
        matches!(job, Error::TooLarge { what: stonelog::Oversized::Job, bytes: 65_537, limit: 65_536 }),
        "{job}"
    );
    assert!(job.to_string().contains("max_bytes"), "{job}");
    let batch = queue.push_batch([[0; 40_000]; 2]).unwrap_err();
    assert!(matches!(batch, Error::TooLarge { what: stonelog::Oversized::BatchOfJobs, .. }), "{batch}");
    assert_eq!(drain(&queue), [0]);

    let tiny = options(&disk).max_bytes(MIB - 1, WhenFull::Refuse).open("/other");
    assert!(matches!(tiny, Err(Error::InvalidOption { option: "max_bytes", .. })));
    let never = options(&disk).max_attempts(0).open("/other");
    assert!(matches!(never, Err(Error::InvalidOption { option: "max_attempts", .. })));
    assert!(!disk.exists(Path::new("/other")).unwrap());
}

#[test]
fn a_plain_log_is_refused_and_stays_unchanged() {
    let disk = disk(1);
    let log = common::open(&disk);
    common::append(&log, 100);
    let crashed = killed(&disk);
    let damaged = killed(&disk);
    damaged.remove_file("/log/MANIFEST").unwrap();
    log.close().unwrap();
    for disk in [disk, crashed, damaged] {
        let before = files(&disk);
        let refused = options(&disk).open(DIRECTORY).unwrap_err();
        assert!(matches!(refused, Error::NotAQueue { .. }) && refused.to_string().contains("plain log"));
        assert!(files(&disk) == before);
        assert_eq!(queue_stats(Arc::new(disk), Path::new(DIRECTORY)).unwrap(), None);
    }
}

/// The log of a queue, as a release that lets it append would have it.
fn unmarked_log(disk: &SimDisk) -> stonelog::Log {
    common::open(disk).remove_meta("queue/version-5").unwrap();
    common::open(disk)
}

#[test]
fn a_log_refuses_to_move_the_end_of_a_queue() {
    let disk = disk(1);
    let queue = open(&disk);
    queue.push(content(0, 9)).unwrap();
    let crashed = killed(&disk);
    queue.close().unwrap();
    for (disk, writes_through) in [(disk.fork(), false), (disk, true), (crashed, false)] {
        let durability = stonelog::Durability::Manual;
        let log = common::options(&disk)
            .durability(durability)
            .write_through(writes_through)
            .open(DIRECTORY)
            .unwrap();
        let offsets = log.offsets();
        let outcomes = [
            log.append("by mistake").map(drop),
            log.append_batch(["by", "mistake"]).map(drop),
            log.submit("by mistake").wait().map(drop),
            log.try_submit_batch(["by mistake"]).map(drop),
            log.truncate_back(offsets.start),
            log.reset_to(offsets.end + 5),
        ];
        for refused in outcomes.map(Result::unwrap_err) {
            assert!(matches!(refused, Error::ReadOnly { .. }) && refused.to_string().contains("is a queue"));
        }
        assert_eq!(log.offsets(), offsets);
        log.close().unwrap();
        assert_eq!(drain(&open(&disk)), [0]);
    }
}

#[test]
fn a_queue_skips_a_foreign_record() {
    for begins_segment in [false, true] {
        let disk = disk(1);
        let open = |disk: &SimDisk| small(disk, WhenFull::Refuse).open(DIRECTORY).unwrap();
        open(&disk).push(content(0, 9)).unwrap();
        let log = unmarked_log(&disk);
        if begins_segment {
            log.seal().unwrap();
        }
        log.append("by mistake").unwrap();
        drop(log);
        let queue = open(&disk);
        // The record passes through each place in the log, and is deleted in the end.
        for id in 1..30 {
            queue.push(content(id, 5000)).unwrap();
            assert_eq!(drain(&open(&killed(&disk))), [id - 1, id]);
            take(&queue).ack().unwrap();
        }
        let stats = queue.stats().unwrap();
        assert_eq!([stats.lost, stats.uncounted_losses], [0, 0]);
    }
}

#[test]
fn a_record_of_a_later_release_is_not_skipped() {
    let disk = disk(1);
    open(&disk).push(content(0, 9)).unwrap();
    let offset = unmarked_log(&disk).append([&[0xF5, b'Q', 99][..], &[0; 29]].concat()).unwrap();
    let refused = options(&disk).open(DIRECTORY).unwrap_err().to_string();
    assert!(refused.contains(&format!("record at offset {offset} needs a newer")), "{refused}");
}

#[test]
fn another_process_sees_the_same_counts() {
    let disk = disk(1);
    let queue = options(&disk).max_attempts(2).open(DIRECTORY).unwrap();
    queue.push("fails").unwrap();
    pass(&disk, HOUR);
    queue.push_batch(["runs", "is delayed", "waits"]).unwrap();
    (0..2).for_each(|_| drop(take(&queue)));
    let _running = take(&queue);
    take(&queue).retry_after(9 * HOUR).unwrap();
    pass(&disk, HOUR);
    queue.push("waits too").unwrap();

    let stats = queue.stats().unwrap();
    assert_eq!([stats.waiting, stats.delayed, stats.running, stats.failed], [3, 1, 1, 1]);
    assert_eq!(stats.oldest, Some(HOUR));
    assert_eq!(queue_stats(Arc::new(disk), Path::new(DIRECTORY)).unwrap(), Some(stats));
}

#[test]
fn an_opening_does_not_read_the_backlog() {
    let read_by_opening = |jobs: u64| {
        let disk = disk(1);
        let queue = open(&disk);
        for _ in 0..jobs / 1000 {
            queue.push_batch([[7; 100]; 1000]).unwrap();
        }
        (0..50).for_each(|_| take(&queue).ack().unwrap());
        let crashed = killed(&disk);
        crashed.record_trace(true);
        let opened = open(&crashed);
        let reads = crashed.trace().into_iter().filter(|step| step.operation == Operation::Read);
        assert_eq!(opened.stats().unwrap().waiting, jobs - 50);
        reads.map(|step| step.length).sum::<u64>()
    };
    // The jobs take 30 MB. The log's recovery reads one segment a few times.
    let bytes = read_by_opening(200_000);
    assert!(bytes < 8 * MIB, "{bytes}");
}

#[test]
fn the_number_of_tracked_jobs_has_a_limit() {
    const MOST: u64 = 100_000;
    let disk = disk(1);
    let queue = options(&disk).max_attempts(1).open(DIRECTORY).unwrap();
    queue.push_batch((0..MOST + 2).map(|_| "")).unwrap();
    let running = take(&queue);
    (1..MOST).for_each(|_| drop(take(&queue)));
    assert!(queue.take(Duration::ZERO).unwrap().is_none());
    drop(running);
    let refused = queue.take(Duration::ZERO).unwrap_err();
    assert!(matches!(refused, Error::QueueFull { .. }) && refused.to_string().contains("failed jobs"));

    let dropping = options(&killed(&disk)).max_attempts(1).max_bytes(u64::MAX, WhenFull::DropOldest);
    let dropping = dropping.open(DIRECTORY).unwrap();
    assert_eq!(take(&dropping).id(), MOST);
    assert_eq!(dropping.stats().unwrap().dropped, 1);

    queue.discard_failed([7]).unwrap();
    assert_eq!(drain(&queue), [MOST, MOST + 1]);
}
