//! What the writer knows of the processes that take jobs. All functions are pure.
//!
//! Invariant: nothing here is stored. Each client tells a new owner all of it again, in its greeting.

use std::collections::{BTreeMap, BTreeSet};

use crate::queue::request::{Held, Identity, Supervision};
use crate::queue::stored::status::Holder;

/// A worker that asks for jobs without waiting counts as taking for this long.
const TAKING_MILLIS: u64 = 60_000;

#[derive(Debug, Default)]
pub(in crate::queue) struct Processes {
    by_client: BTreeMap<u32, Process>,
    /// When each take has got its jobs, since 1970. Those that have ended stay until [`Self::keep_only_takes`].
    takes: BTreeMap<Holder, u64>,
    /// Numbers the takes of a queue that is not shared.
    last_unshared_take: u32,
}

#[derive(Debug, Default)]
struct Process {
    /// `None` until the client has greeted this owner.
    identity: Option<Identity>,
    /// When it last asked for a job, by the steady clock.
    asked_millis: Option<u64>,
    watched: Option<Watched>,
    /// For a supervisor, the attempts that it has seized without getting the answer.
    unclaimed: Option<BTreeSet<Holder>>,
}

#[derive(Debug)]
struct Watched {
    token: u64,
    /// When the time limit of each job has begun, by the steady clock. It stays until the process lets go of
    /// the job, even if the attempt has ended.
    starts: BTreeMap<Held, i128>,
}

impl Processes {
    pub(super) fn unshared(process_id: u32) -> Processes {
        let mut processes = Processes::default();
        processes.introduce(Holder::UNSHARED, Identity { process_id, random: 0 }, Supervision::default());
        processes
    }

    pub(in crate::queue) fn introduce(&mut self, client: u32, identity: Identity, supervision: Supervision) {
        let process = self.by_client.entry(client).or_default();
        process.identity = Some(identity);
        process.unclaimed = supervision.is_supervisor.then(BTreeSet::new);
        if let Some(token) = supervision.token {
            self.supervise(client, token);
        }
    }

    pub(super) fn keep_only(&mut self, living: &BTreeSet<u32>) {
        self.by_client.retain(|client, _| *client == Holder::UNSHARED || living.contains(client));
    }

    pub(super) fn process_id(&self, client: u32) -> Option<u32> {
        Some(self.by_client.get(&client)?.identity?.process_id)
    }

    pub(super) fn next_unshared_take(&mut self) -> u32 {
        let number = self.last_unshared_take;
        self.last_unshared_take = number.wrapping_add(1);
        number
    }

    pub(super) fn note_asking(&mut self, client: u32, clock_millis: u64) {
        self.by_client.entry(client).or_default().asked_millis = Some(clock_millis);
    }

    /// Counts the processes that have lately asked for a job, or are among `workers`.
    pub(super) fn taking(&self, workers: impl Iterator<Item = u32>, clock_millis: u64) -> u64 {
        let is_recent = |asked: u64| asked.abs_diff(clock_millis) < TAKING_MILLIS;
        let asking = self.by_client.iter().filter(|(_, process)| process.asked_millis.is_some_and(is_recent));
        let mut distinct = BTreeSet::new();
        for client in asking.map(|(client, _)| *client).chain(workers) {
            distinct.insert(self.by_client.get(&client).and_then(|process| process.identity).ok_or(client));
        }
        distinct.len() as u64
    }

    pub(super) fn note_take(&mut self, holder: Holder, now_millis: u64) {
        self.takes.insert(holder, now_millis);
    }

    pub(super) fn taken_millis(&self, holder: Holder) -> Option<u64> {
        self.takes.get(&holder).copied()
    }

    /// Whether most takes have ended, so that it pays to look at all running jobs.
    pub(super) fn has_stale_takes(&self, running_jobs: u64) -> bool {
        self.takes.len() as u64 > 2 * running_jobs + 64
    }

    pub(super) fn keep_only_takes(&mut self, running: impl Iterator<Item = Holder>) {
        let earlier = std::mem::take(&mut self.takes);
        self.takes.extend(running.filter_map(|holder| Some((holder, *earlier.get(&holder)?))));
    }

    pub(super) fn supervise(&mut self, client: u32, token: u64) {
        self.by_client.entry(client).or_default().watched = Some(Watched { token, starts: BTreeMap::new() });
    }

    /// Whether the client is supervised, or has greeted as a supervisor.
    pub(super) fn is_in_supervision(&self, client: u32) -> bool {
        self.by_client
            .get(&client)
            .is_some_and(|process| process.watched.is_some() || process.unclaimed.is_some())
    }

    /// `None` unless the client is supervised.
    pub(super) fn starts_of(&mut self, client: u32) -> Option<&mut BTreeMap<Held, i128>> {
        Some(&mut self.by_client.get_mut(&client)?.watched.as_mut()?.starts)
    }

    /// `None` unless the client has greeted as a supervisor.
    pub(super) fn unclaimed_of(&mut self, client: u32) -> Option<&mut BTreeSet<Holder>> {
        self.by_client.get_mut(&client)?.unclaimed.as_mut()
    }

    /// The start and the attempt of the job whose time limit ends first.
    pub(super) fn oldest_supervised(&self, token: u64) -> Option<(i128, Held)> {
        let all = self.by_client.values().filter_map(|process| process.watched.as_ref());
        let starts = all.filter(|watched| watched.token == token).flat_map(|it| &it.starts);
        starts.filter(|(held, _)| !held.holder.is_borrowed).map(|(held, start)| (*start, *held)).min()
    }
}
