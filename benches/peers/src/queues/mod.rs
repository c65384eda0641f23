//! Measures queues: see "Queues" in README.md.

mod audited;
mod batches;
mod opening;
mod peers;
mod processes;

use std::collections::BTreeMap;
use std::path::{Path, PathBuf};
use std::sync::atomic::{AtomicU64, Ordering};
use std::time::Instant;

use anyhow::{Context, Result, anyhow, ensure};
use clap::{Args, ValueEnum};

use crate::audit;
use crate::level::Level;
use crate::machine::device_bytes;
use crate::run::chosen_subjects;
use crate::subject::Kind;
use crate::table::render_audits;
pub use peers::Sqlite;
use peers::{ALL, Contender, JobQueue};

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
    /// The number of jobs in each measurement. Without a sync for each, it is 20 times as many.
    #[arg(long, default_value_t = 3200)]
    jobs: u64,
    #[arg(long, value_delimiter = ',', default_value = "power-cut,kill")]
    levels: Vec<Level>,
    /// Batches and opening have only the level of a power cut. Opening needs 2 GB.
    #[arg(long, value_delimiter = ',', default_value = "threads,processes,batches,opening")]
    only: Vec<Part>,
    /// Only these subjects in the rows with threads, separated by commas.
    #[arg(long, value_delimiter = ',')]
    subjects: Vec<String>,
    /// Opens the queue in `--directory`, and prints what that took.
    #[arg(long, hide = true)]
    open_once: bool,
    /// Is one of the processes that share this library's queue in `--directory`.
    #[arg(long, hide = true)]
    client_of: Option<String>,
}

#[derive(Clone, Copy, PartialEq, Eq, ValueEnum)]
enum Part {
    Threads,
    Processes,
    Batches,
    Opening,
}

/// The results of all rounds, by row and library.
type Results = BTreeMap<(String, &'static str), Vec<f64>>;

/// The queues, as the audit sees them.
pub fn kinds() -> Vec<&'static dyn Kind> {
    ALL.iter().map(|contender| contender as &dyn Kind).collect()
}

pub fn run(arguments: &Arguments) -> Result<()> {
    let Arguments { directory, rounds, levels, .. } = arguments;
    if arguments.open_once {
        return opening::open_once(directory);
    }
    if let (Some(name), [level]) = (&arguments.client_of, levels.as_slice()) {
        return processes::be_client(name, *level, directory);
    }
    ensure!(!levels.contains(&Level::CleanEnd), "every queue survives a kill; choose kill or power-cut");
    std::fs::create_dir_all(directory)?;
    let chosen = chosen_subjects(kinds(), &arguments.subjects)?;
    print!("{}", render_audits(&audit::run(&chosen, levels, None, directory)?));
    for &level in levels {
        let jobs = if level == Level::PowerCut { arguments.jobs } else { 20 * arguments.jobs };
        let is_chosen = |contender: &&Contender| chosen.iter().any(|kind| kind.name() == contender.name);
        let contenders: Vec<_> = ALL.iter().filter(is_chosen).filter(|it| it.offers_level(level)).collect();
        for part in &arguments.only {
            match (part, level) {
                (Part::Threads, _) => compare(&contenders, level, directory, *rounds, jobs)?,
                (Part::Processes, _) => processes::measure(directory, level, *rounds, jobs)?,
                (Part::Batches, Level::PowerCut) => batches::measure(directory, *rounds)?,
                (Part::Opening, Level::PowerCut) => opening::measure(directory)?,
                (Part::Batches | Part::Opening, _) => {}
            }
        }
    }
    Ok(())
}

fn compare(contenders: &[&Contender], level: Level, parent: &Path, rounds: usize, jobs: u64) -> Result<()> {
    let mut results = Results::new();
    for _ in 0..rounds {
        for contender in contenders {
            for (row, value) in measure(contender, level, parent, jobs).context(contender.name)? {
                results.entry((row, contender.name)).or_default().push(value);
            }
        }
    }
    print_table(contenders, level, &mut results);
    Ok(())
}

fn measure(contender: &Contender, level: Level, parent: &Path, jobs: u64) -> Result<Vec<(String, f64)>> {
    let mut rows = Vec::new();
    for threads in [1, 16] {
        let directory = tempfile::tempdir_in(parent)?;
        let queue = (contender.open)(directory.path(), level)?;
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
fn pass(queue: &dyn JobQueue, jobs: u64, pushers: usize, workers: usize) -> Result<f64> {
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

fn print_table(contenders: &[&Contender], level: Level, results: &mut Results) {
    let names: Vec<_> = contenders.iter().map(|contender| contender.name).collect();
    println!("\n| survives {level} | {} |\n|---|{}", names.join(" | "), "---|".repeat(names.len()));
    let mut rows: Vec<String> = results.keys().map(|(row, _)| row.clone()).collect();
    rows.dedup();
    for row in rows {
        let cells = names.iter().map(|&name| {
            let rounds = results.entry((row.clone(), name)).or_default();
            rounds.sort_by(f64::total_cmp);
            rounds.get(rounds.len() / 2).map_or("-".to_string(), |median| format!("{median:.0}"))
        });
        println!("| {row} | {} |", cells.collect::<Vec<_>>().join(" | "));
    }
}
