//! Runs the hot paths of Stonelog, to measure them with callgrind. `benches/counts` runs this
//! program and computes the instructions per record.
//!
//! Each path is a separate function that is never inlined. Callgrind counts only inside functions
//! whose names begin with `measured_`. So the result does not include the preparation. For each
//! path, the program prints a line with its name and its number of records.
//!
//! Callgrind counts only the instructions of the calling thread, and no background work such as
//! syncs. Each path writes only a little data, so the log never syncs by itself. On one machine,
//! runs give almost the same numbers. Small appends can differ by 1.5 %.

use std::hint::black_box;
use std::path::Path;
use std::sync::Arc;

use stonelog::disk::{Disk, OsDisk};
use stonelog::internals::wrap::DiskHooks;
use stonelog::{Log, Options, ReadMode, bench};
use stonelog_benches::{Frames, Random, encode, fill, home, options, payload};

fn main() {
    let home = home();
    let home = home.path();

    let mut buffer = Vec::with_capacity(64 << 20);
    for (name, path, size, count) in [
        ("encode_128_bytes", measured_encode_128_bytes as fn(&mut Vec<u8>, &[u8], u32), 128, 20_000),
        ("encode_16_kib", measured_encode_16_kib, 16 << 10, 500),
    ] {
        path(&mut buffer, &payload(size), count);
        handled(name, count.into());
    }

    let small = Frames::of_size(128, 50_000);
    let large = Frames::of_size(1024, 10_000);
    measured_verify_128_bytes(&small);
    handled("verify_128_bytes", small.count().into());
    measured_scan_128_bytes(&small);
    handled("scan_128_bytes", small.count().into());
    measured_scan_1_kib(&large);
    handled("scan_1_kib", large.count().into());

    let mixed = Frames::of_sizes(20_000, |ordinal| 64 + (ordinal as usize * 7919) % 200);
    let positions = mixed.positions_in_store();
    let memory = bench::MemoryIndex::of(&positions).unwrap();
    let sealed = bench::SealedIndex::of(&positions, mixed.store_length()).unwrap();
    measured_lookup_in_memory(&memory, mixed.count());
    handled("lookup_in_memory", mixed.count().into());
    measured_lookup_sealed(&sealed, mixed.count());
    handled("lookup_sealed", mixed.count().into());

    appends(home);
    reads(home);
}

/// Reads the clock, but shows no time passing. A pause under valgrind would otherwise close the log's map.
#[derive(Debug)]
struct StoppedClock;

impl DiskHooks for StoppedClock {
    fn inner(&self) -> &dyn Disk {
        &OsDisk
    }

    fn now_nanos(&self) -> u64 {
        black_box(OsDisk.now_nanos());
        1_800_000_000_000_000_000
    }
}

/// Prints how many records a measured function has processed.
fn handled(path: &str, records: u64) {
    println!("{path} {records}");
}

#[inline(never)]
fn measured_encode_128_bytes(buffer: &mut Vec<u8>, payload: &[u8], count: u32) {
    encode(buffer, payload, count);
}

#[inline(never)]
fn measured_encode_16_kib(buffer: &mut Vec<u8>, payload: &[u8], count: u32) {
    encode(buffer, payload, count);
}

#[inline(never)]
fn measured_verify_128_bytes(frames: &Frames) {
    assert_eq!(frames.verify(), frames.count());
}

#[inline(never)]
fn measured_scan_128_bytes(frames: &Frames) {
    assert_eq!(frames.scan(), frames.count());
}

#[inline(never)]
fn measured_scan_1_kib(frames: &Frames) {
    assert_eq!(frames.scan(), frames.count());
}

#[inline(never)]
fn measured_lookup_in_memory(index: &bench::MemoryIndex, count: u32) {
    for ordinal in 0..count {
        assert!(black_box(index.get(black_box(ordinal))).is_some());
    }
}

#[inline(never)]
fn measured_lookup_sealed(index: &bench::SealedIndex, count: u32) {
    for ordinal in 0..count {
        assert!(black_box(index.get(black_box(ordinal))).is_some());
    }
}

