//! Walks over the intact entries of a log. Finds the gaps between them, and the state at the end.
//! All is pure.
//!
//! Invariant: the offsets of a gap come from its intact neighbours, so every intact record keeps its
//! offset. A gap that no saved state covers puts the state in [`Doubt`].

use std::collections::BTreeSet;
use std::ops::Range;

use openraft::EntryPayload;

use crate::format::entry::{Entry, Operations};
use crate::format::ids::{LeaderId, LogId};
use crate::format::operation::Operation;
use crate::format::parts::kept::Keep;
use crate::format::state::{Outcome, State};
use crate::offline::kept::piece_in;

/// The most placeholders for one gap. A larger number can only come from a forged file.
const MOST_PLACEHOLDERS: u64 = 1 << 26;

/// Consecutive lost entries.
#[derive(Debug, Clone, PartialEq, Eq)]
pub(super) struct Gap {
    pub(super) indexes: Range<u64>,
    pub(super) offsets: Range<u64>,
    /// That of the entry after the gap. So the ids of the placeholders rise like those of a log.
    pub(super) leader: LeaderId,
}

impl Gap {
    /// The entries that stand in for the lost ones. Together, they own the same offsets.
    pub(super) fn placeholders(&self) -> Result<Vec<Entry>, String> {
        if self.indexes.end - self.indexes.start > MOST_PLACEHOLDERS {
            return Err(format!("entries {:?} are missing, which is too many", self.indexes));
        }
        let mut next = self.offsets.start;
        let placeholder = |index| {
            let (first_offset, records) = (next, u32::try_from(self.offsets.end - next).unwrap_or(u32::MAX));
            next += u64::from(records);
            let payload = EntryPayload::Normal(Operations::lost(records));
            Entry { log_id: LogId::new(self.leader, index), first_offset, payload }
        };
        let entries = self.indexes.clone().map(placeholder).collect();
        if next < self.offsets.end {
            return Err(format!("entries {:?} cannot hold the records {:?}", self.indexes, self.offsets));
        }
        Ok(entries)
    }
}

/// What is known about a state after lost entries, whose changes are missing.
#[derive(Debug, Clone, Default, PartialEq, Eq)]
pub(crate) struct Doubt {
    /// The values and the consumers that were set after the last gap.
    values: BTreeSet<String>,
    consumers: BTreeSet<String>,
    /// The values with a later change whose condition needed a lost change. It was applied.
    pub(crate) assumed: BTreeSet<String>,
    /// The values with a later change whose condition does not hold. It may have failed before, too.
    pub(crate) failed: BTreeSet<String>,
}

impl Doubt {
    /// The names of the values that may be older than the newest acknowledged ones.
    pub(crate) fn outdated_values(&self, state: &State) -> Vec<String> {
        let names = state.values.starting_with("").map(|(name, _)| name);
        names.filter(|name| !self.values.contains(*name) || self.failed.contains(*name)).cloned().collect()
    }

    pub(crate) fn outdated_consumers(&self, state: &State) -> Vec<String> {
        state.consumers.keys().filter(|name| !self.consumers.contains(*name)).cloned().collect()
    }

    /// A caller names a value in a condition because it has read that value. If nothing has set the
    /// value since the gap, the condition is newer than the state. Without this rule, one lost change
    /// would make all later conditional changes of that value fail.
    fn learn(&mut self, state: &mut State, operation: &Operation) {
        match operation {
            Operation::Put { conditions, changes } => {
                for (name, value) in conditions {
                    if !self.values.contains(name) && state.values.get(name) != value.as_ref() {
                        state.values.change(vec![(name.clone(), value.clone())]);
                        self.assumed.insert(name.clone());
                    }
                }
                self.values.extend(changes.iter().map(|(name, _)| name.clone()));
            }
            Operation::Commit { consumer, position, .. } if self.consumers.insert(consumer.clone()) => {
                state.consumers.insert(consumer.clone(), *position);
            }
            _ => {}
        }
    }
}

#[derive(Debug)]
pub(super) struct Replay {
    /// The index and the offset at which the next entry should begin.
    pub(super) next: (u64, u64),
    /// The highest term of all entries.
    pub(super) term: u64,
    pub(super) gaps: Vec<Gap>,
    /// All intact pieces of compaction, oldest first.
    pub(super) pieces: Vec<Keep>,
    pub(super) state: State,
    pub(super) doubt: Option<Doubt>,
}

