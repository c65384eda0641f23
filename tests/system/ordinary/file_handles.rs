//! Tests the log with a low limit on open files. Sometimes no file handle is free.

use std::fs::File;
use std::path::Path;
use std::sync::atomic::{AtomicBool, Ordering};

use rustix::process::{Resource, Rlimit, getrlimit, setrlimit};
use stonelog::{Durability, Error, Log, Options, ReadMode};

use testkit::alone::alone;

/// Sets the limit for file handles, like `ulimit -n`. Use this function only in a test that has its
/// own process. A lower hard limit stays, because only root may raise it.
pub fn limit_handles(most: u64) {
    let maximum = getrlimit(Resource::Nofile).maximum;
    let most = most.min(maximum.unwrap_or(u64::MAX));
    setrlimit(Resource::Nofile, Rlimit { current: Some(most), maximum }).unwrap();
}

pub fn open_handles() -> usize {
    std::fs::read_dir("/proc/self/fd").map_or(0, Iterator::count)
}

/// Options for small segments. Each segment has room for a few records.
fn options() -> Options {
    Options::new().segment_bytes(4096).durability(Durability::Manual)
}

fn record(offset: u64) -> Vec<u8> {
    let mut bytes = vec![offset as u8; 900];
    bytes[..8].copy_from_slice(&offset.to_le_bytes());
    bytes
}

pub fn random(state: &mut u64, below: u64) -> u64 {
    *state = state.wrapping_mul(6_364_136_223_846_793_005).wrapping_add(1_442_695_040_888_963_407);
    (*state >> 33) % below
}

/// Fills many segments, and reads records at random. Then removes half of the segments, and
/// truncates the end many times. Returns the highest number of open handles.
fn live(place: &Path, read_mode: ReadMode, segments: u64, cuts: u64) -> usize {
    let log = options().read_mode(read_mode).open(place.join("log")).unwrap();
    let mut most = 0;
    while (log.segments().len() as u64) < segments {
        let offset = log.offsets().end;
        assert_eq!(log.append(record(offset)).unwrap(), offset);
    }
    log.sync().unwrap();
    let mut state = 1;
    for number in 0..segments * 4 {
        let offset = random(&mut state, log.offsets().end);
        assert_eq!(log.read(offset).unwrap()[..], record(offset));
        if number % 64 == 0 {
            most = most.max(open_handles());
        }
    }
    let front = log.offsets().end / 2;
    log.truncate_front(front).unwrap();
    for number in 0..cuts {
        let end = log.offsets().end;
        log.append(record(end)).unwrap();
        log.append(record(end + 1)).unwrap();
        log.truncate_back(end + 1).unwrap();
        if number % 16 == 0 {
            most = most.max(open_handles());
        }
    }
    for offset in log.offsets() {
        assert_eq!(log.read(offset).unwrap()[..], record(offset));
    }
    log.close().unwrap();
    most
}

#[test]
fn a_log_of_many_segments_needs_few_handles() {
    if testkit::skips_slow_test() {
        return;
    }
    alone(|place| {
        limit_handles(128);
        for read_mode in [ReadMode::Mapped, ReadMode::Buffered] {
            let place = place.join(format!("{read_mode:?}"));
            let most = live(&place, read_mode, 250, 150);
            assert!(most < 80, "{most} handles");
        }
    });
}

#[test]
#[ignore = "takes a minute"]
fn three_thousand_segments_under_a_limit_of_1024() {
    alone(|place| {
        limit_handles(1024);
        for read_mode in [ReadMode::Mapped, ReadMode::Buffered] {
            let place = place.join(format!("{read_mode:?}"));
            let most = live(&place, read_mode, 3000, 2000);
            println!("{read_mode:?}: at most {most} handles were open");
            assert!(most < 600, "{most} handles");
        }
    });
}

/// Opens files until no handle is free.
fn take_all() -> Vec<File> {
    std::iter::from_fn(|| File::open("/dev/null").ok()).collect()
}

fn is_out_of_handles(error: &Error) -> bool {
    matches!(error, Error::Io { source, .. } if source.raw_os_error() == Some(24))
}

#[test]
fn temporary_lack_of_file_handles_in_manual_mode() {
    alone(|place| no_handle_is_free(place, Durability::Manual));
}

#[test]
fn temporary_lack_of_file_handles_in_always_mode() {
    alone(|place| no_handle_is_free(place, Durability::Always));
}

