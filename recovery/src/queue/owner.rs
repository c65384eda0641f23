//! Asks the process that serves a shared queue for what the files do not say.
//!
//! Invariant: a command that only shows something still does so if the owner is frozen, or out of its reach.

use std::path::Path;
use std::time::Duration;

use stonelog::internals::{QueueReport, Visit, running_jobs_of_owner, stats_of_owner};
use stonelog::{Error, JobInfo, JobState};

use crate::lock;
use crate::output::Output;
use crate::system;

/// For the commands that can do without an answer.
pub(super) const SHORT_PATIENCE: Duration = Duration::from_secs(3);

/// The library's text warns that the call may have stored something, which a question cannot.
pub(super) fn explain(error: &Error) -> String {
    match error {
        Error::Unanswered { pid: Some(pid), why, .. } => format!("process {pid} {why}"),
        Error::Unanswered { pid: None, why, .. } => format!("the owner {why}"),
        other => other.to_string(),
    }
}

/// Replaces the counts from the files by those of the owner, which are newer and include the processes.
pub(super) fn update(report: &mut QueueReport, directory: &Path, patience: Duration) -> stonelog::Result<()> {
    let visit =
        if report.is_shared { stats_of_owner(system::disk(), directory, patience)? } else { Visit::NoOwner };
    match visit {
        // The owner does not notice a store that vanishes while it has the queue open.
        Visit::Answer(stats) if report.missing.is_some() => {
            report.stats.taking_processes = stats.taking_processes
        }
        Visit::Answer(stats) => report.stats = stats,
        // A program may have the queue for itself, which only Linux shows.
        Visit::NoOwner if cfg!(target_os = "linux") && lock::holder(directory).is_none() => {
            report.stats.taking_processes = Some(0);
        }
        Visit::NoOwner | Visit::Refused => {}
    }
    Ok(())
}

/// Finds out who has the running jobs of a list, one page at a time.
pub(super) struct Workers<'a> {
    directory: &'a Path,
    page: Vec<JobInfo>,
    has_ended: bool,
}

impl Workers<'_> {
    pub(super) fn of(directory: &Path) -> Workers<'_> {
        Workers { directory, page: Vec::new(), has_ended: false }
    }

    /// The jobs must come in the order of their ids.
    pub(super) fn add_to(&mut self, job: &mut JobInfo, output: &mut Output) {
        if job.state != JobState::Running {
            return;
        }
        if !self.has_ended && self.page.last().is_none_or(|last| last.id < job.id) {
            self.page = self.ask(job.id, output);
            self.has_ended = self.page.is_empty();
        }
        if let Some(running) = self.page.iter().find(|running| running.id == job.id) {
            *job = running.clone();
        }
    }

    fn ask(&self, from_id: u64, output: &mut Output) -> Vec<JobInfo> {
        match running_jobs_of_owner(system::disk(), self.directory, from_id, SHORT_PATIENCE) {
            Ok(Visit::Answer(jobs)) => return jobs,
            Ok(Visit::NoOwner | Visit::Refused) => {}
            Err(error) => {
                output.remark(&format!("it is not known who has the running jobs: {}", explain(&error)))
            }
        }
        Vec::new()
    }
}
