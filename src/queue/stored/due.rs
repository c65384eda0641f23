//! Finds how long jobs have waited for a worker.
//!
//! Invariant: that costs at most two reads, whatever the number of jobs.

use super::read::{self, RunReader, StoredJob};
use super::state::State;
use super::status::Delay;
use crate::error::Result;
use crate::log::Log;

/// The earliest time since which a job can run. Call [`State::end_delays`] first.
pub(crate) fn oldest_due_millis(log: &Log, state: &State) -> Result<Option<u64>> {
    let undated = state.ready().oldest_undated().and_then(|id| state.tracked(id));
    let undated = undated.map_or(Ok(None), |job| read::tracked_job(log, &job))?;
    let plain = state.backlog.runs().next().map_or(Ok(None), |run| RunReader::new(log, run).next())?;
    Ok(undated.iter().chain(&plain).map(due_millis).chain(state.first_due_millis()).min())
}

/// A reminder that a worker has given back has no delay in its status, but still in its record.
fn due_millis(job: &StoredJob) -> u64 {
    job.header.status.delay().map_or(job.header.pushed_millis, Delay::end_millis)
}
