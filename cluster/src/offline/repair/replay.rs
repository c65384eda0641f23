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
use crate::format::recovery::StateInDoubt;
use crate::format::state::{Outcome, State};
use crate::offline::kept::piece_in;

/// The most placeholders for one gap. A larger number can only come from a forged file.
const MOST_PLACEHOLDERS: u64 = 1 << 26;

/// Where an entry begins.
#[derive(Debug, Clone, Copy, PartialEq, Eq, PartialOrd, Ord)]
pub(super) struct Place {
    pub(super) index: u64,
    pub(super) offset: u64,
}

impl Place {
    pub(super) fn after(state: &State) -> Place {
        Place { index: state.end(), offset: state.next_offset }
    }
}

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
        let mut entries = Vec::new();
        let mut first_offset = self.offsets.start;
        for index in self.indexes.clone() {
            let records = u32::try_from(self.offsets.end - first_offset).unwrap_or(u32::MAX);
            let payload = EntryPayload::Normal(Operations::lost(records));
            entries.push(Entry { log_id: LogId::new(self.leader, index), first_offset, payload });
            first_offset += u64::from(records);
        }
        if first_offset < self.offsets.end {
            return Err(format!("entries {:?} cannot hold the records {:?}", self.indexes, self.offsets));
        }
        Ok(entries)
    }
}

/// What is known about a state after lost entries, whose changes are missing.
#[derive(Debug, Clone, Default, PartialEq, Eq)]
pub(super) struct Doubt {
    /// The values that were set after the last gap.
    known_values: BTreeSet<String>,
    known_consumers: BTreeSet<String>,
    /// See [`StateInDoubt`].
    assumed: BTreeSet<String>,
    failed: BTreeSet<String>,
}

impl Doubt {
    /// What may be outdated in `state`.
    pub(super) fn about(&self, state: &State) -> StateInDoubt {
        let may_be_older = |name: &String| !self.known_values.contains(name) || self.failed.contains(name);
        let values = state.values.starting_with("").map(|(name, _)| name);
        StateInDoubt {
            values: values.filter(may_be_older).collect(),
            consumers: state
                .consumers
                .keys()
                .filter(|name| !self.known_consumers.contains(*name))
                .cloned()
                .collect(),
            assumed: self.assumed.clone(),
            failed: self.failed.clone(),
        }
    }

    /// Call this before `operation` is applied.
    ///
    /// A caller names a value in a condition because it has read that value. If nothing has set the
    /// value since the gap, the condition is newer than the state. Without this rule, one lost change
    /// would make all later conditional changes of that value fail.
    fn learn(&mut self, state: &mut State, operation: &Operation) {
        match operation {
            Operation::Put { conditions, changes } => {
                for (name, value) in conditions {
                    if !self.known_values.contains(name) && state.values.get(name) != *value {
                        state.values.change(vec![(name.clone(), value.clone())]);
                        self.assumed.insert(name.clone());
                    }
                }
                // The gap may have lifted the limit. A change that was acknowledged must not fail here.
                if state.values.would_exceed_limit(changes) {
                    state.values.lift_limit();
                }
                self.known_values.extend(changes.iter().map(|(name, _)| name.clone()));
            }
            Operation::Commit { consumer, position, .. } => {
                let is_first_since_gap = self.known_consumers.insert(consumer.clone());
                if is_first_since_gap {
                    state.consumers.insert(consumer.clone(), *position);
                }
            }
            _ => {}
        }
    }
}

#[derive(Debug)]
pub(super) struct Replay {
    /// Where the next entry should begin.
    pub(super) next: Place,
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
        let term_of = |state: &State| state.applied.map_or(0, |id| id.committed_leader_id().term);
        let term = term_of(base).max(term_of(&state));
        Replay { next: Place::after(base), term, gaps: Vec::new(), pieces: Vec::new(), state, doubt: None }
    }

    /// Moves on to an entry of `leader`. Entries before it that the walk has not seen are lost.
    pub(super) fn reach(&mut self, place: Place, leader: LeaderId) -> Result<(), String> {
        let Place { index, offset } = place;
        let indexes = self.next.index..index;
        let offsets = self.next.offset..offset;
        if offset < self.next.offset || (indexes.is_empty() && !offsets.is_empty()) {
            let end = self.next.offset;
            return Err(format!(
                "entry {index} begins at offset {offset}, but the entries before it end at {end}"
            ));
        }
        if !indexes.is_empty() {
            self.gaps.push(Gap { indexes, offsets, leader });
        }
        self.next = place;
        self.term = self.term.max(leader.term);

        // A saved state has the changes of the lost entries before its end.
        if index <= self.state.end() {
            return Ok(());
        }
        if offset < self.state.next_offset {
            return Err(format!("entry {index} begins at offset {offset}, before a saved state ends"));
        }
        self.state.skip(LogId::new(leader, index - 1), offset);
        let doubt = self.doubt.get_or_insert_default();
        doubt.known_values.clear();
        doubt.known_consumers.clear();
        Ok(())
    }

    /// Takes the next intact entry.
    pub(super) fn take(&mut self, entry: &Entry) -> Result<(), String> {
        let index = entry.log_id.index();
        self.reach(Place { index, offset: entry.first_offset }, *entry.log_id.committed_leader_id())?;
        self.next = Place { index: index.saturating_add(1), offset: entry.offsets().end };
        if let Some(piece) = piece_in(entry) {
            self.pieces.push(piece);
        }
        if index < self.state.end() {
            return Ok(());
        }
        match (&mut self.doubt, &entry.payload) {
            (Some(doubt), EntryPayload::Normal(payload)) => {
                let operations = payload.operations().map_err(|error| error.to_string())?;
                // An earlier repair has left the whole state here.
                let restates = match operations.last() {
                    Some(Operation::RestatePart(part)) => self.state.restating.is_completed_by(part),
                    last => matches!(last, Some(Operation::Restate { .. })),
                };
                apply_in_doubt(&mut self.state, doubt, entry, &operations)?;
                if restates {
                    self.doubt = None;
                }
                Ok(())
            }
            _ => self.state.apply(entry).map(drop),
        }
    }
}

fn apply_in_doubt(
    state: &mut State,
    doubt: &mut Doubt,
    entry: &Entry,
    operations: &[Operation],
) -> Result<(), String> {
    for operation in operations {
        doubt.learn(state, operation);
    }
    let outcomes = state.apply(entry)?;
    for (operation, outcome) in operations.iter().zip(outcomes) {
        if let (Operation::Put { changes, .. }, Outcome::Moved(_)) = (operation, outcome) {
            doubt.failed.extend(changes.iter().map(|(name, _)| name.clone()));
        }
    }
    Ok(())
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
        let doubt = replay.doubt.unwrap().about(&replay.state);
        assert_eq!(replay.state.values.get("topic"), Some(vec![2]));
        assert!(doubt.values.iter().eq(["other", "topic"]));
        assert!(doubt.assumed.iter().eq(["topic"]) && doubt.failed.iter().eq(["topic"]));
    }

    #[test]
    fn placeholders_own_exactly_the_offsets_of_their_gap() {
        let most = u64::from(u32::MAX);
        let gap = |offsets| Gap { indexes: 4..7, offsets, leader: LEADER };
        let owned: Vec<_> = gap(5..most + 7).placeholders().unwrap().iter().map(Entry::offsets).collect();
        assert_eq!(owned, [5..most + 5, most + 5..most + 7, most + 7..most + 7]);
        assert!(gap(0..3 * most + 1).placeholders().is_err());
    }
}
