//! Compares the two passes of a check, to tell what a writer has done in between. All functions are pure.
//!
//! Invariant: a store that a writer creates or deletes during a check is not damage.

use std::collections::BTreeSet;

use stonelog::internals::manifest::{Reading, Tail};
use stonelog::internals::recovery::{Findings, SegmentFindings, StoreFindings, UnnamedStore};
use stonelog::internals::scan::Outcome;

use crate::findings::{Code, Finding};

/// The log's state during one of the two passes of `check`. If the two states differ, the log
/// changed during the check. If the log is closed, the second pass does not read the stores. So the
/// variant `Closed` holds only the MANIFEST's generation and length.
///
/// The variant `Open` must hold everything that a pass reads from the files that a writer can change.
/// Only then do two equal states prove that neither pass has mixed earlier bytes with later ones.
#[derive(PartialEq, Eq)]
pub(super) enum State {
    NoManifest(Vec<u64>),
    Closed {
        manifest: (u64, u64),
        stores: Vec<u64>,
    },
    Open {
        manifest: (u64, u64, Tail),
        ends: Option<(u64, u64)>,
        stores: Vec<u64>,
        unnamed: Vec<UnnamedStore>,
        unsealed: Vec<(StoreFindings, Option<Outcome>)>,
    },
}

pub(super) fn state_of(findings: &Findings) -> State {
    // A writer can create one store and delete another, so their number shows too little.
    let stores = findings.listing.stores.keys().copied().collect();
    match &findings.manifest {
        Reading::Whole { generation, length, state, .. } if state.closed.is_some() => {
            State::Closed { manifest: (*generation, *length), stores }
        }
        Reading::Whole { generation, length, tail, .. } => {
            let ends = findings.assessment.as_ref().map(|a| (a.valid_end, a.proven_end));
            let unsealed = findings.segments.iter().filter(|segment| segment.state.seal.is_none());
            State::Open {
                manifest: (*generation, *length, tail.clone()),
                ends,
                stores,
                // A running program may have created these stores after the MANIFEST was read.
                unnamed: findings.unnamed.clone(),
                unsealed: unsealed.map(|segment| (segment.store.clone(), segment.scan.clone())).collect(),
            }
        }
        Reading::Absent | Reading::Damaged(_) => State::NoManifest(stores),
    }
}

/// Whether a writer has edited the MANIFEST between two readings of it.
pub(super) fn is_edited(earlier: &Reading, later: &Reading) -> bool {
    let end_of = |reading: &Reading| match reading {
        Reading::Whole { generation, length, .. } => Some((*generation, *length)),
        Reading::Absent | Reading::Damaged(_) => None,
    };
    end_of(earlier) != end_of(later)
}

/// Whether a store only seemed to be missing, because a writer created or dropped it during the check.
pub(super) fn is_work_of_a_writer(finding: &Finding, later: &Findings) -> bool {
    let is_still_missing =
        |segment: &SegmentFindings| Some(segment.id) == finding.segment && segment.store.length().is_none();
    finding.code == Code::SegmentMissing && !later.segments.iter().any(is_still_missing)
}

/// Whether a store was gone during the first pass, although the log may still have its records, or those
/// behind it. Retention deletes stores all the time, and is no reason to begin again.
pub(super) fn has_skipped_records(first: &Findings, later: &Findings) -> bool {
    let (Reading::Whole { state: before, .. }, Reading::Whole { state: after, .. }) =
        (&first.manifest, &later.manifest)
    else {
        return false;
    };
    let is_missing = |segment: &&SegmentFindings| segment.store.length().is_none();
    let lost: BTreeSet<u64> = later.segments.iter().filter(is_missing).map(|segment| segment.id).collect();
    // A recovery or a truncation moves records into a new store.
    let has_new_copy =
        after.segments.iter().any(|(id, segment)| *id > before.last_id && segment.born.is_some());
    let has_vanished = |segment: &&SegmentFindings| match segment.store.length() {
        // The writer has created this store after the check began, so only copied records in it are older.
        None if after.segments.contains_key(&segment.id) && segment.state.born.is_none() => false,
        None => !lost.contains(&segment.id),
        // The store was still there when the pass read its head.
        Some(_) => segment.scan.is_none() && !after.segments.contains_key(&segment.id),
    };
    first.segments.iter().filter(has_vanished).any(|gone| {
        // Without a seal, nothing says where the later stores begin.
        let affected = gone.id..=if gone.state.seal.is_some() { gone.id } else { before.last_id };
        has_new_copy || after.segments.keys().any(|id| affected.contains(id))
    })
}

#[cfg(test)]
#[allow(clippy::disallowed_methods, reason = "the test removes a real file")]
mod tests {
    use super::*;
    use crate::arguments::Search;
    use crate::check::look;

    #[test]
    fn a_store_is_missing_only_if_a_later_look_misses_it_too() {
        let home = tempfile::tempdir().unwrap();
        let log = stonelog::Log::open(home.path()).unwrap();
        log.append("record").unwrap();
        log.close().unwrap();
        let look = || look(home.path(), &Search::default(), false).ok().unwrap();
        let with_store = look();
        std::fs::remove_file(home.path().join("0000000000000001.store")).unwrap();
        let without_store = look();
        let missing = without_store.list.iter().find(|finding| finding.code == Code::SegmentMissing).unwrap();
        assert!(is_work_of_a_writer(missing, &with_store.findings));
        assert!(!is_work_of_a_writer(missing, &without_store.findings));
    }
}
