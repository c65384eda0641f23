//! Tests G1, G2, G5 and G10 while the log reserves and frees disk space. To reserve space, the log
//! writes zeros after its last record. The log frees the unused space of sealed stores. After a
//! truncation or a recovery, the log deletes files.
//!
//! These tests fail if:
//!
//! - the zeros overwrite a frame, or the log treats the zeros as damage;
//! - the log cuts a store too short;
//! - freed space is not available for the next append or the next manifest;
//! - old files are not deleted;
//! - opening a log needs space that a killed process has not released yet.

use stonelog::disk::Background;
use stonelog::disk::sim::{Capabilities, Fault, Loss, Operation, SimDisk, UnwrittenBytes};
use stonelog::internals::SimInternals;
use stonelog::{Durability, Log, Options};

use testkit::common::{DIRECTORY, after, killed, no_space, options, path, poisoned, stores};
use testkit::gated::Gated;
use testkit::losses;

/// Each segment has room for several groups of a few KiB. In segments of this size, the log
/// reserves space by writing zeros.
fn roomy(disk: &SimDisk) -> Options {
    options(disk).segment_bytes(160 << 10)
}

fn payload(offset: u64) -> Vec<u8> {
    let length = 3000 + (offset * 977 % 2000) as usize;
    let mut bytes = vec![offset as u8 | 1; length];
    bytes[..8].copy_from_slice(&offset.to_le_bytes());
    bytes
}

fn check(log: &Log, least: u64, most: u64, what: &str) {
    let end = log.offsets().end;
    assert!((least..=most).contains(&end), "{what}: {end}, not {least} to {most}");
    for record in log.records(..) {
        let record = record.unwrap_or_else(|error| panic!("{what}: {error}"));
        assert_eq!(&*record, payload(record.offset()), "{what}: {}", record.offset());
    }
    assert_eq!(log.records(..).count() as u64, end - log.offsets().start, "{what}");
}

/// The power fails, or the process is killed. The test tries this before and during every write.
/// Some of these writes only reserve space with zeros.
#[test]
fn preallocating_with_zeros_loses_no_record_in_a_crash() {
    if testkit::skips_slow_test() {
        return;
    }
    for sector_bytes in [1, 512, 4096] {
        for unwritten_bytes in [UnwrittenBytes::Never, UnwrittenBytes::Zeros, UnwrittenBytes::Stale] {
            let mut device = Capabilities::default();
            device.sector_bytes = sector_bytes;
            device.unwritten_bytes = unwritten_bytes;
            zeros_ahead_on(device);
        }
    }
}

fn zeros_ahead_on(device: Capabilities) {
    let disk = SimDisk::with_capabilities(11, device);
    let log = roomy(&disk).open(DIRECTORY).unwrap();
    for offset in 0..28 {
        disk.record_moments(true);
        log.append(payload(offset)).unwrap();
        for moment in disk.take_moments() {
            let what =
                format!("{device:?}, {offset}, mutation {}, mid-write {}", moment.mutation, moment.mid_write);
            let mut worlds = vec![killed(&moment.disk)];
            worlds.extend(
                [Loss::LoseAll, Loss::KeepAll, Loss::Seeded(offset), Loss::Seeded(offset + 100)]
                    .map(|loss| after(&moment.disk, loss)),
            );
            for world in worlds {
                check(&roomy(&world).open(DIRECTORY).unwrap(), offset, offset + 1, &what);
            }
        }
    }
    let file = disk.read_file(path(&stores(&disk)[0])).unwrap();
    assert!(file.len() > 64 << 10, "no group of this test ever lay where zeros are written ahead");
}

