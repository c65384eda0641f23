//! Decides which batches and markers of transactions go into the next entry. There is no I/O.
//!
//! Invariant: no transaction begins after its marker. Nobody would end it a second time, so it would hang.

use std::collections::BTreeMap;

use crate::format::messages::wire::{Answer, Proposed};
use crate::format::outcome::Outcome;
use crate::format::parts::aborted::most_aborted;
use crate::format::parts::senders::{Misfit, Sequence};
use crate::format::parts::transactions::{Begin, End, Participant, Transactions};
use crate::format::parts::values::LARGE_STATES_LEVEL;
use crate::support::rules::{Rule, broken};

/// The producers whose transactions the entry changes.
#[derive(Debug, Default)]
pub(super) struct Changed(BTreeMap<u64, Participant>);

impl Changed {
    pub(super) fn get(&self, applied: &Transactions, producer: u64) -> Participant {
        self.0.get(&producer).or_else(|| applied.producers().get(&producer)).copied().unwrap_or_default()
    }

    /// Judges a new batch. Returns what must precede it. After `Busy`, the client repeats the batch, and the
    /// server asks the coordinator again.
    pub(super) fn admit(
        &self,
        applied: &Transactions,
        Sequence { sender: producer, epoch, .. }: Sequence,
        proposed: &Proposed,
        level: u32,
    ) -> Result<Option<Begin>, Answer> {
        let mut is_limited = level < LARGE_STATES_LEVEL;
        is_limited |= broken(Rule::AbortsHaveNoLimit);
        let known = self.get(applied, producer);
        let refused = |why: String| Err(Answer::Outcome(Outcome::Refused(why)));
        let serial = match (known.open, proposed.enlisted) {
            (None, None) => return Ok(None),
            (Some(open), _) if epoch < open.epoch => return Err(Answer::Misfit(Misfit::OldEpoch)),
            (Some(_), None) => return refused("the producer must first end its transaction".to_string()),
            (Some(open), Some(new)) if (open.epoch, open.serial) == (epoch, new.serial) => open.serial,
            (Some(_), Some(_)) => return Err(Answer::Busy),
            (None, Some(new)) if known.has_ended(new.serial) || !applied.remembers(new.since) => {
                return Err(Answer::Busy);
            }
            // A list with blocks shows that the level was high enough. This leader has just started.
            (None, Some(_)) if level < LARGE_STATES_LEVEL && applied.aborted.has_blocks() => {
                return Err(Answer::Busy);
            }
            (None, Some(_)) if is_limited && !applied.has_room(self.0.len()) => {
                return refused(format!(
                    "the partition has the records of {} aborted transactions, which is the limit until all \
                     nodes are upgraded. Upgrade them, or delete its old records",
                    most_aborted()
                ));
            }
            (None, Some(new)) => new.serial,
        };
        Ok(Some(Begin { producer, epoch, serial, earlier: known.ended.decisions }))
    }

    pub(super) fn begin(&mut self, applied: &Transactions, begin: Begin, offset: u64) {
        let known = self.get(applied, begin.producer);
        self.0.entry(begin.producer).or_insert(known).begin(begin, offset);
    }

    pub(super) fn end(&mut self, end: End, offset: u64) {
        self.0.entry(end.producer).or_default().end(end, offset);
    }
}
