//! Measures batches of jobs beside SQLite, and a take beside many delayed jobs.

use std::path::Path;
use std::time::{Duration, Instant};

use anyhow::{Context, Result, ensure};
use rusqlite::Connection;
use stonelog::Queue;

use super::JOB_BYTES;
use super::peers::Sqlite;
use crate::level::Level;

const BATCH: usize = 500;
const BATCHES: usize = 400;
const JOB: [u8; JOB_BYTES] = [7; JOB_BYTES];
const ROWS: [&str; 3] = ["push", "borrow and acknowledge", "take and acknowledge"];

pub fn measure(parent: &Path, rounds: usize) -> Result<()> {
    let mut ours = Vec::new();
    let mut theirs = Vec::new();
    let mut takes = Vec::new();
    for _ in 0..rounds {
        ours.push(of_stonelog(tempfile::tempdir_in(parent)?.path())?);
        theirs.push(of_sqlite(tempfile::tempdir_in(parent)?.path())?);
        takes.push([take_micros(parent, 1000)?, take_micros(parent, 90_000)?]);
    }
    println!("\n| batches of {BATCH}, jobs/s | stonelog | SQLite | ratio |\n|---|---|---|---|");
    for (row, name) in ROWS.iter().enumerate() {
        let [ours, theirs] = [&ours, &theirs].map(|rounds| median(rounds, row));
        println!("| {name} | {ours:.0} | {theirs:.0} | {:.2} |", ours / theirs);
    }
    let [few, many] = [0, 1].map(|row| median(&takes, row));
    println!("\nOne take: {few:.1} µs beside 1,000 delayed jobs, and {many:.1} µs beside 90,000.");
    Ok(())
}

pub fn median<const N: usize>(rounds: &[[f64; N]], row: usize) -> f64 {
    let mut values: Vec<f64> = rounds.iter().map(|round| round[row]).collect();
    values.sort_by(f64::total_cmp);
    values.get(values.len() / 2).copied().unwrap_or(f64::NAN)
}

/// `batch` returns the bytes that it has handled.
fn rate(batches: usize, mut batch: impl FnMut() -> Result<usize>) -> Result<f64> {
    rustix::fs::sync();
    let start = Instant::now();
    for _ in 0..batches {
        ensure!(batch()? == BATCH * JOB_BYTES, "a batch is not whole");
    }
    Ok((batches * BATCH) as f64 / start.elapsed().as_secs_f64())
}

/// SQLite's files grow in the first pass. Later ones reuse their pages.
fn second_pass(pass: impl Fn() -> Result<[f64; 3]>) -> Result<[f64; 3]> {
    pass()?;
    pass()
}

fn of_stonelog(directory: &Path) -> Result<[f64; 3]> {
    let queue = Queue::open(directory)?;
    let finish = |jobs: Vec<stonelog::Job>| {
        let bytes = jobs.iter().map(|job| job.len()).sum();
        queue.ack_batch(jobs)?;
        Ok(bytes)
    };
    let push = || Ok(queue.push_batch([&JOB; BATCH])?.count() * JOB_BYTES);
    second_pass(|| {
        Ok([
            rate(2 * BATCHES, push)?,
            rate(BATCHES, || finish(queue.borrow_batch(BATCH, usize::MAX, Duration::ZERO)?))?,
            rate(BATCHES, || finish(queue.take_batch(BATCH, usize::MAX, Duration::ZERO)?))?,
        ])
    })
}

/// SQLite stores no attempts, so it does the same in the last two rows.
fn of_sqlite(directory: &Path) -> Result<[f64; 3]> {
    let Sqlite(connection) = &Sqlite::open(directory, Sqlite::DEFAULT_PAGE_BYTES, Level::PowerCut)?;
    second_pass(|| {
        Ok([
            rate(2 * BATCHES, || insert(connection))?,
            rate(BATCHES, || select_and_delete(connection))?,
            rate(BATCHES, || select_and_delete(connection))?,
        ])
    })
}

fn insert(connection: &Connection) -> Result<usize> {
    let transaction = connection.unchecked_transaction()?;
    let mut insert = connection.prepare_cached("insert into jobs (bytes) values (?1)")?;
    let rows: rusqlite::Result<usize> = (0..BATCH).map(|_| insert.execute([&JOB[..]])).sum();
    transaction.commit()?;
    Ok(rows? * JOB_BYTES)
}

fn select_and_delete(connection: &Connection) -> Result<usize> {
    let mut oldest = connection.prepare_cached("select id, bytes from jobs order by id limit ?1")?;
    let rows = oldest.query_map([BATCH], |row| Ok((row.get(0)?, row.get(1)?)))?;
    let jobs: Vec<(i64, Vec<u8>)> = rows.collect::<rusqlite::Result<_>>()?;
    let (last, _) = jobs.last().context("the queue is empty")?;
    connection.prepare_cached("delete from jobs where id <= ?1")?.execute([last])?;
    Ok(jobs.iter().map(|(_, bytes)| bytes.len()).sum())
}

/// The mean, so that it includes the upkeep.
fn take_micros(parent: &Path, delayed: usize) -> Result<f64> {
    const TAKES: usize = 10_000;
    let directory = tempfile::tempdir_in(parent)?;
    let queue = Queue::open(directory.path())?;
    for _ in 0..(delayed + TAKES) / BATCH {
        queue.push_batch([&JOB; BATCH])?;
    }
    for job in queue.take_batch(delayed, usize::MAX, Duration::ZERO)? {
        job.retry_after(Duration::from_secs(3600))?;
    }
    let mut time = Duration::ZERO;
    for _ in 0..TAKES {
        let start = Instant::now();
        let job = queue.take(Duration::ZERO)?;
        time += start.elapsed();
        job.context("the queue is empty")?.ack()?;
    }
    ensure!(queue.stats()?.delayed == delayed as u64, "a delay has ended");
    Ok(time.as_secs_f64() * 1e6 / TAKES as f64)
}
