//! Reads an unsealed segment while another process is appending to it.
//!
//! The newest frames may be incomplete, and the writer may replace them after a failed write. So a
//! record enters the index only when a later frame proves that the record is durable. A record
//! never changes after it has entered the index.
//!
//! A damaged frame looks like the end of the records. If a later frame proves that the damaged
//! record was durable, the record enters the index without a position. Reading it reports the
//! damage.

use std::collections::VecDeque;
use std::sync::Arc;

use super::{Place, Segment, record_count, reopen_active_index, unless_refused};
use crate::disk::OpenMode;
use crate::error::{Error, Result};
use crate::format::frame::{self, HEADER_LENGTH, Header, Kind};
use crate::format::scan::{self, Extent, Source};
use crate::segment::index::{MemoryIndex, NO_FRAME};
use crate::segment::store::{self, FIRST_FRAME, FileSource, Store};

/// The shortest and the longest pause between two searches behind the last record, in milliseconds.
/// A search reads the store's reserved space, so it is too slow for every poll.
const SEARCH_PAUSES: (u64, u64) = (50, 1000);

/// A position at which there is neither a record nor a mark.
#[derive(Clone, Copy)]
struct Stall {
    position: u64,
    /// Whether the frame header at this position contains only zeros.
    is_blank: bool,
    since_millis: u64,
    searched_millis: u64,
}

/// A segment to which another process appends. See the module's documentation.
pub(crate) struct Growing {
    /// The segment that readers use. Readers cannot see a record until a later frame proves that
    /// the record is durable.
    pub(crate) segment: Arc<Segment>,
    store: Arc<Store>,
    /// The position at which the next record is expected.
    position: u64,
    /// The mark that the last scan found at `position`. A mark is a frame without a record.
    mark: Option<Header>,
    /// The records that may not be durable yet.
    unproven: VecDeque<Unproven>,
    /// The header of the last record in `unproven`.
    last: Option<Header>,
    /// The last position at which reading stopped without finding a mark.
    stall: Option<Stall>,
    /// Whether the file has ended at `position`, without room for a mark.
    is_trimmed: bool,
    /// The frames prove that all records below this offset are durable.
    pub(crate) durable_end: u64,
}

/// A record that was written, but may not be durable.
struct Unproven {
    position: u64,
    /// Whether the record is the last one of its batch.
    ends_batch: bool,
}

/// Opens a store for reading. Another process may still be writing to the store.
pub(crate) fn open_store(place: &Place, id: u64) -> Result<Arc<Store>> {
    let (disk, directory) = (place.disk.as_ref(), &place.directory);
    Store::open(disk, directory, &place.uuid, id, OpenMode::Read, FIRST_FRAME, 0).map(Arc::new)
}

impl Growing {
    /// Prepares to read the records of `store`. `known` is the end of the durable records, as
    /// `(offset, position)`. This value comes from the MANIFEST. An unreadable record before
    /// `known` counts as damaged.
    pub(crate) fn new(
        place: &Arc<Place>,
        store: Arc<Store>,
        base: u64,
        known: Option<(u64, u64)>,
    ) -> Result<Growing> {
        let (durable_end, position) = known.unwrap_or((base, FIRST_FRAME));
        let count = record_count(base, durable_end, position);
        store.publish(position);
        let index = match count {
            0 => MemoryIndex::new(),
            _ => reopen_active_index(place, &store, base, count, position)?,
        };
        Ok(Growing {
            segment: Arc::new(Segment::with_memory_index(place.clone(), base, store.clone(), index, None)),
            store,
            position,
            mark: None,
            unproven: VecDeque::new(),
            last: None,
            stall: None,
            is_trimmed: false,
            durable_end,
        })
    }

    /// Returns the offset after the last record found so far, even if that record is not durable
    /// yet.
    pub(crate) fn end(&self) -> u64 {
        self.segment.base.saturating_add(u64::from(self.next_ordinal()))
    }

