//! Types that read records in order.
//!
//! [`Reader`] returns borrowed records, without copying them. [`Records`] returns owned records.
//! Invariants: a reader returns only visible records (by default, the durable ones). If a record is
//! unreadable, the reader always returns an error instead of silently skipping the record.

use std::sync::Arc;

use crate::engine::{Core, CoreRef, Stored, View};
use crate::error::{Error, Result};
use crate::log::record::{Record, RecordRef};
use crate::position::Position;
use crate::segment::store::Payload;
use crate::segment::{Rewind, Walk};
use crate::support::mutant::{self, Mutant};

/// Reads records in order, without copying them. See [`Log::reader`](crate::Log::reader).
#[derive(Debug)]
pub struct Reader {
    core: CoreRef,
    next: u64,
    /// A cached value of `Shared::visible_end`.
    limit: u64,
    /// The sequence number of the last truncation that this reader noticed.
    truncations: u64,
    /// The epoch that this reader saw during its last check for truncations.
    epoch: u64,
    walk: Option<Walk>,
    current: Option<Payload>,
    /// The end of the last whole batch that this reader has returned.
    pub(super) batch_start: Option<u64>,
}

/// How a reader has found its last record.
#[derive(Clone, Copy)]
enum Found {
    /// The bytes are in `Reader::walk`.
    ByWalk,
    /// The bytes are in `Reader::current`.
    ByIndex,
}

impl Reader {
    pub(crate) fn new(core: CoreRef, from: u64) -> Reader {
        // Load `epoch` before `truncations`. If another thread truncates the log between these two
        // lines, `epoch` is stale. A stale epoch is safe: at worst, `Log::resume` rejects a valid
        // position. With the opposite order, `Log::resume` could accept an invalid position.
        let epoch = core.shared.view().history.current().id;
        let truncations = core.shared.truncations.epoch();
        Reader {
            next: from,
            limit: 0,
            truncations,
            epoch,
            walk: None,
            current: None,
            batch_start: None,
            core,
        }
    }

    /// The current position. To resume reading later, pass the position to
    /// [`Log::resume`](crate::Log::resume).
    pub fn position(&self) -> Position {
        Position { uuid: self.core.shared.place.uuid, epoch: self.epoch, offset: self.next }
    }

    /// Creates a new reader at the same offset.
    pub(crate) fn again(&self) -> Reader {
        Reader::new(self.core.clone(), self.next)
    }

    /// Whether the log knows of a truncation that this reader has not checked yet.
    #[inline]
    pub(crate) fn is_behind_a_truncation(&self) -> bool {
        self.truncations != self.core.shared.truncations.epoch()
    }

    pub(crate) fn core(&self) -> Result<&Arc<Core>> {
        self.core.check()
    }

    /// The offset of the next record.
    pub fn offset(&self) -> u64 {
        self.next
    }

