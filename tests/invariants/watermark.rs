//! The file `WATERMARK` proves the newest records and edits. Its two invariants:
//!
//! - A crash alone never makes a log `Damaged`. All searches of crashes check that too.
//! - After a kill, no damage to any one file removes a synced record or edit without an error.

use std::ops::Range;
use std::path::Path;

use stonelog::disk::Disk;
use stonelog::disk::sim::{Fault, Loss, SimDisk};
use stonelog::internals::manifest::{self, Reading};
use stonelog::internals::recovery::{Depth, inspect};
use stonelog::internals::repair::{self, Basis, Session};
use stonelog::internals::{JournalInternals, LogInternals};
use stonelog::{AutoRepair, Backups, Change, DamagePolicy, Error};
use testkit::common::{
    DIRECTORY, StoreAt, after, append, check, check_records, crash_everywhere, damage, files, killed, open,
    options, path, serve, take_apart,
};
use testkit::cuts::kills;
use testkit::members::{LOGS, Members};
use testkit::model::Model;
use testkit::one_fault::check_each_fault;
use testkit::run::observe;
use testkit::world::World;

const WATERMARK: &str = "/log/WATERMARK";

/// A killed log with 300 records in one store.
fn killed_with_300() -> (SimDisk, StoreAt) {
    let disk = SimDisk::new(1);
    let log = options(&disk).segment_bytes(1 << 20).open(DIRECTORY).unwrap();
    append(&log, 300);
    let disk = killed(&disk);
    let store = take_apart(&disk).stores.remove(0);
    (disk, store)
}

/// Zeroes the last 4 KiB of the frames. Returns the offsets that this destroys.
fn zero_the_end(disk: &SimDisk, store: &StoreAt) -> Range<u64> {
    let zeroed = store.end_of_frames() - 4096..store.end_of_frames();
    disk.zero(path(&store.name), zeroed.clone()).unwrap();
    store.frames.iter().find(|frame| frame.end > zeroed.start).unwrap().offset.unwrap()..300
}

fn flip_a_bit_of_the_last_edit(disk: &SimDisk) {
    let last = disk.read_file(path("MANIFEST")).unwrap().iter().rposition(|byte| *byte != 0).unwrap();
    disk.flip_bit(path("MANIFEST"), last as u64, 0).unwrap();
}

#[track_caller]
fn assert_repair_loses(disk: &SimDisk, lost: Range<u64>) {
    for refused in [options(disk).open(DIRECTORY), options(disk).open_read_only(DIRECTORY)] {
        let found = damage(refused);
        assert_eq!(found.offsets, Some(lost.clone()));
        assert!(found.proof.unwrap().contains("WATERMARK says that all records below offset 300"));
    }
    let before = disk.read_file(WATERMARK);
    let session = Session::lock(std::sync::Arc::new(disk.clone()), Path::new(DIRECTORY)).unwrap();
    let plan = repair::plan(&session.survey(Basis::Manifest).unwrap(), None).unwrap();
    assert_eq!(plan.to_accept(), std::slice::from_ref(&lost));
    session.apply(&plan, &plan.to_accept()).unwrap();
    assert_eq!(
        (disk.read_file(WATERMARK), disk.read_file(path("repair/1/old/WATERMARK"))),
        (None, before.clone())
    );

    let repaired = open(&killed(disk));
    check_records(&repaired, 0..lost.start);
    assert_eq!(repaired.append("next").unwrap(), 300);

    session.undo().unwrap();
    drop(session);
    assert_eq!(disk.read_file(WATERMARK), before);
    assert_eq!(damage(options(disk).open(DIRECTORY)).offsets, Some(lost));
}

#[test]
fn zeros_in_the_last_page_are_damage() {
    let (disk, store) = killed_with_300();
    assert_repair_loses(&disk, zero_the_end(&disk, &store));
}

#[test]
fn a_store_that_is_cut_short_is_damage() {
    let (disk, store) = killed_with_300();
    disk.truncate(path(&store.name), 2000).unwrap();
    let first_cut = store.frames.iter().find(|frame| frame.end > 2000).unwrap();
    assert_repair_loses(&disk, first_cut.offset.unwrap()..300);
}

