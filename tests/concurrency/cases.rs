//! Small tests that use a complete log. Each test first tries all schedules with few preemptions.
//! Then each test runs random schedules with any number of preemptions.
//!
//! When the log acknowledges a record or shows it to a reader, the test simulates a power cut on a
//! copy of the disk. The record must survive this power cut. If a thread waits for ever, shuttle
//! reports a deadlock.

use std::panic::{AssertUnwindSafe, catch_unwind};
use std::sync::atomic::{AtomicBool, AtomicU64, Ordering};
use std::sync::{Arc, Mutex};
use std::task::{Context, Wake, Waker};
use std::time::Duration;

use shuttle::thread;
use stonelog::disk::sim::{Fault, Loss, SimDisk};
use stonelog::{Durability, Error, Log};

use crate::scheduler::{Bound, held, sample, search};
use crate::stage::{
    Panicking, acknowledged, at_once, disk, end, found, manual, open, options, record, settle, survives,
};
use crate::threads;

/// This bound allows one preemption in each schedule. With two, some tests take minutes.
const BOUND: Bound = Bound { preemptions: 1, wakes: 0, schedules: 100_000 };
/// This bound allows two preemptions in each schedule. Only fast tests use this bound.
const WIDER: Bound = Bound { preemptions: 2, ..BOUND };
const SEEDS: u64 = 300;

fn tried_wider(body: impl Fn() + Send + Sync + Copy + 'static) {
    search(WIDER, body);
    sample(SEEDS, body);
}

pub fn tried(body: impl Fn() + Send + Sync + Copy + 'static) {
    search(BOUND, body);
    sample(SEEDS, body);
}

/// Appends a record. Checks that the record is durable when `append` returns.
fn append(log: &Log, disk: &SimDisk, bytes: &[u8]) -> u64 {
    let offset = log.append(bytes).unwrap();
    acknowledged(log, disk, offset, bytes);
    offset
}

pub fn refused<T: std::fmt::Debug>(outcome: Result<T, Error>) {
    assert!(outcome.is_err(), "G6: acknowledged after a failed commit: {outcome:?}");
}

/// Simulates a power cut, and opens the log again. Checks that the log contains exactly these
/// records.
pub fn holds(disk: &SimDisk, records: &[&[u8]]) {
    found(disk, Loss::LoseAll, |log| {
        let mut there: Vec<Vec<u8>> = log.records(..).map(|record| record.unwrap().to_vec()).collect();
        let mut wanted: Vec<Vec<u8>> = records.iter().map(|record| record.to_vec()).collect();
        there.sort();
        wanted.sort();
        assert_eq!(there, wanted);
    });
}

#[test]
fn two_appenders() {
    tried_wider(|| {
        let disk = disk();
        let log = open(options(disk.clone()), 1);
        let (a, b) = ((log.clone(), disk.clone()), (log.clone(), disk.clone()));
        at_once(threads![move || assert!([1, 2].contains(&append(&a.0, &a.1, b"a"))), move || assert!(
            [1, 2].contains(&append(&b.0, &b.1, b"b"))
        ),]);
        assert_eq!(log.durable_end(), 3);
        end(log);
        holds(&disk, &[b"record 0", b"a", b"b"]);
    });
}

/// Three threads can lead the commit: the thread that appends, the background thread for commits,
/// and the thread that waits for the ticket.
#[test]
fn an_appender_a_ticket_and_the_committer_race_to_lead_a_commit() {
    tried(|| {
        let disk = disk();
        let log = open(options(disk.clone()), 1);
        let (a, b) = ((log.clone(), disk.clone()), (log.clone(), disk.clone()));
        at_once(threads![move || assert!(append(&a.0, &a.1, b"a") > 0), move || {
            let ticket = b.0.submit(b"ticket").wait().unwrap();
            let offsets = ticket.wait().unwrap();
            acknowledged(&b.0, &b.1, offsets.start, b"ticket");
        },]);
        end(log);
        holds(&disk, &[b"record 0", b"a", b"ticket"]);
    });
}

