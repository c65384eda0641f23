//! Finds the records that are older than an age limit.
//!
//! Invariants: a record counts as old only with evidence. The evidence is its timestamp, the
//! timestamp of a later record, or a clock mark. A timestamp that is known to be too early is no
//! evidence. A segment that cannot be read does not hide the evidence in other segments.

use std::time::Duration;

use crate::engine::upkeep::Upkeep;
use crate::engine::write::ages::ClockReading;
use crate::engine::write::clock::nanos_of;
use crate::error::{Error, Result};
use crate::segment::Segment;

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
        let limit = clock.nanos.saturating_sub(nanos_of(age));
        let front = self.shared.view().front;
        let by_timestamps = self.stamped_before(limit, errors).map_or(0, |Stamped { end, nanos }| {
            self.writer.without_early(front..end, nanos, limit, clock.nanos)
        });
        by_timestamps.max(clock.marked_older_than(limit))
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
