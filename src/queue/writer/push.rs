//! Accepts new jobs, and makes room for them.
//!
//! Invariant: dropping jobs comes last. It never happens for a full disk, where another program may take
//! their space as well.

use std::ops::Range;

use super::attempts::Attempts;
use super::ledger::Ledger;
use super::origin::Origin;
use super::plan::{Front, Full, Load, Oldest, Remedy};
use super::upkeep::Upkeep;
use super::warnings::{Topic, report};
use super::{keys, limit, lookup, moves};
use crate::error::{Error, Result};
use crate::log::Ticket;
use crate::queue::push_options::Pushed;
use crate::queue::request::{Lack, Push};
use crate::queue::settings::millis;
use crate::queue::stored::label::Label;
use crate::queue::stored::read::RunReader;
use crate::queue::stored::record::{self, Event, JobHeader, Outcome, Receipt, Run};
use crate::queue::stored::state::Location;
use crate::queue::stored::status::{Delay, Stage, Status};
use crate::support::mutant::{self, Mutant};

/// Jobs that the log has accepted.
pub(super) struct Accepted {
    pub(super) ids: Range<u64>,
    /// Otherwise, `ids` names the job that has the key.
    pub(super) is_new: bool,
    /// `None` if there were no jobs.
    pub(super) ticket: Option<Ticket>,
}

/// What keeps a push out.
enum Shortage {
    Size,
    Disk(Error),
}

/// What one push has done to make room.
struct Effort {
    /// Only the segments before this offset may move, so the push ends.
    move_before: u64,
    /// Since a segment was last deleted.
    dropped_bytes: u64,
    /// See [`Full::unfreed_bytes`].
    unfreed_bytes: u64,
    /// What the drops have added to the reserve for tiny jobs. Large jobs pay for the ends of tiny ones, so
    /// dropping one frees little. Later pushes make room for this, or one push would drop all large jobs.
    deferred_bytes: u64,
    has_trimmed: bool,
    may_drop: bool,
}

impl Effort {
    fn new(move_before: u64, may_drop: bool) -> Effort {
        Effort {
            move_before,
            dropped_bytes: 0,
            unfreed_bytes: 0,
            deferred_bytes: 0,
            has_trimmed: false,
            may_drop,
        }
    }
}

/// What a push can change.
pub(super) struct Pushing<'a> {
    pub(super) ledger: &'a mut Ledger,
    pub(super) upkeep: &'a mut Upkeep,
    pub(super) attempts: &'a mut Attempts,
}

