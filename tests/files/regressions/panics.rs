//! Tests for two kinds of bugs: a thread panics while other threads wait, or a thread waits for
//! ever.

use super::*;

/// In an old version, `sync` could wait for ever if `truncate_back` ran at the same time (G1).
/// During the truncation, the log chose the thread in `sync` as the next leader. This thread could
/// not lead during the truncation, and nothing woke it later. Now the log wakes the next leader
/// after the truncation.
#[test]
fn a_sync_that_waits_during_a_truncation_is_woken() {
    // Without background threads, only the truncation can wake the sync.
    let (disk, log) = Gated::open(Background::Inline, Durability::Manual);
    append(&log, "r", 0..10);
    let (is_truncating, release) = disk.hold("MANIFEST");
    let (one, other) = (log.clone(), log.clone());
    let truncating = thread::spawn(move || one.truncate_back(5));
    is_truncating.recv().unwrap();
    let syncing = testkit::waits::spawn_blocked(move || other.sync());
    release.send(()).unwrap();
    truncating.join().unwrap().unwrap();
    testkit::waits::until("the sync is woken", || syncing.is_finished());
    syncing.join().unwrap().unwrap();
    assert_eq!(log.durable_end(), 5);
}

/// In an old version, the log lost a group of records if the thread that wrote the group panicked.
/// So the other threads that waited for this group slept for ever (G6). Now the log keeps the group
/// until the commit has succeeded or failed.
#[test]
fn a_leader_that_panics_leaves_nobody_waiting() {
    let (disk, log) = Gated::open(Background::Inline, Durability::Manual);
    append(&log, "r", 0..1);
    log.sync().unwrap();
    let (one, other) = (log.submit("b").wait().unwrap(), log.submit("c").wait().unwrap());
    drop(disk.hold(FIRST_STORE));
    assert!(catch_unwind(AssertUnwindSafe(|| one.wait())).is_err());
    assert!(matches!(other.wait(), Err(Error::Poisoned { .. })));
    assert!(matches!(log.append("d"), Err(Error::Poisoned { .. })));
}

/// A write panicked outside a commit. The records of this write were lost. An old version wrote
/// later records after the gap, and acknowledged the later records (G1, G2). Now such a panic
/// poisons the log.
#[test]
fn a_write_that_panics_leaves_no_hole() {
    for background in [Background::Inline, Background::Threads] {
        let (disk, log) = Gated::open(background, Durability::Manual);
        append(&log, "r", 0..1);
        log.sync().unwrap();
        disk.panic_at_writes(true);
        // The loop ends when a write panics. The write can panic in the background or in `append`.
        let _ = catch_unwind(AssertUnwindSafe(|| while log.append(vec![b'x'; 64 << 10]).is_ok() {}));
        disk.panic_at_writes(false);
        assert!(matches!(log.append("late"), Err(Error::Poisoned { .. })));
        assert!(matches!(log.sync(), Err(Error::Poisoned { .. })));
    }
}

/// A thread panics outside the log. During unwinding, a destructor appends a record. An old version
/// believed that the commit had panicked, and poisoned the log.
#[test]
fn an_append_during_unwinding_does_not_poison_the_log() {
    struct Says(Log);
    impl Drop for Says {
        fn drop(&mut self) {
            self.0.append("going").unwrap();
        }
    }
    let (_, log) = Gated::open(Background::Inline, Durability::Always);
    let panicked = catch_unwind(AssertUnwindSafe(|| {
        let _says = Says(log.clone());
        std::panic::resume_unwind(Box::new("a panic that is none of the log's"));
    }));
    assert!(panicked.is_err());
    assert_eq!(log.append("after").unwrap(), 1);
}

/// In an old version, a panic during a truncation stopped all later appends for ever (G6). Now a
/// thread that panics during a sync first poisons the log, and then lets other threads sync. If
/// these two steps were swapped, another thread could acknowledge unsynced records (G1).
/// `tests/concurrency` tests this order with two threads.
#[test]
fn a_truncation_that_panics_leaves_no_append_waiting() {
    let (disk, log) = Gated::open(Background::Inline, Durability::Manual);
    append(&log, "r", 0..3);
    log.sync().unwrap();
    drop(disk.hold("MANIFEST"));
    assert!(catch_unwind(AssertUnwindSafe(|| log.truncate_back(1))).is_err());
    assert!(matches!(log.append("d"), Err(Error::Poisoned { .. })));
    assert!(matches!(log.truncate_back(0), Err(Error::Poisoned { .. })));
}

