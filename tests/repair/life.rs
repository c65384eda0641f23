//! Tests a repaired log in normal use. Also tests the cases in which an undo is refused.

use std::path::Path;
use std::sync::Arc;

use stonelog::disk::sim::SimDisk;
use stonelog::internals::repair::{Basis, Session, plan, survey};
use stonelog::{DamagePolicy, Error};

use crate::golden::load;
use crate::mended::{contents, repair, session, undo};
use testkit::common::{check_records, content, open, options, path};

fn repaired(name: &str) -> SimDisk {
    let disk = load(name);
    repair(&disk, Basis::Manifest, None).unwrap();
    disk
}

/// After a repair, reading a lost record returns `Lost`. Appends, truncations and crashes do not
/// change this result.
#[test]
fn lost_records_stay_lost_and_their_offsets_unused() {
    let disk = repaired("store-missing-sealed");
    let log = open(&disk);
    let lost = |log: &stonelog::Log| {
        (0..27).for_each(|offset| {
            assert!(matches!(log.read(offset), Err(Error::Lost { offset: o }) if o == offset));
        })
    };
    lost(&log);
    check_records(&log, 27..70);
    let listed: Vec<bool> = log.records(0..70).map(|record| record.is_ok()).collect();
    assert_eq!(listed.iter().filter(|ok| **ok).count(), 43);
    for offset in 70..200 {
        assert_eq!(log.append(content(offset)).unwrap(), offset);
    }
    log.close().unwrap();
    let log = open(&disk);
    lost(&log);
    check_records(&log, 27..200);
    log.truncate_front(20).unwrap();
    assert!(matches!(log.read(20), Err(Error::Lost { .. })));
    log.truncate_back(150).unwrap();
    drop(log);
    let log = open(&disk);
    assert_eq!(log.offsets(), 20..150);
    assert!(matches!(log.read(26), Err(Error::Lost { .. })));
    check_records(&log, 27..150);
}

/// A repair gives up a record only if the caller has accepted this loss.
#[test]
fn the_accepted_loss_must_match_the_plan_exactly() {
    let disk = load("sector-zeroed-sealed");
    let before = contents(&disk);
    let session = session(&disk);
    let plan = plan(&session.survey(Basis::Manifest).unwrap(), None).unwrap();
    assert_eq!(plan.to_accept(), [4..10]);
    for named in [&[][..], &[4..9], &[3..10], &[4..11], &[4..10, 20..21], &[0..70]] {
        let error = session.apply(&plan, named).unwrap_err();
        assert!(error.to_string().contains("--accept-loss 4..10"), "{error}");
        assert_eq!(contents(&disk), before, "{named:?}");
    }
    session.apply(&plan, &[4..7, 7..10]).unwrap();
}

/// If the end of the log is unknown, the caller must give the end.
#[test]
fn the_caller_must_specify_an_unknown_log_end() {
    let disk = load("store-missing-active-unclean");
    let session = session(&disk);
    let found = session.survey(Basis::Manifest).unwrap();
    let blind = plan(&found, None).unwrap();
    assert_eq!((blind.loss.open_from, blind.to_accept()), (Some(52), vec![52..52]));
    assert!(matches!(plan(&found, Some(50)), Err(Error::RepairRefused { .. })));
    let told = plan(&found, Some(90)).unwrap();
    assert_eq!((told.to_accept(), told.offsets.clone()), (vec![52..90], 0..90));
    assert!(session.apply(&told, &[]).is_err());
    session.apply(&told, &told.to_accept()).unwrap();
    drop(session);
    let log = open(&disk);
    assert_eq!(log.append(b"on").unwrap(), 90);
    assert!(matches!(log.read(60), Err(Error::Lost { .. })));
    check_records(&log, 0..52);
}

/// There are intact records after a gap, but nothing proves that they were acknowledged. The caller
/// can decide to keep these records.
#[test]
fn unproven_records_after_a_gap_are_kept_on_request() {
    let disk = SimDisk::new(1);
    let log = testkit::common::manual(&disk).open("/log").unwrap();
    testkit::common::append(&log, 20);
    log.sync().unwrap();
    let rest = testkit::common::after(&disk, stonelog::disk::sim::Loss::LoseAll);
    drop(log);
    let store = testkit::common::take_apart(&rest).stores[0].clone();
    let frame = store.frames.iter().find(|frame| frame.offset == Some(7)).unwrap();
    rest.overwrite(path(&store.name), frame.position + 17, [0xaa; 9]).unwrap();
    let found = survey(&rest, Path::new("/log"), Basis::Manifest).unwrap();
    let cautious = plan(&found, None).unwrap();
    assert_eq!((cautious.offsets.clone(), cautious.beyond.clone()), (0..7, vec![8..20]));
    assert!(cautious.loss.is_nothing());
    let knowing = plan(&found, Some(8)).unwrap();
    assert_eq!((knowing.offsets.clone(), knowing.to_accept()), (0..20, vec![7..8]));
    session(&rest).apply(&knowing, &[7..8]).unwrap();
    let log = open(&rest);
    check_records(&log, 0..7);
    check_records(&log, 8..20);
    assert!(matches!(log.read(7), Err(Error::Lost { .. })));
}

