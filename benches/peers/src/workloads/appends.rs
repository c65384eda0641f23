//! Measures how fast a peer accepts records without a sync.
//!
//! By default, Stonelog allows 64 MiB of unsynced data. A burst of 48 MiB stays below that bound, so
//! it measures the processor. A long run of 512 MiB measures the disk for each library that has such
//! a bound. A slow peer stops after some seconds. Only the time inside the append calls counts.

use std::time::{Duration, Instant};

use anyhow::Result;

use crate::limits::Limit;
use crate::payload::{Expected, Payloads};
use crate::subject::Mode;
use crate::task::{KIB, Outcome, Task, burst_bytes, long_bytes};
use crate::workload::Workload;

struct Appends {
    name: String,
    size: usize,
    batch: usize,
    is_long: bool,
}

/// Records of three sizes, appended one by one and in batches. All batches have about the same size
/// in bytes. The long runs append the two larger sizes one by one.
pub fn all() -> Vec<Box<dyn Workload>> {
    let sizes = [("128", 128, 1000), ("1k", KIB as usize, 100), ("16k", 16 * KIB as usize, 10)];
    let appends = |kind: &str, label: &str, size, batch| -> Box<dyn Workload> {
        Box::new(Appends { name: format!("{kind}-{label}"), size, batch, is_long: kind == "long" })
    };
    let single = sizes.map(|(label, size, _)| appends("append", label, size, 1));
    let many = sizes.map(|(label, size, batch)| appends("batch", label, size, batch));
    let long = sizes.into_iter().skip(1).map(|(label, size, _)| appends("long", label, size, 1));
    single.into_iter().chain(many).chain(long).collect()
}

impl Workload for Appends {
    fn name(&self) -> &str {
        &self.name
    }

    fn size(&self) -> usize {
        self.size
    }

    fn limits(&self) -> Vec<Limit> {
        if self.is_long { vec![Limit::WriteLong, Limit::Disk] } else { vec![Limit::Write, Limit::Memcpy] }
    }

    fn has_variants(&self) -> bool {
        true
    }

    fn measure(&self, task: &Task<'_>) -> Result<Outcome> {
        let total = if self.is_long { long_bytes(task.quick) } else { burst_bytes(task.quick) };
        let count = total / (self.size * self.batch) as u64 * self.batch as u64;
        let patience = Duration::from_secs(if task.quick { 1 } else { 3 });
        // Reading the clock takes some nanoseconds. So append several records between two clock
        // reads.
        let between = (64 * KIB / self.size as u64).max(1);
        let subject = task.open(Mode::Unsynced)?;
        let mut payloads = Payloads::new(self.size);
        let mut done = 0;
        let start = Instant::now();
        while done < count && start.elapsed() < patience {
            if self.batch == 1 {
                let until = count.min(done + between);
                for number in done..until {
                    subject.append(payloads.one(number))?;
                }
                done = until;
            } else {
                subject.append_batch(&payloads.many(done, self.batch))?;
                done += self.batch as u64;
            }
        }
        let seconds = start.elapsed().as_secs_f64();
        subject.sync()?;
        subject.close()?;
        Ok(Outcome::new(Expected::all(self.size, done), [("rate", done as f64 / seconds)]))
    }
}
