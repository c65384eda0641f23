//! Tests promises G1 and G6. If a write panics, the log must be poisoned before it can acknowledge
//! another record.
//!
//! When a thread panics during a write, it does two things. First it allows other threads to write,
//! and then it poisons the log. In an old version, another commit could run between these two
//! steps. This commit acknowledged later records, although the records of the failed write were
//! missing. Now the log remembers that a write has started but not ended.
//!
//! The time between the two steps is only a few hundred nanoseconds. To make this time longer, the
//! test uses an allocator that is slow in threads that panic.
#![allow(unsafe_code, reason = "an allocator needs unsafe code")]

use std::alloc::{GlobalAlloc, Layout, System};
use std::sync::Arc;
use std::sync::atomic::{AtomicBool, Ordering};
use std::time::Duration;

use stonelog::disk::Background;
use stonelog::disk::sim::Loss;
use stonelog::{Durability, Error, Options};

use testkit::gated::Gated;

/// Whether the allocator is slow in threads that panic.
static SLOW: AtomicBool = AtomicBool::new(false);

struct Slow;

// SAFETY: this allocator passes every call to the allocator of the system.
unsafe impl GlobalAlloc for Slow {
    unsafe fn alloc(&self, layout: Layout) -> *mut u8 {
        if SLOW.load(Ordering::Relaxed) && std::thread::panicking() {
            std::thread::sleep(Duration::from_millis(20));
        }
        unsafe { System.alloc(layout) }
    }
    unsafe fn dealloc(&self, at: *mut u8, layout: Layout) {
        unsafe { System.dealloc(at, layout) }
    }
}

#[global_allocator]
static ALLOCATOR: Slow = Slow;

#[test]
fn a_commit_does_not_acknowledge_records_of_a_panicked_write() {
    let (disk, log) = Gated::open(Background::Threads, Durability::Manual);
    log.append(b"first").unwrap();
    log.sync().unwrap();

    let (has_entered, release) = disk.hold_large_write();
    // If more than 1 MiB waits in memory, the background thread writes the records. If more than
    // 1.5 MiB waits, an append writes the records itself. So append an amount between these two
    // limits.
    for _ in 0..2200 {
        log.append([b'x'; 500]).unwrap();
    }
    has_entered.recv().unwrap();
    log.append(b"late").unwrap();
    // Another thread is writing, so `sync` must wait.
    let other = log.clone();
    let syncing = testkit::waits::spawn_blocked(move || other.sync());
    SLOW.store(true, Ordering::Relaxed);
    drop(release);
    let synced = syncing.join().unwrap();
    SLOW.store(false, Ordering::Relaxed);
    assert!(matches!(synced, Err(Error::Poisoned { .. })), "G6: {synced:?}");
    assert_eq!(log.durable_end(), 1, "G1: records were acknowledged, but never written");
    disk.inner.power_loss(Loss::LoseAll);
    drop(log);
    let log = Options::new().disk(Arc::new(disk)).open("/log").expect("G5: what a crash leaves opens");
    assert_eq!((log.offsets(), &*log.read(0).unwrap()), (0..1, &b"first"[..]));
}

#[test]
#[ignore = "starts a process for each mutant; .ci/deep runs it"]
fn every_mutant_is_caught() {
    testkit::mutants::every_mutant_is_caught(testkit::mutants::Suite::Api);
}