/// While no handle is free, appends fail. When handles are free again, appends work again. The log
/// loses no record, and is not poisoned.
fn no_handle_is_free(place: &Path, durability: Durability) {
    limit_handles(64);
    let log = options().durability(durability).open(place.join("log")).unwrap();
    let mut acknowledged = Vec::new();
    for round in 0..20 {
        let mut taken = Vec::new();
        // Append so many records that the log needs new segments.
        for _ in 0..40 {
            // The log may have closed some of its own files. So use up the free handles again.
            taken.extend(take_all());
            let offset = log.offsets().end;
            match log.append(record(offset)) {
                Ok(offset) => acknowledged.push(offset),
                // The log can close idle files to get a free handle. So the number of failed
                // appends is not fixed.
                Err(error) => assert!(is_out_of_handles(&error), "{error}"),
            }
        }
        if round % 4 == 0 {
            match log.truncate_back(log.offsets().end - 1) {
                Err(error) => assert!(is_out_of_handles(&error), "{error}"),
                Ok(()) => drop(acknowledged.pop()),
            }
        }
        drop(taken);
        acknowledged.push(log.append(record(log.offsets().end)).unwrap());
        log.sync().unwrap();
    }
    // Taking the free handles is not enough here, because the open log can give up idle ones.
    limit_handles(0);
    let error = options().open(place.join("other")).unwrap_err();
    assert!(is_out_of_handles(&error), "{error}");
    limit_handles(64);
    log.close().unwrap();
    drop(log);
    let log = options().open(place.join("log")).unwrap();
    assert!(log.recovery().clean);
    assert_eq!(log.offsets().end, acknowledged.len() as u64);
    for offset in acknowledged {
        assert_eq!(log.read(offset).unwrap()[..], record(offset));
    }
}

/// Copies the files of a running log. It may prepare its next segment meanwhile, and then the copy
/// could list a store that it lacks. So this repeats until the MANIFEST has stayed the same.
fn copy_as_if_killed(log: &std::path::Path, copy: &std::path::Path) {
    let manifest = || std::fs::read(log.join("MANIFEST")).unwrap();
    loop {
        let before = manifest();
        std::fs::create_dir(copy).unwrap();
        let mut entries = std::fs::read_dir(log).unwrap().map(Result::unwrap);
        let is_whole = entries.all(|entry| std::fs::copy(entry.path(), copy.join(entry.file_name())).is_ok());
        if is_whole && manifest() == before {
            return;
        }
        std::fs::remove_dir_all(copy).unwrap();
    }
}

/// If no handle is free, the log does not open, and the error contains the cause. A store that
/// cannot be opened never counts as empty.
#[test]
fn open_fails_cleanly_when_file_handles_run_out() {
    alone(|place| {
        let log = options().durability(Durability::Always).open(place.join("log")).unwrap();
        for offset in 0..30 {
            log.append(record(offset)).unwrap();
        }
        for free in 1..30 {
            let copy = place.join(format!("copy{free}"));
            copy_as_if_killed(&place.join("log"), &copy);
            limit_handles(open_handles() as u64 - 1 + free);
            let opened = options().open(&copy);
            limit_handles(1024);
            let opened = match opened {
                Ok(opened) => opened,
                Err(error) => {
                    assert!(is_out_of_handles(&error), "{error}");
                    options().open(&copy).unwrap()
                }
            };
            assert_eq!(opened.offsets(), 0..30, "{free} free handles");
            for offset in 0..30 {
                assert_eq!(opened.read(offset).unwrap()[..], record(offset));
            }
        }
    });
}

/// Reads records while the log is truncated. Each read must return the record or
/// [`Error::OutOfRange`], even if the log closes files at the same time.
#[test]
fn reads_race_with_truncations_of_the_front() {
    if testkit::skips_slow_test() {
        return;
    }
    alone(|place| {
        limit_handles(64);
        for read_mode in [ReadMode::Mapped, ReadMode::Buffered] {
            let log = options().read_mode(read_mode).open(place.join(format!("{read_mode:?}"))).unwrap();
            let done = AtomicBool::new(false);
            std::thread::scope(|scope| {
                for reader in 0..3 {
                    let (log, done) = (&log, &done);
                    scope.spawn(move || read_beside(log, done, reader));
                }
                for _ in 0..100 {
                    for _ in 0..20 {
                        let offset = log.offsets().end;
                        log.append(record(offset)).unwrap();
                    }
                    log.sync().unwrap();
                    log.truncate_front(log.offsets().end.saturating_sub(100)).unwrap();
                }
                done.store(true, Ordering::Relaxed);
            });
        }
    });
}

fn read_beside(log: &Log, done: &AtomicBool, mut state: u64) {
    let mut held = Vec::new();
    while !done.load(Ordering::Relaxed) {
        let offsets = log.offsets().start..log.durable_end();
        if offsets.is_empty() {
            continue;
        }
        let offset = offsets.start + random(&mut state, offsets.end - offsets.start);
        match log.read(offset) {
            Ok(read) => held.push(read),
            Err(Error::OutOfRange { .. }) => {}
            Err(error) => panic!("{error}"),
        }
        for read in log.records(offset..offset + 10) {
            match read {
                Ok(read) => assert_eq!(read[..], record(read.offset())),
                Err(Error::OutOfRange { .. }) => {}
                Err(error) => panic!("{error}"),
            }
        }
    }
    // After a record was read, it stays readable, even if its segment is removed.
    for read in held {
        assert_eq!(read[..], record(read.offset()));
    }
}