/// Tests promise G6. After a failed fsync, some records may exist only in the page cache. If the
/// caller says that these records belong to the log, the repair writes these records again. So the
/// records survive a power cut.
#[test]
fn records_kept_on_request_survive_a_power_cut() {
    use stonelog::disk::sim::{Fault, Loss};
    let mut tried = 0;
    for nth in 1..=4 {
        let disk = SimDisk::new(1);
        let log = testkit::common::manual(&disk).open("/log").unwrap();
        testkit::common::append(&log, 60);
        disk.inject(Fault::sync_error(nth));
        let failed = log.sync();
        let rest = testkit::common::killed(&disk);
        drop(log);
        if failed.is_ok() {
            continue;
        }
        let stores = testkit::common::take_apart(&rest).stores;
        let struck = stores[0].frames.iter().find(|frame| frame.offset == Some(7)).unwrap();
        rest.overwrite(path(&stores[0].name), struck.position + 17, [0xaa; 9]).unwrap();
        let plan = repair(&rest, Basis::Manifest, Some(8)).unwrap();
        assert_eq!(plan.to_accept(), [7..8], "{nth}: {plan:?}");
        let dark = rest.fork();
        dark.power_loss(Loss::LoseAll);
        for disk in [&rest, &dark] {
            let records = crate::mended::check(disk, &plan, &format!("fsync {nth} failed"));
            assert!(records.len() > 20 && records.iter().all(|(at, bytes)| *bytes == content(*at)), "{nth}");
        }
        tried += 1;
    }
    assert!(tried > 0);
}

/// After a repaired log was opened for writing, the repair cannot be undone.
#[test]
fn an_undo_is_refused_once_the_log_was_opened_for_writing() {
    let disk = repaired("frame-crc-sealed");
    options(&disk).open_read_only("/log").unwrap();
    let before = contents(&disk);
    open(&disk).close().unwrap();
    let error = session(&disk).undo().unwrap_err();
    assert!(matches!(&error, Error::RepairRefused { why } if why.contains("opened for writing")), "{error}");
    assert!(contents(&disk) != before, "the opening wrote a MANIFEST");
    let never = load("closed");
    assert!(matches!(session(&never).undo(), Err(Error::RepairRefused { .. })));
}

/// Several repairs can be undone, one after the other. The last repair must be undone first.
#[test]
fn repairs_are_undone_in_reverse_order() {
    let disk = load("frame-crc-sealed");
    let first = contents(&disk);
    repair(&disk, Basis::Manifest, None).unwrap();
    let second = contents(&disk);
    // Building a new MANIFEST from the stores counts as a repair, even if the log is healthy.
    assert!(!repair(&disk, Basis::Stores, None).unwrap().is_nothing());
    undo(&disk, &second, "the second");
    undo(&disk, &first, "the first");
}

/// While a log is open, it cannot be repaired. During a repair, the log cannot be opened.
#[test]
fn open_and_repair_are_mutually_exclusive() {
    let disk = load("closed");
    let log = open(&disk);
    let locked = Session::lock(Arc::new(disk.clone()), Path::new("/log"));
    assert!(matches!(locked, Err(Error::Locked { .. })), "{locked:?}");
    log.close().unwrap();
    let session = session(&disk);
    assert!(matches!(options(&disk).open("/log"), Err(Error::Locked { .. })));
    drop(session);
    open(&disk);
}

/// The damaged log was opened with `Serve` before the repair. So the log has marked some records as
/// damaged. The repair gives up these records.
#[test]
fn a_repair_turns_records_marked_as_damaged_into_lost_records() {
    let disk = load("damaged-standing");
    assert!(matches!(options(&disk).open("/log"), Err(Error::Damaged(_))));
    repair(&disk, Basis::Manifest, None).unwrap();
    assert!(options(&disk).on_damage(DamagePolicy::Refuse).open("/log").is_ok());
}

