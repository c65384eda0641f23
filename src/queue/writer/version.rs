//! What a queue stores of itself beside its jobs: its version, its limit, and the settings of a shared queue.
//!
//! Invariant: an opening raises the version before it writes any record, if the disk has room for that. A release
//! before 0.1.7 then refuses the queue, and changes nothing.

use super::ledger::Ledger;
use crate::change::Change;
use crate::error::Result;
use crate::format::queue::{REVISION_KEY, VALUE_KEY, VALUE_MAGIC, VERSION_5_KEY};
use crate::queue::settings::{MOST_TRACKED, Settings};
use crate::queue::stored::record::SettingsCopy;
use crate::support::mutant::{self, Mutant};

/// Gives the queue version 5. A repair or an import can have left out the value, so each opening looks for it.
pub(super) fn raise(ledger: &mut Ledger) -> Result<()> {
    // The checkpoints of lower versions have no limit, because it was always the default.
    ledger.state_mut().totals.most_tracked.get_or_insert(MOST_TRACKED);
    if mutant::on(Mutant::QueueVersionKept) || ledger.log.meta(VERSION_5_KEY)?.is_some() {
        return Ok(());
    }
    match ledger.log.put_meta(VERSION_5_KEY, VALUE_MAGIC) {
        // The queue must drain on a full disk. Until the next opening, an old release refuses it by its records.
        Err(error) if error.is_no_space() => {}
        stored => stored?,
    }
    ledger.reserve.refill(ledger.contents())
}

/// Makes the checkpoints show this limit of tracked jobs.
pub(super) fn store_limit(ledger: &mut Ledger, limit: u64) {
    if ledger.state().totals.most_tracked != Some(limit) {
        ledger.state_mut().totals.most_tracked = Some(limit);
        ledger.tally.demand_checkpoint();
    }
}

/// Makes the checkpoints show these settings.
pub(super) fn copy_settings(ledger: &mut Ledger, copy: Option<SettingsCopy>) {
    if ledger.state().settings.as_deref() != copy.as_ref() {
        ledger.state_mut().settings = copy.map(Box::new);
        ledger.tally.demand_checkpoint();
    }
}

/// It rises with each change of the stored settings, and is 0 if there are none.
pub(super) fn revision(ledger: &Ledger) -> Result<u64> {
    if ledger.log.meta(VALUE_KEY)?.is_none_or(|value| value == VALUE_MAGIC) {
        return Ok(0);
    }
    let stored = ledger.log.meta(REVISION_KEY)?.and_then(|value| value.try_into().ok());
    // Release 0.1.6 stores no revision.
    Ok(stored.map_or(1, u64::from_le_bytes))
}

pub(super) fn store_settings(ledger: &mut Ledger, settings: Settings, least_revision: u64) -> Result<()> {
    let value = [&VALUE_MAGIC[..], &settings.encode()].concat();
    let earlier = revision(ledger)?;
    if ledger.log.meta(VALUE_KEY)?.as_ref() == Some(&value) && earlier >= least_revision {
        return Ok(());
    }
    // The time keeps it above a lost revision that only a frozen client knows.
    let revision = earlier.max(least_revision).saturating_add(1).max(ledger.now_millis());
    ledger.log.change(Change::values().put(VALUE_KEY, value).put(REVISION_KEY, revision.to_le_bytes()))?;
    ledger.reserve.refill(ledger.contents())
}
