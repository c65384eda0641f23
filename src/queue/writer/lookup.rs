//! Reads jobs for the calls that need their bytes, and deals with those that cannot be read.
//!
//! Invariant: a job that cannot be read leaves the state, and counts as lost. So no call meets it twice.

use std::ops::Range;

use super::ledger::{Ledger, unless_no_space};
use super::warnings::{Topic, report};
use crate::error::Result;
use crate::manifest::OffsetRanges;
use crate::queue::stored::read::{self, RunReader, StoredJob};
use crate::queue::stored::record::{Event, Outcome};
use crate::queue::stored::state::Location;

/// Reads the job at `location`, or in a run the first one that is intact. The others are lost.
pub(super) fn read_or_give_up(ledger: &mut Ledger, location: &Location) -> Result<Option<StoredJob>> {
    match location {
        Location::Tracked(tracked) => {
            let job = read::tracked_job(&ledger.log, tracked)?;
            if job.is_none() {
                give_up(ledger, tracked.id..tracked.id + 1)?;
            }
            Ok(job)
        }
        Location::Backlog(run) => next_of(ledger, &mut RunReader::new(&ledger.log, run), run.ids.clone()),
    }
}

/// Returns `None` if the queue has no such job, or has to give it up.
pub(super) fn read_by_id(ledger: &mut Ledger, id: u64) -> Result<Option<StoredJob>> {
    if let Some(tracked) = ledger.state().tracked(id) {
        return read_or_give_up(ledger, &Location::Tracked(tracked));
    }
    let Some(run) = ledger.state().backlog.run_with(id) else { return Ok(None) };
    let ids = id..run.ids.end;
    let mut reader = RunReader::from_id(&ledger.log, run, id);
    Ok(next_of(ledger, &mut reader, ids)?.filter(|job| job.header.id == id))
}

/// Returns the next intact job of a run that still has `ids`, and gives up those before it.
pub(super) fn next_of(
    ledger: &mut Ledger,
    reader: &mut RunReader,
    ids: Range<u64>,
) -> Result<Option<StoredJob>> {
    let job = reader.next()?;
    let first_intact = job.as_ref().map_or(ids.end, |job| job.header.id);
    if ids.start < first_intact {
        give_up(ledger, ids.start..first_intact)?;
    }
    if let Some(job) = &job {
        ledger.state_mut().backlog.skip_to(job.header.id, job.offset());
    }
    Ok(job)
}

pub(super) fn give_up(ledger: &mut Ledger, ids: Range<u64>) -> Result<()> {
    let tracked = ledger.state().tracked(ids.start).map(|job| job.offset);
    if let Some(offset) = tracked.or_else(|| ledger.state().backlog.run_with(ids.start).map(|run| run.offset))
    {
        seal_if_last_segment_has(ledger, offset)?;
    }
    // Their size is unknown.
    ledger
        .append_essential(&[Event::End { ids: ids.clone(), outcome: Outcome::Lost, job_bytes: 0 }])
        .map(drop)?;
    // A recovery can also give up the record after the damage, which may be the last checkpoint.
    ledger.tally.demand_checkpoint();
    report!(ledger.warnings, error, ids = tracing::field::debug(&ids);
        "these jobs are damaged, and the queue goes on without them. Check the disk");
    Ok(())
}

/// After a crash, a recovery would meet this damaged record, and could give up the new records beside it.
fn seal_if_last_segment_has(ledger: &Ledger, offset: u64) -> Result<()> {
    let is_in_last = ledger.log.segments().last().is_some_and(|last| offset >= last.base);
    if is_in_last && ledger.reserve.bytes() >= ledger.plan().enough() {
        ledger.log.seal().map(Some).or_else(unless_no_space)?;
    }
    Ok(())
}

/// Notes that `job` has left the backlog, so that the search for the next one begins after it.
pub(super) fn pass(ledger: &mut Ledger, job: &StoredJob) {
    if !job.header.is_copy {
        ledger.state_mut().backlog.skip_to(job.header.id + 1, job.offset() + 1);
    }
}

/// Ends a job that no worker has. Returns the space that it took.
pub(super) fn end_tracked(ledger: &mut Ledger, id: u64, outcome: Outcome) -> Result<u64> {
    let Some(tracked) = ledger.state().tracked(id) else { return Ok(0) };
    let Some(job) = read_or_give_up(ledger, &Location::Tracked(tracked))? else { return Ok(0) };
    let job_bytes = job.stored_bytes();
    ledger.append_essential(&[Event::End { ids: id..id + 1, outcome, job_bytes }]).map(|_| job_bytes)
}

/// Notes records that a look at the jobs could not read. That ends no job.
pub(super) fn note_damage(ledger: &mut Ledger, mut damaged: OffsetRanges) -> Result<()> {
    if damaged.is_empty() {
        return Ok(());
    }
    let known = ledger.log.gaps()?;
    known.lost.iter().for_each(|gap| damaged.remove(gap));
    for offsets in damaged.iter().filter(|offsets| !known.damaged.covers(offsets)) {
        // Without that, the next opening would not count these jobs before their turn.
        if let Err(error) = declare_damaged(ledger, offsets) {
            ledger.warnings.failed_upkeep("storing that records are damaged", &error);
        }
    }
    ledger.set_missing(&damaged)
}

fn declare_damaged(ledger: &Ledger, offsets: Range<u64>) -> Result<()> {
    seal_if_last_segment_has(ledger, offsets.end - 1)?;
    ledger.log.sync()?;
    ledger.log.declare_damaged(offsets)
}

pub(super) fn warn_of_drops(ledger: &mut Ledger) {
    if ledger.warnings.begin_pause(Topic::Drops) {
        report!(ledger.warnings, warn, dropped = ledger.state().totals.dropped;
            "the queue is full, and drops its oldest jobs. Start workers, discard failed jobs, or raise \
             max_bytes or max_tracked_jobs");
    }
}
