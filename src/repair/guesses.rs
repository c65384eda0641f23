//! Matches a survey's guesses with the offsets that its caller accepts. All functions are pure.
//!
//! A *guess* is a record for which only a CRC-32 speaks, after many candidates were tried, or one whose
//! place nothing confirms. Invariant: a survey uses a guess only for an offset that its caller has accepted.

use std::collections::BTreeMap;

use super::mend::Mend;
use super::rebuild::guessing::{Guessing, RecordIds};
use super::rebuild::store::{Back, How};
use crate::manifest::{OffsetRanges, Reading};
use crate::recovery::SegmentFindings;

/// The restored records of each segment.
type Restored = BTreeMap<u64, Vec<Back>>;

pub(super) fn guessed_in(restored: &Restored) -> RecordIds {
    let mut guessed = RecordIds::new();
    for (id, back) in restored {
        guessed.extend(back.iter().filter(|it| it.how.is_guess()).map(|it| (*id, it.ordinals.start)));
    }
    guessed
}

/// The records of `guessed` whose offsets are `accepted`. `mends` has the first offset of each segment.
pub(super) fn accepted_among(guessed: &RecordIds, mends: &[Mend], accepted: &OffsetRanges) -> RecordIds {
    let mut records = RecordIds::new();
    for mend in mends {
        let in_store = guessed.range((mend.id, 0)..=(mend.id, u32::MAX));
        let is_accepted = |ordinal: u32| accepted.contains(mend.base.saturating_add(ordinal.into()));
        records.extend(in_store.filter(|(_, ordinal)| is_accepted(*ordinal)));
    }
    records
}

/// Lets the survey look again for the ranges of `accepted` that an earlier repair has given up, and returns
/// them. An automatic repair accepts no guess, so this is how an operator can still accept one.
pub(super) fn regain(reading: &mut Reading, accepted: &OffsetRanges) -> OffsetRanges {
    let mut regained = OffsetRanges::default();
    let Reading::Whole { state, .. } = reading else { return regained };
    for offsets in accepted.iter() {
        if state.lost.covers(&offsets) {
            state.lost.remove(offsets.clone());
            regained.insert(offsets);
        }
    }
    regained
}

/// Decides about the lone frames in the log's own stores that no copy replaces. Adds those that `guessing`
/// allows to `restored`, and returns the others. They stay in their stores, because their watermarks may be the
/// only proof that earlier records were acknowledged.
pub(super) fn settle_lone_frames(
    scanned: &[SegmentFindings],
    foreign: &RecordIds,
    guessing: &Guessing,
    restored: &mut Restored,
) -> RecordIds {
    let guessed = guessed_in(restored);
    let mut refused = RecordIds::new();
    for segment in scanned {
        let id = segment.id;
        let is_rebuilt = restored.contains_key(&id);
        for &ordinal in segment.scan.iter().flat_map(|scan| &scan.lone) {
            let is_erased = foreign.contains(&(id, ordinal)) && is_rebuilt;
            if is_erased || guessed.contains(&(id, ordinal)) {
                continue;
            }
            if guessing.allows(id, ordinal) {
                restored
                    .entry(id)
                    .or_default()
                    .push(Back { ordinals: ordinal..ordinal + 1, how: How::Lone(None) });
            } else {
                refused.insert((id, ordinal));
            }
        }
    }
    refused
}
