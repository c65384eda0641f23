//! The write stage: records that are written but not synced yet.
//!
//! A thread must hold the `write_stage` lock to write records. Invariant: a `Group` stays in
//! `written_groups` until its sync has finished. `Writer::poison` needs this list to report an
//! error to the waiting callers.

use std::sync::Arc;

use crate::engine::tail::{Buffers, Chunk, Claim};
use crate::engine::wait::group::Group;
use crate::engine::write::member::{LARGEST_SHARED_BYTES, Member};
use crate::engine::write::window::{Closed, Window, Windows};
use crate::format::redo::Write;
use crate::manifest::watermark::Durable;
use crate::segment::store::Store;

/// How far the writes are ahead of the disk.
#[derive(Clone, Copy)]
pub(super) struct Unsynced {
    /// The bytes that no commit has taken yet.
    pub(super) waiting: u64,
    /// With those that are being synced.
    pub(super) all: u64,
}

/// Records that are written but not synced yet.
#[derive(Default)]
pub(crate) struct WriteStage {
    /// The stores with unsynced writes, in order.
    pub(super) dirty: Vec<Arc<Store>>,
    /// The groups whose records are completely written, but not synced yet.
    pub(super) written_groups: Vec<Arc<Group>>,
    /// The number of bytes that were written since the last sync began.
    pub(super) unsynced_bytes: u64,
    /// The same writes as records for a shared journal, and how many of `unsynced_bytes` they have.
    pub(super) copies: Vec<Vec<u8>>,
    pub(super) copied_bytes: u64,
    /// The number of bytes that are being synced now.
    pub(super) syncing_bytes: u64,
    /// The store, position, and ordinal of the next frame. The log can write a mark there.
    pub(super) mark_place: Option<(Arc<Store>, u64, u32)>,
    /// The first offset of that store.
    mark_base: u64,
    /// Whether neither a mark nor a record shows the last commit. See the module `flush`.
    pub(super) owes_mark: bool,
    /// Whether the next background commit is there to leave such a mark.
    pub(super) is_make_up_due: bool,
    /// `None` if the log never copies into a map.
    pub(super) windows: Option<Windows>,
    /// Empty buffers that the tail can use again.
    pub(super) emptied: Buffers,
    /// The cached timestamp of the last write. `None` means that the log must read the timestamp
    /// from the files.
    pub(super) last_nanos: Option<u64>,
    /// A write at an earlier time must update the ages of records.
    pub(super) usual_from: u64,
    /// From this time on, the clock may have jumped, so a write must look at the boot clock.
    pub(super) jumped_from: u64,
    /// `jumped_from`, or 0 if each write must check the clock. It spares a usual write two tests.
    pub(super) usual_until: u64,
    /// Whether the log has already warned that the clock jumped backwards.
    pub(super) is_behind: bool,
    /// `true` while a thread writes records. If that thread panics, the flag stays `true`. The next
    /// thread that takes the lock sees the flag, and knows that the write is incomplete.
    pub(super) writing: bool,
    /// For how many more commits a large one keeps [`WriteStage::zero_ahead`] from writing.
    commits_without_zeros: u8,
}

impl WriteStage {
    pub(super) fn new(windows: Option<Windows>) -> WriteStage {
        WriteStage { windows, ..WriteStage::default() }
    }

    #[inline]
    pub(super) fn unsynced(&self) -> Unsynced {
        Unsynced { waiting: self.unsynced_bytes, all: self.unsynced_bytes + self.syncing_bytes }
    }

    #[inline]
    pub(super) fn window_mut(&mut self) -> Option<&mut Window> {
        self.windows.as_mut()?.open.as_mut()
    }

    /// The records in the store of the last write, which has ended at offset `end`.
    pub(super) fn written_records(&self, end: u64) -> Option<Durable> {
        let (store, ..) = self.mark_place.as_ref()?;
        (self.mark_base < end).then(|| Durable { store: store.id(), base: self.mark_base, end })
    }

    /// Call this before `dirty` is emptied.
    pub(super) fn close_window(&mut self) -> Closed {
        self.windows.as_mut().map(|windows| windows.close(self.unsynced_bytes)).unwrap_or_default()
    }

