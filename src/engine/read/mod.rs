//! Reads one record by its offset. The other files of this folder find records by time, and follow
//! a log that another process writes.
//!
//! A truncation can run during a read. A truncated record must never be reported as damaged.

pub(super) mod other_process;
mod refresh;
mod times;
mod watch;

use std::ops::Range;
use std::sync::Arc;

use crate::engine::pool::threads::Task;
use crate::engine::shared::Shared;
use crate::engine::shared::view::View;
use crate::engine::values::Values;
use crate::engine::write::Writer;
use crate::error::{Error, Result};
use crate::manifest::Reading;
use crate::options::Durability;
use crate::segment::store::{Found, Payload};
use crate::segment::{Rewind, Segment};
use crate::support::sync::atomic::AtomicBool;
use crate::support::sync::{Mutex, MutexGuard, OnceLock, lock};

use other_process::Files;

/// The reading side of one open log.
pub(crate) struct Reads {
    shared: Arc<Shared>,
    /// A refresh replaces the named values.
    values: Arc<Values>,
    /// A reader may ask for a record that is still buffered.
    writer: Arc<Writer>,
    /// The durable end at the time when the log was opened.
    opened_end: u64,
    /// Lets a read-only log see what another process writes. `None` if no other process can write
    /// to the log.
    live: Option<Live>,
}

/// A record, and what its store says about it.
pub(crate) struct Stored {
    pub(crate) payload: Payload,
    pub(crate) ends_batch: bool,
    /// When it was written, in nanoseconds since the Unix epoch.
    pub(crate) nanos: Option<u64>,
}

impl Stored {
    #[inline]
    fn of(view: &View, segment: &Segment, offset: u64, found: Found) -> Stored {
        let ends_batch = view.ends_batch(segment, offset, found.header.kind);
        Stored { payload: found.payload, ends_batch, nanos: found.time }
    }
}

/// The state that a read-only log uses to track the writes of another process.
#[derive(Default)]
struct Live {
    /// `None` until the first refresh.
    files: Mutex<Option<Files>>,
    /// The generation and the length of the MANIFEST at the last check for truncations.
    checked: Mutex<Option<(u64, u64)>>,
    /// Whether a thread polls the files. See `watch`.
    is_watched: AtomicBool,
    /// The error to report to followers. It is set after `refresh` has failed several times.
    trouble: Mutex<Option<Error>>,
    /// Closes deleted files.
    sweeper: OnceLock<Arc<Task>>,
}

impl Reads {
    pub(super) fn new(
        shared: &Arc<Shared>,
        values: &Arc<Values>,
        writer: &Arc<Writer>,
        is_live: bool,
    ) -> Reads {
        Reads {
            shared: shared.clone(),
            values: values.clone(),
            writer: writer.clone(),
            opened_end: shared.durable_end(),
            live: is_live.then(Live::default),
        }
    }

    /// The error for an offset outside of the readable `offsets`.
    #[cold]
    fn unreadable(&self, offset: u64, offsets: Range<u64>) -> Error {
        let may_exist = self.is_live() || offset < self.shared.ends.next();
        let may_be_unsynced = may_exist && offset >= offsets.end;
        Error::OutOfRange { offset, offsets, may_be_unsynced }
    }

    /// Whether another process can write to the log.
    pub(crate) fn is_live(&self) -> bool {
        self.live.is_some()
    }

