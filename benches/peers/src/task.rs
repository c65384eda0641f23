//! Describes the task of one process and its result. Also contains functions that several workloads
//! use.
//!
//! Each measurement runs in its own process. Before the measurement, another process can prepare
//! the log. After the measurement, a third process opens the log and checks every record.

use std::collections::BTreeMap;
use std::io::Write;
use std::path::Path;
use std::time::Duration;

use anyhow::{Context, Result};
use hdrhistogram::Histogram;
use serde::{Deserialize, Serialize};

use crate::level::Level;
use crate::machine::MemoryWatch;
use crate::payload::{Check, Expected, Payloads};
use crate::subject::{Kind, Subject};

/// The results of a measurement, as numbers with names. The module `table` defines how each number
/// is shown.
pub type Metrics = BTreeMap<String, f64>;

pub const KIB: u64 = 1 << 10;
pub const MIB: u64 = 1 << 20;
pub const GIB: u64 = 1 << 30;

/// The task of one process.
pub struct Task<'a> {
    pub kind: &'a dyn Kind,
    /// A workload cannot open a log at any other level.
    pub level: Level,
    pub directory: &'a Path,
    /// Whether to use smaller sizes and shorter times. This gives only rough results.
    pub quick: bool,
    /// The records that the preparation wrote.
    pub expected: Option<Expected>,
}

impl Task<'_> {
    /// How long a workload runs if it has no fixed number of records.
    pub fn time_box(&self) -> Duration {
        Duration::from_millis(if self.quick { 250 } else { 1200 })
    }

    pub fn open(&self) -> Result<Box<dyn Subject>> {
        self.kind.open(self.directory, self.level).context("opening")
    }
}

/// The result of one process.
#[derive(Debug, Default, Serialize, Deserialize)]
pub struct Outcome {
    pub metrics: Metrics,
    /// The records that the log must contain now.
    pub expected: Option<Expected>,
}

impl Outcome {
    /// Creates a result from metrics and from the records that the log must contain now.
    pub fn new(
        expected: impl Into<Option<Expected>>,
        metrics: impl IntoIterator<Item = (&'static str, f64)>,
    ) -> Outcome {
        let metrics = metrics.into_iter().map(|(name, value)| (name.to_string(), value)).collect();
        Outcome { metrics, expected: expected.into() }
    }

    /// Prints the result as a line of JSON, for the parent process.
    pub fn print(&self) -> Result<()> {
        let mut out = std::io::stdout().lock();
        writeln!(out, "{}", serde_json::to_string(self)?)?;
        Ok(out.flush()?)
    }
}

/// Opens the log and checks every byte of every record.
pub fn verify(task: &Task<'_>) -> Result<Outcome> {
    let Some(expected) = task.expected.clone() else { return Ok(Outcome::default()) };
    let watch = MemoryWatch::start()?;
    let subject = task.open()?;
    let mut check = Check::new(expected);
    let count = subject.scan(&mut |payload| check.visit(payload)).context("reading all back")?;
    let lost = check.finish(count)?;
    subject.close()?;
    let (anonymous, _) = watch.peaks()?;
    Ok(Outcome::new(None, [("lost", lost as f64), ("read_anonymous", anonymous as f64)]))
}

/// Appends `bytes` of payloads in batches, without a sync. Returns the number of records.
pub fn fill(subject: &dyn Subject, size: usize, bytes: u64) -> Result<u64> {
    let count = bytes / size as u64;
    let mut payloads = Payloads::new(size);
    let mut next = 0;
    while next < count {
        let batch = (count - next).min(payloads.most() as u64) as usize;
        subject.append_batch(&payloads.many(next, batch))?;
        next += batch as u64;
    }
    Ok(count)
}

/// Fills a new log and closes it.
pub fn fill_and_close(task: &Task<'_>, size: usize, bytes: u64) -> Result<Expected> {
    let subject = task.open()?;
    let count = fill(&*subject, size, bytes)?;
    subject.sync()?;
    subject.close()?;
    Ok(Expected::all(size, count))
}

/// The total size of the payloads in a burst of appends without fsync.
pub fn burst_bytes(quick: bool) -> u64 {
    if quick { 16 * MIB } else { 48 * MIB }
}

/// The total size of the payloads in a long run of appends without fsync.
pub fn long_bytes(quick: bool) -> u64 {
    if quick { 128 * MIB } else { 512 * MIB }
}

/// The total size of the payloads in the logs that are read.
pub fn read_bytes(quick: bool) -> u64 {
    if quick { 32 * MIB } else { 256 * MIB }
}

/// An empty histogram for times in nanoseconds. The maximum is one minute, and the precision is
/// three digits.
pub fn latencies() -> Result<Histogram<u64>> {
    Ok(Histogram::new_with_bounds(1, 60_000_000_000, 3)?)
}
