//! Tests the copies into a map, which a busy log makes with `Options::write_through`. `worlds` has their
//! crash searches, and `kill::filesystems` has the real disks.

use std::collections::BTreeSet;
use std::sync::Arc;

use stonelog::disk::sim::{Capabilities, Operation, SimDisk};
use stonelog::disk::{Background, Disk, OpenMode};
use stonelog::internals::SimInternals;
use stonelog::internals::{Closing, Pool};
use stonelog::{Durability, Log, Options, ReadMode, Verdict};

use testkit::JOURNAL;
use testkit::common::{DIRECTORY, append, check, check_records, killed, manual, open, options, path};
use testkit::gated::Gated;
use testkit::search;

const FIRST_STORE: &str = "0000000000000001.store";

fn mapped(disk: &SimDisk) -> Options {
    disk.set_tick_millis(0);
    manual(disk).write_through(true).read_mode(ReadMode::Mapped).segment_bytes(16 << 20)
}

/// How many of the next `count` appends are no copies.
fn writes_among(log: &Log, count: u64) -> u64 {
    let before = log.stats().writes;
    (0..count).for_each(|_| _ = log.append([1; 1000]).unwrap());
    log.stats().writes - before
}

#[test]
fn only_a_log_that_may_map_copies() {
    let writes = |options: Options| writes_among(&options.open(DIRECTORY).unwrap(), 200);
    assert_eq!(writes(mapped(&SimDisk::new(1))), 1);
    assert_eq!(writes(mapped(&SimDisk::new(1)).read_mode(ReadMode::Buffered)), 200);
    assert_eq!(writes(mapped(&SimDisk::new(1)).write_through(false).durability(Durability::Always)), 200);

    let mut without_fallocate = Capabilities::default();
    without_fallocate.fallocate = false;
    assert_eq!(writes(mapped(&SimDisk::with_capabilities(1, without_fallocate))), 200);

    let (wrapper, _) = Gated::open(Background::Inline, Durability::Manual);
    assert_eq!(writes(mapped(&wrapper.inner).disk(Arc::new(wrapper))), 200);

    let member = mapped(&SimDisk::new(1));
    let journal = member.clone().open_journal(JOURNAL).unwrap();
    assert_eq!(writes(member.journal(&journal)), 200);

    let flushing = mapped(&SimDisk::new(1)).write_through(false).open(DIRECTORY).unwrap();
    for _ in 0..200 {
        append(&flushing, 1);
        flushing.flush().unwrap();
    }
    assert_eq!(flushing.stats().writes, 200);
}

/// A copy would make a whole folio dirty, and so wear out the flash of a device.
#[test]
fn only_a_busy_writer_copies() {
    let disk = SimDisk::new(1).with_background(Background::Threads);
    let log = mapped(&disk).open(DIRECTORY).unwrap();
    for _ in 0..10 {
        assert_eq!(writes_among(&log, 20), 20, "with small commits");
        log.sync().unwrap();
    }
    assert_eq!(writes_among(&log, 200), 63);
    log.sync().unwrap();
    assert_eq!(writes_among(&log, 200), 200, "after a commit that is smaller than a folio");
    log.sync().unwrap();
    assert!((1000..=1024).contains(&writes_among(&log, 2000)), "until the streak has 1 MiB");
    log.sync().unwrap();
    assert_eq!(writes_among(&log, 200), 0, "after a large commit");
    disk.set_tick_millis(1000);
    assert_eq!(writes_among(&log, 200), 200, "with pauses");
}

/// The filesystem can fail during a pause. A write then gives an error, where a copy raises SIGBUS.
#[test]
fn the_first_append_after_a_pause_is_no_copy() {
    const NOW: u64 = 1_800_000_000_000;
    let disk = SimDisk::new(1).with_background(Background::Threads);
    let log = mapped(&disk).open(DIRECTORY).unwrap();
    // In the last two pauses, the clock goes back, and is then behind the timestamps.
    for millis in [NOW, NOW + 2000, NOW - 9000, NOW - 7000] {
        disk.set_now_millis(millis);
        assert_eq!(writes_among(&log, 1), 1, "at {millis}");
        writes_among(&log, 100);
        assert_eq!(writes_among(&log, 100), 0, "at {millis}");
    }
    disk.set_now_millis(NOW);
    log.append_batch(["a", "batch"]).unwrap();
    assert_eq!(writes_among(&log, 1), 1, "after a batch");
}

