//! Decides when a log that writes through copies into a map of its store, and owns that map.
//!
//! A map pays only for a busy writer. A page fault costs as much as many writes, and makes a whole
//! folio dirty, which the next sync then writes. So a *window* opens only during a streak of writes.
//!
//! Invariants: a window's store is dirty, because each commit closes the window. That store stays
//! open until its sync, although the pool of handles sees no copy.

use std::ops::Range;
use std::sync::Arc;

use crate::disk::{Background, Hold, WritableMap};
use crate::engine::shared::Shared;
use crate::engine::tail::Chunk;
use crate::segment::Segment;
use crate::segment::store::{FIRST_FRAME, Store};
use crate::support::mutant::{self, Mutant};
use crate::support::sync::EXPLORED;

/// A larger write gains nothing from a map.
pub(super) const LARGEST_COPY: u64 = 32 << 10;
/// More than lies between two syncs by default. So the thread that commits removes most maps. A
/// window also ends with its segment.
const WINDOW_BYTES: u64 = 32 << 20;
/// A window opens when a streak has this many bytes. A smaller commit ends the streak.
const BUSY_BYTES: u64 = 64 << 10;
/// A window makes about this much dirty, however little it copies. So after a smaller commit, the next
/// streak must be this long.
const WORTHWHILE_BYTES: u64 = 1 << 20;
/// A streak also ends with a longer pause between two writes.
const PAUSE_NANOS: u64 = 10_000_000;

/// A writable map of the end of a store.
pub(super) struct Window {
    pub(super) segment: Arc<Segment>,
    pub(super) store: Arc<Store>,
    pub(super) map: WritableMap,
}

impl Window {
    /// The map reaches beyond the file, where a copy would raise SIGBUS.
    #[inline]
    pub(super) fn has_place(&self, positions: &Range<u64>) -> bool {
        self.map.covers(positions) && positions.end <= self.store.reserved()
    }
}

/// What a commit takes over.
#[derive(Default)]
pub(super) struct Closed {
    /// Drop it before the sync, which would otherwise protect its pages one by one.
    pub(super) window: Option<Window>,
    /// Drop them after the sync.
    pub(super) holds: Vec<Hold>,
}

/// See the module's documentation.
pub(super) struct Windows {
    /// The length of the streak that opens the next window.
    busy_bytes: u64,
    /// `None` in a simulation.
    worthwhile_bytes: Option<u64>,
    pub(super) open: Option<Window>,
    /// One for each window since the last commit began.
    holds: Vec<Hold>,
    streak_bytes: u64,
    /// The clock at the last write. Unlike a timestamp, it also moves while the clock is behind.
    last_nanos: u64,
    /// The id of the last store that gave no map.
    refused: Option<u64>,
}

impl Windows {
    /// Returns `None` for a log that never maps. A journal syncs the stores of its members long after
    /// their commits, which would have to keep the holds.
    pub(super) fn of(shared: &Shared, is_member: bool) -> Option<Windows> {
        // The few records of a simulation must meet the map too.
        let is_simulated = EXPLORED || shared.background == Background::Inline;
        // A small store has small folios, and small commits.
        let worthwhile_bytes = (shared.options.segment_bytes / 4).clamp(BUSY_BYTES, WORTHWHILE_BYTES);
        (shared.options.write_through && shared.place.use_maps && !is_member).then(|| Windows {
            busy_bytes: if is_simulated { 0 } else { BUSY_BYTES },
            worthwhile_bytes: (!is_simulated).then_some(worthwhile_bytes),
            open: None,
            holds: Vec::new(),
            streak_bytes: 0,
            last_nanos: 0,
            refused: None,
        })
    }

    /// Call this before a write, with the clock's time. A pause ends the streak, because the filesystem
    /// may have failed meanwhile, which a copy would turn into SIGBUS.
    #[inline]
    pub(super) fn note_time(&mut self, now: u64) {
        if now.abs_diff(self.last_nanos) > PAUSE_NANOS {
            self.end_streak();
        }
        self.last_nanos = now;
    }

    #[inline]
    pub(super) fn count(&mut self, bytes: u64) {
        self.streak_bytes += bytes;
    }

    #[cold]
    pub(super) fn end_streak(&mut self) {
        self.streak_bytes = 0;
        self.open = None;
    }

    /// Returns the window for `chunk`, or `None` if the caller must write it.
    pub(super) fn for_chunk(
        &mut self,
        chunk: &Chunk,
        segment_bytes: impl FnOnce() -> u64,
    ) -> Option<&mut Window> {
        let positions = chunk.position..chunk.end_position();
        // Other processes rely on a base sector that is there before the first frame.
        if positions.start < FIRST_FRAME || positions.end - positions.start > LARGEST_COPY {
            return None;
        }
        self.open.take_if(|open| !Arc::ptr_eq(&open.store, &chunk.store) || !open.map.covers(&positions));
        if self.open.is_none()
            && self.streak_bytes >= self.busy_bytes
            && self.refused != Some(chunk.store.id())
        {
            self.open = self.map(chunk, segment_bytes());
        }
        self.open.as_mut().filter(|open| open.has_place(&positions))
    }

    #[cold]
    fn map(&mut self, chunk: &Chunk, segment_bytes: u64) -> Option<Window> {
        // Only the first batch of a store can reach beyond `segment_bytes`.
        let end = (chunk.position + WINDOW_BYTES).min(segment_bytes).max(chunk.end_position());
        let Some((map, hold)) = chunk.store.map_for_writing(chunk.position..end) else {
            self.refused = Some(chunk.store.id());
            return None;
        };
        if !mutant::on(Mutant::CopyUnheld) {
            self.holds.push(hold);
        }
        Some(Window { segment: chunk.segment.clone(), store: chunk.store.clone(), map })
    }

    /// Call this when a commit of `bytes` begins.
    pub(super) fn close(&mut self, bytes: u64) -> Closed {
        if bytes < BUSY_BYTES {
            self.streak_bytes = 0;
        } else if let Some(worthwhile) = self.worthwhile_bytes.filter(|worthwhile| bytes < *worthwhile) {
            self.streak_bytes = 0;
            self.busy_bytes = worthwhile;
        } else {
            self.busy_bytes = self.busy_bytes.min(BUSY_BYTES);
        }
        let window = if mutant::on(Mutant::WindowOutlivesCommit) { None } else { self.open.take() };
        Closed { window, holds: std::mem::take(&mut self.holds) }
    }
}
