//! The part of `stat` for a log that is a queue.

use std::io;
use std::path::Path;
use std::sync::Arc;
use std::time::Duration;

use anstyle::Style;
use serde::Serialize;
use stonelog::internals::{QueueSettings, queue_report};
use stonelog::{Error, WhenFull};

use super::damage;
use super::owner::{self, SHORT_PATIENCE};
use crate::output::{self, BAD, ODD, Output};
use crate::read_only::ReadOnlyDisk;

pub(super) const STALLED: &str = "jobs wait because the queue is at its max_tracked_jobs. Raise that option, or \
                                  remove failed or delayed jobs";

#[derive(Serialize)]
pub(crate) struct Queue {
    waiting: u64,
    delayed: u64,
    running: u64,
    failed: u64,
    dropped: u64,
    lost: u64,
    uncounted_losses: u64,
    damage: Option<String>,
    oldest_millis: Option<u64>,
    oldest_due_millis: Option<u64>,
    taking_processes: Option<u64>,
    owner_error: Option<String>,
    tracked_jobs: u64,
    stalled: bool,
    options: Options,
}

/// A queue that is not shared stores only its two limits.
#[derive(Serialize)]
struct Options {
    shared: bool,
    max_bytes: Option<u64>,
    when_full: Option<&'static str>,
    max_attempts: Option<u32>,
    backoff_millis: Option<[u64; 2]>,
    time_limit_millis: Option<u64>,
    max_tracked_jobs: u64,
}

pub(super) fn millis(time: Duration) -> u64 {
    time.as_millis().try_into().unwrap_or(u64::MAX)
}

fn exact(millis: u64) -> String {
    format!("{:#}", jiff::SignedDuration::from_millis(millis.try_into().unwrap_or(i64::MAX)))
}

/// In whole seconds.
pub(super) fn rounded(millis: u64) -> String {
    exact(millis - millis % 1000)
}

impl Options {
    fn of(settings: &QueueSettings, shared: bool) -> Options {
        let when_full = match settings.when_full {
            WhenFull::Refuse => "refuse",
            WhenFull::DropOldest => "drop_oldest",
            _ => "wait",
        };
        Options {
            shared,
            max_bytes: settings.max_bytes,
            when_full: shared.then_some(when_full),
            max_attempts: settings.max_attempts,
            backoff_millis: settings.backoff.map(|(first, longest)| [first, longest].map(millis)),
            time_limit_millis: settings.time_limit.map(millis),
            max_tracked_jobs: settings.max_tracked_jobs,
        }
    }

    fn text(&self) -> String {
        let options = [
            self.shared.then(|| "shared".to_string()),
            self.max_bytes.map(|bytes| format!("max_bytes {}", output::bytes(bytes))),
            self.when_full.map(|name| format!("when_full {name}")),
            self.max_attempts.map(|attempts| format!("max_attempts {attempts}")),
            self.backoff_millis.map(|pauses| format!("backoff {}", pauses.map(exact).join(" to "))),
            self.time_limit_millis.map(|limit| format!("time_limit {}", exact(limit))),
            Some(format!("max_tracked_jobs {}", self.max_tracked_jobs)),
        ];
        options.into_iter().flatten().collect::<Vec<_>>().join(", ")
    }
}

impl Queue {
    /// Returns `None` for a plain log.
    pub(crate) fn read(disk: &ReadOnlyDisk, directory: &Path) -> stonelog::Result<Option<Queue>> {
        let report = match queue_report(Arc::new(disk.clone()), directory) {
            // The rest of the summary shows the damage. The queue of a later release shows as a log.
            Err(Error::Damaged(_) | Error::NotAQueue { .. }) => None,
            report => report?,
        };
        let Some(mut report) = report else { return Ok(None) };
        let owner_error = owner::update(&mut report, directory, SHORT_PATIENCE).err();
        let stats = &report.stats;
        let missing = report.missing.as_ref().filter(|missing| damage::needs_action(missing));
        Ok(Some(Queue {
            waiting: stats.waiting,
            delayed: stats.delayed,
            running: stats.running,
            failed: stats.failed,
            dropped: stats.dropped,
            lost: stats.lost,
            uncounted_losses: stats.uncounted_losses,
            damage: missing.map(|missing| damage::what_and_advice(missing, directory)),
            oldest_millis: stats.oldest.map(millis),
            oldest_due_millis: stats.oldest_due.map(millis),
            taking_processes: stats.taking_processes,
            owner_error: owner_error.as_ref().map(owner::explain),
            tracked_jobs: report.tracked_jobs,
            stalled: report.is_stalled,
            options: Options::of(&report.settings, report.is_shared),
        }))
    }

    pub(crate) fn show(&self, output: &mut Output) -> io::Result<()> {
        let Queue { waiting, delayed, running, failed, dropped, lost, .. } = self;
        let delayed = if *delayed > 0 { format!(" ({delayed} delayed)") } else { String::new() };
        let jobs = format!("{waiting} waiting{delayed}, {running} running, {failed} failed");
        output.field(Style::new(), "queue", &jobs)?;
        if let Some(millis) = self.oldest_millis {
            output.field(Style::new(), "oldest job", &format!("pushed {} ago", rounded(millis)))?;
        }
        if let Some(millis) = self.oldest_due_millis {
            output.field(Style::new(), "oldest due", &format!("has waited {}", rounded(millis)))?;
        }
        if let Some(count) = self.taking_processes {
            let processes = if count == 1 { "process takes" } else { "processes take" };
            output.field(Style::new(), "workers", &format!("{count} {processes} jobs"))?;
        }
        if let Some(error) = &self.owner_error {
            output.field(ODD, "workers", &format!("not known: {error}"))?;
        }
        if self.stalled {
            output.field(BAD, "stalled", STALLED)?;
        }
        output.field(Style::new(), "options", &self.options.text())?;
        if *dropped > 0 || *lost > 0 {
            output.field(ODD, "jobs gone", &format!("{dropped} dropped for space, {lost} lost to damage"))?;
        }
        if self.uncounted_losses > 0 {
            output.field(BAD, "jobs gone", "damage has hidden whether more jobs were lost")?;
        }
        if let Some(damage) = &self.damage {
            output.field(BAD, "damage", damage)?;
        }
        Ok(())
    }
}