/// Two threads wait for their tickets, and no other thread commits. So one of the two threads must
/// lead the commit. The leader then wakes the other thread, or makes the other thread the next
/// leader.
#[test]
fn one_of_two_ticket_waiters_leads_the_commit() {
    tried_wider(|| {
        let disk = disk();
        let log = open(manual(disk.clone()), 1);
        let waiter = |bytes: &'static [u8]| {
            let (log, disk) = (log.clone(), disk.clone());
            move || {
                let offsets = log.submit(bytes).wait().unwrap().wait().unwrap();
                acknowledged(&log, &disk, offsets.start, bytes);
            }
        };
        at_once(threads![waiter(b"a"), waiter(b"b")]);
        end(log);
        holds(&disk, &[b"record 0", b"a", b"b"]);
    });
}

/// An async task cannot lead a commit. So another thread must lead the commit. The leader can be
/// the background thread for commits, or a thread that waits in `append`.
#[test]
fn another_thread_leads_the_commit_for_an_async_task() {
    tried(|| {
        let disk = disk();
        let log = open(options(disk.clone()), 1);
        let (a, b) = ((log.clone(), disk.clone()), (log.clone(), disk.clone()));
        at_once(threads![move || assert!(append(&a.0, &a.1, b"a") > 0), move || {
            let offsets = shuttle::future::block_on(b.0.submit(b"task").wait().unwrap()).unwrap();
            acknowledged(&b.0, &b.1, offsets.start, b"task");
        },]);
        end(log);
    });
}

/// An async task gets the result of its ticket in every durability mode, even if no other thread
/// commits.
#[test]
fn a_single_async_task_completes_in_every_durability_mode() {
    for durability in [Durability::Always, Durability::Manual, Durability::Interval(Duration::from_millis(1))]
    {
        tried_in(durability, |durability| {
            let disk = disk();
            let log = open(options(disk.clone()).durability(durability), 1);
            let (a, b) = ((log.clone(), disk.clone()), log.clone());
            at_once(threads![
                move || {
                    let offsets = shuttle::future::block_on(a.0.submit(b"task").wait().unwrap()).unwrap();
                    acknowledged(&a.0, &a.1, offsets.start, b"task");
                },
                move || assert!(b.append(b"b").is_ok()),
            ]);
            end(log);
            holds(&disk, &[b"record 0", b"task", b"b"]);
        });
    }
}

fn tried_in(durability: Durability, body: impl Fn(Durability) + Send + Sync + Copy + 'static) {
    search(BOUND, move || body(durability));
    // This search allows one spurious wake-up. This wake-up has the same effect as the time-out of
    // `Interval`.
    search(Bound { wakes: 1, preemptions: 0, ..BOUND }, move || body(durability));
    sample(SEEDS / 3, move || body(durability));
}

/// `sync` makes all earlier records durable, even if other threads appended these records.
#[test]
fn sync_includes_earlier_appends_of_other_threads() {
    tried_wider(|| {
        let disk = disk();
        let log = open(manual(disk.clone()), 1);
        let appended = Arc::new(Mutex::new(vec![record(0)]));
        let (a, b) = ((log.clone(), appended.clone()), (log.clone(), disk.clone(), appended.clone()));
        at_once(threads![
            move || {
                for bytes in [b"a1", b"a2"] {
                    let offset = a.0.append(bytes).unwrap();
                    let mut appended = a.1.lock().unwrap();
                    assert_eq!(offset, appended.len() as u64);
                    appended.push(bytes.to_vec());
                }
            },
            move || {
                let before = b.2.lock().unwrap().clone();
                b.0.sync().unwrap();
                for (offset, bytes) in before.iter().enumerate() {
                    acknowledged(&b.0, &b.1, offset as u64, bytes);
                }
            },
        ]);
        end(log);
        holds(&disk, &[b"record 0", b"a1", b"a2"]);
    });
}

/// A segment has no room for two records of this size. So every append except the first one starts
/// a new segment.
fn large(number: u8) -> Vec<u8> {
    vec![number; 2000]
}

