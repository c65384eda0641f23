//! Ends attempts: by an acknowledgement, by a failure, or by the time limit.
//!
//! Invariant: only the holder of an attempt can end or extend it.

use std::time::Duration;

use super::Writer;
use super::events::unless_no_space;
use super::failure::{Circumstances, Ending, status_after};
use super::plan::Load;
use super::warnings::report;
use crate::error::Result;
use crate::log::Ticket;
use crate::queue::request::{Held, Reply, Return};
use crate::queue::stored::read;
use crate::queue::stored::record::{self, Event, Outcome, Tracked};
use crate::queue::stored::status::{Delay, Holder, Stage, Status};
use crate::support::mutant::{self, Mutant};

/// Reasons take at most this part of the queue's size, so that they do not crowd out jobs.
const REASONS_SHARE: u64 = 32;

/// What has become of an attempt.
enum Attempt {
    Running,
    /// The job is in the queue, but its holder has lost it.
    Replaced,
    /// Another worker has finished the job, or an earlier try of this call, or damage has cost it.
    Gone,
}

impl Writer {
    fn attempt(&self, held: &Held) -> Attempt {
        match self.state.tracked(held.id).map(|job| job.status.holder()) {
            Some(Some(_)) if mutant::on(Mutant::QueueLateWorkerHeard) => Attempt::Running,
            Some(holder) if holder == Some(held.holder) => Attempt::Running,
            None if self.state.backlog.run_with(held.id).is_none() => Attempt::Gone,
            _ => Attempt::Replaced,
        }
    }

    pub(super) fn has_time_limit(&self, holder: Holder) -> bool {
        !holder.is_borrowed && self.settings.time_limit_millis().is_some()
    }

    /// `is_repeat` says that an earlier owner may have got this call.
    pub(super) fn ack(&mut self, jobs: &[Held], is_repeat: bool) -> Result<(Reply, Option<Ticket>)> {
        let mut reply = Reply::Done;
        let mut ticket = None;
        for part in jobs.chunks(self.records_in_a_step().try_into().unwrap_or(usize::MAX)) {
            self.keep_reserve();
            let mut ends = Vec::new();
            for held in part {
                match self.attempt(held) {
                    Attempt::Running => {
                        // A worker knows only the job's own bytes.
                        let label_bytes = self.state.label(held.id).stored_bytes();
                        add_end(&mut ends, held.id, u64::from(held.stored_bytes) + label_bytes);
                    }
                    Attempt::Gone if is_repeat || !self.has_time_limit(held.holder) => {}
                    Attempt::Gone | Attempt::Replaced => reply = Reply::Late(held.id),
                }
            }
            if !ends.is_empty() {
                ticket = Some(self.append_essential(&ends)?);
            }
        }
        Ok((reply, ticket))
    }

    pub(super) fn give_back(&mut self, held: &Held, how: &Return, is_repeat: bool) -> Result<Reply> {
        if !matches!(self.attempt(held), Attempt::Running) {
            let is_late = !is_repeat && self.has_time_limit(held.holder);
            return Ok(if is_late { Reply::Late(held.id) } else { Reply::Done });
        }
        let (ending, text) = match how {
            Return::Unseen => (Ending::Unseen, ""),
            Return::TimeLimit => (Ending::TimeLimit, ""),
            Return::After(pause) => (Ending::After(*pause), ""),
            Return::Failed(_) if held.holder.is_borrowed => (Ending::Failed, ""),
            Return::Failed(reason) => (Ending::Failed, reason.as_str()),
            Return::SetAside(reason) => (Ending::SetAside, reason.as_str()),
        };
        self.end_attempt(held.id, ending)?;
        if !text.is_empty() {
            self.store_reason(held.id, text).map(Some).or_else(unless_no_space)?;
        }
        Ok(Reply::Done)
    }

    /// No pass wins back the space of a text. So it is admitted as a push is, or left out.
    fn store_reason(&mut self, id: u64, text: &str) -> Result<()> {
        let Some(job) = self.state.tracked(id) else { return Ok(()) };
        self.state.reasons.remove(&(id..id + 1));
        let bytes = record::stored_bytes(text.len());
        let has_room = self.state.reasons.bytes() + bytes <= self.settings.max_bytes() / REASONS_SHARE;
        if has_room && self.admit(Load { bytes, ..Load::default() })? {
            self.raise_version()?;
            self.append(&[Event::Reason { id, attempts: job.status.attempts, text }]).map(drop)?;
        }
        Ok(())
    }

    pub(super) fn excess_reason_bytes(&self) -> u64 {
        self.state.reasons.bytes().saturating_sub(self.settings.max_bytes() / REASONS_SHARE)
    }

    pub(super) fn forget_excess_reasons(&mut self) {
        report!(self, warn, bytes = self.excess_reason_bytes();
            "the queue removes reasons of failures, to fit its smaller max_bytes. It keeps their jobs");
        while self.excess_reason_bytes() > 0 {
            let Some(first) = self.state.reasons.before(u64::MAX).next() else { return };
            self.state.reasons.remove(&(first.id..first.id + 1));
        }
    }

    /// Takes a job back from its worker. That holds even after an error, but then only in memory.
    fn end_attempt(&mut self, id: u64, ending: Ending) -> Result<()> {
        self.keep_reserve();
        let Some(job) = self.state.tracked(id) else { return Ok(()) };
        let Some(holder) = job.status.holder() else { return Ok(()) };
        let returned = self.take_back(job, ending);
        if !holder.needs_record() && returned.status.stage == Stage::Waiting {
            return Ok(());
        }
        let appended = self.append_essential(&[Event::Status(returned)]);
        if appended.is_err() && returned.status.stage == Stage::Failed {
            self.unstored_failures.push(id);
        }
        appended.map(drop)
    }

