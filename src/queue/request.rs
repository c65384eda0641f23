//! What a handle asks of a queue's writer, and what it gets back. The writer can be in another process.
//!
//! Invariant: a request about a running job names its [`Holder`]. So a late or repeated one never disturbs
//! the next attempt.

use std::borrow::Cow;
use std::path::Path;
use std::time::Duration;

use super::push_options::{PushOptions, Pushed};
use super::settings::Settings;
use super::stored::list::{JobInfo, Query};
use super::stored::read::StoredJob;
use super::stored::record;
use super::stored::stats::QueueStats;
use super::stored::status::Holder;
use crate::error::{Error, QueueLimit, Result};

/// The records of one [`Change`] are atomic, so they must fit into one step of the smallest reserve.
pub(super) const IDS_IN_A_CHANGE: usize = 64;
const LONGEST_REASON: usize = 1000;

pub(super) fn full(directory: &Path, limit: QueueLimit) -> Error {
    Error::QueueFull { directory: directory.to_path_buf(), limit }
}

/// Each job is a slice or a copy of the caller's bytes.
#[derive(Debug, Clone, PartialEq, Eq)]
pub(super) struct Push<'a> {
    pub(super) jobs: Vec<Cow<'a, [u8]>>,
    pub(super) options: PushOptions,
}

impl<'a> Push<'a> {
    pub(super) fn new(
        jobs: impl IntoIterator<Item = impl Into<Cow<'a, [u8]>>>,
        options: &PushOptions,
    ) -> Self {
        Push { jobs: jobs.into_iter().map(Into::into).collect(), options: options.clone() }
    }

    /// Refuses what no queue could take before it copies anything, because that copy may not fit into memory.
    pub(super) fn copied(jobs: &[impl AsRef<[u8]>], options: &PushOptions) -> Result<Self> {
        Settings::default().check_sizes(jobs)?;
        Ok(Push::new(jobs.iter().map(|job| job.as_ref().to_vec()), options))
    }
}

/// The limit that keeps a push out.
#[derive(Debug, Clone, Copy, PartialEq, Eq, PartialOrd, Ord)]
pub(super) enum Lack {
    Bytes,
    Tracking,
}

#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(super) struct Take {
    pub(super) most_jobs: u64,
    /// The first job comes whatever its size.
    pub(super) most_bytes: u64,
    pub(super) is_borrowed: bool,
}

impl Take {
    pub(super) const ONE: Take = Take { most_jobs: 1, most_bytes: u64::MAX, is_borrowed: false };

    pub(super) fn counted(most_jobs: usize, most_bytes: usize) -> Take {
        Take { most_jobs: most_jobs as u64, most_bytes: most_bytes as u64, is_borrowed: false }
    }

    pub(super) fn borrowed(most_jobs: usize, most_bytes: usize) -> Take {
        Take { is_borrowed: true, ..Take::counted(most_jobs, most_bytes) }
    }
}

/// A job that was handed out.
#[derive(Debug)]
pub(super) struct Taken {
    pub(super) id: u64,
    pub(super) attempts: u32,
    pub(super) holder: Holder,
    pub(super) pushed_millis: u64,
    pub(super) bytes: Bytes,
}

#[derive(Debug)]
pub(super) enum Bytes {
    Stored(StoredJob),
    Received(Vec<u8>),
}

impl Taken {
    pub(super) fn payload(&self) -> &[u8] {
        match &self.bytes {
            Bytes::Stored(job) => job.payload(),
            Bytes::Received(bytes) => bytes,
        }
    }

    pub(super) fn held(&self) -> Held {
        let stored_bytes = record::stored_bytes(self.payload().len()).try_into().unwrap_or(u32::MAX);
        Held { id: self.id, holder: self.holder, stored_bytes }
    }
}

/// Names one attempt of a job.
#[derive(Debug, Clone, Copy, PartialEq, Eq, PartialOrd, Ord)]
pub(super) struct Held {
    pub(super) id: u64,
    pub(super) holder: Holder,
    pub(super) stored_bytes: u32,
}

/// What a client tells a new owner of a job that it has.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(super) struct Restated {
    pub(super) held: Held,
    pub(super) attempts: u32,
    /// Since the job was taken or extended.
    pub(super) age_millis: u64,
    /// Since 1970.
    pub(super) taken_millis: u64,
    pub(super) standing: Standing,
}

/// Whether the id of a taken job can have gone to another job since. Only an owner of release 0.1.8 does that.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(super) enum Standing {
    Durable,
    /// Only the stored record of its attempt proves that it is still the same job.
    Unsynced,
    /// The same, after a failure that may have cost it.
    Doubtful,
}

/// It comes with an answer that a client with an interval gets before the sync.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(super) struct Stamp {
    /// The records of the call end here at the latest.
    pub(super) end: u64,
    /// Whether the answer has a job that is not durable.
    pub(super) has_unsynced_jobs: bool,
}

