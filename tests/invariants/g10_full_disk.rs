//! Promise G10: if the disk is full, the log returns a clear error and loses no accepted record.
//! When there is space again, the log continues. A log on a full disk can be truncated, opened and
//! repaired.
//!
//! These tests fail if:
//!
//! - a record gets its offset before the log has space for the record;
//! - the log is poisoned although nothing was lost;
//! - opening the log needs too much space;
//! - the log returns the bytes of a failed write as records;
//! - the log does not handle an interrupted or short write correctly.

use stonelog::disk::sim::{Fault, Loss, Operation, SimDisk};
use stonelog::internals::SimInternals;
use stonelog::{Durability, Error, Log, Options};

use testkit::common::{
    DIRECTORY, after, append, append_batch, check, check_records, content, killed, manual, no_space, open,
    options, poisoned,
};

const PAGE: u64 = 4096;

/// Appends until the disk is full. Returns the end of the log.
fn fill(log: &Log) -> u64 {
    loop {
        let offsets = log.offsets();
        assert!(offsets.end < 5_000, "the disk never got full");
        match log.append(content(offsets.end)) {
            Ok(offset) => assert_eq!(offset, offsets.end),
            Err(Error::NoSpace { .. }) => {
                assert_eq!(log.offsets(), offsets, "a refused append got an offset");
                return offsets.end;
            }
            Err(error) => panic!("a full disk must say so, but: {error}"),
        }
    }
}

fn modes(disk: &SimDisk) -> [Options; 2] {
    [options(disk), manual(disk)]
}

/// Tries disks of many sizes, in two durability modes. When the disk is full, the log returns a
/// clear error and loses no record. The log can be opened again on the full disk. When there is
/// space again, the log accepts new records.
#[test]
fn a_full_disk_of_any_size_loses_no_record() {
    let mut failures = Vec::new();
    for pages in 0..72 {
        for mode in 0..2 {
            full_at(pages, mode, &mut failures);
        }
    }
    assert!(failures.is_empty(), "{} failures:\n{}", failures.len(), failures.join("\n"));
}

fn full_at(pages: u64, mode: u64, failures: &mut Vec<String>) {
    let disk = SimDisk::new(pages * 2 + mode);
    disk.set_capacity(Some(pages * PAGE));
    let what = format!("{pages} pages, mode {mode}");
    let log = match modes(&disk)[mode as usize].clone().open(DIRECTORY) {
        Ok(log) => log,
        Err(Error::NoSpace { .. }) => {
            // The log may have left unfinished files. When there is space again, these files must
            // not prevent the log from opening.
            disk.set_capacity(None);
            append(&open(&disk), 3);
            return;
        }
        Err(error) => panic!("{what}: {error}"),
    };
    let end = fill(&log);
    no_space(log.append(vec![7; 100_000]));
    check_records(&log, 0..log.durable_end());
    log.sync().unwrap_or_else(|error| panic!("{what}: what was accepted cannot be synced: {error}"));
    check(&log, 0..end);
    let worlds = [
        ("power lost", after(&disk, Loss::LoseAll)),
        ("all kept", after(&disk, Loss::KeepAll)),
        ("some kept", after(&disk, Loss::Seeded(pages))),
        ("killed", killed(&disk)),
    ];
    for (how, world) in worlds {
        if end == 0 {
            // If the log has never accepted a record, it may need space when it is opened.
            world.set_capacity(None);
        }
        let log = options(&world)
            .open(DIRECTORY)
            .unwrap_or_else(|error| panic!("{what}: does not open on the full disk, {how}: {error}"));
        check(&log, 0..end);
        // The log must open a second time too.
        let again = after(&world, Loss::LoseAll);
        check(
            &options(&again).open(DIRECTORY).unwrap_or_else(|e| panic!("{what}: second opening, {how}: {e}")),
            0..end,
        );
        world.set_capacity(None);
        append(&log, 5);
        log.sync().unwrap();
        check(&open(&after(&world, Loss::LoseAll)), 0..end + 5);
    }
    log.close().unwrap_or_else(|error| panic!("{what}: close on the full disk: {error}"));
    if end == 0 {
        disk.set_capacity(None);
    }
    drop(log);
    let reopened = match options(&disk).open(DIRECTORY) {
        Ok(log) => log,
        Err(error) => {
            failures.push(format!("{what}, {end} records: does not open, closed: {error}"));
            return;
        }
    };
    check(&reopened, 0..end);
    disk.set_capacity(None);
    append(&reopened, 30);
    reopened.sync().unwrap();
    check(&open(&after(&disk, Loss::LoseAll)), 0..end + 30);
}

