//! Tests `Options::write_through` and `Log::flush`, and how they meet the other features. A record
//! whose append has returned survives a kill. `worlds` has the crash searches.

use std::sync::Arc;
use std::time::Duration;

use stonelog::disk::Background;
use stonelog::disk::sim::{Fault, Loss, Operation, SimDisk};
use stonelog::internals::JournalInternals;
use stonelog::{
    AutoRepair, Backups, Change, Durability, Error, Log, Options, QueueOptions, ReadMode, RestorePoint,
};

use testkit::common::{
    DIRECTORY, after, append, append_batch, check, check_records, content, killed, manual, open, options,
    path,
};
use testkit::gated::Gated;
use testkit::members::is_linked;
use testkit::waits::{spawn_blocked, until};
use testkit::{BACKUP, JOURNAL};

const FIRST_STORE: &str = "0000000000000001.store";

fn through(disk: &SimDisk) -> Options {
    manual(disk).write_through(true).read_mode(ReadMode::Mapped).segment_bytes(1 << 20)
}

/// A log with background threads, whose first ten records are durable.
fn gated(options: Options) -> (Gated, Log) {
    let (disk, empty) = Gated::open(Background::Threads, Durability::Manual);
    empty.close().unwrap();
    let log = options.durability(Durability::Manual).disk(Arc::new(disk.clone())).open(DIRECTORY).unwrap();
    append(&log, 10);
    log.sync().unwrap();
    (disk, log)
}

#[test]
fn a_kill_keeps_each_append_and_a_power_cut_only_the_synced_ones() {
    let disk = SimDisk::new(1);
    let log = through(&disk).open(DIRECTORY).unwrap();
    append(&log, 3);
    log.sync().unwrap();
    append(&log, 1);
    check(&open(&killed(&disk)), 0..4);
    append_batch(&log, 3).unwrap();
    check(&open(&killed(&disk)), 0..7);
    log.append_at(7, [content(7)]).unwrap();
    check(&open(&killed(&disk)), 0..8);
    check(&open(&after(&disk, Loss::LoseAll)), 0..3);
    assert!(matches!(log.read(3), Err(Error::OutOfRange { .. })), "a reader sees an unsynced record");
}

#[test]
fn a_flush_writes_once_and_does_not_sync() {
    let disk = SimDisk::new(1);
    let log = manual(&disk).open(DIRECTORY).unwrap();
    append(&log, 5);
    check(&open(&killed(&disk)), 0..0);
    let before = disk.steps();
    log.flush().unwrap();
    check(&open(&killed(&disk)), 0..5);
    log.flush().unwrap();
    assert_eq!(disk.steps(), before + 1);
    assert_eq!(log.durable_end(), 0);
}

#[test]
fn a_flush_commits_if_the_log_always_syncs() {
    let disk = SimDisk::new(1);
    let log = open(&disk);
    let _tickets: Vec<_> = (0..5).map(|offset| log.submit(content(offset)).wait().unwrap()).collect();
    log.flush().unwrap();
    check(&open(&after(&disk, Loss::LoseAll)), 0..5);
}

#[test]
fn a_read_only_or_closed_log_has_nothing_to_flush() {
    let disk = SimDisk::new(1);
    let log = through(&disk).open(DIRECTORY).unwrap();
    append(&log, 5);
    log.close().unwrap();
    let before = disk.mutations();
    log.flush().unwrap();
    through(&disk).open_read_only(DIRECTORY).unwrap().flush().unwrap();
    assert_eq!(disk.mutations(), before);
}

#[test]
fn it_is_refused_where_each_append_is_synced() {
    let disk = SimDisk::new(1);
    let errors = [
        options(&disk).write_through(true).open(DIRECTORY).unwrap_err(),
        through(&disk).open_appender(DIRECTORY).unwrap_err(),
    ];
    for error in errors {
        assert!(matches!(error, Error::InvalidOption { option: "write_through", .. }), "{error}");
        assert!(error.to_string().contains("syncs each append"), "{error}");
    }
    assert_eq!(disk.mutations(), 0);
}

