//! A process has open logs, and calls `fork`. The child process gets copies of the open logs. The
//! child cannot use these copies, and cannot damage the logs.

#![allow(unsafe_code, reason = "fork has no safe form")]

use std::io::{Read, Write};
use std::panic::{AssertUnwindSafe, catch_unwind};
use std::path::Path;
use std::sync::atomic::{AtomicBool, Ordering};

use stonelog::{Durability, Error, Log, Options, Result};

use testkit::alone::alone;

/// If the child hangs, it is killed after this many seconds.
const PATIENCE: u32 = 60;

/// Forks, and runs `work` in the child. The child then exits without running the destructors of
/// inherited values. Returns the process id of the child.
pub fn fork(work: impl FnOnce()) -> i32 {
    // SAFETY: the parent has other threads, so the Rust code in the child may hang. This test must
    // check what a log does in such a child. If the child hangs, the alarm ends it.
    unsafe {
        let child = libc::fork();
        assert!(child >= 0);
        if child == 0 {
            libc::alarm(PATIENCE);
            let outcome = catch_unwind(AssertUnwindSafe(work));
            libc::_exit(i32::from(outcome.is_err()));
        }
        child
    }
}

pub fn wait(child: i32) {
    let mut status = 0;
    // SAFETY: this waits for a child of this process, and writes only to `status`.
    assert_eq!(unsafe { libc::waitpid(child, &mut status, 0) }, child);
    assert_eq!(status, 0, "the child failed, or hung (signal {})", status & 0x7f);
}

fn is_forked<T>(outcome: Result<T>) -> bool {
    matches!(outcome, Err(Error::Forked { directory }) if directory.ends_with("log"))
}

/// Other threads use the log during the fork. So some mutexes of the log are locked in the child.
#[test]
fn every_call_in_a_child_is_an_error() {
    alone(|place| {
        let log = Log::open(place.join("log")).unwrap();
        log.append(b"first").unwrap();
        let done = AtomicBool::new(false);
        std::thread::scope(|scope| {
            for _ in 0..4 {
                scope.spawn(|| {
                    while !done.load(Ordering::Relaxed) {
                        log.append(b"more").unwrap();
                        log.put_meta("key", b"value").unwrap();
                    }
                });
            }
            for _ in 0..40 {
                let (mut reader, ticket) = (log.reader(0), log.submit(b"x").wait().unwrap());
                let (mut records, record) = (log.records(..), log.read(0).unwrap());
                let child = fork(|| {
                    assert!(is_forked(log.append(b"x")));
                    assert!(is_forked(log.append_batch([b"x"])));
                    assert!(is_forked(log.append_at(0, [b"x"])));
                    assert!(is_forked(log.submit(b"x").wait().map(|ticket| ticket.offsets())));
                    assert!(is_forked(log.sync()));
                    assert!(is_forked(log.read(0)));
                    assert!(is_forked(log.truncate_front(1)));
                    assert!(is_forked(log.truncate_back(1)));
                    assert!(is_forked(log.put_meta("key", b"other")));
                    assert!(is_forked(log.remove_meta("key")));
                    assert!(is_forked(log.meta("key")));
                    assert!(is_forked(log.close()));
                    assert!(is_forked(ticket.wait()));
                    assert!(is_forked(reader.next().map(|_| ())));
                    assert!(is_forked(records.next().unwrap()));
                    assert_eq!(&record[..], b"first");
                    drop((reader, records, record, log.clone(), log.stats()));
                });
                wait(child);
            }
            done.store(true, Ordering::Relaxed);
        });
        let end = log.offsets().end;
        log.close().unwrap();
        drop(log);
        let log = Log::open(place.join("log")).unwrap();
        assert!(log.recovery().clean);
        assert_eq!(log.offsets(), 0..end);
    });
}

#[test]
fn dropping_the_log_in_a_child_does_not_affect_the_parent() {
    alone(|place| {
        let options = || Options::new().durability(Durability::Manual);
        let mut log = Some(options().open(place.join("log")).unwrap());
        for _ in 0..10 {
            log.as_ref().unwrap().append(b"unsynced").unwrap();
            let child = fork(|| drop(log.take()));
            wait(child);
            assert!(matches!(options().open(place.join("log")), Err(Error::Locked { .. })));
        }
        let log = log.unwrap();
        for _ in 0..990 {
            log.append(b"later").unwrap();
        }
        log.close().unwrap();
        drop(log);
        assert_eq!(Log::open(place.join("log")).unwrap().offsets(), 0..1000);
    });
}

