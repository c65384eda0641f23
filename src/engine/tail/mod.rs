//! Gives each new record its offset, and encodes the record into a buffer.
//!
//! When the active segment is full, this module switches to the next segment. This switch is called
//! *rolling*. The module does no I/O, so a thread that waits for the `tail` lock never waits for
//! the disk.
//!
//! Invariants: offsets have no gaps. All records of a batch are in the same segment. Disk space is
//! reserved before a record gets its offset. Crash recovery may need to copy the record, so the log
//! reserves space for that copy too.

mod buffers;
mod chunk;
mod claim;
mod encode;
mod space;

use std::collections::VecDeque;
use std::sync::Arc;

use crate::disk::Hold;
use crate::engine::wait::group::Group;
use crate::error::{Error, Oversized, Result};
use crate::format::frame::{self, PayloadChecksum};
use crate::format::names::LARGEST_END;
use crate::manifest::Epoch;
use crate::options::MAX_BATCH_BYTES;
use crate::position::Position;
use crate::segment::index::MemoryIndex;
use crate::segment::store::{self, Base, FIRST_FRAME, Store};
use crate::segment::{Place, SealedEnd, Segment};
use crate::support::mutant::{self, Mutant};
use crate::support::sync::EXPLORED;

pub(crate) use buffers::Buffers;
pub(crate) use chunk::Chunk;
pub(crate) use claim::Claim;
pub(crate) use space::Sizes;

/// When this many encoded bytes are buffered, the log writes them without waiting for a commit.
const WRITE_EVERY_BYTES: u64 = if EXPLORED { 128 } else { 1 << 20 };
/// The maximum number of buffered bytes. A single batch may exceed this limit if the buffers are
/// empty. Bytes that are being written do not count towards the limit. So the total memory use can
/// reach twice the limit.
pub(crate) const MOST_PENDING_BYTES: u64 = if EXPLORED { 256 } else { 3 << 19 };
/// The maximum number of full segments that wait to be sealed. At this limit, the log starts no new
/// segment. A log has at most eight unsealed segments: four full, one active and three spare.
pub(crate) const MOST_ROLLED: usize = 4;

/// The number of bytes to keep free for a mark at the end of each store. A mark is an empty frame,
/// which proves that the records before it are durable.
#[inline]
fn room_for_mark() -> u64 {
    if mutant::on(Mutant::MarkWithoutRoom) { 0 } else { frame::HEADER_BYTES }
}

/// A payload and its checksum. The checksum is computed before the tail is locked.
pub(crate) type Hashed<'a> = (&'a [u8], PayloadChecksum);

/// The segment that takes new records.
pub(crate) struct Active {
    pub(crate) segment: Arc<Segment>,
    pub(crate) store: Arc<Store>,
    /// The position of the next frame.
    pub(crate) position: u64,
}

/// A full segment that is not sealed yet.
#[derive(Clone)]
pub(crate) struct Rolled {
    pub(crate) segment: Arc<Segment>,
    pub(crate) end: u64,
    pub(crate) length: u64,
}

impl Rolled {
    pub(crate) fn sealed_end(&self) -> SealedEnd {
        SealedEnd { next_offset: self.end, length: self.length }
    }
}

/// Whether the log accepts appends. If not, the variant gives the reason.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(crate) enum Gate {
    Open,
    /// The log is a queue, and was not opened as one. It accepts no change of its end, because
    /// the queue could not notice the loss.
    OfQueue,
    Closed,
    ReadOnly(&'static str),
}

/// Encoded records that must be written.
pub(crate) struct Taken {
    pub(crate) chunks: Vec<Chunk>,
    /// The callers that wait for these records to become durable. `None` for a write without a
    /// commit.
    pub(crate) group: Option<Arc<Group>>,
    /// These guards keep the stores open until all chunks are written.
    pub(crate) holds: Vec<Hold>,
    /// The offset after the last record.
    pub(crate) end: u64,
    /// The numbers of records and payload bytes appended since the log was opened.
    pub(crate) accepted: (u64, u64),
}

