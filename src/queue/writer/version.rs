//! The named value that gives a queue's MANIFEST version 4. For a shared queue, it also has the settings.
//!
//! Invariant: it is durable before the first record that release 0.1.5 cannot read. That release then refuses
//! the queue, and changes nothing.

use super::Writer;
use crate::change::Change;
use crate::error::Result;
use crate::format::queue::{REVISION_KEY, VALUE_KEY, VALUE_MAGIC};
use crate::queue::settings::Settings;
use crate::support::mutant::{self, Mutant};

impl Writer {
    pub(super) fn raise_version(&mut self) -> Result<()> {
        if mutant::on(Mutant::QueueVersionKept) || self.log.meta(VALUE_KEY)?.is_some() {
            return Ok(());
        }
        self.log.put_meta(VALUE_KEY, VALUE_MAGIC)?;
        self.refill_reserve()
    }

    /// A repair or an import can have left out the value, so the records count too.
    pub(in crate::queue) fn raise_version_if_needed(&mut self) -> Result<()> {
        let is_needed = self.settings.backoff().is_some()
            || self.settings.time_limit_millis().is_some()
            || self.state.needs_version_4();
        if is_needed { self.raise_version() } else { Ok(()) }
    }

    /// Stores the settings of a shared queue, and follows them. Another size needs a new opening.
    pub(in crate::queue) fn share(&mut self, settings: Settings, least_revision: u64) -> Result<()> {
        debug_assert_eq!(settings.max_bytes(), self.settings.max_bytes());
        self.store_settings(settings, least_revision)?;
        self.settings = settings;
        self.start_missing_timers();
        self.wakes.takers = true;
        self.wakes.pushers = true;
        Ok(())
    }

    /// It rises with each change of the stored settings, and is 0 if there are none.
    pub(in crate::queue) fn revision(&self) -> Result<u64> {
        if self.log.meta(VALUE_KEY)?.is_none_or(|value| value == VALUE_MAGIC) {
            return Ok(0);
        }
        let stored = self.log.meta(REVISION_KEY)?.and_then(|value| value.try_into().ok());
        // Release 0.1.6 stores no revision.
        Ok(stored.map_or(1, u64::from_le_bytes))
    }

    fn store_settings(&mut self, settings: Settings, least_revision: u64) -> Result<()> {
        let value = [&VALUE_MAGIC[..], &settings.encode()].concat();
        let earlier = self.revision()?;
        if self.log.meta(VALUE_KEY)?.as_ref() == Some(&value) && earlier >= least_revision {
            return Ok(());
        }
        // The time keeps it above a lost revision that only a frozen client knows.
        let revision = earlier.max(least_revision).saturating_add(1).max(self.now_millis());
        self.log.change(Change::values().put(VALUE_KEY, value).put(REVISION_KEY, revision.to_le_bytes()))?;
        self.refill_reserve()
    }
}
