//! Finds the job that holds a key.
//!
//! Invariant: at most one job that has not failed holds each key. A push takes the key of a damaged job, and
//! ends that job.

use super::attempts::Attempts;
use super::ledger::Ledger;
use super::lookup;
use crate::error::Result;
use crate::queue::stored::read::{self, StoredJob};
use crate::queue::stored::record::{Event, Tracked};
use crate::support::mutant::{self, Mutant};

pub(super) fn id_of_key(ledger: &mut Ledger, key: &[u8]) -> Result<Option<u64>> {
    for id in ledger.state().ids_with_hash_of(key) {
        if look_at(ledger, id)?.is_some_and(|job| job.label().key == key) {
            return Ok(Some(id));
        }
    }
    Ok(None)
}

/// Whether a job has `key`, even one that waits for a repair.
pub(super) fn is_held(ledger: &mut Ledger, key: &[u8]) -> Result<bool> {
    Ok(id_of_key(ledger, key)?.is_some() || ledger.damage().end_of_key(key).is_some())
}

/// Returns `None` if the tracked job `id` is damaged.
fn look_at(ledger: &mut Ledger, id: u64) -> Result<Option<StoredJob>> {
    let Some(tracked) = ledger.state().tracked(id) else { return Ok(None) };
    let job = read::tracked_job(&ledger.log, &tracked)?;
    if job.is_none() {
        lookup::note_damage(ledger, read::damage_at(&ledger.log, tracked.offset)?)?;
    }
    Ok(job)
}

/// The records for failed jobs with a new status. Each loses its key if another job holds that by then.
pub(super) fn with_unique_keys(
    ledger: &mut Ledger,
    attempts: &mut Attempts,
    retried: Vec<Tracked>,
) -> Result<Vec<Event<'static>>> {
    attempts.store_failures(ledger)?;
    let mut jobs = Vec::new();
    let mut keys = Vec::new();
    for mut job in retried {
        if ledger.state().label(job.id).has_key() && !job.status.has_lost_key {
            let Some(stored) = look_at(ledger, job.id)? else { continue };
            let key = stored.label().key.to_vec();
            let is_held = keys.contains(&key) || is_held(ledger, &key)?;
            job.status.has_lost_key = is_held && !mutant::on(Mutant::QueueRetryStealsKey);
            keys.push(key);
        }
        jobs.push(job);
    }
    // The damage of one job can cost others.
    jobs.retain(|job| ledger.state().tracked(job.id).is_some());
    Ok(jobs.into_iter().map(Event::Status).collect())
}
