//! Keeps an id from being given out twice, although a power cut can take back pushes that workers have seen.
//!
//! A named value reserves ids ahead of their use, and the opening after a crash skips them. Invariant: an answer
//! comes before its sync only while that value covers each id so far.

use super::ledger::Ledger;
use crate::error::Result;
use crate::format::queue::RESERVED_IDS_KEY;
use crate::options::MAX_OFFSET;
use crate::support::mutant::{self, Mutant};

/// A block has as many ids as this opening has used, within these bounds. So a push rarely waits for a
/// reservation, and a program that crashes often skips few ids.
const SMALLEST_BLOCK: u64 = 1 << 16;
const LARGEST_BLOCK: u64 = 1 << 24;

#[derive(Default)]
pub(super) struct ReservedIds {
    /// The durable value, if there is one.
    end: Option<u64>,
    /// The next id when the queue was opened.
    first_id: u64,
}

impl ReservedIds {
    /// Skips the ids that the last opening may have given out. They count as finished.
    pub(super) fn skip_earlier(&mut self, ledger: &mut Ledger) -> Result<()> {
        let stored = ledger.log.meta(RESERVED_IDS_KEY)?.and_then(|value| value.try_into().ok());
        // A forged value must leave ids for new jobs.
        self.end = stored.map(u64::from_le_bytes).filter(|end| *end <= MAX_OFFSET / 2);
        let totals = &mut ledger.state_mut().totals;
        let skipped = self.end.map_or(0, |end| end.saturating_sub(totals.next_id));
        if skipped > 0 && !mutant::on(Mutant::QueueIdsUnskipped) {
            totals.next_id += skipped;
            totals.finished = totals.finished.saturating_add(skipped);
            ledger.tally.demand_checkpoint();
        }
        self.first_id = ledger.state().totals.next_id;
        Ok(())
    }

    /// Whether no crash can give any of the ids so far to another job.
    pub(super) fn cover_all(&self, ledger: &Ledger) -> bool {
        self.cover_with(ledger, 0)
    }

    /// The same, after a push of `new_jobs`.
    pub(super) fn cover_with(&self, ledger: &Ledger, new_jobs: u64) -> bool {
        self.end >= Some(ledger.state().totals.next_id.saturating_add(new_jobs))
    }

    /// Covers the ids so far, and those of `new_jobs`. A full disk must still drain, so a failure is only logged.
    pub(super) fn reserve(&mut self, ledger: &mut Ledger, new_jobs: u64) {
        if self.cover_with(ledger, new_jobs) {
            return;
        }
        let needed = ledger.state().totals.next_id.saturating_add(new_jobs);
        let block = needed.saturating_sub(self.first_id).clamp(SMALLEST_BLOCK, LARGEST_BLOCK);
        if let Err(error) = self.store(ledger, needed.saturating_add(block)) {
            ledger.warnings.failed_upkeep("reserving the ids of new jobs", &error);
        }
    }

    fn store(&mut self, ledger: &mut Ledger, end: u64) -> Result<()> {
        ledger.log.put_meta(RESERVED_IDS_KEY, end.to_le_bytes())?;
        self.end = Some(end);
        ledger.reserve.refill(ledger.contents())
    }

    /// Lets the next opening go on with the next id. The log makes all records durable first.
    pub(super) fn release(&mut self, ledger: &Ledger) -> Result<()> {
        // Without a checkpoint, only the value shows which ids this opening has skipped.
        if ledger.tally.is_checkpoint_overdue() || self.end.take().is_none() {
            return Ok(());
        }
        ledger.log.remove_meta(RESERVED_IDS_KEY)
    }
}