/// Whether the log has room for a batch. If not, the variant tells how to make room.
pub(crate) enum Room {
    /// The batch fits.
    Ready,
    /// The batch fits, but more space should be reserved soon.
    ReserveAhead,
    /// The log must seal full segments and create spare segments. The field says how many spare
    /// segments the log needs.
    NeedsSpares(usize),
    /// The log must flush its buffers to make room for the batch. The value is the batch size in
    /// bytes.
    NeedsRelief(u64),
    /// The batch needs more preallocated space in a store.
    NeedsSpace(Space),
    /// The log has `max_bytes`, and must commit its records first.
    NeedsCommit,
    /// The log has `max_bytes`, and must seal its full segments and delete expired ones first.
    NeedsRetention,
}

/// The space that must be reserved in a store.
pub(crate) struct Space {
    pub(crate) store: Arc<Store>,
    pub(crate) end: u64,
    pub(crate) most: u64,
    /// Whether to try a commit if the disk is too full to reserve the space. After a crash,
    /// recovery uses the reserved space for a copy of the newest records. A commit reduces the
    /// number of records to copy, so less space is needed.
    pub(crate) or_commit: bool,
}

/// The end of the log. See the module's documentation.
pub(crate) struct Tail {
    place: Arc<Place>,
    sizes: Sizes,
    next_offset: u64,
    epoch: u64,
    active: Option<Active>,
    spares: VecDeque<Arc<Store>>,
    rolled: VecDeque<Rolled>,
    /// The number of sealed segments. Opening the log counts as one, because a recovery seals too.
    seals: u64,
    /// The value of `seals` when the last finished retention began.
    retained_seals: u64,
    chunks: Vec<Chunk>,
    /// These guards keep each chunk's store open. So the log can write the chunks even if the
    /// process runs out of file handles.
    holds: Vec<Hold>,
    /// Whether `holds` contains the active store.
    is_held: bool,
    pending_bytes: u64,
    /// See the module `claim`.
    clearance: u64,
    /// The number of bytes encoded since the last commit started. After a crash, a recovery may
    /// have to copy these bytes.
    exposed_bytes: u64,
    last_group_bytes: u64,
    group: Arc<Group>,
    recycled: Buffers,
    gate: Gate,
    /// `true` while the log is being truncated or closed. During that time, `append` waits for the
    /// `manifest` lock.
    paused: bool,
    grows: bool,
    /// Whether disk space is reserved for writing a new manifest. Without this space, reopening the
    /// log could fail on a full disk.
    has_ballast: bool,
    appended: bool,
    /// Counters for `stats`. Each counter starts at 0 when the log is opened.
    accepted_records: u64,
    accepted_bytes: u64,
}

impl Tail {
    pub(crate) fn new(place: Arc<Place>, sizes: Sizes, next_offset: u64, epoch: u64, gate: Gate) -> Tail {
        Tail {
            place,
            sizes,
            next_offset,
            epoch,
            active: None,
            spares: VecDeque::new(),
            rolled: VecDeque::new(),
            seals: 1,
            retained_seals: 0,
            chunks: Vec::new(),
            holds: Vec::new(),
            is_held: false,
            pending_bytes: 0,
            clearance: 0,
            exposed_bytes: 0,
            last_group_bytes: 0,
            group: Arc::default(),
            recycled: Buffers::default(),
            gate,
            paused: false,
            grows: false,
            has_ballast: false,
            appended: false,
            accepted_records: 0,
            accepted_bytes: 0,
        }
    }

    pub(crate) fn next_offset(&self) -> u64 {
        self.next_offset
    }

    /// The position of the next record.
    pub(crate) fn end(&self) -> Position {
        Position { uuid: self.place.uuid, epoch: self.epoch, offset: self.next_offset }
    }

