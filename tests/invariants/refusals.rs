//! A read that the OS refuses is an error, and never damage. The next attempt finds every record.

use stonelog::disk::sim::{Fault, FaultError, Operation, SimDisk};
use stonelog::{DamagePolicy, Error, Log};

use testkit::common::{append, killed, open, options};

const RECORDS: u64 = 100;

/// Refuses every read from the `nth` on, for longer than the log retries.
fn refuse_reads(disk: &SimDisk, nth: u64) {
    for nth in nth..nth + 40 {
        disk.inject(Fault::Error { operation: Operation::Read, nth, error: FaultError::OutOfMemory });
    }
}

fn assert_refused(error: &Error) {
    let is_refusal =
        matches!(error, Error::Io { source, .. } if source.kind() == std::io::ErrorKind::OutOfMemory);
    assert!(is_refusal, "{error}");
}

fn assert_whole(log: &Log) {
    assert_eq!(log.offsets(), 0..RECORDS);
    for offset in log.offsets() {
        log.read(offset).unwrap();
    }
}

#[test]
fn a_refused_read_while_opening_marks_nothing_as_damaged() {
    for is_closed in [false, true] {
        let mut refused = 0;
        for nth in 1..60 {
            let disk = SimDisk::new(nth);
            let log = open(&disk);
            append(&log, RECORDS);
            if is_closed {
                log.close().unwrap();
            }
            let disk = killed(&disk);
            refuse_reads(&disk, nth);
            let opened = options(&disk).on_damage(DamagePolicy::Serve).open("/log");
            disk.clear_faults();
            match opened {
                Ok(log) => assert_whole(&log),
                Err(error) => {
                    assert_refused(&error);
                    refused += 1;
                }
            }
            assert_whole(&open(&disk));
        }
        assert!((3..59).contains(&refused), "{refused}");
    }
}

#[test]
fn a_refused_read_ends_a_scrub_with_an_error() {
    let disk = SimDisk::new(1);
    let log = open(&disk);
    append(&log, RECORDS);
    for nth in 1..5 {
        refuse_reads(&disk, nth);
        assert_refused(&log.scrub().next().unwrap().unwrap_err());
        disk.clear_faults();
    }
}
