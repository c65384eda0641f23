//! Measures how long it takes to open a log after it was closed, and after a crash. The log has one
//! segment or many segments.

use std::cell::LazyCell;
use std::path::{Path, PathBuf};

use criterion::{BatchSize, BenchmarkId, Criterion, SamplingMode};
use stonelog::Options;
use stonelog_benches::{home, options, payload};

const SIZE: usize = 1 << 10;
const SEGMENT_BYTES: u64 = 64 << 10;

pub(crate) fn bench(criterion: &mut Criterion) {
    let mut group = criterion.benchmark_group("open");
    group.sampling_mode(SamplingMode::Flat);
    for segments in [1, 16, 64] {
        let place = LazyCell::new(|| {
            let home = home();
            (fill_segments(home.path(), segments), home)
        });
        group.bench_function(BenchmarkId::new("clean", segments), |bencher| {
            let (count, home) = &*place;
            // The measured time does not include closing the log.
            bencher.iter_batched(
                || (),
                |()| {
                    let log = small_segments().open(home.path()).unwrap();
                    assert_eq!(log.offsets().end, *count);
                    assert_eq!(log.segments().len(), segments);
                    log
                },
                BatchSize::PerIteration,
            );
        });
    }

    // Measure a log of one megabyte that was not closed. A killed process leaves such a log.
    let count = 1024;
    let place = LazyCell::new(|| {
        let home = home();
        (unclean(home.path(), count), home)
    });
    let mut number = 0;
    group.bench_function("unclean/1_mib", |bencher| {
        let (image, home) = &*place;
        bencher.iter_batched(
            || {
                number += 1;
                let fresh = home.path().join(format!("copy-{number}"));
                copy(image, &fresh);
                Removed(fresh)
            },
            |fresh| {
                let log = options().open(&fresh.0).unwrap();
                assert_eq!(log.offsets().end, count);
                (log, fresh)
            },
            BatchSize::PerIteration,
        );
    });
    group.finish();
}

fn small_segments() -> Options {
    options().segment_bytes(SEGMENT_BYTES)
}

/// Fills a new log until the last of `segments` segments is half full. Returns the number of records.
fn fill_segments(directory: &Path, segments: usize) -> u64 {
    let log = small_segments().open(directory).unwrap();
    while log.segments().len() < segments {
        log.append(payload(SIZE)).unwrap();
    }
    for _ in 0..SEGMENT_BYTES / SIZE as u64 / 2 {
        log.append(payload(SIZE)).unwrap();
    }
    let count = log.offsets().end;
    log.close().unwrap();
    count
}

/// Writes `count` records to a log, and copies the log's files while the log is open. Returns the
/// path of the copy.
fn unclean(home: &Path, count: u64) -> PathBuf {
    let directory = home.join("open");
    let log = options().open(&directory).unwrap();
    for _ in 0..count {
        log.append(payload(SIZE)).unwrap();
    }
    log.sync().unwrap();
    let image = home.join("image");
    copy(&directory, &image);
    image
}

fn copy(from: &Path, to: &Path) {
    std::fs::create_dir(to).unwrap();
    for entry in std::fs::read_dir(from).unwrap() {
        let entry = entry.unwrap();
        if entry.file_type().unwrap().is_file() {
            std::fs::copy(entry.path(), to.join(entry.file_name())).unwrap();
        }
    }
}

/// A directory that is removed on drop.
struct Removed(PathBuf);

impl Drop for Removed {
    fn drop(&mut self) {
        let _ = std::fs::remove_dir_all(&self.0);
    }
}
