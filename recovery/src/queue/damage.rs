//! Says which jobs a queue lacks, and what to do. All commands use these words.
//!
//! Invariant: no command calls a queue fine while a repair or another restore could bring back its jobs.

use std::path::Path;
use std::sync::Arc;

use stonelog::internals::{Gap, MissingJobs, names, queue_report};

use crate::output;
use crate::read_only::ReadOnlyDisk;

/// Whether a repair or another restore could help. `queue health` reports any other loss until it is dismissed.
pub(crate) fn needs_action(missing: &MissingJobs) -> bool {
    missing.gap != Gap::GivenUp
}

pub(crate) fn what(missing: &MissingJobs) -> String {
    let jobs = match (missing.jobs, missing.may_be_more) {
        (0, _) => "an unknown number of jobs".to_string(),
        (jobs, true) => format!("at least {}", output::count(jobs, "job")),
        (jobs, false) => output::count(jobs, "job"),
    };
    match missing.gap {
        Gap::Damaged(_) => format!("the queue lacks {jobs}, because records are damaged or missing"),
        Gap::GivenUp => format!("the queue lacks {jobs}, whose records a repair has given up"),
        Gap::BeforeStart => format!("the queue lacks {jobs}, whose records are before the start of its log"),
    }
}

pub(crate) fn advice(missing: &MissingJobs, directory: &Path) -> String {
    if !missing.await_repair() {
        return "if it was restored to a point, restore a whole backup instead. Otherwise, start its program, \
                which counts these jobs as lost"
            .to_string();
    }
    let directory = names::shell(directory);
    format!("stop its programs, and repair it with a backup. To see how, run: log-repair plan {directory}")
}

pub(super) fn what_and_advice(missing: &MissingJobs, directory: &Path) -> String {
    format!("{}. {}", what(missing), output::capital(&advice(missing, directory)))
}

/// Like [`what_and_advice`], and also says how to do without the jobs.
pub(super) fn what_and_choices(missing: &MissingJobs, directory: &Path) -> String {
    if !missing.await_repair() {
        return what_and_advice(missing, directory);
    }
    let repair = advice(missing, directory);
    format!("{}. To give them up, use `log-repair queue dismiss`. To get them back, {repair}", what(missing))
}

/// The jobs that no repair of a queue's log brings back.
pub(crate) struct GivenUp {
    jobs: u64,
    may_be_more: bool,
    /// Whether the queue's program has not seen the loss yet.
    pub(crate) is_new: bool,
    /// Whether `queue recover` could bring back some of them.
    has_freed_jobs: bool,
}

impl GivenUp {
    /// Returns `None` if there are none, and for a plain log.
    pub(crate) fn find(directory: &Path) -> Option<GivenUp> {
        // If the log cannot be read, no program has opened it since its damage, and has given up a job.
        let report = queue_report(Arc::new(ReadOnlyDisk::of(directory)), directory).ok()??;
        let awaited = report.missing.as_ref().filter(|missing| missing.await_repair());
        let jobs = report.stats.lost.saturating_sub(awaited.map_or(0, |missing| missing.jobs));
        let may_be_more = report.stats.uncounted_losses > awaited.map_or(0, |it| it.may_be_more.into());
        let is_new = report.missing.as_ref().is_some_and(|missing| missing.gap == Gap::BeforeStart);
        let has_freed_jobs = !report.losses.freed_ids.is_empty();
        (jobs > 0 || may_be_more).then_some(GivenUp { jobs, may_be_more, is_new, has_freed_jobs })
    }

    /// For example "3 jobs stay lost".
    pub(crate) fn clause(&self) -> String {
        match (self.jobs, self.may_be_more) {
            (0, _) => "jobs may stay lost".to_string(),
            (1, false) => "1 job stays lost".to_string(),
            (jobs, false) => format!("{jobs} jobs stay lost"),
            (jobs, true) => format!("{jobs} or more jobs stay lost"),
        }
    }

    pub(crate) fn sentence(&self) -> String {
        if self.has_freed_jobs {
            return format!(
                "{} in any repair, because the queue has freed damaged segments. `log-repair queue recover` \
                 pushes their jobs again from a backup",
                self.clause()
            );
        }
        format!(
            "{}, because the queue has given up on them for good. It does not run such a job, even if a repair \
             brings back its record",
            self.clause()
        )
    }
}
