//! Finds the records that are older than an age limit, and keeps each store within a short time.
//!
//! Invariants: a record counts as old only with evidence. The evidence is its timestamp, the
//! timestamp of a later record, or a clock mark. A timestamp that is known to be too early is no
//! evidence. A segment that cannot be read does not hide the evidence in other segments.

use std::time::Duration;

use crate::engine::shared::view::View;
use crate::engine::upkeep::{Guard, Upkeep};
use crate::engine::write::ages::ClockReading;
use crate::error::{Error, Result};
use crate::options::retention::nanos_of;
use crate::segment::Segment;
use crate::support::mutant::{self, Mutant};

/// The first records of a log, up to one with an old timestamp.
struct Stamped {
    end: u64,
    /// The timestamp of the last one.
    nanos: u64,
}

impl Upkeep {
    /// Returns the offset below which all records are older than `age`. Adds the errors of
    /// unreadable segments to `errors`.
    pub(super) fn older_than(&self, age: Duration, clock: &ClockReading, errors: &mut Vec<Error>) -> u64 {
        let front = self.shared.view().front;
        clock.older_than(clock.nanos.saturating_sub(nanos_of(age)), |limit| {
            self.stamped_before(limit, errors).map_or(0, |Stamped { end, nanos }| {
                self.writer.without_early(front..end, nanos, limit, clock.nanos)
            })
        })
    }

    /// Seals the active segment if its first record is a period old. The log deletes only whole files,
    /// so new records would keep the bytes of expired ones on the disk. Returns an error only if the log
    /// is poisoned, because expired records must go on a full disk too.
    pub(super) fn seal_by_age(&self, manifest: &mut Guard<'_>, clock: &ClockReading) -> Result<()> {
        let Some(period) = self.shared.options.retention.age_period() else { return Ok(()) };
        let Some(base) = self.writer.tail().active().map(|active| active.segment.base) else { return Ok(()) };
        // The search for expired records reports what cannot be read.
        if self.older_than(period, clock, &mut Vec::new()) <= base || mutant::on(Mutant::OldSegmentUnsealed) {
            return Ok(());
        }
        match self.seal_active(manifest) {
            Ok(()) => self.release_spare_space(manifest),
            Err(error) => self.shared.upkeep_failed("sealing an old segment", &error),
        }
        self.shared.check_poison()
    }

    /// Whether the records from `start` to `end` were written closely enough to be merged into one store.
    pub(super) fn may_share_store(&self, view: &View, start: u64, end: u64) -> bool {
        let Some(period) = self.shared.options.retention.age_period() else { return true };
        let time_of = |offset| view.written_at(offset, true).ok().flatten();
        let times = time_of(start.max(view.front)).zip(time_of(end.saturating_sub(1)));
        times.is_none_or(|(first, last)| last.saturating_sub(first) <= nanos_of(period))
    }

    /// Whether any bytes are left that can expire. If not, the next append starts the timer.
    pub(crate) fn needs_age_timer(&self) -> bool {
        let mut tail = self.writer.tail();
        // Only an append without leeway looks at the timer.
        tail.forget_leeway();
        let has_records = self.shared.view().segments.first().is_some_and(|it| it.base < tail.next_offset());
        drop(tail);
        has_records || self.has_leftovers()
    }

    fn stamped_before(&self, limit: u64, errors: &mut Vec<Error>) -> Option<Stamped> {
        let mut older = None;
        for (segment, count) in self.shared.view_to_keep().segments_below(self.shared.durable_end()) {
            let (found, nanos) = self.count_before(segment, count, limit).unwrap_or_else(|error| {
                errors.push(error);
                (0, limit)
            });
            if found > 0 {
                older = Some(Stamped { end: segment.base.saturating_add(u64::from(found)), nanos });
            }
            // If all times in this segment are unknown, a later segment may still be old enough.
            if found < count && (found > 0 || segment.last_written().is_some()) {
                break;
            }
        }
        older
    }

    /// Returns how many of the `count` records have a timestamp before `limit`, and the last of these
    /// timestamps.
    fn count_before(&self, segment: &Segment, count: u32, limit: u64) -> Result<(u32, u64)> {
        if let Some((last, _)) = segment.last_written().filter(|(_, until)| *until <= limit) {
            return Ok((count, last));
        }
        let verify = self.shared.options.verify_reads;
        let found = segment.first_written_at(limit, count, verify)?;
        let last = found.checked_sub(1).map(|last| segment.written_at(last, verify)).transpose()?;
        Ok(last.flatten().map_or((0, limit), |nanos| (found, nanos)))
    }
}
