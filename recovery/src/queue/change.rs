//! The actions of `queue` that change jobs.
//!
//! Invariant: all ids are checked before the first change, so a typing error changes nothing.

use std::collections::BTreeSet;
use std::ffi::OsString;
use std::io::Read;
use std::path::Path;
use std::sync::Arc;
use std::time::Duration;

use anstyle::Style;
use serde::Serialize;
use stonelog::disk::OsDisk;
use stonelog::internals::{open_for_operator, queue_stats, try_push};
use stonelog::{JobState, Queue};

use super::list::{failure, find, jobs_in, name_of};
use crate::arguments::Directory;
use crate::exit::{Exit, Failure};
use crate::output::{self, GOOD, Output, SCHEMA_VERSION};

const LARGEST_JOB: u64 = 16 << 20;

#[derive(Debug, clap::Args)]
pub(super) struct Failed {
    #[command(flatten)]
    directory: Directory,
    /// The ids of failed jobs.
    #[arg(value_name = "ID", required_unless_present = "all")]
    ids: Vec<u64>,
    /// All failed jobs.
    #[arg(long, conflicts_with = "ids")]
    all: bool,
}

#[derive(Debug, clap::Args)]
pub(super) struct Discard {
    #[command(flatten)]
    failed: Failed,
    /// Removes the jobs for ever. Without it, the command only counts them.
    #[arg(long)]
    apply: bool,
}

#[derive(Debug, clap::Args)]
pub(super) struct Cancel {
    #[command(flatten)]
    directory: Directory,
    /// The ids of waiting, delayed or failed jobs.
    #[arg(value_name = "ID", required = true)]
    ids: Vec<u64>,
    /// Removes the jobs for ever. Without it, the command only counts them.
    #[arg(long)]
    apply: bool,
}

#[derive(Debug, clap::Args)]
pub(super) struct Clear {
    #[command(flatten)]
    directory: Directory,
    /// Removes the jobs for ever. Without it, the command only counts them.
    #[arg(long)]
    apply: bool,
}

#[derive(Debug, clap::Args)]
pub(super) struct Push {
    #[command(flatten)]
    directory: Directory,
    /// The job's bytes. With -, all of standard input is one job.
    job: OsString,
    /// No worker gets the job before this time has passed, such as 90s or 2h.
    #[arg(long, value_name = "TIME", value_parser = delay)]
    delay: Option<Duration>,
}

fn delay(text: &str) -> Result<Duration, &'static str> {
    let days = jiff::SpanRelativeTo::days_are_24_hours();
    let time =
        text.parse::<jiff::Span>().and_then(|span| span.to_duration(days)).and_then(Duration::try_from);
    time.map_err(|_| "give a time with a unit, such as 90s, 2h or 7d")
}

#[derive(Serialize)]
pub(super) struct Report {
    schema_version: u32,
    action: &'static str,
    applied: bool,
    jobs: u64,
    /// Workers had these, or they had ended.
    skipped: u64,
    /// Of a pushed job.
    id: Option<u64>,
}

impl Report {
    fn planned(action: &'static str, jobs: u64) -> Report {
        Report { schema_version: SCHEMA_VERSION, action, applied: false, jobs, skipped: 0, id: None }
    }

    fn applied(self, jobs: u64) -> Report {
        Report { applied: true, jobs, skipped: self.jobs.saturating_sub(jobs), ..self }
    }

    pub(super) fn print(&self, json: bool, output: &mut Output) -> Result<Exit, Failure> {
        let jobs = output::count(self.jobs, "job");
        match self.id {
            _ if json => output.json_line(self)?,
            _ if !self.applied => {
                let text =
                    format!("This would remove {jobs} for ever. Nothing was changed. To do it, add --apply.");
                output.paragraph(Style::new(), &text)?;
            }
            _ if output.is_quiet() => {}
            Some(id) => output.paragraph(GOOD, &format!("Pushed job {id}."))?,
            None if self.action == "retry" => output.paragraph(GOOD, &format!("{jobs} can run again."))?,
            None => output.paragraph(GOOD, &format!("Removed {jobs}."))?,
        }
        if self.skipped == 0 {
            return Ok(Exit::Clean);
        }
        let skipped = output::count(self.skipped, "job");
        Err(Failure::Said(format!("left out {skipped}: running, or ended meanwhile. List the jobs again")))
    }
}