impl Replay {
    /// The walk begins after `base`. `state` is the newest saved state. It can be before or after that.
    pub(super) fn new(base: &State, state: State) -> Replay {
        let terms =
            [base.applied, state.applied].into_iter().flatten().map(|id| id.committed_leader_id().term);
        let (next, term) = ((base.end(), base.next_offset), terms.max().unwrap_or(0));
        Replay { next, term, gaps: Vec::new(), pieces: Vec::new(), state, doubt: None }
    }

    /// Moves on to the entry `index` of `leader`, which begins at `offset`. Entries before it that the
    /// walk has not seen are lost.
    pub(super) fn reach(&mut self, index: u64, offset: u64, leader: LeaderId) -> Result<(), String> {
        let (indexes, offsets) = (self.next.0..index, self.next.1..offset);
        if offset < offsets.start || (indexes.is_empty() && !offsets.is_empty()) {
            return Err(format!(
                "entry {index} begins at offset {offset}, but the entries before it end at {}",
                offsets.start
            ));
        }
        if !indexes.is_empty() {
            self.gaps.push(Gap { indexes, offsets, leader });
        }
        (self.next, self.term) = ((index, offset), self.term.max(leader.term));
        if index > self.state.end() {
            if offset < self.state.next_offset {
                return Err(format!("entry {index} begins at offset {offset}, before a saved state ends"));
            }
            self.state.skip(LogId::new(leader, index - 1), offset);
            let doubt = self.doubt.get_or_insert_default();
            (doubt.values, doubt.consumers) = Default::default();
        }
        Ok(())
    }

    /// Takes the next intact entry.
    pub(super) fn take(&mut self, entry: &Entry) -> Result<(), String> {
        let index = entry.log_id.index();
        self.reach(index, entry.first_offset, *entry.log_id.committed_leader_id())?;
        self.next = (index.saturating_add(1), entry.offsets().end);
        self.pieces.extend(piece_in(entry));
        if index < self.state.end() {
            return Ok(());
        }
        let (Some(doubt), EntryPayload::Normal(operations)) = (&mut self.doubt, &entry.payload) else {
            return self.state.apply(entry).map(drop);
        };
        let operations = operations.operations().map_err(|error| error.to_string())?;
        operations.iter().for_each(|operation| doubt.learn(&mut self.state, operation));
        for (operation, outcome) in operations.iter().zip(self.state.apply(entry)?) {
            if let (Operation::Put { changes, .. }, Outcome::Moved(_)) = (operation, outcome) {
                doubt.failed.extend(changes.iter().map(|(name, _)| name.clone()));
            }
        }
        // An earlier repair has left the whole state here.
        self.doubt.take_if(|_| matches!(operations.last(), Some(Operation::Restate { .. })));
        Ok(())
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::format::entry::Batch;
    use crate::format::payloads::Payloads;

    const LEADER: LeaderId = LeaderId { term: 1, node_id: 1 };

    fn swap(index: u64, name: &str, old: Option<u8>, new: Option<u8>) -> Entry {
        let pair = |value: Option<u8>| vec![(name.to_string(), value.map(|value| vec![value]))];
        let mut batch = Batch::default();
        batch.push(&Operation::Put { conditions: pair(old), changes: pair(new) }, Payloads::default());
        Entry {
            log_id: LogId::new(LEADER, index),
            first_offset: 0,
            payload: EntryPayload::Normal(batch.finish()),
        }
    }

    #[test]
    fn a_lost_change_does_not_make_the_later_ones_fail() {
        let mut replay = Replay::new(&State::default(), State::default());
        // The lost entry 2 has removed `topic`. Entry 4 has lost a race against entry 3.
        let entries = [
            swap(0, "other", None, Some(9)),
            swap(1, "topic", None, Some(1)),
            swap(3, "topic", None, Some(2)),
            swap(4, "topic", None, Some(3)),
            swap(5, "new", None, Some(4)),
        ];
        entries.iter().for_each(|entry| replay.take(entry).unwrap());
        let doubt = replay.doubt.unwrap();
        assert_eq!(replay.state.values.get("topic"), Some(&vec![2]));
        assert_eq!(doubt.outdated_values(&replay.state), ["other", "topic"]);
        assert!(doubt.assumed.iter().eq(["topic"]) && doubt.failed.iter().eq(["topic"]));
    }

    #[test]
    fn placeholders_own_exactly_the_offsets_of_their_gap() {
        let (most, gap) = (u64::from(u32::MAX), |offsets| Gap { indexes: 4..7, offsets, leader: LEADER });
        let owned: Vec<_> = gap(5..most + 7).placeholders().unwrap().iter().map(Entry::offsets).collect();
        assert_eq!(owned, [5..most + 5, most + 5..most + 7, most + 7..most + 7]);
        assert!(gap(0..3 * most + 1).placeholders().is_err());
    }
}
