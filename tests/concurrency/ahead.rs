//! Tests appends that do not wait for a commit. A background thread writes the frames of these
//! appends while other threads encode more frames. If too many frames are waiting, an append writes
//! the frames itself.
//!
//! In these tests, the buffers are very small ([`EXPLORED`]). The background thread always writes
//! two records at once. A buffer has room for three records.
//!
//! Each test first tries all schedules with few preemptions, like the tests in `cases`. Then each
//! test runs random schedules with any number of preemptions.
//!
//! [`EXPLORED`]: crate::sync::EXPLORED

use std::sync::{Arc, Mutex};

use stonelog::disk::sim::{Fault, Loss};
use stonelog::{Error, Log};

use crate::cases::{holds, refused, tried};
use crate::stage::{disk, end, found, manual, open};
use crate::threads;

fn large(byte: u8) -> Vec<u8> {
    vec![byte; 64]
}

/// Returns a closure that appends one record for each byte of `bytes`.
fn appends(log: &Log, bytes: &'static [u8]) -> impl FnOnce() + Send + 'static {
    let log = log.clone();
    move || {
        for byte in bytes {
            log.append(large(*byte)).unwrap();
        }
    }
}

/// The log writes every record exactly once. The records of each thread stay in order.
#[test]
fn two_appenders_race_with_the_background_writer() {
    tried(|| {
        let disk = disk();
        let log = open(manual(disk.clone()), 0);
        at_once_and_sync(&log, threads![appends(&log, b"abc"), appends(&log, b"xyz")]);
        end(log);
        found(&disk, Loss::LoseAll, |log| {
            let there: Vec<u8> = log.records(..).map(|record| record.unwrap()[0]).collect();
            let of = |from: u8| {
                there.iter().copied().filter(|byte| (from..from + 3).contains(byte)).collect::<Vec<_>>()
            };
            assert_eq!((there.len(), of(b'a'), of(b'x')), (6, b"abc".to_vec(), b"xyz".to_vec()), "G2");
        });
    });
}

fn at_once_and_sync(log: &Log, threads: Vec<Box<dyn FnOnce() + Send>>) {
    crate::stage::at_once(threads);
    log.sync().unwrap();
    assert_eq!(log.durable_end(), log.offsets().end);
}

/// A commit includes all records that the background thread has written or is still writing.
#[test]
fn sync_includes_the_records_of_the_background_writer() {
    tried(|| {
        let disk = disk();
        let log = open(manual(disk.clone()), 0);
        let other = (log.clone(), disk.clone());
        at_once_and_sync(
            &log,
            threads![appends(&log, b"abcd"), move || {
                let appended = other.0.offsets().end;
                other.0.sync().unwrap();
                assert!(other.0.durable_end() >= appended);
                found(&other.1, Loss::LoseAll, |log| {
                    assert!(log.offsets().end >= appended, "G1: synced, and not there");
                });
            }],
        );
        end(log);
        holds(&disk, &[&large(b'a'), &large(b'b'), &large(b'c'), &large(b'd')]);
    });
}

/// With the option `readers_see_appended`, readers see records that are not durable yet. The
/// readers find these records in the file.
#[test]
fn a_reader_races_with_the_background_writer() {
    tried(|| {
        let disk = disk();
        let log = open(manual(disk.clone()).readers_see_appended(true), 0);
        let other = log.clone();
        at_once_and_sync(
            &log,
            threads![appends(&log, b"abcd"), move || {
                for offset in 0..other.offsets().end {
                    assert_eq!(&*other.read(offset).unwrap(), large(b'a' + offset as u8));
                }
            }],
        );
        end(log);
    });
}

/// After a failed write, no later commit succeeds. No thread waits for ever.
#[test]
fn a_failed_background_write_fails_all_later_commits() {
    tried(|| {
        let disk = disk();
        let log = open(manual(disk.clone()), 1);
        disk.inject(Fault::write_error(1));
        let appender = |bytes: &'static [u8]| {
            let log = log.clone();
            move || {
                for byte in bytes {
                    if log.append(large(*byte)).is_err() {
                        break;
                    }
                }
            }
        };
        crate::stage::at_once(threads![appender(b"abc"), appender(b"xyz")]);
        refused(log.sync());
        refused(log.append(b"late"));
        end(log);
        holds(&disk, &[b"record 0"]);
    });
}

/// A truncation starts while the background thread writes records. Each record is either removed by
/// the truncation, or appended after the truncation.
#[test]
fn a_truncation_races_with_the_background_writer() {
    tried(|| {
        let disk = disk();
        let log = open(manual(disk.clone()), 2);
        let other = log.clone();
        at_once_and_sync(&log, threads![appends(&log, b"abc"), move || other.truncate_back(2).unwrap()]);
        let there: Vec<Vec<u8>> = log.records(2..).map(|record| record.unwrap().to_vec()).collect();
        let all = [large(b'a'), large(b'b'), large(b'c')];
        assert!(all.ends_with(&there), "what came after the cut is there, and nothing else");
        end(log);
        let mut kept: Vec<&[u8]> = vec![b"record 0", b"record 1"];
        kept.extend(there.iter().map(Vec::as_slice));
        holds(&disk, &kept);
    });
}

/// `close` writes all records that the log has accepted.
#[test]
fn close_races_with_the_background_writer() {
    tried(|| {
        let disk = disk();
        let log = open(manual(disk.clone()), 0);
        let taken = Arc::new(Mutex::new(Vec::new()));
        let (appender, closer, known) = (log.clone(), log.clone(), taken.clone());
        crate::stage::at_once(threads![
            move || {
                for byte in *b"abcd" {
                    match appender.append(large(byte)) {
                        Ok(_) => known.lock().unwrap().push(large(byte)),
                        Err(error) => assert!(matches!(error, Error::Closed), "{error}"),
                    }
                }
            },
            move || closer.close().unwrap(),
        ]);
        end(log);
        found(&disk, Loss::LoseAll, |log| assert!(log.recovery().clean, "closed, and not clean"));
        let taken = taken.lock().unwrap().clone();
        holds(&disk, &taken.iter().map(Vec::as_slice).collect::<Vec<_>>());
    });
}
