//! Accepts new jobs, and makes room for them.
//!
//! Invariant: dropping jobs comes last. It never happens for a full disk, where another program may take
//! their space as well.

use super::plan::{Front, Full, Load, Oldest, Remedy};
use super::{Accepted, Origin, Writer};
use crate::error::{Error, Result};
use crate::queue::push_options::Pushed;
use crate::queue::request::{Lack, Push};
use crate::queue::settings::millis;
use crate::queue::stored::label::Label;
use crate::queue::stored::read::RunReader;
use crate::queue::stored::record::{self, Event, JobHeader, Outcome, Receipt, Run};
use crate::queue::stored::state::Location;
use crate::queue::stored::status::{Delay, Stage, Status};
use crate::support::mutant::{self, Mutant};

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
    /// What the drops have added to the reserve for tiny jobs. Large jobs pay for the ends of tiny ones, so
    /// dropping one frees little. Later pushes make room for this, or one push would drop all large jobs.
    deferred_bytes: u64,
    has_trimmed: bool,
    may_drop: bool,
}

impl Effort {
    fn new(move_before: u64, may_drop: bool) -> Effort {
        Effort { move_before, dropped_bytes: 0, deferred_bytes: 0, has_trimmed: false, may_drop }
    }
}

impl Writer {
    pub(in crate::queue) fn push(
        &mut self,
        push: &Push<&[u8]>,
        origin: Origin,
    ) -> Result<Result<Accepted, Lack>> {
        if push.jobs.is_empty() {
            let next_id = self.state.totals.next_id;
            return Ok(Ok(Accepted { ids: next_id..next_id, is_new: true, ticket: None }));
        }
        if let Some(key) = &push.options.key
            && let Some(id) = self.id_of_key(key)?
        {
            return self.accept_as(id, origin).map(Ok);
        }
        self.check_tracking(push)?;
        let may_drop = self.settings.drops_oldest() && !origin.is_operator;
        if !self.can_track(push, may_drop) {
            self.warn_if_pushes_stall();
            return Ok(Err(Lack::Tracking));
        }
        if push.options.needs_new_release() {
            self.raise_to_version_5()?;
        }
        let mut effort: Option<Effort> = None;
        loop {
            let deferred_bytes = effort.as_ref().map_or(0, |effort| effort.deferred_bytes);
            let shortage = match self.try_push(push, origin, deferred_bytes)? {
                Ok(pushed) => return Ok(Ok(pushed)),
                Err(shortage) => shortage,
            };
            let effort = effort.get_or_insert(Effort::new(self.log.offsets().end, may_drop));
            if self.make_room(&shortage, effort)? {
                continue;
            }
            self.warn_if_pushes_stall();
            return match shortage {
                Shortage::Size => Ok(Err(Lack::Bytes)),
                Shortage::Disk(error) => Err(error),
            };
        }
    }

    /// Answers a push whose key the job `id` has. That job may end before a new owner gets the push again.
    fn accept_as(&mut self, id: u64, origin: Origin) -> Result<Accepted> {
        if let Some(caller) = origin.caller.filter(|_| !mutant::on(Mutant::QueueFoundKeyUnreceipted)) {
            self.keep_reserve();
            let result = Pushed { id, is_new: false }.to_number();
            self.append_essential(&[Event::Receipt(Receipt { caller, result })]).map(drop)?;
        }
        Ok(Accepted { ids: id..id + 1, is_new: false, ticket: None })
    }

    fn try_push(
        &mut self,
        push: &Push<&[u8]>,
        origin: Origin,
        deferred_bytes: u64,
    ) -> Result<Result<Accepted, Shortage>> {
        let refusals = self.reserve.refusals();
        match self.append_jobs(push, origin, deferred_bytes) {
            Ok(pushed) => Ok(pushed.ok_or(Shortage::Size)),
            Err(error) if !error.is_no_space() => Err(error),
            Err(_) if self.reserve.refusals() > refusals => Ok(Err(Shortage::Size)),
            Err(error) => Ok(Err(Shortage::Disk(error))),
        }
    }