impl Pushing<'_> {
    pub(super) fn push(&mut self, push: &Push<'_>, origin: Origin) -> Result<Result<Accepted, Lack>> {
        if push.jobs.is_empty() {
            let next_id = self.ledger.state().totals.next_id;
            return Ok(Ok(Accepted { ids: next_id..next_id, is_new: true, ticket: None }));
        }
        if let Some(key) = &push.options.key
            && let Some(id) = keys::id_of_key(self.ledger, key)?
        {
            return self.accept_as(id, origin).map(Ok);
        }
        limit::check_tracking(self.ledger, push)?;
        let may_drop = self.ledger.settings().drops_oldest() && !origin.is_operator;
        if !limit::can_track(self.ledger, push, may_drop) {
            self.warn_if_pushes_stall();
            return Ok(Err(Lack::Tracking));
        }
        let mut effort: Option<Effort> = None;
        loop {
            let deferred_bytes = effort.as_ref().map_or(0, |effort| effort.deferred_bytes);
            let shortage = match self.try_push(push, origin, deferred_bytes)? {
                Ok(pushed) => return Ok(Ok(pushed)),
                Err(shortage) => shortage,
            };
            let effort = effort.get_or_insert(Effort::new(self.ledger.log.offsets().end, may_drop));
            if self.make_room(&shortage, effort)? {
                continue;
            }
            if let Shortage::Disk(_) = shortage
                && let Some(pushed) = self.push_into_smaller_segments(push, origin)?
            {
                return Ok(Ok(pushed));
            }
            self.warn_if_pushes_stall();
            return match shortage {
                Shortage::Size => Ok(Err(Lack::Bytes)),
                Shortage::Disk(error) => Err(error),
            };
        }
    }

    /// The last resort of an empty queue on a full disk, which would otherwise refuse each push for ever.
    fn push_into_smaller_segments(&mut self, push: &Push<'_>, origin: Origin) -> Result<Option<Accepted>> {
        let Some(smaller) = self.ledger.reserve.smaller_segments(self.ledger.contents())? else {
            return Ok(None);
        };
        let earlier = self.ledger.reserve.least_segment_bytes();
        self.ledger.reserve.set_least_segment_bytes(smaller);
        let pushed = self.try_push(push, origin, 0)?.ok();
        if pushed.is_none() {
            self.ledger.reserve.set_least_segment_bytes(earlier);
            self.ledger.reserve.refill(self.ledger.contents())?;
        }
        Ok(pushed)
    }

    /// Answers a push whose key the job `id` has. That job may end before a new owner gets the push again.
    fn accept_as(&mut self, id: u64, origin: Origin) -> Result<Accepted> {
        if let Some(caller) = origin.caller.filter(|_| !mutant::on(Mutant::QueueFoundKeyUnreceipted)) {
            self.upkeep.keep_reserve(self.ledger);
            let result = Pushed { id, is_new: false }.to_number();
            self.ledger.append_essential(&[Event::Receipt(Receipt { caller, result })]).map(drop)?;
        }
        Ok(Accepted { ids: id..id + 1, is_new: false, ticket: None })
    }

    fn try_push(
        &mut self,
        push: &Push<'_>,
        origin: Origin,
        deferred_bytes: u64,
    ) -> Result<Result<Accepted, Shortage>> {
        let refusals = self.ledger.reserve.refusals();
        match self.append_jobs(push, origin, deferred_bytes) {
            Ok(pushed) => Ok(pushed.ok_or(Shortage::Size)),
            Err(error) if !error.is_no_space() => Err(error),
            Err(_) if self.ledger.reserve.refusals() > refusals => Ok(Err(Shortage::Size)),
            Err(error) => Ok(Err(Shortage::Disk(error))),
        }
    }

    /// Returns `None` if the jobs would leave too little of the queue's size.
    fn append_jobs(
        &mut self,
        push: &Push<'_>,
        origin: Origin,
        deferred_bytes: u64,
    ) -> Result<Option<Accepted>> {
        if push.options.key.is_some() {
            self.attempts.store_failures(self.ledger)?;
        }
        let jobs = &push.jobs;
        let label =
            Label { priority: push.options.priority, key: push.options.key.as_deref().unwrap_or_default() };
        let drops = limit::drops_for(self.ledger, push)?;
        let replaced = push.options.key.as_deref().and_then(|key| self.ledger.damage().end_of_key(key));
        let ends = drops.len() as u64 + u64::from(replaced.is_some());
        let of_ends = Load { bytes: ends * record::stored_bytes(0), ..Load::default() };
        let sizes = jobs.iter().map(|job| record::stored_bytes(label.bytes() + job.len()));
        let load = sizes.fold(of_ends, Load::with_job);
        if !self.ledger.admit_deferring(load, deferred_bytes)? {
            return Ok(None);
        }
        // A replay would take the ids that the opening has skipped for lost jobs.
        if self.ledger.tally.is_checkpoint_overdue() {
            self.upkeep.checkpoints().write(self.ledger)?;
            return self.append_jobs(push, origin, deferred_bytes);
        }
        let first = self.ledger.state().totals.next_id;
        let ids = first..first + jobs.len() as u64;
        let pushed_millis = self.ledger.now_millis();
        let stage = match millis(push.options.delay) {
            0 => Stage::Waiting,
            length => Stage::Delayed(Delay::lasting(pushed_millis, length)),
        };
        let status = Status { stage, ..Status::NEW };
        let event = |(id, payload)| {
            let header = JobHeader { id, pushed_millis, status, is_copy: false };
            Event::Job { header, label, payload }
        };
        let receipt = origin.caller.map(|caller| Event::Receipt(Receipt { caller, result: first }));
        // A list of them would take far more memory than tiny jobs do.
        let events = ids.clone().zip(jobs.iter().map(AsRef::as_ref)).map(event);
        let events = events.chain(receipt).chain(drops.iter().cloned()).chain(replaced);
        let ticket = self.ledger.append_each(events, origin.patience)?;
        if !drops.is_empty() {
            lookup::warn_of_drops(self.ledger);
        }
        if mutant::on(Mutant::QueuePushUnsynced) {
            return Ok(Some(Accepted { ids, is_new: true, ticket: None }));
        }
        Ok(Some(Accepted { ids, is_new: true, ticket: Some(ticket) }))
    }

    /// Makes room for records as a push does, but drops no job. Returns `false` if the queue's size has none.
    pub(super) fn make_room_for(&mut self, load: Load) -> Result<bool> {
        let mut effort = Effort::new(self.ledger.log.offsets().end, false);
        while !self.ledger.admit(load)? {
            if !self.make_room(&Shortage::Size, &mut effort)? {
                return Ok(false);
            }
        }
        Ok(true)
    }

    /// Takes one step. Returns whether the push should try again.
    fn make_room(&mut self, shortage: &Shortage, effort: &mut Effort) -> Result<bool> {
        if self.upkeep.delete_finished(self.ledger)? {
            effort.dropped_bytes = 0;
            return Ok(true);
        }
        if !effort.has_trimmed {
            effort.has_trimmed = true;
            self.ledger.reserve.trim(self.ledger.contents())?;
            return Ok(true);
        }
        let full = self.describe(shortage, effort);
        match self.ledger.plan().remedy(full) {
            Remedy::Move => self.move_for_push(effort)?,
            Remedy::Drop => self.drop_for_push(full.oldest, effort)?,
            Remedy::Wait => return Ok(false),
        }
        Ok(true)
    }

    fn describe(&self, shortage: &Shortage, effort: &Effort) -> Full {
        let first = moves::first_segment_before(self.ledger, effort.move_before);
        let may_drop = effort.may_drop && matches!(shortage, Shortage::Size);
        let oldest = match may_drop.then(|| self.ledger.state().oldest_idle()).flatten() {
            Some(job) if first.as_ref().is_some_and(|first| job.offset() < first.end) => Oldest::AtFront,
            Some(_) => Oldest::Behind,
            None => Oldest::Stays,
        };
        let front = match first {
            Some(_) if mutant::on(Mutant::QueueDropsFirst) => Front::Stays,
            Some(first) if first.sealed && moves::has_few_jobs(self.ledger, &first) => Front::FewJobs,
            Some(_) => Front::ManyJobs,
            None => Front::Stays,
        };
        Full {
            max_bytes: self.ledger.settings().max_bytes(),
            front,
            oldest,
            has_backlog: self.ledger.state().backlog.jobs() > 0 || self.ledger.state().ready().has_untried(),
            useless_bytes: self.ledger.tally.most_useless_bytes(),
            dropped_bytes: effort.dropped_bytes,
            unfreed_bytes: if oldest == Oldest::Behind { effort.unfreed_bytes } else { 0 },
        }
    }

    fn move_for_push(&mut self, effort: &mut Effort) -> Result<()> {
        if self.upkeep.move_next(self.ledger, effort.move_before)? {
            effort.dropped_bytes = 0;
            effort.has_trimmed = false;
        } else {
            effort.move_before = 0;
        }
        Ok(())
    }

    fn drop_for_push(&mut self, oldest: Oldest, effort: &mut Effort) -> Result<()> {
        let before = self.ledger.plan().reserved_for_tiny_jobs();
        let bytes = self.drop_oldest()?;
        effort.dropped_bytes += bytes;
        if oldest == Oldest::Behind {
            effort.unfreed_bytes += bytes;
        }
        let after = self.ledger.plan().reserved_for_tiny_jobs();
        effort.deferred_bytes = (effort.deferred_bytes + after).saturating_sub(before);
        effort.move_before = self.ledger.log.offsets().end;
        Ok(())
    }

    /// Drops a few of the oldest jobs that no worker has. Returns the space that they took.
    fn drop_oldest(&mut self) -> Result<u64> {
        let mut bytes = 0;
        while bytes < self.ledger.reserve.segment_bytes() / 8 {
            self.upkeep.keep_reserve(self.ledger);
            bytes += match self.ledger.state().oldest_idle() {
                Some(Location::Tracked(job)) => lookup::end_tracked(self.ledger, job.id, Outcome::Dropped)?,
                Some(Location::Backlog(run)) => self.drop_start_of(&run)?,
                None => break,
            };
        }
        lookup::warn_of_drops(self.ledger);
        Ok(bytes)
    }

    /// Drops the first jobs of a run with one record. Returns the space that they took.
    fn drop_start_of(&mut self, run: &Run) -> Result<u64> {
        let mut reader = RunReader::new(&self.ledger.log, run);
        let Some(mut last) = lookup::next_of(self.ledger, &mut reader, run.ids.clone())? else {
            return Ok(0);
        };
        let first_id = last.header.id;
        let mut job_bytes = last.stored_bytes();
        while job_bytes < self.ledger.reserve.segment_bytes() / 8 {
            // After a gap, the next call counts the lost jobs.
            let Some(next) = reader.next()?.filter(|next| next.header.id == last.header.id + 1) else {
                break;
            };
            job_bytes += next.stored_bytes();
            last = next;
        }
        let ids = first_id..last.header.id + 1;
        self.ledger
            .append_essential(&[Event::End { ids, outcome: Outcome::Dropped, job_bytes }])
            .map(drop)?;
        lookup::pass(self.ledger, &last);
        Ok(job_bytes)
    }

    /// A push has no room. That is usual while workers have something to do.
    fn warn_if_pushes_stall(&mut self) {
        let failed = self.ledger.state().failed_jobs();
        let delayed = self.ledger.state().delayed_jobs();
        let can_none_run = failed + delayed > 0 && !self.ledger.state().has_ready();
        let is_stalled = can_none_run && failed + delayed > self.ledger.state().running_jobs();
        if is_stalled && self.ledger.warnings.begin_pause(Topic::Pushes) {
            report!(self.ledger.warnings, warn, failed = failed, delayed = delayed;
                "pushes have no room, because failed or delayed jobs fill the queue. Call retry_failed or \
                 discard_failed to make room, use shorter delays, or raise max_bytes or max_tracked_jobs");
        }
    }
}
