//! Compares the engine with the limits of the machine: `cargo bench -p stonelog-benches --bench
//! limits`.
//!
//! For each workload, the bench also measures a simple operation of the operating system. This
//! operation shows the limit of the machine.
//!
//! The workload and the simple operation run several times, in turns. For both the workload and the
//! simple operation, only the fastest run counts. Other programs can slow down the machine, so only
//! the ratio of the two speeds is meaningful. After each workload, the bench reads the log and
//! checks it.

use std::fs::File;
use std::hint::black_box;
use std::io::Write;
use std::path::Path;
use std::sync::Arc;
use std::time::Instant;

use stonelog::{Durability, Log, Options};

const MIB: u64 = 1 << 20;

fn main() {
    // Without `--bench` (as in `cargo test --benches`), use small sizes, and only check that the
    // program works.
    let rounds = if std::env::args().any(|arg| arg == "--bench") { 5 } else { 1 };
    let scale = if rounds == 1 { 16 } else { 1 };
    let directory = std::env::var_os("STONELOG_BENCH_DIR")
        .map_or_else(|| tempfile::tempdir().unwrap(), |base| tempfile::tempdir_in(base).unwrap());
    for section in [unsynced_appends, reads, durable_appends, changes] {
        section(directory.path(), rounds, scale);
    }
}

fn unsynced_appends(at: &Path, rounds: u32, scale: u64) {
    // The log can keep this much data unsynced. With more data, the appends would wait for the
    // disk.
    let total = 48 * MIB / scale;
    let mut write = Best::default();
    let mut small = Best::default();
    let mut batches = Best::default();
    let mut large = Best::default();
    for _ in 0..rounds {
        write.keep(bare_write(at, total));
        small.keep(appends(at, total, 128, 1));
        write.keep(bare_write(at, total));
        batches.keep(appends(at, total, 128, 1000));
        write.keep(bare_write(at, total));
        large.keep(appends(at, total, 16 << 10, 1));
    }
    let bare = write.rate;
    println!("bare write(2) of 1 MiB buffers        {:>8.2} GB/s", bare / 1e9);
    row("append 128 B, one call each", small.rate / 1e6, "M/s", small.rate * 128.0 / bare);
    row("append 128 B, batches of 1,000", batches.rate / 1e6, "M/s", batches.rate * 128.0 / bare);
    row("append 16 KiB, one call each", large.rate * 16384.0 / 1e9, "GB/s", large.rate * 16384.0 / bare);

    // The log cannot keep one gigabyte unsynced, so these appends must wait for the disk.
    let long = 1024 * MIB / scale;
    let (mut synced, mut sustained) = (Best::default(), Best::default());
    for _ in 0..rounds.min(3) {
        synced.keep(bare_synced_write(at, long));
        sustained.keep(appends(at, long, 16 << 10, 1) * 16384.0);
    }
    println!("write(2) with fdatasync every 16 MiB  {:>8.2} GB/s", synced.rate / 1e9);
    row("append 16 KiB, 1 GiB in a row", sustained.rate / 1e9, "GB/s", sustained.rate / synced.rate);
}

fn reads(at: &Path, rounds: u32, scale: u64) {
    let log = filled(at, 1024, 256 * MIB / scale);
    let (mut crc, mut scan, mut random) = (Best::default(), Best::default(), Best::default());
    for _ in 0..rounds {
        crc.keep(bare_crc(256 * MIB / scale));
        scan.keep(scan_all(&log) * 1024.0);
        random.keep(random_reads(&log, 2_000_000 / scale));
    }
    println!("crc32fast over 1 KiB pieces           {:>8.2} GB/s", crc.rate / 1e9);
    row("scan of 1 KiB records, verified", scan.rate / 1e9, "GB/s", scan.rate / crc.rate);
    println!("random verified read of 1 KiB         {:>8.2} M/s", random.rate / 1e6);
}

fn durable_appends(at: &Path, rounds: u32, scale: u64) {
    let (mut floor, mut alone) = (Best::default(), Best::default());
    for _ in 0..rounds {
        floor.keep(bare_fdatasync(at, 2000 / scale));
        alone.keep(durable(at, 1, 2000 / scale).0);
    }
    println!("write + fdatasync of 4 KiB, written before {:>6.0} us", 1e6 / floor.rate);
    row("durable append of 1 KiB, 1 thread", 1e6 / alone.rate, "us", floor.rate / alone.rate);
    let mut best = (0.0, 0.0);
    for _ in 0..rounds {
        let found = durable(at, 64, 64_000 / scale);
        if found.0 > best.0 {
            best = found;
        }
    }
    println!(
        "durable append of 1 KiB, 64 threads   {:>8.1} k/s, {:.1} records for each fsync",
        best.0 / 1e3,
        best.1
    );
}

