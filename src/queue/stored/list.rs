//! Lists the jobs of a queue without taking them.
//!
//! Invariant: a page has a bounded size, whatever the backlog.
#![expect(clippy::disallowed_types, reason = "this converts stored times, and reads no clock")]

use std::time::{Duration, SystemTime};

use super::read::{self, RunReader, StoredJob, TrackedReader};
use super::state::State;
use super::status::{Cause, Stage, Status};
use crate::error::Result;
use crate::log::Log;
use crate::manifest::OffsetRanges;

pub(crate) const PAGE_JOBS: u32 = 1000;
const PAGE_BYTES: usize = 1 << 20;

/// The state of a job. See [`Queue::jobs`](crate::Queue::jobs).
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
#[non_exhaustive]
pub enum JobState {
    /// The job is ready, so a worker can take it now.
    Waiting,
    /// The job is waiting for its delay or its backoff to end.
    Delayed,
    /// A worker has taken the job.
    Running,
    /// The job is set aside (a dead letter), and is not handed out unless you retry it.
    Failed,
}

impl JobState {
    pub(crate) const ALL: [JobState; 4] =
        [JobState::Waiting, JobState::Delayed, JobState::Running, JobState::Failed];

    fn of(status: &Status) -> JobState {
        match status.stage {
            Stage::Waiting | Stage::Due(_) => JobState::Waiting,
            Stage::Delayed(_) => JobState::Delayed,
            Stage::Running(_) => JobState::Running,
            Stage::Failed => JobState::Failed,
        }
    }
}

/// The description of a job that [`Queue::jobs`](crate::Queue::jobs),
/// [`Queue::job`](crate::Queue::job) and [`Queue::failed`](crate::Queue::failed) return.
#[derive(Debug, Clone, Eq)]
#[non_exhaustive]
pub struct JobInfo {
    /// See [`Job::id`](crate::Job::id).
    pub id: u64,
    /// The job's current state.
    pub state: JobState,
    /// How many times the job has been handed out.
    pub attempts: u32,
    /// The bytes that were pushed.
    pub bytes: Vec<u8>,
    /// When the job was pushed.
    pub pushed_at: SystemTime,
    /// When the job's delay ends.
    pub due_at: Option<SystemTime>,
    /// When the job's last attempt failed, in whole seconds. It is `None` while the job is running,
    /// and after a [`retry_after`](crate::Job::retry_after) of more than 30 days.
    pub failed_at: Option<SystemTime>,
    /// Why the job's last attempt failed. It is `None` if the worker gave no reason, or if the
    /// queue had no room to store the reason.
    pub reason: Option<String>,
    /// See [`PushOptions::priority`](crate::PushOptions::priority).
    pub priority: i8,
    /// See [`PushOptions::key`](crate::PushOptions::key).
    pub key: Option<Vec<u8>>,
    /// The id of the process that is running the job, as seen inside that process's own container.
    /// It is `None` if that process has been frozen since a new owner took over the queue. `==`
    /// ignores this field.
    pub process_id: Option<u32>,
    /// When that process took the job. It can be `None` for the same reason as `process_id`. `==`
    /// ignores this field.
    pub taken_at: Option<SystemTime>,
}

impl PartialEq for JobInfo {
    fn eq(&self, other: &JobInfo) -> bool {
        let plain =
            |it: &JobInfo| (it.id, it.state, it.attempts, it.pushed_at, it.due_at, it.failed_at, it.priority);
        plain(self) == plain(other)
            && self.bytes == other.bytes
            && self.reason == other.reason
            && self.key == other.key
    }
}

/// Which jobs a page has.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(crate) struct Query {
    pub(crate) state: Option<JobState>,
    pub(crate) from_id: u64,
    pub(crate) most_jobs: u32,
}

#[derive(Debug, Default)]
pub(crate) struct Page {
    /// By their ids. It is empty after the last page.
    pub(crate) jobs: Vec<JobInfo>,
    /// The records that could not be read. Their jobs are left out.
    pub(crate) damaged: OffsetRanges,
    bytes: usize,
}

impl Page {
    fn has_room(&self, query: &Query) -> bool {
        self.jobs.len() < query.most_jobs.min(PAGE_JOBS) as usize && self.bytes < PAGE_BYTES
    }

    fn add(&mut self, job: JobInfo) {
        self.bytes += job.bytes.len();
        self.jobs.push(job);
    }
}

pub(crate) fn page(log: &Log, state: &State, query: Query) -> Result<Page> {
    let is_wanted = |status: &Status| query.state.is_none_or(|wanted| wanted == JobState::of(status));
    let mut tracked = state.tracked_from(query.from_id).peekable();
    let mut runs = state.backlog.runs_from(query.from_id).take_while(|_| is_wanted(&Status::NEW)).peekable();
    let mut jobs = TrackedReader::new(log);
    let mut reasons = TrackedReader::new(log);
    let mut page = Page::default();
    while page.has_room(&query) {
        let next_tracked = tracked.peek().map_or(u64::MAX, |job| job.id);
        if let Some(run) = runs.next_if(|run| run.ids.start < next_tracked) {
            let mut reader = RunReader::from_id(log, run, query.from_id);
            while page.has_room(&query)
                && let Some(job) = reader.next()?
            {
                page.add(describe(&job, &Status::NEW, None));
            }
            reader.damaged.iter().for_each(|offsets| page.damaged.insert(offsets));
            continue;
        }
        let Some(next) = tracked.next() else { break };
        // A filter would look past the runs of this page, through all reminders, for each page again.
        if !is_wanted(&next.status) {
            continue;
        }
        if page.damaged.contains(next.offset) {
            continue;
        }
        let text = state.reasons.of(next.id).map(|at| reasons.reason(&at)).transpose()?;
        match jobs.read(&next)? {
            Some(job) => page.add(describe(&job, &next.status, text.flatten())),
            None => {
                read::damage_at(log, next.offset)?.iter().for_each(|offsets| page.damaged.insert(offsets))
            }
        }
    }
    Ok(page)
}

fn describe(job: &StoredJob, status: &Status, text: Option<String>) -> JobInfo {
    let failure = status.last_failure().filter(|_| status.holder().is_none());
    let reason = failure.and_then(|failure| match failure.cause {
        Cause::Worker => text,
        Cause::Crash => Some("its process crashed, or closed the queue, while the job was running".into()),
        Cause::TimeLimit => Some("it exceeded its time limit".into()),
    });
    let due_at = match status.stage {
        Stage::Delayed(delay) => Some(time_of(delay.end_millis())),
        _ => None,
    };
    JobInfo {
        id: job.header.id,
        state: JobState::of(status),
        attempts: status.attempts,
        bytes: job.payload().to_vec(),
        pushed_at: time_of(job.header.pushed_millis),
        due_at,
        failed_at: failure.map(|failure| time_of(u64::from(failure.seconds) * 1000)),
        reason,
        priority: job.label().priority,
        key: job.key(status).map(<[u8]>::to_vec),
        process_id: None,
        taken_at: None,
    }
}

pub(crate) fn time_of(millis: u64) -> SystemTime {
    // Each system, and Python, can show the times up to this one.
    const YEAR_9999: u64 = 253_370_764_800_000;
    SystemTime::UNIX_EPOCH + Duration::from_millis(millis.min(YEAR_9999))
}

pub(crate) fn millis_of(time: SystemTime) -> u64 {
    let since = time.duration_since(SystemTime::UNIX_EPOCH).unwrap_or_default();
    since.as_millis().try_into().unwrap_or(u64::MAX)
}
