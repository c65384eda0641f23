//! A consumer in another process keeps its position, and holds records against retention.

use stonelog::disk::sim::{Fault, Loss, Operation, SimDisk};
use stonelog::internals::SimInternals;
use stonelog::{Backups, Change, Consumer, Error, Log, RestorePoint, Retention};
use testkit::common::{after, append, open, options};
use testkit::losses;

fn writer(disk: &SimDisk, retention: Retention) -> Log {
    options(disk).retention(retention.max_records(10)).open("/log").unwrap()
}

fn outside(disk: &SimDisk) -> (Log, Consumer) {
    let reader = options(disk).open_read_only("/log").unwrap();
    let consumer = reader.outside_consumer("ship/é").unwrap();
    (reader, consumer)
}

fn front_after_retention(log: &Log) -> u64 {
    log.retain().unwrap();
    log.offsets().start
}

#[test]
fn a_hold_stops_retention_and_the_writer_sees_it() {
    let disk = SimDisk::new(1);
    let log = writer(&disk, Retention::new());
    let mutations = disk.mutations();
    let (reader, consumer) = outside(&disk);
    assert_eq!((consumer.position().unwrap(), disk.mutations()), (None, mutations), "nothing is written yet");
    consumer.hold(true).unwrap();
    append(&log, 100);
    assert_eq!(front_after_retention(&log), 0);
    consumer.commit(None, reader.position(30)).unwrap();
    assert!(matches!(consumer.commit(None, reader.position(50)), Err(Error::StaleCommit { .. })));
    assert_eq!(front_after_retention(&log), 30);
    let seen = log.consumers().unwrap().remove(0);
    assert_eq!(
        (&*seen.name, seen.position, seen.holds, seen.is_outside),
        ("ship/é", Some(log.position(30)), true, true)
    );
    assert_eq!((log.stats().held[0].offsets.clone(), log.stats().held[0].expired), (30..100, 60));

    // A full disk must not stop the commits that let retention free space.
    disk.set_capacity(Some(disk.used_bytes()));
    consumer.start_commit(consumer.position().unwrap(), reader.position(60)).unwrap().wait().unwrap();
    assert_eq!(front_after_retention(&log), 60);
    disk.set_capacity(None);
    assert!(matches!(
        consumer.commit(Some(log.position(60)), log.position(5)),
        Err(Error::OutOfRange { offset: 5, .. })
    ));
    log.outside_consumer("ship/é").unwrap().remove().unwrap();
    assert_eq!((front_after_retention(&log), log.consumers().unwrap()), (90, vec![]));
    log.consumer("inside").unwrap().hold(true).unwrap();
    assert!(matches!(log.outside_consumer("inside"), Err(Error::InvalidOption { .. })));
}

#[test]
fn the_limits_for_held_records_apply() {
    let disk = SimDisk::new(1);
    let log = writer(&disk, Retention::new().max_held_bytes(16 << 10));
    outside(&disk).1.hold(true).unwrap();
    append(&log, 400);
    assert!((1..390).contains(&front_after_retention(&log)));
}

#[test]
fn a_commit_and_a_hold_survive_any_crash() {
    for step in 1.. {
        let disk = SimDisk::new(step);
        let log = open(&disk);
        append(&log, 40);
        log.close().unwrap();
        let (reader, consumer) = outside(&disk);
        disk.crash_mid_write(step % 2 == 0);
        disk.crash_at_mutation(step);
        let states = [(false, None), (true, None), (true, Some(3)), (true, Some(7)), (true, Some(9))];
        let position = |offset: Option<u64>| offset.map(|offset| reader.position(offset));
        let done = states.windows(2).take_while(|pair| match position(pair[1].1) {
            None => consumer.hold(true).is_ok(),
            Some(to) => consumer.commit(position(pair[0].1), to).is_ok(),
        });
        let done = done.count();
        for loss in losses(disk.pending(), 3) {
            let found = open(&after(&disk, loss)).consumers().unwrap().pop();
            assert!(found.iter().all(|it| it.name == "ship/é"), "{step}, {loss:?}: {found:?}");
            let found = found.map_or((false, None), |it| (it.holds, it.position.map(|it| it.offset())));
            assert!(
                states[done..].iter().take(2).any(|state| *state == found),
                "{step}, {loss:?}: {found:?}"
            );
        }
        if done == 4 {
            return assert!(step > 8);
        }
    }
}

/// Stops the writer at each step of a deletion, and lets a new hold begin there. The deletion then
/// goes on without reading the holds again. So `hold` must not succeed before the deletion shows.
#[test]
fn a_new_hold_protects_a_record_or_reports_that_it_is_gone() {
    hold_at_each_step_of_a_deletion(None);
}