#[test]
fn a_lost_store_still_leaves_the_end_unknown() {
    let (disk, store) = killed_with_300();
    disk.remove_file(path(&store.name)).unwrap();
    let survey = repair::survey(&disk, Path::new(DIRECTORY), Basis::Manifest).unwrap();
    let plan = repair::plan(&survey, None).unwrap();
    assert_eq!((plan.asks_from(), plan.offsets.end), (Some(0), 300));
    assert!(matches!(repair::plan(&survey, Some(299)), Err(Error::RepairRefused { .. })));
    assert_eq!(repair::plan(&survey, Some(350)).unwrap().to_accept(), [0..350]);
}

#[test]
fn a_damaged_last_edit_brings_no_older_value_back() {
    let disk = SimDisk::new(1);
    let log = open(&disk);
    log.put_meta("vote", "old").unwrap();
    log.put_meta("vote", "new").unwrap();
    let disk = killed(&disk);
    flip_a_bit_of_the_last_edit(&disk);
    for policy in [DamagePolicy::Refuse, DamagePolicy::Serve] {
        let options = options(&disk).on_damage(policy).auto_repair(AutoRepair::Lossless);
        assert!(damage(options.open(DIRECTORY)).proof.unwrap().contains("the file WATERMARK says"));
    }
    let repaired = options(&disk).auto_repair(AutoRepair::AcceptLoss).open(DIRECTORY).unwrap();
    assert!(repaired.repaired().unwrap().unwrap().lost_values);
}

#[test]
fn a_damaged_truncation_brings_no_record_back_even_after_a_power_cut() {
    let disk = SimDisk::new(1);
    let log = open(&disk);
    append(&log, 10);
    // Now the MANIFEST has a first offset for the next store, which the truncation changes.
    log.seal().unwrap();
    let Reading::Whole { length, .. } = manifest::read(&disk, Path::new(DIRECTORY)).unwrap() else {
        panic!()
    };
    log.truncate_back(6).unwrap();
    for disk in [killed(&disk), after(&disk, Loss::LoseAll)] {
        disk.zero(path("MANIFEST"), length..length + 1024).unwrap();
        assert_eq!(damage(options(&disk).open(DIRECTORY)).file, Path::new("/log/MANIFEST"));
    }
}

#[test]
fn a_repair_keeps_both_values_of_a_change_or_neither() {
    let disk = SimDisk::new(1);
    let log = open(&disk);
    for value in ["old", "new"] {
        log.change(Change::values().put("debit", value).put("credit", value)).unwrap();
    }
    let last = killed(&disk);
    log.put_meta("later", "value").unwrap();
    let bytes = last.read_file(path("MANIFEST")).unwrap();
    let positions: Vec<usize> = (0..bytes.len()).filter(|at| bytes[*at..].starts_with(b"new")).collect();
    assert_eq!(positions.len(), 2);
    for (intact, position) in
        [last, killed(&disk)].iter().flat_map(|disk| positions.iter().map(move |at| (disk, *at)))
    {
        let disk = intact.fork();
        disk.flip_bit(path("MANIFEST"), position as u64, 0).unwrap();
        let repaired = options(&disk).auto_repair(AutoRepair::AcceptLoss).open(DIRECTORY).unwrap();
        assert_eq!(["debit", "credit"].map(|key| repaired.meta(key).unwrap().unwrap()), [b"old"; 2]);
    }
}

#[test]
fn no_damage_to_one_file_removes_a_synced_record_or_edit_silently() {
    let worlds = [
        "seed=1 durability=always segment=4096 ops=append:1500,meta:0:1,meta:0:2,append:1500,append:1500,\
         back:6,append:90,reopen,append:20,kill,append:30,reset:9,append:40 crash=",
        "seed=2 durability=manual segment=8192 journal ops=append:90,sync,append:700,sync,append:900,sync,\
         back:6,append:50,sync,append:60,sync crash=",
    ];
    for text in worlds {
        let World { setup, ops, .. } = text.parse().unwrap();
        let mut kills = 0;
        let outcome =
            observe(&setup, &setup.disk(), &ops, &mut Model::default(), 1, &mut |model, moments| {
                let mut whole = moments.iter().filter(|moment| !moment.mid_write).inspect(|_| kills += 1);
                whole.try_for_each(|moment| check_each_fault(&setup, &killed(&moment.disk), model))
            });
        assert_eq!(outcome.err(), None, "{text}");
        assert!(kills > 50, "{kills}");
    }
}

#[test]
fn a_crash_alone_never_makes_the_file_claim_too_much() {
    crash_everywhere(
        "seed=1 durability=always segment=4096 ops=append:90,append:90,meta:0:1,back:4,append:9 crash=",
        1,
    );
}

