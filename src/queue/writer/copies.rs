//! Copies what the first segment still has to the end of the log, one step of the plan at a time.
//!
//! Invariant: a copy replaces its job in one record, with its label and its status. So a move can stop anywhere.

use super::Writer;
use crate::error::Result;
use crate::queue::stored::label::Label;
use crate::queue::stored::read::{self, RunReader, StoredJob, TrackedReader};
use crate::queue::stored::record::{self, Event, JobHeader, ReasonAt, Run};
use crate::queue::stored::status::Status;
use crate::support::mutant::{self, Mutant};

/// The space that copies may use.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(super) enum Space {
    /// Only that which a push could use. Other calls can then come before the segment is deleted.
    Free,
    Reserve,
}

#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(super) enum Copied {
    Some,
    NothingLeft,
    NoRoom,
}

/// Jobs that are read, and not yet copied.
#[derive(Default)]
struct Originals {
    jobs: Vec<(StoredJob, Status)>,
    bytes: u64,
}

impl Originals {
    fn add(&mut self, job: StoredJob, status: Status) {
        self.bytes += job.stored_bytes();
        self.jobs.push((job, status));
    }
}

impl Writer {
    /// Copies some of the jobs and reasons before the offset `end`.
    pub(super) fn copy_some(&mut self, end: u64, space: Space) -> Result<Copied> {
        if self.state.tracked_before(end).next().is_some() {
            return self.copy_tracked(end, space);
        }
        if let Some(run) = self.first_run_before(end) {
            return self.copy_start_of(&run, end, space);
        }
        let reason = self.state.reasons.before(end).next();
        reason.map_or(Ok(Copied::NothingLeft), |reason| self.copy_reason(reason, space))
    }

    pub(super) fn first_run_before(&self, end: u64) -> Option<Run> {
        self.state.backlog.runs_before(end).next().cloned()
    }

    fn copy_tracked(&mut self, end: u64, space: Space) -> Result<Copied> {
        let step_bytes = self.plan().step_bytes();
        let mut reader = TrackedReader::new(&self.log);
        let mut originals = Originals::default();
        let mut lost = None;
        for tracked in self.state.tracked_before(end) {
            match reader.read(&tracked)? {
                Some(job) => originals.add(job, tracked.status),
                None => lost = Some(tracked.id),
            }
            if lost.is_some() || originals.bytes >= step_bytes {
                break;
            }
        }
        if let Some(id) = lost {
            self.give_up(id..id + 1)?;
        }
        self.copy_jobs(&originals, space)
    }

    fn copy_start_of(&mut self, run: &Run, end: u64, space: Space) -> Result<Copied> {
        let step_bytes = self.plan().step_bytes();
        let mut reader = RunReader::new(&self.log, run);
        let mut originals = Originals::default();
        let mut ids = run.ids.clone();
        while originals.bytes < step_bytes
            && let Some(job) = self.next_of(&mut reader, ids.clone())?.filter(|job| job.offset() < end)
        {
            ids.start = job.header.id + 1;
            originals.add(job, Status::NEW);
        }
        let copied = self.copy_jobs(&originals, space)?;
        // Only a forged listing has copies that are not where it says.
        let is_stuck = copied == Copied::Some && self.first_run_before(end).as_ref() == Some(run);
        Ok(if is_stuck { Copied::NothingLeft } else { copied })
    }

    fn copy_jobs(&mut self, originals: &Originals, space: Space) -> Result<Copied> {
        let Some((last, _)) = originals.jobs.last() else { return Ok(Copied::Some) };
        let events: Vec<Event<'_>> =
            originals.jobs.iter().map(|(job, status)| copy_of(job, *status)).collect();
        let copied = self.append_copies(&events, originals.bytes, space)?;
        if copied == Copied::Some {
            self.pass(last);
        }
        Ok(copied)
    }

    fn copy_reason(&mut self, at: ReasonAt, space: Space) -> Result<Copied> {
        let text = read::reason(&self.log, &at)?.filter(|_| !mutant::on(Mutant::QueueReasonUnmoved));
        let Some(text) = &text else {
            self.state.reasons.remove(&(at.id..at.id + 1));
            return Ok(Copied::Some);
        };
        let event = Event::Reason { id: at.id, attempts: at.attempts, text };
        self.append_copies(&[event], record::stored_bytes(text.len()), space)
    }

    fn append_copies(&mut self, events: &[Event<'_>], bytes: u64, space: Space) -> Result<Copied> {
        if space == Space::Reserve {
            // A batch would leave the end of a segment unused, which the floor does not pay for.
            events.chunks(1).try_for_each(|event| self.append_essential(event).map(drop))?;
        } else if self.append_if_room(events, bytes)?.is_some() {
            self.tally.count_useless(bytes);
        } else {
            return Ok(Copied::NoRoom);
        }
        if self.plan().is_crowded(self.reserve.free_bytes()) {
            self.checkpoints.postpone_listing(bytes);
        }
        Ok(Copied::Some)
    }
}

fn copy_of(job: &StoredJob, status: Status) -> Event<'_> {
    let status = if mutant::on(Mutant::QueueCopyForgets) { Status::NEW } else { status };
    let label = if mutant::on(Mutant::QueueCopyPlain) { Label::default() } else { job.label() };
    Event::Job { header: JobHeader { status, is_copy: true, ..job.header }, label, payload: job.payload() }
}
