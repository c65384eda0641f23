//! Measures durable appends. Each call returns only after its records are on disk.
//!
//! The threads share one log and append until the time is over.

use std::sync::Barrier;
use std::time::{Duration, Instant};

use anyhow::{Result, anyhow};
use hdrhistogram::Histogram;

use crate::level::Level;
use crate::limits::Limit;
use crate::payload::{Expected, Payloads, number};
use crate::subject::Subject;
use crate::task::{KIB, MIB, Outcome, Task, latencies};
use crate::workload::Workload;

/// The number of appends before the clock starts. SQLite's WAL grows until its first checkpoint,
/// which slows its syncs.
const WARM_UP: u64 = 1000;

/// The maximum number of bytes to append. Without this limit, a peer could fill a tmpfs.
const MOST_BYTES: u64 = 256 * MIB;

struct Durable {
    name: String,
    size: usize,
    threads: usize,
    batch: usize,
}

/// The first workloads append records of 1 KiB from 1, 4, 16 and 64 threads. The last workload
/// appends batches of 100 small records from one thread.
pub fn all() -> Vec<Box<dyn Workload>> {
    let threads = [1, 4, 16, 64].map(|threads| Durable {
        name: format!("durable-{threads}"),
        size: KIB as usize,
        threads,
        batch: 1,
    });
    let batches = Durable { name: "durable-batch".to_string(), size: 128, threads: 1, batch: 100 };
    threads.into_iter().chain([batches]).map(|durable| Box::new(durable) as Box<dyn Workload>).collect()
}

impl Workload for Durable {
    fn name(&self) -> &str {
        &self.name
    }

    fn size(&self) -> usize {
        self.size
    }

    fn level(&self) -> Option<Level> {
        Some(Level::PowerCut)
    }

    fn limits(&self) -> Vec<Limit> {
        match self.threads * self.batch {
            1 => {
                vec![Limit::SyncWrittenBefore, Limit::SyncChecked, Limit::SyncFallocated, Limit::SyncGrowing]
            }
            _ => Vec::new(),
        }
    }

    fn measure(&self, task: &Task<'_>) -> Result<Outcome> {
        let subject = task.open()?;
        let most = MOST_BYTES / (self.size * self.threads) as u64;
        let mut payloads = Payloads::new(self.size);
        for nth in 0..WARM_UP {
            self.append(&*subject, &mut payloads, number(0, nth * self.batch as u64))?;
        }
        let barrier = Barrier::new(self.threads + 1);
        let (seconds, workers) = std::thread::scope(|scope| {
            let workers: Vec<_> = (0..self.threads)
                .map(|thread| {
                    let (barrier, subject) = (&barrier, &*subject);
                    let first = if thread == 0 { WARM_UP * self.batch as u64 } else { 0 };
                    scope.spawn(move || {
                        self.one_thread(subject, thread, first, most, task.time_box(), barrier)
                    })
                })
                .collect();
            barrier.wait();
            let start = Instant::now();
            let workers: Vec<_> = workers.into_iter().map(|worker| worker.join()).collect();
            (start.elapsed().as_secs_f64(), workers)
        });
        let (mut counts, mut all) = (Vec::new(), latencies()?);
        for worker in workers {
            let (count, latencies) = worker.map_err(|_| anyhow!("a thread panicked"))??;
            counts.push(count);
            all.add(latencies)?;
        }
        subject.close()?;
        let done = all.len() * self.batch as u64;
        let metrics = [
            ("rate", done as f64 / seconds),
            ("p50", all.value_at_quantile(0.5) as f64 / 1e9),
            ("p99", all.value_at_quantile(0.99) as f64 / 1e9),
            ("p999", all.value_at_quantile(0.999) as f64 / 1e9),
        ];
        Ok(Outcome::new(Expected { counts, ..Expected::all(self.size, 0) }, metrics))
    }
}

impl Durable {
    fn append(&self, subject: &dyn Subject, payloads: &mut Payloads, first: u64) -> Result<()> {
        match self.batch {
            1 => subject.append(payloads.one(first)),
            batch => subject.append_batch(&payloads.many(first, batch)),
        }
    }

    /// Appends until the time is over. Returns the number of the thread's next record, and the
    /// duration of each call.
    fn one_thread(
        &self,
        subject: &dyn Subject,
        thread: usize,
        first: u64,
        most: u64,
        time_box: Duration,
        barrier: &Barrier,
    ) -> Result<(u64, Histogram<u64>)> {
        let mut payloads = Payloads::new(self.size);
        let mut latencies = latencies()?;
        let mut next = first;
        barrier.wait();
        let start = Instant::now();
        let mut before = start;
        while next < most && before - start < time_box {
            self.append(subject, &mut payloads, number(thread, next))?;
            next += self.batch as u64;
            let after = Instant::now();
            latencies.saturating_record((after - before).as_nanos() as u64);
            before = after;
        }
        Ok((next, latencies))
    }
}