#[test]
fn a_checkpoint_of_the_journal_leaves_each_log_its_proof() {
    let disk = SimDisk::new(1);
    let mut members = Members::open_with(options(&disk).segment_bytes(1 << 20));
    members.take_turns(10);
    let watermark = || disk.read_file(format!("{}/WATERMARK", LOGS[0]));
    let before = watermark();
    members.take_turns(20);
    assert_eq!(watermark(), before, "a shared commit has written the log's own file");

    members.journal.shrink().unwrap();
    let disk = killed(&disk);
    disk.truncate(format!("{}/0000000000000001.store", LOGS[0]), 2048).unwrap();
    assert_eq!(damage(options(&disk).open(LOGS[0])).offsets.unwrap().end, 30);
}

#[test]
fn a_recovery_on_a_full_disk_keeps_the_proof_through_a_crash() {
    let disk = SimDisk::new(1);
    let log = open(&disk);
    append(&log, 45);
    let disk = after(&disk, Loss::KeepAll);
    let store = take_apart(&disk).stores.into_iter().rfind(|store| !store.frames.is_empty()).unwrap();
    disk.set_capacity(Some(disk.used_bytes()));
    let moments = kills(&disk, || drop(open(&disk)));
    let manifests: std::collections::BTreeSet<_> = moments.iter().map(generation).collect();
    assert_eq!(manifests.len(), 3, "the recovery has not made room");
    let crashes = moments.iter().flat_map(|moment| [moment.fork(), after(moment, Loss::LoseAll)]);
    for moment in crashes.filter(|moment| moment.read_file(path(&store.name)).is_some()) {
        moment.zero(path(&store.name), store.frames[store.frames.len() - 3].position..store.length).ok();
        let log = serve(&moment).unwrap();
        assert_eq!(log.offsets().end, 45);
    }
}

fn generation(disk: &SimDisk) -> u64 {
    match manifest::read(disk, Path::new(DIRECTORY)).unwrap() {
        Reading::Whole { generation, .. } => generation,
        other => panic!("{other:?}"),
    }
}

/// An earlier release leaves the file in place when it rebuilds the MANIFEST.
#[test]
fn the_file_of_an_earlier_manifest_with_the_same_generation_proves_nothing() {
    let (disk, store) = killed_with_300();
    let old = disk.read_file(WATERMARK).unwrap();
    let lost = zero_the_end(&disk, &store);
    disk.remove_file(path("MANIFEST")).unwrap();
    let session = Session::lock(std::sync::Arc::new(disk.clone()), Path::new(DIRECTORY)).unwrap();
    let plan = repair::plan(&session.survey(Basis::Manifest).unwrap(), None).unwrap();
    session.apply(&plan, &plan.to_accept()).unwrap();
    drop(session);
    assert_eq!(generation(&disk), 1);

    disk.write_file(WATERMARK, old).unwrap();
    let reading = manifest::read(&disk, Path::new(DIRECTORY)).unwrap();
    assert!(matches!(reading, Reading::Whole { watermark: None, .. }), "{reading:?}");
    check(&open(&disk), 0..lost.start);
}

#[test]
fn a_missing_or_torn_file_proves_nothing_and_comes_back() {
    let (intact, store) = killed_with_300();
    let faults: [fn(&SimDisk) -> std::io::Result<()>; 4] = [
        |disk| disk.remove_file(WATERMARK),
        |disk| disk.truncate(WATERMARK, 30),
        |disk| disk.overwrite(WATERMARK, 0, [0xa5; 76]),
        |disk| disk.set_unreadable(WATERMARK, 0..512),
    ];
    for fault in faults {
        let disk = intact.fork();
        fault(&disk).unwrap();
        let findings = inspect(&disk, Path::new(DIRECTORY), Depth::Everything).unwrap();
        assert_eq!((findings.listing.strange, findings.assessment.unwrap().damage), (vec![], vec![]));
        let log = open(&disk);
        check(&log, 0..300);
        append(&log, 1);
        assert!(inspect(&disk, Path::new(DIRECTORY), Depth::Opening).unwrap().segments.iter().any(
            |segment| {
                segment.id > store.id && segment.proven.as_ref().is_some_and(|proven| proven.end == 301)
            }
        ));
    }
}