/// These tests have no followers. So the reader must poll for new records.
#[test]
fn a_reader_skips_no_record_during_segment_rollover() {
    tried(|| {
        let disk = disk();
        let log = open(options(disk.clone()), 0);
        held(|| log.append(large(0)).unwrap());
        settle();
        let (a, b) = ((log.clone(), disk.clone()), (log.clone(), disk.clone()));
        at_once(threads![
            move || {
                for number in 1..3 {
                    append(&a.0, &a.1, &large(number));
                }
            },
            move || {
                let mut reader = b.0.reader(0);
                let mut next = 0;
                for _ in 0..2 {
                    while let Some(seen) = reader.next().unwrap() {
                        assert_eq!(seen.offset(), next, "a record was skipped");
                        assert_eq!(&*seen, large(next as u8));
                        survives(&b.1, next, &large(next as u8));
                        next += 1;
                        assert!(next <= b.0.durable_end(), "G8: seen beyond the durable end");
                    }
                    thread::yield_now();
                }
            },
        ]);
        assert!(log.segments().len() >= 2, "nothing rolled");
        let read: Vec<_> = held(|| log.records(..).map(|record| record.unwrap().to_vec()).collect());
        assert_eq!(read, [large(0), large(1), large(2)]);
        end(log);
    });
}

/// A reader works while another thread truncates the log. First the reader gets old records, and
/// then new records. If the truncation removes the next record of the reader, the reader gets an
/// error.
#[test]
fn a_reader_races_with_truncate_back() {
    tried(|| {
        let disk = disk();
        let log = open(options(disk.clone()), 4);
        let cut = Arc::new(AtomicBool::new(false));
        let (a, b) = ((log.clone(), disk.clone(), cut.clone()), (log.clone(), disk.clone(), cut.clone()));
        at_once(threads![
            move || {
                a.0.truncate_back(2).unwrap();
                a.2.store(true, Ordering::Relaxed);
                found(&a.1, Loss::LoseAll, |log| assert_eq!(log.offsets(), 0..2, "G4"));
                assert_eq!(append(&a.0, &a.1, b"new"), 2);
            },
            move || {
                let mut reader = b.0.reader(1);
                for _ in 0..4 {
                    let was_cut = b.2.load(Ordering::Relaxed);
                    match reader.next() {
                        Ok(Some(seen)) if seen.offset() == 2 && &*seen == b"new" => survives(&b.1, 2, b"new"),
                        Ok(Some(seen)) => {
                            assert_eq!(&*seen, record(seen.offset()));
                            assert!(!was_cut || seen.offset() < 2, "G4: {} was truncated", seen.offset());
                        }
                        Ok(None) => {}
                        Err(Error::Truncated { end, .. }) => {
                            assert_eq!(end, 2);
                            break;
                        }
                        Err(error) => panic!("{error}"),
                    }
                }
            },
        ]);
        assert_eq!(log.offsets(), 0..3);
        end(log);
        holds(&disk, &[b"record 0", b"record 1", b"new"]);
    });
}

#[test]
fn a_reader_races_with_truncate_front() {
    tried(|| {
        let disk = disk();
        let log = open(options(disk.clone()), 0);
        held(|| (0..3).for_each(|number| assert!(log.append(large(number)).is_ok())));
        settle();
        let (a, b) = ((log.clone(), disk.clone()), log.clone());
        at_once(threads![
            move || {
                a.0.truncate_front(2).unwrap();
                found(&a.1, Loss::LoseAll, |log| assert_eq!(log.offsets(), 2..3, "G4"));
            },
            move || {
                let mut reader = b.reader(0);
                for _ in 0..3 {
                    match reader.next() {
                        Ok(Some(seen)) => assert_eq!(&*seen, large(seen.offset() as u8)),
                        Ok(None) => {}
                        Err(Error::OutOfRange { offsets, .. }) => {
                            assert_eq!(offsets.start, 2);
                            break;
                        }
                        Err(error) => panic!("{error}"),
                    }
                }
            },
        ]);
        end(log);
        holds(&disk, &[&large(2)]);
    });
}

/// One fsync fails. All threads that waited for this fsync get an error. All later calls fail too.
#[test]
fn a_failed_fsync_fails_all_waiters_and_later_calls() {
    tried(|| {
        let disk = disk();
        let log = open(options(disk.clone()), 1);
        disk.inject(Fault::sync_error(1));
        let (a, b, c) = (log.clone(), log.clone(), log.clone());
        at_once(threads![
            move || refused(a.append(b"a")),
            move || refused(b.submit(b"b").wait().and_then(|ticket| ticket.wait())),
            move || {
                refused(c.append(b"c"));
                refused(c.sync());
            },
        ]);
        refused(log.append(b"late"));
        assert_eq!(log.durable_end(), 1);
        end(log);
        found(&disk, Loss::LoseAll, |log| assert_eq!(&*log.read(0).unwrap(), record(0)));
    });
}