#[test]
fn a_submitted_record_is_written_without_a_later_call() {
    let (disk, log) = gated(Options::new().write_through(true));
    let before = log.stats().written_bytes;
    let _ticket = log.submit(content(10)).wait().unwrap();
    for _ in 0..10_000 {
        if log.stats().written_bytes > before {
            break;
        }
        std::thread::sleep(Duration::from_millis(1));
    }
    check(&open(&killed(&disk.inner)), 0..11);
}

#[test]
fn a_submit_does_not_wait_for_a_write_and_a_later_append_does() {
    let (disk, log) = gated(Options::new().write_through(true));
    let (began, release) = disk.hold_large_write();
    let _large = log.submit(vec![1; 1 << 20]).wait().unwrap();
    began.recv().unwrap();
    let _small = log.submit("small");
    let appending = log.clone();
    let empty = spawn_blocked(move || appending.append_batch([""; 0]));
    release.send(()).unwrap();
    assert_eq!(empty.join().unwrap().unwrap(), 12..12);
    assert_eq!(open(&killed(&disk.inner)).offsets(), 0..12);
}

#[test]
fn appends_wait_for_the_disk_at_the_bound() {
    let (disk, log) = gated(Options::new().write_through(true).max_unsynced_bytes(4 << 20));
    let append_mib = |log: &Log, mib| (0..mib * 16).for_each(|_| _ = log.append([1; 64 << 10]).unwrap());
    let (began, release) = disk.hold(FIRST_STORE);
    let _syncing = log.start_sync().unwrap();
    append_mib(&log, 2);
    began.recv().unwrap();
    let appending = log.clone();
    let appender = spawn_blocked(move || append_mib(&appending, 4));
    assert!(log.offsets().end <= 10 + 4 * 16 + 1, "{:?}", log.offsets());
    release.send(()).unwrap();
    appender.join().unwrap();
}

#[test]
fn another_process_learns_of_a_sync_during_which_a_record_came() {
    for write_through in [true, false] {
        let (disk, log) = gated(Options::new().write_through(write_through));
        let other = options(&disk.inner).open_read_only(DIRECTORY).unwrap();
        append(&log, 5);
        let (began, release) = disk.hold(FIRST_STORE);
        let syncing = log.start_sync().unwrap();
        began.recv().unwrap();
        append(&log, 1);
        log.flush().unwrap();
        other.refresh().unwrap();
        assert_eq!(other.offsets(), 0..10, "it sees records that are not durable");
        release.send(()).unwrap();
        syncing.wait().unwrap();
        let record = other.follow(10).wait(Duration::from_secs(10)).unwrap();
        assert_eq!(record.as_deref(), Some(&content(10)[..]));
    }
}

/// Runs `write` during a sync, and again during the sync that makes up for its mark. Returns whether a
/// third sync follows. The results of `write` live until then.
fn syncs_a_third_time<T>(
    disk: &Gated,
    sync: impl FnOnce() + Send,
    write: impl Fn() -> T,
    patience: Duration,
) -> bool {
    let [first, second, third] = [(); 3].map(|()| disk.hold(FIRST_STORE));
    let mut kept = Vec::new();
    std::thread::scope(|scope| {
        scope.spawn(sync);
        for (began, release) in [first, second] {
            began.recv().unwrap();
            kept.push(write());
            release.send(()).unwrap();
        }
    });
    let has_begun = third.0.recv_timeout(patience).is_ok();
    third.1.send(()).unwrap();
    has_begun
}