/// Tells processes apart, even those of two containers that have the same id.
#[derive(Debug, Clone, Copy, PartialEq, Eq, PartialOrd, Ord)]
pub(super) struct Identity {
    pub(super) process_id: u32,
    pub(super) random: u64,
}

/// The part that a client has in stopping late jobs.
#[derive(Debug, Clone, Copy, Default)]
pub(super) struct Supervision {
    /// See [`Request::Supervise`].
    pub(super) token: Option<u64>,
    /// Whether it has ever sent [`Request::SeizeLate`].
    pub(super) is_supervisor: bool,
}

/// A worker's text, of a bounded length. It is empty if the worker gave none.
#[derive(Debug, Clone, Default, PartialEq, Eq)]
pub(super) struct Reason(String);

impl Reason {
    pub(super) fn new(text: &str) -> Reason {
        let start = (0..=text.len().min(LONGEST_REASON)).rev().find_map(|end| text.get(..end));
        Reason(start.unwrap_or_default().to_string())
    }

    pub(super) fn as_str(&self) -> &str {
        &self.0
    }
}

/// How a worker gives a job back.
#[derive(Debug, Clone, PartialEq, Eq)]
pub(super) enum Return {
    /// No worker has seen it, so the attempt does not count.
    Unseen,
    Failed(Reason),
    After(Duration),
    SetAside(Reason),
    /// A supervisor has stopped its worker.
    TimeLimit,
}

impl Return {
    /// Whether the worker relies on a result that a power cut could take back. A restart outlasts a short delay.
    pub(super) fn must_be_durable(&self) -> bool {
        match self {
            Return::SetAside(_) => true,
            Return::After(delay) => *delay > Duration::from_secs(1),
            Return::Unseen | Return::Failed(_) | Return::TimeLimit => false,
        }
    }
}

/// A change to jobs that no worker has. Its result is the number of jobs that it has changed.
#[derive(Debug, Clone, PartialEq, Eq)]
pub(super) enum Change {
    RetryFailed(Vec<u64>),
    DiscardFailed(Vec<u64>),
    Cancel(Vec<u64>),
    RunNow(Vec<u64>),
    /// Cancels some of the jobs below this id, unless there is none.
    ClearBelow(u64),
}

#[derive(Debug, Clone, PartialEq, Eq)]
pub(super) enum Request {
    Take(Take),
    /// Waits as a take does, but takes nothing.
    AwaitJob {
        is_borrowed: bool,
        /// Whether another command is sure to follow, so that the later waiters can sleep until then.
        will_take: bool,
    },
    Ack(Vec<Held>),
    AckAndTake(Held),
    GiveBack(Held, Return),
    Extend(Held),
    Change(Change),
    /// Makes earlier changes durable.
    Sync,
    List(Query),
    Stats,
    Settings,
    NextId,
    /// Gets a number, or `Done` if no job has the key.
    IdOfKey(Vec<u8>),
    /// Gives the caller the token by which its supervisor names it.
    Supervise(u64),
    /// Gets the late job of the process with this token, or `Late` if that attempt has ended. Otherwise it gets
    /// the milliseconds until a job can be late, or `Done` without a time limit.
    SeizeLate(u64),
    DismissLosses,
    /// Has the record of a job, from a backup. Gets 1 if the queue lacked that job, and otherwise 0.
    Recover(Vec<u8>),
}

/// Any call to the writer. Only a push borrows from its caller.
#[derive(Debug)]
pub(super) enum Command<'a> {
    Push(Push<'a>),
    Request(Request),
}

impl Command<'_> {
    pub(super) fn into_owned(self) -> Command<'static> {
        match self {
            Command::Push(push) => {
                Command::Push(Push::new(push.jobs.into_iter().map(Cow::into_owned), &push.options))
            }
            Command::Request(request) => Command::Request(request),
        }
    }
}

impl From<Request> for Command<'_> {
    fn from(request: Request) -> Self {
        Command::Request(request)
    }
}

#[derive(Debug)]
pub(super) enum Reply {
    Done,
    /// There was no job, or no room, in time.
    Nothing,
    /// It names the first job.
    Pushed(Pushed),
    /// The jobs of a take.
    Taken(Vec<Taken>),
    /// The jobs of any other request.
    Granted(Vec<Taken>),
    /// The caller no longer has the job with this id. Its other jobs are done.
    Late(u64),
    Number(u64),
    Jobs(Vec<JobInfo>),
    Stats(QueueStats),
    Settings(Settings),
}

impl Reply {
    pub(super) fn jobs(&self) -> &[Taken] {
        match self {
            Reply::Taken(jobs) | Reply::Granted(jobs) => jobs,
            _ => &[],
        }
    }
}
