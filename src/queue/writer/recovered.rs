//! Brings back a job that only a backup still has.
//!
//! Invariant: the value of the losses names the offset of the job's record before that is appended. So after any
//! crash, the job is either in the queue or still on the list, and never both.

use super::plan::Load;
use super::push::Pushing;
use super::{keys, losses};
use crate::error::{QueueLimit, Result};
use crate::queue::request::full;
use crate::queue::stored::label::Label;
use crate::queue::stored::losses::{Counts, Losses, Returning};
use crate::queue::stored::record::{self, Event, JobHeader, Totals};
use crate::queue::stored::status::{Stage, Status};

/// Puts the job in `record`, which is from a backup, back into the queue. Returns whether the queue lacked it.
pub(super) fn recover(pushing: &mut Pushing<'_>, record: &[u8]) -> Result<bool> {
    let Ok(Event::Job { header, label, payload }) = Event::decode(record) else { return Ok(false) };
    if !pushing.ledger.losses.freed_ids.contains(header.id) {
        return Ok(false);
    }
    pushing.ledger.settings().check_sizes(&[payload])?;
    let status = status_of_recovered(pushing, header.status, label)?;
    let is_tracked = status != Status::NEW || !label.is_plain();
    if is_tracked && pushing.ledger.room_to_track() == 0 {
        return Err(full(pushing.ledger.log.directory(), QueueLimit::TrackedJobs));
    }
    let bytes = record::stored_bytes(label.bytes() + payload.len());
    if !pushing.make_room_for(Load::default().with_job(bytes))? {
        return Err(full(pushing.ledger.log.directory(), QueueLimit::Bytes));
    }
    // After a crash before the deletion of its segment, the job waits for a repair again.
    if pushing.ledger.damage().is_missing(header.id) {
        return Ok(false);
    }

    let Pushing { ledger, upkeep, .. } = pushing;
    let earlier = ledger.losses.clone();
    let returning = Some(Returning { id: header.id, offset: ledger.log.offsets().end });
    losses::store(ledger, Losses { returning, ..earlier.clone() })?;
    let copy = Event::Job { header: JobHeader { status, is_copy: true, ..header }, label, payload };
    let totals = with_recovered_job(ledger.state().totals, earlier.dismissed, bytes);
    let appended = upkeep.checkpoints().write_with(ledger, copy, totals);
    // The stored value can stay as it is, because the record at that offset decides.
    ledger.losses = earlier;
    appended?;
    ledger.losses.forget(header.id..header.id + 1);
    Ok(true)
}

/// The job gets all its attempts. It keeps the delay of its push, and its key unless another job has that.
fn status_of_recovered(pushing: &mut Pushing<'_>, saved: Status, label: Label<'_>) -> Result<Status> {
    let stage = saved.delay().filter(|_| saved.attempts == 0).map_or(Stage::Waiting, Stage::Delayed);
    let mut has_lost_key = false;
    if !label.key.is_empty() {
        pushing.attempts.store_failures(pushing.ledger)?;
        has_lost_key = keys::is_held(pushing.ledger, label.key)?;
    }
    Ok(Status { stage, has_lost_key, ..Status::NEW })
}

/// The job leaves the count that has it. An id that an opening has skipped counts as finished.
fn with_recovered_job(mut totals: Totals, dismissed: Counts, bytes: u64) -> Totals {
    if totals.lost > dismissed.jobs {
        totals.lost -= 1;
    } else {
        totals.finished = totals.finished.saturating_sub(1);
    }
    totals.job_bytes = totals.job_bytes.saturating_add(bytes);
    totals.largest_bytes = totals.largest_bytes.max(bytes.try_into().unwrap_or(u32::MAX));
    totals
}
