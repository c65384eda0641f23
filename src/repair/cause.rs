//! Examines the content of the files to find the causes of damage. All functions are pure.

use std::collections::BTreeSet;
use std::ops::Range;

use super::files::corrected_view::{Arrangement, From};
use super::rebuild::store::How;
use crate::format::frame::{ALIGNMENT, HEADER_BYTES};
use crate::format::names;
use crate::format::scan::Defect;
use crate::manifest::State;
use crate::recovery::{SegmentFindings, StoreFindings};
use crate::support::sort;

/// The cause of damage in a log.
#[derive(Debug, Clone, PartialEq, Eq, PartialOrd, Ord)]
#[non_exhaustive]
pub enum Cause {
    /// A store file belongs to another log.
    OtherLog {
        /// The segment id in the name of the file.
        id: u64,
        /// The uuid of the other log.
        uuid: [u8; 16],
    },
    /// A store file was replaced by an older copy, which does not contain the latest records.
    OlderCopy {
        /// The id of the segment.
        id: u64,
        /// The offset after the last record in the copy.
        end: u64,
    },
    /// A program copied a store in text mode, and changed its line endings or its encoding.
    TextCopy {
        /// The id of the segment.
        id: u64,
    },
    /// Bytes were inserted into a store, or removed from it.
    Shifted {
        /// The id of the segment.
        id: u64,
    },
    /// Disk blocks were swapped between two stores, or within one store.
    Exchanged {
        /// The ids of the segments.
        ids: Vec<u64>,
    },
    /// Disk blocks of a store have moved into another store, or to another position in the same
    /// store.
    Misplaced {
        /// The segment to which the blocks belong.
        of: u64,
        /// The segment where the blocks were found.
        within: u64,
    },
    /// Some bits seem to be flipped, at most one in each record.
    Flipped {
        /// The number of flipped bits.
        bits: usize,
        /// The segments with flipped bits.
        ids: Vec<u64>,
    },
    /// A store file was renamed, or moved to another directory.
    Misnamed {
        /// The id of the store's segment.
        id: u64,
        /// The path of the file, relative to the log's directory.
        path: String,
    },
    /// A store file is missing.
    Missing {
        /// The segment of the missing store.
        id: u64,
    },
    /// Some bytes of a store are damaged, and the reason is unknown.
    Damaged {
        /// The segment of the damaged store.
        id: u64,
    },
}

impl Cause {
    /// Whether this cause explains the damage in `segment`.
    fn explains(&self, segment: u64) -> bool {
        match self {
            Cause::OtherLog { id, .. }
            | Cause::OlderCopy { id, .. }
            | Cause::Misnamed { id, .. }
            | Cause::TextCopy { id }
            | Cause::Shifted { id }
            | Cause::Missing { id }
            | Cause::Damaged { id } => *id == segment,
            Cause::Exchanged { ids } | Cause::Flipped { ids, .. } => ids.contains(&segment),
            Cause::Misplaced { of, within } => *of == segment || *within == segment,
        }
    }
}

/// Damaged or missing records that the repair restores.
#[derive(Debug, Clone, PartialEq, Eq)]
#[non_exhaustive]
pub struct Recovered {
    /// The segment of the records.
    pub id: u64,
    /// The offsets of the records.
    pub offsets: Range<u64>,
    /// How the repair restores the records.
    pub how: How,
}

impl Recovered {
    /// Whether the ranges `self` and `next` are consecutive and come from the same file.
    pub(super) fn continues_in(&self, next: &Recovered) -> bool {
        let file = |how: &How| match how {
            How::Found(file, _) => Some(file.clone()),
            _ => None,
        };
        let is_same_file = file(&self.how).is_some() && file(&self.how) == file(&next.how);
        self.id == next.id && self.offsets.end == next.offsets.start && is_same_file
    }
}

