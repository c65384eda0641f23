//! Kills a writer right after an append has returned, and counts the records that are gone.
//!
//! The writer kills itself, so that no background thread gets time to catch up.

use std::path::Path;
use std::time::Duration;

use anyhow::{Context, Result, anyhow};
use rustix::process::{Signal, getpid, kill_process};
use serde::{Deserialize, Serialize};

use crate::child::start;
use crate::level::Level;
use crate::payload::{Expected, Payloads};
use crate::task::{Outcome, Task};

/// The appends before one kill.
struct Trial {
    name: &'static str,
    size: usize,
    batch: usize,
    calls: u64,
    /// The safest level that runs this trial. With a sync for each append, a burst would take long.
    up_to: Level,
}

/// Small records, large records, batches and bursts can each take another path through a library.
const TRIALS: [Trial; 4] = [
    Trial { name: "small", size: 128, batch: 1, calls: 101, up_to: Level::PowerCut },
    Trial { name: "large", size: 16 << 10, batch: 1, calls: 11, up_to: Level::PowerCut },
    Trial { name: "batches", size: 1 << 10, batch: 3, calls: 41, up_to: Level::PowerCut },
    Trial { name: "burst", size: 128, batch: 1, calls: 2001, up_to: Level::Kill },
];

const PATIENCE: Duration = Duration::from_secs(120);

/// The sums of all trials.
#[derive(Clone, Copy, Debug, Default, Serialize, Deserialize)]
pub struct Loss {
    pub appended: u64,
    pub lost: u64,
}

impl std::fmt::Display for Loss {
    fn fmt(&self, f: &mut std::fmt::Formatter<'_>) -> std::fmt::Result {
        write!(f, "{} of {} records", self.lost, self.appended)
    }
}

/// Runs each trial in a new process, and reads its log in another.
pub fn count(subject: &str, level: Level, parent: &Path) -> Result<Loss> {
    let mut loss = Loss::default();
    for trial in TRIALS.iter().filter(|trial| level <= trial.up_to) {
        let directory = tempfile::tempdir_in(parent)?;
        let child = |phase: &[&str]| {
            let arguments = [&["one", "--subject", subject, "--level", level.argument()], phase].concat();
            start(&arguments, directory.path(), PATIENCE)?.map_err(|failure| anyhow!("{failure}"))
        };
        let written = child(&["--phase", "kill", "--workload", trial.name])?;
        let expected = written.expected.context("the writer has not said what it appended")?;
        let found = child(&["--phase", "verify", "--expected", &serde_json::to_string(&expected)?])?;
        loss.appended += expected.count();
        loss.lost += *found.metrics.get("lost").context("the reader has not counted")? as u64;
    }
    Ok(loss)
}

/// Runs in the writer's process, and returns only an error.
pub fn append_and_die(task: &Task<'_>, trial: &str) -> Result<Outcome> {
    let trial =
        TRIALS.iter().find(|it| it.name == trial).with_context(|| format!("no trial is called {trial}"))?;
    let count = trial.calls * trial.batch as u64;
    let subject = task.open()?;
    let mut payloads = Payloads::new(trial.size);
    // A failed append ends the process with an exit code, and the parent then ignores this line.
    Outcome::new(Expected { tail_may_be_lost: true, ..Expected::all(trial.size, count) }, []).print()?;
    for first in (0..count).step_by(trial.batch) {
        match trial.batch {
            1 => subject.append(payloads.one(first))?,
            batch => subject.append_batch(&payloads.many(first, batch))?,
        }
    }
    kill_process(getpid(), Signal::KILL)?;
    Err(anyhow!("the process has survived SIGKILL"))
}