#[test]
fn the_file_alone_proves_that_a_log_existed() {
    let (disk, _) = killed_with_300();
    for name in files(&disk).keys().filter(|name| *name != "WATERMARK") {
        disk.remove_file(path(name)).unwrap();
    }
    for creates in [true, false] {
        let refused = damage(options(&disk).create_if_missing(creates).open(DIRECTORY));
        assert_eq!(refused.proof.unwrap(), "the file WATERMARK proves that the log had a MANIFEST");
    }
    let fresh = options(&disk).auto_repair(AutoRepair::AcceptLoss).open(DIRECTORY).unwrap();
    assert_eq!(fresh.repaired().unwrap().unwrap().uncertain_from, Some(0));
}

#[test]
fn a_file_of_the_program_with_that_name_stays() {
    let disk = SimDisk::new(1);
    disk.create_dir(Path::new(DIRECTORY)).unwrap();
    disk.write_file(WATERMARK, "2027-01-09\n").unwrap();
    for end in [3, 6] {
        let log = open(&disk);
        append(&log, 3);
        check(&log, 0..end);
    }
    assert_eq!(disk.read_file(WATERMARK).unwrap(), b"2027-01-09\n");
}

#[test]
fn a_file_of_the_program_that_looks_like_a_torn_one_moves_aside() {
    for content in [b"ST".to_vec(), vec![b'7'; 76]] {
        let disk = SimDisk::new(1);
        disk.create_dir(Path::new(DIRECTORY)).unwrap();
        for (bytes, end) in [(content.clone(), 3), (vec![0xaa; 76], 6)] {
            disk.write_file(WATERMARK, bytes).unwrap();
            let log = open(&disk);
            append(&log, 3);
            check(&log, 0..end);
            assert_eq!(disk.read_file(format!("{WATERMARK}.old")), Some(content.clone()));
            assert!(disk.read_file(WATERMARK).unwrap().starts_with(b"STONEWMK"));
        }
    }
}

#[test]
fn a_failed_write_fails_no_call_and_the_next_commit_makes_up_for_it() {
    let disk = SimDisk::new(1);
    let log = options(&disk).segment_bytes(1 << 20).open(DIRECTORY).unwrap();
    append(&log, 5);
    let before = disk.read_file(WATERMARK);
    disk.inject(Fault::write_error(2));
    append(&log, 1);
    assert_eq!(disk.read_file(WATERMARK), before, "the fault has hit another write");
    append(&log, 1);
    let findings = inspect(&killed(&disk), Path::new(DIRECTORY), Depth::Opening).unwrap();
    assert_eq!(findings.segments[0].proven, Some(0..7));
}

#[test]
fn a_log_that_opens_on_a_full_disk_creates_the_file_when_there_is_room() {
    let disk = SimDisk::new(1);
    let log = open(&disk);
    append(&log, 3);
    log.close().unwrap();
    disk.remove_file(WATERMARK).unwrap();
    let opens_without_room = |blocks: u64| {
        let disk = disk.fork();
        disk.set_capacity(Some(blocks * 4096));
        let log = options(&disk).open(DIRECTORY).ok()?;
        disk.read_file(WATERMARK).is_none_or(|bytes| bytes.is_empty()).then_some((disk, log))
    };
    let (disk, log) = (0..40).find_map(opens_without_room).expect("each opening has room for the file");
    disk.set_capacity(None);
    append(&log, 40);
    assert_eq!(disk.read_file(WATERMARK).unwrap().len(), 76);
}

#[test]
fn a_reader_keeps_the_end_that_only_the_file_proves() {
    let (disk, store) = killed_with_300();
    let mark = store.frames.last().unwrap();
    disk.zero(path(&store.name), mark.position..mark.end).unwrap();
    let reader = options(&disk).open_read_only(DIRECTORY).unwrap();
    reader.refresh().unwrap();
    check(&reader, 0..300);

    let lost = zero_the_end(&disk, &store);
    let reader = options(&disk).on_damage(DamagePolicy::Serve).open_read_only(DIRECTORY).unwrap();
    reader.refresh().unwrap();
    assert_eq!(reader.offsets(), 0..300);
    assert!(matches!(reader.read(lost.start), Err(Error::Damaged(_))));
}

#[test]
fn a_backup_leaves_the_file_out() {
    let disk = SimDisk::new(1);
    let log = open(&disk);
    append(&log, 45);
    log.seal().unwrap();
    Backups::new("/backup").save(&log).unwrap();
    assert!(disk.file_names("/backup").contains(&"MANIFEST".to_string()));
    assert_eq!(disk.read_file("/backup/WATERMARK"), None);
}