#[test]
fn each_copied_record_has_its_own_time() {
    let disk = SimDisk::new(1);
    let log = mapped(&disk).open(DIRECTORY).unwrap();
    let week = 7 * 24 * 3_600_000;
    let times = [0, 1, 2, week, week + 1].map(|millis| 1_800_000_000_000 + millis);
    for millis in times {
        disk.set_now_millis(millis);
        append(&log, 1);
    }
    assert_eq!(log.stats().writes, 1);
    let log = open(&killed(&disk));
    for (offset, millis) in (0..).zip(times) {
        let time = std::time::UNIX_EPOCH + std::time::Duration::from_millis(millis);
        assert_eq!(log.written_at(offset).unwrap(), Some(time));
        assert_eq!(log.offset_at(time).unwrap(), offset);
    }
}

#[test]
fn a_kill_inside_a_copy_leaves_a_torn_tail_and_no_damage() {
    search::seeds([1], kill_inside_each_copy);
}

fn kill_inside_each_copy(seed: u64) {
    let disk = SimDisk::new(seed);
    let log = mapped(&disk).open(DIRECTORY).unwrap();
    append(&log, 1);
    // For each torn copy, whether its first and its last changed byte had arrived.
    let mut shapes = BTreeSet::new();
    for offset in 1..search::depth(seed, 120, 400) {
        if offset % 5 == 0 {
            // The next copy overwrites a mark.
            log.sync().unwrap();
        }
        let before = disk.read_file(path(FIRST_STORE)).unwrap();
        disk.record_moments(true);
        append(&log, 1);
        let after = disk.read_file(path(FIRST_STORE)).unwrap();
        let changed: Vec<usize> = (0..before.len()).filter(|at| before[*at] != after[*at]).collect();
        for moment in disk.take_moments().into_iter().filter(|moment| moment.mid_write) {
            let left = killed(&moment.disk);
            let torn = left.read_file(path(FIRST_STORE)).unwrap();
            let reader = options(&left).open_read_only(DIRECTORY).unwrap();
            reader.refresh().unwrap();
            assert!(reader.offsets().end <= log.durable_end());
            check_records(&reader, reader.offsets());

            let recovered = open(&left);
            let end = recovered.offsets().end;
            assert!(end == offset || end == offset + 1, "{end} after {offset} appends");
            check(&recovered, 0..end);
            assert_ne!(recovered.recovery().verdict, Verdict::Damage);
            if end == offset && !recovered.recovery().cut.is_empty() {
                shapes.insert([changed[0], changed[changed.len() - 1]].map(|at| torn[at] == after[at]));
            }
        }
    }
    if search::has_fixed_seeds() {
        assert_eq!(shapes.len(), 4, "{shapes:?}");
    }
    assert_eq!(log.stats().writes, 1);
}

/// A sync through a new handle can miss the error of an earlier write.
#[test]
fn a_store_stays_open_from_a_copy_to_its_sync() {
    let disk = SimDisk::new(1);
    let closing = Arc::new(Closing::new(Arc::new(disk.clone()), Pool::new(0)));
    let log = mapped(&disk).disk(closing.clone()).open(DIRECTORY).unwrap();
    let openings_in = |work: &dyn Fn()| {
        disk.record_trace(true);
        (0..3).for_each(|_| drop(closing.open(path("MANIFEST").as_ref(), OpenMode::Read).unwrap()));
        work();
        let trace = disk.trace();
        disk.record_trace(false);
        trace
            .iter()
            .filter(|call| call.operation == Operation::Open && call.path.ends_with(FIRST_STORE))
            .count()
    };
    append(&log, 1);
    log.sync().unwrap();
    assert_eq!(writes_among(&log, 1), 0);
    assert_eq!(openings_in(&|| log.sync().unwrap()), 0);
    assert_eq!(openings_in(&|| drop(log.read(0).unwrap())), 1, "it stays open after its sync");
}

#[test]
fn copies_keep_the_bound_on_unsynced_data() {
    /// Its random numbers never let background work run.
    #[derive(Debug)]
    struct Lazy(SimDisk);
    impl stonelog::internals::wrap::DiskHooks for Lazy {
        fn inner(&self) -> &dyn Disk {
            &self.0
        }

        fn random(&self) -> u64 {
            self.0.random() | 1
        }
    }
    let disk = SimDisk::new(1);
    let options = mapped(&disk).disk(Arc::new(Lazy(disk.clone()))).max_unsynced_bytes(4 << 20);
    let log = options.open(DIRECTORY).unwrap();
    // With this much reserved, no later append needs the usual path.
    log.append(vec![1; 9 << 20]).unwrap();
    for _ in 0..300 {
        let end = log.append([1; 16 << 10]).unwrap() + 1;
        assert!(end - log.durable_end() <= 256, "{} of {end} are durable", log.durable_end());
    }
    assert_eq!(log.stats().writes, 1);
}
