//! Deletes records that exceed the limits of the log's [`Retention`](crate::Retention).
//!
//! Invariants: the log deletes all expired records in one atomic truncation, so a crash cannot
//! cause a partial deletion. Consumers and the newest snapshot can hold expired records. But if the
//! held records exceed the limits in `Retention::held`, the log deletes them too. If one limit
//! cannot be checked, the other limits still apply. The log deletes only whole batches, unless damage
//! hides where one begins.

use std::ops::Range;

use crate::engine::upkeep::{Guard, Upkeep};
use crate::engine::write::ages::ClockReading;
use crate::error::{Error, Result};
use crate::options::retention::Limits;
use crate::support::mutant::{self, Mutant};
use crate::support::sync::atomic::Ordering;

/// Whether retention runs because an append has found the disk full.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(crate) enum Space {
    Available,
    Exhausted,
}

/// An offset at which the log may cut, because a search has found no earlier record of its batch.
#[derive(Debug, Clone, Copy)]
struct Boundary {
    offset: u64,
    /// The sequence number of the last truncation before the search.
    truncations: u64,
}

/// What retention has done while it held the manifest's lock.
enum Pass {
    Removed(Range<u64>),
    /// Nothing, because a cut at this offset may split a batch.
    NeedsBoundary(u64),
}

/// What one pass goes by.
struct Review<'a> {
    clock: ClockReading,
    boundary: Option<u64>,
    errors: &'a mut Vec<Error>,
}

impl Upkeep {
    /// See [`Log::retain`](crate::Log::retain).
    /// `store_values` must start the write of the queued named values.
    pub(crate) fn retain(&self, space: Space, store_values: impl FnOnce()) -> Result<Range<u64>> {
        let mut errors = Vec::new();
        let mut boundary = None;
        let (removed, has_ages) = loop {
            // Other truncations wait for this lock, so the offsets stay valid.
            let mut manifest = self.changing()?;
            let truncations = self.shared.truncations.epoch();
            let valid = boundary.filter(|found: &Boundary| found.truncations == truncations);
            errors.clear();
            let end =
                match self.retain_now(&mut manifest, space, valid.map(|found| found.offset), &mut errors) {
                    Ok(Pass::NeedsBoundary(end)) => end,
                    Ok(Pass::Removed(removed)) => break (Ok(removed), self.writer.queue_ages()),
                    Err(error) => break (Err(error), self.writer.queue_ages()),
                };
            // A batch can have millions of records, and appends need the lock for their next segment.
            drop(manifest);
            let start = self.shared.view_to_keep().batch_start(end, self.shared.options.verify_reads)?;
            boundary = Some(Boundary { offset: start.unwrap_or(end), truncations });
        };
        if has_ages {
            store_values();
        }
        if removed.as_ref().is_ok_and(|removed| !removed.is_empty()) {
            // Wake the followers, because some may be waiting for a record that was just deleted.
            self.shared.wake_followers();
            self.shared.metrics.expired(removed.as_ref().map_or(0, |removed| removed.end - removed.start));
        }
        self.report_consumers();
        // Damage does not go away, so it must not make every call fail.
        let passing = errors.iter().position(|error| !matches!(error, Error::Damaged(_)));
        if let Some(place) = passing.filter(|_| removed.as_ref().is_ok_and(Range::is_empty)) {
            return Err(errors.swap_remove(place));
        }
        errors
            .iter()
            .take(1)
            .for_each(|error| self.shared.upkeep_failed("finding the age of records", error));
        removed
    }

    fn retain_now(
        &self,
        manifest: &mut Guard<'_>,
        space: Space,
        boundary: Option<u64>,
        errors: &mut Vec<Error>,
    ) -> Result<Pass> {
        let front = self.shared.view().front;
        let retention = &self.shared.options.retention;
        if !retention.usual.any() {
            self.note_outside(self.outside().all()?);
            return Ok(Pass::Removed(front..front));
        }
        let clock = self.writer.review_clock();
        if space == Space::Available {
            self.seal_by_age(manifest, &clock)?;
        }
        self.may_expire.store(false, Ordering::Release);
        let mut expired = self.first_to_keep(&retention.usual, space, &clock, errors);
        if retention.keeps_after_snapshot && !mutant::on(Mutant::RetainPastSnapshot) {
            // The older snapshot is a fallback only with the records after it.
            let mut usable =
                self.snapshots().into_iter().map(|it| it.offset).filter(|offset| *offset >= front);
            let kept =
                if mutant::on(Mutant::RetainPastOlderSnapshot) { usable.next_back() } else { usable.next() };
            expired = expired.min(kept.unwrap_or(front));
        }
        self.expired_end.store(expired, Ordering::Relaxed);
        // Ask this first, because a deletion must announce itself to other processes.
        if expired > front && boundary.is_none() && self.may_split_batch(expired) {
            return Ok(Pass::NeedsBoundary(expired));
        }
        let mut review = Review { clock, boundary, errors };
        let mut expire = |outside| {
            self.note_outside(outside);
            self.expire(manifest, front..expired, &mut review)
        };
        if expired > front { self.outside().while_deleting(expire) } else { expire(self.outside().all()?) }
    }