#[test]
fn no_zeros_are_written_between_large_commits() {
    let disk = SimDisk::new(1);
    let log = options(&disk).segment_bytes(8 << 20).open(DIRECTORY).unwrap();
    let calls_for = |bytes: usize| {
        let before = disk.mutations();
        log.append(vec![1; bytes]).unwrap();
        disk.mutations() - before
    };
    // These let the log reserve its space.
    for bytes in [1 << 20, 200 << 10, 200 << 10] {
        calls_for(bytes);
    }
    let calls = [10; 9].map(calls_for);
    // One more call may reserve space.
    let with_zeros: Vec<usize> = (0..9).filter(|commit| calls[*commit] > calls[8] + 1).collect();
    assert_eq!(with_zeros, [7], "{calls:?}");
}

/// On a filesystem without fallocate, the log reserves space by writing zeros. These zeros must not
/// overwrite new records.
#[test]
fn a_reservation_overwrites_no_record() {
    let (disk, log) = Gated::open(Background::Threads, Durability::Manual);
    log.append(payload(0)).unwrap();
    log.sync().unwrap();
    let (entered, release) = disk.hold_reservation("0000000000000001");
    // Now there is too little reserved space. So a background task reserves more.
    for offset in 1..12 {
        log.append(payload(offset)).unwrap();
    }
    entered.recv().unwrap();
    std::thread::scope(|scope| {
        let appender = scope.spawn(|| {
            for offset in 12..25 {
                log.append(payload(offset)).unwrap();
            }
            log.sync().unwrap();
        });
        // The appender must wait for the reservation. If a bug lets the appender continue, this
        // loop gives it time to finish.
        for _ in 0..50 {
            if appender.is_finished() {
                break;
            }
            std::thread::sleep(std::time::Duration::from_millis(5));
        }
        release.send(()).unwrap();
        appender.join().unwrap();
    });
    // While the background task reserves space, it holds the lock of the manifest. `put_meta` needs
    // the same lock. So this call waits until the task has ended.
    log.put_meta("reserved", b"yes").unwrap();
    check(&log, 25, 25, "after the reservation");
    let cut = after(&disk.inner, Loss::KeepAll);
    check(&options(&cut).open(DIRECTORY).unwrap(), 25, 25, "after a power cut");
}

/// After a kill, the stores still contain reserved space that is not used. Opening the log frees
/// this space.
#[test]
fn opening_after_a_kill_frees_reserved_space() {
    for power in [false, true] {
        let disk = SimDisk::new(7);
        let options = || roomy(&disk).durability(Durability::Always).segment_bytes(16 << 20);
        let (mut bytes, mut end) = (0, 0);
        for life in 0..30 {
            let log = options().open(DIRECTORY).unwrap();
            assert_eq!(log.offsets(), 0..end, "life {life}");
            for _ in 0..8 {
                let payload = vec![life; 50_000];
                bytes += payload.len() as u64;
                end = log.append(&payload).unwrap() + 1;
            }
            if power { disk.power_loss(Loss::Seeded(u64::from(life))) } else { disk.process_crash() }
        }
        options().open(DIRECTORY).unwrap().close().unwrap();
        let used = disk.used_bytes();
        assert!(used <= bytes * 5 / 4, "power cut: {power}, {used} bytes for {bytes} of records");
    }
}

fn large(offset: u64) -> Vec<u8> {
    vec![offset as u8 | 1; 50_000]
}

/// When a store is full, the log frees the space after its last record. After any crash, all
/// records of the store still exist.
#[test]
fn sealing_a_store_frees_its_unused_space() {
    let disk = SimDisk::new(12);
    let log = roomy(&disk).durability(Durability::Manual).open(DIRECTORY).unwrap();
    for offset in 0..40 {
        log.append(large(offset)).unwrap();
        log.sync().unwrap();
        for loss in losses(disk.pending(), 2) {
            let log = roomy(&after(&disk, loss)).open(DIRECTORY).unwrap();
            assert_eq!(log.offsets(), 0..offset + 1);
            assert!(log.records(..).all(|record| record.is_ok_and(|r| *r == large(r.offset()))));
        }
    }
    let sealed: Vec<_> = log.segments().into_iter().filter(|segment| segment.sealed).collect();
    assert!(sealed.len() > 5, "{sealed:?}");
    let mut trimmed = 0;
    for segment in &sealed {
        let file = disk.read_file(path(&stonelog::internals::names::store(segment.id))).unwrap();
        let length = usize::try_from(segment.length).unwrap();
        assert!(file.len() >= length, "segment {}: {} bytes", segment.id, file.len());
        trimmed += usize::from(file.len() == length);
    }
    assert!(trimmed + 2 >= sealed.len(), "{trimmed} of {} sealed stores were trimmed", sealed.len());
}

