//! Stores the texts that say why jobs have failed.
//!
//! Invariant: they take at most a fixed share of the queue's size, so that they do not crowd out jobs.

use super::ledger::Ledger;
use super::plan::Load;
use super::warnings::report;
use crate::error::Result;
use crate::queue::stored::record::{self, Event};

const REASONS_SHARE: u64 = 32;

/// No pass wins back the space of a text. So it is admitted as a push is, or left out.
pub(super) fn store(ledger: &mut Ledger, id: u64, text: &str) -> Result<()> {
    let Some(job) = ledger.state().tracked(id) else { return Ok(()) };
    ledger.state_mut().reasons.remove(&(id..id + 1));
    let bytes = record::stored_bytes(text.len());
    let has_room = ledger.state().reasons.bytes() + bytes <= ledger.settings().max_bytes() / REASONS_SHARE;
    if has_room && ledger.admit(Load { bytes, ..Load::default() })? {
        ledger.append(&[Event::Reason { id, attempts: job.status.attempts, text }]).map(drop)?;
    }
    Ok(())
}

pub(super) fn excess_bytes(ledger: &Ledger) -> u64 {
    ledger.state().reasons.bytes().saturating_sub(ledger.settings().max_bytes() / REASONS_SHARE)
}

pub(super) fn forget_excess(ledger: &mut Ledger) {
    report!(ledger.warnings, warn, bytes = excess_bytes(ledger);
        "the queue removes reasons of failures, to fit its smaller max_bytes. It keeps their jobs");
    while excess_bytes(ledger) > 0 {
        let Some(first) = ledger.state().reasons.before(u64::MAX).next() else { return };
        ledger.state_mut().reasons.remove(&(first.id..first.id + 1));
    }
}
