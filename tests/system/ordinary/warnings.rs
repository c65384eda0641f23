//! Counts warnings. Failed background work must cause a warning, but not a flood of them.

use std::sync::Arc;
use std::sync::atomic::{AtomicUsize, Ordering};

use stonelog::disk::SimDisk;
use stonelog::disk::sim::{Fault, FaultError, Operation};
use stonelog::{Options, Retention};
use tracing::field::{Field, Visit};
use tracing::span::{Attributes, Id, Record};
use tracing::{Event, Level, Metadata, Subscriber};

static WARNINGS: AtomicUsize = AtomicUsize::new(0);

/// From now on, counts the warnings of this process that contain `text`. Returns the counter.
pub fn count(text: &'static str) -> impl Fn() -> usize {
    tracing::subscriber::set_global_default(Counting(text)).unwrap();
    || WARNINGS.load(Ordering::Relaxed)
}

struct Counting(&'static str);

impl Subscriber for Counting {
    fn enabled(&self, metadata: &Metadata<'_>) -> bool {
        *metadata.level() <= Level::WARN
    }
    fn new_span(&self, _: &Attributes<'_>) -> Id {
        Id::from_u64(1)
    }
    fn record(&self, _: &Id, _: &Record<'_>) {}
    fn record_follows_from(&self, _: &Id, _: &Id) {}
    fn event(&self, event: &Event<'_>) {
        struct Message(bool, &'static str);
        impl Visit for Message {
            fn record_debug(&mut self, _: &Field, value: &dyn std::fmt::Debug) {
                self.0 |= format!("{value:?}").contains(self.1);
            }
        }
        let mut message = Message(false, self.0);
        event.record(&mut message);
        WARNINGS.fetch_add(usize::from(message.0), Ordering::Relaxed);
    }
    fn enter(&self, _: &Id) {}
    fn exit(&self, _: &Id) {}
}

#[test]
fn repeated_failures_of_upkeep_warn_once() {
    testkit::alone::alone(|_| {
        let warnings = count("preparing segments failed");
        let disk = SimDisk::new(1);
        let log = Options::new().disk(Arc::new(disk.clone())).open("/log").unwrap();
        log.append_batch([[7]; 10]).unwrap();
        // After each truncation, the log prepares a segment in the background.
        for end in [9, 8, 7] {
            // No file can be created, so every attempt fails.
            for nth in 1..10 {
                disk.inject(Fault::Error { operation: Operation::Create, nth, error: FaultError::Io });
            }
            log.truncate_back(end).unwrap();
            (0..20).for_each(|_| log.sync().unwrap());
        }
        assert_eq!(warnings(), 1);
    });
}

#[test]
fn a_reset_names_the_consumers_that_lose_held_records() {
    testkit::alone::alone(|_| {
        let warnings = count("billing");
        let log = testkit::common::open(&SimDisk::new(1));
        log.consumer("billing").unwrap().hold(true).unwrap();
        log.outside_consumer("billing outside").unwrap().hold(true).unwrap();
        log.reset_to(5).unwrap();
        log.append("held").unwrap();
        log.reset_to(10).unwrap();
        assert_eq!((warnings(), log.offsets()), (2, 10..10));
    });
}

#[test]
fn a_limit_for_held_records_alone_warns() {
    testkit::alone::alone(|_| {
        let warnings = count("no effect without another limit");
        let held = Retention::new().max_held_bytes(1 << 20);
        let aged = Retention::new().max_held_age(std::time::Duration::from_secs(1));
        for (retention, expected) in [(held.max_records(9), 0), (held, 1), (aged, 2)] {
            testkit::common::options(&SimDisk::new(1)).retention(retention).open("/log").unwrap();
            assert_eq!(warnings(), expected);
        }
    });
}

#[test]
fn a_snapshot_that_keeps_a_log_above_its_limits_warns() {
    testkit::alone::alone(|_| {
        let warnings = count("the newest snapshot needs the records");
        let log = SimDisk::new(1).options().retention(Retention::new().max_records(2)).open("/log").unwrap();
        testkit::common::append(&log, 1);
        testkit::common::save(&log, 1, false).unwrap();
        for expected in [0, 1, 1] {
            testkit::common::append(&log, 2);
            log.retain().unwrap();
            assert_eq!(warnings(), expected);
        }
    });
}