/// When there is space again, the same handle accepts records and batches. So the full disk has not
/// poisoned the log.
#[test]
fn the_same_handle_works_again_after_space_is_freed() {
    for pages in 16..60 {
        let disk = SimDisk::new(pages);
        disk.set_capacity(Some(pages * PAGE));
        let Ok(log) = options(&disk).open(DIRECTORY) else { continue };
        let mut end = fill(&log);
        let batch = append_batch(&log, 60);
        no_space(batch);
        assert_eq!(log.offsets().end, end, "part of a batch got in");
        for round in 1..4 {
            disk.set_capacity(Some((pages + round * 4) * PAGE));
            let more = fill(&log);
            assert!(more > end, "{pages} pages, round {round}: space came back and nothing was accepted");
            end = more;
        }
        check(&log, 0..end);
        check(&open(&after(&disk, Loss::LoseAll)), 0..end);
    }
}

/// `truncate_front` and `truncate_back` work on a full disk, and free space. After a truncation,
/// appends work again.
#[test]
fn truncating_frees_space() {
    for pages in 18..72 {
        for seed in 0..2 {
            let disk = SimDisk::new(seed * 1000 + pages);
            disk.set_capacity(Some(pages * PAGE));
            let Ok(log) = options(&disk).open(DIRECTORY) else { continue };
            let end = fill(&log);
            if end < 60 {
                continue;
            }
            let front = end - 10;
            log.truncate_front(front)
                .unwrap_or_else(|error| panic!("{pages} pages: truncate_front on a full disk: {error}"));
            // The log reserves a part of the freed space for the manifest and the next segment.
            // Appends must still succeed.
            check(&log, front..end);
            append(&log, 5);
            for loss in [Loss::LoseAll, Loss::KeepAll] {
                let opened = options(&after(&disk, loss)).open(DIRECTORY);
                check(
                    &opened
                        .unwrap_or_else(|e| panic!("{pages} pages, {seed}, front truncated, {loss:?}: {e}")),
                    front..end + 5,
                );
            }

            let cut = front + 2;
            let more = fill(&log);
            log.truncate_back(cut)
                .unwrap_or_else(|error| panic!("{pages} pages: truncate_back on a full disk: {error}"));
            check(&log, front..cut);
            let opened = options(&after(&disk, Loss::LoseAll)).open(DIRECTORY);
            check(
                &opened.unwrap_or_else(|e| panic!("{pages} pages, {seed}, back truncated: {e}")),
                front..cut,
            );
            // `reset_to` with an offset after the end gives an empty log.
            log.reset_to(more + 100).unwrap_or_else(|error| panic!("{pages} pages: past the end: {error}"));
            check(&log, more + 100..more + 100);
            let log = open(&after(&disk, Loss::LoseAll));
            assert_eq!(log.offsets(), more + 100..more + 100);
        }
    }
}

/// Changes named values on a full disk. Each change is either durable or rejected. The log is never
/// poisoned.
#[test]
fn metadata_on_a_full_disk() {
    let disk = SimDisk::new(4);
    disk.set_capacity(Some(40 * PAGE));
    let log = open(&disk);
    let end = fill(&log);
    let mut kept = None;
    for number in 0..400u32 {
        let value = vec![number as u8; 900];
        match log.put_meta("position", &value) {
            Ok(()) => kept = Some(value),
            Err(Error::NoSpace { .. }) => break,
            Err(error) => panic!("{number}: {error}"),
        }
    }
    assert_eq!(log.meta("position").unwrap(), kept);
    let dark = open(&after(&disk, Loss::LoseAll));
    check(&dark, 0..end);
    assert_eq!(dark.meta("position").unwrap(), kept);
    disk.set_capacity(None);
    append(&log, 3);
    log.put_meta("position", b"new").unwrap();
    assert_eq!(open(&after(&disk, Loss::LoseAll)).meta("position").unwrap().as_deref(), Some(&b"new"[..]));
}