    /// Locks the state of the files at the last refresh. `None` unless the log is live.
    pub(super) fn files(&self) -> Option<MutexGuard<'_, Option<Files>>> {
        Some(lock(&self.live.as_ref()?.files))
    }

    /// Whether the record can be read without waiting for the disk. That holds for a record that this
    /// process has recently written, because it is still in the page cache.
    pub(crate) fn has_in_memory(&self, offset: u64) -> bool {
        let is_own = self.shared.is_writer && offset >= self.opened_end;
        is_own && self.shared.view().segment_of(offset).is_some_and(|segment| segment.sealed.is_none())
    }

    /// Reads one visible record. It has a time only if its own frame has one.
    #[inline]
    pub(crate) fn read(&self, offset: u64) -> Result<Stored> {
        let verify = self.shared.options.verify_reads;
        self.read_with(offset, |view, segment| {
            Ok(Stored::of(view, segment, offset, segment.read(offset, verify)?))
        })
    }

    /// Reads one visible record with its time, and loads the records before it into `rewind`.
    #[inline]
    pub(crate) fn read_backwards(&self, offset: u64, rewind: &mut Rewind) -> Result<Stored> {
        let verify = self.shared.options.verify_reads;
        self.read_with(offset, |view, segment| {
            let mut found = rewind.read_or_ask(segment, offset, verify)?;
            if found.time.is_none() {
                found.time = view.time_backwards(segment, offset, rewind, verify)?;
            }
            Ok(Stored::of(view, segment, offset, found))
        })
    }

    /// Calls `read` with the segment of a visible record.
    #[inline]
    fn read_with(
        &self,
        offset: u64,
        mut read: impl FnMut(&View, &Segment) -> Result<Stored>,
    ) -> Result<Stored> {
        loop {
            // Load `visible_end` before the view, so that the view contains the segment of every
            // visible record.
            let end = self.shared.visible_end();
            let view = self.shared.view();
            match self.segment_to_read(&view, offset, end).and_then(|segment| read(&view, segment)) {
                Ok(stored) => return Ok(stored),
                // The view changed during the read, so the outdated view may have caused the error.
                // Try again with the new view.
                Err(error) if self.is_outdated(&view, &error)? => {}
                Err(error) => return Err(self.truncated_or(offset, error)),
            }
        }
    }

    #[inline]
    fn segment_to_read<'a>(&self, view: &'a View, offset: u64, end: u64) -> Result<&'a Segment> {
        if offset < view.front || offset >= end {
            return Err(self.unreadable(offset, view.front..end.max(view.front)));
        }
        view.check_served(&self.shared.place, offset)?;
        if offset >= self.shared.ends.written() {
            self.write_for_readers()?;
        }
        let segment = view.segment_of(offset).ok_or_else(|| view.held_by_none(&self.shared.place, offset))?;
        Ok(segment)
    }

    /// See `Log::read_bulk`.
    pub(crate) fn read_bulk(
        &self,
        offsets: Range<u64>,
        buffer: &mut [u8],
        limit: usize,
    ) -> Vec<Range<usize>> {
        let end = offsets.end.min(self.shared.visible_end());
        let view = self.shared.view_to_keep();
        let is_plain = offsets.start >= view.front && view.damaged.is_empty() && view.lost.is_empty();
        let segment = view.segment_of(offsets.start).filter(|_| is_plain);
        segment.and_then(|segment| segment.read_bulk(offsets.start..end, buffer, limit)).unwrap_or_default()
    }

    /// Returns the error for a failed read. Replaces `error` with `OutOfRange` if a concurrent
    /// truncation removed the record.
    #[cold]
    pub(crate) fn truncated_or(&self, offset: u64, error: Error) -> Error {
        let mut offsets = self.shared.view().front..self.shared.visible_end();
        if !self.shared.is_writer
            && let Ok(Reading::Whole { state, .. }) = crate::manifest::read_beside_writer(
                self.shared.place.disk.as_ref(),
                &self.shared.place.directory,
            )
        {
            // Another process may have truncated the log.
            let kept = state.history.holds_to(self.shared.view().history.current().id);
            offsets.end = offsets.end.min(kept.unwrap_or(u64::MAX));
            offsets.start = offsets.start.max(state.front);
        }
        if offsets.contains(&offset) { error } else { self.unreadable(offset, offsets) }
    }

    /// Flushes buffered records to the file. With `readers_see_appended`, a reader can ask for a
    /// record that is still buffered.
    pub(crate) fn write_for_readers(&self) -> Result<()> {
        match self.shared.options.durability {
            Durability::Always => self.writer.commit_now(),
            _ => self.writer.write_only(|_| true).map(|_| ()),
        }
    }
}