/// A repair can replace an intact MANIFEST with a new MANIFEST that the repair builds from the
/// stores.
#[test]
fn a_log_is_rebuilt_from_its_stores() {
    let disk = load("closed");
    let before = contents(&disk);
    let plan = repair(&disk, Basis::Stores, None).unwrap();
    assert!(!plan.unknown.is_empty() && plan.loss.is_nothing(), "{plan:?}");
    crate::mended::check(&disk, &plan, "rebuilt");
    undo(&disk, &before, "rebuilt");
}

/// Tests promise G9. Some bytes of a store cannot be read. The repair writes this store again,
/// without the unreadable bytes.
#[test]
fn a_store_is_rewritten_without_its_unreadable_sectors() {
    let disk = SimDisk::new(2);
    let log = options(&disk).segment_bytes(32 << 10).open("/log").unwrap();
    testkit::common::append(&log, 400);
    log.close().unwrap();
    let store = testkit::common::take_apart(&disk).stores[0].clone();
    let page = 8192..8192 + 4096;
    disk.set_unreadable(path(&store.name), page.clone()).unwrap();
    let hit: Vec<u64> = store
        .frames
        .iter()
        .filter(|frame| frame.position < page.end && frame.end > page.start)
        .filter_map(|frame| frame.offset)
        .collect();
    let plan = repair(&disk, Basis::Manifest, None).unwrap();
    assert_eq!(plan.to_accept().into_iter().flatten().collect::<Vec<_>>(), hit);
    let log = open(&disk);
    for offset in 0..400 {
        match log.read(offset) {
            Ok(record) => assert_eq!(&*record, content(offset)),
            Err(Error::Lost { .. }) => assert!(hit.contains(&offset)),
            Err(error) => panic!("{offset}: {error}"),
        }
    }
}

/// One or two stores have a wrong name. The repair recognises each store by its head, and loses no
/// record.
#[test]
fn misnamed_stores_get_their_names_back() {
    let name = |id: u64| path(&stonelog::internals::names::store(id));
    for log in ["closed", "unclean"] {
        for manifest in [true, false] {
            for (first, second) in [(1, 2), (1, 3), (2, 9)] {
                let disk = load(log);
                let about = format!("{log}, {first} and {second}, manifest {manifest}");
                if second == 9 {
                    disk.copy_file(name(first), name(second)).unwrap();
                    disk.remove_file(name(first)).unwrap();
                } else {
                    disk.swap_files(name(first), name(second)).unwrap();
                }
                if !manifest {
                    disk.remove_file(path("MANIFEST")).unwrap();
                }
                let before = contents(&disk);
                let plan = repair(&disk, Basis::Manifest, None).unwrap();
                assert!(plan.loss.is_nothing(), "{about}: {plan:?}");
                let records = crate::mended::check(&disk, &plan, &about);
                assert!(records.keys().copied().eq(0..70), "{about}");
                assert!(records.iter().all(|(offset, bytes)| *bytes == content(*offset)), "{about}");
                undo(&disk, &before, &about);
            }
        }
    }
}

/// A damaged log is opened with `Serve`, and loses its last records. Then the log crashes. New
/// records must not get the offsets of the lost records. In an old version, these offsets were
/// recorded only in a `Damaged` range, which the recovery ignored.
#[test]
fn the_serve_policy_never_reuses_the_offsets_of_a_lost_tail() {
    use stonelog::disk::sim::Loss;
    let mut checked = 0;
    for log in ["store-missing-active-closed", "store-cut-to-nothing-closed", "frame-crc-active-closed"] {
        for step in 1.. {
            let disk = load(log);
            disk.crash_at_mutation(step);
            let before = disk.mutations();
            let opened = options(&disk).on_damage(DamagePolicy::Serve).open("/log");
            let ended = disk.mutations() - before < step;
            for loss in [Loss::LoseAll, Loss::KeepAll] {
                let world = disk.fork();
                world.power_loss(loss);
                let again = options(&world).on_damage(DamagePolicy::Serve).open("/log").unwrap();
                assert_eq!(again.offsets().end, 70, "{log}, crashed at mutation {step}, {loss:?}");
                assert!(matches!(again.read(60), Ok(_) | Err(Error::Damaged(_))), "{log}");
                checked += 1;
            }
            drop(opened);
            if ended {
                break;
            }
        }
        // A repair can give up the lost records. New records must not get the offsets of these lost
        // records, even after the repair.
        let repaired = repaired(log);
        for step in 1.. {
            let disk = repaired.fork();
            disk.crash_at_mutation(step);
            let before = disk.mutations();
            let opened = options(&disk).open("/log");
            let ended = disk.mutations() - before < step;
            for loss in [Loss::LoseAll, Loss::KeepAll] {
                let world = disk.fork();
                world.power_loss(loss);
                let again = open(&world);
                assert_eq!(again.offsets().end, 70, "{log}, repaired, crashed at mutation {step}, {loss:?}");
                checked += 1;
            }
            drop(opened);
            if ended {
                break;
            }
        }
    }
    assert!(checked > 50);
}

