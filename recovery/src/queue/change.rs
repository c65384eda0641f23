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
use stonelog::internals::{open_for_operator, queue_stats, try_push_with};
use stonelog::{JobState, PushOptions, Queue};

use super::list::{check_is_queue, failure, find, jobs_in, name_of};
use crate::arguments::Directory;
use crate::exit::{Exit, Failure};
use crate::output::{self, GOOD, Output, SCHEMA_VERSION};
use crate::time::parse_duration;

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
    /// No worker gets the job before this time has passed, such as 90s, 2h or 90d. At most 3653d.
    #[arg(long, value_name = "TIME", value_parser = parse_duration)]
    delay: Option<Duration>,
    /// From -128 to 127. Higher ones run first.
    #[arg(long, value_name = "N", default_value_t = 0, allow_negative_numbers = true)]
    priority: i8,
    /// Stores nothing if a job with this key waits, is delayed or runs. From 1 to 255 bytes.
    #[arg(long)]
    key: Option<OsString>,
}

#[derive(Debug, clap::Args)]
pub(super) struct RunNow {
    #[command(flatten)]
    directory: Directory,
    /// The ids of delayed jobs.
    #[arg(value_name = "ID", required = true)]
    ids: Vec<u64>,
}

#[derive(Serialize)]
pub(super) struct Report {
    schema_version: u32,
    action: &'static str,
    applied: bool,
    jobs: u64,
    /// Workers had these, or they had ended. For `recover`, they stay lost.
    skipped: u64,
    /// Of a pushed job, or of the one that already had its key.
    id: Option<u64>,
}

impl Report {
    pub(super) fn planned(action: &'static str, jobs: u64) -> Report {
        Report { schema_version: SCHEMA_VERSION, action, applied: false, jobs, skipped: 0, id: None }
    }

    pub(super) fn applied(self, jobs: u64) -> Report {
        Report { applied: true, jobs, skipped: self.jobs.saturating_sub(jobs), ..self }
    }

    pub(super) fn print(&self, json: bool, output: &mut Output) -> Result<Exit, Failure> {
        let jobs = output::count(self.jobs, "job");
        match self.id {
            _ if json => output.json_line(self)?,
            _ if !self.applied && self.action == "dismiss" => {
                let text = format!(
                    "This would dismiss all losses so far ({jobs} counted). No repair and no backup could bring \
                     their jobs back afterwards. Nothing was changed. To do it, add --apply."
                );
                output.paragraph(Style::new(), &text)?;
            }
            _ if !self.applied => {
                let text =
                    format!("This would remove {jobs} for ever. Nothing was changed. To do it, add --apply.");
                output.paragraph(Style::new(), &text)?;
            }
            _ if output.is_quiet() => {}
            Some(id) if self.jobs == 0 => {
                output.paragraph(GOOD, &format!("Job {id} has this key, so nothing was pushed."))?
            }
            None if self.action == "run-now" => output.paragraph(GOOD, &format!("{jobs} can run now."))?,
            Some(id) => output.paragraph(GOOD, &format!("Pushed job {id}."))?,
            None if self.action == "retry" => output.paragraph(GOOD, &format!("{jobs} can run again."))?,
            None if self.action == "recover" => output.paragraph(GOOD, &format!("Recovered {jobs}."))?,
            None if self.action == "dismiss" => {
                output.paragraph(GOOD, &format!("Dismissed all losses so far ({jobs} counted)."))?
            }
            None => output.paragraph(GOOD, &format!("Removed {jobs}."))?,
        }
        if self.skipped == 0 {
            return Ok(Exit::Clean);
        }
        let skipped = output::count(self.skipped, "job");
        if self.action == "recover" {
            return Err(Failure::Said(format!(
                "these backups cannot bring back {skipped}. Try other backups, or accept the loss with \
                 `log-repair queue dismiss`"
            )));
        }
        Err(Failure::Said(format!("left out {skipped}: running, or ended meanwhile. List the jobs again")))
    }
}

