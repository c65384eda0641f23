//! The named values that give a queue's MANIFEST version 4 or 5. A shared queue has its settings there too.
//!
//! Invariant: each is durable before the first record that release 0.1.5 or 0.1.6 cannot read. That release
//! then refuses the queue, and changes nothing.

use super::Writer;
use crate::change::Change;
use crate::error::Result;
use crate::format::queue::{REVISION_KEY, VALUE_KEY, VALUE_MAGIC, VERSION_5_KEY};
use crate::queue::settings::{MOST_TRACKED, Settings};
use crate::support::mutant::{self, Mutant};

impl Writer {
    pub(super) fn raise_version(&mut self) -> Result<()> {
        self.store_version(VALUE_KEY)
    }

    fn store_version(&mut self, key: &str) -> Result<()> {
        if mutant::on(Mutant::QueueVersionKept) || self.log.meta(key)?.is_some() {
            return Ok(());
        }
        self.log.put_meta(key, VALUE_MAGIC)?;
        self.reserve.refill(self.contents())
    }

    pub(in crate::queue) fn has_version_5(&self) -> bool {
        self.state.totals.most_tracked.is_some()
    }

    /// The last checkpoint can be from before the raise. Another one of its kind would leave out the labels.
    pub(in crate::queue) fn recognise_version_5(&mut self) -> Result<()> {
        if !self.has_version_5() && (self.log.meta(VERSION_5_KEY)?.is_some() || self.state.needs_version_5())
        {
            self.note_limit(self.settings.most_tracked());
        }
        Ok(())
    }

    /// Fails while a client lives that could not take over afterwards.
    pub(super) fn raise_to_version_5(&mut self) -> Result<()> {
        if self.has_version_5() {
            return Ok(());
        }
        if let Some(releases) = self.releases.as_ref().filter(|_| !mutant::on(Mutant::QueueRaisedBesideOld)) {
            releases.check_all_new()?;
        }
        self.store_version(VERSION_5_KEY)?;
        self.note_limit(self.settings.most_tracked());
        Ok(())
    }

    /// Makes the checkpoints show this limit of tracked jobs. Below version 5, it is always the default.
    pub(in crate::queue) fn store_limit(&mut self, limit: u64) -> Result<()> {
        if limit != self.state.totals.most_tracked.unwrap_or(MOST_TRACKED) {
            self.raise_to_version_5()?;
            self.note_limit(limit);
        }
        Ok(())
    }

    fn note_limit(&mut self, limit: u64) {
        self.state.totals.most_tracked = Some(limit);
        self.checkpoints.is_overdue = true;
    }

    /// A repair or an import can have left out the value, so the records count too.
    pub(in crate::queue) fn raise_version_if_needed(&mut self) -> Result<()> {
        if self.has_version_5() {
            return self.store_version(VERSION_5_KEY);
        }
        let is_needed = self.settings.backoff().is_some()
            || self.settings.time_limit_millis().is_some()
            || self.state.needs_version_4();
        if is_needed { self.raise_version() } else { Ok(()) }
    }

    /// Stores the settings of a shared queue, and follows them. Another size needs a new opening.
    pub(in crate::queue) fn share(&mut self, settings: Settings, least_revision: u64) -> Result<()> {
        debug_assert_eq!(settings.max_bytes(), self.settings.max_bytes());
        self.store_limit(settings.most_tracked())?;
        self.store_settings(settings, least_revision)?;
        self.settings = settings;
        self.start_missing_timers();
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
        self.reserve.refill(self.contents())
    }
}