    /// The numbers of records and payload bytes appended since the log was opened.
    pub(crate) fn accepted(&self) -> (u64, u64) {
        (self.accepted_records, self.accepted_bytes)
    }

    /// Whether the buffers have reached `WRITE_EVERY_BYTES`.
    pub(crate) fn has_piece(&self) -> bool {
        self.pending_bytes >= WRITE_EVERY_BYTES
    }

    /// Whether the buffers are too full for a batch of size `bytes`.
    pub(crate) fn is_full(&self, bytes: u64) -> bool {
        self.pending_bytes > 0 && self.pending_bytes + bytes > MOST_PENDING_BYTES
    }

    /// The size of the encoded records that are not written yet.
    pub(crate) fn pending_bytes(&self) -> u64 {
        self.pending_bytes
    }

    pub(crate) fn has_pending(&self) -> bool {
        self.appended
    }

    pub(crate) fn group(&self) -> &Arc<Group> {
        &self.group
    }

    pub(crate) fn active(&self) -> Option<&Active> {
        self.active.as_ref()
    }

    pub(crate) fn take_active(&mut self) -> Option<Active> {
        self.active.take()
    }

    /// Continues with the last segment of a reopened log. Its records end at the offset `end`.
    pub(crate) fn reopen(&mut self, last: Active, end: u64) {
        if end == self.next_offset {
            self.active = Some(last);
        } else {
            // This segment ends before `next_offset`, so queue it for sealing. The next record
            // starts a new segment.
            self.rolled.push_back(Rolled { segment: last.segment, end, length: last.position });
        }
    }

    pub(crate) fn spares(&self) -> &VecDeque<Arc<Store>> {
        &self.spares
    }

    /// Adds spare segments. The manifest must already list them.
    pub(crate) fn add_spares(&mut self, stores: Vec<Arc<Store>>) {
        self.forget_leeway();
        self.spares.extend(stores);
    }

    /// Removes all spare segments, and returns their ids.
    pub(crate) fn take_spares(&mut self) -> Vec<u64> {
        self.forget_leeway();
        self.spares.drain(..).map(|spare| spare.id()).collect()
    }

    /// The full segments that are not sealed yet, in order.
    pub(crate) fn rolled(&self) -> &VecDeque<Rolled> {
        &self.rolled
    }

    /// Forgets the oldest full segment, which is now sealed.
    pub(crate) fn pop_rolled(&mut self) {
        self.rolled.pop_front();
        self.seals += 1;
    }

    pub(crate) fn set_ballast(&mut self, has_ballast: bool) {
        self.forget_leeway();
        self.has_ballast = has_ballast;
    }

    pub(crate) fn is_paused(&self) -> bool {
        self.paused
    }

    pub(crate) fn set_paused(&mut self, paused: bool) {
        self.paused = paused;
    }

    pub(crate) fn is_closed(&self) -> bool {
        self.gate == Gate::Closed
    }

    /// Rejects all further appends.
    pub(crate) fn close(&mut self) {
        self.gate = Gate::Closed;
    }

    pub(crate) fn is_active(&self, store: &Arc<Store>) -> bool {
        self.active.as_ref().is_some_and(|active| Arc::ptr_eq(&active.store, store))
    }

    /// Checks three conditions. The log must have at least `needed` spare segments. The number of
    /// full, unsealed segments must be below `MOST_ROLLED`. Space must be reserved for the next
    /// MANIFEST.
    pub(crate) fn has_spares(&self, needed: usize) -> bool {
        self.spares.len() >= needed && self.rolled.len() < MOST_ROLLED && self.has_ballast
    }

    /// Returns an error if the log accepts neither appends nor a truncation of its newest records.
    #[inline]
    pub(crate) fn check_end_may_move(&self) -> Result<()> {
        match self.gate {
            Gate::Open => Ok(()),
            Gate::OfQueue => Err(Error::ReadOnly {
                why: "it is a queue, which would lose records through this call. Open it as a queue, and push or cancel jobs",
            }),
            Gate::Closed | Gate::ReadOnly(_) => self.check_gate(),
        }
    }

