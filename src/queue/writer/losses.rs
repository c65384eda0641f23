//! Keeps the named value of the queue's losses.
//!
//! Invariant: only a dismissal and the return of a job need room for the value. So a full disk still drains.

use std::ops::Range;

use super::ledger::{Ledger, unless_no_space};
use crate::error::Result;
use crate::format::queue::LOSSES_KEY;
use crate::queue::stored::losses::{Counts, Losses};

/// Makes `losses` durable, and then follows them.
pub(super) fn store(ledger: &mut Ledger, losses: Losses) -> Result<()> {
    let value = losses.encode();
    if ledger.log.meta(LOSSES_KEY)? == value {
        ledger.losses = losses;
        return Ok(());
    }
    match value {
        Some(value) => ledger.log.put_meta(LOSSES_KEY, value)?,
        None => ledger.log.remove_meta(LOSSES_KEY)?,
    }
    ledger.losses = losses;
    ledger.reserve.refill(ledger.contents())
}

/// The queue must drain on a full disk. Each deletion of a segment tries again.
pub(super) fn store_if_room(ledger: &mut Ledger) -> Result<()> {
    store(ledger, ledger.losses.clone()).map(Some).or_else(unless_no_space).map(drop)
}

/// The program has ended these jobs, so no backup may bring them back.
pub(super) fn forget(ledger: &mut Ledger, ids: Range<u64>) -> Result<()> {
    if ledger.losses.freed_ids.count_in(&ids) == 0 {
        return Ok(());
    }
    ledger.losses.forget(ids);
    store_if_room(ledger)
}

/// Dismisses the losses that the checkpoints count.
pub(super) fn dismiss(ledger: &mut Ledger) -> Result<()> {
    let dismissed = Counts::of(&ledger.damage().without_missing(ledger.state().totals));
    store(ledger, Losses { dismissed, ..Losses::default() })
}