fn appends(home: &Path) {
    const COUNT: u64 = 10_000;
    let (small, large) = (payload(128), payload(16 << 10));
    let batch = vec![&small[..]; 1000];
    on_log_of(home, "append_128_bytes", &small, COUNT, |log| measured_append_128_bytes(log, &small, COUNT));
    on_log_of(home, "append_batch_of_1000", &small, COUNT, |log| {
        measured_append_batch_of_1000(log, &batch, COUNT / 1000);
    });
    on_log_of(home, "submit_128_bytes", &small, COUNT, |log| measured_submit_128_bytes(log, &small, COUNT));
    on_log_of(home, "append_16_kib", &large, 100, |log| measured_append_16_kib(log, &large, 100));
    let through = options().write_through(true).disk(Arc::new(StoppedClock));
    for (path, mode, measured) in [
        ("through_map_128_bytes", ReadMode::Mapped, measured_through_map_128_bytes as fn(&Log, &[u8], u64)),
        ("through_write_128_bytes", ReadMode::Buffered, measured_through_write_128_bytes),
    ] {
        let log = log_in_fifth_segment(through.clone().read_mode(mode), &home.join(path), &small);
        // The log must be busy already.
        log.append_batch(&batch).unwrap();
        measured(&log, &small, COUNT);
        handled(path, COUNT);
        assert_eq!(log.segments().len(), 5);
    }
}

/// Measures a function that appends `count` records to a log. All records of this log have the same
/// size, so the index needs no entry for each record.
fn on_log_of(home: &Path, path: &str, payload: &[u8], count: u64, measured: impl Fn(&Log)) {
    let log = log_in_fifth_segment(options(), &home.join(path), payload);
    let before = log.offsets().end;
    measured(&log);
    handled(path, count);
    assert_eq!(log.offsets().end, before + count);
    assert_eq!(log.segments().len(), 5);
    log.close().unwrap();
}

fn log_in_fifth_segment(options: Options, directory: &Path, payload: &[u8]) -> Log {
    const SEGMENT_BYTES: u64 = 4 << 20;
    let log = options.segment_bytes(SEGMENT_BYTES).open(directory).unwrap();
    // For the first segments, the log reserves space in the background. The timing of this work
    // differs in each run, and would change the result. For later segments, the log reserves all
    // space at once. So first fill some segments, and then measure in a new segment that has room
    // for all records.
    let some = vec![payload; (256 << 10) / payload.len()];
    while log.segments().len() < 5 {
        log.append_batch(&some).unwrap();
    }
    log.sync().unwrap();
    log
}

#[inline(never)]
fn measured_append_128_bytes(log: &Log, payload: &[u8], count: u64) {
    for _ in 0..count {
        log.append(black_box(payload)).unwrap();
    }
}

#[inline(never)]
fn measured_through_map_128_bytes(log: &Log, payload: &[u8], count: u64) {
    for _ in 0..count {
        black_box(log.append(black_box(payload)).unwrap());
    }
}

/// It differs a little from the two above, because the compiler merges equal functions.
#[inline(never)]
fn measured_through_write_128_bytes(log: &Log, payload: &[u8], count: u64) {
    for _ in 0..count {
        assert!(log.append(black_box(payload)).is_ok());
    }
}

#[inline(never)]
fn measured_append_batch_of_1000(log: &Log, batch: &[&[u8]], count: u64) {
    for _ in 0..count {
        log.append_batch(black_box(batch)).unwrap();
    }
}

#[inline(never)]
fn measured_submit_128_bytes(log: &Log, payload: &[u8], count: u64) {
    for _ in 0..count {
        drop(log.submit(black_box(payload)).wait().unwrap());
    }
}

#[inline(never)]
fn measured_append_16_kib(log: &Log, payload: &[u8], count: u64) {
    for _ in 0..count {
        log.append(black_box(payload)).unwrap();
    }
}

fn reads(home: &Path) {
    const COUNT: u64 = 10_000;
    fill(&home.join("reads"), options(), 1024, COUNT);
    let log = options().open(home.join("reads")).unwrap();
    // The first read also maps the store into memory. So read one record before the measurement.
    log.read(0).unwrap();
    measured_read_1_kib(&log, COUNT);
    handled("read_1_kib", COUNT);
    measured_reader_1_kib(&log, COUNT);
    handled("reader_1_kib", COUNT);
}

#[inline(never)]
fn measured_read_1_kib(log: &Log, count: u64) {
    let mut random = Random::default();
    for _ in 0..count {
        let offset = random.below(count);
        assert_eq!(log.read(offset).unwrap()[..8], offset.to_le_bytes());
    }
}

#[inline(never)]
fn measured_reader_1_kib(log: &Log, count: u64) {
    let mut reader = log.reader(0);
    while let Some(record) = reader.next().unwrap() {
        black_box(record.bytes());
    }
    assert_eq!(reader.offset(), count);
}
