//! Measures a queue that 1, 4 and 16 processes share, beside SQLite.
//!
//! The measuring process opens the queue first, and then makes no calls. So it serves Stonelog's queue.

use std::collections::BTreeMap;
use std::io::{BufRead, BufReader, Write};
use std::path::Path;
use std::process::{Child, Command, Stdio};
use std::sync::{Mutex, PoisonError};
use std::time::{Duration, Instant, UNIX_EPOCH};

use anyhow::{Context, Result, ensure};
use rusqlite::{Connection, OptionalExtension};
use serde::{Deserialize, Serialize};

use super::batches::median;
use super::peers::{JobQueue, Sqlite, stonelog_options};
use super::{FIRST_JOBS, JOB_BYTES};
use crate::level::Level;

const JOB: [u8; JOB_BYTES] = [7; JOB_BYTES];
const ROWS: [&str; 4] =
    ["push, jobs/s", "take and acknowledge, jobs/s", "both in one call, jobs/s", "longest wait, ms"];

// Before each call, a client reads one of these from a pipe that all share. With a fixed share for each, SQLite
// would stand still at the end, while its last clients sleep before their next try.
const PUSH: u8 = b'p';
const FINISH: u8 = b'f';
const COMBINED: u8 = b'c';
const END: u8 = b'e';

#[derive(Default, Serialize, Deserialize)]
struct Report {
    /// When the client first got each order, since 1970.
    first: BTreeMap<u8, Duration>,
    longest_call: Duration,
}

pub fn measure(parent: &Path, level: Level, rounds: usize, jobs: u64) -> Result<()> {
    println!("\n| survives {level} | processes | stonelog | SQLite | ratio |\n|---|---|---|---|---|");
    for count in [1, 4, 16] {
        let mut ours = Vec::new();
        let mut theirs = Vec::new();
        for _ in 0..rounds {
            ours.push(round("stonelog", level, parent, count, jobs.try_into()?)?);
            theirs.push(round("SQLite", level, parent, count, jobs.try_into()?)?);
        }
        for (row, name) in ROWS.iter().enumerate() {
            // In the row for one call, SQLite gets the faster of its two ways.
            let at_least = if row == 2 { median(&theirs, 1) } else { 0.0 };
            let [ours, theirs] = [median(&ours, row), median(&theirs, row).max(at_least)];
            println!("| {name} | {count} | {ours:.0} | {theirs:.0} | {:.2} |", ours / theirs);
        }
    }
    Ok(())
}

fn round(name: &str, level: Level, parent: &Path, count: usize, jobs: usize) -> Result<[f64; 4]> {
    let directory = tempfile::tempdir_in(parent)?;
    let _first = open_warm(name, level, directory.path(), FIRST_JOBS)?;
    let (orders, mut to_orders) = std::io::pipe()?;
    let mut command = Command::new(std::env::current_exe()?);
    command
        .args(["queues", "--client-of", name, "--levels", level.argument(), "--directory"])
        .arg(directory.path());
    command.stdin(orders).stdout(Stdio::piped());
    let mut clients = Vec::new();
    for _ in 0..count {
        let mut client = command.spawn()?;
        ensure!(line_of(&mut client)? == "ready", "a client of {name} has not started");
        clients.push(client);
    }
    // A worker must find a job even if all others are still in a push.
    let pushes = 2 * jobs + count;
    to_orders.write_all(
        &[vec![PUSH; pushes], vec![FINISH; jobs], vec![COMBINED; jobs], vec![END; count]].concat(),
    )?;
    let mut reports: Vec<Report> = Vec::new();
    for mut client in clients {
        reports.push(serde_json::from_str(&line_of(&mut client)?)?);
        ensure!(client.wait()?.success(), "a client of {name} has failed");
    }
    let first =
        |order| reports.iter().filter_map(|it| it.first.get(&order).copied()).min().context("no jobs");
    let longest = reports.iter().map(|it| it.longest_call).max().unwrap_or_default();
    Ok([
        pushes as f64 / (first(FINISH)? - first(PUSH)?).as_secs_f64(),
        jobs as f64 / (first(COMBINED)? - first(FINISH)?).as_secs_f64(),
        jobs as f64 / (first(END)? - first(COMBINED)?).as_secs_f64(),
        longest.as_secs_f64() * 1000.0,
    ])
}

/// A client never prints two lines at once.
fn line_of(client: &mut Child) -> Result<String> {
    let output = BufReader::new(client.stdout.as_mut().context("no output")?);
    Ok(output.lines().next().context("a client has failed")??)
}

