//! Reads jobs for the calls that need their bytes, and deals with those that cannot be read.
//!
//! Invariant: a job that cannot be read leaves the state, so no call meets it twice. If a damaged record explains
//! that, no record ends the job, and a repair can bring it back.

use std::ops::Range;

use super::checkpoints;
use super::ledger::{Ledger, unless_no_space};
use super::warnings::{Topic, report};
use crate::error::Result;
use crate::log::internals::LogInternals;
use crate::manifest::OffsetRanges;
use crate::queue::stored::read::{self, RunReader, StoredJob};
use crate::queue::stored::record::{Event, Outcome, Tracked};

/// Returns `None` if the job is lost.
pub(super) fn read_tracked(ledger: &mut Ledger, tracked: &Tracked) -> Result<Option<StoredJob>> {
    let job = read::tracked_job(&ledger.log, tracked)?;
    if job.is_none() {
        note_unreadable(ledger, tracked)?;
    }
    Ok(job)
}

pub(super) fn note_unreadable(ledger: &mut Ledger, job: &Tracked) -> Result<()> {
    note_damage(ledger, read::damage_at(&ledger.log, job.offset)?)?;
    if ledger.state().tracked(job.id).is_some() { give_up(ledger, job.id..job.id + 1) } else { Ok(()) }
}

/// Returns `None` if the queue has no such job, or cannot read it.
pub(super) fn read_by_id(ledger: &mut Ledger, id: u64) -> Result<Option<StoredJob>> {
    if let Some(tracked) = ledger.state().tracked(id) {
        return read_tracked(ledger, &tracked);
    }
    let Some(run) = ledger.state().backlog.run_with(id) else { return Ok(None) };
    let ids = id..run.ids.end;
    let mut reader = RunReader::from_id(&ledger.log, run, id);
    Ok(next_of(ledger, &mut reader, ids)?.filter(|job| job.header.id == id))
}

/// Returns the next intact job of a run that still has `ids`. Those before it are lost.
pub(super) fn next_of(
    ledger: &mut Ledger,
    reader: &mut RunReader,
    ids: Range<u64>,
) -> Result<Option<StoredJob>> {
    let job = reader.next()?;
    let first_intact = job.as_ref().map_or(ids.end, |job| job.header.id);
    if ids.start < first_intact {
        note_damage(ledger, std::mem::take(&mut reader.damaged))?;
        give_up_unexplained(ledger, ids.start..first_intact)?;
    }
    if let Some(job) = &job {
        ledger.state_mut().backlog.skip_to(job.header.id, job.offset());
    }
    Ok(job)
}

/// Gives up those of these unreadable jobs that are still in the backlog. A take would meet them for ever.
fn give_up_unexplained(ledger: &mut Ledger, ids: Range<u64>) -> Result<()> {
    let runs = ledger.state().backlog.runs_from(ids.start).take_while(|run| run.ids.start < ids.end);
    let left: Vec<_> = runs.map(|run| run.ids.start.max(ids.start)..run.ids.end.min(ids.end)).collect();
    left.into_iter().try_for_each(|ids| give_up(ledger, ids))
}

/// Ends jobs that cannot be read. No repair brings them back.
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
    let Some(job) = read_tracked(ledger, &tracked)? else { return Ok(0) };
    let job_bytes = job.stored_bytes();
    ledger.append_essential(&[Event::End { ids: id..id + 1, outcome, job_bytes }]).map(|_| job_bytes)
}

/// Notes records that a call could not read. Their jobs are then missing, but have not ended.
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
    let replayed = ledger.state().totals.listing_offset.unwrap_or(0)..u64::MAX;
    if damaged.count_in(&replayed) > 0
        && let Err(error) = checkpoints::list_before_loss(ledger)
    {
        ledger.warnings.failed_upkeep("writing a checkpoint", &error);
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
