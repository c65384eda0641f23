//! Compares the ways to read a log: `cargo bench -p stonelog-benches --bench reading`.
//!
//! The bench runs several rounds, and each round tries every way to read. For each way to read,
//! only the fastest round counts.
//!
//! "Warm" rows show processor time, because other programs have little effect on processor time.
//! "Cold" rows show elapsed time. For these rows, the files are first removed from the page cache.
//! If other programs use the machine, only the ratios are meaningful.

use std::fs::File;
use std::hint::black_box;
use std::os::unix::fs::FileExt;
use std::path::Path;
use std::time::{Duration, Instant};

use stonelog::{Log, ReadMode, Record};
use stonelog_benches::{Random, fill, home, options};

fn main() {
    // Without `--bench` (as in `cargo test --benches`), use small sizes, and only check that the
    // program works.
    let measured = std::env::args().any(|arg| arg == "--bench");
    let (rounds, bytes) = if measured { (5, 80 << 20) } else { (1, 2 << 20) };
    for size in [128, 1024] {
        let home = home();
        let directory = home.path().join("log");
        let count = bytes / size as u64;
        fill(&directory, options().segment_bytes(16 << 20), size, count);
        println!("records of {size} B, thousands a second (and beside mapped)");
        compare(&directory, count, rounds);
        bare(&home.path().join("plain"), size, count, rounds);
    }
}

/// The least that a log without maps must do: `pread`, and a checksum of each record.
fn bare(path: &Path, size: usize, count: u64, rounds: u32) {
    let frame = size + 16;
    std::fs::write(path, vec![1; frame * count as usize]).unwrap();
    let file = File::open(path).unwrap();
    let hasher = crc32fast::Hasher::new();
    let read = |buffer: &mut [u8], record: u64| {
        file.read_exact_at(buffer, record * frame as u64).unwrap();
        for bytes in buffer.chunks(frame) {
            let mut hasher = hasher.clone();
            hasher.update(bytes);
            black_box(hasher.finalize());
        }
    };
    let best = |records: u64, work: &mut dyn FnMut()| {
        let once = |_| {
            let start = processor_time();
            work();
            processor_time() - start
        };
        records as f64 / (0..rounds).map(once).min().unwrap().as_secs_f64() / 1e3
    };
    let together = (256 << 10) / frame;
    let mut buffer = vec![0; together * frame];
    let chunks = count / together as u64;
    let mut scan = || (0..chunks).for_each(|chunk| read(&mut buffer, chunk * together as u64));
    let scanned = best(chunks * together as u64, &mut scan);
    let mut random = Random::default();
    let found = best(count, &mut || (0..count).for_each(|_| read(&mut buffer[..frame], random.below(count))));
    println!("bare pread and CRC: scan {scanned:.1}, random {found:.1}");
}

fn compare(directory: &Path, count: u64, rounds: u32) {
    type Open = fn(&Path) -> Log;
    let ways: [(&str, Open); 3] = [
        ("mapped", |path| options().read_mode(ReadMode::Mapped).open(path).unwrap()),
        ("default", |path| options().open(path).unwrap()),
        ("open_read_only", |path| options().open_read_only(path).unwrap()),
    ];
    type Measure = fn(&Log, u64) -> u64;
    let rows: [(&str, bool, Measure); 6] = [
        ("scan, warm", false, scan),
        ("records(), warm", false, records),
        ("backwards, warm", false, backwards),
        ("random, warm", false, |log, count| random(log, count, 200_000)),
        ("scan, cold", true, scan),
        ("random, cold", true, |log, count| random(log, count, 500)),
    ];
    for (name, cold, measure) in rows {
        let mut best = [0f64; 3];
        for _ in 0..rounds {
            for (best, (_, open)) in best.iter_mut().zip(ways) {
                if cold {
                    forget(directory);
                }
                let log = open(directory);
                if !cold {
                    measure(&log, count);
                }
                let (start, start_busy) = (Instant::now(), processor_time());
                let records = measure(&log, count) as f64;
                let took = if cold { start.elapsed() } else { processor_time() - start_busy };
                *best = best.max(records / took.as_secs_f64());
            }
        }
        let texts = ways
            .iter()
            .zip(best)
            .map(|((way, _), rate)| format!("{way} {:>9.1} ({:>5.2})", rate / 1e3, rate / best[0]));
        println!("{name:<16} {}", texts.collect::<Vec<_>>().join("   "));
    }
}

/// The processor time that this thread has used.
fn processor_time() -> Duration {
    let time = rustix::time::clock_gettime(rustix::time::ClockId::ThreadCPUTime);
    Duration::new(time.tv_sec as u64, time.tv_nsec as u32)
}

fn scan(log: &Log, count: u64) -> u64 {
    let mut reader = log.reader(0);
    let mut seen = 0;
    while let Some(record) = reader.next().unwrap() {
        black_box(record.bytes());
        seen += 1;
    }
    assert_eq!(seen, count);
    count
}

fn records(log: &Log, count: u64) -> u64 {
    visit(log.records(..), count)
}

fn backwards(log: &Log, count: u64) -> u64 {
    visit(log.records(..).rev(), count)
}

fn visit(records: impl Iterator<Item = stonelog::Result<Record>>, count: u64) -> u64 {
    let seen = records.inspect(|record| assert!(black_box(record).is_ok())).count();
    assert_eq!(seen as u64, count);
    count
}

fn random(log: &Log, count: u64, reads: u64) -> u64 {
    let mut random = Random::default();
    for _ in 0..reads {
        let offset = random.below(count);
        assert_eq!(log.read(offset).unwrap()[..8], offset.to_le_bytes());
    }
    reads
}

/// Removes the log's files from the page cache.
fn forget(directory: &Path) {
    for entry in std::fs::read_dir(directory).unwrap() {
        let file = File::open(entry.unwrap().path()).unwrap();
        file.sync_all().unwrap();
        rustix::fs::fadvise(&file, 0, None, rustix::fs::Advice::DontNeed).unwrap();
    }
}
