//! The reserve: space on the disk that pushes cannot use, so that a full queue can still end its jobs.
//!
//! The reserve is a part of the log's file `MANIFEST.next`. It counts towards the queue's size, so a full
//! queue and a full disk are one case. Invariant: a push is accepted only while the reserve is whole.

use super::Writer;
use crate::error::Result;
use crate::segment::store::FIRST_RESERVE;
use crate::support::mutant::{self, Mutant};

/// The space for the two records of a job's usual life, its attempt and its end, with times and index entries.
pub(super) const LIFE_BYTES: u64 = 120;
/// The reserve changes in steps of this size, so that most pushes leave it alone.
const STEP_BYTES: u64 = 8 << 10;

impl Writer {
    /// The space that it takes to move the jobs of any segment. For each job, the log also wants room for
    /// the copies of a recovery.
    pub(super) fn bytes_to_move(&self, largest_job: u64, largest_segment: u64) -> u64 {
        let job = largest_job.max(self.state.totals.largest_bytes.into());
        let segment = largest_segment.max(self.largest_segment_bytes).max(self.segment_bytes).max(job);
        segment.saturating_add(2 * job + 2 * self.spare_bytes())
    }

    /// The space that the log takes when it prepares a segment.
    fn spare_bytes(&self) -> u64 {
        self.segment_bytes.min(FIRST_RESERVE)
    }

    /// Enough to end the jobs of one segment, and then to move those of any.
    pub(super) fn whole_reserve(&self, largest_job: u64, largest_segment: u64) -> u64 {
        if mutant::on(Mutant::QueueReserveOmitted) {
            return 0;
        }
        let to_end_jobs = self.segment_bytes + self.spare_bytes();
        self.bytes_to_move(largest_job, largest_segment).saturating_add(to_end_jobs) / STEP_BYTES * STEP_BYTES
    }

    /// Makes the reserve whole for a push with this largest job, and this size.
    pub(super) fn fill_reserve_for(&mut self, largest_job: u64, bytes: u64) -> Result<()> {
        let whole = self.whole_reserve(largest_job, bytes);
        if self.reserve_bytes != whole {
            self.reserve_bytes = self.log.core()?.set_reserve(whole)?;
        }
        Ok(())
    }

    /// Takes as much of the whole reserve as there is space for.
    pub(super) fn refill_reserve(&mut self) -> Result<()> {
        let core = self.log.core()?;
        // The reserve shrinks if the log writes a new MANIFEST on a full disk.
        self.reserve_bytes = core.reserve_bytes()?;
        let whole = self.whole_reserve(0, 0);
        let mut step = whole.saturating_sub(self.reserve_bytes);
        while self.reserve_bytes != whole {
            match core.set_reserve(whole.min(self.reserve_bytes + step)) {
                Ok(bytes) if bytes == self.reserve_bytes => break,
                Ok(bytes) => self.reserve_bytes = bytes,
                Err(error) if error.is_no_space() && step > STEP_BYTES => step /= 2,
                Err(error) if error.is_no_space() => break,
                Err(error) => return Err(error),
            }
        }
        Ok(())
    }

    /// Whether the queue's size allows this many more jobs, which take `bytes`.
    pub(super) fn has_room_for(&self, jobs: u64, bytes: u64) -> bool {
        if self.state.jobs() == 0 {
            return true;
        }
        // Tiny jobs need more space to end than their end frees. Without room for that, the queue would
        // have to move its whole backlog again and again.
        let to_end = (self.state.jobs() + jobs).saturating_mul(LIFE_BYTES);
        let growth = to_end.saturating_sub(self.state.totals.job_bytes.saturating_add(bytes));
        let for_next_segment = self.spare_bytes() + self.segment_bytes / 8;
        growth.saturating_add(bytes + for_next_segment) <= self.quota.free_bytes()
    }
}
