//! The commands that only read work beside a writer, however often it changes the MANIFEST.

use std::sync::atomic::{AtomicBool, Ordering};

use stonelog::internals::LogInternals;
use stonelog::{Durability, Log, Options};

use crate::support::{Bench, payload};

/// Runs the commands on a log of 100,000 records, while `work` runs again and again.
fn run_beside(work: impl Fn(&Log) + Sync) {
    let (bench, backup) = (Bench::empty(), tempfile::tempdir().unwrap());
    let log = Options::new().durability(Durability::Manual).open(&bench.directory).unwrap();
    log.append_batch((0..100_000).map(payload)).unwrap();
    log.sync().unwrap();
    let commands: [(&str, &[&str]); 5] = [
        ("backup", &[backup.path().to_str().unwrap()]),
        ("dump", &["--from", "99990", "--limit", "10"]),
        ("stat", &[]),
        ("explain", &["99999"]),
        ("backup", &[backup.path().to_str().unwrap()]),
    ];
    let is_done = AtomicBool::new(false);
    let results = std::thread::scope(|scope| {
        scope.spawn(|| {
            while !is_done.load(Ordering::Relaxed) {
                work(&log);
            }
        });
        let results = commands.map(|(verb, arguments)| (verb, bench.run(verb, arguments)));
        is_done.store(true, Ordering::Relaxed);
        results
    });
    for (verb, ran) in results {
        assert_eq!(ran.code, 0, "{verb}: {ran:?}");
    }
    let copy = Log::open_read_only(backup.path()).unwrap();
    assert!(copy.offsets().end >= 100_000);
    for record in copy.records(..).map(Result::unwrap) {
        assert_eq!(*record, payload(record.offset()));
    }
}

#[test]
fn a_consumer_that_commits_each_record() {
    run_beside(|log| {
        let consumer = log.consumer("billing").unwrap();
        let done = consumer.position().unwrap();
        let next = done.map_or(0, |done| (done.offset() + 1) % 100_000);
        consumer.commit(done, log.position(next)).unwrap();
    });
}

#[test]
fn a_writer_that_seals_and_truncates() {
    run_beside(|log| {
        let end = log.offsets().end;
        log.append_batch((end..end + 2).map(payload)).unwrap();
        log.truncate_back(end + 1).unwrap();
        if end % 8 == 0 {
            log.seal().unwrap();
        }
        log.truncate_front((log.offsets().start + 1).min(50_000)).unwrap();
    });
}