pub fn be_client(name: &str, level: Level, directory: &Path) -> Result<()> {
    let queue = open_warm(name, level, directory, 10)?;
    println!("ready");
    let mut report = Report::default();
    let mut next_job = queue.worker();
    loop {
        let mut order = [END];
        // A buffer would take the orders of the others.
        rustix::io::read(std::io::stdin(), &mut order)?;
        report.first.entry(order[0]).or_insert(UNIX_EPOCH.elapsed()?);
        let start = Instant::now();
        match order {
            [PUSH] => push(&*queue)?,
            [FINISH] => finish(&*queue)?,
            [COMBINED] => ensure!(next_job()? == JOB, "a job has changed"),
            _ => break,
        }
        report.longest_call = report.longest_call.max(start.elapsed());
    }
    println!("{}", serde_json::to_string(&report)?);
    Ok(())
}

fn push(queue: &dyn JobQueue) -> Result<()> {
    queue.push(&JOB)
}

fn finish(queue: &dyn JobQueue) -> Result<()> {
    ensure!(queue.finish_one()? == JOB, "a job has changed");
    Ok(())
}

fn open_warm(name: &str, level: Level, directory: &Path, jobs: u64) -> Result<Box<dyn SharedQueue>> {
    let queue: Box<dyn SharedQueue> = match name {
        "SQLite" => Box::new(SharedSqlite::open(directory, level)?),
        _ => Box::new(stonelog_options(level).shared(true).open(directory)?),
    };
    (0..jobs).try_for_each(|_| push(&*queue))?;
    (0..jobs).try_for_each(|_| finish(&*queue))?;
    Ok(queue)
}

/// Each call acknowledges the job of the last call, takes the next one, and returns its bytes.
type Worker<'a> = Box<dyn FnMut() -> Result<Vec<u8>> + 'a>;

trait SharedQueue: JobQueue {
    fn worker(&self) -> Worker<'_>;
}

impl SharedQueue for stonelog::Queue {
    fn worker(&self) -> Worker<'_> {
        let mut running: Option<stonelog::Job> = None;
        Box::new(move || {
            running = match running.take() {
                Some(job) => job.ack_and_take()?,
                None => self.take(Duration::MAX)?,
            };
            Ok(running.as_ref().context("the queue is empty")?.to_vec())
        })
    }
}

const TAKE: &str = "update jobs set taken = 1 \
    where id = (select id from jobs where not taken order by id limit 1) returning id, bytes";
const DELETE: &str = "delete from jobs where id = ?1";

impl SharedQueue for SharedSqlite {
    fn worker(&self) -> Worker<'_> {
        let mut running: Option<i64> = None;
        Box::new(move || {
            let connection = self.connection.lock().unwrap_or_else(PoisonError::into_inner);
            connection.prepare_cached("begin immediate")?.execute(())?;
            connection.prepare_cached(DELETE)?.execute([running])?;
            let (id, bytes) =
                connection.prepare_cached(TAKE)?.query_one((), |row| Ok((row.get(0)?, row.get(1)?)))?;
            connection.prepare_cached("commit")?.execute(())?;
            running = Some(id);
            Ok(bytes)
        })
    }
}

/// A worker must mark its job for the others. That needs no sync, as in Stonelog.
struct SharedSqlite {
    connection: Mutex<Connection>,
    level: Level,
}

impl SharedSqlite {
    fn open(directory: &Path, level: Level) -> Result<SharedSqlite> {
        let connection = Connection::open(directory.join("queue.sqlite"))?;
        connection.busy_timeout(Duration::from_secs(600))?;
        connection.pragma_update(None, "page_size", Sqlite::SMALL_PAGE_BYTES)?;
        connection.pragma_update(None, "journal_mode", "wal")?;
        connection.pragma_update(None, "synchronous", Sqlite::synchronous(level))?;
        connection
            .execute("create table if not exists jobs (id integer primary key, taken, bytes blob)", ())?;
        Ok(SharedSqlite { connection: Mutex::new(connection), level })
    }
}

impl JobQueue for SharedSqlite {
    fn push(&self, job: &[u8]) -> Result<()> {
        let connection = self.connection.lock().unwrap_or_else(PoisonError::into_inner);
        connection.prepare_cached("insert into jobs (taken, bytes) values (0, ?1)")?.execute([job])?;
        Ok(())
    }

    /// The orders never ask for a job that is not there.
    fn finish_one(&self) -> Result<Vec<u8>> {
        self.try_finish()?.context("the queue is empty")
    }

    fn try_finish(&self) -> Result<Option<Vec<u8>>> {
        let connection = self.connection.lock().unwrap_or_else(PoisonError::into_inner);
        if self.level == Level::PowerCut {
            connection.execute_batch("pragma synchronous = normal")?;
        }
        let taken: Option<(i64, Vec<u8>)> = connection
            .prepare_cached(TAKE)?
            .query_one((), |row| Ok((row.get(0)?, row.get(1)?)))
            .optional()?;
        if self.level == Level::PowerCut {
            connection.execute_batch("pragma synchronous = full")?;
        }
        let Some((id, bytes)) = taken else { return Ok(None) };
        connection.prepare_cached(DELETE)?.execute([id])?;
        Ok(Some(bytes))
    }
}