/// With `Durability::Always`, a failed write affects only the records in this write. The log
/// removes these records and continues. The removed records must never reappear.
#[test]
fn a_failed_write_fails_its_group_only() {
    for nth in 1..90 {
        let disk = SimDisk::new(nth);
        let log = options(&disk).open(DIRECTORY).unwrap();
        disk.inject(Fault::write_error(nth));
        let (mut failures, mut acknowledged) = (0, 0);
        for _ in 0..40 {
            let next = log.offsets().end;
            // This record has the same length as the real record at this offset, but other bytes.
            // So the test notices if the record of a failed append reappears.
            let real = content(next);
            match log.append(vec![b'!'; real.len().max(1)]) {
                // The injected error happened while `truncate_back` wrote to the manifest. This
                // error poisons the log. Another test covers this case.
                Ok(_) if log.truncate_back(next).is_err() => break,
                Ok(_) => {}
                Err(Error::Poisoned { .. }) => break,
                Err(_) => failures += 1,
            }
            match log.append(&real) {
                Ok(offset) => {
                    assert_eq!(offset, next);
                    acknowledged = next + 1;
                }
                Err(Error::Poisoned { .. }) => break,
                Err(_) => failures += 1,
            }
        }
        assert!(failures <= 1, "{nth}: one fault, {failures} failures");
        for loss in [Loss::LoseAll, Loss::KeepAll, Loss::Seeded(nth), Loss::Seeded(nth + 1000)] {
            let log = open(&after(&disk, loss));
            let offsets = log.offsets();
            assert!(offsets.end >= acknowledged, "{nth}, {loss:?}: {offsets:?}, acknowledged {acknowledged}");
            check_records(&log, 0..acknowledged);
        }
    }
}

/// If the write of a record fails, the append returns an Io error. The log is not poisoned. The
/// next append gets the same offset.
#[test]
fn a_failed_append_is_removed_and_its_offset_is_reused() {
    for before in 0..40 {
        for (partly, seed) in [(false, 1), (true, 2), (true, 3)] {
            let disk = SimDisk::new(seed + before);
            let log = open(&disk);
            append(&log, before);
            if partly {
                disk.inject(Fault::ShortWrite { nth: 1 });
            }
            disk.inject(Fault::write_error(1 + u64::from(partly)));
            let failed = log.append(vec![b'!'; 150]);
            disk.clear_faults();
            match failed {
                // The fault did not hit the record. The fault happened while the log prepared or
                // started a segment. Skip this case.
                Ok(_) | Err(Error::Poisoned { .. }) => continue,
                Err(_) => {}
            }
            if log.sync().is_err() {
                continue;
            }
            assert_eq!(log.offsets(), 0..before, "the failed record kept its offset");
            for loss in [Loss::LoseAll, Loss::KeepAll, Loss::Seeded(before)] {
                check(&open(&after(&disk, loss)), 0..before);
            }
            append(&log, 4);
            for loss in [Loss::LoseAll, Loss::KeepAll, Loss::Seeded(before)] {
                check(&open(&after(&disk, loss)), 0..before + 4);
            }
        }
    }
}

/// With `Durability::Manual`, `append` returns before the record is written. If the write fails
/// later, this record is lost. So the failed write poisons the log.
#[test]
fn a_failed_write_poisons_the_log_in_manual_mode() {
    let disk = SimDisk::new(1);
    let log = manual(&disk).open(DIRECTORY).unwrap();
    append(&log, 3);
    log.sync().unwrap();
    append(&log, 3);
    disk.inject(Fault::write_error(1));
    assert!(log.sync().is_err());
    poisoned(log.append(b"x"));
    poisoned(log.sync());
    check_records(&log, 0..3);
    for loss in [Loss::LoseAll, Loss::KeepAll] {
        let log = open(&after(&disk, loss));
        assert!(log.offsets().end >= 3);
        check_records(&log, log.offsets());
    }
}