#[test]
fn a_new_hold_is_not_missed_if_the_disk_has_no_room_for_an_empty_file() {
    hold_at_each_step_of_a_deletion(Some(Fault::storage_full(Operation::Create, 1)));
}

fn hold_at_each_step_of_a_deletion(fault: Option<Fault>) {
    let disk = SimDisk::new(1);
    let log = writer(&disk, Retention::new());
    append(&log, 12);
    outside(&disk).1.commit(None, log.position(1)).unwrap();
    assert_eq!(log.offsets(), 0..12);
    let lock = disk.read_file("/log/LOCK");
    let first_steps = 1 + usize::from(fault.is_some());
    fault.into_iter().for_each(|fault| disk.inject(fault));
    disk.record_moments(true);
    log.retain().unwrap();
    assert_eq!((log.offsets(), disk.read_file("/log/LOCK")), (2..12, lock));
    let (mut busy, mut gone) = (0, 0);
    // Before its first successful change, the writer has not read the holds yet.
    for (step, moment) in disk.take_moments().into_iter().filter(|moment| !moment.mid_write).enumerate() {
        match outside(&moment.disk).1.hold(true) {
            Ok(()) => assert!(step < first_steps, "{step}"),
            Err(Error::Busy { .. }) => busy += 1,
            Err(error) => gone += usize::from(matches!(error, Error::OutOfRange { offset: 1, .. })),
        }
        // A writer that dies here leaves no marker for long.
        moment.disk.power_loss(Loss::KeepAll);
        let log = open(&moment.disk);
        assert_eq!(outside(&moment.disk).1.hold(true).is_ok(), log.offsets().start <= 1);
    }
    assert!(busy > 1 && gone == 0, "{busy} and {gone}");
    assert!(matches!(outside(&disk).1.hold(true), Err(Error::OutOfRange { offset: 1, .. })));
}

#[test]
fn an_unreadable_consumer_holds_everything_until_it_is_removed() {
    let disk = SimDisk::new(1);
    let log = writer(&disk, Retention::new());
    log.outside_consumer("a").unwrap().hold(true).unwrap();
    disk.write_file("/log/consumers/af63dc4c8601ec8c", b"noise").unwrap();
    append(&log, 100);
    assert_eq!(front_after_retention(&log), 0);
    assert!(matches!(log.outside_consumer("a").unwrap().position(), Err(Error::Damaged(_))));
    log.outside_consumer(&log.consumers().unwrap()[0].name).unwrap().remove().unwrap();
    assert_eq!(front_after_retention(&log), 90);
}

#[test]
fn a_backup_that_lacks_a_consumer_has_the_records_and_fails() {
    let disk = SimDisk::new(1);
    let log = open(&disk);
    append(&log, 30);
    for name in ["a", "intact"] {
        log.outside_consumer(name).unwrap().commit(None, log.position(7)).unwrap();
    }
    disk.write_file("/log/consumers/af63dc4c8601ec8c", b"noise").unwrap();
    let backups = Backups::new("/backup").options(options(&disk));
    let error = backups.save(&log).unwrap_err();
    assert!(matches!(&error, Error::Damaged(it) if it.file.ends_with("af63dc4c8601ec8c")), "{error}");

    assert_eq!(backups.restore("/restored", RestorePoint::newest()).unwrap().offsets, 0..30);
    let consumers = options(&disk).open("/restored").unwrap().consumers().unwrap();
    assert_eq!(Vec::from_iter(consumers.iter().map(|it| it.name.as_str())), ["intact"]);
    log.outside_consumer("a").unwrap().remove().unwrap();
    backups.save(&log).unwrap();
}

#[test]
fn a_program_cannot_remove_the_values_of_the_log() {
    let log = open(&SimDisk::new(1));
    testkit::common::save(&log, 0, false).unwrap();
    let billing = log.consumer("billing").unwrap();
    billing.commit(None, log.position(0)).unwrap();
    billing.hold(true).unwrap();
    let own = log.meta_keys("").unwrap();
    assert_eq!(own.len(), 3);
    log.put_meta("hold/order-17", "a value of the program").unwrap();

    let is_refused = |error| matches!(error, Error::InvalidOption { option: "values", .. });
    for key in &own {
        assert!(is_refused(log.remove_meta(key).unwrap_err()), "{key}");
        assert!(
            is_refused(log.start(Change::values().put("other", "x").put(key, "mine")).unwrap_err()),
            "{key}"
        );
    }
    log.remove_meta("hold/order-17").unwrap();
    assert_eq!(log.meta_keys("").unwrap(), own);
    billing.remove().unwrap();
    assert_eq!(log.meta_keys("").unwrap(), ["snapshots/list"]);
}
