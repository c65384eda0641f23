//! Compares the speed of `log-repair check` with the speed of reading the same files without
//! checking them. All files are in the page cache.
//!
//! ```text
//! cargo bench -p log-repair --bench check              # 1 GiB for each size of record
//! cargo bench -p log-repair --bench check -- 4096      # 4 GiB
//! cargo bench -p log-repair --bench check -- 1024 200  # 1 GiB of records of about 200 bytes
//! STONELOG_BENCH_DIR=/mnt/disk cargo bench ...         # in another directory
//! ```
//!
//! The plain read uses one thread and reads 1 MiB at a time, like `cat`. The check and the plain
//! read run in turns, for several rounds. The result uses the fastest check and the fastest plain
//! read. Only the ratio of these two speeds is meaningful. The machine needs enough memory to cache
//! the whole log.
//!
//! For each record size, the bench writes two logs. In the first log, all records have this size.
//! In the second log, the records have between 50 % and 150 % of this size. Checking the second log
//! takes more work, because its index has an entry for each record.

use std::ffi::OsString;
use std::fs::File;
use std::hint::black_box;
use std::io::Read;
use std::path::{Path, PathBuf};
use std::time::Instant;

use stonelog::{Durability, Options};

const MIB: u64 = 1 << 20;

fn main() {
    // `cargo test --benches` runs this program without the argument `--bench`. In this case, the
    // log is small.
    let bench = std::env::args().any(|argument| argument == "--bench");
    let asked: Vec<u64> = std::env::args().filter_map(|argument| argument.parse().ok()).collect();
    let total = asked.first().copied().unwrap_or(if bench { 1024 } else { 8 }) * MIB;
    let sizes = match asked.get(1..) {
        Some(sizes) if !sizes.is_empty() => sizes,
        _ => &[128, 1024, 16 << 10],
    };
    let rounds = if bench { 5 } else { 1 };
    let home = std::env::var_os("STONELOG_BENCH_DIR")
        .map_or_else(|| tempfile::tempdir().unwrap(), |base| tempfile::tempdir_in(base).unwrap());
    let threads = std::thread::available_parallelism().map_or(1, usize::from);
    println!("{} MiB in each log, {threads} threads at hand, the best of {rounds} rounds", total / MIB);
    for (size, mixed) in sizes.iter().flat_map(|size| [(*size as usize, false), (*size as usize, true)]) {
        let log = filled(home.path(), size, mixed, total);
        let (mut plain, mut check) = (0f64, 0f64);
        let bytes = read_plainly(&log);
        for _ in 0..rounds {
            plain = plain.max(rate(bytes, || read_plainly(&log)));
            check = check.max(rate(bytes, || run_check(&log)));
        }
        println!(
            "records of {size:>5} B{}: plain read {:>6.2} GB/s, check {:>6.2} GB/s, {:>5.2} of it",
            if mixed { ", mixed" } else { "       " },
            plain / 1e9,
            check / 1e9,
            check / plain
        );
        let empty = filled(&home.path().join("empty"), size, mixed, 0);
        let search = (0..rounds).map(|_| rate(bytes, || run_search(&empty, &log))).fold(0.0, f64::max);
        println!("  check --search {:>6.2} GB/s, {:>5.2} of check", search / 1e9, search / check);
        std::fs::remove_dir_all(&log).unwrap();
    }
}

fn rate<T>(bytes: u64, work: impl FnOnce() -> T) -> f64 {
    let start = Instant::now();
    black_box(work());
    bytes as f64 / start.elapsed().as_secs_f64()
}

/// Writes a log of about `total` bytes and closes it.
fn filled(home: &Path, size: usize, mixed: bool, total: u64) -> PathBuf {
    let directory = home.join(format!("records-of-{size}"));
    let log = Options::new().durability(Durability::Manual).open(&directory).unwrap();
    let bytes: Vec<u8> = (0..2 * size).map(|at| (at * 31 % 251) as u8).collect();
    let mut written = 0;
    let mut length = size;
    while written < total {
        if mixed {
            length = size / 2 + (length + 7919) % (size + 1);
        }
        log.append(&bytes[..length]).unwrap();
        written += length as u64 + 16;
    }
    log.close().unwrap();
    directory
}

/// Reads every file. Returns the number of bytes.
fn read_plainly(directory: &Path) -> u64 {
    let mut names: Vec<_> =
        std::fs::read_dir(directory).unwrap().map(|entry| entry.unwrap().path()).collect();
    names.sort();
    let mut buffer = vec![0; MIB as usize];
    let mut total = 0;
    for name in names {
        let mut file = File::open(name).unwrap();
        loop {
            match file.read(&mut buffer).unwrap() {
                0 => break,
                count => total += black_box(&buffer[..count]).len() as u64,
            }
        }
    }
    total
}

fn run_check(directory: &Path) {
    let arguments = ["log-repair", "check"].map(OsString::from);
    let arguments = arguments.into_iter().chain([directory.as_os_str().to_owned()]);
    let streams = log_repair::Streams::to(std::io::sink(), std::io::stderr());
    assert_eq!(log_repair::run(arguments, streams), 0, "the log is whole");
}

/// Searches all files in `place` for records of `log`.
fn run_search(log: &Path, place: &Path) {
    let arguments: [OsString; 6] =
        ["log-repair".into(), "check".into(), "-q".into(), log.into(), "--search".into(), place.into()];
    assert_eq!(log_repair::run(arguments, log_repair::Streams::to(std::io::sink(), std::io::sink())), 0);
}
