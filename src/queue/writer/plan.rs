//! The plan of a queue's space. All functions are pure.
//!
//! The rule: **the reserve is enough to finish every job.** Attempts have no limit, so no reserve could hold
//! their records. But moving all jobs, one segment after the other, wins back every useless record. So the
//! reserve has a *floor*, which pays for that *pass*, and *working room* above it, which attempts and ends use.
//!
//! | the reserve is | a push | any other call |
//! |---|---|---|
//! | whole | is accepted | goes on |
//! | above the floor | needs a [`Remedy`] | goes on |
//! | below the floor | needs a [`Remedy`] | first moves the segments that it can pay for, then goes on |

use crate::disk::quota::{BLOCK_BYTES, in_blocks};
use crate::format::frame::{TIME_BYTES, frame_bytes};
use crate::format::queue::{HEADER_BYTES, SMALLEST_SEGMENT};
use crate::segment::store::{FIRST_FRAME, FIRST_RESERVE};

/// An opening replays about this much, unless thousands of jobs are tracked.
pub(super) const CHECKPOINT_EVERY_BYTES: u64 = 256 << 10;
/// The space for the two records of a job's usual life, its attempt and its end, with times and index entries.
const LIFE_BYTES: u64 = 120;
/// What one more segment costs at most: its head, the rest of its last block, and a block for its index.
const CUT_BYTES: u64 = FIRST_FRAME + 2 * BLOCK_BYTES;
/// A recovery can cut a segment in two. The floor pays for this many during one pass.
const RECOVERIES: u64 = 4;
/// Each opening lays the reserve anew, so it holds at most this much for tiny jobs. More of them cost a few
/// passes on a full disk.
const MOST_FOR_TINY_JOBS: u64 = 32 << 20;
/// A call copies this many times its own bytes, so a move ends long before the free space does.
const MOVE_PACE: u64 = 8;
const CROWDED_PACE: u64 = 32;
/// Workers are about to finish the jobs that a move would copy. The last ones still move, so that their calls
/// delete the waste before the queue is idle.
const WASTE_IN_A_DRAIN: u64 = 32;
/// Copying or listing this much takes a few milliseconds. Only a call that is as large itself does more.
const UPKEEP_BYTES: u64 = 1 << 20;
/// Deleting this much takes about as long, and a pass over less is short.
const SHORT_PASS_BYTES: u64 = 8 << 20;

const _: () = {
    let small_record = frame_bytes(0) + HEADER_BYTES as u64 + TIME_BYTES as u64;
    assert!(2 * small_record <= LIFE_BYTES, "a life must pay for an attempt and an end");
    assert!(CUT_BYTES < SMALLEST_SEGMENT, "deleting a segment must free more than a new one costs");
};

/// One segment of the log.
#[derive(Debug, Clone, Copy)]
pub(super) struct Shape {
    pub(super) bytes: u64,
    pub(super) records: u64,
    /// A copy or a full disk can leave a segment without its index, which then comes later.
    pub(super) lacks_index: bool,
}

/// What the plan needs to know of all segments.
#[derive(Debug, Clone, Copy, Default)]
pub(super) struct Layout {
    segments: u64,
    bytes: u64,
    pub(super) largest_bytes: u64,
    /// How much more space the same records can take after a pass.
    growth_bytes: u64,
}

impl Layout {
    /// Adds a segment, whose records a pass would write into segments of `segment_bytes`.
    pub(super) fn with(self, shape: Shape, segment_bytes: u64) -> Layout {
        debug_assert!(segment_bytes >= SMALLEST_SEGMENT);
        let cuts = (shape.bytes.saturating_sub(1) / segment_bytes).min(shape.records.saturating_sub(1));
        let index = if shape.lacks_index { in_blocks(shape.records.min(shape.bytes) / 4 * 9 + 1) } else { 0 };
        Layout {
            segments: self.segments + 1,
            bytes: self.bytes.saturating_add(shape.bytes),
            largest_bytes: self.largest_bytes.max(shape.bytes),
            growth_bytes: self.growth_bytes.saturating_add(cuts * CUT_BYTES).saturating_add(index),
        }
    }
}

/// Some jobs, by the space of their records.
#[derive(Debug, Clone, Copy, Default)]
pub(super) struct Load {
    pub(super) jobs: u64,
    pub(super) bytes: u64,
    pub(super) largest_bytes: u64,
}

impl Load {
    pub(super) fn with_job(self, bytes: u64) -> Load {
        self.with(Load { jobs: 1, bytes, largest_bytes: bytes })
    }

