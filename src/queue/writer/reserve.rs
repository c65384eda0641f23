//! The reserve: space on the disk that pushes cannot use, so that a full queue can still end its jobs.
//!
//! The reserve is a part of the log's file `MANIFEST.next`. It counts towards the queue's size, so a full
//! queue and a full disk are one case. Free space counts only when it is in the reserve. Invariant: a push is
//! accepted, and segments become larger, only while the reserve pays for them.

use std::io;
use std::sync::Arc;

use super::plan::{Layout, Load, Plan, Shape};
use crate::disk::quota::{BLOCK_BYTES, Quota, in_blocks};
use crate::disk::refusal::is_full;
use crate::error::{Error, Result};
use crate::format::names;
use crate::format::queue::{SMALLEST_SEGMENT, USUAL_SEGMENT, segment_sizes_on};
use crate::log::internals::LogInternals;
use crate::log::{Log, SegmentInfo};
use crate::queue::leftovers;
use crate::support::mutant::{self, Mutant};

/// The space of one queue: what its files use, and what is set aside. It knows no job.
pub(super) struct Reserve {
    log: Log,
    quota: Arc<Quota>,
    /// The space that is set aside for the records that end jobs.
    bytes: u64,
    segment_bytes: u64,
    /// See [`Reserve::measure_disk`].
    least_segment_bytes: u64,
    /// The segments, as they were last measured.
    layout: Layout,
    /// See [`Reserve::tighten`].
    is_tight: bool,
    /// Only a recovery leaves some, so a push looks for them once.
    may_have_leftovers: bool,
}

/// What the reserve must pay for.
#[derive(Debug, Clone, Copy)]
pub(super) struct Contents {
    pub(super) load: Load,
    /// See [`Plan::receipt_bytes`].
    pub(super) receipt_bytes: u64,
    /// The size of segments that the options ask for.
    pub(super) wanted_segment_bytes: u64,
}

#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(super) enum Admission {
    /// The queue's size has no room for both the records and their reserve.
    Refused,
    Granted,
    /// The reserve is enough, but not whole. It should get what the records leave.
    Barely,
}

impl Reserve {
    pub(super) fn new(log: Log, quota: Arc<Quota>, segment_bytes: u64) -> Reserve {
        Reserve {
            log,
            quota,
            bytes: 0,
            segment_bytes,
            least_segment_bytes: USUAL_SEGMENT,
            layout: Layout::default(),
            is_tight: false,
            may_have_leftovers: true,
        }
    }

    pub(super) fn bytes(&self) -> u64 {
        self.bytes
    }

    /// The size of new segments.
    pub(super) fn segment_bytes(&self) -> u64 {
        self.segment_bytes
    }

    pub(super) fn least_segment_bytes(&self) -> u64 {
        self.least_segment_bytes
    }

    /// The space of all files, with the reserve.
    pub(super) fn used_bytes(&self) -> u64 {
        self.quota.used_bytes()
    }

    /// What the queue's size still allows.
    pub(super) fn free_bytes(&self) -> u64 {
        self.quota.free_bytes()
    }

    /// How often the queue's size has kept a file from growing.
    pub(super) fn refusals(&self) -> u64 {
        self.quota.refusals()
    }

    pub(super) fn plan(&self, contents: Contents) -> Plan {
        let Contents { load, receipt_bytes, .. } = contents;
        Plan { segment_bytes: self.segment_bytes, layout: self.layout, load, receipt_bytes }
    }

    fn wanted_plan(&self, contents: Contents) -> Plan {
        Plan { segment_bytes: contents.wanted_segment_bytes, ..self.plan(contents) }
    }

    /// Chooses small segments if the queue's files can take little of the disk. A queue that had the reserve for
    /// `usual` ones keeps them: on a disk that others fill, it would never get that back.
    pub(super) fn measure_disk(&mut self, usual: Contents) -> Result<()> {
        self.measure_segments(usual);
        let had_reserve = self.quota.earlier_reserve() >= self.wanted_plan(usual).without_working_room();
        if had_reserve || mutant::on(Mutant::QueueDiskUnmeasured) {
            return Ok(());
        }
        self.least_segment_bytes = self.size_that_suits_disk(usual)?;
        Ok(())
    }

    /// Returns smaller segments than the present ones, if an empty queue cannot get the reserve for those. The
    /// whole reserve for small segments can look like one for usual segments, and so mislead the next opening.
    pub(super) fn smaller_segments(&self, contents: Contents) -> Result<Option<u64>> {
        let is_stuck = contents.load.jobs == 0 && self.bytes < self.wanted_plan(contents).enough();
        if !is_stuck || mutant::on(Mutant::QueueDiskUnmeasured) {
            return Ok(None);
        }
        let size = self.size_that_suits_disk(contents)?;
        Ok((size < contents.wanted_segment_bytes).then_some(size))
    }

    pub(super) fn set_least_segment_bytes(&mut self, bytes: u64) {
        self.least_segment_bytes = bytes;
    }

