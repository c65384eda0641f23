//! Tells why a queue drops jobs or takes them back, or why its calls wait although no worker can help.
//!
//! Invariant: a warning of a lasting state comes at most once a minute.

use std::time::Duration;

use super::Writer;
use crate::error::Error;

const PAUSE_MILLIS: u64 = 60_000;
const MOST_FOR_CLIENTS: usize = 100;
/// All jobs of a large batch are late at once.
const MOST_NAMED_JOBS: usize = 10;

/// Logs a message. A shared queue also keeps it for a client, because the owner's program may make no calls.
macro_rules! report {
    ($writer:expr, $level:ident $(, $field:ident = $value:expr)*; $message:literal) => {{
        tracing::$level!(directory = %$writer.log.directory().display(), $($field = $value,)* $message);
        let text = format!(concat!("{}" $(, " ", stringify!($field), "={:?}")*), $message $(, $value)*);
        $writer.warnings.keep(text);
    }};
}
pub(super) use report;

#[derive(Debug, Default)]
pub(super) struct Warnings {
    for_clients: Vec<String>,
    upkeep: Pause,
    drops: Pause,
    pushes: Pause,
    takes: Pause,
}

impl Warnings {
    pub(super) fn keep(&mut self, text: String) {
        if self.for_clients.len() < MOST_FOR_CLIENTS {
            self.for_clients.push(text);
        }
    }
}

#[derive(Debug, Default)]
pub(super) struct Pause {
    start_millis: Option<u64>,
}

impl Pause {
    /// Begins the next pause, if the last one is over. The clock can also go back.
    pub(super) fn begin(&mut self, now_millis: u64) -> bool {
        let is_over = self.start_millis.is_none_or(|start| start.abs_diff(now_millis) >= PAUSE_MILLIS);
        if is_over {
            self.start_millis = Some(now_millis);
        }
        is_over
    }
}

impl Writer {
    pub(in crate::queue) fn take_warnings(&mut self) -> Vec<String> {
        std::mem::take(&mut self.warnings.for_clients)
    }

    pub(super) fn failed_upkeep(&mut self, work: &'static str, error: &Error) {
        if let Ok(engine) = self.log.engine() {
            engine.upkeep_failed(work, error);
        }
        if self.warnings.upkeep.begin(self.now_millis()) {
            self.warnings.keep(format!("{work} has failed: {error}"));
        }
    }

    pub(super) fn warn_of_drops(&mut self) {
        if self.warnings.drops.begin(self.now_millis()) {
            report!(self, warn, dropped = self.state.totals.dropped;
                "the queue is full, and drops its oldest jobs. Start workers, discard failed jobs, or raise \
                 max_bytes or max_tracked_jobs");
        }
    }

    pub(super) fn warn_of_late_jobs(&mut self, ids: &[u64]) {
        let Some(limit) = self.settings.time_limit_millis().map(Duration::from_millis) else { return };
        for &id in ids.iter().take(MOST_NAMED_JOBS) {
            report!(self, warn, id = id, time_limit = tracing::field::debug(limit);
                "a job has exceeded its time limit, so this attempt has failed. Its worker is not interrupted. \
                 Give the job's own calls a timeout, call extend, or raise time_limit");
        }
        if ids.len() > MOST_NAMED_JOBS {
            report!(self, warn, jobs = ids.len() - MOST_NAMED_JOBS; "more jobs have exceeded their time limit");
        }
    }

    /// A push has no room. That is usual while workers have something to do.
    pub(super) fn warn_if_pushes_stall(&mut self) {
        let failed = self.state.failed_jobs();
        let delayed = self.state.delayed_jobs();
        let can_none_run = failed + delayed > 0 && !self.state.has_ready();
        let is_stalled = can_none_run && failed + delayed > self.state.running_jobs();
        if is_stalled && self.warnings.pushes.begin(self.now_millis()) {
            report!(self, warn, failed = failed, delayed = delayed;
                "pushes have no room, because failed or delayed jobs fill the queue. Call retry_failed or \
                 discard_failed to make room, use shorter delays, or raise max_bytes or max_tracked_jobs");
        }
    }

    /// A take has no job. That is usual unless jobs are ready.
    pub(super) fn warn_if_takes_stall(&mut self) {
        let is_stalled = self.room_to_track() == 0 && self.state.backlog.jobs() > 0;
        if is_stalled && self.warnings.takes.begin(self.now_millis()) {
            report!(self, warn, running = self.state.running_jobs(),
                delayed = self.state.delayed_jobs(), failed = self.state.failed_jobs(),
                max_tracked_jobs = self.settings.most_tracked();
                "new jobs wait, because too many jobs are running, delayed or failed. Acknowledge jobs, call \
                 retry_failed or discard_failed, or raise max_tracked_jobs");
        }
    }
}
