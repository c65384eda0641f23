//! Finds how long jobs have waited for a worker.
//!
//! Invariant: that costs at most two reads, whatever the number of jobs.

use super::read::{self, RunReader};
use super::state::State;
use crate::error::Result;
use crate::log::Log;

/// The earliest time since which a job can run. Call [`State::end_delays`] first.
pub(crate) fn oldest_due_millis(log: &Log, state: &State) -> Result<Option<u64>> {
    let undated = state.ready().oldest_undated().and_then(|id| state.tracked(id));
    let undated = undated.map_or(Ok(None), |job| read::tracked_job(log, &job))?;
    let plain = state.backlog.runs().next().map_or(Ok(None), |run| RunReader::new(log, run).next())?;
    Ok(undated.iter().chain(&plain).map(|job| job.header.pushed_millis).chain(state.first_due_millis()).min())
}
