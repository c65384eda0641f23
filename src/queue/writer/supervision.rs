//! Lets one process stop the late job of another. It seizes the attempt, kills the worker, and gives the job back.
//!
//! Invariant: a seized attempt is durably the supervisor's. So no worker starts the job before the kill, and the
//! kill counts as no crash, even if it ends the owner.

use super::Writer;
use crate::error::Result;
use crate::queue::request::{Bytes, Held, Reply, Taken};
use crate::queue::stored::record::{Event, Tracked};
use crate::queue::stored::status::{Holder, Stage, Status};

/// A supervisor has this long after a time limit. It may be frozen, so the attempt then ends without it.
const GRACE_MILLIS: u64 = 30_000;

impl Writer {
    pub(super) fn grace_millis(&self, holder: Holder) -> u64 {
        if self.processes.is_in_supervision(holder.client) { GRACE_MILLIS } else { 0 }
    }

    /// Notes that the time limit of these jobs has begun, if their client is supervised.
    pub(super) fn watch(&mut self, client: u32, jobs: impl IntoIterator<Item = Held>, age_millis: u64) {
        if let Some(starts) = self.processes.starts_of(client) {
            let start = i128::from(self.disk.steady_millis()) - i128::from(age_millis);
            starts.extend(jobs.into_iter().map(|held| (held, start)));
        }
    }

    pub(super) fn unwatch(&mut self, client: u32, jobs: &[Held]) {
        let Some(starts) = self.processes.starts_of(client) else { return };
        for held in jobs {
            starts.remove(held);
        }
    }

    /// The answer with this job was lost. If it went to a supervisor, the late worker may still run the job. So
    /// the attempt then goes on until the supervisor asks again. Returns whether it does.
    pub(super) fn keep_for_supervisor(&mut self, job: &Tracked) -> bool {
        let Some(holder) = job.status.holder().filter(|holder| self.has_time_limit(*holder)) else {
            return false;
        };
        let Some(unclaimed) = self.processes.unclaimed_of(holder.client) else { return false };
        unclaimed.insert(holder);
        self.start_grace(job.id);
        true
    }

    fn start_grace(&mut self, id: u64) {
        self.timers.start(id, self.steady_millis().saturating_add(GRACE_MILLIS), 0);
    }

    /// See [`Request::SeizeLate`](crate::queue::request::Request::SeizeLate).
    pub(super) fn seize_late(&mut self, token: u64, supervisor: Holder) -> Result<Reply> {
        let Some(limit) = self.settings.time_limit_millis() else { return Ok(Reply::Done) };
        let Some((start, held)) = self.processes.oldest_supervised(token) else {
            return Ok(Reply::Number(limit));
        };
        let clock_millis = self.steady_millis();
        let age = u64::try_from(i128::from(clock_millis) - start).unwrap_or(0);
        if age < limit {
            return Ok(Reply::Number(limit - age));
        }
        let id = held.id;
        self.keep_reserve();
        let unclaimed = self.processes.unclaimed_of(supervisor.client);
        let can_seize = |holder| holder == held.holder || unclaimed.is_some_and(|it| it.remove(&holder));
        let running = self.state.tracked(id).filter(|job| job.status.holder().is_some_and(can_seize));
        let Some(running) = running else { return Ok(Reply::Late(id)) };
        let Some(job) = self.read_by_id(id)? else { return Ok(Reply::Late(id)) };
        let status = Status { stage: Stage::Running(supervisor), ..running.status };
        self.append_essential(&[Event::Status(Tracked { status, ..running })]).map(drop)?;
        self.start_grace(id);
        self.isolation.stop(id);
        self.note_take(supervisor);
        Ok(Reply::Granted(vec![Taken {
            id,
            attempts: status.attempts,
            holder: supervisor,
            pushed_millis: job.header.pushed_millis,
            bytes: Bytes::Stored(job),
        }]))
    }
}
