//! Measures durable queues: see "Queues" in README.md.

mod batches;
mod opening;
mod peers;
mod processes;

use std::collections::BTreeMap;
use std::path::{Path, PathBuf};
use std::sync::atomic::{AtomicU64, Ordering};
use std::time::Instant;

use anyhow::{Context, Result, anyhow, ensure};
use clap::Args;

use crate::machine::device_bytes;
use peers::{ALL, DurableQueue, Open};

const JOB_BYTES: usize = 128;
/// These are not counted. SQLite's WAL grows until its first checkpoint, which slows its syncs.
const FIRST_JOBS: u64 = 600;

#[derive(Args)]
pub struct Arguments {
    /// The directory for the queues. Put it on the disk that you want to measure.
    #[arg(long, default_value_os_t = std::env::temp_dir())]
    directory: PathBuf,
    #[arg(long, default_value_t = 3)]
    rounds: usize,
    /// The number of jobs in each measurement.
    #[arg(long, default_value_t = 3200)]
    jobs: u64,
    /// Leaves out the rows about opening, which need 2 GB.
    #[arg(long)]
    quick: bool,
    /// Opens the queue in `--directory`, and prints what that took.
    #[arg(long, hide = true)]
    open_once: bool,
    /// Is one of the processes that share this library's queue in `--directory`.
    #[arg(long, hide = true)]
    client_of: Option<String>,
}

/// The results of all rounds, by row and library.
type Results = BTreeMap<(String, &'static str), Vec<f64>>;

pub fn run(arguments: &Arguments) -> Result<()> {
    if arguments.open_once {
        return opening::open_once(&arguments.directory);
    }
    if let Some(name) = &arguments.client_of {
        return processes::be_client(name, &arguments.directory);
    }
    std::fs::create_dir_all(&arguments.directory)?;
    let mut results = Results::new();
    for _ in 0..arguments.rounds {
        for (name, open) in ALL {
            let rows = measure(open, &arguments.directory, arguments.jobs).context(name)?;
            for (row, value) in rows {
                results.entry((row, name)).or_default().push(value);
            }
        }
    }
    print_table(&mut results);
    processes::measure(&arguments.directory, arguments.rounds, arguments.jobs)?;
    batches::measure(&arguments.directory, arguments.rounds)?;
    if arguments.quick { Ok(()) } else { opening::measure(&arguments.directory) }
}

fn measure(open: Open, parent: &Path, jobs: u64) -> Result<Vec<(String, f64)>> {
    let mut rows = Vec::new();
    for threads in [1, 16] {
        let directory = tempfile::tempdir_in(parent)?;
        let queue = open(directory.path())?;
        // After these, each library's files have grown to the size that the measurement needs.
        pass(&*queue, jobs.max(FIRST_JOBS), threads, 0)?;
        pass(&*queue, jobs.max(FIRST_JOBS), 0, threads)?;
        let rate = |pushers, workers| pass(&*queue, jobs, pushers, workers);
        rows.push((format!("push, {threads:2} threads, jobs/s"), rate(threads, 0)?));
        rows.push((format!("take and acknowledge, {threads:2} workers, jobs/s"), rate(0, threads)?));
        let before = device_bytes(parent)?;
        rows.push((format!("both at once, {threads:2} of each, jobs/s"), rate(threads, threads)?));
        let written = (device_bytes(parent)? - before) as f64 / jobs as f64;
        rows.push((format!("written to the disk, {threads:2} of each, bytes/job"), written));
    }
    Ok(rows)
}

/// Pushes or finishes the jobs with the numbers `0..jobs`, or both. Returns the jobs per second.
fn pass(queue: &dyn DurableQueue, jobs: u64, pushers: usize, workers: usize) -> Result<f64> {
    rustix::fs::sync();
    let pushed = AtomicU64::new(0);
    let claimed = AtomicU64::new(0);
    let checksum = AtomicU64::new(0);
    let next =
        |counter: &AtomicU64| Some(counter.fetch_add(1, Ordering::Relaxed)).filter(|next| *next < jobs);
    let push = || -> Result<()> {
        while let Some(number) = next(&pushed) {
            queue.push(&number.to_le_bytes().repeat(JOB_BYTES / 8))?;
        }
        Ok(())
    };
    let work = || -> Result<()> {
        while next(&claimed).is_some() {
            let job = queue.finish_one()?;
            ensure!(job.len() == JOB_BYTES && job[..JOB_BYTES - 8] == job[8..], "a job has changed");
            checksum.fetch_add(u64::from_le_bytes(job[..8].try_into()?).pow(2), Ordering::Relaxed);
        }
        Ok(())
    };
    let start = Instant::now();
    std::thread::scope(|scope| {
        let mut threads: Vec<_> = (0..pushers).map(|_| scope.spawn(push)).collect();
        threads.extend((0..workers).map(|_| scope.spawn(work)));
        threads.into_iter().try_for_each(|thread| thread.join().map_err(|_| anyhow!("a thread panicked"))?)
    })?;
    let seconds = start.elapsed().as_secs_f64();
    let expected: u64 = (0..jobs).map(|number| number.pow(2)).sum();
    ensure!(workers == 0 || checksum.into_inner() == expected, "a job is missing, or has come twice");
    Ok(jobs as f64 / seconds)
}

fn print_table(results: &mut Results) {
    let names = ALL.map(|(name, _)| name);
    println!("| | {} |\n|---|{}", names.join(" | "), "---|".repeat(names.len()));
    let mut rows: Vec<String> = results.keys().map(|(row, _)| row.clone()).collect();
    rows.dedup();
    for row in rows {
        let cells = names.map(|name| {
            let rounds = results.entry((row.clone(), name)).or_default();
            rounds.sort_by(f64::total_cmp);
            rounds.get(rounds.len() / 2).map_or("-".to_string(), |median| format!("{median:.0}"))
        });
        println!("| {row} | {} |", cells.join(" | "));
    }
}
