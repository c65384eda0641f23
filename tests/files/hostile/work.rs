//! Tests promise G9 for the amount of work. A scan reads and hashes each byte only a few times,
//! even if an attacker wrote the bytes.
//!
//! These tests fail if:
//!
//! - the scan hashes a payload many times;
//! - the scan repeats a search from the beginning.

use std::cell::Cell;
use std::io;

use stonelog::internals::scan::{MOST_RUNS, Outcome, Source, scan};

use testkit::craft;

/// A source of bytes that counts how many bytes a scan reads.
struct Counting<'a> {
    bytes: &'a [u8],
    read: Cell<u64>,
    calls: Cell<u64>,
}

impl Source for Counting<'_> {
    fn length(&self) -> u64 {
        self.bytes.len() as u64
    }

    fn read(&self, position: u64, buffer: &mut [u8]) -> io::Result<()> {
        self.read.set(self.read.get() + buffer.len() as u64);
        self.calls.set(self.calls.get() + 1);
        self.bytes.read(position, buffer)
    }
}

struct Work {
    outcome: Outcome,
    read: u64,
    calls: u64,
    frames: u64,
}

fn work(bytes: &[u8]) -> Work {
    let source = Counting { bytes, read: Cell::new(0), calls: Cell::new(0) };
    let mut frames = 0;
    let outcome = scan(&source, &craft::extent(bytes), |_| frames += 1);
    Work { outcome, read: source.read.get(), calls: source.calls.get(), frames }
}

/// For each byte of a store, a scan may read and hash at most this many bytes. docs/internals/RECOVERY.md
/// contains these limits.
const MOST_READ: u64 = 8;
const MOST_HASHED: u64 = 8;

#[test]
fn scan_work_is_linear_in_the_size_of_a_crafted_store() {
    for size in [64 << 10, 1 << 20, 3 << 20].into_iter().take(testkit::size(2, 3)) {
        let mut over = Vec::new();
        for (name, bytes) in craft::all(size) {
            let Work { outcome, read, calls, frames } = work(&bytes);
            let size = size as u64;
            let hashed = outcome.hashed_bytes;
            println!(
                "{name}, {size}: read {:.1}, hashed {:.1}, {calls} calls, {frames} frames, {} runs",
                read as f64 / size as f64,
                hashed as f64 / size as f64,
                outcome.runs.len()
            );
            // The number of read calls is limited too. The scan may make one call for each frame.
            // If a header claims a very long frame, the scan may make one more call.
            if read > MOST_READ * size || hashed > MOST_HASHED * size || calls > 64 + size / 8 {
                over.push(format!("{name} ({size}): read {read}, hashed {hashed}, {calls} calls"));
            }
        }
        // Test small files first. If the work grows quadratically, the test already fails for a
        // small file.
        assert!(over.is_empty(), "{over:#?}");
    }
}

#[test]
fn the_search_finds_every_frame_between_forged_headers() {
    let bytes = &craft::all(1 << 20)[6].1;
    let Work { outcome, frames, .. } = work(bytes);
    assert_eq!(frames, (bytes.len() as u64 - craft::START) / 32 - 1);
    assert_eq!(outcome.runs.len() as u64, frames);
}

#[test]
fn runs_over_the_limit_are_dropped_but_still_prove_durability() {
    let bytes = &craft::all(MOST_RUNS * 24 + (64 << 10)).pop().unwrap().1;
    let Work { outcome, frames, .. } = work(bytes);
    assert!(frames > MOST_RUNS as u64);
    assert_eq!(outcome.runs.len(), MOST_RUNS);
    // Each frame says that all earlier records were durable.
    assert_eq!(outcome.watermark.map(|mark| mark.relative), Some(frames as i64 - 1));
}
