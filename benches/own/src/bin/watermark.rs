//! Measures what the file `WATERMARK` costs. A log goes without it if another file has that name, so one
//! program can compare both.
//!
//! ```text
//! watermark speed DIRECTORY
//! watermark device DIRECTORY STAT_FILE with|without SECONDS APPENDS
//! ```
//!
//! `device` appends 128 B every SECONDS, and counts the written sectors in STAT_FILE, such as
//! `/sys/block/loop0/stat`. Nothing else may use that device.

use std::fs;
use std::path::Path;
use std::process::Command;
use std::time::{Duration, Instant};

use stonelog::{Journal, Log, Options};

const RECORD: [u8; 128] = [7; 128];
const ROUNDS: usize = 41;
/// The default of Linux.
const WRITE_BACK_SECONDS: u64 = 30;

fn main() {
    let arguments: Vec<String> = std::env::args().skip(1).collect();
    match arguments.iter().map(String::as_str).collect::<Vec<_>>()[..] {
        ["speed", directory] => speed(Path::new(directory)),
        ["device", directory, stat, variant @ ("with" | "without"), seconds, appends] => {
            let log = open(Options::new(), &Path::new(directory).join("log"), variant == "with");
            let bytes =
                written(&log, directory, Path::new(stat), seconds.parse().unwrap(), appends.parse().unwrap());
            println!("{variant}: {bytes} bytes for an append");
        }
        _ => panic!("see the top of {}", file!()),
    }
}

fn open(options: Options, directory: &Path, has_watermark: bool) -> Log {
    fs::create_dir_all(directory).unwrap();
    if !has_watermark {
        fs::write(directory.join("WATERMARK"), "another program's").unwrap();
    }
    let log = options.open(directory).unwrap();
    // From here on, the log writes zeros ahead, and no longer grows its store in small steps.
    log.append_batch([RECORD; 300]).unwrap();
    log.append(RECORD).unwrap();
    log
}

fn speed(directory: &Path) {
    println!("logs  threads  journal  rate with the file, divided by the rate without");
    for (logs, threads, has_journal) in [(1, 1, false), (100, 50, false), (100, 50, true), (1000, 50, true)] {
        let home = tempfile::tempdir_in(directory).unwrap();
        let [with, without] = [true, false].map(|has_watermark| {
            let place = home.path().join(has_watermark.to_string());
            let mut options = Options::new().save_space(logs > 1);
            if has_journal {
                options = options.journal(&Journal::open(place.join("journal")).unwrap());
            }
            let open = |number: usize| open(options.clone(), &place.join(number.to_string()), has_watermark);
            (0..logs).map(open).collect::<Vec<_>>()
        });
        let mut ratios: Vec<f64> = (0..ROUNDS).map(|round| ratio(round, &with, &without, threads)).collect();
        ratios.sort_by(f64::total_cmp);
        println!("{logs:>4}  {threads:>7}  {has_journal:>7}  {:.3}", ratios[ROUNDS / 2]);
    }
}

/// The two take turns in going first.
fn ratio(round: usize, with: &[Log], without: &[Log], threads: usize) -> f64 {
    if round.is_multiple_of(2) {
        let first = time(with, threads);
        time(without, threads).div_duration_f64(first)
    } else {
        let first = time(without, threads);
        first.div_duration_f64(time(with, threads))
    }
}

fn time(logs: &[Log], threads: usize) -> Duration {
    let appends = (2000 / threads).min(400);
    let started = Instant::now();
    std::thread::scope(|scope| {
        for own in logs.chunks(logs.len() / threads) {
            scope.spawn(move || {
                own.iter().cycle().take(appends).for_each(|log| _ = log.append(RECORD).unwrap())
            });
        }
    });
    started.elapsed()
}

/// Returns the bytes that the device has written for each append.
fn written(log: &Log, directory: &str, stat: &Path, seconds: u64, appends: u64) -> u64 {
    let write_back = || assert!(Command::new("sync").arg("-f").arg(directory).status().unwrap().success());
    let sectors =
        || fs::read_to_string(stat).unwrap().split_whitespace().nth(6).unwrap().parse::<u64>().unwrap();
    write_back();
    let before = sectors();
    for second in 0..seconds * appends {
        if second.is_multiple_of(seconds) {
            log.append(RECORD).unwrap();
        }
        std::thread::sleep(Duration::from_secs(1));
        if (second + 1).is_multiple_of(WRITE_BACK_SECONDS) {
            write_back();
        }
    }
    (sectors() - before) * 512 / appends
}
