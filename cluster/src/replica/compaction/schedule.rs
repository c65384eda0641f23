//! Decides whether a pass is due, and up to which offset it goes. Ages count by the leader's clock.
//!
//! Invariant: a pass reaches into the active segment only on a disk that runs short. It never reaches an
//! open transaction.

use std::io;
use std::ops::Range;
use std::time::Duration;

use crate::config::Config;
use crate::files::clock::Moment;
use crate::files::space::Space;
use crate::format::parts::kept::{Kept, THIS_PASS, bytes_of, from_offset, share};
use crate::replica::compaction::tally::Tally;
use crate::replica::storage::arrivals::Arrivals;
use crate::replica::storage::machine::Progress;
use crate::replica::storage::store::Store;
use crate::support::compaction::{ActiveSegment, Compaction, WHOLE};
use crate::support::rules::{Rule, broken};

/// A pass leaves the records of this many milliseconds alone, so that a reader at the end of the log
/// sees every one. It spares no more than a segment of them.
const HEAD_MILLIS: u64 = if cfg!(test) { 200 } else { 5000 };
/// An early pass over fewer new bytes would free no file.
const LEAST_GAIN: u64 = if cfg!(test) { 16 << 10 } else { 1 << 20 };
pub(super) const IN_ACTIVE_SEGMENT: &str = "the new records wait for segment.ms or segment.bytes";

#[derive(Debug)]
pub(super) enum Due {
    /// A pass up to this offset.
    Pass(u64),
    /// The [`Tally`] must count these entries first.
    Count {
        indexes: Range<u64>,
        limit: u64,
    },
    Nothing(&'static str),
}

/// A log at one moment.
pub(super) struct Schedule<'a> {
    pub(super) store: &'a Store,
    pub(super) config: &'a Config,
    pub(super) space: &'a Space,
    pub(super) tally: &'a Tally,
    pub(super) arrivals: Arrivals,
    pub(super) moment: Moment,
    pub(super) kept: &'a Kept,
    pub(super) policy: Compaction,
    pub(super) now: Progress,
}

