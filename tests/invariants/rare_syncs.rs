//! Each test here needs one sync of the log that the random worlds reach too seldom, or whose absence they
//! cannot see. `tests/support/syncs.txt` says which.

use stonelog::disk::Background;
use stonelog::disk::sim::{Capabilities, Fault, Loss, Operation, SimDisk, UnwrittenBytes};
use stonelog::internals::{JournalInternals, LogInternals, OptionsInternals, SimInternals, names};
use stonelog::{AutoRepair, Durability, Error, Options};
use testkit::JOURNAL;
use testkit::common::{
    DIRECTORY, after, append, append_batch, check, check_records, content, killed, manual, open, options,
    path, stores, take_apart,
};
use testkit::cuts::{Cut, assert_freed_space_stays_free, assert_settled, kills, power_cuts};
use testkit::gated::Gated;
use testkit::members::{LOGS, after_power_cut, check_all, is_linked};

/// Checks that a cut during a truncation from `old_end` to `new_end` leaves one of these ends.
fn check_truncation(cuts: Vec<Cut>, directory: &str, old_end: u64, new_end: u64) {
    for Cut { disk, is_done, story } in cuts {
        let log = options(&disk).open(directory).unwrap_or_else(|error| panic!("{story}: {error}"));
        let has_happened = is_done || log.offsets().end == new_end;
        check(&log, 0..if has_happened { new_end } else { old_end });
    }
}

#[test]
fn a_truncation_that_merges_segments_survives_each_cut() {
    let disk = SimDisk::new(5);
    let log = open(&disk);
    for _ in 0..6 {
        append(&log, 3);
        let end = log.offsets().end;
        check_truncation(power_cuts(&disk, || log.truncate_back(end - 1).unwrap()), DIRECTORY, end, end - 1);
    }
    assert!(log.segments().len() < 5, "nothing was merged: {:?}", log.segments());
}

#[test]
fn a_truncation_that_leaves_the_journal_survives_each_cut() {
    let disk = SimDisk::new(1);
    let options = options(&disk).segment_bytes(1 << 20);
    let journal = options.clone().open_journal(JOURNAL).unwrap();
    journal.share_always();
    let log = options.journal(&journal).open(LOGS[0]).unwrap();
    append(&log, 10);
    assert!(is_linked(&disk, LOGS[0]));
    check_truncation(power_cuts(&disk, || log.truncate_back(8).unwrap()), LOGS[0], 10, 8);
}

/// A power cut could bring back the MANIFEST that needs the journal.
#[test]
fn the_journal_forgets_a_log_only_if_its_recovery_is_durable() {
    let (disk, records) = after_power_cut();
    let mut recovered = kills(&disk, || drop(options(&disk).open(LOGS[0]).unwrap()));
    recovered.retain(|disk| !is_linked(disk, LOGS[0]) && is_linked(&after(disk, Loss::LoseAll), LOGS[0]));
    assert!(!recovered.is_empty());
    for disk in recovered {
        options(&disk).open_journal(JOURNAL).unwrap().close().unwrap();
        check_all(&after(&disk, Loss::LoseAll), [records; 3]);
    }
}

/// The truncation wants to copy the kept records into a new store, and cannot create it.
#[test]
fn a_record_that_comes_while_space_is_freed_counts_as_durable_only_after_a_sync() {
    let (disk, log) = Gated::open(Background::Inline, Durability::Manual);
    log.append(vec![7; 5 << 20]).unwrap();
    append(&log, 1);
    log.sync().unwrap();
    append(&log, 1);
    disk.inner.inject(Fault::storage_full(Operation::Create, 1));
    let (has_entered, release) = disk.hold_done("0");
    let (durable_end, cut) = std::thread::scope(|scope| {
        scope.spawn(|| log.truncate_front(1).unwrap());
        has_entered.recv().unwrap();
        append(&log, 1);
        // The segment is sealed instead. Look before that syncs the store again.
        let (is_sealing, go_on) = disk.hold("MANIFEST");
        release.send(()).unwrap();
        is_sealing.recv().unwrap();
        let seen = (log.durable_end(), after(&disk.inner, Loss::LoseAll));
        go_on.send(()).unwrap();
        seen
    });
    assert_eq!(durable_end, 4);
    check(&open(&cut), 1..4);
}

#[test]
fn a_new_log_opens_whatever_a_cut_has_left_in_its_first_file() {
    let mut capabilities = Capabilities::default();
    capabilities.unwritten_bytes = UnwrittenBytes::Stale;
    let disk = SimDisk::with_capabilities(1, capabilities);
    disk.record_moments(true);
    drop(open(&disk));
    let mut moments = disk.take_moments();
    moments.retain(|moment| moment.disk.read_file(path("MANIFEST")).is_none());
    for (moment, seed) in moments.iter().flat_map(|moment| (0..100).map(move |seed| (moment, seed))) {
        let opened = options(&after(&moment.disk, Loss::Seeded(seed))).open(DIRECTORY);
        check(&opened.unwrap_or_else(|error| panic!("step {}, seed {seed}: {error}", moment.mutation)), 0..0);
    }
}

fn killed_log(options: impl Fn(&SimDisk) -> Options, records: u64) -> SimDisk {
    let disk = SimDisk::new(1);
    let log = options(&disk).open(DIRECTORY).unwrap();
    append(&log, records);
    killed(&disk)
}

