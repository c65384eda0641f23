//! Finds the job that holds a key.
//!
//! Invariant: at most one job that has not failed holds each key. A push takes the key of a damaged job, and
//! ends that job.

use super::Writer;
use crate::error::Result;
use crate::manifest::OffsetRanges;
use crate::queue::stored::read::{self, StoredJob};
use crate::queue::stored::record::{Event, Tracked};
use crate::support::mutant::{self, Mutant};

impl Writer {
    pub(in crate::queue) fn id_of_key(&mut self, key: &[u8]) -> Result<Option<u64>> {
        for id in self.state.ids_with_hash_of(key) {
            if self.look_at(id)?.is_some_and(|job| job.label().key == key) {
                return Ok(Some(id));
            }
        }
        Ok(None)
    }

    /// Returns `None` if the tracked job `id` is damaged.
    fn look_at(&mut self, id: u64) -> Result<Option<StoredJob>> {
        let Some(tracked) = self.state.tracked(id) else { return Ok(None) };
        let job = read::tracked_job(&self.log, &tracked)?;
        if job.is_none() {
            let mut damaged = OffsetRanges::default();
            damaged.insert(read::damage_at(&self.log, tracked.offset)?);
            self.note_damage(damaged)?;
        }
        Ok(job)
    }

    /// The records for failed jobs with a new status. Each loses its key if another job holds that by then.
    pub(super) fn with_unique_keys(&mut self, retried: Vec<Tracked>) -> Result<Vec<Event<'static>>> {
        self.store_failures()?;
        let mut jobs = Vec::new();
        let mut keys = Vec::new();
        for mut job in retried {
            if self.state.label(job.id).has_key() && !job.status.has_lost_key {
                let Some(stored) = self.look_at(job.id)? else { continue };
                let key = stored.label().key.to_vec();
                let is_held = keys.contains(&key) || self.id_of_key(&key)?.is_some();
                let is_held = is_held || self.end_of_missing_key(&key).is_some();
                job.status.has_lost_key = is_held && !mutant::on(Mutant::QueueRetryStealsKey);
                keys.push(key);
            }
            jobs.push(job);
        }
        // The damage of one job can cost others.
        jobs.retain(|job| self.state.tracked(job.id).is_some());
        Ok(jobs.into_iter().map(Event::Status).collect())
    }
}