/// Background tasks delete the files of removed segments. If such a task has not run yet, the log
/// deletes the files when it is closed or reopened. An append on a full disk also deletes them.
#[test]
fn dropped_files_go() {
    for seed in 0..16 {
        let disk = SimDisk::new(seed);
        let log = roomy(&disk).open(DIRECTORY).unwrap();
        let mut next = 0;
        let append = |log: &Log, next: &mut u64| {
            log.append(payload(*next)).unwrap_or_else(|error| panic!("seed {seed}, {next}: {error}"));
            *next += 1;
        };
        while log.segments().len() < 5 {
            append(&log, &mut next);
        }
        let front = log.segments()[3].base;
        // The disk is completely full. New records can only use the space of deleted files.
        disk.set_capacity(Some(disk.used_bytes()));
        while log.append(payload(next)).is_ok() {
            next += 1;
        }
        log.truncate_front(front).unwrap();
        for _ in 0..20 {
            append(&log, &mut next);
        }
        disk.set_capacity(None);

        let front = log.segments().last().unwrap().base;
        while log.segments().last().unwrap().base == front {
            append(&log, &mut next);
        }
        let behind = log.segments().into_iter().filter(|segment| segment.end <= front);
        let dropped: Vec<String> =
            behind.map(|segment| stonelog::internals::names::store(segment.id)).collect();
        assert!(!dropped.is_empty());
        log.truncate_front(front).unwrap();
        for world in [after(&disk, Loss::LoseAll), after(&disk, Loss::KeepAll), killed(&disk)] {
            let log = roomy(&world).open(DIRECTORY).unwrap();
            assert_eq!(log.offsets(), front..next);
            assert!(stores(&world).iter().all(|name| !dropped.contains(name)), "seed {seed}: {dropped:?}");
        }
        log.close().unwrap();
        assert!(stores(&disk).iter().all(|name| !dropped.contains(name)), "seed {seed}: {dropped:?}");
    }
}

/// After a truncation has removed a segment, the next append can use the space of this segment.
/// This is true even for a segment that was just sealed. In an old version, the background task
/// that shortens stores could keep the deleted file open. Then the deleted file still used space.
#[test]
fn a_dropped_store_that_was_just_sealed_holds_no_space() {
    for seed in 0..24 {
        for count in 4..12 {
            let disk = SimDisk::new(seed);
            let log = roomy(&disk).open(DIRECTORY).unwrap();
            for offset in 0..count {
                log.append(large(offset)).unwrap();
            }
            let segments = log.segments();
            log.truncate_front(segments[segments.len() - 2].base).unwrap();
            disk.set_capacity(Some(disk.used_bytes()));
            while log.append(large(log.offsets().end)).is_ok() {}
            let front = log.segments().last().unwrap().base;
            if log.segments().len() < 2 {
                continue;
            }
            log.truncate_front(front).unwrap();
            let appended = log.append(large(log.offsets().end));
            assert!(appended.is_ok(), "seed {seed}, {count} records: {appended:?}");
        }
    }
}