    /// Returns the next record, or `None` at the end of the log. After `None`, you can call again
    /// to get newly appended records.
    ///
    /// # Errors
    /// Returns [`Error::Damaged`] or [`Error::Lost`] for an unreadable record. The next call skips
    /// that record. Returns [`Error::Truncated`] if `truncate_back` removed records before the
    /// reader's position. Returns [`Error::OutOfRange`] if `truncate_front` removed the next
    /// record. After [`Error::Io`] for a file that another program has open, the next call tries the
    /// same record again.
    ///
    /// `Reader` cannot implement `Iterator`, because each record borrows from the reader. If you
    /// need an iterator, use `Log::records`.
    #[allow(clippy::should_implement_trait)]
    #[inline]
    pub fn next(&mut self) -> Result<Option<RecordRef<'_>>> {
        let Some(found) = self.advance(u64::MAX)? else { return Ok(None) };
        let Some(walk) = &self.walk else { return Err(self.missing_bytes()) };
        let bytes = match found {
            Found::ByWalk => walk.bytes(),
            Found::ByIndex => self.current.as_ref().map(Payload::bytes),
        };
        let bytes = bytes.ok_or_else(|| self.missing_bytes())?;
        Ok(Some(RecordRef { offset: self.next - 1, bytes, ends_batch: walk.ends_batch(), nanos: walk.time }))
    }

    /// Returns the next record if its offset is below `end`. The returned record can outlive the
    /// reader.
    pub(crate) fn next_record(&mut self, end: u64) -> Result<Option<Record>> {
        let Some(found) = self.advance(end)? else { return Ok(None) };
        let Some(walk) = &self.walk else { return Err(self.missing_bytes()) };
        let payload = match found {
            Found::ByWalk => walk.payload(),
            Found::ByIndex => self.current.take(),
        };
        let payload = payload.ok_or_else(|| self.missing_bytes())?;
        let stored = Stored { payload, ends_batch: walk.ends_batch(), nanos: walk.time };
        Ok(Some(Record::scanned(self.next - 1, stored)))
    }

    /// Makes `offset` the next record, in the same history.
    pub(super) fn move_to(&mut self, offset: u64) {
        if offset != self.next {
            self.next = offset;
            self.walk = None;
        }
    }

    /// Fails if a truncation has removed the reader's position. Returns the sequence number of the last one.
    #[inline(always)]
    pub(super) fn catch_up_with_truncations(&mut self) -> Result<u64> {
        self.core.check()?;
        if self.is_behind_a_truncation() {
            self.look_for_truncation()?;
        }
        Ok(self.truncations)
    }

    /// Moves past the next record if its offset is below `end`.
    #[inline(always)]
    fn advance(&mut self, end: u64) -> Result<Option<Found>> {
        self.catch_up_with_truncations()?;
        if self.next >= self.limit {
            self.refresh(end)?;
        }
        if self.next >= self.limit.min(end) {
            return Ok(None);
        }
        let offset = self.next;
        if self.walk.as_mut().and_then(|walk| walk.step(offset)).is_some() {
            self.next += 1;
            return Ok(Some(Found::ByWalk));
        }
        self.advance_by_index(offset, end)
    }

    #[cold]
    fn missing_bytes(&self) -> Error {
        Error::internal(
            &self.core.shared.place.directory,
            "a reader found a record, but cannot access its bytes",
        )
    }

    /// Finds the next record through the segment's index. An index lookup is slower than the
    /// sequential scan in `walk`.
    #[cold]
    fn advance_by_index(&mut self, offset: u64, end: u64) -> Result<Option<Found>> {
        let previous = self.walk.take();
        let (walk, payload) = loop {
            let view = self.core.shared.view_to_keep();
            if offset < view.front && mutant::on(Mutant::StartMoved) {
                self.next = view.front;
                return self.advance(end);
            }
            if offset < view.front {
                return Err(Error::out_of_range(offset, view.front..self.limit));
            }
            match self.start_walk(&view, offset, previous.as_ref()) {
                Ok(started) => break started,
                Err(error) => {
                    let is_outdated = self.core.reads.is_outdated(&view, &error)?;
                    // Check for a truncation, because it may have caused the error.
                    if self.is_behind_a_truncation() {
                        self.look_for_truncation()?;
                        return self.advance(end);
                    }
                    if is_outdated {
                        continue;
                    }
                    // Skip the record, unless the OS refused the read (for example, "too many open
                    // files"). A refused read may succeed when the caller retries.
                    self.next += u64::from(!error.is_refusal());
                    return Err(self.core.reads.truncated_or(offset, error));
                }
            }
        };
        self.walk = Some(walk);
        self.current = Some(payload);
        self.next += 1;
        Ok(Some(Found::ByIndex))
    }

    /// Reads the record at `offset`, and returns it with a walk that has just passed it.
    fn start_walk(&self, view: &View, offset: u64, previous: Option<&Walk>) -> Result<(Walk, Payload)> {
        let place = &self.core.shared.place;
        let verify = self.core.shared.options.verify_reads;
        view.check_served(place, offset)?;
        let segment = view.segment_of(offset).ok_or_else(|| view.held_by_none(place, offset))?;
        let found = segment.read(offset, verify)?;
        let mut walk = Walk::new(segment.clone(), &found, view.served_end(offset), verify)?;
        walk.sealing_record = view.sealing_record(segment);
        // A scan passes the times, so only its first record may need a search.
        if walk.time.is_none() {
            walk.time = match previous.filter(|previous| previous.is_before(&walk, &found)) {
                Some(previous) => previous.time,
                None => view.written_at(offset, verify)?,
            };
        }
        Ok((walk, found.payload))
    }

    /// Updates `limit`. The records below `end` may still be in the write buffer. If the reader
    /// needs them, this call flushes the buffer to the store.
    fn refresh(&mut self, end: u64) -> Result<()> {
        self.limit = self.core.shared.visible_end();
        let wanted = self.limit.min(end);
        if self.next < wanted && wanted > self.core.shared.ends.written() {
            self.core.reads.write_for_readers()?;
        }
        // Refresh `walk`, so that it sees the new records.
        if let Some(walk) = &mut self.walk {
            walk.refresh();
        }
        Ok(())
    }

    #[cold]
    fn look_for_truncation(&mut self) -> Result<()> {
        let epoch = self.core.shared.view().history.current().id;
        let truncations = self.core.shared.truncations.epoch();
        if let Some(end) = self.core.shared.truncations.lowest_since(self.truncations)
            && self.next > end
        {
            let (offset, front) = (self.next, self.core.shared.view().front);
            if offset < front {
                return Err(Error::out_of_range(offset, front..self.core.shared.visible_end().max(front)));
            }
            // A later `truncate_front` may have moved `front` past `end`. So report the higher of
            // the two offsets.
            return Err(Error::Truncated { offset, end: end.max(front) });
        }
        (self.truncations, self.epoch) = (truncations, epoch);
        self.limit = 0;
        self.walk = None;
        self.batch_start = None;
        Ok(())
    }
}

