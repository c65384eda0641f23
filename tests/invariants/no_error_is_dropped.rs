//! After a disk error, the log's memory agrees with its files, and some call reports the error.

use std::sync::Arc;

use stonelog::disk::Background;
use stonelog::disk::sim::{Fault, Loss, SimDisk};
use stonelog::{Change, Durability, Error, Log, Options, Ticket};

use testkit::common::{DIRECTORY, after, append, open};
use testkit::gated::Gated;

const ENDS: [fn(&Log) -> stonelog::Result<()>; 3] = [Log::sync, Log::close, |log| log.start_sync()?.wait()];

fn stored(disk: &SimDisk, key: &str) -> Option<Vec<u8>> {
    let options = Options::new().disk(Arc::new(after(disk, Loss::LoseAll)));
    options.open(DIRECTORY).unwrap().meta(key).unwrap()
}

#[test]
fn a_failed_append_keeps_an_earlier_lazy_value() {
    let disk = SimDisk::new(1);
    let log = open(&disk);
    append(&log, 3);
    log.change(Change::values().put("key", "lazy").lazy()).unwrap();
    disk.inject(Fault::write_error(1));
    log.append("fails").unwrap_err();
    log.close().unwrap();
    assert_eq!(stored(&disk, "key").unwrap(), b"lazy");
}

/// Submits a record whose write fails. Runs `before_the_write` while the record waits.
fn failed_submit(before_the_write: impl FnOnce(&Log)) -> (Gated, Log, Ticket) {
    let (disk, log) = Gated::open(Background::Threads, Durability::Always);
    append(&log, 3);
    // While the first record is in its fsync, no thread can write the second one.
    let (entered, release) = disk.hold_done("0000000000000001.store");
    let first = log.submit("durable").wait().unwrap();
    entered.recv().unwrap();
    let ticket = log.submit("fails").wait().unwrap();
    before_the_write(&log);
    disk.fail_next_write("0000000000000001.store");
    release.send(()).unwrap();
    first.wait().unwrap();
    while log.offsets().end > 4 {
        std::thread::yield_now();
    }
    (disk, log, ticket)
}

#[test]
fn sync_and_close_report_a_lost_lazy_value() {
    for end in ENDS {
        let (disk, log, ticket) =
            failed_submit(|log| log.change(Change::values().put("key", "lazy").lazy()).unwrap());
        ticket.wait().unwrap_err();
        assert!(matches!(end(&log), Err(Error::Io { .. })));
        assert_eq!((log.meta("key").unwrap(), stored(&disk.inner, "key")), (None, None));
    }
}

#[test]
fn sync_and_close_report_a_lost_record_unless_its_ticket_did() {
    for end in ENDS {
        let (_, log, ticket) = failed_submit(|_| ());
        drop(ticket);
        assert!(matches!(end(&log), Err(Error::Io { .. })));
        log.sync().expect("the error is reported once");

        let (_, log, ticket) = failed_submit(|_| ());
        ticket.wait().unwrap_err();
        end(&log).unwrap();
    }
}

/// The first fault only fails the append. The second fault also poisons the log.
#[test]
fn a_value_that_reaches_the_disk_during_a_failed_append_is_visible() {
    for poisons in [false, true] {
        let (disk, log) = Gated::open(Background::Inline, Durability::Always);
        append(&log, 20);
        log.put_meta("key", "old").unwrap();
        // Finish all background work, which would wait for the MANIFEST.
        (0..50).for_each(|_| log.sync().unwrap());
        let (entered, release) = disk.hold_done("MANIFEST");
        let put = std::thread::scope(|scope| {
            let put = scope.spawn(|| log.put_meta("key", "new"));
            entered.recv().unwrap();
            disk.inner.inject(if poisons { Fault::sync_error(1) } else { Fault::write_error(1) });
            log.append("fails").unwrap_err();
            release.send(()).unwrap();
            put.join().unwrap()
        });
        assert_eq!(stored(&disk.inner, "key").unwrap(), b"new");
        assert_eq!(log.meta("key").unwrap().unwrap(), b"new");
        assert_eq!(put.is_err(), poisons);
        log.change(Change::values().only_if("key", Some(b"old"))).unwrap_err();
    }
}