/// If there is no space for a change of the manifest, the log deletes the files of removed segments
/// and tries again. The log also reserves space for the manifest that the next `open` will write.
/// If the disk is too full for this reservation, the log first deletes the same files.
#[test]
fn space_of_dropped_segments_is_available_for_the_next_manifest() {
    for seed in 0..24 {
        let disk = SimDisk::new(seed);
        let log = roomy(&disk).open(DIRECTORY).unwrap();
        while log.segments().len() < 4 {
            log.append(large(log.offsets().end)).unwrap();
        }
        disk.set_capacity(Some(disk.used_bytes()));
        while log.append(large(log.offsets().end)).is_ok() {}
        let front = log.segments().last().unwrap().base;
        log.truncate_front(front).unwrap();
        // The log writes each new manifest into reserved space. Then the log reserves space for the
        // next manifest. This disk is full, so the log must first delete the files of removed
        // segments.
        for number in 0..8 {
            let put = log.put_meta("position", vec![number; 60_000]);
            assert!(put.is_ok(), "seed {seed}, {number}: {put:?}");
            for world in [killed(&disk), after(&disk, Loss::KeepAll)] {
                let opened = roomy(&world).open(DIRECTORY);
                assert!(opened.is_ok(), "seed {seed}, {number}: {opened:?}");
            }
        }
    }
}

/// Returns the space of deleted files that are still open. (A fork of the disk has no open files,
/// so it does not need this space.)
fn held(disk: &SimDisk) -> u64 {
    disk.used_bytes() - disk.fork().used_bytes()
}

/// Creates a log whose process was killed. When this log is opened again, it must copy some
/// records. Returns the disk, and the number of records. If `room` is given, the disk has only this
/// much free space.
fn killed_with_a_tail(seed: u64, room: Option<u64>) -> (SimDisk, u64) {
    let disk = SimDisk::new(seed);
    let options = roomy(&disk).durability(Durability::Manual).readers_see_appended(true);
    let log = options.open(DIRECTORY).unwrap();
    let append_to = |end| {
        while log.offsets().end < end {
            log.append(payload(log.offsets().end)).unwrap();
        }
    };
    append_to(70);
    log.sync().unwrap();
    append_to(110);
    // When a process is killed, the records in its memory are lost. Before the log returns a record
    // to a reader, it writes this record to the file. So read the last record.
    let next = log.offsets().end;
    log.read(next - 1).unwrap();
    let world = killed(&disk);
    world.set_capacity(room.map(|room| world.used_bytes() + room));
    (world, next)
}

/// A recovery copies the records of some stores, and then deletes these stores. The deleted files
/// stay open for some time, so they still use space. The log closes these files later, when no
/// caller is waiting.
#[test]
fn files_deleted_by_recovery_are_closed_later() {
    for seed in 0..16 {
        let (disk, _) = killed_with_a_tail(seed, None);
        let log = roomy(&disk).open(DIRECTORY).unwrap();
        let removed = log.recovery().removed.clone();
        assert!(
            removed.iter().any(|name| stonelog::internals::names::id_of_store(name).is_some()),
            "{removed:?}"
        );
        assert!(held(&disk) > 0, "seed {seed}: nothing was left to the background");
        for world in [after(&disk, Loss::LoseAll), after(&disk, Loss::Seeded(seed)), killed(&disk)] {
            assert!(stores(&world).iter().all(|name| !removed.contains(name)), "seed {seed}: {removed:?}");
        }
        let mut appended = 0;
        while held(&disk) > 0 {
            log.append(payload(log.offsets().end)).unwrap();
            appended += 1;
            assert!(appended < 100, "seed {seed}: the background never closes them");
        }
    }
}