    fn with(self, other: Load) -> Load {
        Load {
            jobs: self.jobs.saturating_add(other.jobs),
            bytes: self.bytes.saturating_add(other.bytes),
            largest_bytes: self.largest_bytes.max(other.largest_bytes),
        }
    }
}

#[derive(Debug, Clone, Copy)]
pub(super) struct Plan {
    /// The size of new segments.
    pub(super) segment_bytes: u64,
    pub(super) layout: Layout,
    /// All jobs of the queue, with their reasons.
    pub(super) load: Load,
    /// What the receipts of a shared queue, and the headers of a listing, add to each checkpoint.
    pub(super) receipt_bytes: u64,
}

impl Plan {
    pub(super) fn after_push(self, pushed: Load) -> Plan {
        // A batch stays in one segment, however large it is.
        let shape = Shape { bytes: FIRST_FRAME + pushed.bytes, records: pushed.jobs, lacks_index: false };
        Plan { layout: self.layout.with(shape, self.segment_bytes), load: self.load.with(pushed), ..self }
    }

    /// While space is short, files grow in steps of this size, and the log commits after each.
    pub(super) fn step_bytes(&self) -> u64 {
        in_blocks(self.segment_bytes / 32)
    }

    /// The size of one part of a listing. The reserve pays for a listing of up to this size.
    pub(super) fn part_bytes(&self) -> u64 {
        self.segment_bytes / 32
    }

    /// How much of a move follows a call that has appended `call_bytes`.
    pub(super) fn bytes_to_move(&self, call_bytes: u64, free_bytes: u64) -> u64 {
        let pace = if self.is_crowded(free_bytes) { CROWDED_PACE } else { MOVE_PACE };
        let paced = call_bytes.saturating_mul(pace).min(UPKEEP_BYTES);
        paced.max(call_bytes.saturating_mul(2)).max(self.step_bytes())
    }

    /// The jobs that a segment of `bytes` has at worst.
    pub(super) fn most_in(&self, bytes: u64) -> Load {
        Load { bytes, largest_bytes: self.load.largest_bytes.min(bytes), ..self.load }
    }

    /// The least reserve with which these jobs can move.
    pub(super) fn needed_to_move(&self, load: Load) -> u64 {
        assert!(load.largest_bytes <= load.bytes, "the largest job is not part of its load");
        let times_and_index = (load.bytes - load.largest_bytes) / 16;
        // The log keeps room to copy its last two commits after a crash. A seal makes that one.
        let recovery = load.largest_bytes.max(3 * self.step_bytes()).min(load.bytes);
        let checkpoint = self.step_bytes() + 2 * self.receipt_bytes;
        sum([load.bytes, times_and_index, recovery, checkpoint, 2 * CUT_BYTES])
    }

    /// Enough for a whole pass.
    pub(super) fn floor(&self) -> u64 {
        let worst = self.most_in(self.layout.largest_bytes.max(self.segment_bytes));
        // This spares the seal before each large job.
        let second_commit = worst.largest_bytes;
        let times = self.layout.bytes / self.step_bytes() * u64::from(TIME_BYTES);
        // The queue looks at its reserve once in each step.
        let unnoticed = self.step_bytes();
        let checkpoints = self.layout.segments.min(self.layout.bytes / CHECKPOINT_EVERY_BYTES) + 1;
        let growth = self.layout.growth_bytes.saturating_add(checkpoints * self.receipt_bytes);
        sum([self.needed_to_move(worst), second_commit, times, growth, unnoticed, RECOVERIES * CUT_BYTES])
    }

    /// With this, most jobs of a full queue end without a pass.
    fn working_room(&self) -> u64 {
        let room = self.segment_bytes / 4 * 3 + 6 * BLOCK_BYTES;
        // A pass stops at half of this. With less, the next step would need another pass.
        debug_assert!(room / 2 > self.step_bytes());
        room
    }

    /// A pass can stop here. An empty queue accepts a push with this, if it has no more.
    pub(super) fn enough(&self) -> u64 {
        sum([self.floor(), self.working_room() / 2])
    }

    /// Tiny jobs take this much more space to end than their end frees.
    fn for_tiny_jobs(&self) -> u64 {
        self.lives().saturating_sub(self.load.bytes)
    }

    fn lives(&self) -> u64 {
        self.load.jobs.saturating_mul(LIFE_BYTES)
    }

    /// The reserve that a push must leave.
    pub(super) fn whole(&self) -> u64 {
        sum([self.without_working_room(), self.working_room()])
    }

    pub(super) fn without_working_room(&self) -> u64 {
        sum([self.floor(), self.reserved_for_tiny_jobs()])
    }

