//! Times attempts, and ends them: by an acknowledgement, by a failure, or by the time limit.
//!
//! Invariant: only the holder of an attempt can end or extend it.

use std::ops::Range;
use std::time::Duration;

use super::failure::{Circumstances, Ending, status_after};
use super::isolation::Isolation;
use super::ledger::{Ledger, unless_no_space};
use super::losses;
use super::processes::Processes;
use super::reasons;
use super::timers::Timers;
use super::upkeep::Upkeep;
use super::warnings::report;
use crate::error::Result;
use crate::log::Ticket;
use crate::queue::request::{Held, Reply, Return};
use crate::queue::stored::read;
use crate::queue::stored::record::{Event, Outcome, Tracked};
use crate::queue::stored::status::{Delay, Holder, Stage, Status};
use crate::support::mutant::{self, Mutant};

/// A supervisor has this long after a time limit. It may be frozen, so the attempt then ends without it.
const GRACE_MILLIS: u64 = 30_000;
/// All jobs of a large batch are late at once.
const MOST_NAMED_JOBS: usize = 10;

/// What the writer knows of the running jobs, beyond their records.
pub(super) struct Attempts {
    pub(super) processes: Processes,
    timers: Timers,
    isolation: Isolation,
    /// The jobs that are set aside only in memory, because their record could not be appended.
    unstored_failures: Vec<u64>,
    /// Only an operator's command has the queue, and that sets no job aside.
    spares_jobs: bool,
}

/// What has become of an attempt.
enum Attempt {
    Running,
    /// The job is in the queue, but its holder has lost it.
    Replaced,
    /// Another worker has finished the job, or an earlier try of this call, or damage has cost it.
    Gone,
}

impl Attempts {
    pub(super) fn new(processes: Processes, spares_jobs: bool) -> Attempts {
        let (timers, isolation, unstored_failures) = Default::default();
        Attempts { processes, timers, isolation, unstored_failures, spares_jobs }
    }

    /// A program has joined the operator's command.
    pub(super) fn note_program(&mut self) {
        self.spares_jobs = false;
    }

    pub(super) fn isolation(&self) -> &Isolation {
        &self.isolation
    }

    fn stop_clocks(&mut self, ids: &Range<u64>) {
        self.timers.stop_all(ids);
        self.isolation.stop_all(ids);
    }

    /// Ends the attempts of the jobs that damage has cost. Any read can find such a job.
    pub(super) fn forget_lost(&mut self, ledger: &mut Ledger) {
        ledger.damage_mut().take_newly_lost().iter().for_each(|ids| self.stop_clocks(ids));
    }

    pub(super) fn stop_isolation(&mut self, id: u64) {
        self.isolation.stop(id);
    }

    /// `is_repeat` says that an earlier owner may have got this call.
    pub(super) fn ack(
        &mut self,
        ledger: &mut Ledger,
        upkeep: &mut Upkeep,
        jobs: &[Held],
        is_repeat: bool,
    ) -> Result<(Reply, Option<Ticket>)> {
        let mut reply = Reply::Done;
        let mut ticket = None;
        for part in jobs.chunks(ledger.records_in_a_step().try_into().unwrap_or(usize::MAX)) {
            upkeep.keep_reserve(ledger);
            let mut ends = Vec::new();
            for held in part {
                match attempt(ledger, held) {
                    Attempt::Running => {
                        // A worker knows only the job's own bytes.
                        let label_bytes = ledger.state().label(held.id).stored_bytes();
                        add_end(&mut ends, held.id, u64::from(held.stored_bytes) + label_bytes);
                    }
                    Attempt::Gone if is_repeat || !has_time_limit(ledger, held.holder) => {
                        // Its record was damaged while it ran. No repair and no backup may bring it back.
                        if ledger.damage().is_missing(held.id) {
                            add_end(&mut ends, held.id, 0);
                        }
                        losses::forget(ledger, held.id..held.id + 1)?;
                    }
                    Attempt::Gone | Attempt::Replaced => reply = Reply::Late(held.id),
                }
            }
            if !ends.is_empty() {
                ticket = Some(ledger.append_essential(&ends)?);
            }
            for end in &ends {
                if let Event::End { ids, .. } = end {
                    self.stop_clocks(ids);
                }
            }
        }
        Ok((reply, ticket))
    }