/// Otherwise, a slow disk would sync without end beside a steady writer.
#[test]
fn a_missing_mark_costs_one_sync_at_most() {
    const PATIENCE: Duration = Duration::from_millis(300);
    let (disk, log) = gated(Options::new().write_through(true));
    append(&log, 1);
    assert!(!syncs_a_third_time(&disk, || log.sync().unwrap(), || append(&log, 1), PATIENCE));
    let other = options(&disk.inner).open_read_only(DIRECTORY).unwrap();
    assert_eq!(other.offsets(), 0..12, "it lacks a synced record");

    let (disk, _) = Gated::open(Background::Threads, Durability::Manual);
    let hourly = QueueOptions::new().durability(Durability::Interval(Duration::from_secs(3600)));
    let queue = hourly.disk(Arc::new(disk.clone())).open("/queue").unwrap();
    queue.push("first").unwrap();
    assert!(!syncs_a_third_time(&disk, || queue.sync().unwrap(), || queue.push("next").unwrap(), PATIENCE));
}

#[test]
fn another_process_learns_of_a_ticket_that_the_extra_sync_has_acknowledged() {
    let (disk, log) = gated(Options::new().write_through(true));
    append(&log, 1);
    let submit = || {
        let ticket = log.submit(content(log.offsets().end)).wait().unwrap();
        log.flush().unwrap();
        ticket
    };
    assert!(syncs_a_third_time(&disk, || log.sync().unwrap(), submit, Duration::from_secs(60)));
    let other = options(&disk.inner).open_read_only(DIRECTORY).unwrap();
    assert_eq!(other.follow(11).wait(Duration::from_secs(60)).unwrap().as_deref(), Some(&content(11)[..]));
}

#[test]
fn a_read_only_log_ignores_readers_see_appended() {
    let disk = SimDisk::new(1);
    let log = through(&disk).readers_see_appended(true).open(DIRECTORY).unwrap();
    append(&log, 3);
    log.sync().unwrap();
    append(&log, 2);
    check(&log, 0..5);
    check(&options(&disk).readers_see_appended(true).open_read_only(DIRECTORY).unwrap(), 0..3);
}

#[test]
fn a_failed_write_says_what_may_be_lost_and_spares_the_earlier_records() {
    for (fault, mode) in [
        (Fault::write_error(1), ReadMode::Mapped),
        (Fault::write_error(1), ReadMode::Buffered),
        (Fault::storage_full(Operation::Write, 1), ReadMode::Buffered),
    ] {
        let disk = SimDisk::new(1);
        let log = through(&disk).read_mode(mode).open(DIRECTORY).unwrap();
        append(&log, 5);
        disk.inject(fault);
        let errors = [log.append("lost").unwrap_err(), log.flush().unwrap_err(), log.close().unwrap_err()];
        for error in errors {
            assert!(matches!(error, Error::Poisoned { .. }), "{error}");
            let text = error.to_string();
            assert!(text.contains("not synced may be lost") && text.contains(FIRST_STORE), "{text}");
            assert!(!text.contains("No accepted record is lost"), "{text}");
        }
        check(&open(&disk), 0..5);
    }
}

#[test]
fn a_failed_sync_in_the_background_reaches_the_next_call() {
    let disk = SimDisk::new(1).with_background(Background::Threads);
    let log =
        through(&disk).durability(Durability::Interval(Duration::from_millis(1))).open(DIRECTORY).unwrap();
    append(&log, 1);
    until("the record is durable", || log.durable_end() == 1);
    disk.inject(Fault::sync_error(1));
    let mut failed = None;
    until("an append fails", || {
        failed = log.append("maybe").err();
        failed.is_some()
    });
    for error in [failed.unwrap(), log.flush().unwrap_err()] {
        assert!(error.to_string().contains("not synced may be lost"), "{error}");
    }
}

#[test]
fn a_full_disk_refuses_an_append_and_recovers_the_others() {
    for pages in [120, 200, 400] {
        let disk = SimDisk::new(pages);
        disk.set_capacity(Some(pages * 4096));
        let log = through(&disk).segment_bytes(64 << 10).open(DIRECTORY).unwrap();
        let refused = (0..).find_map(|offset| log.append(content(offset)).err()).unwrap();
        assert!(refused.is_no_space(), "{refused}");
        let end = log.offsets().end;
        check(&open(&killed(&disk)), 0..end);
        disk.set_capacity(None);
        append(&log, 1);
        check(&open(&killed(&disk)), 0..end + 1);
    }
}

