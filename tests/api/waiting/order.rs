//! Calls take effect in the order in which they were made, whether they wait or not.
//!
//! Each test starts its calls while the disk hangs. So the first call cannot finish before the
//! later calls are made.

use std::sync::mpsc::channel;

use stonelog::{Backups, Change, Error, Log, Ticket};

use super::frozen::Frozen;
use super::{DIRECTORY, open, options};

fn ten_records() -> (Frozen, Log) {
    let disk = Frozen::new();
    let log = open(&disk);
    log.append_batch((0..10).map(|number| format!("old {number}"))).unwrap();
    (disk, log)
}

/// Starts a truncation that removes nothing, and then `change`, which has to wait for the first.
/// The disk hangs afterwards.
fn start_late(disk: &Frozen, log: &Log, change: Change) -> Ticket<()> {
    disk.freeze();
    drop(log.start(Change::truncate_front(0).put("first", "")).unwrap());
    disk.wait_for_a_call();
    log.start(change).unwrap()
}

#[test]
fn a_call_that_waits_comes_after_a_started_truncation() {
    type Call = fn(Log) -> Option<Log>;
    let calls: [(&str, Call); 6] = [
        ("append", |log| {
            assert_eq!(log.append("new").unwrap(), 5);
            assert_eq!(&*log.read(5).unwrap(), b"new");
            log.truncate_back(5).map(|()| log).ok()
        }),
        ("put_meta", |log| {
            log.put_meta("vote", "later").unwrap();
            log.sync().unwrap();
            assert_eq!(log.meta("vote").unwrap().unwrap(), b"later");
            Some(log)
        }),
        ("sync", |log| log.sync().map(|()| log).ok()),
        ("close", |log| log.close().map(|()| log).ok()),
        ("backup", |log| {
            assert_eq!(Backups::new("/backup").save(&log).unwrap().offsets, 0..5);
            Some(log)
        }),
        ("drop", |_| None),
    ];
    for (name, call) in calls {
        let (disk, log) = ten_records();
        let truncation = start_late(&disk, &log, Change::truncate_back(5).put("vote", "earlier"));
        disk.thaw();
        let log = call(log);
        assert!(truncation.is_durable(), "{name} returned before the truncation was durable");
        assert_eq!(log.unwrap_or_else(|| open(&disk)).offsets(), 0..5, "{name}");
    }
}

#[test]
fn calls_that_do_not_wait_keep_their_order() {
    let (disk, log) = ten_records();
    let truncation = start_late(&disk, &log, Change::truncate_back(5).put("vote", "1"));
    let (first, withdrawn, second) = (log.submit("a"), log.submit("withdrawn"), log.submit("b"));
    drop(withdrawn);
    assert!(matches!(log.try_submit_batch(["c"]), Err(Error::WouldBlock)));
    let vote = log.start(Change::values().only_if("vote", Some(b"1")).put("vote", "2")).unwrap();
    let consumer = log.consumer("billing").unwrap();
    let commits = [1, 2].map(|offset| consumer.start_commit(None, log.position(offset)).unwrap());
    let front = log.start(Change::truncate_front(6)).unwrap();
    let (sync, close) = (log.start_sync().unwrap(), log.start_close().unwrap());
    let late = log.submit("late");
    disk.thaw();

    assert!(matches!(late.wait(), Err(Error::Closed)));
    assert_eq!(second.wait().unwrap().wait().unwrap(), 6..7);
    assert_eq!(first.wait().unwrap().wait().unwrap(), 5..6);
    let [commit, stale] = commits;
    assert!(matches!(stale.wait(), Err(Error::StaleCommit { .. })));
    for ticket in [close, sync, front, commit, vote, truncation] {
        ticket.wait().unwrap();
    }
    let log = open(&disk);
    assert_eq!((log.offsets(), log.meta("vote").unwrap().unwrap()), (6..7, b"2".to_vec()));
}

/// A new log has no segment yet, so its first records must wait.
#[test]
fn a_submit_that_waits_for_room_keeps_its_place() {
    let disk = Frozen::new();
    let log = open(&disk);
    disk.freeze();
    let (first, second) = (log.submit("a"), log.submit("b"));
    disk.thaw();
    assert_eq!(log.append("c").unwrap(), 2);
    assert_eq!((second.wait().unwrap().offsets(), first.wait().unwrap().offsets()), (1..2, 0..1));
}

#[test]
fn only_a_truncation_of_durable_records_lets_appends_pass() {
    let (disk, log) = ten_records();
    let old = start_late(&disk, &log, Change::truncate_front(4));
    assert_eq!(log.try_submit_batch(["passes"]).unwrap().offsets(), 10..11);
    let beyond_the_end = log.start(Change::truncate_front(12)).unwrap();
    let submit = log.submit("stays");
    disk.thaw();
    old.wait().unwrap();
    submit.wait().unwrap().wait().unwrap();
    assert!(matches!(beyond_the_end.wait(), Err(Error::OutOfRange { .. })));
    assert_eq!(log.offsets(), 4..12);
}

#[test]
fn truncations_and_backups_see_values_that_are_not_durable_yet() {
    let (disk, log) = ten_records();
    let consumer = log.consumer("billing").unwrap();
    consumer.hold(true).unwrap();
    log.change(Change::values().put("consumer/billing", log.position(5).to_bytes()).lazy()).unwrap();
    log.truncate_front(5).unwrap();
    log.change(Change::values().put("lazy", "x").lazy()).unwrap();
    Backups::new("/backup").save(&log).unwrap();
    assert_eq!(options(&disk).open_read_only("/backup").unwrap().meta("lazy").unwrap().unwrap(), b"x");
}

/// The callback runs on the thread that has just run the truncation.
#[test]
fn a_callback_can_use_the_log_and_drop_it() {
    let (disk, log) = ten_records();
    let truncation = start_late(&disk, &log, Change::truncate_back(5));
    drop(log.start(Change::truncate_back(3)).unwrap());
    let (tell, told) = channel();
    truncation.on_done(move |_| {
        let offset = log.append("new").unwrap();
        drop(log);
        tell.send(offset).unwrap();
    });
    disk.thaw();
    assert_eq!(told.recv().unwrap(), 3);
    assert!(options(&disk).open(DIRECTORY).unwrap().recovery().clean);
}
