//! Retries, discards and cancels jobs that no worker has, and ends their delays.
//!
//! Invariant: the records of one change and its receipt are one batch. So a repeated call changes nothing.

use super::Writer;
use super::attempts::add_end;
use crate::error::Result;
use crate::queue::request::{Change, IDS_IN_A_CHANGE};
use crate::queue::stored::read::RunReader;
use crate::queue::stored::record::{Caller, Event, Receipt, Tracked};
use crate::queue::stored::state::Location;
use crate::queue::stored::status::{Delay, Failure, Stage, Status};
use crate::support::mutant::{self, Mutant};

/// Clearing reads each job for its size. Other calls get their turn after this much.
const CLEARED_AT_ONCE: u64 = 1 << 20;

type Events = Vec<Event<'static>>;

impl Writer {
    /// Returns the number of changed jobs.
    pub(super) fn change(&mut self, change: &Change, caller: Option<Caller>) -> Result<u64> {
        if let Some(result) = caller.and_then(|caller| self.earlier_result(caller)) {
            return Ok(result);
        }
        self.follow_clock();
        self.keep_reserve();
        let now_millis = self.now_millis();
        let mut events = match change {
            Change::RetryFailed(ids) => {
                self.with_unique_keys(self.failed_among(ids).map(|job| retried(job, now_millis)).collect())?
            }
            Change::DiscardFailed(ids) => self.ends_of(self.failed_among(ids).map(|job| job.id).collect())?,
            Change::Cancel(ids) => self.cancel(ids)?,
            Change::RunNow(ids) => {
                distinct(ids).filter_map(|id| made_due(self.state.tracked(id)?, now_millis)).collect()
            }
            Change::ClearBelow(end) => self.oldest_ends(*end)?,
        };
        let jobs = |event: &Event<'_>| match event {
            Event::End { ids, .. } => ids.end - ids.start,
            _ => 1,
        };
        let result = events.iter().map(jobs).sum();
        if result > 0 {
            events.extend(caller.map(|caller| Event::Receipt(Receipt { caller, result })));
            self.append_essential(&events).map(drop)?;
        }
        Ok(result)
    }

    fn failed_among(&self, ids: &[u64]) -> impl Iterator<Item = Tracked> {
        distinct(ids).filter_map(|id| self.state.tracked(id)).filter(|job| job.status.stage == Stage::Failed)
    }

    fn is_idle(&self, id: u64) -> bool {
        if mutant::on(Mutant::QueueRunningCancelled) {
            return true;
        }
        self.state.tracked(id).is_none_or(|job| job.status.holder().is_none())
    }

    fn cancel(&mut self, ids: &[u64]) -> Result<Events> {
        for id in distinct(ids) {
            // Otherwise, a repair would bring it back.
            if self.is_missing(id) {
                self.give_up(id..id + 1)?;
            }
        }
        self.ends_of(distinct(ids).filter(|id| self.is_idle(*id)).collect())
    }

    fn ends_of(&mut self, ids: Vec<u64>) -> Result<Events> {
        let mut ends = Vec::new();
        for id in ids {
            debug_assert!(self.is_idle(id), "a worker has this job");
            if let Some(job) = self.read_by_id(id)? {
                add_end(&mut ends, id, job.stored_bytes());
            }
        }
        Ok(ends)
    }

    /// The ends of some idle jobs below `end`. It is empty only if there is no such job.
    fn oldest_ends(&mut self, end: u64) -> Result<Events> {
        let mut ends = Vec::new();
        while ends.is_empty() {
            match self.state.oldest_idle().filter(|oldest| oldest.id() < end) {
                // No repair may bring back a job that is cleared.
                None => return self.accept_loss_before(u64::MAX).map(|()| ends),
                Some(Location::Tracked(oldest)) => {
                    let ids = self.state.tracked_from(oldest.id).map(|job| job.id).take_while(|id| *id < end);
                    ends =
                        self.ends_of(ids.filter(|id| self.is_idle(*id)).take(IDS_IN_A_CHANGE).collect())?;
                }
                Some(Location::Backlog(run)) => {
                    let mut reader = RunReader::new(&self.log, &run);
                    let mut next = self.next_of(&mut reader, run.ids.clone())?;
                    let mut bytes = 0;
                    while let Some(job) = next.filter(|job| job.header.id < end && bytes < CLEARED_AT_ONCE) {
                        add_end(&mut ends, job.header.id, job.stored_bytes());
                        bytes += job.stored_bytes();
                        // After a gap, the next call counts the lost jobs.
                        next = reader.next()?.filter(|next| next.header.id == job.header.id + 1);
                    }
                }
            }
        }
        Ok(ends)
    }
}

/// Without its mark, a move would put the job back into the backlog, where a late worker could claim it. See
/// [`Writer::is_as_pushed`].
fn retried(job: Tracked, now_millis: u64) -> Tracked {
    let failure = (!mutant::on(Mutant::QueueRetriedLooksNew)).then(|| Failure::mark(now_millis));
    Tracked { status: Status { failure, has_lost_key: job.status.has_lost_key, ..Status::NEW }, ..job }
}

/// `None` unless the job is delayed.
fn made_due(job: Tracked, now_millis: u64) -> Option<Event<'static>> {
    let Stage::Delayed(delay) = job.status.stage else { return None };
    // The start of a pause is also the stored time of the failure.
    let start_millis = job.status.failure.and(delay.start_millis()).unwrap_or(now_millis).min(now_millis);
    let stage = Stage::Due(Delay::new(start_millis, (now_millis - start_millis).into()));
    Some(Event::Status(Tracked { status: Status { stage, ..job.status }, ..job }))
}

fn distinct(ids: &[u64]) -> impl Iterator<Item = u64> {
    debug_assert!(ids.len() <= IDS_IN_A_CHANGE);
    let is_first = |(place, id): &(usize, &u64)| !ids.iter().take(*place).any(|earlier| earlier == *id);
    ids.iter().enumerate().filter(is_first).map(|(_, id)| *id)
}
