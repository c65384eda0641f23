//! Appends a single record straight into the open window: no buffer, no allocation, no system call.
//!
//! This is only a shortcut. In any doubt, the record takes the usual path, which also reports errors.
//! Invariant: the caller holds `write_stage` from the claim to the end of the copy, so no commit comes
//! between. It does not hold `tail` during the copy, because a page fault can wait for the disk.

use std::sync::atomic::Ordering;

use crate::engine::tail::{Claim, Hashed, Tail};
use crate::engine::write::Writer;
use crate::engine::write::unsynced::WriteStage;
use crate::engine::write::window::{LARGEST_COPY, Window, Windows};
use crate::error::{Error, Result};
use crate::format::frame;
use crate::options::Durability;
use crate::support::metrics;
use crate::support::mutant::{self, Mutant};
use crate::support::sync::lock;

impl Writer {
    /// Returns the offset of the record, or `None` if it must take the usual path. `bytes` is the size
    /// of its frame, without a timestamp.
    #[inline(always)]
    pub(crate) fn try_copy(
        &self,
        record: Hashed<'_>,
        bytes: u64,
        expected: Option<u64>,
    ) -> Result<Option<u64>> {
        if bytes > LARGEST_COPY {
            return Ok(None);
        }
        let mut stage = lock(&self.write_stage);
        let Some((window, now)) = self.busy_window(&mut stage) else { return Ok(None) };
        let Some((claim, accepted)) = self.claim(window, record.0, bytes, expected) else { return Ok(None) };
        // After a panic from here on, the next thread that takes this lock poisons the log.
        stage.writing = true;
        let copied = self.copy_frame(&mut stage, &claim, record, now);
        stage.writing = false;
        if let Err(error) = copied {
            let mut wakes = self.shared.wakes();
            let error = self.poison(&mut stage, error, &mut wakes);
            drop(stage);
            return self.shared.check_poison().and(Err(error));
        }
        self.shared.ends.set_written(claim.offset + 1);
        if metrics::ON {
            self.shared.metrics.written(accepted, claim.offset + 1, self.shared.durable_end());
        }
        let unsynced = stage.unsynced();
        drop(stage);
        if let Durability::Interval(interval) = self.shared.options.durability {
            self.shared.tasks.commit.demand_within(interval);
        }
        self.sync_soon_if_due(unsynced);
        if !mutant::on(Mutant::CopyUnbounded) {
            self.keep_bound(unsynced).or_else(|error| self.shared.check_poison().and(Err(error)))?;
        }
        Ok(Some(claim.offset))
    }

    /// Returns the open window and the clock's time, unless the writer has paused.
    #[inline(always)]
    fn busy_window<'a>(&self, stage: &'a mut WriteStage) -> Option<(&'a Window, u64)> {
        let windows = stage.windows.as_mut().filter(|windows| windows.open.is_some() && !stage.writing)?;
        let now = self.shared.options.disk.now_nanos();
        windows.note_time(now);
        Some((windows.open.as_ref()?, now))
    }

    /// Removes the map, unless a write is under way.
    pub(crate) fn free_window(&self) {
        if let Ok(mut stage) = self.write_stage.try_lock() {
            stage.windows.iter_mut().for_each(Windows::end_streak);
        }
    }

    /// Also returns what the log has accepted so far.
    #[inline(always)]
    fn claim(
        &self,
        window: &Window,
        record: &[u8],
        bytes: u64,
        expected: Option<u64>,
    ) -> Option<(Claim, (u64, u64))> {
        let length = u32::try_from(record.len()).ok()?;
        let mut tail = lock(&self.tail);
        let is_welcome = self.shared.check_poison().is_ok()
            && tail.check_end_may_move().is_ok()
            && !tail.is_paused()
            && expected.is_none_or(|expected| expected == tail.next_offset());
        if !is_welcome || !(tail.has_clearance(bytes) || self.renew_clearance(&mut tail, bytes)) {
            return None;
        }
        let durable_end = if mutant::on(Mutant::CopyClaimsDurable) {
            tail.next_offset()
        } else {
            self.shared.ends.durable_relaxed()
        };
        let claim = tail.claim(length, durable_end, &window.store, |place| window.has_place(place))?;
        self.shared.ends.set_next(claim.offset + 1);
        Some((claim, tail.accepted()))
    }

    #[inline(never)]
    fn renew_clearance(&self, tail: &mut Tail, bytes: u64) -> bool {
        if !matches!(self.make_room(tail, bytes, 1), Ok(None)) {
            return false;
        }
        tail.renew_clearance(bytes);
        tail.has_clearance(bytes)
    }

    #[inline(always)]
    fn copy_frame(
        &self,
        stage: &mut WriteStage,
        claim: &Claim,
        (record, checksum): Hashed<'_>,
        now: u64,
    ) -> Result<()> {
        let time = self.time_of_write(stage, now);
        let closed =
            || Error::internal(&self.shared.place.directory, "the window of a claimed record is closed");
        let Window { segment, store, map } = stage.window_mut().ok_or_else(closed)?;
        let head = frame::encode_header(&claim.header, checksum.with_time(time), store.seed());
        let time_and_zeros = u128::from(time).to_le_bytes();
        let rest = frame::TIME_BYTES as usize + frame::padding_bytes(record.len());
        store.copy(
            map,
            [&head, record, time_and_zeros.get(..rest).unwrap_or_default()],
            claim.positions.start,
        )?;
        segment.touch(time);
        store.publish_alone(claim.positions.end);
        stage.note_copy(claim);
        // Only the holder of `write_stage` changes it, and an atomic addition costs more.
        let written_bytes = &self.counters.written_bytes;
        written_bytes
            .store(written_bytes.load(Ordering::Relaxed) + claim.header.frame_bytes(), Ordering::Relaxed);
        Ok(())
    }
}