    /// Returns an error if the log accepts no change.
    #[inline]
    pub(crate) fn check_gate(&self) -> Result<()> {
        match self.gate {
            Gate::Open | Gate::OfQueue => Ok(()),
            Gate::Closed => Err(Error::Closed),
            Gate::ReadOnly(why) => Err(Error::ReadOnly { why }),
        }
    }

    /// Checks whether the log has room for a batch. `bytes` is the batch size, and `records` is the
    /// record count. Activates the next segment if the active one is full. `on_roll` makes the new
    /// segment visible to readers.
    ///
    /// # Errors
    /// Returns [`Error::InvalidOption`] if the log has reached the largest possible offset.
    pub(crate) fn make_room(
        &mut self,
        bytes: u64,
        records: usize,
        on_roll: impl FnMut(&Arc<Segment>),
    ) -> Result<Room> {
        let bytes = bytes + most_time_bytes(records);
        if self.is_full(bytes) {
            return Ok(Room::NeedsRelief(bytes));
        }
        if self.needs_commit(bytes) {
            return Ok(Room::NeedsCommit);
        }
        // A program that is killed before it fills a segment must not outgrow its limit either.
        if self.spares.is_empty() && self.awaits_retention() {
            return Ok(Room::NeedsRetention);
        }
        if let Some(active) = &self.active {
            let end = active.position + bytes + room_for_mark();
            let empty = active.position == FIRST_FRAME;
            let ordinals = self.next_offset - active.segment.base + records as u64;
            if (end <= self.sizes.segment_bytes || empty) && ordinals < u64::from(u32::MAX) {
                if self.spares.is_empty() || !self.has_ballast {
                    return Ok(Room::NeedsSpares(1));
                }
                if !self.is_held {
                    self.holds.push(active.store.hold()?);
                    self.is_held = true;
                }
                if let Some(space) = self.lacks_for_recovery(bytes) {
                    return Ok(Room::NeedsSpace(space));
                }
                let reserved = active.store.reserved();
                if end > reserved {
                    let most = self.sizes.most(end);
                    let store = active.store.clone();
                    return Ok(Room::NeedsSpace(Space { store, end, most, or_commit: false }));
                }
                self.recycled.prepare(bytes, &active.store)?;
                if end + self.sizes.ahead(end) <= reserved || reserved >= self.sizes.segment_bytes {
                    return Ok(Room::Ready);
                }
                self.grows |= end > self.sizes.segment_bytes / 4;
                return Ok(Room::ReserveAhead);
            }
        }
        self.make_room_in_next(bytes, on_roll)
    }

    /// Activates the next segment for a batch of `bytes`, or says what the log must do first.
    fn make_room_in_next(&mut self, bytes: u64, mut on_roll: impl FnMut(&Arc<Segment>)) -> Result<Room> {
        self.grows |= self.active.is_some();
        // Check that the offsets in the new segment cannot overflow. A segment has fewer than
        // `u32::MAX` records.
        if self.next_offset > LARGEST_END - u64::from(u32::MAX) {
            return Err(Error::InvalidOption {
                option: "offset",
                why: format!(
                    "the log ends at {}, and the largest possible end is {LARGEST_END}: create a new log",
                    self.next_offset
                ),
            });
        }
        if self.awaits_retention() {
            return Ok(Room::NeedsRetention);
        }
        if self.rolled.len() >= MOST_ROLLED || self.spares.len() < 2 || !self.has_ballast {
            return Ok(Room::NeedsSpares(2));
        }
        let end = FIRST_FRAME + bytes + room_for_mark();
        if let Some(spare) = self.spares.front().filter(|spare| spare.reserved() < end) {
            let (store, most) = (spare.clone(), self.sizes.most(end));
            return Ok(Room::NeedsSpace(Space { store, end, most, or_commit: false }));
        }
        if let Some(space) = self.lacks_for_recovery(bytes) {
            return Ok(Room::NeedsSpace(space));
        }
        let Some(spare) = self.spares.front().cloned() else { return Ok(Room::NeedsSpares(2)) };
        self.recycled.prepare(bytes, &spare)?;
        self.holds.push(spare.hold()?);
        self.is_held = true;
        self.spares.pop_front();
        self.roll(spare, &mut on_roll);
        Ok(Room::Ready)
    }