    /// Returns `None` if the jobs would leave too little of the queue's size.
    fn append_jobs(
        &mut self,
        push: &Push<&[u8]>,
        origin: Origin,
        deferred_bytes: u64,
    ) -> Result<Option<Accepted>> {
        if push.options.key.is_some() {
            self.store_failures()?;
        }
        let jobs = &push.jobs;
        let label =
            Label { priority: push.options.priority, key: push.options.key.as_deref().unwrap_or_default() };
        let drops = self.drops_for(push)?;
        let replaced = push.options.key.as_deref().and_then(|key| self.end_of_missing_key(key));
        let ends = drops.len() as u64 + u64::from(replaced.is_some());
        let of_ends = Load { bytes: ends * record::stored_bytes(0), ..Load::default() };
        let sizes = jobs.iter().map(|job| record::stored_bytes(label.bytes() + job.len()));
        let load = sizes.fold(of_ends, Load::with_job);
        if !self.admit_deferring(load, deferred_bytes)? {
            return Ok(None);
        }
        // A replay would take the ids that the opening has skipped for lost jobs.
        if self.checkpoints.is_overdue {
            self.checkpoint()?;
            return self.append_jobs(push, origin, deferred_bytes);
        }
        let first = self.state.totals.next_id;
        let ids = first..first + jobs.len() as u64;
        let pushed_millis = self.now_millis();
        let stage = match millis(push.options.delay) {
            0 => Stage::Waiting,
            length => Stage::Delayed(Delay::of_push(pushed_millis, length)),
        };
        let status = Status { stage, ..Status::NEW };
        let event = |(id, payload)| {
            let header = JobHeader { id, pushed_millis, status, is_copy: false };
            Event::Job { header, label, payload }
        };
        let mut events: Vec<Event<'_>> = ids.clone().zip(jobs.iter().copied()).map(event).collect();
        events.extend(origin.caller.map(|caller| Event::Receipt(Receipt { caller, result: first })));
        events.extend_from_slice(&drops);
        events.extend(replaced);
        let ticket = self.append(&events)?;
        if !drops.is_empty() {
            self.warn_of_drops();
        }
        if mutant::on(Mutant::QueuePushUnsynced) {
            return Ok(Some(Accepted { ids, is_new: true, ticket: None }));
        }
        Ok(Some(Accepted { ids, is_new: true, ticket: Some(ticket) }))
    }

    /// Takes one step. Returns whether the push should try again.
    fn make_room(&mut self, shortage: &Shortage, effort: &mut Effort) -> Result<bool> {
        if self.delete_finished()? {
            effort.dropped_bytes = 0;
            return Ok(true);
        }
        if !effort.has_trimmed {
            effort.has_trimmed = true;
            self.reserve.trim(self.contents())?;
            return Ok(true);
        }
        match self.plan().remedy(self.describe(shortage, effort)) {
            Remedy::Move => self.move_for_push(effort)?,
            Remedy::Drop => self.drop_for_push(effort)?,
            Remedy::Wait => return Ok(false),
        }
        Ok(true)
    }

    fn describe(&self, shortage: &Shortage, effort: &Effort) -> Full {
        let first = self.first_segment_before(effort.move_before);
        let may_drop = effort.may_drop && matches!(shortage, Shortage::Size);
        let oldest = match may_drop.then(|| self.state.oldest_idle()).flatten() {
            Some(job) if first.as_ref().is_some_and(|first| job.offset() < first.end) => Oldest::AtFront,
            Some(_) => Oldest::Behind,
            None => Oldest::Stays,
        };
        let front = match first {
            Some(_) if mutant::on(Mutant::QueueDropsFirst) => Front::Stays,
            Some(first) if first.sealed && self.has_few_jobs(&first) => Front::FewJobs,
            Some(_) => Front::ManyJobs,
            None => Front::Stays,
        };
        Full {
            max_bytes: self.settings.max_bytes(),
            front,
            oldest,
            has_backlog: self.state.backlog.jobs() > 0 || self.state.ready().has_untried(),
            useless_bytes: self.tally.most_useless_bytes(),
            dropped_bytes: effort.dropped_bytes,
        }
    }

    fn move_for_push(&mut self, effort: &mut Effort) -> Result<()> {
        if self.move_next(effort.move_before)? {
            effort.dropped_bytes = 0;
            effort.has_trimmed = false;
        } else {
            effort.move_before = 0;
        }
        Ok(())
    }

    fn drop_for_push(&mut self, effort: &mut Effort) -> Result<()> {
        let before = self.plan().reserved_for_tiny_jobs();
        effort.dropped_bytes += self.drop_oldest()?;
        let after = self.plan().reserved_for_tiny_jobs();
        effort.deferred_bytes = (effort.deferred_bytes + after).saturating_sub(before);
        effort.move_before = self.log.offsets().end;
        Ok(())
    }

    /// Drops a few of the oldest jobs that no worker has. Returns the space that they took.
    fn drop_oldest(&mut self) -> Result<u64> {
        let mut bytes = 0;
        while bytes < self.reserve.segment_bytes() / 8 {
            self.keep_reserve();
            bytes += match self.state.oldest_idle() {
                Some(Location::Tracked(job)) => self.end_tracked(job.id, Outcome::Dropped)?,
                Some(Location::Backlog(run)) => self.drop_start_of(&run)?,
                None => break,
            };
        }
        self.warn_of_drops();
        Ok(bytes)
    }

    /// Drops the first jobs of a run with one record. Returns the space that they took.
    fn drop_start_of(&mut self, run: &Run) -> Result<u64> {
        let mut reader = RunReader::new(&self.log, run);
        let Some(mut last) = self.next_of(&mut reader, run.ids.clone())? else { return Ok(0) };
        let first_id = last.header.id;
        let mut job_bytes = last.stored_bytes();
        while job_bytes < self.reserve.segment_bytes() / 8 {
            // After a gap, the next call counts the lost jobs.
            let Some(next) = reader.next()?.filter(|next| next.header.id == last.header.id + 1) else {
                break;
            };
            job_bytes += next.stored_bytes();
            last = next;
        }
        let ids = first_id..last.header.id + 1;
        self.append_essential(&[Event::End { ids, outcome: Outcome::Dropped, job_bytes }]).map(drop)?;
        self.pass(&last);
        Ok(job_bytes)
    }
}
