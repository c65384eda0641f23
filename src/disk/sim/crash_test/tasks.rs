//! The work that a search has left. A task is one prelude, with a sample of the crashes of its last run.
//!
//! Tasks wait in stages, the simplest first. Invariant: a task of an optional stage adds only optional tasks.
//! So once a search is complete, it stays so while it spends the rest of its budget.

use std::collections::BTreeMap;
use std::ops::Range;

use super::history::Prelude;
use super::point::PLAIN_CRASHES;
use super::sample::Sample;
use crate::disk::sim::random::Chance;

/// The most crashes that one task tries at a point.
const TASK_CRASHES: usize = 48;

/// The stages named `Ends` try only the plain crashes at the end of a run. Those are cheap, so each run gets them.
/// A *later* fault is one in a run after a crash.
#[derive(Debug, Clone, Copy, PartialEq, Eq, PartialOrd, Ord)]
pub(super) enum Stage {
    PlainCrashes,
    PartialLosses,
    RestartsAfterPlainCrashes,
    /// Failed syncs and full disks. The many other faults must not crowd them out.
    EndsAfterMainFaults,
    EndsAfterOtherFaults,
    /// The program resumes after a plain crash.
    EndsAfterResumes,
    /// Only in the first run that makes a certain sequence of calls.
    EndsAfterLaterFaults,
    Resumes,
    Faults,
    OtherResumes,
    OtherRestarts,
    OtherLaterFaults,
    FurtherSeeds,
}

impl Stage {
    /// A search can be complete without these stages.
    pub(super) const fn is_optional(self) -> bool {
        matches!(self, Stage::OtherLaterFaults | Stage::FurtherSeeds)
    }

    /// The runs of one turn, if `budget` runs are left. Most bugs show after a plain crash.
    pub(super) const fn share_of(self, budget: u64) -> u64 {
        budget.div_ceil(match self {
            Stage::PlainCrashes | Stage::EndsAfterMainFaults => 2,
            Stage::EndsAfterOtherFaults | Stage::EndsAfterResumes => 3,
            Stage::EndsAfterLaterFaults | Stage::Resumes => 4,
            Stage::OtherLaterFaults | Stage::FurtherSeeds => 16,
            _ => 8,
        })
    }
}

#[derive(Debug, Clone)]
pub(super) struct Task {
    pub(super) stage: Stage,
    pub(super) prelude: Prelude,
    pub(super) sample: Sample,
    /// The positions in each point's list of crashes.
    pub(super) crashes: Range<usize>,
    /// Chooses that list.
    pub(super) round: u64,
}

impl Task {
    pub(super) const fn at_each_point(stage: Stage, prelude: Prelude) -> Task {
        let is_plain = matches!(stage, Stage::PlainCrashes | Stage::Resumes);
        let end = if is_plain { PLAIN_CRASHES } else { TASK_CRASHES };
        Task { stage, prelude, sample: Sample::ALL, crashes: 0..end, round: 0 }
    }

    pub(super) const fn at_the_end(stage: Stage, prelude: Prelude) -> Task {
        Task { stage, prelude, sample: Sample::End, crashes: 0..PLAIN_CRASHES, round: 0 }
    }

    /// Whether this task is no remainder of another one.
    pub(super) fn is_first(&self) -> bool {
        [Sample::ALL, Sample::End].contains(&self.sample) && self.crashes.start == 0
    }

    /// What follows a task that has crashed only the end of its run.
    pub(super) const fn at_the_other_points(&self) -> Option<Task> {
        let stage = match self.stage {
            Stage::EndsAfterMainFaults | Stage::EndsAfterOtherFaults => Stage::Faults,
            Stage::EndsAfterResumes => Stage::Resumes,
            Stage::EndsAfterLaterFaults => Stage::OtherLaterFaults,
            Stage::FurtherSeeds => return None,
            stage => stage,
        };
        Some(Task::at_each_point(stage, self.prelude))
    }

    /// The next crashes at the points of `sample`.
    pub(super) const fn with_next_crashes(&self, sample: Sample) -> Task {
        let stage = match self.stage {
            Stage::PlainCrashes => Stage::PartialLosses,
            Stage::Resumes => Stage::OtherResumes,
            stage => stage,
        };
        let next = self.crashes.end;
        Task { stage, prelude: self.prelude, sample, crashes: next..next + TASK_CRASHES, round: self.round }
    }
}

pub(super) struct Tasks {
    /// No list is empty.
    stages: BTreeMap<Stage, Vec<Task>>,
    chance: Chance,
    max_runs: u64,
}

impl Tasks {
    pub(super) const fn new(seed: u64, max_runs: u64) -> Tasks {
        Tasks { stages: BTreeMap::new(), chance: Chance::new(seed), max_runs }
    }

    pub(super) fn add(&mut self, task: Task) {
        let tasks = self.stages.entry(task.stage).or_default();
        // The budget can never finish this stage, so a sample of it saves the memory.
        if tasks.len() as u64 > self.max_runs {
            tasks.swap_remove(self.chance.below_length(tasks.len()));
        }
        tasks.push(task);
    }

    /// Removes a random task of `stage`.
    pub(super) fn take(&mut self, stage: Stage) -> Option<Task> {
        let tasks = self.stages.get_mut(&stage)?;
        let task = tasks.swap_remove(self.chance.below_length(tasks.len()));
        if tasks.is_empty() {
            self.stages.remove(&stage);
        }
        Some(task)
    }

    /// The first stage after `earlier` that has tasks.
    pub(super) fn next_stage(&self, earlier: Option<Stage>) -> Option<Stage> {
        self.stages.keys().copied().find(|stage| Some(*stage) > earlier)
    }

    pub(super) fn has(&self, stage: Stage) -> bool {
        self.stages.contains_key(&stage)
    }

    pub(super) fn has_required(&self) -> bool {
        self.stages.keys().any(|stage| !stage.is_optional())
    }
}