    /// Returns the end of the last complete batch, as `(offset, position)`. This batch may not be
    /// durable yet.
    pub(crate) fn written_end(&self) -> (u64, u64) {
        let whole = self.unproven.iter().rposition(|record| record.ends_batch).map_or(0, |last| last + 1);
        let proven = self.segment.memory_index().map_or(0, MemoryIndex::len);
        let offset = self.segment.base.saturating_add(u64::from(proven)).saturating_add(whole as u64);
        (offset, self.unproven.get(whole).map_or(self.position, |next| next.position))
    }

    /// Whether the writer has cut off the place of the mark that could prove the last records. It does
    /// that only after the MANIFEST has got their proof.
    pub(crate) fn has_lost_its_mark(&self) -> bool {
        self.is_trimmed && !self.unproven.is_empty()
    }

    pub(crate) fn is_empty(&self) -> bool {
        self.next_ordinal() == 0
    }

    /// Whether the store says that its records begin at another offset than this segment does.
    pub(crate) fn has_other_base(&self) -> Result<bool> {
        Ok(base_of(&self.store, None)?.is_some_and(|base| base != self.segment.base))
    }

    fn next_ordinal(&self) -> u32 {
        let unproven = u32::try_from(self.unproven.len()).unwrap_or(u32::MAX);
        self.segment.memory_index().map_or(0, MemoryIndex::len).saturating_add(unproven)
    }

    /// Reads the frames that were written since the last call.
    pub(crate) fn read_more(&mut self) -> Result<()> {
        self.read_intact()?;
        if self.is_search_due()? { self.skip_damage() } else { Ok(()) }
    }

    /// Whether to search for frames behind `position`. A mark shows that there are none. Zeros are
    /// normal while the writer is busy, so they cause a search only if they stay.
    fn is_search_due(&mut self) -> Result<bool> {
        let mut head = [0; HEADER_LENGTH];
        self.is_trimmed = self.store.read_now(&mut head, self.position)? < HEADER_LENGTH;
        if self.mark.is_some() && frame::decode_header(&head) == self.mark {
            return Ok(false);
        }
        let (position, is_blank) = (self.position, head == [0; HEADER_LENGTH]);
        let now = self.segment.place.disk.now_millis();
        let known =
            self.stall.as_mut().filter(|stall| (stall.position, stall.is_blank) == (position, is_blank));
        let Some(stall) = known else {
            let new = Stall { position, is_blank, since_millis: now, searched_millis: now };
            return Ok(self.stall.replace(new).is_none() || !is_blank);
        };
        let pause =
            stall.searched_millis.abs_diff(stall.since_millis).clamp(SEARCH_PAUSES.0, SEARCH_PAUSES.1);
        let is_due = now.abs_diff(stall.searched_millis) >= pause;
        if is_due {
            stall.searched_millis = now;
        }
        Ok(is_due)
    }

    /// Searches behind `position`, and skips the unreadable records that are proven durable.
    fn skip_damage(&mut self) -> Result<()> {
        let source = Written(self.store.source_now()?);
        let extent = self.extent(&source);
        let outcome = unless_refused(&source, |source| scan::scan(source, &extent, |_| {}))
            .map_err(|error| Error::failed_read(self.store.path(), None, error))?;
        let proven = outcome.watermark.and_then(|mark| u32::try_from(mark.relative).ok());
        for run in outcome.confirmed_runs().iter().take_while(|run| Some(run.ordinals.start) <= proven) {
            // The search may have seen a frame while it was being written. That write ended before
            // the proof was written, so read the frame again.
            self.read_intact()?;
            let missing = run.ordinals.start.saturating_sub(self.next_ordinal());
            let room = run.positions.start.saturating_sub(self.position) / frame::HEADER_BYTES;
            if missing == 0 || u64::from(missing) > room {
                continue;
            }
            self.prove(self.end())?;
            for _ in 0..missing {
                self.index()?.push(NO_FRAME).ok_or_else(|| self.segment.place.index_overflow())?;
            }
            (self.position, self.mark) = (run.positions.start, None);
            self.durable_end = self.durable_end.max(self.end());
        }
        // Even without a proof, the search may have read frames at which an earlier read has failed.
        self.read_intact()
    }

    fn extent(&self, source: &Written<'_>) -> Extent {
        Extent {
            seed: self.store.seed(),
            start: self.position,
            end: source.length(),
            base: Some(self.segment.base),
            ordinal_end: None,
        }
    }

