//! `Options::lock_timeout`, on the real disk.

use std::time::{Duration, Instant};

use stonelog::{Error, Log, Options};

#[test]
fn writers_that_wait_take_turns() {
    let place = tempfile::tempdir().unwrap();
    // The directory does not exist yet, so the writers also race to create the log.
    let directory = place.path().join("log");
    let script = || {
        for _ in 0..25 {
            let log = Options::new().lock_timeout(Duration::MAX).open(&directory).unwrap();
            log.append(b"record").unwrap();
            log.close().unwrap();
        }
    };
    std::thread::scope(|scope| {
        for _ in 0..3 {
            scope.spawn(script);
        }
    });
    assert_eq!(Log::open(&directory).unwrap().offsets(), 0..75);
}

#[test]
fn the_wait_ends_with_locked() {
    const TIMEOUT: Duration = Duration::from_millis(50);
    let place = tempfile::tempdir().unwrap();
    let _holder = Log::open(place.path()).unwrap();
    let began = Instant::now();
    assert!(matches!(Options::new().lock_timeout(TIMEOUT).open(place.path()), Err(Error::Locked { .. })));
    assert!(began.elapsed() >= TIMEOUT);
}
