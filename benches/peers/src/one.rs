//! The child process: runs one phase of a workload with one of the measured libraries. Prints the
//! result as a line of JSON.

use std::path::PathBuf;

use anyhow::{Context, Result, ensure};
use clap::{Args, ValueEnum};

use crate::level::Level;
use crate::limits::{self, Limit};
use crate::payload::Expected;
use crate::subject::Kind;
use crate::task::{self, Task};
use crate::workload::Workload;
use crate::workloads;
use crate::{audit, queues, subjects};

/// A phase of a measurement.
#[derive(Clone, Copy, PartialEq, Eq, Debug, ValueEnum)]
pub enum Phase {
    Prepare,
    Measure,
    Verify,
    /// Append records while strace traces the system calls.
    Trace,
    /// Append the records of the trial that `--workload` names, and die.
    Kill,
}

/// The arguments from the parent.
#[derive(Args, Debug)]
pub struct One {
    #[arg(long)]
    pub phase: Phase,
    #[arg(long, default_value = "")]
    pub workload: String,
    #[arg(long)]
    pub subject: String,
    #[arg(long)]
    pub level: Option<Level>,
    #[arg(long)]
    pub directory: PathBuf,
    #[arg(long)]
    pub quick: bool,
    /// The result of the previous phase, as JSON.
    #[arg(long)]
    pub expected: Option<String>,
}

/// Runs the phase and prints the result.
pub fn run(one: &One) -> Result<()> {
    let expected: Option<Expected> = one.expected.as_deref().map(serde_json::from_str).transpose()?;
    let limit = Limit::by_name(&one.subject);
    let kind = match limit {
        Some(_) => limits::KIND,
        None => kind(&one.subject)?,
    };
    let lowest = kind.offers().iter().map(|(level, _)| *level).min();
    let level = one.level.or(lowest).context("the subject offers no level")?;
    ensure!(kind.offers_level(level), "{} has no setting that just survives {level}", kind.name());
    let task = Task { kind, level, directory: &one.directory, quick: one.quick, expected };
    let outcome = match (one.phase, limit) {
        (Phase::Prepare, None) => workload(&one.workload)?.prepare(&task)?,
        (Phase::Measure, None) => workload(&one.workload)?.measure(&task)?,
        (Phase::Prepare, Some(limit)) => limit.prepare(&task, workload(&one.workload)?.size())?,
        (Phase::Measure, Some(limit)) => limit.measure(&task, workload(&one.workload)?.size())?,
        (Phase::Verify, _) => task::verify(&task)?,
        (Phase::Trace, _) => audit::trace::appends(&task)?,
        (Phase::Kill, _) => audit::kill::append_and_die(&task, &one.workload)?,
    };
    outcome.print()
}

fn kind(name: &str) -> Result<&'static dyn Kind> {
    let found = subjects::all().into_iter().chain(queues::kinds()).find(|kind| kind.name() == name);
    found.with_context(|| format!("no subject is called {name}"))
}

fn workload(name: &str) -> Result<Box<dyn Workload>> {
    let found = workloads::all().into_iter().find(|workload| workload.name() == name);
    found.with_context(|| format!("no workload is called {name}"))
}
