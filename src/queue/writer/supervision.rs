//! Lets one process stop the late job of another. It seizes the attempt, kills the worker, and gives the job back.
//!
//! Invariant: a seized attempt is durably the supervisor's. So no worker starts the job before the kill, and the
//! kill counts as no crash, even if it ends the owner.

use super::attempts::{self, Attempts};
use super::ledger::Ledger;
use super::lookup;
use super::upkeep::Upkeep;
use crate::error::Result;
use crate::queue::request::{Bytes, Held, Reply, Taken};
use crate::queue::stored::record::{Event, Tracked};
use crate::queue::stored::status::{Holder, Stage, Status};

/// Notes that the time limit of these jobs has begun, if their client is supervised.
pub(super) fn watch(
    ledger: &Ledger,
    attempts: &mut Attempts,
    client: u32,
    jobs: impl IntoIterator<Item = Held>,
    age_millis: u64,
) {
    if let Some(starts) = attempts.processes.starts_of(client) {
        let start = i128::from(ledger.steady_millis()) - i128::from(age_millis);
        starts.extend(jobs.into_iter().map(|held| (held, start)));
    }
}

pub(super) fn unwatch(attempts: &mut Attempts, client: u32, jobs: &[Held]) {
    let Some(starts) = attempts.processes.starts_of(client) else { return };
    for held in jobs {
        starts.remove(held);
    }
}

/// The answer with this job was lost. If it went to a supervisor, the late worker may still run the job. So
/// the attempt then goes on until the supervisor asks again. Returns whether it does.
pub(super) fn keep_for_supervisor(ledger: &Ledger, attempts: &mut Attempts, job: &Tracked) -> bool {
    let Some(holder) = job.status.holder().filter(|holder| attempts::has_time_limit(ledger, *holder)) else {
        return false;
    };
    let Some(unclaimed) = attempts.processes.unclaimed_of(holder.client) else { return false };
    unclaimed.insert(holder);
    attempts.start_grace(ledger, job.id);
    true
}

/// See [`Request::SeizeLate`](crate::queue::request::Request::SeizeLate).
pub(super) fn seize_late(
    ledger: &mut Ledger,
    upkeep: &mut Upkeep,
    attempts: &mut Attempts,
    token: u64,
    supervisor: Holder,
) -> Result<Reply> {
    let Some(limit) = ledger.settings().time_limit_millis() else { return Ok(Reply::Done) };
    let Some((start, held)) = attempts.processes.oldest_supervised(token) else {
        return Ok(Reply::Number(limit));
    };
    let clock_millis = ledger.steady_millis();
    let age = u64::try_from(i128::from(clock_millis) - start).unwrap_or(0);
    if age < limit {
        return Ok(Reply::Number(limit - age));
    }
    let id = held.id;
    upkeep.keep_reserve(ledger);
    let unclaimed = attempts.processes.unclaimed_of(supervisor.client);
    let can_seize = |holder| holder == held.holder || unclaimed.is_some_and(|it| it.remove(&holder));
    let running = ledger.state().tracked(id).filter(|job| job.status.holder().is_some_and(can_seize));
    let Some(running) = running else { return Ok(Reply::Late(id)) };
    let Some(job) = lookup::read_by_id(ledger, id)? else { return Ok(Reply::Late(id)) };
    let status = Status { stage: Stage::Running(supervisor), ..running.status };
    ledger.append_essential(&[Event::Status(Tracked { status, ..running })]).map(drop)?;
    attempts.start_grace(ledger, id);
    attempts.stop_isolation(id);
    attempts.note_take(ledger, supervisor);
    Ok(Reply::Granted(vec![Taken {
        id,
        attempts: status.attempts,
        holder: supervisor,
        pushed_millis: job.header.pushed_millis,
        bytes: Bytes::Stored(job),
    }]))
}