    /// Deletes the `expired` records, as far as nothing holds them.
    fn expire(&self, manifest: &mut Guard<'_>, expired: Range<u64>, review: &mut Review<'_>) -> Result<Pass> {
        let front = expired.start;
        let unheld = self.held_back(expired.end, review);
        let end = unheld.min(review.boundary.unwrap_or(u64::MAX)).max(front);
        if review.boundary != Some(end) && self.may_split_batch(end) {
            return Ok(Pass::NeedsBoundary(end));
        }
        self.warn_of_holds(end, expired.end);
        // The log must seal the active segment before deleting it.
        let retired = end == self.shared.durable_end() && self.writer.tail().retire(end);
        let first_end = self.shared.view().segments.first().and_then(|it| it.sealed).map(|it| it.next_offset);
        if end > front || retired || first_end.is_some_and(|first_end| first_end <= end) {
            self.drop_front(manifest, end, Vec::new())?;
            self.reclaim_after_truncation(manifest)?;
        }
        if retired {
            self.release_spare_space(manifest);
        }
        Ok(Pass::Removed(front..end))
    }

    fn may_split_batch(&self, end: u64) -> bool {
        let is_boundary = end >= self.shared.durable_end() || self.shared.view().surely_begins_batch(end);
        !is_boundary && !mutant::on(Mutant::RetainSplitsBatch)
    }

    /// Returns the offset of the oldest record that is still within `limits`.
    fn first_to_keep(
        &self,
        limits: &Limits,
        space: Space,
        clock: &ClockReading,
        errors: &mut Vec<Error>,
    ) -> u64 {
        let end = self.shared.durable_end();
        // A repair can give up a billion offsets that never had a record. They must not displace any.
        let by_records = limits.records.map_or(0, |most| self.shared.view().lost.count_back(end, most));
        let by_age = limits.age.map_or(0, |age| self.older_than(age, clock, errors));
        let by_bytes = limits.bytes.map_or(0, |most| self.first_within(most, space));
        by_records.max(by_age).max(by_bytes).min(end)
    }

    /// Returns the first offset to keep. `most` is the log's size limit in bytes. Whole segments go,
    /// unless that would leave less than half of the limit.
    fn first_within(&self, most: u64, space: Space) -> u64 {
        let (end, view) = (self.shared.durable_end(), self.shared.view_to_keep());
        let mut bytes = view.segments.iter().map(|it| it.bytes_with_index()).fold(0, u64::saturating_add);
        let mut first = view.front;
        for segment in &view.segments {
            if bytes <= most {
                break;
            }
            bytes = bytes.saturating_sub(segment.bytes_with_index());
            let leaves_enough = bytes >= most / 2 || mutant::on(Mutant::NewestExpired);
            match segment.sealed.filter(|sealed| sealed.next_offset < self.shared.ends.next()) {
                // A full disk has no room for a copy, so only a whole segment frees space.
                Some(sealed) if leaves_enough || space == Space::Exhausted => first = sealed.next_offset,
                _ if leaves_enough => break,
                _ => return view.newest_within(most, end).max(first),
            }
        }
        first
    }

    /// Returns the first offset to keep. The result is normally `expired`. If a consumer or the newest
    /// snapshot holds records below `expired`, the result is an earlier offset. `Retention::held` limits
    /// how many records they can keep.
    fn held_back(&self, expired: u64, review: &mut Review<'_>) -> u64 {
        let consumer = self.holds().into_iter().min().filter(|_| !mutant::on(Mutant::RetainPastHold));
        let holds = consumer.iter().map(|(position, _)| *position).chain(self.snapshot_hold());
        let Some(lowest) = holds.min().filter(|lowest| *lowest < expired) else { return expired };
        let limits = &self.shared.options.retention.held;
        if !limits.any() || mutant::on(Mutant::HoldForEver) {
            return lowest;
        }
        self.first_to_keep(limits, Space::Available, &review.clock, review.errors).clamp(lowest, expired)
    }

    /// Warns if a cut at `end` removes held records, or if a snapshot keeps records below `expired`.
    fn warn_of_holds(&self, end: u64, expired: u64) {
        let directory = self.shared.place.directory.display();
        if let Some((position, consumer)) =
            self.holds().into_iter().min().filter(|(position, _)| *position < end)
        {
            tracing::warn!(%directory, consumer, position, removed_below = end,
                "the log deletes records that a consumer still needs, because they exceed the limits for held records");
        }
        match self.snapshot_hold() {
            Some(snapshot) if snapshot < end => tracing::warn!(%directory, snapshot, removed_below = end,
                "the log deletes records that its newest snapshot needs, because they exceed the limits for held \
                 records. No state can be loaded until the program saves another snapshot"),
            Some(snapshot) if snapshot < expired && self.shared.may_warn_of("the snapshot's hold") => {
                tracing::warn!(%directory, snapshot, expired_below = expired,
                    "the log exceeds its retention limits, because the newest snapshot needs the records after it. \
                     Save snapshots more often");
            }
            _ => {}
        }
    }

    /// How many records the last retention has found expired after the newest snapshot.
    pub(crate) fn expired_after_snapshot(&self) -> u64 {
        let expired = self.expired_end.load(Ordering::Relaxed).min(self.shared.durable_end());
        self.snapshot_hold().map_or(0, |offset| expired.saturating_sub(offset))
    }
}
