//! Tests retention. The log deletes exactly as many records as the retention limits require. The
//! limits work on an idle log and on a full disk too. The log keeps records that a consumer still
//! needs, unless they exceed a limit such as `max_held_bytes`.

use std::time::Duration;

use stonelog::disk::sim::{Loss, SimDisk};
use stonelog::internals::SimInternals;
use stonelog::{DamagePolicy, Error, Log, Options, Retention};

use testkit::common::{DIRECTORY, SEGMENT, after, append, check, killed, options, stores};

const HOUR: u64 = 3_600_000;
const HOURS: fn(u64) -> Duration = |hours| Duration::from_secs(hours * 3600);

fn retaining(disk: &SimDisk, retention: Retention) -> Options {
    options(disk).retention(retention)
}

/// Creates a log with 100 records for each hour from 1 to 5 o'clock. At the end, the clock shows 5
/// o'clock.
fn five_hours(disk: &SimDisk) -> Log {
    let log = options(disk).open(DIRECTORY).unwrap();
    disk.set_tick_millis(0);
    for hour in 1..=5 {
        disk.set_now_millis(hour * HOUR);
        append(&log, 100);
    }
    log
}

fn bytes(log: &Log) -> u64 {
    log.segments().iter().map(|segment| segment.length).sum()
}

#[test]
fn each_retention_limit_deletes_the_excess_records() {
    let disk = SimDisk::new(1);
    five_hours(&disk).close().unwrap();
    let with = |retention| {
        let disk = disk.fork();
        let log = retaining(&disk, retention).open(DIRECTORY).unwrap();
        log.retain().unwrap();
        let offsets = log.offsets();
        check(&log, offsets.clone());
        check(&options(&killed(&disk)).open(DIRECTORY).unwrap(), offsets.clone());
        (offsets.start, bytes(&log))
    };
    assert_eq!(with(Retention::new()).0, 0);
    assert_eq!(with(Retention::new().max_records(123)).0, 377);
    assert_eq!(with(Retention::new().max_records(1000)).0, 0);
    assert_eq!(with(Retention::new().max_age(HOURS(2))).0, 200, "hours 3, 4 and 5 stay");
    assert_eq!(with(Retention::new().max_age(HOURS(2)).max_records(50)).0, 450, "the stricter limit counts");
    let (front, left) = with(Retention::new().max_bytes(6 * SEGMENT));
    assert!(front > 0 && left <= 6 * SEGMENT && left > 4 * SEGMENT, "{left} bytes from {front} on");
    assert!(with(Retention::new().max_bytes(0)).1 <= SEGMENT, "the active segment stays");
}

#[test]
fn retention_deletes_full_segments_automatically() {
    let disk = SimDisk::new(2);
    let log = retaining(&disk, Retention::new().max_bytes(4 * SEGMENT)).open(DIRECTORY).unwrap();
    for _ in 0..50 {
        append(&log, 40);
        // The log deletes only sealed segments. Some full segments may not be sealed yet, so allow
        // more than the limit of four segments.
        assert!(bytes(&log) <= 12 * SEGMENT, "{} bytes", bytes(&log));
    }
    assert!(log.offsets().start > 1_000);
}

#[test]
fn retention_deletes_the_last_segment_of_an_idle_log() {
    let disk = SimDisk::new(3);
    let log = retaining(&disk, Retention::new().max_age(HOURS(1))).open(DIRECTORY).unwrap();
    disk.set_tick_millis(0);
    disk.set_now_millis(HOUR);
    append(&log, 5);
    assert_eq!(log.retain().unwrap(), 0..0);
    let before = stores(&disk);
    disk.set_now_millis(2 * HOUR + 1);
    assert_eq!(log.retain().unwrap(), 0..5);
    assert_eq!((log.offsets(), log.segments().len()), (5..5, 0));
    assert_eq!(log.retain().unwrap(), 5..5);
    for log in [&log, &retaining(&killed(&disk), Retention::new()).open(DIRECTORY).unwrap()] {
        append(log, 30);
        check(log, 5..35);
        log.truncate_back(20).unwrap();
        check(log, 5..20);
    }
    log.close().unwrap();
    assert!(!stores(&disk).contains(&before[0]), "the first store is still there");
    check(&options(&disk).open(DIRECTORY).unwrap(), 5..20);
}

#[test]
fn a_consumer_holds_records_up_to_its_limit() {
    let disk = SimDisk::new(4);
    let log = five_hours(&disk);
    let billing = log.consumer("billing").unwrap();
    billing.commit(None, log.position(150)).unwrap();
    billing.hold(true).unwrap();
    log.close().unwrap();
    let retention = Retention::new().max_age(HOURS(1));
    let open = |retention| {
        let disk = disk.fork();
        let log = retaining(&disk, retention).open(DIRECTORY).unwrap();
        log.retain().unwrap();
        log
    };
    let log = open(retention);
    assert_eq!(log.offsets().start, 150);
    let held = &log.stats().held;
    assert_eq!((held.len(), held[0].consumer.as_str()), (1, "billing"));
    assert_eq!((held[0].offsets.clone(), held[0].expired), (150..500, 150));
    assert!(held[0].bytes > 8 * SEGMENT && held[0].bytes <= bytes(&log));

    let log = open(retention.max_held_age(HOURS(2)));
    assert_eq!(log.offsets().start, 200, "it holds hour 3, and no longer hour 2");
    assert_eq!(log.consumer("billing").unwrap().lag().unwrap(), 300);
    let position = log.consumer("billing").unwrap().position().unwrap().unwrap();
    assert!(matches!(log.resume(position), Err(Error::OutOfRange { .. })), "the consumer is told");
    assert!(matches!(log.truncate_front(300), Err(Error::HeldBack { .. })), "a person must ask first");
    assert_eq!(open(retention.max_held_bytes(1 << 30)).offsets().start, 150);
    let log = open(Retention::new().max_records(1).max_held_bytes(4 * SEGMENT));
    assert!(log.offsets().start > 150 && bytes(&log) <= 4 * SEGMENT, "{:?}", log.offsets());
    let wrong = retaining(&disk, retention.max_held_age(HOURS(0))).open(DIRECTORY);
    assert!(matches!(wrong, Err(Error::InvalidOption { option: "retention", .. })));
}

