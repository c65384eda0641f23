//! Types that read records in order.
//!
//! [`Reader`] returns borrowed records, without copying them. [`Records`] returns owned records.
//! Invariants: a reader returns only visible records (by default, the durable ones). If a record is
//! unreadable, the reader always returns an error instead of silently skipping the record.

use std::ops::Deref;
use std::sync::Arc;

use crate::engine::{Core, CoreRef};
use crate::error::{Error, Result};
use crate::position::Position;
use crate::segment::store::Payload;
use crate::segment::{Rewind, Walk};
use crate::support::mutant::{self, Mutant};

/// One record: its offset and its bytes. If the log uses memory maps, the bytes are not copied.
#[derive(Clone)]
pub struct Record {
    offset: u64,
    payload: Payload,
}

impl Record {
    pub(crate) fn new(offset: u64, payload: Payload) -> Record {
        Record { offset, payload }
    }

    /// The record's offset.
    pub fn offset(&self) -> u64 {
        self.offset
    }
}

impl Deref for Record {
    type Target = [u8];

    #[inline]
    fn deref(&self) -> &[u8] {
        self.payload.bytes()
    }
}

impl AsRef<[u8]> for Record {
    fn as_ref(&self) -> &[u8] {
        self
    }
}

impl std::fmt::Debug for Record {
    fn fmt(&self, f: &mut std::fmt::Formatter<'_>) -> std::fmt::Result {
        write!(f, "Record {{ offset: {}, bytes: {} }}", self.offset, self.len())
    }
}

/// A record from a [`Reader`]. The record is valid until the next call of [`Reader::next`].
#[derive(Debug, Clone, Copy)]
pub struct RecordRef<'a> {
    offset: u64,
    bytes: &'a [u8],
}

impl<'a> RecordRef<'a> {
    /// The record's offset.
    #[inline]
    pub fn offset(&self) -> u64 {
        self.offset
    }

    /// The record's bytes.
    #[inline]
    pub fn bytes(&self) -> &'a [u8] {
        self.bytes
    }
}

impl Deref for RecordRef<'_> {
    type Target = [u8];

    #[inline]
    fn deref(&self) -> &[u8] {
        self.bytes
    }
}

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
        Reader { next: from, limit: 0, truncations, epoch, walk: None, current: None, core }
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
        self.last_record(found).map(Some)
    }

    /// Like [`Reader::next`], with the record's time if that can be read.
    pub(crate) fn next_with_nanos(&mut self) -> Result<Option<(RecordRef<'_>, Option<u64>)>> {
        let Some(found) = self.advance(u64::MAX)? else { return Ok(None) };
        let nanos = self.last_written_at();
        Ok(Some((self.last_record(found)?, nanos)))
    }

    #[inline(always)]
    fn last_record(&self, found: Found) -> Result<RecordRef<'_>> {
        let bytes = match (found, &self.walk) {
            (Found::ByWalk, Some(walk)) => walk.bytes(),
            _ => self.current.as_ref().map(Payload::bytes),
        };
        Ok(RecordRef { offset: self.next - 1, bytes: bytes.ok_or_else(|| self.missing_bytes())? })
    }

    /// Returns the next record if its offset is below `end`. The returned record can outlive the
    /// reader.
    pub(crate) fn next_record(&mut self, end: u64) -> Result<Option<Record>> {
        let Some(found) = self.advance(end)? else { return Ok(None) };
        let payload = match (found, &self.walk) {
            (Found::ByWalk, Some(walk)) => walk.payload(),
            _ => self.current.take(),
        };
        Ok(Some(Record::new(self.next - 1, payload.ok_or_else(|| self.missing_bytes())?)))
    }

    /// Moves past the next record if its offset is below `end`.
    #[inline(always)]
    fn advance(&mut self, end: u64) -> Result<Option<Found>> {
        self.core.check()?;
        if self.is_behind_a_truncation() {
            self.look_for_truncation()?;
        }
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
        let verify = self.core.shared.options.verify_reads;
        let (view, segment, found) = loop {
            let view = self.core.shared.view_to_keep();
            if offset < view.front && mutant::on(Mutant::StartMoved) {
                self.next = view.front;
                return self.advance(end);
            }
            if offset < view.front {
                return Err(Error::out_of_range(offset, view.front..self.limit));
            }
            let found = view.check_served(&self.core.shared.place, offset).and_then(|()| {
                let segment = view
                    .segment_of(offset)
                    .ok_or_else(|| view.held_by_none(&self.core.shared.place, offset))?;
                Ok((segment.clone(), segment.read(offset, verify)?))
            });
            match found {
                Ok((segment, found)) => break (view, segment, found),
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
        let mut walk = Walk::new(segment, &found, view.served_end(offset), verify)?;
        previous.inspect(|previous| walk.continue_time(previous, &found));
        self.walk = Some(walk);
        self.current = Some(found.payload);
        self.next += 1;
        Ok(Some(Found::ByIndex))
    }

    /// When the record was written that the last call has returned. A scan passes the times, so only
    /// its first record may need a lookup.
    pub(crate) fn last_written_at(&mut self) -> Option<u64> {
        let known = self.walk.as_ref().and_then(|walk| walk.time);
        let time = known.or_else(|| self.core.reads.written_at(self.next.checked_sub(1)?).ok()?);
        if let Some(walk) = &mut self.walk {
            walk.time = time;
        }
        time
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

    fn read_last(&mut self) -> Result<Option<Record>> {
        self.reader.core.check()?;
        if self.reader.is_behind_a_truncation() {
            self.reader.look_for_truncation()?;
        }
        let core = &self.reader.core;
        let (since, end) = match self.back_since {
            Some(since) => (since, self.end),
            None => (self.reader.truncations, self.end.min(core.shared.visible_end())),
        };
        let Some(offset) = end.checked_sub(1).filter(|last| *last >= self.reader.next) else {
            return Ok(None);
        };
        (self.back_since, self.end) = (Some(since), offset);
        let read = core.reads.read_with(offset, Some(&mut self.rewind));
        // Check after the read, because a new record may have got this offset meanwhile.
        match core.shared.truncations.lowest_since(since) {
            Some(end) if end <= offset && !mutant::on(Mutant::BackwardsAcrossCut) => {
                Err(Error::Truncated { offset, end: end.max(core.shared.view().front) })
            }
            _ => Ok(Some(Record::new(offset, read?))),
        }
    }
}

impl Iterator for Records {
    type Item = Result<Record>;

    fn next(&mut self) -> Option<Result<Record>> {
        if self.failed {
            return None;
        }
        let before = self.reader.next;
        let next = self.reader.next_record(self.end).transpose();
        // After an error, continue if the reader has skipped the bad record. Otherwise, end the
        // iteration.
        self.failed = matches!(next, Some(Err(_))) && self.reader.next == before;
        next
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
        self.failed = match &last {
            Ok(_) | Err(Error::Damaged(_) | Error::Lost { .. }) => false,
            Err(error @ Error::Io { .. }) => error.is_refusal(),
            Err(_) => true,
        };
        last.transpose()
    }
}
