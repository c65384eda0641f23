//! Copies what the first segment still has to the end of the log, one step of the plan at a time.
//!
//! Invariant: a copy replaces its job in one record, with its label and its status. So a move can stop anywhere.

use super::ledger::Ledger;
use super::lookup;
use crate::error::Result;
use crate::queue::stored::label::Label;
use crate::queue::stored::read::{RunReader, StoredJob, TrackedReader};
use crate::queue::stored::record::{self, Event, JobHeader, ReasonAt, Run};
use crate::queue::stored::status::Status;
use crate::support::mutant::{self, Mutant};

/// The space that copies may use.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(super) enum Budget {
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

/// Copies some of the jobs and reasons before the offset `end`.
pub(super) fn copy_some(ledger: &mut Ledger, end: u64, budget: Budget) -> Result<Copied> {
    if ledger.state().tracked_before(end).next().is_some() {
        return copy_tracked(ledger, end, budget);
    }
    if let Some(run) = first_run_before(ledger, end) {
        return copy_start_of(ledger, &run, end, budget);
    }
    let reason = ledger.state().reasons.before(end).next();
    reason.map_or(Ok(Copied::NothingLeft), |reason| copy_reason(ledger, reason, budget))
}

pub(super) fn first_run_before(ledger: &Ledger, end: u64) -> Option<Run> {
    ledger.state().backlog.runs_before(end).next().cloned()
}

fn copy_tracked(ledger: &mut Ledger, end: u64, budget: Budget) -> Result<Copied> {
    let step_bytes = ledger.plan().step_bytes();
    let mut reader = TrackedReader::new(&ledger.log);
    let mut originals = Originals::default();
    let mut lost = None;
    for tracked in ledger.state().tracked_before(end) {
        match reader.read(&tracked)? {
            Some(job) => originals.add(job, tracked.status),
            None => lost = Some(tracked),
        }
        if lost.is_some() || originals.bytes >= step_bytes {
            break;
        }
    }
    if let Some(job) = lost {
        lookup::note_unreadable(ledger, &job)?;
    }
    copy_jobs(ledger, &originals, budget)
}

fn copy_start_of(ledger: &mut Ledger, run: &Run, end: u64, budget: Budget) -> Result<Copied> {
    let step_bytes = ledger.plan().step_bytes();
    let mut reader = RunReader::new(&ledger.log, run);
    let mut originals = Originals::default();
    let mut ids = run.ids.clone();
    while originals.bytes < step_bytes
        && let Some(job) = lookup::next_of(ledger, &mut reader, ids.clone())?.filter(|job| job.offset() < end)
    {
        ids.start = job.header.id + 1;
        originals.add(job, Status::NEW);
    }
    let copied = copy_jobs(ledger, &originals, budget)?;
    // Only a forged listing has copies that are not where it says.
    let is_stuck = copied == Copied::Some && first_run_before(ledger, end).as_ref() == Some(run);
    Ok(if is_stuck { Copied::NothingLeft } else { copied })
}

fn copy_jobs(ledger: &mut Ledger, originals: &Originals, budget: Budget) -> Result<Copied> {
    let Some((last, _)) = originals.jobs.last() else { return Ok(Copied::Some) };
    let events: Vec<Event<'_>> = originals.jobs.iter().map(|(job, status)| copy_of(job, *status)).collect();
    let copied = append_copies(ledger, &events, originals.bytes, budget)?;
    if copied == Copied::Some {
        lookup::pass(ledger, last);
    }
    Ok(copied)
}

fn copy_reason(ledger: &mut Ledger, at: ReasonAt, budget: Budget) -> Result<Copied> {
    let text =
        TrackedReader::new(&ledger.log).reason(&at)?.filter(|_| !mutant::on(Mutant::QueueReasonUnmoved));
    let Some(text) = &text else {
        ledger.state_mut().reasons.remove(&(at.id..at.id + 1));
        return Ok(Copied::Some);
    };
    let event = Event::Reason { id: at.id, attempts: at.attempts, text };
    append_copies(ledger, &[event], record::stored_bytes(text.len()), budget)
}

fn append_copies(ledger: &mut Ledger, events: &[Event<'_>], bytes: u64, budget: Budget) -> Result<Copied> {
    if budget == Budget::Reserve {
        // A batch would leave the end of a segment unused, which the floor does not pay for.
        events.chunks(1).try_for_each(|event| ledger.append_essential(event).map(drop))?;
    } else if ledger.append_if_room(events, bytes)?.is_some() {
        ledger.tally.count_useless(bytes);
    } else {
        return Ok(Copied::NoRoom);
    }
    if ledger.plan().is_crowded(ledger.reserve.free_bytes()) {
        ledger.tally.postpone_listing(bytes);
    }
    Ok(Copied::Some)
}

fn copy_of(job: &StoredJob, status: Status) -> Event<'_> {
    let status = if mutant::on(Mutant::QueueCopyForgets) { Status::NEW } else { status };
    let label = if mutant::on(Mutant::QueueCopyPlain) { Label::default() } else { job.label() };
    Event::Job { header: JobHeader { status, is_copy: true, ..job.header }, label, payload: job.payload() }
}
