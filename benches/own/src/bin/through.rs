//! Measures appends that are written through, beside the log's buffer and two bounds: a plain `write`
//! and a plain copy into a map, for each record. The bounds read the clock, but have no checksum or lock.
//!
//! `cargo run --release -p stonelog-benches --bin through [WORD...]` runs the rows that have all words.
//! Each run writes 48 MiB. The rows take turns, and each shows its median run. The counts are for 1,000
//! appends, in the threads that append, and only Linux has them.

use std::hint::black_box;
use std::path::Path;
use std::time::{Duration, Instant, SystemTime};

use stonelog::bench::PlainMap;
use stonelog::disk::{Disk, OpenMode, OsDisk};
use stonelog::{Durability, Options, ReadMode};
use stonelog_benches::{home, options, payload};

const BYTES: usize = 48 << 20;
const ROUNDS: usize = 5;
/// A header and a timestamp.
const FRAME_BYTES: usize = 24;

/// Returns `None` if the filesystem cannot run the row.
type Row = fn(&Path, usize) -> Option<Run>;

const ROWS: [(&str, Row); 9] = [
    ("buffer", |place, size| log(place, size, 1, options())),
    ("through", |place, size| log(place, size, 1, through())),
    ("through, sync each 100 ms", |place, size| {
        log(place, size, 1, through().durability(Durability::Interval(Duration::from_millis(100))))
    }),
    ("through, 4 threads", |place, size| log(place, size, 4, through())),
    ("buffer, 4 threads", |place, size| log(place, size, 4, options())),
    ("through, no map", |place, size| log(place, size, 1, unmapped())),
    ("through, no map, 4 threads", |place, size| log(place, size, 4, unmapped())),
    ("plain write", plain_write),
    ("plain map", plain_map),
];

fn through() -> Options {
    options().write_through(true).read_mode(ReadMode::Mapped)
}

fn unmapped() -> Options {
    through().read_mode(ReadMode::Buffered)
}

/// The calls of `write`, the page faults, the thread switches and the allocations.
type Counts = [u64; 4];

struct Run {
    time: Duration,
    counts: Counts,
}

fn kernel_counts() -> [u64; 3] {
    let read = |name| std::fs::read_to_string(format!("/proc/thread-self/{name}")).unwrap_or_default();
    let sum = |text: &str, key: &str| -> u64 {
        text.lines().filter_map(|line| line.split_once(key)?.1.trim().parse::<u64>().ok()).sum()
    };
    let stat = read("stat");
    let field = |index| stat.rsplit(") ").next()?.split(' ').nth(index)?.parse::<u64>().ok();
    let faults = field(7).unwrap_or(0) + field(9).unwrap_or(0);
    [sum(&read("io"), "syscw:"), faults, sum(&read("status"), "ctxt_switches:")]
}

fn counted(work: impl FnOnce()) -> Run {
    let before = kernel_counts();
    let start = Instant::now();
    let allocations = allocation_counter::measure(work).count_total;
    let time = start.elapsed();
    let after = kernel_counts();
    Run { time, counts: [after[0] - before[0], after[1] - before[1], after[2] - before[2], allocations] }
}

fn log(place: &Path, size: usize, threads: usize, options: Options) -> Option<Run> {
    let log = options.open(place).unwrap();
    let record = payload(size);
    let append = || (0..BYTES / size / threads).for_each(|_| _ = log.append(black_box(&record)).unwrap());
    let start = Instant::now();
    let runs: Vec<Run> = std::thread::scope(|scope| {
        let threads: Vec<_> = (0..threads).map(|_| scope.spawn(|| counted(append))).collect();
        threads.into_iter().map(|thread| thread.join().unwrap()).collect()
    });
    let time = start.elapsed();
    assert_eq!(log.offsets().end, (BYTES / size) as u64);
    log.close().unwrap();
    Some(Run { time, counts: std::array::from_fn(|kind| runs.iter().map(|run| run.counts[kind]).sum()) })
}

fn plain(size: usize, mut write: impl FnMut(&[u8], u64)) -> Run {
    let frame = payload(size + FRAME_BYTES);
    counted(|| {
        for number in 0..BYTES / size {
            black_box(SystemTime::now());
            write(&frame, (number * frame.len()) as u64);
        }
    })
}

fn plain_write(place: &Path, size: usize) -> Option<Run> {
    let file = OsDisk.open(place, OpenMode::CreateNew).unwrap();
    file.reserve(2 * BYTES as u64).unwrap();
    Some(plain(size, |frame, position| assert_eq!(file.write_at(frame, position).unwrap(), frame.len())))
}

fn plain_map(place: &Path, size: usize) -> Option<Run> {
    let file = OsDisk.open(place, OpenMode::CreateNew).unwrap();
    file.reserve(2 * BYTES as u64).unwrap();
    let mut map = PlainMap::of(&*file, 2 * BYTES as u64)?;
    Some(plain(size, |frame, position| map.copy(frame, position).unwrap()))
}

fn main() {
    let words: Vec<String> = std::env::args().skip(1).collect();
    println!(
        "{:<36} {:>9} {:>13} {:>8} {:>8} {:>8} {:>8}",
        "", "1000/s", "range", "writes", "faults", "switches", "allocs"
    );
    for size in [128, 1 << 10, 16 << 10] {
        let rows = ROWS.map(|(name, row)| (format!("{size} B, {name}"), row, Vec::new()));
        let mut rows = Vec::from(rows);
        rows.retain(|(name, ..)| words.iter().all(|word| name.contains(word)));
        for _ in 0..ROUNDS {
            rows.iter_mut().for_each(|(_, row, runs)| runs.extend(row(&home().path().join("log"), size)));
        }
        for (name, _, mut runs) in rows.into_iter().filter(|(.., runs)| !runs.is_empty()) {
            runs.sort_by_key(|run| run.time);
            let thousands = (BYTES / size) as f64 / 1000.0;
            let rate = |run: usize| thousands / runs[run].time.as_secs_f64();
            let range = format!("{:.0}-{:.0}", rate(ROUNDS - 1), rate(0));
            let counts = runs[ROUNDS / 2].counts.map(|count| format!("{:>8.2}", count as f64 / thousands));
            println!("{name:<36} {:>9.0} {range:>13} {}", rate(ROUNDS / 2), counts.join(" "));
        }
    }
}