fn with_queue<T>(directory: &Path, call: impl FnOnce(&Queue) -> stonelog::Result<T>) -> Result<T, Failure> {
    let queue = open_for_operator(Arc::new(OsDisk), directory).map_err(failure)?;
    // The change is durable, so a failed close must not make the operator repeat it. Dropping only logs that.
    call(&queue).map_err(failure)
}

impl Failed {
    fn ids(&self) -> Result<BTreeSet<u64>, Failure> {
        let mut jobs = jobs_in(&self.directory.path, Some(JobState::Failed));
        if self.all {
            return jobs.map(|job| job.map(|job| job.id).map_err(failure)).collect();
        }
        for id in &self.ids {
            let state = find(&mut jobs, &self.directory.path, *id)?.state;
            if state != JobState::Failed {
                return Err(Failure::Said(format!(
                    "job {id} is {}, not failed. Nothing was changed",
                    name_of(state)
                )));
            }
        }
        Ok(self.ids.iter().copied().collect())
    }

    /// A job that has just failed is not durable yet. Any change syncs it, so that the list has it.
    fn fresh_ids(&self) -> Result<BTreeSet<u64>, Failure> {
        with_queue(&self.directory.path, |queue| queue.retry_failed([]))?;
        self.ids()
    }
}

pub(super) fn retry(arguments: &Failed) -> Result<Report, Failure> {
    let ids = arguments.fresh_ids()?;
    let report = Report::planned("retry", ids.len() as u64);
    Ok(report.applied(with_queue(&arguments.directory.path, |queue| queue.retry_failed(ids))?))
}

pub(super) fn discard(arguments: &Discard) -> Result<Report, Failure> {
    if !arguments.apply {
        return Ok(Report::planned("discard", arguments.failed.ids()?.len() as u64));
    }
    let ids = arguments.failed.fresh_ids()?;
    let report = Report::planned("discard", ids.len() as u64);
    Ok(report.applied(with_queue(&arguments.failed.directory.path, |queue| queue.discard_failed(ids))?))
}

pub(super) fn cancel(arguments: &Cancel) -> Result<Report, Failure> {
    let directory = &arguments.directory.path;
    let ids: BTreeSet<u64> = arguments.ids.iter().copied().collect();
    let mut jobs = jobs_in(directory, None);
    // The worker of a job that looks running may be dead. Only the opening finds that out.
    ids.iter().try_for_each(|id| find(&mut jobs, directory, *id).map(drop))?;
    // Its open files would keep space that a full queue needs.
    drop(jobs);
    let report = Report::planned("cancel", ids.len() as u64);
    if !arguments.apply {
        return Ok(report);
    }
    Ok(report.applied(with_queue(directory, |queue| queue.cancel(ids))?))
}

pub(super) fn clear(arguments: &Clear) -> Result<Report, Failure> {
    let directory = &arguments.directory.path;
    if arguments.apply {
        return Ok(Report::planned("clear", 0).applied(with_queue(directory, Queue::clear)?));
    }
    check_is_queue(directory)?;
    let stats = queue_stats(Arc::new(OsDisk), directory)?.unwrap_or_default();
    Ok(Report::planned("clear", stats.waiting + stats.failed))
}

fn check_is_queue(directory: &Path) -> Result<(), Failure> {
    jobs_in(directory, None).get(u64::MAX).map(drop).map_err(failure)
}

pub(super) fn push(arguments: &Push) -> Result<Report, Failure> {
    let directory = &arguments.directory.path;
    check_is_queue(directory)?;
    let job =
        if arguments.job == "-" { standard_input()? } else { arguments.job.as_encoded_bytes().to_vec() };
    let ids =
        with_queue(directory, |queue| try_push(queue, vec![&job], arguments.delay.unwrap_or_default()))?;
    let full = "the queue has reached its size, so nothing was pushed. Start workers, or discard failed jobs";
    let ids = ids.ok_or(Failure::Said(full.to_string()))?;
    Ok(Report { id: Some(ids.start), ..Report::planned("push", 1).applied(1) })
}

fn standard_input() -> Result<Vec<u8>, Failure> {
    let mut job = Vec::new();
    match std::io::stdin().lock().take(LARGEST_JOB + 1).read_to_end(&mut job) {
        Ok(bytes) if bytes as u64 <= LARGEST_JOB => Ok(job),
        Ok(_) => Err(Failure::Said("standard input has more than the 16 MiB of a job. Split it".to_string())),
        Err(error) => {
            Err(Failure::Said(format!("reading standard input failed: {error}. Nothing was pushed")))
        }
    }
}