#[test]
fn a_failed_fsync_is_reported_to_an_async_task() {
    tried(|| {
        let disk = disk();
        let log = open(options(disk.clone()), 1);
        disk.inject(Fault::sync_error(1));
        let (a, b) = (log.clone(), log.clone());
        at_once(threads![move || refused(a.append(b"a")), move || refused(
            b.submit(b"b").wait().and_then(shuttle::future::block_on)
        ),]);
        refused(log.append(b"late"));
        end(log);
    });
}

/// If a write fails, the log removes only the records of this write. The threads that appended
/// these records get an error. New records get the offsets of the removed records.
#[test]
fn a_failed_write_is_reported_only_to_its_group() {
    tried(|| {
        let disk = disk();
        let log = open(options(disk.clone()), 1);
        // After the first record, the log writes a mark frame. This write may still be in progress.
        // So the fault can hit the mark frame or a new record.
        disk.inject(Fault::write_error(1));
        let known = Arc::new(Mutex::new(vec![record(0)]));
        let appender = |bytes: &'static [u8]| {
            let (log, disk, known) = (log.clone(), disk.clone(), known.clone());
            move || {
                for _ in 0..2 {
                    if let Ok(offset) = log.append(bytes) {
                        acknowledged(&log, &disk, offset, bytes);
                        known.lock().unwrap().push(bytes.to_vec());
                    }
                }
            }
        };
        at_once(threads![appender(b"a"), appender(b"b")]);
        let mut known = known.lock().unwrap().clone();
        end(log);
        found(&disk, Loss::LoseAll, |log| {
            let mut there: Vec<_> = log.records(..).map(|record| record.unwrap().to_vec()).collect();
            there.sort();
            known.sort();
            assert_eq!(there, known, "G2: not what was acknowledged");
        });
    });
}

/// The leader of a commit panics. The other threads must still get a result, and the log must not
/// acknowledge a later append. In an old version, another thread could become the leader before the
/// log was poisoned. The new leader then acknowledged records without an fsync.
///
/// Shuttle stops a run if a thread ends with a panic. So the leader that panics is always a test
/// thread that catches the panic, never the background thread.
#[test]
fn a_leader_that_panics() {
    tried_wider(|| {
        let panicking = Panicking::new(disk());
        let disk = panicking.inner.clone();
        let log = open(manual(panicking.clone()), 1);
        panicking.strike(Some(".store"));
        let panics = Arc::new(AtomicU64::new(0));
        let waiter = |bytes: &'static [u8]| {
            let (log, panics) = (log.clone(), panics.clone());
            move || match catch_unwind(AssertUnwindSafe(|| {
                log.submit(bytes).wait().and_then(|ticket| ticket.wait())
            })) {
                Ok(outcome) => refused(outcome),
                Err(_) => assert!(panics.fetch_add(1, Ordering::Relaxed) < 2),
            }
        };
        at_once(threads![waiter(b"a"), waiter(b"b")]);
        assert!(panics.load(Ordering::Relaxed) >= 1, "nobody led");
        panicking.strike(None);
        refused(log.append(b"late"));
        refused(log.sync());
        end(log);
        found(&disk, Loss::LoseAll, |log| assert_eq!(&*log.read(0).unwrap(), record(0)));
    });
}