    /// Activates a spare segment. Its base sector, which contains the segment's first offset, is
    /// written together with the first frames.
    fn roll(&mut self, store: Arc<Store>, on_roll: &mut impl FnMut(&Arc<Segment>)) {
        if let Some(old) = self.active.take() {
            self.rolled.push_back(Rolled {
                segment: old.segment,
                end: self.next_offset,
                length: old.position,
            });
        }
        let base = self.next_offset;
        let segment = Arc::new(Segment::with_memory_index(
            self.place.clone(),
            base,
            store.clone(),
            MemoryIndex::new(),
            None,
        ));
        let mut bytes = self.recycled.get();
        bytes.extend_from_slice(&store::encode_base(Base { offset: base, epoch: self.epoch }, store.seed()));
        self.chunks.push(Chunk {
            segment: segment.clone(),
            store: store.clone(),
            position: store::BASE_POSITION,
            bytes,
            first_offset: base,
            timed: Vec::new(),
            last: None,
            leeway: 0,
        });
        tracing::debug!(segment = store.id(), base, "began a new segment");
        on_roll(&segment);
        self.active = Some(Active { segment, store, position: FIRST_FRAME });
    }

    /// Removes and returns all encoded records. The caller passes its empty buffers in `emptied`,
    /// so that the tail can reuse them. For a commit, pass `close_group = true`. Later records then
    /// join a new `Group`. Each call blocks appends, so call this function only once per write.
    pub(crate) fn take(&mut self, close_group: bool, emptied: &mut Buffers) -> Taken {
        emptied.bytes.drain(..).for_each(|buffer| self.recycled.keep(buffer));
        self.recycled.frames = std::mem::take(&mut emptied.frames);
        self.is_held = false;
        self.pending_bytes = 0;
        self.clearance = 0;
        if close_group {
            self.appended = false;
            self.last_group_bytes = std::mem::take(&mut self.exposed_bytes);
        }
        Taken {
            chunks: std::mem::replace(&mut self.chunks, std::mem::take(&mut emptied.chunks)),
            holds: std::mem::replace(&mut self.holds, std::mem::take(&mut emptied.holds)),
            group: close_group.then(|| std::mem::take(&mut self.group)),
            end: self.next_offset,
            accepted: self.accepted(),
        }
    }

    pub(crate) fn free_buffers(&mut self) {
        self.recycled = Buffers::default();
    }

    fn drop_holds(&mut self) {
        self.is_held = false;
        self.holds.clear();
    }

    /// Discards all encoded records, because they can no longer be written. Returns their `Group`,
    /// so that the caller can report the error to the waiting threads.
    pub(crate) fn give_up(&mut self) -> Arc<Group> {
        self.chunks.clear();
        self.drop_holds();
        self.pending_bytes = 0;
        self.appended = false;
        std::mem::take(&mut self.group)
    }