impl Schedule<'_> {
    /// Blocks.
    pub(super) fn due(&self) -> io::Result<Due> {
        let (front, end) = (self.now.front(), self.now.next_offset);
        let is_urgent = self.has_expired_tombstone() || !self.kept.pending.is_empty();
        if !is_urgent && front >= end {
            return Ok(Due::Nothing("there are no new records"));
        }
        let is_late = self.offset(self.older_than(self.policy.max_lag_millis)?)? > front;
        let is_due = |goal| is_urgent || (is_late && goal > front) || self.is_dirty(goal);
        if !is_due(end) {
            return Ok(Due::Nothing("the new records are below the dirty ratio"));
        }
        if !is_due(self.now.stable) {
            return Ok(Due::Nothing("a transaction is open"));
        }
        let goal = self.offset(self.first_young()?)?.min(self.now.stable);
        if !is_due(goal) {
            return Ok(Due::Nothing("the new records are too young"));
        }
        let has_room = |_: &ActiveSegment| !runs_short(self.space.room(), self.survivors(), self.dirty(end));
        let Some(active) = self.policy.active.filter(has_room) else { return Ok(Due::Pass(goal)) };
        let wait = active.millis.min(self.policy.max_lag_millis);
        let aged = self.older_than(wait)?;
        let goal = goal.min(self.offset(aged)?.max(self.tally.followed_by(active.bytes)));
        let goal = if self.is_too_soon(goal, wait, active.bytes) { front } else { goal };
        if is_due(goal) { Ok(Due::Pass(goal)) } else { self.count_from(aged, active.bytes) }
    }

    /// Records leave the active segment all the time, and those that stay keep the survivors of each pass
    /// on the disk. So passes that gain little must be rare.
    fn is_too_soon(&self, goal: u64, wait: u64, limit: u64) -> bool {
        goal < self.now.next_offset
            && !self.kept.has_more
            && self.dirty(goal) < self.survivors().min(limit / 2)
            && self.moment.millis.abs_diff(self.kept.millis) < wait / 2
    }

    /// Asks for a count only if the files are large enough for it to matter.
    fn count_from(&self, index: u64, limit: u64) -> io::Result<Due> {
        let (segments, end) = (self.store.segments(), self.now.end);
        let may_reach = |start| {
            segments.iter().filter(|file| file.end > start).map(|file| file.length).sum::<u64>() > limit
        };
        if !self.tally.has_counted(end, limit) && may_reach(index) {
            let start = index.max(self.store.find(self.now.front(), end)?);
            if start < end && may_reach(start) {
                return Ok(Due::Count { indexes: start..end, limit });
            }
        }
        Ok(Due::Nothing(IN_ACTIVE_SEGMENT))
    }

    fn has_expired_tombstone(&self) -> bool {
        let first =
            from_offset(&self.kept.pieces, self.now.first_offset).iter().find_map(|piece| piece.tombstone);
        first.filter(|(offset, _)| offset + 1 < self.now.next_offset).is_some_and(|(_, first_kept)| {
            let first_kept = if first_kept == THIS_PASS { self.kept.millis } else { first_kept };
            self.moment.before(self.policy.tombstone_millis).is_some_and(|time| first_kept.max(1) <= time)
        })
    }

    fn survivors(&self) -> u64 {
        bytes_of(from_offset(&self.kept.pieces, self.now.first_offset))
    }

    /// The size of the new records below `goal`.
    fn dirty(&self, goal: u64) -> u64 {
        dirty_bytes(self.store, self.kept, goal.saturating_sub(self.now.front()))
    }

    fn is_dirty(&self, goal: u64) -> bool {
        let dirty = self.dirty(goal);
        let least = share(dirty.saturating_add(self.survivors()), self.policy.ratio.into(), WHOLE.into());
        goal > self.now.front() && (self.kept.has_more || dirty > least)
    }

    /// The index of the first entry that [`HEAD_MILLIS`] or the least lag spares.
    fn first_young(&self) -> io::Result<u64> {
        let segments = self.store.segments();
        let mut behind = segments.iter().map(|segment| segment.length).sum::<u64>();
        let sealed = segments.iter().take_while(|segment| {
            behind -= segment.length;
            behind >= self.config.segment_bytes
        });
        let head = self.older_than(HEAD_MILLIS.min(self.policy.max_lag_millis))?;
        let lag = if broken(Rule::YoungRecordsStay) { 0 } else { self.policy.min_lag_millis };
        Ok(head.max(sealed.last().map_or(0, |segment| segment.end)).min(self.older_than(lag)?))
    }

    /// The index below which all entries have this age.
    fn older_than(&self, age: u64) -> io::Result<u64> {
        if age == 0 {
            return Ok(self.now.end);
        }
        let by_timestamp = match self.moment.before(age) {
            Some(time) => self.store.written_since(Duration::from_millis(time))?,
            None => 0,
        };
        let by_arrival = self.arrivals.older_than(Duration::from_millis(age)).index;
        Ok(by_timestamp.max(by_arrival))
    }

    /// A damaged entry here only delays the pass.
    fn offset(&self, index: u64) -> io::Result<u64> {
        Ok(self.store.offset_at(index, self.now)?.max(self.now.front()))
    }
}

/// Whether a later pass might find no `room` for its copy. The margin is for other logs that grow too.
fn runs_short(room: u64, survivors: u64, dirty: u64) -> bool {
    let margin = dirty.saturating_mul(64).min(1 << 30);
    dirty >= LEAST_GAIN && room.saturating_sub(margin) / 2 < survivors.saturating_add(dirty)
}

/// Estimates the size of this many records that no pass has seen.
pub(crate) fn dirty_bytes(store: &Store, kept: &Kept, records: u64) -> u64 {
    if kept.dirty.1 > 0 || records == 0 {
        return share(kept.dirty.0, records, kept.dirty.1);
    }
    let (all, offsets) =
        (store.segments().iter().map(|segment| segment.length).sum::<u64>(), store.offsets());
    share(all.saturating_sub(bytes_of(&kept.pieces)), records, offsets.end - offsets.start).max(records)
}