/// A truncation pauses the appends, and then panics. The waiting threads get an error. No thread
/// waits for ever.
#[test]
fn a_truncation_that_panics() {
    tried(|| {
        let panicking = Panicking::new(disk());
        let disk = panicking.inner.clone();
        let log = open(options(panicking.clone()), 3);
        panicking.strike(Some("MANIFEST"));
        let (a, b) = (log.clone(), log.clone());
        let survivor = disk.clone();
        at_once(threads![
            move || {
                let truncated = catch_unwind(AssertUnwindSafe(|| a.truncate_back(1)));
                assert!(truncated.is_err(), "its fsync panics");
            },
            move || {
                // If this append succeeds, it ran before the truncation. The simulated power cut
                // can come at any step of the truncation. So the truncation may have removed the
                // record or not.
                if let Ok(offset) = b.append(b"b") {
                    assert_eq!(offset, 3);
                    let end = found(&survivor, Loss::LoseAll, |log| log.offsets().end);
                    assert!([1, 4].contains(&end), "{end}");
                }
            },
        ]);
        panicking.strike(None);
        refused(log.append(b"late"));
        refused(log.truncate_back(0));
        end(log);
    });
}

/// A thread appends a record while another thread closes the log. If the log accepts the record,
/// the record is durable. If the log rejects the record, the record does not exist.
#[test]
fn an_append_during_close_is_durable_or_rejected() {
    search(BOUND, || close_beside(false));
    sample(SEEDS, || close_beside(true));
}

fn close_beside(two: bool) {
    let disk = disk();
    let log = open(options(disk.clone()), 1);
    let taken = Arc::new(Mutex::new(vec![record(0)]));
    let appender = |bytes: &'static [u8]| {
        let (log, disk, taken) = (log.clone(), disk.clone(), taken.clone());
        move || match log.submit(bytes).wait() {
            Ok(ticket) => {
                acknowledged(&log, &disk, ticket.wait().unwrap().start, bytes);
                taken.lock().unwrap().push(bytes.to_vec());
            }
            Err(error) => assert!(matches!(error, Error::Closed), "{error}"),
        }
    };
    let closer = log.clone();
    let mut threads = threads![appender(b"a"), move || closer.close().unwrap()];
    if two {
        threads.push(Box::new(appender(b"b")));
    }
    at_once(threads);
    assert!(matches!(log.append(b"late"), Err(Error::Closed)));
    log.close().unwrap();
    end(log);
    found(&disk, Loss::LoseAll, |log| assert!(log.recovery().clean, "closed, and not clean"));
    let taken = taken.lock().unwrap().clone();
    holds(&disk, &taken.iter().map(Vec::as_slice).collect::<Vec<_>>());
}

/// The log has two handles. Dropping the last handle closes the log, even if the log is still
/// writing a record.
#[test]
fn dropping_the_last_handle_closes_the_log() {
    tried_wider(|| {
        let disk = disk();
        let log = open(manual(disk.clone()), 1);
        let other = log.clone();
        at_once(threads![
            move || {
                log.append(b"a").unwrap();
                drop(log);
            },
            move || drop(other),
        ]);
        found(&disk, Loss::LoseAll, |log| assert!(log.recovery().clean, "dropped, and not clean"));
        holds(&disk, &[b"record 0", b"a"]);
    });
}

/// The leader of a commit calls a waker. This waker drops the last handle of the log.
#[test]
fn dropping_the_last_handle_in_a_waker_closes_the_log() {
    struct Holder(Mutex<Option<Log>>, AtomicBool);
    impl Wake for Holder {
        fn wake(self: Arc<Self>) {
            let log = self.0.lock().unwrap().take();
            drop(log);
            self.1.store(true, Ordering::Relaxed);
        }
    }
    tried(|| {
        let disk = disk();
        let log = open(options(disk.clone()), 1);
        let other = log.clone();
        at_once(threads![
            move || {
                let mut ticket = Box::pin(log.submit(b"a").wait().unwrap());
                let holder = Arc::new(Holder(Mutex::new(Some(log)), AtomicBool::new(false)));
                let waker = Waker::from(holder.clone());
                while ticket.as_mut().poll(&mut Context::from_waker(&waker)).is_pending() {
                    thread::yield_now();
                }
                let log = holder.0.lock().unwrap().take();
                // If the waker has the last handle, the thread that called the waker closes the
                // log. Wait until the log is closed.
                while log.is_none() && !holder.1.load(Ordering::Relaxed) {
                    thread::yield_now();
                }
                drop(log);
            },
            move || drop(other),
        ]);
        found(&disk, Loss::LoseAll, |log| assert!(log.recovery().clean, "dropped, and not clean"));
        holds(&disk, &[b"record 0", b"a"]);
    });
}
