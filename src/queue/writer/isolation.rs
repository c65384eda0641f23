//! Lets a *suspect*, a job that was running at a crash, run alone in its process. All functions are pure.
//!
//! Invariant: each wait ends by itself. A job can hang, and a program may hold one job while it takes another.

use std::collections::{BTreeMap, BTreeSet};
use std::ops::Range;

type Millis = u64;

/// A suspect and any other job overlap only if one of them has run this long.
const FROM_ANY_JOB: Millis = 10_000;
/// The same for two suspects, if either has only one crash.
const FROM_SUSPECTS: Millis = 600_000;

#[derive(Debug, Clone, Copy, PartialEq, Eq, PartialOrd, Ord)]
struct Running {
    client: u32,
    is_suspect: bool,
    /// By the steady clock. A job that another owner has handed out can have begun before that clock did.
    start_millis: i128,
    id: u64,
    crashes: u8,
}

/// How much longer the running jobs of a client keep others from it. `None` if they do not.
#[derive(Debug, Default)]
pub(super) struct Waits {
    /// A suspect has just begun.
    pub(super) for_any_job: Option<Millis>,
    /// A suspect still runs, so takes skip the other suspects.
    pub(super) for_second_suspect: Option<Skip>,
    /// Another job has just begun, so takes wait if a suspect is next.
    pub(super) for_suspect: Option<Millis>,
}

/// For this time, takes skip the jobs with more crashes than these.
#[derive(Debug, Clone, Copy)]
pub(super) struct Skip {
    pub(super) most_crashes: u8,
    pub(super) time: Millis,
}

/// The running jobs of a queue with a backoff, except the borrowed ones.
#[derive(Debug, Default)]
pub(super) struct Isolation {
    by_id: BTreeMap<u64, Running>,
    by_client: BTreeSet<Running>,
    suspects: usize,
}

impl Isolation {
    pub(super) fn has(&self, id: u64) -> bool {
        self.by_id.contains_key(&id)
    }

    pub(super) fn has_suspects(&self) -> bool {
        self.suspects > 0
    }

    pub(super) fn start(&mut self, id: u64, client: u32, crashes: u8, start_millis: i128) {
        let job = Running { client, is_suspect: crashes > 0, start_millis, id, crashes };
        self.stop(id);
        self.by_id.insert(id, job);
        self.by_client.insert(job);
        self.suspects += usize::from(job.is_suspect);
    }

    pub(super) fn stop(&mut self, id: u64) {
        if let Some(job) = self.by_id.remove(&id) {
            self.by_client.remove(&job);
            self.suspects -= usize::from(job.is_suspect);
        }
    }

    pub(super) fn stop_all(&mut self, ids: &Range<u64>) {
        while let Some((&id, _)) = self.by_id.range(ids.clone()).next() {
            self.stop(id);
        }
    }

    pub(super) fn waits(&self, client: u32, clock_millis: u64) -> Waits {
        let left = |job: &Running, time: Millis| {
            // The default of `Disk::steady_millis` can go back.
            let age = job.start_millis.abs_diff(clock_millis.into()).try_into().ok()?;
            time.checked_sub(age).filter(|left| *left > 0)
        };
        let skip = |job: &Running, most_crashes: u8| {
            // The time grows, so that even jobs which take hours come apart in the end.
            let time = left(job, FROM_SUSPECTS * 4u64.pow(most_crashes.into()))?;
            Some(Skip { most_crashes, time })
        };
        let suspect = self.youngest(client, true);
        Waits {
            for_any_job: suspect.and_then(|job| left(job, FROM_ANY_JOB)),
            for_second_suspect: suspect.and_then(|job| (0..job.crashes).find_map(|most| skip(job, most))),
            for_suspect: self.youngest(client, false).and_then(|job| left(job, FROM_ANY_JOB)),
        }
    }

    fn youngest(&self, client: u32, is_suspect: bool) -> Option<&Running> {
        let at = |start_millis| Running { client, is_suspect, start_millis, id: 0, crashes: 0 };
        self.by_client.range(at(i128::MIN)..at(i128::MAX)).next_back()
    }
}
