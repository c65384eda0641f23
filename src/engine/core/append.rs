//! Appends batches.
//!
//! [`Core::append`] gives each record its offset, and encodes the records. With
//! `Durability::Always`, it also waits for the commit, and with `write_through` for the write. If
//! the log has no room for a batch, the caller does the work that makes room.

use std::ops::Range;
use std::sync::Arc;

use crate::disk::Background;
use crate::engine::core::Core;
use crate::engine::tail::{self, Hashed};
use crate::engine::upkeep::Space;
use crate::engine::wait::group::Group;
use crate::engine::write::accept::{Accepted, Obstacle};
use crate::error::Result;
use crate::format::frame::PayloadChecksum;
use crate::options::Durability;
use crate::support::mutant::{self, Mutant};
use crate::support::sync::lock;

impl Core {
    /// [`Core::append`], compiled for exactly one record.
    pub(crate) fn append_one(&self, record: &[u8]) -> Result<u64> {
        if self.writes_through() {
            return self.append_one_through(record);
        }
        let bytes = tail::batch_bytes(std::iter::once(record), self.shared.options.max_record_bytes)?;
        Ok(self.append_inlined(&[(record, PayloadChecksum::of(record))], bytes, None)?.start)
    }

    pub(crate) fn append(
        &self,
        batch: &[Hashed<'_>],
        bytes: u64,
        expected: Option<u64>,
    ) -> Result<Range<u64>> {
        if self.writes_through() {
            return self.append_through(batch, bytes, expected);
        }
        self.append_inlined(batch, bytes, expected)
    }

    #[inline(always)]
    fn writes_through(&self) -> bool {
        self.shared.options.write_through && !mutant::on(Mutant::AppendUnwritten)
    }

    #[inline(always)]
    fn append_inlined(&self, batch: &[Hashed<'_>], bytes: u64, expected: Option<u64>) -> Result<Range<u64>> {
        self.await_turn_to_append();
        if batch.is_empty() {
            return self.writer.accept_nothing(expected);
        }
        let always = self.shared.options.durability == Durability::Always;
        let (offsets, group) = self.accept(batch, bytes, expected, |group| always.then(|| group.clone()))?;
        if let Some(group) = group {
            self.await_commit(&group)?;
        }
        if self.shared.background == Background::Inline {
            self.run_background();
        }
        Ok(offsets)
    }

    #[inline(never)]
    fn await_commit(&self, group: &Arc<Group>) -> Result<()> {
        self.writer.wait(group)?;
        self.save_clock_news();
        Ok(())
    }

    #[inline(never)]
    fn append_one_through(&self, record: &[u8]) -> Result<u64> {
        let bytes = tail::batch_bytes(std::iter::once(record), self.shared.options.max_record_bytes)?;
        Ok(self.append_through(&[(record, PayloadChecksum::of(record))], bytes, None)?.start)
    }

    #[inline(always)]
    fn append_through(&self, batch: &[Hashed<'_>], bytes: u64, expected: Option<u64>) -> Result<Range<u64>> {
        self.await_turn_to_append();
        let copied = match batch {
            [record] => self.writer.try_copy(*record, bytes, expected)?,
            _ => None,
        };
        let offsets = match copied {
            Some(offset) => offset..offset + 1,
            None => self.accept_and_flush(batch, bytes, expected)?,
        };
        if self.shared.background == Background::Inline {
            self.run_background();
        }
        Ok(offsets)
    }

    #[inline(never)]
    fn accept_and_flush(
        &self,
        batch: &[Hashed<'_>],
        bytes: u64,
        expected: Option<u64>,
    ) -> Result<Range<u64>> {
        let offsets = match batch {
            // Even an empty append vouches for the submitted records below its offset.
            [] => self.writer.accept_nothing(expected)?,
            _ => self.accept(batch, bytes, expected, |_| ())?.0,
        };
        self.writer.flush().map(|()| offsets)
    }

    /// Waits until the log has room for a batch. Then gives each record its offset, and encodes the
    /// records.
    ///
    /// The callback `take` receives the `Group` that will report the commit's result. Clone the
    /// group only if you need to wait for the commit. Cloning the group is as slow as locking the
    /// `tail` mutex.
    #[inline(always)]
    fn accept<G>(
        &self,
        batch: &[Hashed<'_>],
        bytes: u64,
        expected: Option<u64>,
        take: impl Fn(&Arc<Group>) -> G,
    ) -> Result<(Range<u64>, G)> {
        loop {
            match self.writer.try_accept(batch, bytes, expected, &take)? {
                Accepted::Yes { offsets, group, has_piece } => {
                    if has_piece {
                        self.writer.write_piece(tail::are_large(bytes, batch.len()))?;
                    }
                    return Ok((offsets, group));
                }
                Accepted::NotBefore(obstacle) => self.clear(obstacle)?,
            }
        }
    }

    /// Removes the `Obstacle` that blocks an append, or waits until the obstacle is gone.
    pub(crate) fn clear(&self, obstacle: Obstacle) -> Result<()> {
        let before = self.upkeep.deletions();
        match obstacle {
            Obstacle::Paused => self.upkeep.manifest().map(drop),
            Obstacle::Unwritten(bytes) => self.writer.relieve(bytes),
            Obstacle::NoSpaceReserved(space) => match space.store.reserve(space.end, space.most) {
                // The log reserves extra space so that crash recovery can copy the newest records.
                // The disk is too full for that reservation. So commit now. After a commit,
                // recovery has fewer records to copy and needs less space.
                Err(error) if error.is_no_space() && space.or_commit => self.writer.commit_now(),
                reserved => self.or_remove_files(reserved, before),
            },
            Obstacle::NoSpares(needed) => self.or_remove_files(self.upkeep.keep(Some(needed)), before),
            Obstacle::Uncommitted => self.writer.commit_now(),
            Obstacle::Unretained => {
                let sealed = self.upkeep.seal_rolled(&mut *self.upkeep.changing()?);
                self.delete_expired();
                self.or_remove_files(sealed, before)
            }
        }
    }

    /// Tries to free disk space if `outcome` is `NoSpace`. Deletes the segment files that are
    /// queued for removal. If the queue is empty, removes expired records instead. If anything was
    /// deleted, returns `Ok` to make the caller retry its operation.
    fn or_remove_files(&self, outcome: Result<()>, before: u64) -> Result<()> {
        match outcome {
            Err(error)
                if error.is_no_space() && (self.upkeep.free_space(before) || self.remove_expired(before)) =>
            {
                Ok(())
            }
            outcome => outcome,
        }
    }

    /// Deletes removed and expired records at once, to free space on a full disk. Returns whether any space
    /// was freed. For `before`, see `Upkeep::free_space`.
    fn remove_expired(&self, before: u64) -> bool {
        let has_freed = |outcome: Result<()>| outcome.is_ok() && self.upkeep.free_space(before);
        let retain = || self.upkeep.retain(Space::Exhausted, || self.changes.demand_values()).map(drop);
        has_freed(self.upkeep.reclaim_all())
            || self.shared.options.retention.usual.any() && has_freed(retain())
    }

    /// Like `Writer::try_accept`, for a caller that takes a ticket. Also asks the background tasks
    /// to write and to commit the records.
    #[inline(always)]
    pub(crate) fn try_submit(
        &self,
        batch: &[Hashed<'_>],
        bytes: u64,
        expected: Option<u64>,
    ) -> Result<Accepted<Arc<Group>>> {
        let take = |group: &Arc<Group>| {
            group.expect_hearing();
            group.clone()
        };
        let accepted = self.writer.try_accept(batch, bytes, expected, &take)?;
        if let Accepted::Yes { has_piece, .. } = accepted {
            if has_piece || self.shared.options.write_through && !mutant::on(Mutant::SubmitUnwritten) {
                self.shared.tasks.write.demand();
            }
            // Normally, a waiting thread runs the commit, but the caller of `submit` does not wait.
            if self.shared.options.durability == Durability::Always {
                self.writer.commit_in_background();
            }
            if self.shared.background == Background::Inline {
                self.run_background();
            }
        }
        Ok(accepted)
    }

    /// Asks a background thread to make room, so that a later call can succeed. Does nothing if
    /// such a job is already running.
    pub(crate) fn start_clearing(self: &Arc<Core>, obstacle: Obstacle) {
        let mut under_way = lock(&self.room);
        if under_way.as_ref().is_none_or(|room| room.outcome().is_some()) {
            let clearing = self.clone();
            *under_way = Some(self.run_job(move || clearing.clear(obstacle)));
        }
    }
}