    /// Stores that jobs are set aside, before others get their keys. Otherwise, a replay could find both alive.
    pub(super) fn store_failures(&mut self) -> Result<()> {
        while let Some(&id) = self.unstored_failures.last() {
            if let Some(job) = self.state.tracked(id) {
                self.append_essential(&[Event::Status(job)]).map(drop)?;
            }
            self.unstored_failures.pop();
        }
        Ok(())
    }

    /// For an end that no caller waits for.
    pub(super) fn end_attempt_or_warn(&mut self, id: u64, ending: Ending) {
        if let Err(error) = self.end_attempt(id, ending) {
            self.failed_upkeep("storing that a job is back in the queue", &error);
        }
    }

    /// Hands such ends to the system. Otherwise, a kill would count as a crash of jobs that no longer ran, and
    /// their pauses would begin again.
    pub(super) fn write_or_warn(&mut self) {
        if mutant::on(Mutant::QueueReturnUnwritten) {
            return;
        }
        if let Err(error) = self.log.engine().and_then(|engine| engine.flush()) {
            self.failed_upkeep("storing that a job is back in the queue", &error);
        }
    }

    /// Changes only the memory.
    pub(super) fn take_back(&mut self, job: Tracked, ending: Ending) -> Tracked {
        let random = self.settings.backoff().map_or(0, |_| self.disk.random());
        let circumstances = Circumstances {
            settings: self.settings,
            clock_millis: self.now_millis(),
            jitter: (random & 0xFF) as u8,
            spares_jobs: self.spares_jobs,
        };
        let returned = Tracked { status: status_after(job.status, ending, &circumstances), ..job };
        let returned = self.with_due_time(returned);
        if returned.status.stage == Stage::Failed && ending != Ending::SetAside {
            report!(self, warn, id = job.id, attempts = job.status.attempts;
                "a job has used up its attempts, and is set aside. The queue's method failed() lists such jobs");
        }
        self.state.track(returned);
        self.timers.stop(job.id);
        self.isolation.stop(job.id);
        self.wakes.pushers = true;
        returned
    }

    /// A reminder that comes back without an attempt has waited since the end of its delay, not since its push.
    /// After a takeover, only its own record says that.
    fn with_due_time(&self, job: Tracked) -> Tracked {
        if job.status != Status::NEW {
            return job;
        }
        // The next take reports a job that cannot be read.
        let stored = read::tracked_job(&self.log, &job).ok().flatten();
        let Some(delay) = stored.and_then(|stored| stored.header.status.delay()) else { return job };
        let stage = Stage::Due(Delay::new(delay.end_millis().min(self.now_millis()), 0));
        Tracked { status: Status { stage, ..job.status }, ..job }
    }

    pub(super) fn extend(&mut self, held: &Held) -> Reply {
        if !matches!(self.attempt(held), Attempt::Running) {
            return Reply::Late(held.id);
        }
        self.start_timer(held.id, held.holder, 0);
        Reply::Done
    }

    pub(super) fn start_timer(&mut self, id: u64, holder: Holder, age_millis: u64) {
        if self.has_time_limit(holder) {
            let start_millis = self.steady_millis().saturating_add(self.grace_millis(holder));
            self.timers.start(id, start_millis, age_millis);
        }
    }

    pub(super) fn start_isolation(&mut self, id: u64, holder: Holder, crashes: u8, age_millis: u64) {
        if self.follows_backoff(holder) {
            let start_millis = i128::from(self.steady_millis()) - i128::from(age_millis);
            self.isolation.start(id, holder.client, crashes, start_millis);
        }
    }

    /// The job whose time limit ends first, and the time that it has left.
    fn next_to_expire(&self) -> Option<(u64, Duration)> {
        let limit = self.settings.time_limit_millis()?;
        let (id, age) = self.timers.oldest(self.steady_millis())?;
        Some((id, Duration::from_millis(limit.saturating_sub(age))))
    }

    pub(in crate::queue) fn time_to_next_expiry(&self) -> Duration {
        self.next_to_expire().map_or(Duration::MAX, |(_, left)| left)
    }

    pub(in crate::queue) fn end_late_attempts(&mut self) {
        let mut late = Vec::new();
        while let Some((id, Duration::ZERO)) = self.next_to_expire() {
            self.timers.stop(id);
            late.push(id);
        }
        if late.is_empty() {
            return;
        }
        self.warn_of_late_jobs(&late);
        late.into_iter().for_each(|id| self.end_attempt_or_warn(id, Ending::TimeLimit));
        self.write_or_warn();
    }

    /// Ends the attempts and the delays whose time is up.
    pub(super) fn follow_clock(&mut self) {
        self.end_late_attempts();
        self.state.end_delays(self.now_millis());
    }
}

/// Jobs with consecutive ids share a record.
pub(super) fn add_end(ends: &mut Vec<Event<'_>>, id: u64, bytes: u64) {
    match ends.last_mut() {
        Some(Event::End { ids, job_bytes, .. }) if ids.end == id => {
            ids.end += 1;
            *job_bytes += bytes;
        }
        _ => ends.push(Event::End { ids: id..id + 1, outcome: Outcome::Finished, job_bytes: bytes }),
    }
}
