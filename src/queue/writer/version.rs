//! The named value that gives a queue's MANIFEST version 4. For a shared queue, it also has the settings.
//!
//! Invariant: it is durable before the first record that release 0.1.5 cannot read. That release then refuses
//! the queue, and changes nothing.

use super::Writer;
use crate::error::Result;
use crate::format::queue::{VALUE_KEY, VALUE_MAGIC};
use crate::queue::settings::Settings;
use crate::support::mutant::{self, Mutant};

impl Writer {
    pub(super) fn raise_version(&mut self) -> Result<()> {
        if mutant::on(Mutant::QueueVersionKept) || self.log.meta(VALUE_KEY)?.is_some() {
            return Ok(());
        }
        self.store_value(&[])
    }

    /// A repair or an import can have left out the value, so the records count too.
    pub(in crate::queue) fn raise_version_if_needed(&mut self) -> Result<()> {
        let is_needed = self.settings.backoff().is_some()
            || self.settings.time_limit_millis().is_some()
            || self.state.needs_version_4();
        if is_needed { self.raise_version() } else { Ok(()) }
    }

    /// Stores the settings of a shared queue, and follows them. Another size needs a new opening.
    pub(in crate::queue) fn share(&mut self, settings: Settings) -> Result<()> {
        debug_assert_eq!(settings.max_bytes(), self.settings.max_bytes());
        self.store_value(&settings.encode())?;
        self.settings = settings;
        self.start_missing_timers();
        self.wakes.takers = true;
        self.wakes.pushers = true;
        Ok(())
    }

    fn store_value(&mut self, settings: &[u8]) -> Result<()> {
        let value = [&VALUE_MAGIC, settings].concat();
        if self.log.meta(VALUE_KEY)?.as_ref() == Some(&value) {
            return Ok(());
        }
        self.log.put_meta(VALUE_KEY, value)?;
        self.refill_reserve()
    }
}