/// An iterator over records. Each returned record stays valid after the iterator advances. See
/// [`Log::records`](crate::Log::records).
#[derive(Debug)]
pub struct Records {
    reader: Reader,
    end: u64,
    failed: bool,
    /// The sequence number of the last truncation before the first step from the back.
    back_since: Option<u64>,
    rewind: Rewind,
}

impl Records {
    pub(crate) fn new(reader: Reader, end: u64) -> Records {
        Records { reader, end, failed: false, back_since: None, rewind: Rewind::default() }
    }

    /// Takes one step from the front. `read` gets the end of the range.
    #[inline]
    pub(super) fn step<T>(
        &mut self,
        read: impl FnOnce(&mut Reader, u64) -> Result<Option<T>>,
    ) -> Option<Result<T>> {
        if self.failed {
            return None;
        }
        let before = self.reader.next;
        let next = read(&mut self.reader, self.end).transpose();
        // After an error, continue if the reader has skipped the bad record. Otherwise, end the
        // iteration.
        self.failed = matches!(next, Some(Err(_))) && self.reader.next == before;
        next
    }

    fn read_last(&mut self) -> Result<Option<Record>> {
        self.reader.catch_up_with_truncations()?;
        let core = &self.reader.core;
        let (since, end) = match self.back_since {
            Some(since) => (since, self.end),
            None => (self.reader.truncations, self.end.min(core.shared.visible_end())),
        };
        let Some(offset) = end.checked_sub(1).filter(|last| *last >= self.reader.next) else {
            return Ok(None);
        };
        (self.back_since, self.end) = (Some(since), offset);
        let read = core.reads.read_backwards(offset, &mut self.rewind);
        // Check after the read, because a new record may have got this offset meanwhile.
        match core.shared.truncations.lowest_since(since) {
            Some(end) if end <= offset && !mutant::on(Mutant::BackwardsAcrossCut) => {
                Err(Error::Truncated { offset, end: end.max(core.shared.view().front) })
            }
            _ => Ok(Some(Record::scanned(offset, read?))),
        }
    }
}

impl Iterator for Records {
    type Item = Result<Record>;

    fn next(&mut self) -> Option<Result<Record>> {
        self.step(Reader::next_record)
    }

    fn last(mut self) -> Option<Result<Record>> {
        // The first step reports a start before the front, as a scan would.
        let first = self.next()?;
        self.next_back().or(Some(first))
    }
}

/// Like a scan, this loads many records at once. The first step from the back fixes the end, so
/// later appends do not appear. Each lost record gives an error: to pass a long gap in one step, see
/// [`Log::readable_before`](crate::Log::readable_before).
impl DoubleEndedIterator for Records {
    fn next_back(&mut self) -> Option<Result<Record>> {
        if self.failed {
            return None;
        }
        let last = self.read_last();
        // As from the front, the iteration goes on only after an error about one record.
        self.failed = last.as_ref().is_err_and(|error| !error.is_about_one_record());
        last.transpose()
    }
}
