//! Measures durable appends of small records to many logs.
//!
//! Each thread has its own logs, and appends one record to each in turn. Peers that cannot share a sync
//! between logs have no result in the table.

use std::sync::Barrier;
use std::time::{Duration, Instant};

use anyhow::{Result, anyhow};

use crate::level::Level;
use crate::payload::{Check, Expected, Payloads, number};
use crate::subject::Logs;
use crate::task::{Outcome, Task};
use crate::workload::Workload;

const SIZE: usize = 128;
const THREADS: usize = 50;

/// The number of records in each log before the clock starts. By then, 1,000 logs have joined their journal.
const WARM_UP: u64 = 64;

struct Many {
    name: String,
    logs: usize,
}

pub fn all() -> Vec<Box<dyn Workload>> {
    [100, 1000].map(|logs| Box::new(Many { name: format!("logs-{logs}"), logs }) as Box<dyn Workload>).into()
}

impl Workload for Many {
    fn name(&self) -> &str {
        &self.name
    }

    fn size(&self) -> usize {
        SIZE
    }

    fn level(&self) -> Option<Level> {
        Some(Level::PowerCut)
    }

    fn measure(&self, task: &Task<'_>) -> Result<Outcome> {
        let logs = task.kind.open_many(task.directory, self.logs)?;
        let barrier = Barrier::new(THREADS + 1);
        let logs_per_thread = self.logs / THREADS;
        let (seconds, workers) = std::thread::scope(|scope| {
            let spawn = |thread: usize| {
                let own = thread * logs_per_thread..(thread + 1) * logs_per_thread;
                let logs = &*logs;
                let barrier = &barrier;
                scope.spawn(move || one_thread(logs, own, task.time_box(), barrier))
            };
            let workers: Vec<_> = (0..THREADS).map(spawn).collect();
            barrier.wait();
            let start = Instant::now();
            let workers: Vec<_> = workers.into_iter().map(|worker| worker.join()).collect();
            (start.elapsed().as_secs_f64(), workers)
        });
        logs.close()?;

        let mut counts = Vec::new();
        for worker in workers {
            let rounds = worker.map_err(|_| anyhow!("a thread panicked"))??;
            counts.extend(std::iter::repeat_n(rounds, logs_per_thread));
        }
        let done: u64 = counts.iter().map(|count| count - WARM_UP).sum();
        self.verify(task, counts)?;
        Ok(Outcome::new(None, [("rate", done as f64 / seconds)]))
    }
}

impl Many {
    fn verify(&self, task: &Task<'_>, counts: Vec<u64>) -> Result<()> {
        let logs = task.kind.open_many(task.directory, self.logs)?;
        let mut check = Check::new(Expected { counts, ..Expected::all(SIZE, 0) });
        let count = logs.scan(&mut |payload| check.visit(payload))?;
        check.finish(count)?;
        logs.close()
    }
}

/// Appends until the time is over. Returns the number of records in each of its logs.
fn one_thread(
    logs: &dyn Logs,
    own: std::ops::Range<usize>,
    time_box: Duration,
    barrier: &Barrier,
) -> Result<u64> {
    let mut payloads = Payloads::new(SIZE);
    let mut append_round =
        |nth: u64| own.clone().try_for_each(|log| logs.append(log, nth, payloads.one(number(log, nth))));
    let warmed = (0..WARM_UP).try_for_each(&mut append_round);
    barrier.wait();
    warmed?;

    let start = Instant::now();
    let mut next = WARM_UP;
    while start.elapsed() < time_box {
        append_round(next)?;
        next += 1;
    }
    Ok(next)
}
