//! Promise G8: by default, readers see only durable records. So a program never uses a record that
//! a crash can remove.
//!
//! These tests fail if:
//!
//! - a reader returns a record that is not durable yet;
//! - a reader returns wrong bytes after a truncation;
//! - a reader at the end of the log does not continue when there are new records.

use stonelog::disk::sim::{Loss, SimDisk};
use stonelog::{Durability, Error};

use testkit::common::{DIRECTORY, after, append, check_records, content, manual, open, options};
use testkit::search;

/// Every read function stops at the durable end. If a reader has returned a record, this record
/// survives even the worst power cut.
#[test]
fn readers_stop_at_the_durable_end() {
    search::seeds(0..10, |seed| {
        let disk = SimDisk::new(seed);
        let log = manual(&disk).open(DIRECTORY).unwrap();
        let mut reader = log.reader(0);
        let mut seen = 0;
        for round in 0..30 {
            append(&log, 1 + (seed + round) % 4);
            if (seed + round) % 5 == 0 {
                log.sync().unwrap();
            }
            if round % 7 == 3 {
                drop(log.submit(content(log.offsets().end)).wait().unwrap());
            }
            let durable = log.durable_end();
            assert!(matches!(log.read(durable), Err(Error::OutOfRange { .. })), "{durable}");
            assert_eq!(log.records(..).count() as u64, durable);
            assert_eq!(log.records(durable..).count(), 0);
            while let Some(record) = reader.next().unwrap() {
                assert_eq!((record.offset(), record.bytes()), (seen, &content(seen)[..]));
                seen += 1;
            }
            assert_eq!(seen, durable, "the reader stopped elsewhere");
            let dark = open(&after(&disk, Loss::LoseAll));
            assert!(dark.offsets().end >= seen, "{seen} records were seen, and {:?} survive", dark.offsets());
        }
    });
}

/// At the end of the log, a reader returns `None`. After new records were appended, the same reader
/// returns the new records, even from a new segment.
#[test]
fn a_reader_at_the_end_continues_after_new_appends() {
    let disk = SimDisk::new(4);
    let log = open(&disk);
    let mut reader = log.reader(0);
    assert!(reader.next().unwrap().is_none());
    for offset in 0..60 {
        append(&log, 1);
        assert_eq!(reader.next().unwrap().unwrap().bytes(), content(offset));
        assert!(reader.next().unwrap().is_none());
        assert!(reader.next().unwrap().is_none());
        assert_eq!(reader.offset(), offset + 1);
    }
}

/// With the option `readers_see_appended`, readers see appended records at once, in every
/// durability mode.
#[test]
fn readers_see_appended_records_if_the_option_is_set() {
    for durability in [Durability::Always, Durability::Manual] {
        let disk = SimDisk::new(4);
        let log = options(&disk).durability(durability).readers_see_appended(true).open(DIRECTORY).unwrap();
        let mut reader = log.reader(0);
        for offset in 0..50 {
            drop(log.submit(content(offset)).wait().unwrap());
            assert_eq!(&*log.read(offset).unwrap(), content(offset));
            assert_eq!(reader.next().unwrap().unwrap().bytes(), content(offset));
        }
        check_records(&log, 0..50);
        assert!(matches!(log.read(50), Err(Error::OutOfRange { .. })));
    }
}