/// The directory has no log. An attempt to repair this directory changes nothing.
#[test]
fn a_directory_that_holds_no_log_gets_no_lock() {
    let disk = SimDisk::new(1);
    disk.write_file("/log/diary.txt", b"dear diary").unwrap();
    let refused = Session::lock(Arc::new(disk.clone()), Path::new("/log")).unwrap_err();
    assert!(matches!(&refused, Error::RepairRefused { why } if why.contains("contains no log")), "{refused}");
    assert_eq!(disk.file_names("/log"), ["diary.txt"]);
}

/// The last batch is unfinished, and the end of the log is unknown. The repair must not give up any
/// record before this batch.
#[test]
fn an_unknown_end_after_a_partial_batch_loses_no_earlier_record() {
    let disk = SimDisk::new(1);
    let log = testkit::common::manual(&disk).open("/log").unwrap();
    testkit::common::append(&log, 20);
    log.sync().unwrap();
    testkit::common::append_batch(&log, 6).unwrap();
    log.sync().unwrap();
    let rest = testkit::common::after(&disk, stonelog::disk::sim::Loss::KeepAll);
    drop(log);
    let stores = testkit::common::take_apart(&rest).stores;
    let holder = stores.iter().find(|store| store.frames.iter().any(|f| f.offset == Some(20))).unwrap();
    let half = holder.frames.iter().find(|frame| frame.offset == Some(23)).unwrap();
    rest.zero(path(&holder.name), half.position..holder.end_of_frames()).unwrap();
    rest.remove_file(path("WATERMARK")).unwrap();
    // Remove the prepared store too. Then nothing shows whether this store contained records.
    rest.remove_file(path(&stores.last().unwrap().name)).unwrap();
    assert_ne!(stores.last().unwrap().name, holder.name);
    // If the caller says that the batch was acknowledged, the repair keeps the intact records of
    // the batch.
    for (end, loss) in [(None, 20..20), (Some(20), 20..20), (Some(30), 23..30)] {
        let disk = rest.fork();
        let before = contents(&disk);
        let plan = repair(&disk, Basis::Manifest, end).unwrap();
        assert_eq!(plan.to_accept(), [loss]);
        crate::mended::check(&disk, &plan, &format!("{end:?}"));
        check_records(&open(&disk.fork()), 0..20);
        undo(&disk, &before, &format!("{end:?}"));
    }
    let refused = repair(&rest, Basis::Manifest, Some(22)).unwrap_err();
    assert!(matches!(&refused, Error::RepairRefused { why } if why.contains("inside a batch")), "{refused}");
}

/// If the base of a segment is unknown, a repair does not guess the base. The end of the previous
/// store is not always the right base, because the previous store may still contain records that
/// `truncate_back` removed.
#[test]
fn a_repair_does_not_guess_a_lost_base() {
    let disk = SimDisk::new(1);
    let log = open(&disk);
    testkit::common::append(&log, 25);
    log.truncate_back(7).unwrap();
    for offset in 7..25 {
        assert_eq!(log.append(content(offset)).unwrap(), offset);
    }
    log.close().unwrap();
    let stores = testkit::common::take_apart(&disk).stores;
    let holder = stores.iter().find(|store| store.frames.iter().any(|f| f.offset == Some(7))).unwrap();
    assert_ne!(holder.name, stores[0].name);
    disk.zero(path(&holder.name), 512..1024).unwrap();
    // The index would show the truncation.
    disk.remove_file(path(&stores[0].name.replace(".store", ".index"))).unwrap();
    disk.remove_file(path("MANIFEST")).unwrap();
    let before = contents(&disk);
    let plan = repair(&disk, Basis::Manifest, None).unwrap();
    assert!(plan.unknown.iter().any(|line| line.contains("their offsets are unknown")), "{plan:?}");
    for (offset, bytes) in crate::mended::check(&disk, &plan, "a base that is gone") {
        assert_eq!(bytes, content(offset), "record {offset}");
    }
    undo(&disk, &before, "a base that is gone");
}