    fn size_that_suits_disk(&self, usual: Contents) -> Result<u64> {
        // A disk that cannot tell counts as large.
        let Ok(Some(free)) = self.log.engine()?.disk().free_space(self.log.directory()) else {
            return Ok(USUAL_SEGMENT);
        };
        let sizes = segment_sizes_on(free.saturating_add(self.quota.used_bytes()));
        // A pass that cuts the old segments needs more space, which a full disk does not have.
        let floor_with = |size: &u64| {
            if mutant::on(Mutant::QueueSegmentsCut) {
                return 0;
            }
            let segment_bytes = usual.wanted_segment_bytes.min(*size);
            let layout = self.layout_of(&self.log.segments(), segment_bytes);
            Plan { segment_bytes, layout, ..self.plan(usual) }.floor()
        };
        Ok(sizes.min_by_key(floor_with).unwrap_or(USUAL_SEGMENT))
    }

    /// Lays the reserve of a queue that was just opened, and may have up to `max_bytes`.
    pub(super) fn lay(&mut self, contents: Contents, max_bytes: u64) -> Result<()> {
        self.quota.set_limit(max_bytes);
        // The disk may be too small for the segments that these options ask for.
        let largest = self.log.segments().iter().map(|segment| segment.length).max().unwrap_or(0);
        self.limit_segments(largest.clamp(SMALLEST_SEGMENT, contents.wanted_segment_bytes));
        self.measure_segments(contents);
        self.refill(contents)
    }

    /// Lowers the queue's size, and frees as much of the reserve as exceeds it.
    pub(super) fn lower_size(&mut self, max_bytes: u64) -> Result<()> {
        self.quota.set_limit(max_bytes);
        self.release(self.quota.excess_bytes()).map(drop)
    }

    fn limit_segments(&mut self, bytes: u64) {
        if self.segment_bytes != bytes {
            self.segment_bytes = bytes;
            self.log.limit_segments(bytes);
        }
    }

    pub(super) fn measure_segments(&mut self, contents: Contents) -> Vec<SegmentInfo> {
        let segments = self.log.segments();
        self.layout = self.layout_of(&segments, self.segment_bytes.min(contents.wanted_segment_bytes));
        segments
    }

    fn layout_of(&self, segments: &[SegmentInfo], segment_bytes: u64) -> Layout {
        let indexes = self.quota.files(names::id_of_index);
        let shape = |segment: &SegmentInfo| Shape {
            bytes: segment.length,
            records: segment.end.saturating_sub(segment.base),
            lacks_index: segment.sealed && !indexes.contains_key(&segment.id),
        };
        let add = |layout: Layout, shape| layout.with(shape, segment_bytes);
        segments.iter().map(shape).fold(Layout::default(), add)
    }

    /// The size that the reserve should get. It changes in steps, so that most calls leave it alone.
    fn size_for(&self, plan: &Plan) -> u64 {
        if mutant::on(Mutant::QueueReserveOmitted) {
            return 0;
        }
        let whole = plan.whole();
        match self.bytes.checked_sub(whole) {
            Some(excess) if excess <= 2 * plan.step_bytes() => self.bytes,
            _ => whole.saturating_add(plan.step_bytes()),
        }
    }

    /// What the queue's size lacks for `pushed` beside a reserve of `size`.
    fn missing_bytes(&self, plan: &Plan, size: u64, pushed: Load) -> u64 {
        let needed = size.saturating_add(pushed.bytes).saturating_add(plan.left_free());
        needed.saturating_sub(self.quota.free_bytes().saturating_add(self.bytes))
    }

    /// Whether [`Reserve::admit`] would grant this, and change nothing.
    pub(super) fn is_whole_for(&self, contents: Contents, pushed: Load) -> bool {
        let plan = self.wanted_plan(contents).after_push(pushed);
        !self.is_tight
            && self.size_for(&plan) == self.bytes
            && self.segment_bytes == plan.segment_bytes
            && self.missing_bytes(&plan, self.bytes, pushed) == 0
    }

    /// Makes the reserve whole for more records. Its part for tiny jobs may lack up to `deferred_bytes`.
    pub(super) fn admit(
        &mut self,
        contents: Contents,
        pushed: Load,
        deferred_bytes: u64,
    ) -> Result<Admission> {
        let plan = self.wanted_plan(contents).after_push(pushed);
        // An empty queue has nothing more to free, so a refusal would be for ever.
        let is_last_chance = self.is_tight && contents.load.jobs == 0;
        let size = if is_last_chance { plan.enough() } else { self.size_for(&plan) };
        let missing = self.missing_bytes(&plan, size, pushed);
        if missing > deferred_bytes.min(plan.reserved_for_tiny_jobs()) {
            return Ok(Admission::Refused);
        }
        let size = size.saturating_sub(missing);
        if self.bytes != size {
            self.bytes = self.log.engine()?.set_reserve(size)?;
        }
        self.limit_segments(plan.segment_bytes);
        if is_last_chance {
            return Ok(Admission::Barely);
        }
        if std::mem::take(&mut self.is_tight) {
            self.log.engine()?.set_tight(None);
        }
        Ok(Admission::Granted)
    }

