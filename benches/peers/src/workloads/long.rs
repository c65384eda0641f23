//! Measures a long run of appends, while a second thread syncs the log each 100 ms.
//!
//! The rate includes a last sync, so no peer gains by leaving its records in the page cache. Each
//! append is timed, which adds one reading of the clock to it.

use std::sync::mpsc::{Receiver, RecvTimeoutError, channel};
use std::time::{Duration, Instant};

use anyhow::{Result, anyhow};
use hdrhistogram::Histogram;

use super::{SIZES, UNSYNCED};
use crate::level::Level;
use crate::limits::Limit;
use crate::payload::{Expected, Payloads};
use crate::subject::Subject;
use crate::task::{Outcome, Task, latencies, long_bytes};
use crate::workload::Workload;

const SYNC_PERIOD: Duration = Duration::from_millis(100);

struct Long {
    name: String,
    level: Level,
    size: usize,
}

pub fn all() -> Vec<Box<dyn Workload>> {
    let mut all: Vec<Box<dyn Workload>> = Vec::new();
    for (label, size) in SIZES {
        for (prefix, level) in UNSYNCED {
            all.push(Box::new(Long { name: format!("{prefix}-long-{label}"), level, size }));
        }
    }
    all
}

impl Workload for Long {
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
        vec![Limit::Disk]
    }

    fn measure(&self, task: &Task<'_>) -> Result<Outcome> {
        let subject = task.open()?;
        let (appending, ended) = channel::<()>();
        let start = Instant::now();
        let times = std::thread::scope(|scope| {
            let syncer = scope.spawn(|| sync_until(&*subject, ended));
            let times = self.append(&*subject, task);
            drop(appending);
            syncer.join().map_err(|_| anyhow!("a sync has panicked"))??;
            times
        })?;
        subject.sync()?;
        let seconds = start.elapsed().as_secs_f64();
        subject.close()?;
        let metrics = [
            ("rate", times.len() as f64 / seconds),
            ("p999", times.value_at_quantile(0.999) as f64 / 1e9),
            ("longest", times.max() as f64 / 1e9),
        ];
        Ok(Outcome::new(Expected::all(self.size, times.len()), metrics))
    }
}

impl Long {
    /// Returns the time of each append. A slow peer stops when its time is over.
    fn append(&self, subject: &dyn Subject, task: &Task<'_>) -> Result<Histogram<u64>> {
        let mut payloads = Payloads::new(self.size);
        let mut times = latencies()?;
        let mut before = Instant::now();
        let deadline = before + 2 * task.time_box();
        for number in 0..long_bytes(task.quick) / self.size as u64 {
            subject.append(payloads.one(number))?;
            let after = Instant::now();
            times.saturating_record((after - before).as_nanos() as u64);
            before = after;
            if after > deadline {
                break;
            }
        }
        Ok(times)
    }
}

/// After a sync that takes longer than the period, the next one starts at once.
fn sync_until(subject: &dyn Subject, ended: Receiver<()>) -> Result<()> {
    let mut last = Instant::now();
    while ended.recv_timeout(SYNC_PERIOD.saturating_sub(last.elapsed())) == Err(RecvTimeoutError::Timeout) {
        last = Instant::now();
        subject.sync()?;
    }
    Ok(())
}