fn changes(at: &Path, rounds: u32, scale: u64) {
    let (mut lone, mut together, mut conflicts) = (Best::default(), Best::default(), Best::default());
    for _ in 0..rounds {
        lone.keep(values(at, 1, 1000 / scale));
        together.keep(values(at, 32, 32_000 / scale));
        conflicts.keep(truncations(at, 500 / scale));
    }
    println!("named value of 32 B, 1 thread         {:>8.0} /s", lone.rate);
    println!(
        "named value of 32 B, 32 threads       {:>8.0} /s, {:.1} times one",
        together.rate,
        together.rate / lone.rate
    );
    println!("truncate_back by 2 of 5 new records   {:>8.0} us", 1e6 / conflicts.rate);
}

/// Several threads save named values at the same time. Each thread waits until its value is
/// durable. Returns the number of values per second.
fn values(directory: &Path, threads: u64, total: u64) -> f64 {
    let home = tempfile::tempdir_in(directory).unwrap();
    let log = Log::open(home.path()).unwrap();
    log.append("a record").unwrap();
    let start = Instant::now();
    std::thread::scope(|scope| {
        for thread in 0..threads {
            let log = &log;
            scope.spawn(move || {
                for number in 0..total / threads {
                    log.put_meta(&format!("of {thread}"), format!("{number:032}")).unwrap();
                }
            });
        }
    });
    let rate = total as f64 / start.elapsed().as_secs_f64();
    assert_eq!(log.meta_keys("of ").unwrap().len() as u64, threads);
    rate
}

/// Removes the last records and appends new records, as a Raft follower does after a conflict.
/// Returns the number of truncations per second. The time for the appends does not count.
fn truncations(directory: &Path, count: u64) -> f64 {
    let home = tempfile::tempdir_in(directory).unwrap();
    let log = Log::open(home.path()).unwrap();
    let mut truncating = std::time::Duration::ZERO;
    for _ in 0..count {
        log.append_batch([[7; 100]; 5]).unwrap();
        let start = Instant::now();
        log.truncate_back(log.offsets().end - 2).unwrap();
        truncating += start.elapsed();
    }
    assert_eq!(log.offsets().end, count * 3);
    count as f64 / truncating.as_secs_f64()
}

/// The fastest round.
#[derive(Default)]
struct Best {
    rate: f64,
}

impl Best {
    fn keep(&mut self, rate: f64) {
        self.rate = self.rate.max(rate);
    }
}

fn row(what: &str, number: f64, unit: &str, ratio: f64) {
    println!("{what:<37} {number:>8.2} {unit:<5} {ratio:>6.2} of the limit above");
}

fn bare_write(directory: &Path, total: u64) -> f64 {
    let path = directory.join("bare");
    let buffer = vec![0x5a; MIB as usize];
    let mut file = File::create(&path).unwrap();
    let start = Instant::now();
    for _ in 0..total / MIB {
        file.write_all(&buffer).unwrap();
    }
    let rate = total as f64 / start.elapsed().as_secs_f64();
    std::fs::remove_file(path).unwrap();
    rate
}

/// Measures the speed of the disk. Writes 1 MiB at a time, and calls fdatasync after every 16
/// writes.
fn bare_synced_write(directory: &Path, total: u64) -> f64 {
    let path = directory.join("bare");
    let buffer = vec![0x5a; MIB as usize];
    let mut file = File::create(&path).unwrap();
    let start = Instant::now();
    for step in 1..=total / MIB {
        file.write_all(&buffer).unwrap();
        if step % 16 == 0 {
            file.sync_data().unwrap();
        }
    }
    let rate = total as f64 / start.elapsed().as_secs_f64();
    std::fs::remove_file(path).unwrap();
    rate
}

fn options() -> Options {
    Options::new().durability(Durability::Manual)
}

