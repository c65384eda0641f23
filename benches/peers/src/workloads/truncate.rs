//! Deletes the older half of a log of 256 MiB. Measures how long it takes until the deletion is
//! durable, and how much disk space it frees.

use std::time::Instant;

use anyhow::{Context, Result};

use crate::level::Level;
use crate::machine;
use crate::payload::Expected;
use crate::task::{KIB, MIB, Outcome, Task, fill_and_close};
use crate::workload::{Preparation, Workload};

pub struct Truncate;

const SIZE: usize = KIB as usize;

/// The size of the log, even with `--quick`. Truncating a smaller log may free no disk space.
const BYTES: u64 = 256 * MIB;

impl Workload for Truncate {
    fn name(&self) -> &str {
        "truncate"
    }

    fn size(&self) -> usize {
        SIZE
    }

    fn level(&self) -> Option<Level> {
        None
    }

    fn preparation(&self) -> Preparation {
        Preparation::EachRound
    }

    fn prepare(&self, task: &Task<'_>) -> Result<Outcome> {
        Ok(Outcome::new(fill_and_close(task, SIZE, BYTES)?, []))
    }

    fn measure(&self, task: &Task<'_>) -> Result<Outcome> {
        let expected = task.expected.clone().context("nothing was prepared")?;
        let half = expected.count() / 2;
        let before = machine::space(task.directory)?.allocated as f64;
        let subject = task.open()?;
        let start = Instant::now();
        subject.truncate_front(half)?;
        subject.sync()?;
        let seconds = start.elapsed().as_secs_f64();
        subject.close()?;
        let after = machine::space(task.directory)?.allocated as f64;
        let metrics = [("seconds", seconds), ("freed", (before - after) / before)];
        Ok(Outcome::new(Expected { given_up_below: half, ..expected }, metrics))
    }
}