/// Runs a few operations of each kind. The tests interrupt the disk calls of these operations.
fn workload(options: &Options) -> Log {
    let log = options.clone().open(DIRECTORY).unwrap();
    append(&log, 30);
    append_batch(&log, 5).unwrap();
    log.put_meta("vote", b"me").unwrap();
    log.truncate_front(17).unwrap();
    log.truncate_back(33).unwrap();
    append(&log, 10);
    log.sync().unwrap();
    check(&log, 17..43);
    log.close().unwrap();
    let log = options.clone().open(DIRECTORY).unwrap();
    append(&log, 10);
    log.sync().unwrap();
    check(&log, 17..53);
    log
}

/// Each disk call fails once with EINTR. The log repeats the call. So the caller does not notice
/// the error.
#[test]
fn interruptions_everywhere() {
    use Operation as Op;
    let all = [
        Op::CreateDir,
        Op::List,
        Op::SyncDir,
        Op::Rename,
        Op::Remove,
        Op::Exists,
        Op::Open,
        Op::Create,
        Op::Lock,
        Op::Length,
        Op::Read,
        Op::Write,
        Op::Sync,
        Op::SetLength,
        Op::Reserve,
    ];
    for durability in [Durability::Always, Durability::Manual] {
        for operation in all {
            let rehearsal = SimDisk::new(5);
            rehearsal.record_trace(true);
            drop(workload(&options(&rehearsal).durability(durability)));
            let calls = rehearsal.trace().iter().filter(|entry| entry.operation == operation).count() as u64;
            let step = (calls / 60).max(1);
            for nth in (1..=calls).step_by(step as usize) {
                let disk = SimDisk::new(5);
                disk.inject(Fault::interrupted(operation, nth));
                let log = workload(&options(&disk).durability(durability));
                check(&open(&after(&disk, Loss::LoseAll)), 17..53);
                drop(log);
            }
        }
    }
}

/// In a short write, the disk accepts only some of the bytes. The log must then write the remaining
/// bytes.
#[test]
fn short_writes_everywhere() {
    for seed in 0..20 {
        let disk = SimDisk::new(seed);
        disk.inject(Fault::ShortWrites);
        let log = workload(&options(&disk));
        check(&open(&after(&disk, Loss::LoseAll)), 17..53);
        drop(log);
    }
}

#[test]
fn a_recovery_on_a_full_disk_may_crash_after_it_has_dropped_the_spares() {
    let options = |disk: &SimDisk| testkit::common::options(disk).segment_bytes(1 << 20);
    let disk = SimDisk::new(1);
    let log = options(&disk).open(DIRECTORY).unwrap();
    log.append_batch([[7; 1000]; 40]).unwrap();
    // Without a proof, the recovery must copy the batch.
    let full = testkit::common::killed(&disk);
    full.zero(format!("{DIRECTORY}/WATERMARK"), 0..76).unwrap();
    let store = testkit::common::take_apart(&full).stores.remove(0);
    let mark = store.frames.last().filter(|frame| frame.offset.is_none()).unwrap();
    full.zero(format!("{DIRECTORY}/{}", store.name), mark.position..mark.padded_end).unwrap();
    assert_eq!(options(&full.fork()).open(DIRECTORY).unwrap().recovery().proven_end, 0);
    full.write_file(format!("{DIRECTORY}/MANIFEST.next"), [0; 4096]).unwrap();
    full.set_capacity(Some(full.used_bytes()));
    for step in 1..60 {
        let disk = full.fork();
        disk.crash_at_mutation(step);
        let _first = options(&disk).open(DIRECTORY);
        let opened = options(&testkit::common::killed(&disk)).open(DIRECTORY);
        assert_eq!(opened.unwrap_or_else(|error| panic!("step {step}: {error}")).offsets(), 0..40);
    }
}