    /// Counts a record that was copied into the window, and so follows the last write in its store.
    #[inline]
    pub(super) fn note_copy(&mut self, claim: &Claim) {
        let bytes = claim.header.frame_bytes();
        self.unsynced_bytes += bytes;
        self.owes_mark = false;
        if let Some((_, position, ordinal)) = &mut self.mark_place {
            debug_assert_eq!((*position, *ordinal), (claim.positions.start, claim.header.ordinal));
            *position = claim.positions.end;
            *ordinal += 1;
        }
        if let Some(windows) = &mut self.windows {
            windows.count(bytes);
        }
    }

    /// Counts the write of `chunk`. Keeps a copy if its commit may be shared.
    pub(super) fn note_write(&mut self, chunk: &Chunk, member: Option<&Member>) {
        let bytes = chunk.bytes.len() as u64;
        self.unsynced_bytes += bytes;
        let is_small = self.unsynced_bytes <= LARGEST_SHARED_BYTES;
        // After a rollback, a base sector can be written alone. The journal takes only writes with frames.
        let has_frames = chunk.last.is_some();
        if let Some(member) = member.filter(|member| is_small && has_frames && member.may_share()) {
            self.copy_for_journal(chunk, member);
            self.copied_bytes += bytes;
        }
        self.owes_mark = false;
        self.mark_place = Some((chunk.store.clone(), chunk.end_position(), chunk.next_ordinal()));
        self.mark_base = chunk.segment.base;
        if self.dirty.last().is_none_or(|last| !Arc::ptr_eq(last, &chunk.store)) {
            self.dirty.push(chunk.store.clone());
        }
    }

    /// A log that flushes has many small writes in a commit. Those that follow each other share one
    /// record, because the journal has room only for their bytes.
    fn copy_for_journal(&mut self, chunk: &Chunk, member: &Member) {
        let is_next = |(store, end, _): &(Arc<Store>, u64, u32)| {
            Arc::ptr_eq(store, &chunk.store) && *end == chunk.position
        };
        if let Some(last) = self.copies.last_mut().filter(|_| self.mark_place.as_ref().is_some_and(is_next)) {
            // The written bytes are the last field.
            last.extend_from_slice(&chunk.bytes);
            return;
        }
        let write = Write {
            member: member.number(),
            store: chunk.store.id(),
            base: Some(chunk.segment.base),
            position: chunk.position,
            bytes: &chunk.bytes,
        };
        self.copies.push(write.encode());
    }

    /// Removes the copies of the unsynced writes. Returns them only if no write lacks its copy: another
    /// thread can link the log between two writes of one commit.
    pub(crate) fn take_copies(&mut self) -> Option<Vec<Vec<u8>>> {
        let copies = std::mem::take(&mut self.copies);
        let is_whole = std::mem::take(&mut self.copied_bytes) == self.unsynced_bytes;
        is_whole.then_some(copies)
    }

    /// Writes zeros after the last record. Future records overwrite the zeros. Syncing an
    /// overwritten block is faster than syncing a new block. See [`Store::zero_ahead`]. If the
    /// commit is large or the store is small, zeros do not help, so none are written.
    pub(super) fn zero_ahead(&mut self) {
        const LARGEST_GROUP: u64 = 128 << 10;
        const SMALLEST_STORE: u64 = 32 << 10;
        // The number of bytes to fill with zeros. A larger number would delay the current commit
        // without making future syncs faster.
        const AHEAD: u64 = 256 << 10;
        // If large and small commits take turns, the large ones use up all zeros. Then the log would
        // write each block twice.
        self.commits_without_zeros = match self.unsynced_bytes {
            0 => return,
            1..=LARGEST_GROUP => self.commits_without_zeros.saturating_sub(1),
            _ => 8,
        };
        let Some((store, end, _)) = &self.mark_place else { return };
        if self.commits_without_zeros == 0
            && *end >= SMALLEST_STORE
            && let Err(error) = store.zero_ahead(*end, AHEAD)
        {
            tracing::debug!(%error, "writing zeros ahead of the records failed");
        }
    }
}
