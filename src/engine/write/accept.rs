//! Gives the records of a batch their offsets, without I/O.
//!
//! Invariant: before a record gets an offset, there is room for it in the buffers and in the
//! segment.

use std::ops::Range;
use std::sync::Arc;

use crate::engine::tail::{Hashed, Room, Space, Tail};
use crate::engine::wait::group::Group;
use crate::engine::write::Writer;
use crate::error::{Error, Result};
use crate::options::Durability;
use crate::support::sync::lock;

/// The result of an attempt to accept a batch.
pub(crate) enum Accepted<G> {
    Yes {
        offsets: Range<u64>,
        group: G,
        /// Whether enough bytes are buffered to start a write to the file.
        has_piece: bool,
    },
    NotBefore(Obstacle),
}

/// The reason why the log cannot accept a batch yet. In every case, the batch must wait for disk
/// I/O.
pub(crate) enum Obstacle {
    /// The log is being truncated or closed.
    Paused,
    /// The log must flush its buffers to make room for the batch. The field is the batch size in
    /// bytes.
    Unwritten(u64),
    NoSpaceReserved(Space),
    /// The log needs spare segments. The `usize` says how many.
    NoSpares(usize),
    /// A recovery's copy of the uncommitted records would exceed `max_bytes`.
    Uncommitted,
    /// Another segment would exceed `max_bytes`, because retention is behind.
    Unretained,
}

impl Writer {
    /// Tries to accept a batch without I/O. Returns an `Obstacle` if the batch must wait.
    #[inline(always)]
    pub(crate) fn try_accept<G>(
        &self,
        batch: &[Hashed<'_>],
        bytes: u64,
        expected: Option<u64>,
        take: &impl Fn(&Arc<Group>) -> G,
    ) -> Result<Accepted<G>> {
        let mut tail = lock(&self.tail);
        self.shared.check_poison()?;
        tail.check_end_may_move()?;
        if tail.is_paused() {
            return Ok(Accepted::NotBefore(Obstacle::Paused));
        }
        check_expected(expected, tail.next_offset())?;
        let durable_end = self.shared.ends.durable_relaxed();
        let offsets = if tail.has_leeway(bytes, batch.len()) {
            tail.push(batch, durable_end)?
        } else if let Some(obstacle) = self.make_room(&mut tail, bytes, batch.len())? {
            return Ok(Accepted::NotBefore(obstacle));
        } else {
            tail.encode(batch, bytes, durable_end)?
        };
        let group = take(tail.group());
        let has_piece = tail.has_piece() && self.shared.options.durability != Durability::Always;
        self.shared.ends.set_next(offsets.end);
        drop(tail);
        if let Durability::Interval(interval) = self.shared.options.durability {
            self.shared.tasks.commit.demand_within(interval);
        }
        Ok(Accepted::Yes { offsets, group, has_piece })
    }

    #[inline(never)]
    pub(super) fn make_room(&self, tail: &mut Tail, bytes: u64, records: usize) -> Result<Option<Obstacle>> {
        self.shared.start_age_timer();
        let room = tail.make_room(bytes, records, |segment| {
            self.shared.change_view(|view| {
                let mut view = view.clone();
                view.segments.push(segment.clone());
                view
            });
            self.shared.tasks.keep.demand();
        })?;
        Ok(match room {
            Room::Ready => None,
            Room::ReserveAhead => {
                self.shared.tasks.keep.demand();
                None
            }
            Room::NeedsRelief(bytes) => Some(Obstacle::Unwritten(bytes)),
            Room::NeedsSpace(space) => Some(Obstacle::NoSpaceReserved(space)),
            Room::NeedsSpares(needed) => Some(Obstacle::NoSpares(needed)),
            Room::NeedsCommit => Some(Obstacle::Uncommitted),
            Room::NeedsRetention => Some(Obstacle::Unretained),
        })
    }

    /// Checks an empty batch, and returns its empty range of offsets.
    pub(crate) fn accept_nothing(&self, expected: Option<u64>) -> Result<Range<u64>> {
        let tail = lock(&self.tail);
        tail.check_gate()?;
        check_expected(expected, tail.next_offset())?;
        Ok(tail.next_offset()..tail.next_offset())
    }
}

#[inline]
fn check_expected(expected: Option<u64>, next: u64) -> Result<()> {
    match expected {
        Some(expected) if expected != next => Err(Error::UnexpectedOffset { expected, next }),
        _ => Ok(()),
    }
}
