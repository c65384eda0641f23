//! Finds the job that holds a key.
//!
//! Invariant: at most one job that has not failed holds each key. A damaged job holds none.

use super::Writer;
use crate::error::Result;
use crate::queue::stored::record::{Event, Tracked};
use crate::support::mutant::{self, Mutant};

impl Writer {
    pub(in crate::queue) fn id_of_key(&mut self, key: &[u8]) -> Result<Option<u64>> {
        for id in self.state.ids_with_hash_of(key) {
            if self.read_by_id(id)?.is_some_and(|job| job.label().key == key) {
                return Ok(Some(id));
            }
        }
        Ok(None)
    }

    /// The records for failed jobs with a new status. Each loses its key if another job holds that by then.
    pub(super) fn with_unique_keys(&mut self, retried: Vec<Tracked>) -> Result<Vec<Event<'static>>> {
        let mut events = Vec::new();
        let mut keys = Vec::new();
        for mut job in retried {
            if self.state.label(job.id).has_key() && !job.status.has_lost_key {
                let Some(stored) = self.read_by_id(job.id)? else { continue };
                let key = stored.label().key.to_vec();
                let is_held = keys.contains(&key) || self.id_of_key(&key)?.is_some();
                job.status.has_lost_key = is_held && !mutant::on(Mutant::QueueRetryStealsKey);
                keys.push(key);
            }
            events.push(Event::Status(job));
        }
        Ok(events)
    }
}
