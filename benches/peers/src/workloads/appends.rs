//! Measures how fast a peer accepts a burst of records, at the two levels without syncs.
//!
//! By default, Stonelog allows 64 MiB of unsynced data. A burst of 48 MiB stays below that bound, so
//! it measures the processor. A slow peer stops when its time is over.

use std::sync::Barrier;
use std::time::{Duration, Instant};

use anyhow::{Context, Result, anyhow};

use super::{SIZES, UNSYNCED};
use crate::level::Level;
use crate::limits::Limit;
use crate::payload::{Expected, Payloads, number};
use crate::subject::Subject;
use crate::subject::Variant;
use crate::task::{KIB, Outcome, Task, burst_bytes};
use crate::workload::Workload;

/// The records in a batch, for each of `SIZES`. All batches have about the same size in bytes.
const BATCHES: [usize; 3] = [1000, 100, 10];

struct Appends {
    name: String,
    level: Level,
    size: usize,
    batch: usize,
    threads: usize,
}

/// The work of one thread.
struct Span {
    start: Instant,
    end: Instant,
    records: u64,
}

/// The rows of one size follow each other, because the targets compare them.
pub fn all() -> Vec<Box<dyn Workload>> {
    let mut all: Vec<Box<dyn Workload>> = Vec::new();
    for ((label, size), batch) in SIZES.into_iter().zip(BATCHES) {
        for (infix, batch, threads) in [("", 1, 1), ("-threads", 1, 4), ("-batch", batch, 1)] {
            for (prefix, level) in UNSYNCED {
                let name = format!("{prefix}{infix}-{label}");
                all.push(Box::new(Appends { name, level, size, batch, threads }));
            }
        }
    }
    all
}

impl Workload for Appends {
    fn name(&self) -> &str {
        &self.name
    }

    fn size(&self) -> usize {
        self.size
    }

    fn level(&self) -> Option<Level> {
        Some(self.level)
    }

    fn limits(&self) -> Vec<Limit> {
        match (self.level, self.batch, self.threads) {
            (Level::Kill, 1, 1) => vec![Limit::CopyIntoMap],
            _ => vec![Limit::Write],
        }
    }

    fn variant(&self) -> Option<Variant> {
        Some(Variant::RaisedBound)
    }

    fn measure(&self, task: &Task<'_>) -> Result<Outcome> {
        let calls = burst_bytes(task.quick) / (self.size * self.batch * self.threads) as u64;
        let subject = task.open()?;
        let barrier = Barrier::new(self.threads);
        let work = |thread| self.one_thread(&*subject, thread, calls, task.time_box(), &barrier);
        let spans: Vec<Span> = std::thread::scope(|scope| {
            let workers: Vec<_> = (0..self.threads).map(|thread| scope.spawn(move || work(thread))).collect();
            let joined =
                workers.into_iter().map(|worker| worker.join().map_err(|_| anyhow!("a thread panicked"))?);
            joined.collect::<Result<_>>()
        })?;
        subject.close()?;
        let start = spans.iter().map(|span| span.start).min().context("no threads")?;
        let end = spans.iter().map(|span| span.end).max().context("no threads")?;
        let counts = spans.iter().map(|span| span.records).collect();
        let expected = Expected { counts, ..Expected::all(self.size, 0) };
        let rate = expected.count() as f64 / (end - start).as_secs_f64();
        Ok(Outcome::new(expected, [("rate", rate)]))
    }
}

impl Appends {
    fn one_thread(
        &self,
        subject: &dyn Subject,
        thread: usize,
        calls: u64,
        time_box: Duration,
        barrier: &Barrier,
    ) -> Result<Span> {
        let count = calls * self.batch as u64;
        // Reading the clock takes some nanoseconds. So append several records between two clock
        // reads.
        let between = 64 * KIB / self.size as u64;
        let mut payloads = Payloads::new(self.size);
        let mut records = 0;
        barrier.wait();
        let start = Instant::now();
        while records < count && start.elapsed() < time_box {
            if self.batch == 1 {
                let until = count.min(records + between);
                for nth in records..until {
                    subject.append(payloads.one(number(thread, nth)))?;
                }
                records = until;
            } else {
                subject.append_batch(&payloads.many(number(thread, records), self.batch))?;
                records += self.batch as u64;
            }
        }
        Ok(Span { start, end: Instant::now(), records })
    }
}
