//! The reserve: space on the disk that pushes cannot use, so that a full queue can still end its jobs.
//!
//! The reserve is a part of the log's file `MANIFEST.next`. It counts towards the queue's size, so a full
//! queue and a full disk are one case. Free space counts only when it is in the reserve. Invariant: a push is
//! accepted, and segments become larger, only while the reserve pays for them.

use std::io;

use super::Writer;
use super::plan::{Layout, Load, Plan, Shape};
use crate::disk::quota::{BLOCK_BYTES, in_blocks};
use crate::disk::refusal::is_full;
use crate::error::{Error, Result};
use crate::format::names;
use crate::format::queue::{HEADER_BYTES, SMALLEST_SEGMENT, segment_bytes};
use crate::log::SegmentInfo;
use crate::queue::leftovers;
use crate::queue::stored::record;
use crate::support::mutant::{self, Mutant};

impl Writer {
    pub(super) fn plan(&self) -> Plan {
        let totals = &self.state.totals;
        let load = Load {
            jobs: self.state.jobs(),
            bytes: totals.job_bytes.saturating_add(self.state.reasons.bytes()),
            largest_bytes: totals.largest_bytes.into(),
        };
        // The header and the frame of a part, and the item that names it.
        let headers = if self.has_version_5() { 3 } else { 0 };
        let receipt_bytes = ((self.state.receipts.len() + headers) * HEADER_BYTES) as u64;
        Plan { segment_bytes: self.segment_bytes, layout: self.layout, load, receipt_bytes }
    }

    /// The reserve pays for each receipt, so this can make room for a push.
    pub(in crate::queue) fn forget_receipt(&mut self, client: u32, slot: u8) {
        self.wakes.pushers |= self.state.receipts.remove(&(client, slot)).is_some();
    }

    /// A call looks at the reserve again after this many small records.
    pub(super) fn records_in_a_step(&self) -> u64 {
        self.plan().step_bytes() / record::stored_bytes(0)
    }

    /// The plan with the segments that the options ask for.
    fn wanted_plan(&self) -> Plan {
        Plan {
            segment_bytes: segment_bytes(self.settings.max_bytes(), self.state.totals.job_bytes),
            ..self.plan()
        }
    }

    /// Lays the reserve of a queue that was just opened.
    pub(super) fn lay_reserve(&mut self) -> Result<()> {
        // The disk may be too small for the segments that these options ask for.
        let largest = self.log.segments().iter().map(|segment| segment.length).max().unwrap_or(0);
        self.limit_segments(largest.clamp(SMALLEST_SEGMENT, self.wanted_plan().segment_bytes));
        self.measure_segments();
        self.refill_reserve()
    }

    fn limit_segments(&mut self, bytes: u64) {
        if self.segment_bytes != bytes {
            self.segment_bytes = bytes;
            self.log.limit_segments(bytes);
        }
    }

    pub(super) fn measure_segments(&mut self) -> Vec<SegmentInfo> {
        let segments = self.log.segments();
        let indexes = self.quota.files(names::id_of_index);
        let shape = |segment: &SegmentInfo| Shape {
            bytes: segment.length,
            records: segment.end.saturating_sub(segment.base),
            lacks_index: segment.sealed && !indexes.contains_key(&segment.id),
        };
        let segment_bytes = self.segment_bytes.min(self.wanted_plan().segment_bytes);
        let add = |layout: Layout, shape| layout.with(shape, segment_bytes);
        self.layout = segments.iter().map(shape).fold(Layout::default(), add);
        segments
    }

    /// The size that the reserve should get. It changes in steps, so that most calls leave it alone.
    fn reserve_for(&self, plan: &Plan) -> u64 {
        if mutant::on(Mutant::QueueReserveOmitted) {
            return 0;
        }
        let whole = plan.whole();
        match self.reserve_bytes.checked_sub(whole) {
            Some(excess) if excess <= 2 * plan.step_bytes() => self.reserve_bytes,
            _ => whole.saturating_add(plan.step_bytes()),
        }
    }

    /// Makes the reserve whole for more records. Returns `false` if the queue's size has no room for both.
    pub(super) fn admit(&mut self, pushed: Load) -> Result<bool> {
        let plan = self.wanted_plan().after_push(pushed);
        // An empty queue has nothing more to free, so a refusal would be for ever.
        let is_last_chance = self.is_tight && self.state.jobs() == 0;
        let reserve = if is_last_chance { plan.enough() } else { self.reserve_for(&plan) };
        let needed = reserve.saturating_add(pushed.bytes).saturating_add(plan.left_free());
        if needed > self.quota.free_bytes().saturating_add(self.reserve_bytes) {
            return Ok(false);
        }
        if self.reserve_bytes != reserve {
            self.reserve_bytes = self.log.engine()?.set_reserve(reserve)?;
        }
        self.limit_segments(plan.segment_bytes);
        if is_last_chance {
            // The end of this call takes what the push has left.
            self.untidy_bytes = u64::MAX;
        } else if std::mem::take(&mut self.is_tight) {
            self.log.engine()?.set_tight(None);
        }
        Ok(true)
    }