/// Appends `total` bytes of payload without a sync. Returns the number of records per second.
fn appends(directory: &Path, total: u64, size: usize, batch: usize) -> f64 {
    let path = directory.join("log");
    let log = options().open(&path).unwrap();
    let payload = vec![0x5a; size];
    let count = total / size as u64;
    let start = Instant::now();
    if batch == 1 {
        for _ in 0..count {
            log.append(black_box(&payload)).unwrap();
        }
    } else {
        let records = vec![&payload[..]; batch];
        for _ in 0..count / batch as u64 {
            log.append_batch(black_box(&records)).unwrap();
        }
    }
    let rate = count as f64 / start.elapsed().as_secs_f64();
    log.sync().unwrap();
    let mut reader = log.reader(0);
    while let Some(record) = reader.next().unwrap() {
        assert_eq!(record.len(), size);
    }
    assert_eq!(reader.offset(), count / batch as u64 * batch as u64);
    drop((reader, log));
    std::fs::remove_dir_all(path).unwrap();
    rate
}

fn filled(directory: &Path, size: usize, total: u64) -> Log {
    let log = options().open(directory.join("filled")).unwrap();
    let mut payload = vec![0u8; size];
    for number in 0..total / size as u64 {
        payload[..8].copy_from_slice(&number.to_le_bytes());
        log.append(&payload).unwrap();
    }
    log.close().unwrap();
    options().open(directory.join("filled")).unwrap()
}

fn bare_crc(total: u64) -> f64 {
    let bytes = vec![0x5a; 64 << 20];
    let start = Instant::now();
    let mut done = 0;
    while done < total {
        for piece in bytes.chunks(1024) {
            black_box(crc32fast::hash(black_box(piece)));
        }
        done += bytes.len() as u64;
    }
    done as f64 / start.elapsed().as_secs_f64()
}

fn scan_all(log: &Log) -> f64 {
    let mut reader = log.reader(0);
    let mut count = 0u64;
    let start = Instant::now();
    while let Some(record) = reader.next().unwrap() {
        black_box(record.bytes());
        count += 1;
    }
    assert_eq!(count, log.offsets().end);
    count as f64 / start.elapsed().as_secs_f64()
}

fn random_reads(log: &Log, reads: u64) -> f64 {
    let count = log.offsets().end;
    let mut state = 0x9E37_79B9_7F4A_7C15u64;
    let start = Instant::now();
    for _ in 0..reads {
        state = state.wrapping_mul(6_364_136_223_846_793_005).wrapping_add(1_442_695_040_888_963_407);
        let offset = (state >> 33) % count;
        let record = log.read(offset).unwrap();
        assert_eq!(record[..8], offset.to_le_bytes());
    }
    reads as f64 / start.elapsed().as_secs_f64()
}

/// Measures the limit for durable appends: writes and syncs 4 KiB at a time, in blocks that already
/// contain data.
fn bare_fdatasync(directory: &Path, count: u64) -> f64 {
    use std::os::unix::fs::FileExt;
    let path = directory.join("floor");
    let file = File::create(&path).unwrap();
    let zeros = vec![0; MIB as usize];
    for step in 0..8 {
        file.write_all_at(&zeros, step * MIB).unwrap();
    }
    file.sync_all().unwrap();
    let block = vec![0x5a; 4096];
    let start = Instant::now();
    for number in 0..count {
        file.write_all_at(&block, number % 2048 * 4096).unwrap();
        file.sync_data().unwrap();
    }
    let rate = count as f64 / start.elapsed().as_secs_f64();
    std::fs::remove_file(path).unwrap();
    rate
}

/// Appends durable records of 1 KiB from `threads` threads. Returns the number of records per
/// second, and the number of records per fsync.
fn durable(directory: &Path, threads: u64, count: u64) -> (f64, f64) {
    let path = directory.join("durable");
    let log = Arc::new(Options::new().open(&path).unwrap());
    let start = Instant::now();
    let workers: Vec<_> = (0..threads)
        .map(|_| {
            let log = log.clone();
            std::thread::spawn(move || {
                let payload = vec![0x5a; 1024];
                for _ in 0..count / threads {
                    log.append(&payload).unwrap();
                }
            })
        })
        .collect();
    for worker in workers {
        worker.join().unwrap();
    }
    let rate = count as f64 / start.elapsed().as_secs_f64();
    let stats = log.stats();
    assert_eq!(log.durable_end(), count / threads * threads);
    drop(log);
    std::fs::remove_dir_all(path).unwrap();
    (rate, stats.records as f64 / stats.fsyncs as f64)
}
