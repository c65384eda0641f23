//! What a log knows of its unreadable records, for a queue that must count the jobs in them.
//!
//! Invariant: this reads no store that has its full length. So damage inside one is known only once somebody
//! has declared it.

use std::collections::BTreeMap;
use std::ops::Range;

use super::Log;
use crate::disk;
use crate::error::{Error, Result};
use crate::format::names;
use crate::manifest::OffsetRanges;
use crate::segment::Place;
use crate::support::sort;

/// The offsets of a log whose records cannot be read.
#[derive(Debug, Default)]
pub(crate) struct Gaps {
    /// A repair may bring these back.
    pub(crate) damaged: OffsetRanges,
    /// A repair has given these up.
    pub(crate) lost: OffsetRanges,
}

impl Log {
    /// # Errors
    /// [`Error::OutOfRange`] if another process has just deleted a segment.
    pub(crate) fn gaps(&self) -> Result<Gaps> {
        let shared = &self.core()?.shared;
        let view = shared.view_to_keep();
        let mut damaged = view.damaged.clone();
        let lengths = lengths_of_stores(&shared.place)?;
        for segment in &view.segments {
            let Some(sealed) = segment.sealed else { continue };
            if lengths.get(&segment.id).is_none_or(|length| *length < sealed.length) {
                let first = self.first_cut_off(segment.base.max(view.front)..sealed.next_offset)?;
                damaged.insert(first..sealed.next_offset);
            }
        }
        view.lost.iter().for_each(|lost| damaged.remove(lost));
        Ok(Gaps { damaged, lost: view.lost.clone() })
    }

    /// Finds where the records of a short store end. A read also notices if the writer has deleted that store.
    fn first_cut_off(&self, mut offsets: Range<u64>) -> Result<u64> {
        while !offsets.is_empty() {
            let middle = offsets.start + (offsets.end - offsets.start) / 2;
            match self.read(middle) {
                Ok(_) => offsets.start = middle + 1,
                Err(Error::Damaged(_) | Error::Lost { .. }) => offsets.end = middle,
                Err(error @ Error::Io { .. }) if !error.is_refusal() => offsets.end = middle,
                Err(error) => return Err(error),
            }
        }
        Ok(offsets.end)
    }

    /// Stores that these durable records are damaged. Each later opening knows it, until a repair.
    pub(crate) fn declare_damaged(&self, offsets: Range<u64>) -> Result<()> {
        self.core()?.declare_damaged(offsets)
    }
}

fn lengths_of_stores(place: &Place) -> Result<BTreeMap<u64, u64>> {
    let files = disk::retry_interrupted(|| place.disk.list(&place.directory))
        .map_err(|error| Error::io("listing", &place.directory, None, error))?;
    Ok(sort::into_map(files.iter().filter_map(|file| Some((names::id_of_store(&file.name)?, file.length)))))
}