    fn index(&self) -> Result<&MemoryIndex> {
        let no_index = || Error::internal(&self.segment.place.directory, "an unsealed segment has no index");
        self.segment.memory_index().ok_or_else(no_index)
    }

    /// Reads new frames, up to the first one that is missing or invalid.
    fn read_intact(&mut self) -> Result<()> {
        if self.read_on()? {
            return Ok(());
        }
        // After a failed write, the other process may overwrite the `unproven` records with new
        // ones.
        let replaced = match (self.unproven.back(), &self.last) {
            (Some(record), Some(last)) => self.header_at(record.position)? != Some(*last),
            _ => false,
        };
        if let (true, Some(first)) = (replaced, self.unproven.front()) {
            self.position = first.position;
            self.unproven.clear();
            self.read_on()?;
        }
        Ok(())
    }

    /// Reads the frames from `position` onwards. Returns whether it found any.
    fn read_on(&mut self) -> Result<bool> {
        let next = self.header_at(self.position)?;
        if next.is_none() || next == self.mark {
            return Ok(false);
        }
        let source = Written(self.store.source_now()?);
        let extent = self.extent(&source);
        let before = self.position;
        self.mark = None;
        let watermark = scan::follow(&source, &extent, self.next_ordinal(), |frame| {
            if frame.header.kind.is_record() {
                let ends_batch = frame.header.kind == Kind::Record;
                self.unproven.push_back(Unproven { position: frame.position, ends_batch });
                self.last = Some(frame.header);
                self.position = frame.position.saturating_add(frame.header.frame_bytes());
            } else {
                self.mark = Some(frame.header);
            }
        });
        if let Some(end) = watermark.and_then(|mark| self.segment.base.checked_add_signed(mark.relative)) {
            self.durable_end = self.durable_end.max(end);
        }
        Ok(self.position > before || self.mark.is_some())
    }

    /// Marks the records below `end` as durable, so that readers see them.
    pub(crate) fn prove(&mut self, end: u64) -> Result<()> {
        while self.segment.base.saturating_add(u64::from(self.index()?.len())) < end {
            let Some(record) = self.unproven.pop_front() else { break };
            let misplaced = || self.segment.damage(Some(record.position), None, "invalid record position");
            self.index()?.push(record.position).ok_or_else(misplaced)?;
        }
        self.store.publish(self.unproven.front().map_or(self.position, |record| record.position));
        Ok(())
    }

    /// Reads the header of the frame at `position`, but does not verify the checksum. Returns
    /// `None` if there is no frame yet.
    fn header_at(&self, position: u64) -> Result<Option<Header>> {
        let mut head = [0; HEADER_LENGTH];
        let there = self.store.read_now(&mut head, position)?;
        Ok(frame::decode_header(&head).filter(|_| there == HEADER_LENGTH))
    }
}

/// Returns the offset of the store's first record, or `None` if the store has no records yet.
/// Returns `if_damaged` if the store has a record, but the offset is unreadable.
pub(crate) fn base_of(store: &Store, if_damaged: Option<u64>) -> Result<Option<u64>> {
    // The writer writes the offset before the first frame. So read them in the opposite order.
    let mut head = [0; HEADER_LENGTH];
    if if_damaged.is_some() {
        store.read_now(&mut head, FIRST_FRAME)?;
    }
    let mut sector = [0; 512];
    store.read_now(&mut sector, store::BASE_POSITION)?;
    let base = store::parse_base(&sector, store.seed()).map(|base| base.offset);
    Ok(base.or(if_damaged.filter(|_| head != [0; HEADER_LENGTH])))
}

/// Allows the scanner to read a store while another process is writing to it. The newest bytes
/// might not be durable yet. It never bypasses the page cache, which would force them to the disk.
struct Written<'a>(FileSource<'a>);

impl Source for Written<'_> {
    fn length(&self) -> u64 {
        self.0.length()
    }

    fn read(&self, position: u64, buffer: &mut [u8]) -> std::io::Result<()> {
        self.0.read(position, buffer)
    }

    fn next_data(&self, position: u64) -> u64 {
        self.0.next_data(position)
    }
}