#[test]
fn a_named_value_is_never_ahead_of_the_records() {
    let disk = SimDisk::new(1);
    let log = through(&disk).open(DIRECTORY).unwrap();
    append(&log, 3);
    log.put_meta("count", "3").unwrap();
    append(&log, 2);
    log.change(Change::values().put("count", "5").lazy()).unwrap();
    log.flush().unwrap();
    for (left, end) in [(killed(&disk), 5), (after(&disk, Loss::LoseAll), 3)] {
        let log = open(&left);
        check(&log, 0..end);
        assert_eq!(log.meta("count").unwrap().unwrap(), b"3");
    }
}

#[test]
fn a_backup_has_the_records_that_are_only_written() {
    let disk = SimDisk::new(1);
    let log = through(&disk).open(DIRECTORY).unwrap();
    append(&log, 20);
    Backups::new(BACKUP).save(&log).unwrap();
    append(&log, 5);
    let backups = Backups::new("/backups").options(through(&disk));
    backups.save(&log).unwrap();
    append(&log, 5);

    let left = after(&disk, Loss::LoseAll);
    check(&options(&left).open_read_only(BACKUP).unwrap(), 0..20);
    Backups::new("/backups").options(through(&left)).restore("/restored", RestorePoint::newest()).unwrap();
    check(&options(&left).open("/restored").unwrap(), 0..25);
    // The log must not fall behind its backup, or it would give the same offsets to other records.
    check(&open(&left), 0..25);
}

#[test]
fn a_backup_by_another_process_has_each_append_that_has_returned() {
    let disk = SimDisk::new(1);
    let log = through(&disk).open(DIRECTORY).unwrap();
    append(&log, 20);
    log.sync().unwrap();
    append(&log, 5);
    Backups::new(BACKUP).save(&options(&disk).open_read_only(DIRECTORY).unwrap()).unwrap();
    check(&options(&after(&disk, Loss::LoseAll)).open_read_only(BACKUP).unwrap(), 0..25);
}

#[test]
fn a_journal_gets_no_record_for_each_write_of_a_commit() {
    let disk = SimDisk::new(1);
    let journal = through(&disk).open_journal(JOURNAL).unwrap();
    journal.share_always();
    let log = through(&disk).journal(&journal).open(DIRECTORY).unwrap();
    while !is_linked(&disk, DIRECTORY) {
        append(&log, 1);
        log.sync().unwrap();
    }
    let records = || options(&disk).open_read_only(JOURNAL).unwrap().offsets().end;
    let before = (records(), log.stats().fsyncs);
    append(&log, 50);
    log.sync().unwrap();
    assert_eq!(log.stats().fsyncs, before.1, "the commit is not shared");
    // The journal also has records of its own.
    assert!(records() < before.0 + 10, "{} after {}", records(), before.0);
    let synced = log.durable_end();
    append(&log, 5);
    check(&open(&killed(&disk)), 0..synced + 5);
    check_records(&open(&after(&disk, Loss::LoseAll)), 0..synced);
}

#[test]
fn a_repair_after_a_kill_keeps_the_records_that_were_only_written() {
    let disk = SimDisk::new(1);
    let log = through(&disk).open(DIRECTORY).unwrap();
    append(&log, 20);
    log.sync().unwrap();
    append(&log, 5);
    let left = killed(&disk);
    stonelog::disk::Disk::remove(&left, path("MANIFEST").as_ref()).unwrap();
    let repaired = through(&left).auto_repair(AutoRepair::AcceptLoss).open(DIRECTORY).unwrap();
    assert!(repaired.repaired().unwrap().is_some());
    check(&repaired, 0..25);
    append(&repaired, 1);
    check(&open(&killed(&left)), 0..26);
}