    /// Takes as much of the whole reserve as there is space for.
    pub(super) fn refill_reserve(&mut self) -> Result<()> {
        let engine = self.log.engine()?;
        // The reserve shrinks if the log writes a new MANIFEST on a full disk.
        self.reserve_bytes = engine.reserve_bytes()?;
        let plan = self.wanted_plan();
        let wanted = self.reserve_for(&plan);
        let mut step = wanted.saturating_sub(self.reserve_bytes).min(self.quota.free_bytes());
        while self.reserve_bytes != wanted {
            match engine.set_reserve(wanted.min(self.reserve_bytes.saturating_add(step))) {
                Ok(bytes) if bytes == self.reserve_bytes => break,
                Ok(bytes) => self.reserve_bytes = bytes,
                Err(error) if error.is_no_space() && step > BLOCK_BYTES => step /= 2,
                Err(error) if error.is_no_space() => break,
                Err(error) => return Err(error),
            }
            step = step.min(self.quota.free_bytes());
        }
        if self.reserve_bytes == wanted || mutant::on(Mutant::QueueSegmentsUnpaid) {
            self.limit_segments(plan.segment_bytes);
        }
        Ok(())
    }

    /// Gives the log up to `bytes` of the reserve. Returns `false` if there is none.
    pub(super) fn release_reserve(&mut self, bytes: u64) -> Result<bool> {
        let engine = self.log.engine()?;
        self.reserve_bytes = engine.reserve_bytes()?;
        if self.reserve_bytes == 0 {
            return Ok(false);
        }
        self.reserve_bytes = engine.set_reserve(self.reserve_bytes.saturating_sub(bytes))?;
        Ok(true)
    }

    /// Frees the reserve until `create` succeeds, and then takes it back. To make an empty file, xfs wants about
    /// 200 KiB of free space, but uses almost none.
    pub(in crate::queue) fn lend_reserve(
        &mut self,
        create: &mut dyn FnMut() -> io::Result<()>,
    ) -> io::Result<()> {
        const STEP_BYTES: u64 = 64 << 10;
        /// If this does not help, the disk lacks something else, or another program takes the space.
        const MOST_STEPS: usize = 16;
        let mut created = create();
        let mut steps = 0;
        while created.as_ref().is_err_and(is_full)
            && steps < MOST_STEPS
            && self.release_reserve(STEP_BYTES)?
        {
            steps += 1;
            created = create();
        }
        if steps > 0 {
            self.refill_reserve()?;
        }
        created
    }

    /// Takes back the space that the log has set aside for speed, until the next push is accepted.
    pub(super) fn tighten(&mut self) -> Result<()> {
        if mutant::on(Mutant::QueueNeverTight) {
            return Ok(());
        }
        self.is_tight = true;
        let engine = self.log.engine()?;
        engine.set_tight(Some(self.plan().step_bytes()));
        engine.shrink_spares()
    }

    /// Frees all space that no record has. It cuts the last segment, so it is the last resort.
    pub(super) fn squeeze(&mut self) -> Result<()> {
        // A recovery copies no sealed record, so the log needs no room for that afterwards.
        self.log.seal()?;
        self.tighten()?;
        leftovers::remove_all(&self.log, &self.quota)
    }

    /// About what [`Writer::squeeze`] would free.
    pub(super) fn bytes_to_squeeze(&self) -> u64 {
        const INDEX_AND_SPARES: u64 = 4 * BLOCK_BYTES;
        let stores = self.quota.files(names::id_of_store).into_values().fold(0, u64::saturating_add);
        let records = self.log.segments().into_iter().map(|segment| in_blocks(segment.length));
        stores.saturating_sub(records.fold(INDEX_AND_SPARES, u64::saturating_add))
    }

    /// The error of a queue that cannot go on. It names the space with which all jobs can finish.
    pub(super) fn shortfall(&self) -> Error {
        let missing = self.plan().enough().saturating_sub(self.reserve_bytes);
        let ballast = self.log.engine().and_then(|engine| engine.missing_ballast()).unwrap_or(0);
        let needed = missing.saturating_add(ballast).saturating_add(self.quota.excess_bytes());
        Error::NoSpace { path: self.log.directory().to_path_buf(), needed }
    }
}
