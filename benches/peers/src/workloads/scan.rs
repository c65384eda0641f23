//! Reads all records in order, in a new process. Also measures the disk space of the log.
//!
//! The result is the first pass, because a program reads its log once. A reader that maps its files
//! pays for page faults only then. The report also has the faster of two more passes. For all peers,
//! the files are in the page cache. Each record's number is checked.

use std::time::Instant;

use anyhow::{Context, Result, ensure};

use crate::level::Level;
use crate::limits::Limit;
use crate::machine;
use crate::payload::number_of;
use crate::subject::Variant;
use crate::task::{KIB, Outcome, Task, fill_and_close, read_bytes};
use crate::workload::{Preparation, Workload};

struct Scan {
    name: &'static str,
    size: usize,
}

pub fn all() -> Vec<Box<dyn Workload>> {
    vec![
        Box::new(Scan { name: "scan-128", size: 128 }),
        Box::new(Scan { name: "scan-1k", size: KIB as usize }),
    ]
}

impl Workload for Scan {
    fn name(&self) -> &str {
        self.name
    }

    fn size(&self) -> usize {
        self.size
    }

    fn level(&self) -> Option<Level> {
        None
    }

    fn preparation(&self) -> Preparation {
        Preparation::Once
    }

    fn variant(&self) -> Option<Variant> {
        Some(Variant::Mapped)
    }

    fn limits(&self) -> Vec<Limit> {
        vec![Limit::Frames, Limit::Crc]
    }

    fn prepare(&self, task: &Task<'_>) -> Result<Outcome> {
        let expected = fill_and_close(task, self.size, read_bytes(task.quick))?;
        let payload = (expected.count() * self.size as u64) as f64;
        let space = machine::space(task.directory)?;
        let metrics = [
            ("length_per_payload", space.length as f64 / payload),
            ("allocated_per_payload", space.allocated as f64 / payload),
        ];
        Ok(Outcome::new(expected, metrics))
    }

    fn measure(&self, task: &Task<'_>) -> Result<Outcome> {
        let expected = task.expected.clone().context("nothing was prepared")?;
        let subject = task.open()?;
        let mut rates = Vec::new();
        for _ in 0..3 {
            let (mut next, mut wrong) = (0, 0_u64);
            let start = Instant::now();
            let count = subject.scan(&mut |payload| {
                wrong += u64::from(number_of(payload) != Some(next));
                next += 1;
            })?;
            rates.push(count as f64 / start.elapsed().as_secs_f64());
            ensure!(wrong == 0, "{wrong} records with a wrong number");
            ensure!(next == expected.count(), "{next} records, not {}", expected.count());
        }
        subject.close()?;
        let again = rates[1].max(rates[2]);
        Ok(Outcome::new(expected, [("rate", rates[0]), ("rate_again", again)]))
    }
}