/// A truncation removes the next record of a reader. This reader must get an error, even if it
/// reads much later. A reader whose position is still valid continues with the new records.
#[test]
fn truncate_back_is_reported_to_affected_readers() {
    let disk = SimDisk::new(2);
    let log = open(&disk);
    append(&log, 40);
    let (mut beyond, mut at, mut below, mut asleep) =
        (log.reader(0), log.reader(0), log.reader(0), log.reader(38));
    for _ in 0..35 {
        beyond.next().unwrap().unwrap();
    }
    for _ in 0..30 {
        at.next().unwrap().unwrap();
    }
    for _ in 0..10 {
        below.next().unwrap().unwrap();
    }
    let mut listing = log.records(33..);
    listing.next().unwrap().unwrap();
    log.truncate_back(30).unwrap();
    for _ in 0..3 {
        assert!(
            matches!(beyond.next(), Err(Error::Truncated { offset: 35, end: 30 })),
            "{:?}",
            beyond.offset()
        );
    }
    assert!(matches!(listing.next(), Some(Err(Error::Truncated { .. }))));
    assert!(listing.next().is_none());
    assert!(at.next().unwrap().is_none());
    let fresh = |offset: u64| format!("fresh {offset}").into_bytes();
    for offset in 30..45 {
        log.append(fresh(offset)).unwrap();
    }
    assert!(matches!(beyond.next(), Err(Error::Truncated { offset: 35, end: 30 })));
    assert!(matches!(asleep.next(), Err(Error::Truncated { offset: 38, end: 30 })));
    assert_eq!(at.next().unwrap().unwrap().bytes(), fresh(30));
    for offset in 10..45 {
        let record = below.next().unwrap().unwrap();
        assert_eq!(record.offset(), offset);
        assert_eq!(record.bytes(), if offset < 30 { content(offset) } else { fresh(offset) });
    }
    assert!(below.next().unwrap().is_none());
}

/// If a truncation at the front removes the next record of a reader, the reader gets an error. The
/// reader gets this error even if it has not read anything yet.
#[test]
fn truncate_front_is_reported_to_affected_readers() {
    let disk = SimDisk::new(2);
    let log = open(&disk);
    append(&log, 40);
    let mut reader = log.reader(3);
    reader.next().unwrap().unwrap();
    log.truncate_front(33).unwrap();
    // If the reader is in the middle of a segment, the bytes of the removed record still exist. So
    // the reader may return this record. But the reader must never skip a record.
    match reader.next() {
        Ok(Some(record)) => assert_eq!((record.offset(), record.bytes()), (4, &content(4)[..])),
        Err(Error::OutOfRange { .. }) => {}
        other => panic!("{other:?}"),
    }
    for from in [0, 32] {
        let refused = log.reader(from).next().map(drop);
        assert!(
            matches!(&refused, Err(Error::OutOfRange { offsets, .. }) if *offsets == (33..40)),
            "{refused:?}"
        );
        let listed: Vec<_> = log.records(from..).collect();
        assert!(matches!(listed.as_slice(), [Err(Error::OutOfRange { .. })]), "{listed:?}");
    }
    assert_eq!(log.reader(33).next().unwrap().unwrap().offset(), 33);
    assert_eq!(log.records(..).next().unwrap().unwrap().offset(), 33);
}

/// A program opens the log read-only while a writer uses the log. The program must see only durable
/// records, and must not change any file.
#[test]
fn a_read_only_log_sees_only_durable_records_of_an_active_writer() {
    search::seeds(0..6, |seed| {
        let disk = SimDisk::new(seed);
        let log = if seed % 2 == 0 { open(&disk) } else { manual(&disk).open(DIRECTORY).unwrap() };
        for round in 0..20 {
            append(&log, 1 + round % 5);
            if round % 3 == 0 {
                log.sync().unwrap();
            }
            let mutations = disk.mutations();
            let looking = options(&disk).open_read_only(DIRECTORY).unwrap();
            let offsets = looking.offsets();
            assert!(offsets.end <= log.durable_end(), "{offsets:?} beyond {}", log.durable_end());
            assert!(
                offsets.end + 6 >= log.durable_end() || seed % 2 == 1,
                "{offsets:?} far below {}",
                log.durable_end()
            );
            check_records(&looking, offsets);
            assert!(matches!(looking.append(b"x"), Err(Error::ReadOnly { .. })));
            assert!(matches!(looking.put_meta("a", b"x"), Err(Error::ReadOnly { .. })));
            drop(looking);
            assert_eq!(disk.mutations(), mutations, "a read-only log changed something");
        }
    });
}