/// After a recovery, the log still has some deleted files open. If the disk is full, the log closes
/// these files before it returns an error. Closing the log closes these files too.
#[test]
fn files_deleted_by_recovery_are_closed_when_the_disk_is_full() {
    for seed in 0..16 {
        // The disk has room only for the manifests and for the records that the recovery copies.
        let full = || {
            let (disk, next) = killed_with_a_tail(seed, Some(2 << 20));
            let log = roomy(&disk).open(DIRECTORY).unwrap();
            let copied = held(&disk);
            assert!(copied > 0, "seed {seed}");
            disk.set_capacity(Some(disk.used_bytes()));
            (disk, log, next, copied)
        };
        let (disk, log, next, copied) = full();
        while log.append(payload(log.offsets().end)).is_ok() {}
        no_space(log.append(payload(log.offsets().end)));
        assert_eq!(held(&disk), 0, "seed {seed}: an append gave up");
        // The new records have used at least half of the freed space.
        assert!(
            (log.offsets().end - next) * 4000 > copied / 2,
            "seed {seed}: {} of {copied}",
            log.offsets().end - next
        );

        let (disk, log, ..) = full();
        while log.put_meta("position", vec![1; 60_000]).is_ok() && held(&disk) > 0 {}
        assert_eq!(held(&disk), 0, "seed {seed}: a change of the manifest gave up");

        let (disk, log, ..) = full();
        log.close().unwrap();
        assert_eq!(held(&disk), 0, "seed {seed}: closed");

        let (disk, log, ..) = full();
        disk.set_capacity(None);
        disk.inject(Fault::sync_error(1));
        assert!(log.put_meta("position", [1]).is_err());
        poisoned(log.close());
        assert_eq!(held(&disk), 0, "seed {seed}: poisoned");
        assert_eq!(log.offsets().start, 0, "it can be read on");
    }
}

/// A process ends on a full disk. The system may release the lock of this process before it closes
/// the files of this process. So the next process may open the log while deleted files still use
/// space. Opening the log must not need this space.
#[test]
fn opening_does_not_need_the_space_of_deleted_open_files() {
    let mut tried = 0;
    for (seed, pages) in (0..4).flat_map(|seed| (0..60).map(move |pages| (seed, pages))) {
        let (disk, next) = killed_with_a_tail(seed, Some(pages * 4096));
        let log = roomy(&disk).open(DIRECTORY).unwrap();
        for more in 0..3 {
            let dying = held(&disk);
            tried += u64::from(dying > 0);
            for world in [killed(&disk), after(&disk, Loss::LoseAll)] {
                world.set_capacity(Some(world.used_bytes().max(disk.used_bytes() - dying)));
                let what = format!("seed {seed}, {pages} pages, {more} appends, {dying} bytes held");
                let reopened = roomy(&world).open(DIRECTORY);
                check(&reopened.unwrap_or_else(|error| panic!("{what}: {error}")), next, next + more, &what);
            }
            if log.append(payload(log.offsets().end)).is_err() {
                break;
            }
        }
    }
    assert!(tried > 200, "{tried}");
}

/// Opening a log reserves space for the next manifest. If there is too little space for this
/// reservation, the log immediately closes all deleted files to free their space.
#[test]
fn deleted_files_are_closed_at_once_if_the_manifest_reservation_fails() {
    let (mut with, mut without) = (0, 0);
    for seed in 0..4 {
        for nth in 1..12 {
            let (disk, _) = killed_with_a_tail(seed, None);
            // The log makes two attempts to reserve space for the next manifest. First the log asks
            // for the usual size, and then for the smallest possible size. Make both attempts fail.
            disk.inject(Fault::storage_full(Operation::Reserve, nth));
            disk.inject(Fault::storage_full(Operation::Reserve, nth + 1));
            let log = roomy(&disk).open(DIRECTORY).unwrap();
            let ballast = disk.read_file(path("MANIFEST.next")).is_some_and(|bytes| !bytes.is_empty());
            assert_eq!(held(&disk) > 0, ballast, "seed {seed}, {nth}");
            (with, without) = (with + u64::from(ballast), without + u64::from(!ballast));
            drop(log);
        }
    }
    assert!(with > 0 && without > 0, "{with} openings with ballast, {without} without");
}