    /// Takes as much of the whole reserve as there is space for.
    pub(super) fn refill(&mut self, contents: Contents) -> Result<()> {
        let engine = self.log.engine()?;
        // The reserve shrinks if the log writes a new MANIFEST on a full disk.
        self.bytes = engine.reserve_bytes()?;
        let plan = self.wanted_plan(contents);
        let wanted = self.size_for(&plan);
        let mut step = wanted.saturating_sub(self.bytes).min(self.quota.free_bytes());
        while self.bytes != wanted {
            match engine.set_reserve(wanted.min(self.bytes.saturating_add(step))) {
                Ok(bytes) if bytes == self.bytes => break,
                Ok(bytes) => self.bytes = bytes,
                Err(error) if error.is_no_space() && step > BLOCK_BYTES => step /= 2,
                Err(error) if error.is_no_space() => break,
                Err(error) => return Err(error),
            }
            step = step.min(self.quota.free_bytes());
        }
        if self.bytes == wanted || mutant::on(Mutant::QueueSegmentsUnpaid) {
            self.limit_segments(plan.segment_bytes);
        }
        Ok(())
    }

    /// Gives the log up to `bytes` of the reserve. Returns `false` if there is none.
    pub(super) fn release(&mut self, bytes: u64) -> Result<bool> {
        let engine = self.log.engine()?;
        self.bytes = engine.reserve_bytes()?;
        if self.bytes == 0 {
            return Ok(false);
        }
        self.bytes = engine.set_reserve(self.bytes.saturating_sub(bytes))?;
        Ok(true)
    }

    /// Frees the reserve until `create` succeeds, and then takes it back. To make an empty file, xfs wants about
    /// 200 KiB of free space, but uses almost none.
    pub(super) fn lend(
        &mut self,
        contents: Contents,
        create: &mut dyn FnMut() -> io::Result<()>,
    ) -> io::Result<()> {
        const STEP_BYTES: u64 = 64 << 10;
        /// If this does not help, the disk lacks something else, or another program takes the space.
        const MOST_STEPS: usize = 16;
        let mut created = create();
        let mut steps = 0;
        while created.as_ref().is_err_and(is_full) && steps < MOST_STEPS && self.release(STEP_BYTES)? {
            steps += 1;
            created = create();
        }
        if steps > 0 {
            self.refill(contents)?;
        }
        created
    }

    /// Takes back the space that the log has set aside for speed, until the next push is accepted.
    pub(super) fn tighten(&mut self, contents: Contents) -> Result<()> {
        if mutant::on(Mutant::QueueNeverTight) {
            return Ok(());
        }
        self.is_tight = true;
        let engine = self.log.engine()?;
        engine.set_tight(Some(self.plan(contents).step_bytes()));
        engine.shrink_spares()
    }

    /// Frees all space that no record has. It cuts the last segment, so it is the last resort.
    pub(super) fn squeeze(&mut self, contents: Contents) -> Result<()> {
        // A recovery copies no sealed record, so the log needs no room for that afterwards.
        self.log.seal()?;
        self.tighten(contents)?;
        self.remove_leftovers()
    }

    /// About what [`Reserve::squeeze`] would free.
    pub(super) fn bytes_to_squeeze(&self) -> u64 {
        const INDEX_AND_SPARES: u64 = 4 * BLOCK_BYTES;
        let stores = self.quota.files(names::id_of_store).into_values().fold(0, u64::saturating_add);
        let records = self.log.segments().into_iter().map(|segment| in_blocks(segment.length));
        stores.saturating_sub(records.fold(INDEX_AND_SPARES, u64::saturating_add))
    }

    pub(super) fn remove_leftovers(&self) -> Result<()> {
        leftovers::remove_all(&self.log, &self.quota)
    }

    /// Frees what recoveries have left, and what the log has set aside for earlier large jobs.
    pub(super) fn trim(&mut self, contents: Contents) -> Result<()> {
        if contents.load.jobs == 0 {
            self.tighten(contents)?;
            if self.bytes_to_squeeze() > 0 {
                self.squeeze(contents)?;
            }
        }
        if std::mem::take(&mut self.may_have_leftovers) {
            self.remove_leftovers()?;
        }
        self.log.engine()?.shrink_spares()
    }

    /// The space with which the queue could finish its jobs.
    pub(super) fn needed_bytes(&self, contents: Contents) -> u64 {
        self.quota.used_bytes().saturating_sub(self.bytes).saturating_add(self.plan(contents).enough())
    }

    /// The error of a queue that cannot go on. It names the space with which all jobs can finish.
    pub(super) fn shortfall(&self, contents: Contents) -> Error {
        let missing = self.plan(contents).enough().saturating_sub(self.bytes);
        let ballast = self.log.engine().and_then(|engine| engine.missing_ballast()).unwrap_or(0);
        let needed = missing.saturating_add(ballast).saturating_add(self.quota.excess_bytes());
        Error::no_space(self.log.directory(), needed)
    }
}
