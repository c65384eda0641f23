//! Tests consumers. If two workers commit from the same position, only one worker succeeds. A
//! committed position survives crashes. The log does not remove records that a consumer still
//! needs.

use stonelog::disk::sim::SimDisk;
use stonelog::{Backups, Error, Misfit};

use testkit::common::{DIRECTORY, append, killed, manual, open, options};

#[test]
fn a_stale_commit_fails() {
    let disk = SimDisk::new(1);
    let log = open(&disk);
    append(&log, 10);
    let (one, other) = (log.consumer("billing").unwrap(), log.consumer("billing").unwrap());
    assert_eq!((one.position().unwrap(), one.lag().unwrap()), (None, 10));
    let (third, fifth) = (log.position(3), log.position(5));
    one.commit(None, fifth).unwrap();
    let stale = other.commit(None, third).unwrap_err();
    assert!(
        matches!(&stale, Error::StaleCommit { consumer, position } if consumer == "billing" && *position == Some(fifth)),
        "{stale}"
    );
    assert_eq!((other.position().unwrap(), other.lag().unwrap()), (Some(fifth), 5));
    one.commit(Some(fifth), log.position(6)).unwrap();
    assert!(other.start_commit(Some(fifth), log.position(7)).is_err());
    // The committed position survives a crash.
    let log = open(&killed(&disk));
    assert_eq!(log.consumer("billing").unwrap().position().unwrap().unwrap().offset(), 6);
    assert!(log.consumer("").is_err() && log.consumer(&"x".repeat(201)).is_err());
    log.consumer(&"x".repeat(200)).unwrap().commit(None, log.position(1)).unwrap();
}

#[test]
fn a_consumer_blocks_truncation_of_unprocessed_records() {
    let disk = SimDisk::new(2);
    let log = open(&disk);
    append(&log, 20);
    let (slow, fast) = (log.consumer("slow").unwrap(), log.consumer("fast").unwrap());
    fast.commit(None, log.position(18)).unwrap();
    slow.hold(true).unwrap();
    assert!(
        matches!(log.truncate_front(1), Err(Error::HeldBack { position: 0, .. })),
        "it has no position yet"
    );
    slow.commit(None, log.position(7)).unwrap();
    let held = log.truncate_front(8).unwrap_err();
    assert!(
        matches!(&held, Error::HeldBack { offset: 8, consumer, position: 7 } if consumer == "slow"),
        "{held}"
    );
    log.truncate_front(7).unwrap();
    let listed: Vec<_> = log.consumers().unwrap().into_iter().map(|one| (one.name, one.holds)).collect();
    assert_eq!(listed, [("fast".to_string(), false), ("slow".to_string(), true)]);
    slow.remove().unwrap();
    log.truncate_front(20).unwrap();
    assert_eq!(log.consumers().unwrap().len(), 1);
    assert_eq!(fast.lag().unwrap(), 0, "what is gone is no backlog");
}

/// A consumer has committed its position. Then a truncation removes some of the committed records,
/// and new records get their offsets. The consumer has not seen the new records. So the consumer
/// must get these records.
#[test]
fn a_consumer_gets_new_records_at_reused_offsets() {
    let disk = SimDisk::new(3);
    let log = open(&disk);
    append(&log, 10);
    let consumer = log.consumer("billing").unwrap();
    consumer.hold(true).unwrap();
    consumer.commit(None, log.position(8)).unwrap();
    log.truncate_back(4).unwrap();
    append(&log, 5);
    assert_eq!(log.offsets(), 0..9);
    assert_eq!(consumer.lag().unwrap(), 5);
    let held = log.truncate_front(6).unwrap_err();
    assert!(matches!(held, Error::HeldBack { position: 4, .. }), "{held}");
    log.truncate_front(4).unwrap();
}

#[test]
fn a_value_of_the_program_is_no_consumer() {
    let disk = SimDisk::new(1);
    let retention = stonelog::Retention::new().max_records(5);
    let log = testkit::common::options(&disk).retention(retention).open(testkit::common::DIRECTORY).unwrap();
    let keys = ["hold/order-17", "consumer/order-17"];
    keys.iter().for_each(|key| log.put_meta(key, "awaiting payment").unwrap());
    append(&log, 20);
    log.truncate_front(3).unwrap();
    log.retain().unwrap();
    assert_eq!((log.offsets(), log.consumers().unwrap()), (15..20, Vec::new()));

    // A consumer with the same name neither overwrites nor removes these values.
    let consumer = log.consumer("order-17").unwrap();
    for refused in [consumer.hold(true), consumer.commit(None, log.position(15))] {
        assert!(matches!(refused, Err(Error::InvalidOption { option: "consumer", .. })), "{refused:?}");
    }
    consumer.hold(false).unwrap();
    consumer.remove().unwrap();
    keys.iter().for_each(|key| assert_eq!(log.meta(key).unwrap().unwrap(), b"awaiting payment"));
}

#[test]
fn a_position_that_the_log_never_had_is_refused() {
    let disk = SimDisk::new(1);
    let (log, other) = (open(&disk), open(&SimDisk::new(2)));
    let beside = options(&disk).open_read_only(DIRECTORY).unwrap();
    append(&log, 3);
    for consumer in [log.consumer("a"), log.outside_consumer("b"), beside.outside_consumer("c")] {
        let (consumer, old) = (consumer.unwrap(), log.position(3));
        consumer.commit(None, old).unwrap();
        let beyond = consumer.commit(Some(old), log.position(4));
        assert!(matches!(beyond, Err(Error::OutOfRange { offset: 4, .. })), "{beyond:?}");
        let foreign = consumer.start_commit(Some(old), other.position(0));
        assert!(matches!(foreign, Err(Error::PositionMismatch { why: Misfit::OtherLog, .. })), "{foreign:?}");
        assert_eq!(consumer.position().unwrap(), Some(old));
    }
}

#[test]
fn a_position_that_is_unsynced_overtaken_or_older_than_a_restore_is_accepted() {
    let disk = SimDisk::new(1);
    let log = manual(&disk).open(DIRECTORY).unwrap();
    append(&log, 3);
    Backups::new("/backup").save(&log).unwrap();
    append(&log, 7);
    let tenth = log.position(10);
    log.consumer("unsynced").unwrap().commit(None, tenth).unwrap();
    log.truncate_back(5).unwrap();
    log.consumer("overtaken").unwrap().commit(None, tenth).unwrap();
    let unopened = options(&disk).open_read_only("/backup").unwrap();
    unopened.outside_consumer("early").unwrap().commit(None, tenth).unwrap();
    let restored = options(&disk).open("/backup").unwrap();
    let consumer = restored.consumer("restored").unwrap();
    consumer.commit(None, tenth).unwrap();
    consumer.commit(Some(tenth), log.position(5)).unwrap();
    assert_eq!(consumer.position().unwrap(), Some(log.position(5)));
}