    /// Without this part of the reserve, all jobs still end, but with more passes.
    pub(super) fn reserved_for_tiny_jobs(&self) -> u64 {
        self.for_tiny_jobs().min(MOST_FOR_TINY_JOBS)
    }

    /// The part of `max_bytes` that a push leaves free beside the reserve. The next segment begins there.
    pub(super) fn left_free(&self) -> u64 {
        sum([self.for_tiny_jobs().saturating_sub(MOST_FOR_TINY_JOBS), self.segment_bytes.min(FIRST_RESERVE)])
    }

    /// About what a pass would win back. It is too low after damage, so the rule does not rely on it.
    pub(super) fn waste(&self) -> u64 {
        let Layout { segments, bytes, .. } = self.layout;
        let times = self.load.jobs.saturating_mul(TIME_BYTES.into());
        let records = bytes.saturating_sub(sum([self.load.bytes, times, segments * FIRST_FRAME]));
        // Two neighbours that a pass has written never fit into one segment.
        let needless_cuts = segments.saturating_sub(bytes / self.segment_bytes * 2 + 2);
        sum([records, needless_cuts * CUT_BYTES])
    }

    /// Whether a few jobs keep so much from being deleted that they should move, although there is room.
    pub(super) fn is_untidy(&self, is_draining: bool) -> bool {
        let factor = if is_draining { WASTE_IN_A_DRAIN } else { 1 };
        let most_waste = self.load.bytes.saturating_mul(factor).max(2 * self.segment_bytes);
        self.waste().saturating_sub(self.lives()) > most_waste
    }

    /// Whether a pass would be long, and the queue would be full before it is untidy.
    pub(super) fn is_crowded(&self, free_bytes: u64) -> bool {
        self.load.bytes > SHORT_PASS_BYTES && free_bytes < self.load.bytes
    }

    /// Whether jobs should move in steps now, because a full queue would have to move them all in one call. No
    /// worker frees the space of `resting_jobs` soon.
    pub(super) fn is_near_long_pass(&self, free_bytes: u64, resting_jobs: u64) -> bool {
        let lives = self.lives().saturating_sub(resting_jobs.saturating_mul(LIFE_BYTES));
        // The listings that a pass writes take less than this, so they are no reason for another.
        let least_waste = self.load.bytes / if resting_jobs > self.load.jobs / 2 { 16 } else { 3 };
        self.is_crowded(free_bytes) && self.waste().saturating_sub(lives) > least_waste.max(free_bytes)
    }

    /// What a push does next, if it has no room.
    pub(super) fn remedy(&self, full: Full) -> Remedy {
        let least_waste = match full.oldest {
            // The jobs have their documented part of the size, and dropping frees space without a move.
            Oldest::AtFront if self.load.bytes >= full.max_bytes / 5 * 4 => u64::MAX,
            Oldest::AtFront => sum([full.max_bytes / 32, full.dropped_bytes]),
            Oldest::Behind => full.max_bytes / 32,
            // Workers will free the front, and the records of their work with it.
            Oldest::Stays if full.has_backlog => sum([self.lives(), self.layout.bytes / 4]),
            Oldest::Stays => self.layout.bytes / 32,
        };
        // The estimate allows a time for each job, which the jobs of a batch do not have.
        let waste = self.waste().max(full.unfreed_bytes).min(full.useless_bytes);
        match full.front {
            Front::FewJobs if waste >= self.segment_bytes / 4 => Remedy::Move,
            Front::FewJobs | Front::ManyJobs if waste >= least_waste.max(self.step_bytes()) => Remedy::Move,
            _ if full.oldest == Oldest::Stays => Remedy::Wait,
            _ => Remedy::Drop,
        }
    }
}

/// How much of a long listing follows a call that has appended `call_bytes`.
pub(super) fn bytes_to_list(call_bytes: u64) -> u64 {
    call_bytes.saturating_mul(4).min(UPKEEP_BYTES).max(call_bytes)
}

/// How much a call deletes after jobs of `freed_bytes` have ended. An idle queue deletes nothing, so this must
/// also cover the records of their attempts.
pub(super) fn bytes_to_delete(freed_bytes: u64) -> u64 {
    freed_bytes.saturating_mul(4).max(SHORT_PASS_BYTES)
}

