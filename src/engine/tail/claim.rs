//! Gives a record its offset and its place in the store, but no place in a buffer.
//!
//! The *clearance* is the leeway of such records: see the module `encode`. Invariant: a record is
//! claimed only while no earlier one waits in a buffer, and the caller writes it before any commit.

use std::ops::Range;
use std::sync::Arc;

use super::{Room, Tail, most_time_bytes};
use crate::format::frame::{self, Header, Kind, Lag};
use crate::segment::store::Store;

/// A record that has its offset. Its frame has a timestamp.
pub(crate) struct Claim {
    pub(crate) offset: u64,
    pub(crate) header: Header,
    pub(crate) positions: Range<u64>,
}

impl Tail {
    /// Whether a record is known to fit. `bytes` is the size of its frame, without a timestamp.
    #[inline]
    pub(crate) fn has_clearance(&mut self, bytes: u64) -> bool {
        let fits = self.chunks.is_empty() && bytes + most_time_bytes(1) <= self.clearance;
        debug_assert!(
            !fits || matches!(self.make_room(bytes, 1, |_| ()), Ok(Room::Ready | Room::ReserveAhead))
        );
        fits
    }

    /// Call this when `make_room` has passed the record.
    pub(crate) fn renew_clearance(&mut self, bytes: u64) {
        let bytes = bytes + most_time_bytes(1);
        let is_indexed = self.active.as_ref().is_some_and(|active| {
            let positions = active.position..active.position + bytes;
            active.segment.memory_index().is_some_and(|index| index.has_room(positions, 1))
        });
        self.clearance = if is_indexed { self.leeway(bytes, 1).max(bytes) } else { 0 };
    }

    /// Claims a record of `length` bytes, for which there is clearance. Returns `None` if it does not
    /// go to `store`, or if `fits` refuses its place.
    #[inline(always)]
    pub(crate) fn claim(
        &mut self,
        length: u32,
        durable_end: u64,
        store: &Arc<Store>,
        fits: impl FnOnce(&Range<u64>) -> bool,
    ) -> Option<Claim> {
        let active = self.active.as_mut().filter(|active| Arc::ptr_eq(&active.store, store))?;
        let offset = self.next_offset;
        let header = Header {
            kind: Kind::Record,
            timed: true,
            length: length + frame::TIME_BYTES,
            ordinal: u32::try_from(offset - active.segment.base).ok()?,
            lag: Lag::between(offset, durable_end),
        };
        let positions = Some(header.positions(active.position)).filter(fits)?;
        active.segment.memory_index()?.push(positions.start)?;
        active.position = positions.end;
        self.clearance -= header.frame_bytes();
        self.exposed_bytes += header.frame_bytes();
        self.accepted_bytes += u64::from(length);
        self.accepted_records += 1;
        self.next_offset += 1;
        self.appended = true;
        Some(Claim { offset, header, positions })
    }
}