/// A waker that sends a message. If the waker has no sender, it panics.
struct Wakes(Option<Sender<()>>);

impl Wake for Wakes {
    fn wake(self: Arc<Self>) {
        self.0.as_ref().expect("a waker that panics, as the test wants it").send(()).unwrap();
    }
}

fn poll(ticket: &mut Ticket, tell: Option<&Sender<()>>) -> Poll<stonelog::Result<Range<u64>>> {
    let waker = Waker::from(Arc::new(Wakes(tell.cloned())));
    Pin::new(ticket).poll(&mut Context::from_waker(&waker))
}

/// In an old version, a panic in one waker stopped the background commit thread. The other wakers
/// were not called. The log was poisoned, although the records were durable (G1). Now the log
/// catches the panic of each waker separately.
#[test]
fn a_panicking_waker_does_not_affect_other_waiters() {
    let (disk, log) = Gated::open(Background::Threads, Durability::Manual);
    let (mut one, mut other) = (log.submit("a").wait().unwrap(), log.submit("b").wait().unwrap());
    let (leads, release) = disk.hold(FIRST_STORE);
    assert!(poll(&mut one, None).is_pending());
    leads.recv().unwrap();
    let (told, woken) = channel();
    assert!(poll(&mut other, Some(&told)).is_pending());
    release.send(()).unwrap();
    woken.recv().unwrap();
    assert!(matches!(poll(&mut one, None), Poll::Ready(Ok(range)) if range == (0..1)));
    assert!(matches!(poll(&mut other, Some(&told)), Poll::Ready(Ok(range)) if range == (1..2)));
    assert_eq!(log.append("c").unwrap(), 2, "the log is not poisoned");
}

struct Says(Log, Gated);

impl Drop for Says {
    fn drop(&mut self) {
        self.1.panic_at_writes(true);
        let _ = catch_unwind(AssertUnwindSafe(|| self.0.append("going")));
        self.1.panic_at_writes(false);
    }
}

/// Tests promises G1 and G6. While a thread unwinds from a panic, a `drop` writes a record and
/// causes a second panic. An old version did not notice the second panic, and did not poison the
/// log. Later records were acknowledged, although the records of the failed write were missing. Now
/// the leader of a commit must report that it has finished, so the log notices the second panic.
#[test]
fn a_write_that_panics_in_a_drop_leaves_no_hole() {
    let (disk, log) = Gated::open(Background::Inline, Durability::Always);
    log.append("first").unwrap();
    let panicked = catch_unwind(AssertUnwindSafe(|| {
        let _says = Says(log.clone(), disk.clone());
        std::panic::resume_unwind(Box::new("a panic that is none of the log's"));
    }));
    assert!(panicked.is_err());
    let after = log.append("after");
    let durable = log.durable_end();
    println!("{after:?}, durable end {durable}");
    disk.inner.power_loss(Loss::LoseAll);
    drop(log);
    let log = Options::new().disk(Arc::new(disk)).open(DIRECTORY).expect("G5: a crash opens");
    if let Ok(after) = after {
        assert_eq!(&*log.read(after).expect("G1: it was acknowledged"), b"after");
    }
}

/// When this value is dropped, an fsync panics. The next commit must not acknowledge records in
/// stores that were never synced.
struct Syncs(Log, Gated);

impl Drop for Syncs {
    fn drop(&mut self) {
        drop(self.1.hold("0000"));
        let _ = catch_unwind(AssertUnwindSafe(|| self.0.append("going")));
    }
}

#[test]
fn an_fsync_that_panics_in_a_drop_causes_no_false_acknowledgement() {
    let (disk, log) = Gated::open(Background::Inline, Durability::Always);
    log.append("first").unwrap();
    let panicked = catch_unwind(AssertUnwindSafe(|| {
        let _syncs = Syncs(log.clone(), disk.clone());
        std::panic::resume_unwind(Box::new("a panic that is none of the log's"));
    }));
    assert!(panicked.is_err());
    let synced = log.sync();
    println!("{synced:?}, durable end {} of {:?}", log.durable_end(), log.offsets());
    assert!(synced.is_err() || log.durable_end() == log.offsets().end, "G6: acknowledged without an fsync");
}

#[test]
#[ignore = "starts a process for each mutant; .ci/deep runs it"]
fn every_mutant_is_caught() {
    testkit::mutants::every_mutant_is_caught(testkit::mutants::Suite::Files);
}