/// A queue that has no room for a push.
#[derive(Debug, Clone, Copy)]
pub(super) struct Full {
    pub(super) max_bytes: u64,
    pub(super) front: Front,
    pub(super) oldest: Oldest,
    /// Whether jobs are ready for their first attempt, with or without a label.
    pub(super) has_backlog: bool,
    /// At most this much has become useless since the last whole pass.
    pub(super) useless_bytes: u64,
    /// What this push has dropped since a segment was last deleted.
    pub(super) dropped_bytes: u64,
    /// What this push has dropped behind the first segment, so that only a move can free it.
    pub(super) unfreed_bytes: u64,
}

/// The first segment.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(super) enum Front {
    FewJobs,
    ManyJobs,
    /// This push has just written it, or cannot pay for its move.
    Stays,
}

/// The job that would be dropped next.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(super) enum Oldest {
    AtFront,
    Behind,
    /// There is none, or the queue may not drop it.
    Stays,
}

#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(super) enum Remedy {
    /// Move the jobs of the first segment, and delete it.
    Move,
    Drop,
    Wait,
}

/// The counts come from the disk, so they can have any value.
fn sum<const N: usize>(parts: [u64; N]) -> u64 {
    parts.into_iter().fold(0, u64::saturating_add)
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::disk::quota::for_files;
    use crate::format::queue::segment_bytes;
    use crate::queue::request::IDS_IN_A_CHANGE;
    use crate::queue::settings::Settings;
    use crate::queue::stored::record::stored_bytes;

    const MIB: u64 = 1 << 20;
    const SIZES: [u64; 6] = [MIB, MIB + 5000, 3 * MIB, 32 * MIB, 256 * MIB, 4096 * MIB];

    /// A queue whose segments have these jobs, and `waste` in other records.
    fn plan(max_bytes: u64, jobs: u64, job_bytes: u64, waste: u64) -> Plan {
        let load = Load { jobs, bytes: jobs * job_bytes, largest_bytes: job_bytes };
        let segment_bytes = segment_bytes(max_bytes, load.bytes);
        let mut layout = Layout::default();
        let mut left = load.bytes + jobs * u64::from(TIME_BYTES) + waste;
        while left > 0 {
            let part = left.min(job_bytes.max(segment_bytes - FIRST_FRAME));
            let shape = Shape { bytes: FIRST_FRAME + part, records: part / job_bytes, lacks_index: false };
            layout = layout.with(shape, segment_bytes);
            left -= part;
        }
        Plan { segment_bytes, layout, load, receipt_bytes: 0 }
    }

    fn half_full_queues() -> impl Iterator<Item = Plan> {
        SIZES.into_iter().flat_map(|size| [48, 1000, 60_000].map(|job| plan(size, size / 2 / job, job, 0)))
    }

    fn needed_bytes(plan: &Plan) -> u64 {
        plan.layout.bytes + plan.whole() + plan.step_bytes() + plan.left_free()
    }

    #[test]
    fn the_floor_pays_for_the_largest_segment_and_each_level_leaves_a_step() {
        for plan in half_full_queues() {
            let to_move = plan.needed_to_move(plan.most_in(plan.layout.largest_bytes));
            let levels = [plan.layout.largest_bytes, to_move, plan.floor(), plan.enough(), plan.whole()];
            assert!(levels.is_sorted_by(|low, high| low + plan.step_bytes() <= *high), "{levels:?}");
        }
    }

    #[test]
    fn the_records_of_a_change_and_its_receipt_fit_into_a_step() {
        let bytes = (IDS_IN_A_CHANGE as u64 + 1) * (stored_bytes(0) + u64::from(TIME_BYTES));
        assert!(bytes <= plan(MIB, 0, 0, 0).step_bytes());
    }

    #[test]
    fn an_empty_queue_has_room_for_its_largest_job() {
        for size in SIZES {
            let largest = Settings { max_bytes: Some(size), ..Settings::default() }.most_job_bytes();
            let pushed = plan(size, 0, 0, 0).after_push(Load::default().with_job(largest + stored_bytes(0)));
            assert!(needed_bytes(&pushed) <= for_files(size), "{pushed:?}");
        }
    }

    #[test]
    fn jobs_can_fill_half_of_a_small_size_and_four_fifths_of_a_large_one() {
        for size in SIZES {
            let bytes = if size < 32 * MIB { size / 2 } else { size / 5 * 4 };
            let plan = plan(size, bytes / 1000, 1000, 0);
            assert!(needed_bytes(&plan) <= for_files(size), "{plan:?}");
        }
    }

    #[test]
    fn a_push_leaves_the_space_with_which_tiny_jobs_end() {
        for plan in half_full_queues() {
            let beyond_floor = plan.whole() - plan.floor() + plan.left_free();
            assert!(plan.load.bytes + beyond_floor >= plan.load.jobs * LIFE_BYTES, "{plan:?}");
        }
    }

    #[test]
    fn the_floor_pays_for_receipts_cuts_and_missing_indexes() {
        let plan = plan(MIB, 100, 1000, 0);
        assert!(Plan { receipt_bytes: 1000, ..plan }.floor() >= plan.floor() + 3 * 1000);
        let floor = |records, lacks_index| {
            let shape = Shape { bytes: 4 * plan.segment_bytes, records, lacks_index };
            Plan { layout: plan.layout.with(shape, plan.segment_bytes), ..plan }.floor()
        };
        assert_eq!(floor(2000, false) - floor(1, false), 3 * CUT_BYTES);
        assert_eq!(floor(2000, true) - floor(2000, false), 2 * BLOCK_BYTES);
    }

    #[test]
    fn a_queue_is_untidy_only_if_a_pass_frees_more_than_it_writes() {
        assert!(half_full_queues().all(|plan| plan.waste() == 0));
        for (jobs, waste, is_untidy) in [(1, MIB, false), (1, 3 * MIB, true), (4000, 3 * MIB, false)] {
            let plan = plan(u64::MAX, jobs, 1000, waste);
            assert_eq!((plan.waste(), plan.is_untidy(false)), (waste, is_untidy));
        }
    }

    #[test]
    fn a_push_moves_jobs_only_if_that_frees_enough() {
        for (waste, front, oldest, has_backlog, expected) in [
            (0, Front::FewJobs, Oldest::Stays, false, Remedy::Wait),
            (0, Front::FewJobs, Oldest::AtFront, true, Remedy::Drop),
            (10_000, Front::FewJobs, Oldest::AtFront, true, Remedy::Move),
            (10_000, Front::ManyJobs, Oldest::Behind, true, Remedy::Drop),
            (40_000, Front::ManyJobs, Oldest::Behind, true, Remedy::Move),
            (40_000, Front::ManyJobs, Oldest::AtFront, true, Remedy::Move),
            (40_000, Front::ManyJobs, Oldest::Stays, false, Remedy::Move),
            (40_000, Front::ManyJobs, Oldest::Stays, true, Remedy::Wait),
            (300_000, Front::ManyJobs, Oldest::Stays, true, Remedy::Move),
            (300_000, Front::Stays, Oldest::Stays, false, Remedy::Wait),
        ] {
            let plan = plan(MIB, 400, 1000, waste);
            let full = Full {
                max_bytes: MIB,
                front,
                oldest,
                has_backlog,
                useless_bytes: waste,
                dropped_bytes: 0,
                unfreed_bytes: 0,
            };
            assert_eq!(plan.remedy(full), expected, "{full:?}");
            assert_ne!(plan.remedy(Full { useless_bytes: 0, ..full }), Remedy::Move, "a pass repeats");
        }
    }

    #[test]
    fn upkeep_outpaces_the_calls_in_bounded_steps() {
        for plan in half_full_queues() {
            assert!(plan.part_bytes() <= plan.step_bytes());
            for call in [0, 48, 90_000, MIB / 2] {
                assert!((1.max(2 * call)..=MIB).contains(&plan.bytes_to_move(call, 0)));
                assert!((call..=MIB).contains(&bytes_to_list(call)));
            }
        }
    }

    #[test]
    fn resting_jobs_move_before_the_size_is_reached() {
        for (jobs, resting, waste, free, is_near) in [
            (500_000, 500_000, 40, 30, true),
            (500_000, 500_000, 40, 50, false),
            (500_000, 500_000, 10, 5, true),
            (500_000, 500_000, 4, 2, false),
            (500_000, 0, 40, 30, false),
            (5000, 5000, 40, 30, false),
        ] {
            let plan = plan(256 * MIB, jobs, 200, waste * MIB);
            assert_eq!(plan.is_near_long_pass(free * MIB, resting), is_near, "{plan:?}");
        }
    }

    #[test]
    fn forged_counts_overflow_nothing() {
        let honest = plan(MIB, 100, 1000, 0);
        for case in 0..8 {
            let [jobs, bytes, largest_bytes] =
                [1, 2, 4].map(|bit| if case & bit == 0 { 0 } else { u64::MAX });
            let forged = Plan { load: Load { jobs, bytes, largest_bytes }, ..honest };
            let plan = forged.after_push(Load::default().with_job(1000));
            assert!((honest.floor()..2 * MOST_FOR_TINY_JOBS).contains(&plan.whole()), "{plan:?}");
            assert!(plan.waste() <= plan.layout.bytes && plan.left_free() >= plan.segment_bytes);
        }
    }
}
