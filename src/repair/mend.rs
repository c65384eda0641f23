//! Decides whether writing a store again fixes its damage. All functions are pure.
//!
//! Invariant: [`mend`] changes the store's findings to what the rewrite will leave.

use std::ops::Range;

use super::rebuild::store::Back;
use crate::format::names;
use crate::format::scan::{Defect, Run};
use crate::manifest::{OffsetRanges, State};
use crate::recovery::{SegmentFindings, StoreFindings};
use crate::segment::store::{self, FIRST_FRAME, Head, Origin};

/// A store that must be written again.
#[derive(Debug, Clone, PartialEq, Eq)]
#[non_exhaustive]
pub struct Mend {
    /// The id of the segment.
    pub id: u64,
    /// The first sector of the new store.
    pub head: Head,
    /// The offset of the first record in the new store.
    pub base: u64,
    /// The epoch in the store's base sector, if this sector is intact.
    pub epoch: Option<u64>,
    /// Whether the store's head is damaged.
    pub head_gone: bool,
    /// Whether the store's base sector is damaged.
    pub base_gone: bool,
    /// If the store is misnamed or misplaced, this field holds its current path. The path is
    /// relative to the log's directory.
    pub misnamed: Option<String>,
    /// Whether the store may contain unsynced records. If so, the repair rewrites the store to make
    /// these records durable before sealing it.
    pub unsynced: bool,
    /// Byte ranges that the disk cannot read. The new store has zeros in these ranges.
    pub unreadable: Vec<Range<u64>>,
    /// The damaged or missing records that the repair restores.
    pub back: Vec<Back>,
    /// The positions of the frames that the plan counts on, without `unreadable`.
    pub(super) intact: OffsetRanges,
}

impl Mend {
    /// Creates a `Mend` for a store whose records are all intact.
    pub(super) fn of_whole(id: u64, head: Head, base: u64, epoch: Option<u64>) -> Mend {
        Mend {
            id,
            head,
            base,
            epoch,
            head_gone: false,
            base_gone: false,
            misnamed: None,
            unsynced: false,
            unreadable: Vec::new(),
            back: Vec::new(),
            intact: OffsetRanges::default(),
        }
    }

    /// Records that the new store must have the frames of `runs`.
    pub(super) fn count_on(&mut self, runs: &[Run]) {
        runs.iter().for_each(|run| self.intact.insert(run.positions.clone()));
        self.unreadable.iter().for_each(|range| self.intact.remove(range.clone()));
    }

    /// Whether `name` is the store's current file name.
    pub(super) fn is_in(&self, name: &str) -> bool {
        match &self.misnamed {
            Some(path) => path == name,
            None => names::store(self.id) == name,
        }
    }
}

/// Returns a `Mend` if the store has damage that a rewrite can fix.
pub(super) fn mend(state: &State, segment: &mut SegmentFindings) -> Option<Mend> {
    let scan = segment.scan.as_mut()?;
    let StoreFindings::Present { length, head, base: written, epoch } = &mut segment.store else {
        return None;
    };
    let base = segment.base?;
    let ours = head.is_some_and(|head| head.uuid == state.uuid && head.id == segment.id);
    if *length < FIRST_FRAME || (scan.runs.is_empty() && !ours) {
        return None;
    }
    let origin = if segment.state.born.is_some() { Origin::Copy } else { Origin::Roll };
    let own = Head {
        version: store::FORMAT_VERSION,
        origin,
        uuid: state.uuid,
        id: segment.id,
        created_millis: segment.state.seal.map_or(state.created_millis, |seal| seal.first_millis),
    };
    let made = head.filter(|_| ours).unwrap_or(own);
    // A missing base sector is normal in an empty store, because the base sector is written
    // together with the first frames.
    let base_gone = !scan.runs.is_empty() && *written != Some(base);
    let unreadable = std::mem::take(&mut scan.unreadable);
    if ours && !base_gone && unreadable.is_empty() {
        return None;
    }
    if let Some(broken) = scan.broken.as_mut().filter(|broken| broken.defect == Defect::Unreadable) {
        // Treat the unreadable bytes as empty space, because the repair will replace them with
        // zeros.
        broken.defect = Defect::Nothing;
    }
    *head = Some(made);
    if base_gone {
        *written = Some(base);
    }
    Some(Mend {
        id: segment.id,
        head: made,
        base,
        epoch: *epoch,
        head_gone: !ours,
        base_gone,
        misnamed: None,
        unsynced: false,
        unreadable,
        back: Vec::new(),
        intact: OffsetRanges::default(),
    })
}
