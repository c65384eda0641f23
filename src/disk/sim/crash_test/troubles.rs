//! Lists the faults that a run could meet, from the calls that it made without one.
//!
//! Invariant: each call that can fail on a real disk fails at least once. A copy into a map cannot fail.

use super::history::Trouble;
use super::watch::{Step, Watch, adds_name, is_sync};
use crate::disk::sim::random::scramble;
use crate::disk::sim::{FaultError, Operation};

/// Each fault of the run, with only the edges of the cuts of each write.
pub(super) fn troubles(watch: &Watch) -> Vec<Trouble> {
    let mut troubles = Vec::new();
    for (step, Step { call, pages, write }) in (1..).zip(&watch.steps) {
        if is_sync(call.operation) {
            troubles.push(Trouble::FailedSync { step });
            continue;
        }
        if *pages > 0 || adds_name(call.operation) {
            // Half of a large write fits.
            let full = |is_brief| Trouble::FullDisk { step, free_pages: pages / 2, is_brief };
            troubles.extend([true, false].map(full));
        }
        if write.is_some_and(|span| span.is_copy) {
            continue;
        }
        troubles.push(Trouble::FailedStep { step, written: 0, error: FaultError::Io });
        let can_need_space = matches!(call.operation, Operation::Rename | Operation::SetLength);
        if can_need_space || write.is_some_and(|span| span.extends_file()) {
            troubles.push(Trouble::FailedStep { step, written: 0, error: FaultError::StorageFull });
        }
    }
    troubles.extend(cut_writes(&watch.steps, 0, watch.plan.seed));
    troubles.extend((1..=watch.reads).map(|read| Trouble::FailedRead { read }));
    troubles
}

/// The faults that stop a write after some of its bytes, at the cuts of this `round`.
pub(super) fn cut_writes(steps: &[Step], round: u64, seed: u64) -> Vec<Trouble> {
    let mut troubles = Vec::new();
    for (step, Step { write, .. }) in (1..).zip(steps) {
        let Some(span) = write.filter(|span| !span.is_copy) else { continue };
        let seed = scramble(scramble(seed ^ scramble(round)) ^ step as u64);
        for error in [FaultError::Io, FaultError::StorageFull] {
            let cuts = span.cuts_by_fault(error).of_round(round, seed);
            troubles.extend(cuts.into_iter().map(|written| Trouble::FailedStep { step, written, error }));
        }
    }
    troubles
}