    pub(super) fn give_back(
        &mut self,
        ledger: &mut Ledger,
        upkeep: &mut Upkeep,
        held: &Held,
        how: &Return,
        is_repeat: bool,
    ) -> Result<Reply> {
        if !matches!(attempt(ledger, held), Attempt::Running) {
            let is_late = !is_repeat && has_time_limit(ledger, held.holder);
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
        self.end_attempt(ledger, upkeep, held.id, ending)?;
        if !text.is_empty() {
            reasons::store(ledger, held.id, text).map(Some).or_else(unless_no_space)?;
        }
        Ok(Reply::Done)
    }

    /// Takes a job back from its worker. That holds even after an error, but then only in memory.
    fn end_attempt(
        &mut self,
        ledger: &mut Ledger,
        upkeep: &mut Upkeep,
        id: u64,
        ending: Ending,
    ) -> Result<()> {
        upkeep.keep_reserve(ledger);
        let Some(job) = ledger.state().tracked(id) else { return Ok(()) };
        let Some(holder) = job.status.holder() else { return Ok(()) };
        let returned = self.take_back(ledger, job, ending);
        if !holder.needs_record() && returned.status.stage == Stage::Waiting {
            return Ok(());
        }
        let appended = ledger.append_essential(&[Event::Status(returned)]);
        if appended.is_err() && returned.status.stage == Stage::Failed {
            self.unstored_failures.push(id);
        }
        appended.map(drop)
    }

    /// Stores that jobs are set aside, before others get their keys. Otherwise, a replay could find both alive.
    pub(super) fn store_failures(&mut self, ledger: &mut Ledger) -> Result<()> {
        while let Some(&id) = self.unstored_failures.last() {
            if let Some(job) = ledger.state().tracked(id) {
                ledger.append_essential(&[Event::Status(job)]).map(drop)?;
            }
            self.unstored_failures.pop();
        }
        Ok(())
    }

    /// For an end that no caller waits for.
    pub(super) fn end_attempt_or_warn(
        &mut self,
        ledger: &mut Ledger,
        upkeep: &mut Upkeep,
        id: u64,
        ending: Ending,
    ) {
        if let Err(error) = self.end_attempt(ledger, upkeep, id, ending) {
            ledger.warnings.failed_upkeep("storing that a job is back in the queue", &error);
        }
    }

    /// Changes only the memory.
    fn take_back(&mut self, ledger: &mut Ledger, job: Tracked, ending: Ending) -> Tracked {
        let random = ledger.settings().backoff().map_or(0, |_| ledger.disk().random());
        let circumstances = Circumstances {
            settings: ledger.settings(),
            clock_millis: ledger.now_millis(),
            jitter: (random & 0xFF) as u8,
            spares_jobs: self.spares_jobs,
        };
        let returned = Tracked { status: status_after(job.status, ending, &circumstances), ..job };
        let returned = with_due_time(ledger, returned);
        if returned.status.stage == Stage::Failed && ending != Ending::SetAside {
            report!(ledger.warnings, warn, id = job.id, attempts = job.status.attempts;
                "a job has used up its attempts, and is set aside. The queue's method failed() lists such jobs");
        }
        ledger.state_mut().track(returned);
        self.stop_clocks(&(job.id..job.id + 1));
        ledger.wakes.pushers = true;
        returned
    }

    pub(super) fn extend(&mut self, ledger: &Ledger, held: &Held) -> Reply {
        if !matches!(attempt(ledger, held), Attempt::Running) {
            return Reply::Late(held.id);
        }
        self.start_timer(ledger, held.id, held.holder, 0);
        Reply::Done
    }

    pub(super) fn start_timer(&mut self, ledger: &Ledger, id: u64, holder: Holder, age_millis: u64) {
        if has_time_limit(ledger, holder) {
            let start_millis = ledger.steady_millis().saturating_add(self.grace_millis(holder));
            self.timers.start(id, start_millis, age_millis);
        }
    }

    pub(super) fn start_isolation(
        &mut self,
        ledger: &Ledger,
        id: u64,
        holder: Holder,
        crashes: u8,
        age_millis: u64,
    ) {
        if follows_backoff(ledger, holder) {
            let start_millis = i128::from(ledger.steady_millis()) - i128::from(age_millis);
            self.isolation.start(id, holder.client, crashes, start_millis);
        }
    }

    /// The job whose time limit ends first, and the time that it has left.
    fn next_to_expire(&self, ledger: &Ledger) -> Option<(u64, Duration)> {
        let limit = ledger.settings().time_limit_millis()?;
        let (id, age) = self.timers.oldest(ledger.steady_millis())?;
        Some((id, Duration::from_millis(limit.saturating_sub(age))))
    }

    pub(super) fn time_to_next_expiry(&self, ledger: &Ledger) -> Duration {
        self.next_to_expire(ledger).map_or(Duration::MAX, |(_, left)| left)
    }

    pub(super) fn end_late_attempts(&mut self, ledger: &mut Ledger, upkeep: &mut Upkeep) {
        self.forget_lost(ledger);
        let mut late = Vec::new();
        while let Some((id, Duration::ZERO)) = self.next_to_expire(ledger) {
            self.timers.stop(id);
            late.push(id);
        }
        if late.is_empty() {
            return;
        }
        warn_of_late_jobs(ledger, &late);
        late.into_iter().for_each(|id| self.end_attempt_or_warn(ledger, upkeep, id, Ending::TimeLimit));
        write_or_warn(ledger);
    }

    /// Ends the attempts and the delays whose time is up.
    pub(super) fn follow_clock(&mut self, ledger: &mut Ledger, upkeep: &mut Upkeep) {
        self.end_late_attempts(ledger, upkeep);
        let now_millis = ledger.now_millis();
        ledger.state_mut().end_delays(now_millis);
    }

    /// Lets each running job whose age is unknown begin now.
    pub(super) fn start_missing_timers(&mut self, ledger: &Ledger) {
        for job in ledger.state().running() {
            let Some(holder) = job.status.holder() else { continue };
            if !self.timers.has(job.id) {
                self.start_timer(ledger, job.id, holder, 0);
            }
            if !self.isolation.has(job.id) {
                self.start_isolation(ledger, job.id, holder, job.status.crashes, 0);
            }
        }
    }

    pub(super) fn note_take(&mut self, ledger: &Ledger, holder: Holder) {
        if self.processes.has_stale_takes(ledger.state().running_jobs()) {
            self.processes.keep_only_takes(ledger.state().running().filter_map(|job| job.status.holder()));
        }
        self.processes.note_take(holder, ledger.now_millis());
    }

    fn grace_millis(&self, holder: Holder) -> u64 {
        if self.processes.is_in_supervision(holder.client) { GRACE_MILLIS } else { 0 }
    }

    pub(super) fn start_grace(&mut self, ledger: &Ledger, id: u64) {
        self.timers.start(id, ledger.steady_millis().saturating_add(GRACE_MILLIS), 0);
    }
}

fn attempt(ledger: &Ledger, held: &Held) -> Attempt {
    match ledger.state().tracked(held.id).map(|job| job.status.holder()) {
        Some(Some(_)) if mutant::on(Mutant::QueueLateWorkerHeard) => Attempt::Running,
        Some(holder) if holder == Some(held.holder) => Attempt::Running,
        None if ledger.state().backlog.run_with(held.id).is_none() => Attempt::Gone,
        _ => Attempt::Replaced,
    }
}

pub(super) fn has_time_limit(ledger: &Ledger, holder: Holder) -> bool {
    !holder.is_borrowed && ledger.settings().time_limit_millis().is_some()
}

/// Hands such ends to the system. Otherwise, a kill would count as a crash of jobs that no longer ran, and
/// their pauses would begin again.
pub(super) fn write_or_warn(ledger: &mut Ledger) {
    if mutant::on(Mutant::QueueReturnUnwritten) {
        return;
    }
    if let Err(error) = ledger.log.engine().and_then(|engine| engine.flush()) {
        ledger.warnings.failed_upkeep("storing that a job is back in the queue", &error);
    }
}

/// A reminder that comes back without an attempt has waited since the end of its delay, not since its push.
/// After a takeover, only its own record says that.
fn with_due_time(ledger: &Ledger, job: Tracked) -> Tracked {
    if job.status != Status::NEW {
        return job;
    }
    // The next take reports a job that cannot be read.
    let stored = read::tracked_job(&ledger.log, &job).ok().flatten();
    let Some(delay) = stored.and_then(|stored| stored.header.status.delay()) else { return job };
    let stage = Stage::Due(Delay::new(delay.end_millis().min(ledger.now_millis()), 0));
    Tracked { status: Status { stage, ..job.status }, ..job }
}

pub(super) fn follows_backoff(ledger: &Ledger, holder: Holder) -> bool {
    ledger.settings().backoff().is_some() && !holder.is_borrowed
}

fn warn_of_late_jobs(ledger: &mut Ledger, ids: &[u64]) {
    let Some(limit) = ledger.settings().time_limit_millis().map(Duration::from_millis) else { return };
    for &id in ids.iter().take(MOST_NAMED_JOBS) {
        report!(ledger.warnings, warn, id = id, time_limit = tracing::field::debug(limit);
            "a job has exceeded its time limit, so this attempt has failed. Its worker is not interrupted. \
             Give the job's own calls a timeout, call extend, or raise time_limit");
    }
    if ids.len() > MOST_NAMED_JOBS {
        report!(ledger.warnings, warn, jobs = ids.len() - MOST_NAMED_JOBS;
            "more jobs have exceeded their time limit");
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
