//! What a log knows of its unreadable records, for a queue that must count the jobs in them.
//!
//! Invariant: this reads no record. So damage inside a store is known only once somebody has declared it.

use std::ops::Range;

use super::Log;
use crate::error::{Error, Result};
use crate::manifest::OffsetRanges;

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
        let core = self.core()?;
        let view = core.shared.view_to_keep();
        let mut damaged = view.damaged.clone();
        // The writer has measured each store when it opened the log.
        let unmeasured = view.segments.iter().filter(|_| core.reads.is_live());
        for segment in unmeasured {
            let Some(sealed) = segment.sealed else { continue };
            let absent = segment.readable_end().max(view.front)..sealed.next_offset;
            if !absent.is_empty() && self.is_unreadable(absent.start)? {
                damaged.insert(absent);
            }
        }
        view.lost.iter().for_each(|lost| damaged.remove(lost));
        Ok(Gaps { damaged, lost: view.lost.clone() })
    }

    /// A read tells a missing store from one that the writer has deleted.
    fn is_unreadable(&self, offset: u64) -> Result<bool> {
        match self.read(offset) {
            Ok(_) => Ok(false),
            Err(Error::Damaged(_) | Error::Lost { .. }) => Ok(true),
            Err(error) => Err(error),
        }
    }

    /// Stores that these durable records are damaged. Each later opening knows it, until a repair.
    pub(crate) fn declare_damaged(&self, offsets: Range<u64>) -> Result<()> {
        self.core()?.declare_damaged(offsets)
    }
}
