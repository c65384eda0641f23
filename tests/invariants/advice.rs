//! An error is short, and its advice can be followed.

use stonelog::disk::sim::SimDisk;
use stonelog::{Change, Position};

use testkit::common::{DIRECTORY, open, options};

#[test]
fn a_size_error_names_an_option_only_if_there_is_one() {
    let log = options(&SimDisk::new(1)).max_record_bytes(10).open(DIRECTORY).unwrap();
    let many = (0..65).fold(Change::values(), |many, key| many.put(key.to_string(), vec![0; 64 << 10]));
    for (error, advice) in [
        (log.append([0; 11]).unwrap_err(), "Split the record, or raise Options::max_record_bytes"),
        (log.put_meta("key", vec![0; (64 << 10) + 1]).unwrap_err(), "store the record's offset as the value"),
        (log.put_meta(&"k".repeat(256), "").unwrap_err(), "Choose a shorter name"),
        (log.consumer(&"c".repeat(201)).unwrap_err(), "Choose a shorter name"),
        (log.change(many).unwrap_err(), "Remove named values or consumers that you no longer need"),
    ] {
        assert!(error.to_string().ends_with(advice), "{error}");
    }
}

#[test]
fn a_huge_argument_gives_a_short_message() {
    let log = open(&SimDisk::new(1));
    let huge = "k".repeat(1 << 20);
    for error in [
        log.change(Change::values().only_if(&huge, Some(b"x"))).unwrap_err(),
        log.put_meta(&huge, "").unwrap_err(),
        log.consumer(&huge).unwrap_err(),
        huge.parse::<Position>().unwrap_err().into(),
    ] {
        let lengths = (error.to_string().len(), format!("{error:?}").len());
        assert!(lengths.0 < 500 && lengths.1 < 500, "{lengths:?}");
    }
}

#[test]
fn a_position_can_come_from_a_text_file() {
    let position = open(&SimDisk::new(1)).position(7);
    for text in [format!("{position}\n"), format!("\u{feff}{position}\r\n"), format!("  {position} ")] {
        assert_eq!(text.parse(), Ok(position), "{text:?}");
    }
    assert!(format!("{position}\n{position}").parse::<Position>().is_err());
}

#[test]
fn reading_an_unsynced_record_says_what_to_call() {
    let log = testkit::common::manual(&stonelog::disk::SimDisk::new(1)).open("/log").unwrap();
    let error = log.read(log.append("one").unwrap()).unwrap_err();
    assert!(error.to_string().contains("not synced yet: call Log::sync"), "{error}");
    assert!(matches!(error, stonelog::Error::OutOfRange { offset: 0, offsets, .. } if offsets == (0..0)));
}

#[test]
fn only_a_record_that_can_exist_may_be_unsynced() {
    let disk = stonelog::disk::SimDisk::new(1);
    let writer = testkit::common::manual(&disk).open("/log").unwrap();
    writer.append_batch(["removed", "synced"]).unwrap();
    writer.truncate_front(1).unwrap();
    writer.sync().unwrap();
    writer.append("unsynced").unwrap();
    let reader = testkit::common::options(&disk).open_read_only("/log").unwrap();
    for (log, offset, expected) in [
        (&writer, 0, false),
        (&writer, 2, true),
        (&writer, 3, false),
        (&reader, 0, false),
        (&reader, 3, true),
    ] {
        for error in [log.read(offset).unwrap_err(), log.written_at(offset).unwrap_err()] {
            let stonelog::Error::OutOfRange { may_be_unsynced, .. } = error else { panic!("{error}") };
            assert_eq!(may_be_unsynced, expected, "{error}");
            assert_eq!(error.to_string().contains("Log::sync"), expected, "{error}");
        }
    }
}

#[test]
fn an_io_error_says_whether_a_read_or_a_sync_has_failed() {
    use stonelog::disk::sim::Fault;
    use stonelog::{Error, IoFailure};

    let disk = stonelog::disk::SimDisk::new(1);
    let log = testkit::common::options(&disk).read_mode(stonelog::ReadMode::Buffered).open("/log").unwrap();
    log.append("one").unwrap();
    disk.set_unreadable(testkit::common::path(&testkit::common::stores(&disk)[0]), 1024..1536).unwrap();
    let read = log.read(0).unwrap_err();
    assert!(matches!(read, Error::Io { failure: IoFailure::Read, .. }), "{read:?}");

    let disk = stonelog::disk::SimDisk::new(1);
    let log = testkit::common::open(&disk);
    disk.inject(Fault::sync_error(1));
    log.append("fails").unwrap_err();
    let Err(Error::Poisoned { cause }) = log.append("poisoned") else { panic!("the log is not poisoned") };
    assert!(matches!(*cause, Error::Io { failure: IoFailure::Sync, .. }), "{cause:?}");
}

#[test]
fn a_bad_sector_gives_an_error_only_for_its_own_records() {
    let disk = stonelog::disk::SimDisk::new(1);
    let options = testkit::common::options(&disk).read_mode(stonelog::ReadMode::Buffered);
    let log = options.clone().open("/log").unwrap();
    testkit::common::append(&log, 100);
    log.close().unwrap();
    let store = testkit::common::take_apart(&disk).stores.remove(0);
    disk.set_unreadable(testkit::common::path(&store.name), 2048..2560).unwrap();

    let log = options.open("/log").unwrap();
    let count = store.frames.len() as u64;
    let failures = || Vec::from_iter((0..count).filter(|offset| log.read(*offset).is_err()));
    let first = failures();
    assert!(
        first.first().is_some_and(|offset| *offset > 0) && first.last() < Some(&(count - 1)),
        "{first:?}"
    );
    assert_eq!(failures(), first, "a failed read has made other records unreadable");
}

#[test]
fn the_source_of_an_error_is_the_error_of_the_system() {
    let disk = stonelog::disk::SimDisk::new(1);
    let log = testkit::common::open(&disk);
    let missing = testkit::common::options(&disk).open("/log/MANIFEST").unwrap_err();
    disk.inject(stonelog::disk::sim::Fault::sync_error(1));
    for error in [missing, log.append("fails").unwrap_err(), log.append("poisoned").unwrap_err()] {
        assert!(
            std::error::Error::source(&error).is_some_and(|source| source.is::<std::io::Error>()),
            "{error:?}"
        );
    }
}
