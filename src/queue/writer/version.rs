//! The named values that give a queue's MANIFEST version 4 or 5. A shared queue has its settings there too.
//!
//! Invariant: each is durable before the first record that release 0.1.5 or 0.1.6 cannot read. That release
//! then refuses the queue, and changes nothing.

use super::ledger::Ledger;
use crate::change::Change;
use crate::error::Result;
use crate::format::queue::{REVISION_KEY, VALUE_KEY, VALUE_MAGIC, VERSION_5_KEY};
use crate::queue::settings::{MOST_TRACKED, Settings};
use crate::sharing::Releases;
use crate::support::mutant::{self, Mutant};

pub(super) fn raise_version(ledger: &mut Ledger) -> Result<()> {
    store_version(ledger, VALUE_KEY)
}

fn store_version(ledger: &mut Ledger, key: &str) -> Result<()> {
    if mutant::on(Mutant::QueueVersionKept) || ledger.log.meta(key)?.is_some() {
        return Ok(());
    }
    ledger.log.put_meta(key, VALUE_MAGIC)?;
    ledger.reserve.refill(ledger.contents())
}

/// The last checkpoint can be from before the raise. Another one of its kind would leave out the labels.
pub(super) fn recognise_version_5(ledger: &mut Ledger) -> Result<()> {
    if !ledger.has_version_5()
        && (ledger.log.meta(VERSION_5_KEY)?.is_some() || ledger.state().needs_version_5())
    {
        note_limit(ledger, ledger.settings().most_tracked());
    }
    Ok(())
}

/// Fails while a client lives that could not take over afterwards.
pub(super) fn raise_to_version_5(ledger: &mut Ledger, releases: Option<&Releases>) -> Result<()> {
    if ledger.has_version_5() {
        return Ok(());
    }
    if let Some(releases) = releases.filter(|_| !mutant::on(Mutant::QueueRaisedBesideOld)) {
        releases.check_all_new()?;
    }
    store_version(ledger, VERSION_5_KEY)?;
    note_limit(ledger, ledger.settings().most_tracked());
    Ok(())
}

/// Makes the checkpoints show this limit of tracked jobs. Below version 5, it is always the default.
pub(super) fn store_limit(ledger: &mut Ledger, releases: Option<&Releases>, limit: u64) -> Result<()> {
    if limit != ledger.state().totals.most_tracked.unwrap_or(MOST_TRACKED) {
        raise_to_version_5(ledger, releases)?;
        note_limit(ledger, limit);
    }
    Ok(())
}

fn note_limit(ledger: &mut Ledger, limit: u64) {
    ledger.state_mut().totals.most_tracked = Some(limit);
    ledger.tally.demand_checkpoint();
}

/// A repair or an import can have left out the value, so the records count too.
pub(super) fn raise_version_if_needed(ledger: &mut Ledger) -> Result<()> {
    if ledger.has_version_5() {
        return store_version(ledger, VERSION_5_KEY);
    }
    let is_needed = ledger.settings().backoff().is_some()
        || ledger.settings().time_limit_millis().is_some()
        || ledger.state().needs_version_4();
    if is_needed { raise_version(ledger) } else { Ok(()) }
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