/// Finds the causes of the damage. `scanned` contains the results of the first scan, before any
/// store was restored. `hit` contains the ids of the damaged segments.
pub(super) fn causes(
    state: &State,
    scanned: &[SegmentFindings],
    hit: &BTreeSet<u64>,
    arranged: &Arrangement,
    recovered: &[Recovered],
    is_rebuilt: bool,
) -> Vec<Cause> {
    let mut causes: BTreeSet<Cause> = moved_blocks(arranged);
    for segment in scanned {
        causes
            .extend(other_log(state, segment).or_else(|| older_copy(state, segment).filter(|_| !is_rebuilt)));
        let is_missing = matches!(segment.store, StoreFindings::Missing);
        causes.extend(is_missing.then_some(Cause::Missing { id: segment.id }));
    }
    let is_unlisted = |id: &&u64| scanned.binary_search_by_key(*id, |segment| segment.id).is_err();
    causes.extend(arranged.patched.keys().filter(is_unlisted).map(|id| Cause::Missing { id: *id }));
    let misnamed = arranged.misnamed.iter();
    causes.extend(misnamed.map(|(id, path)| Cause::Misnamed { id: *id, path: path.clone() }));
    let flipped = recovered.iter().filter(|recovered| matches!(recovered.how, How::Corrected { .. }));
    let ids: BTreeSet<u64> = flipped.clone().map(|recovered| recovered.id).collect();
    if !ids.is_empty() {
        causes.insert(Cause::Flipped { bits: flipped.count(), ids: ids.into_iter().collect() });
    }
    let unexplained = hit.iter().filter(|id| !causes.iter().any(|cause| cause.explains(**id)));
    let unexplained: Vec<Cause> = unexplained.map(|id| Cause::Damaged { id: *id }).collect();
    causes.extend(unexplained);
    causes.into_iter().collect()
}

/// Finds disk blocks that are no longer at their original position.
fn moved_blocks(arranged: &Arrangement) -> BTreeSet<Cause> {
    let (mut moves, mut edits) = (BTreeSet::new(), BTreeSet::new());
    for (id, patched) in &arranged.patched {
        let is_text_copy = patched
            .patches
            .iter()
            .any(|patch| matches!(&patch.from, From::File(file, _) if file.conversion.is_some()));
        for patch in &patched.patches {
            let From::File(file, position) = &patch.from else { continue };
            let name = file.within().and_then(|path| path.to_str());
            let within = name.and_then(names::id_of_store);
            if is_text_copy {
                edits.insert(Cause::TextCopy { id: *id });
            } else if within == Some(*id) && !position.abs_diff(patch.at.start).is_multiple_of(ALIGNMENT) {
                edits.insert(Cause::Shifted { id: *id });
            } else {
                moves.extend(within.map(|within| (*id, within, *position > patch.at.start)));
            }
        }
    }
    let cause = |(of, within, is_later): &(u64, u64, bool)| {
        let is_exchange = match of == within {
            true => moves.contains(&(*of, *within, !is_later)),
            false => moves.iter().any(|(other, place, _)| (other, place) == (within, of)),
        };
        match is_exchange {
            true => Cause::Exchanged { ids: BTreeSet::from([*of, *within]).into_iter().collect() },
            false => Cause::Misplaced { of: *of, within: *within },
        }
    };
    sort::into_set(moves.iter().map(cause).chain(edits))
}

fn other_log(state: &State, segment: &SegmentFindings) -> Option<Cause> {
    let head = segment.store.head().filter(|head| head.uuid != state.uuid)?;
    Some(Cause::OtherLog { id: segment.id, uuid: head.uuid })
}

/// Detects a store that was replaced by an old copy of itself. Such a copy ends with a `Mark`
/// frame, which shows an earlier end of the log. But the MANIFEST expects more records after that
/// frame.
fn older_copy(state: &State, segment: &SegmentFindings) -> Option<Cause> {
    let run = segment.scan.as_ref()?.chain()?;
    let close = state.closed.filter(|_| state.unsealed().next().is_some_and(|(id, _)| id == segment.id));
    let wanted = segment.state.seal.map(|seal| seal.next_offset).or(close.map(|close| close.next_offset))?;
    let end = segment.base?.saturating_add(u64::from(run.ordinals.end));
    let has_mark = run.positions.end >= run.whole_position + HEADER_BYTES && !run.has_unfinished_batch();
    let is_clean = run.broken == Some(Defect::Nothing);
    (end < wanted && has_mark && is_clean).then_some(Cause::OlderCopy { id: segment.id, end })
}