/// A program uses the log as a queue of jobs, and old jobs expire. On a full disk, the log deletes
/// expired jobs to make room for new jobs.
#[test]
fn expired_records_make_room_on_a_full_disk() {
    for pages in [40, 60, 90] {
        let disk = SimDisk::new(pages);
        disk.set_tick_millis(0);
        disk.set_now_millis(HOUR);
        disk.set_capacity(Some(pages * 4096));
        let retention = Retention::new().max_age(HOURS(1));
        let log = retaining(&disk, retention).open(DIRECTORY).unwrap();
        let mut refused = 0;
        for round in 1..6 {
            disk.set_now_millis(round * 2 * HOUR);
            loop {
                match log.append(vec![7; 500]) {
                    Ok(_) => {}
                    Err(Error::NoSpace { .. }) => break,
                    Err(error) => panic!("{pages} pages, round {round}: {error}"),
                }
            }
            let offsets = log.offsets();
            assert!(offsets.end - offsets.start > 10, "{pages} pages, round {round}: {offsets:?}");
            assert!(offsets.end > refused, "{pages} pages, round {round}: nothing was accepted");
            refused = offsets.end;
        }
        // The consumer saves its position on the same full disk. Then the log can remove the
        // expired records, and accept a new record.
        let worker = log.consumer("worker").unwrap();
        worker.commit(None, log.position(refused)).unwrap();
        disk.set_now_millis(100 * HOUR);
        assert_eq!(log.retain().unwrap().end, refused);
        log.append(b"more").unwrap();
        let log = retaining(&after(&disk, Loss::LoseAll), retention).open(DIRECTORY).unwrap();
        assert_eq!(log.offsets(), refused..refused + 1);
    }
}

#[test]
fn a_missing_store_does_not_stop_retention() {
    let disk = SimDisk::new(5);
    five_hours(&disk).close().unwrap();
    disk.remove_file(format!("{DIRECTORY}/{}", stores(&disk)[0])).unwrap();
    let retained = |retention| {
        let log = retaining(&disk.fork(), retention).on_damage(DamagePolicy::Serve).open(DIRECTORY).unwrap();
        log.retain().unwrap();
        (log.offsets().start, bytes(&log))
    };
    assert_eq!(retained(Retention::new().max_age(HOURS(2))).0, 200);
    assert_eq!(retained(Retention::new().max_age(HOURS(100))).0, 0);
    assert!(retained(Retention::new().max_age(HOURS(100)).max_bytes(6 * SEGMENT)).1 <= 6 * SEGMENT);
}

const TEN_YEARS: u64 = 10 * 365 * 24 * HOUR;

#[test]
fn one_append_under_a_wrong_clock_does_not_stop_deletion_by_age() {
    for restarts in [false, true] {
        let disk = SimDisk::new(6);
        disk.set_tick_millis(0);
        let open = || retaining(&disk, Retention::new().max_age(HOURS(3))).open(DIRECTORY).unwrap();
        let mut log = open();
        disk.set_now_millis(TEN_YEARS);
        append(&log, 1);
        for hour in 1..=8u64 {
            disk.set_now_millis(hour * HOUR);
            append(&log, 10);
            if restarts {
                log.close().unwrap();
                log = open();
            }
            log.retain().unwrap();
            // The records of the last four hours stay. The oldest of them are exactly at the limit.
            let front = if hour > 4 { 1 + (hour - 4) * 10 } else { 0 };
            check(&log, front..1 + hour * 10);
        }
    }
}

/// The clock falls back by ten years, and is corrected an hour later.
#[test]
fn a_clock_that_was_behind_deletes_no_young_records() {
    let disk = SimDisk::new(7);
    disk.set_tick_millis(0);
    let log = retaining(&disk, Retention::new().max_age(HOURS(3))).open(DIRECTORY).unwrap();
    for now in [TEN_YEARS, HOUR] {
        disk.set_now_millis(now);
        append(&log, 10);
        log.retain().unwrap();
    }
    disk.set_now_millis(TEN_YEARS + HOUR);
    log.retain().unwrap();
    check(&log, 0..20);
    log.sync().unwrap();
    assert_eq!(log.meta_keys("").unwrap(), ["retention/clock-behind"]);
    for (hours, front) in [(4, 10), (5, 20)] {
        disk.set_now_millis(TEN_YEARS + hours * HOUR);
        log.retain().unwrap();
        check(&log, front..20);
    }
    log.retain().unwrap();
    log.sync().unwrap();
    assert_eq!(log.meta_keys("").unwrap(), [""; 0]);
}
