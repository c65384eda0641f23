//! Finds records by timestamp. Timestamps never decrease, so a binary search works.
//!
//! Times are in nanoseconds since the Unix epoch. There is one exception: the times in a
//! [`Seal`](crate::manifest::Seal) are in milliseconds.

use crate::engine::read::Reads;
use crate::engine::shared::view::View;
use crate::error::Result;

impl Reads {
    /// Returns the time when the record at `offset` was written, or `None` if the time is unknown.
    pub(crate) fn written_at(&self, offset: u64) -> Result<Option<u64>> {
        self.while_viewing(|view| {
            let end = self.shared.visible_end();
            if offset < view.front || offset >= end {
                return Err(self.unreadable(offset, view.front..end.max(view.front)));
            }
            if offset >= self.shared.ends.written() {
                return Ok(None);
            }
            view.written_at(offset, self.shared.options.verify_reads)
        })
    }

    /// Returns the offset of the first visible record whose timestamp is at least `nanos`. If all
    /// records are older, returns the offset after the last visible record.
    pub(crate) fn offset_at(&self, nanos: u64) -> Result<u64> {
        self.while_viewing(|view| {
            let end = self.shared.visible_end().min(self.shared.ends.written()).max(view.front);
            for (segment, count) in view.segments_below(end) {
                if segment.last_written().is_some_and(|(_, until)| until <= nanos) {
                    continue;
                }
                let found = segment.first_written_at(nanos, count, self.shared.options.verify_reads)?;
                if found < count {
                    return Ok(segment.base.saturating_add(u64::from(found)).max(view.front));
                }
            }
            Ok(end)
        })
    }

    /// Calls `look` with the current `View`. If `look` fails and the view has changed, retries with
    /// the new view.
    fn while_viewing<T>(&self, look: impl Fn(&View) -> Result<T>) -> Result<T> {
        loop {
            let view = self.shared.view_to_keep();
            match look(&view) {
                Err(error) if self.is_outdated(&view, &error)? => {}
                outcome => return outcome,
            }
        }
    }
}
