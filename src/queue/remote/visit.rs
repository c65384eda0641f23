//! What only the owner of a shared queue knows, for a command that must not open it.
//!
//! Invariant: these requests only read. A visitor has no lock file, so it could keep no job and no receipt.

use std::path::Path;
use std::sync::Arc;
use std::time::Duration;

use super::member::Member;
use super::messages::{Message, decode_reply};
use crate::disk::Disk;
use crate::error::{Error, Result};
use crate::queue::options::{QueueOptions, User};
use crate::queue::request::{Reply, Request};
use crate::queue::stored::list::{JobInfo, JobState, PAGE_JOBS, Query};
use crate::queue::stored::stats::QueueStats;
use crate::sharing::{Visit, visit};

/// The counts, with the processes that take jobs.
///
/// # Errors
/// [`Error::Unanswered`] after `patience`, and [`Error::Io`].
pub fn stats_of_owner(
    disk: Arc<dyn Disk>,
    directory: &Path,
    patience: Duration,
) -> Result<Visit<QueueStats>> {
    ask(disk, directory, Request::Stats, patience, |reply| match reply {
        Reply::Stats(stats) => Some(stats),
        _ => None,
    })
}

/// One page of the running jobs, with their processes. It is empty after the last.
///
/// # Errors
/// See [`stats_of_owner`].
pub fn running_jobs_of_owner(
    disk: Arc<dyn Disk>,
    directory: &Path,
    from_id: u64,
    patience: Duration,
) -> Result<Visit<Vec<JobInfo>>> {
    let query = Query { state: Some(JobState::Running), from_id, most_jobs: PAGE_JOBS };
    ask(disk, directory, Request::List(query), patience, |reply| match reply {
        Reply::Jobs(jobs) => Some(jobs),
        _ => None,
    })
}

fn ask<T>(
    disk: Arc<dyn Disk>,
    directory: &Path,
    request: Request,
    patience: Duration,
    unpack: fn(Reply) -> Option<T>,
) -> Result<Visit<T>> {
    let host = disk.sharing_host(directory).map_err(|error| Error::io("opening", directory, None, error))?;
    let Some(host) = host else { return Ok(Visit::NoOwner) };
    let role = Member::new(QueueOptions { user: User::Operator, ..QueueOptions::new().disk(disk) });
    let call = Message::Command(request.into()).encode();
    visit(host.as_ref(), &role, &call, patience, |answer| unpack(decode_reply(answer)?))
}