#[test]
fn a_child_can_open_other_logs_and_the_parent_log_once_it_is_closed() {
    alone(|place| {
        let log = Log::open(place.join("log")).unwrap();
        log.append(b"parent").unwrap();
        let (mut closed, mut tell_closed) = std::io::pipe().unwrap();
        let (mut looked, mut tell_looked) = std::io::pipe().unwrap();
        let child = fork(|| {
            use_log(&place.join("other"), 0);
            assert!(matches!(Log::open(place.join("log")), Err(Error::Locked { .. })));
            assert_eq!(Log::open_read_only(place.join("log")).unwrap().offsets(), 0..1);
            tell_looked.write_all(b"!").unwrap();
            closed.read_exact(&mut [0]).unwrap();
            use_log(&place.join("log"), 1);
        });
        // Otherwise, the read would wait for ever if the child failed.
        drop(tell_looked);
        looked.read_exact(&mut [0]).unwrap();
        log.close().unwrap();
        tell_closed.write_all(b"!").unwrap();
        wait(child);
        drop(log);
        use_log(&place.join("log"), 2);
        use_log(&place.join("other"), 1);
    });
}

fn use_log(directory: &Path, offset: u64) {
    let log = Log::open(directory).unwrap();
    assert_eq!(log.append(b"record").unwrap(), offset);
    assert_eq!(&log.read(offset).unwrap()[..], b"record");
    log.close().unwrap();
}

/// The system call alone runs no fork handler. So this child keeps all descriptors, as one does that
/// is forked just while they are closed.
#[test]
#[cfg(target_os = "linux")]
fn a_child_that_keeps_its_descriptors_keeps_no_lock() {
    alone(|place| {
        let open_all = || {
            let queue = stonelog::QueueOptions::new().shared(true).open(place.join("queue")).unwrap();
            (
                queue,
                stonelog::Appender::open(place.join("audit")).unwrap(),
                Log::open(place.join("log")).unwrap(),
            )
        };
        let owners = open_all();
        // SAFETY: the child makes only system calls that take numbers, until a signal ends it.
        let child = unsafe {
            let child = libc::syscall(libc::SYS_clone, libc::SIGCHLD, 0, 0, 0, 0);
            if child == 0 {
                libc::alarm(PATIENCE);
                loop {
                    libc::pause();
                }
            }
            i32::try_from(child).unwrap()
        };
        assert!(child > 0);
        drop(owners);
        let descriptors = std::fs::read_dir(format!("/proc/{child}/fdinfo")).unwrap();
        let states: String =
            descriptors.map(|it| std::fs::read_to_string(it.unwrap().path()).unwrap()).collect();
        let reopened = catch_unwind(open_all);
        // SAFETY: this takes only numbers.
        unsafe { libc::kill(child, libc::SIGKILL) };
        assert!(reopened.is_ok() && !states.contains("FLOCK"), "{states}");
    });
}

/// On macOS, the parking of `std` kills a child whose thread has parked before the fork. That
/// parking would use up the wake-up, and the child would hang.
#[test]
#[cfg(any(target_os = "macos", all(target_os = "linux", debug_assertions)))]
fn an_inherited_queue_waits_without_the_parking_of_std() {
    alone(|place| {
        let queue = stonelog::QueueOptions::new().shared(true).open(place.join("queue")).unwrap();
        let take = || assert!(queue.take(std::time::Duration::from_millis(30)).unwrap().is_none());
        take();
        wait(fork(|| {
            std::thread::current().unpark();
            take();
            std::thread::park();
        }));
    });
}

/// A program crashes, but a child of the old process still runs. A new process of the program must
/// be able to open the log.
#[test]
fn a_child_does_not_keep_the_lock_of_a_dead_parent() {
    alone(|place| {
        let (alive, keep_alive) = std::io::pipe().unwrap();
        let mut keep_alive = Some(keep_alive);
        let (mut ready, tell_ready) = std::io::pipe().unwrap();
        let parent = fork(|| {
            let log = Log::open(place.join("log")).unwrap();
            log.append(b"record").unwrap();
            fork(|| {
                drop(keep_alive.take());
                (&tell_ready).write_all(b"!").unwrap();
                // The child runs until the test process closes its end of the pipe.
                let _ = (&alive).read(&mut [0]);
            });
            // The process ends without closing the log.
            std::mem::forget(log);
        });
        wait(parent);
        ready.read_exact(&mut [0]).unwrap();
        let log = Log::open(place.join("log")).unwrap();
        assert_eq!(log.offsets(), 0..1);
        drop(keep_alive);
    });
}