pub(super) fn with_queue<T>(
    directory: &Path,
    call: impl FnOnce(&Queue) -> stonelog::Result<T>,
) -> Result<T, Failure> {
    let queue = open_for_operator(Arc::new(OsDisk), directory).map_err(failure)?;
    // The change is durable, so a failed close must not make the operator repeat it. Dropping only logs that.
    call(&queue).map_err(failure)
}

fn ids_in_state(directory: &Path, ids: &[u64], wanted: JobState) -> Result<BTreeSet<u64>, Failure> {
    let mut jobs = jobs_in(directory, None);
    for id in ids {
        let state = find(&mut jobs, directory, *id)?.state;
        if state != wanted {
            let [state, wanted] = [state, wanted].map(name_of);
            return Err(Failure::Said(format!("job {id} is {state}, not {wanted}. Nothing was changed")));
        }
    }
    Ok(ids.iter().copied().collect())
}

/// A job that has just failed is not durable yet. Any change syncs it, so that the list has it.
fn sync(directory: &Path) -> Result<(), Failure> {
    with_queue(directory, |queue| queue.retry_failed([])).map(drop)
}

impl Failed {
    fn ids(&self) -> Result<BTreeSet<u64>, Failure> {
        if self.all {
            let jobs = jobs_in(&self.directory.path, Some(JobState::Failed));
            return jobs.map(|job| job.map(|job| job.id).map_err(failure)).collect();
        }
        ids_in_state(&self.directory.path, &self.ids, JobState::Failed)
    }

    fn apply(
        &self,
        action: &'static str,
        change: fn(&Queue, BTreeSet<u64>) -> stonelog::Result<u64>,
    ) -> Result<Report, Failure> {
        let directory = &self.directory.path;
        let run = |queue: &Queue, ids: BTreeSet<u64>| {
            let report = Report::planned(action, ids.len() as u64);
            Ok(report.applied(change(queue, ids)?))
        };
        if !self.all {
            sync(directory)?;
            let ids = self.ids()?;
            return with_queue(directory, |queue| run(queue, ids));
        }
        // Each opening replays the queue, so the one that makes the change also lists the jobs.
        with_queue(directory, |queue| {
            let ids = queue.jobs(Some(JobState::Failed)).map(|job| job.map(|job| job.id));
            run(queue, ids.collect::<stonelog::Result<_>>()?)
        })
    }
}

pub(super) fn retry(arguments: &Failed) -> Result<Report, Failure> {
    arguments.apply("retry", Queue::retry_failed)
}

pub(super) fn run_now(arguments: &RunNow) -> Result<Report, Failure> {
    let directory = &arguments.directory.path;
    sync(directory)?;
    let ids = ids_in_state(directory, &arguments.ids, JobState::Delayed)?;
    let report = Report::planned("run-now", ids.len() as u64);
    Ok(report.applied(with_queue(directory, |queue| queue.run_now(ids))?))
}

pub(super) fn discard(arguments: &Discard) -> Result<Report, Failure> {
    if !arguments.apply {
        return Ok(Report::planned("discard", arguments.failed.ids()?.len() as u64));
    }
    arguments.failed.apply("discard", Queue::discard_failed)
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

pub(super) fn push(arguments: &Push) -> Result<Report, Failure> {
    let directory = &arguments.directory.path;
    check_is_queue(directory)?;
    let job =
        if arguments.job == "-" { standard_input()? } else { arguments.job.as_encoded_bytes().to_vec() };
    let mut options =
        PushOptions::new().delay(arguments.delay.unwrap_or_default()).priority(arguments.priority);
    if let Some(key) = &arguments.key {
        options = options.key(key.as_encoded_bytes());
    }
    let pushed = with_queue(directory, |queue| try_push_with(queue, vec![&job], &options))?;
    let full = "the queue has reached its size, so nothing was pushed. Start workers, or discard failed jobs";
    let pushed = pushed.ok_or(Failure::Said(full.to_string()))?;
    Ok(Report { id: Some(pushed.id), ..Report::planned("push", 0).applied(pushed.is_new.into()) })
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
