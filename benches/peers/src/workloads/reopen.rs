//! Measures how long it takes to open a log again, after a clean close and after SIGKILL. The clock
//! stops when the log is ready to accept records.
//!
//! One process fills the log with records of 1 KiB and closes it, or kills itself. Another process
//! opens the log. The files stay in the page cache. Each process reports its peak usage of
//! anonymous memory. It also reports its peak resident memory (VmHWM), which includes mapped files.

use std::time::Instant;

use anyhow::{Context, Result};
use rustix::process::{Signal, getpid, kill_process};

use crate::level::Level;
use crate::limits::Limit;
use crate::machine::MemoryWatch;
use crate::payload::Expected;
use crate::task::{GIB, KIB, MIB, Metrics, Outcome, Task, fill};
use crate::workload::{Preparation, Workload};

struct Reopen {
    name: String,
    bytes: u64,
    killed: bool,
}

const SIZE: usize = KIB as usize;

pub fn all() -> Vec<Box<dyn Workload>> {
    let sizes = [("256m", GIB / 4), ("1g", GIB), ("4g", 4 * GIB)];
    let clean = sizes.map(|(label, bytes)| Reopen { name: format!("reopen-{label}"), bytes, killed: false });
    let killed = sizes.map(|(label, bytes)| Reopen { name: format!("killed-{label}"), bytes, killed: true });
    clean.into_iter().chain(killed).map(|reopen| Box::new(reopen) as Box<dyn Workload>).collect()
}

impl Workload for Reopen {
    fn name(&self) -> &str {
        &self.name
    }

    fn size(&self) -> usize {
        SIZE
    }

    fn level(&self) -> Option<Level> {
        self.killed.then_some(Level::Kill)
    }

    fn preparation(&self) -> Preparation {
        if self.killed { Preparation::EachRound } else { Preparation::OnceAlone }
    }

    fn rounds(&self, asked: usize) -> usize {
        // If the writer is killed, every round needs a new log. Filling a large log takes long, so
        // a large log has only one round.
        if self.killed && self.bytes > GIB / 4 { 1 } else { asked.min(3) }
    }

    fn grows_from(&self) -> Option<(String, f64)> {
        let kind = if self.killed { "killed" } else { "reopen" };
        match self.bytes {
            GIB => Some((format!("{kind}-256m"), 4.0)),
            bytes if bytes > GIB => Some((format!("{kind}-1g"), 4.0)),
            _ => None,
        }
    }

    fn is_quick(&self) -> bool {
        self.bytes < GIB
    }

    fn limits(&self) -> Vec<Limit> {
        if self.killed && self.bytes < GIB { vec![Limit::CopyAndSync] } else { Vec::new() }
    }

    fn prepare(&self, task: &Task<'_>) -> Result<Outcome> {
        let bytes = if task.quick { self.bytes.min(64 * MIB) } else { self.bytes };
        let watch = MemoryWatch::start()?;
        let subject = task.open()?;
        let start = Instant::now();
        let count = fill(&*subject, SIZE, bytes)?;
        let rate = count as f64 / start.elapsed().as_secs_f64();
        if !self.killed {
            subject.sync()?;
            subject.close()?;
        }
        let (anonymous, _) = watch.peaks()?;
        let metrics = [("fill_rate", rate), ("fill_anonymous", anonymous as f64)];
        let expected = Expected::all(SIZE, count);
        let outcome = Outcome::new(expected, metrics);
        if self.killed {
            outcome.print()?;
            kill_process(getpid(), Signal::KILL)?;
        }
        Ok(outcome)
    }

    fn measure(&self, task: &Task<'_>) -> Result<Outcome> {
        let expected = task.expected.clone().context("nothing was prepared")?;
        let watch = MemoryWatch::start()?;
        let start = Instant::now();
        let subject = task.open()?;
        let seconds = start.elapsed().as_secs_f64();
        let (anonymous, high_water) = watch.peaks()?;
        let facts: Metrics =
            subject.facts().into_iter().map(|(name, value)| (name.to_string(), value)).collect();
        subject.close()?;
        let metrics =
            [("seconds", seconds), ("anonymous", anonymous as f64), ("high_water", high_water as f64)];
        let mut outcome = Outcome::new(expected, metrics);
        outcome.metrics.extend(facts);
        Ok(outcome)
    }
}