#[test]
fn a_recovery_survives_each_cut() {
    let disk = killed_log(options, 5);
    let mut log = None;
    for Cut { disk, story, .. } in power_cuts(&disk, || log = Some(open(&disk))) {
        check(&options(&disk).open(DIRECTORY).unwrap_or_else(|error| panic!("{story}: {error}")), 0..5);
    }
    assert!(!log.as_ref().unwrap().recovery().removed.is_empty());
    assert_eq!(stores(&after(&disk, Loss::LoseAll)), stores(&disk), "a removed store is back");
}

#[test]
fn a_store_in_quarantine_and_its_note_survive_a_cut() {
    let disk = SimDisk::new(1);
    let log = manual(&disk).open(DIRECTORY).unwrap();
    append(&log, 2);
    log.sync().unwrap();
    append_batch(&log, 5).unwrap();
    append(&log, 30);
    let cuts = power_cuts(&disk, || log.sync().unwrap());
    let mut quarantined = 0;
    for Cut { disk, .. } in cuts {
        let log = open(&disk);
        quarantined += log.recovery().quarantined.len();
        assert_settled(&disk, &path(names::QUARANTINE));
    }
    assert!(quarantined > 0);
}

#[test]
fn the_space_that_a_seal_frees_stays_free() {
    let disk = SimDisk::new(1);
    let log = options(&disk).segment_bytes(1 << 20).open(DIRECTORY).unwrap();
    append(&log, 5);
    let store = path(&stores(&disk)[0]);
    let length = |disk: &SimDisk| disk.read_file(&store).unwrap().len();
    let reserved = length(&disk);
    log.seal().unwrap();
    assert!(length(&disk) < reserved);
    assert_eq!(length(&after(&disk, Loss::LoseAll)), length(&disk));
}

#[test]
fn the_space_that_a_recovery_frees_on_a_full_disk_stays_free() {
    let large = |disk: &SimDisk| options(disk).segment_bytes(1 << 20);
    let disk = SimDisk::new(1);
    let log = large(&disk).open(DIRECTORY).unwrap();
    log.append_batch([[7; 1000]; 40]).unwrap();
    let disk = after(&disk, Loss::KeepAll);
    // Without a proof, the recovery must copy the batch.
    disk.remove_file(path("WATERMARK")).unwrap();
    let store = take_apart(&disk).stores.remove(0);
    let mark = store.frames.last().filter(|frame| frame.offset.is_none()).unwrap();
    disk.zero(path(&store.name), mark.position..mark.padded_end).unwrap();
    disk.write_file(path("MANIFEST.next"), [0; 4096]).unwrap();
    let mut opened = None;
    assert_freed_space_stays_free(&disk, || opened = Some(large(&disk).open(DIRECTORY).unwrap()));
    assert_eq!(opened.unwrap().offsets(), 0..40);
}

/// A repair on a full disk has corrected a store in place, and was killed before its sync.
#[test]
fn a_recovery_seals_no_correction_that_is_not_durable() {
    let repairing = |disk: &SimDisk| options(disk).segment_bytes(4 << 20).auto_repair(AutoRepair::Lossless);
    let disk = SimDisk::new(1);
    let log = repairing(&disk).open(DIRECTORY).unwrap();
    append(&log, 3);
    // Recovery would copy a small segment whole.
    log.append(vec![7; 1100 << 10]).unwrap();
    append(&log, 3);
    let disk = after(&disk, Loss::KeepAll);
    let store = path(&stores(&disk)[0]);
    let intact = disk.read_file(&store).unwrap();
    disk.zero(&store, 1024..1536).unwrap();
    let file =
        stonelog::disk::Disk::open(&disk, store.as_ref(), stonelog::disk::OpenMode::ReadWrite).unwrap();
    stonelog::disk::write_all_at(file.as_ref(), &intact[1024..1536], 1024).unwrap();

    for Cut { disk, is_done, story } in power_cuts(&disk, || drop(repairing(&disk).open(DIRECTORY).unwrap()))
    {
        match options(&disk).open(DIRECTORY) {
            Ok(log) => check_records(&log, 0..3),
            // The damage is back, and the next repair sees it.
            Err(Error::Damaged(_)) if !is_done => {}
            Err(error) => panic!("{story}: {error}"),
        }
    }
}

#[test]
fn mending_keeps_the_intact_records_through_each_cut() {
    let disk = SimDisk::new(1);
    let log = open(&disk);
    append(&log, 40);
    log.close().unwrap();
    // The copy is shorter, so the later records of its store move.
    let copy = [(5, vec![9])];
    let store = take_apart(&disk).stores.remove(0);
    let frame = store.frames.iter().find(|frame| frame.offset == Some(5)).unwrap();
    disk.flip_bit(path(&store.name), frame.position + 20, 0).unwrap();

    let mend = || assert_eq!(options(&disk).mend(DIRECTORY, &copy).unwrap(), 1);
    for Cut { disk, is_done, story } in power_cuts(&disk, mend) {
        let log = testkit::common::serve(&disk).unwrap_or_else(|error| panic!("{story}: {error}"));
        for offset in (0..5).chain(6..40) {
            let record = log.read(offset).unwrap_or_else(|error| panic!("{story}: {error}"));
            assert_eq!(*record, *content(offset), "{story}");
        }
        assert!(!is_done || *log.read(5).unwrap() == *copy[0].1, "{story}");
    }
}

#[test]
fn a_removed_outside_consumer_stays_removed() {
    let disk = killed_log(options, 5);
    let reader = options(&disk).open_read_only(DIRECTORY).unwrap();
    let consumer = reader.outside_consumer("ship").unwrap();
    consumer.hold(true).unwrap();
    consumer.remove().unwrap();
    assert_eq!(open(&after(&disk, Loss::LoseAll)).consumers().unwrap(), []);
}