    /// Rolls back a failed write. Removes the records in the chunk `failed`, and all records after
    /// them. On an error, nothing is changed.
    pub(crate) fn rewind(&mut self, failed: &Chunk) -> Result<Arc<Group>> {
        let internal = |what| Error::internal(&self.place.directory, what);
        let active = self.active.as_mut().ok_or_else(|| internal("there is no active segment"))?;
        let memory =
            active.segment.memory_index().ok_or_else(|| internal("the active segment has no index"))?;
        let kept = failed.first_offset.checked_sub(active.segment.base).and_then(|kept| kept.try_into().ok());
        let kept = kept.ok_or_else(|| internal("the failed write is outside the active segment"))?;
        let hold = (failed.position == store::BASE_POSITION).then(|| active.store.hold()).transpose()?;
        memory.truncate(kept);
        active.position = failed.position.max(FIRST_FRAME);
        self.next_offset = failed.first_offset;
        let group = self.give_up();
        if let Some(hold) = hold
            && let Some(active) = &self.active
        {
            // The failed write included the base sector, so queue that sector again.
            self.holds.push(hold);
            let base = Base { offset: active.segment.base, epoch: self.epoch };
            self.chunks.push(Chunk {
                segment: active.segment.clone(),
                store: active.store.clone(),
                position: store::BASE_POSITION,
                bytes: store::encode_base(base, active.store.seed()).to_vec(),
                first_offset: active.segment.base,
                timed: Vec::new(),
                last: None,
                leeway: 0,
            });
        }
        Ok(group)
    }

    /// Treats the active segment as full, so that the next record starts a new segment. If the
    /// active segment is empty or does not end at offset `end`, does nothing and returns `false`.
    pub(crate) fn retire(&mut self, end: u64) -> bool {
        if self.next_offset != end {
            return false;
        }
        let Some(old) = self.active.take_if(|active| active.segment.base < end) else { return false };
        self.forget_leeway();
        self.rolled.push_back(Rolled { segment: old.segment.clone(), end, length: old.position });
        if mutant::on(Mutant::RetiredUsed) {
            self.active = Some(old);
        }
        true
    }

    /// Sets the log's next offset, and starts a new epoch. New records go into the segment
    /// `active`. If `active` is `None`, they go into a spare segment.
    pub(crate) fn restart(&mut self, epoch: Epoch, next_offset: u64, active: Option<Active>) {
        if active.is_some() {
            // Each segment must have a higher id than the segment before it. The spare segments
            // have lower ids than `active`, so they can no longer be used.
            self.spares.clear();
        }
        self.active = active;
        self.rolled.clear();
        self.chunks.clear();
        self.drop_holds();
        (self.next_offset, self.epoch) = (next_offset, epoch.id);
    }
}

/// The maximum number of bytes that a batch needs for timestamps. The first record of each write
/// has a timestamp. A record also has a timestamp if its ordinal is a multiple of
/// [`frame::TIMED_EVERY`].
#[inline]
const fn most_time_bytes(records: usize) -> u64 {
    (records as u64 / frame::TIMED_EVERY as u64 + 2) * frame::TIME_BYTES as u64
}

/// Whether a batch's average frame size is at least 1 KiB. The thread that encodes large frames
/// should also write them, because the bytes are still in its CPU cache.
#[inline]
pub(crate) fn are_large(bytes: u64, records: usize) -> bool {
    const LARGE_FRAME: u64 = 1 << 10;
    bytes >= LARGE_FRAME.saturating_mul(records as u64)
}

/// Checks the size of a batch. Returns the total size of the frames in bytes.
///
/// # Errors
/// Returns [`Error::TooLarge`] if a record exceeds `max_record_bytes`, or if the batch exceeds
/// [`MAX_BATCH_BYTES`].
#[inline]
pub(crate) fn batch_bytes<'a>(
    payloads: impl Iterator<Item = &'a [u8]>,
    max_record_bytes: u32,
) -> Result<u64> {
    let mut total = 0u64;
    for payload in payloads {
        match u32::try_from(payload.len()) {
            Ok(length) if length <= max_record_bytes => {
                total = total.saturating_add(frame::frame_bytes(length))
            }
            _ => {
                return Err(Error::TooLarge {
                    what: Oversized::Record,
                    bytes: payload.len() as u64,
                    limit: u64::from(max_record_bytes),
                });
            }
        }
    }
    if total > MAX_BATCH_BYTES {
        return Err(Error::TooLarge { what: Oversized::Batch, bytes: total, limit: MAX_BATCH_BYTES });
    }
    Ok(total)
}

#[cfg(test)]
mod tests;
