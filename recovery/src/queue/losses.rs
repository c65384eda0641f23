//! `queue recover` and `queue dismiss` deal with the jobs that no repair brings back.
//!
//! Invariant: `queue health` fails until one of them has dealt with each loss.

use std::path::{Path, PathBuf};

use stonelog::Error;
use stonelog::internals::manifest::OffsetRanges;
use stonelog::internals::{BackupsInternals, MissingJobs, QueueReport, Recovering, dismiss_losses, names};

use super::change::{Report, with_queue};
use super::list::read_report;
use crate::address;
use crate::arguments::Directory;
use crate::exit::Failure;
use crate::output;

#[derive(Debug, clap::Args)]
pub(super) struct Recover {
    #[command(flatten)]
    directory: Directory,
    /// The directory or the URL of the queue's backups.
    backups: PathBuf,
}

#[derive(Debug, clap::Args)]
pub(super) struct Dismiss {
    #[command(flatten)]
    directory: Directory,
    /// Dismisses the loss, after which no repair and no backup brings the jobs back. Without it, the command
    /// only counts them.
    #[arg(long)]
    apply: bool,
}

pub(super) fn recover(arguments: &Recover) -> Result<Report, Failure> {
    let directory = &arguments.directory.path;
    let report = read_report(directory)?;
    let losses = &report.losses;
    if losses.freed_ids.is_empty() && report.missing.is_some_and(|missing| missing.await_repair()) {
        return Err(Failure::Said(format!(
            "the queue still has the segments of its damaged jobs, so a repair brings them back. Stop its \
             programs, and run: log-repair repair {} --search {} --apply",
            names::shell(directory),
            names::shell(&arguments.backups)
        )));
    }
    let mut recovering = Recovering::new(losses);
    let mut jobs = search_and_push(arguments, &losses.freed_offsets, &mut recovering)?;
    // If a job was moved after the last backup, only an earlier record has it. But once ids may have repeated, that
    // record could belong to another job.
    if recovering.lacks_jobs() && report.stats.uncounted_losses == 0 {
        let mut earlier = OffsetRanges::default();
        earlier.insert(0..losses.freed_offsets.iter().last().map_or(0, |offsets| offsets.end));
        jobs += search_and_push(arguments, &earlier, &mut recovering)?;
    }
    let left = read_report(directory)?.losses;
    Ok(Report::planned("recover", jobs.saturating_add(left.jobs)).applied(jobs))
}

/// Returns the number of jobs that have come back.
fn search_and_push(
    arguments: &Recover,
    offsets: &OffsetRanges,
    recovering: &mut Recovering,
) -> Result<u64, Failure> {
    let directory = &arguments.directory.path;
    let backups = address::backups(&arguments.backups)?;
    let mut jobs = 0;
    loop {
        let read = backups.read_records(directory, offsets, &mut |record| recovering.note(record));
        read.map_err(|error| of_backups(error, &arguments.backups))?;
        let has_more = recovering.is_full();
        jobs += with_queue(directory, |queue| recovering.push_into(queue))?;
        if !has_more {
            return Ok(jobs);
        }
    }
}

fn of_backups(error: Error, backups: &Path) -> Failure {
    let backups = names::shell(backups);
    match error {
        Error::NoLog { .. } => Failure::Said(format!("there is no backup in {backups}. Check the path")),
        Error::InvalidOption { why, .. } => Failure::Said(format!("{backups} cannot help: {why}")),
        other => other.into(),
    }
}

pub(super) fn dismiss(arguments: &Dismiss) -> Result<Report, Failure> {
    let directory = &arguments.directory.path;
    let QueueReport { losses, missing, .. } = read_report(directory)?;
    let damaged_jobs = missing.filter(MissingJobs::await_repair).map_or(0, |missing| missing.jobs);
    let jobs = losses.jobs.saturating_add(damaged_jobs);
    let report = Report::planned("dismiss", jobs);
    if !arguments.apply {
        return Ok(report);
    }
    with_queue(directory, dismiss_losses)?;
    Ok(report.applied(jobs))
}

/// Says what is lost, and what to do.
pub(super) fn what_and_advice(report: &QueueReport, directory: &Path) -> String {
    let losses = &report.losses;
    let what = match (losses.jobs, losses.may_be_more) {
        (0, _) => "damage hides whether the queue has lost jobs".to_string(),
        (jobs, true) => format!("the queue has lost at least {} to damage", output::count(jobs, "job")),
        (jobs, false) => format!("the queue has lost {} to damage", output::count(jobs, "job")),
    };
    if report.missing.as_ref().is_some_and(MissingJobs::await_repair) {
        return format!(
            "{what}. Try the repair first, because `log-repair queue dismiss` gives up damaged jobs too."
        );
    }
    let directory = names::shell(directory);
    let dismissal = format!("run: log-repair queue dismiss {directory} --apply");
    if losses.freed_ids.is_empty() {
        return format!("{what}. When you have dealt with that, {dismissal}");
    }
    let unlisted = match losses.unlisted_jobs {
        0 => String::new(),
        jobs => format!(", except {} whose ids it had no room for", output::count(jobs, "job")),
    };
    format!(
        "{what}. With a backup, `log-repair queue recover` pushes the jobs of freed segments again{unlisted}. To \
         give them up, {dismissal}"
    )
}
