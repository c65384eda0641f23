//! Watches one run of a closure: counts its crash points, copies the disk at some, and injects the trouble.
//!
//! Invariant: a point has exactly the promises that were made before it. A long run keeps at most
//! `most_points` copies, and names the samples that it has left out.

use std::io;

use super::history::{Ending, Trouble};
use super::sample::Sample;
use crate::disk::sim::content::PAGE;
use crate::disk::sim::fault::Fate;
use crate::disk::sim::random::{Chance, Digest, scramble};
use crate::disk::sim::{FaultError, Loss, Operation, Outcome, SimDisk, State, TraceEntry};
use crate::support::mutant::{self, Mutant};

/// After this many failed calls or looks at the free space, a full disk has space again. Otherwise, a program
/// that waits for space would never end.
const MOST_WAITS: u32 = 100;

/// What to do to a run, and what to keep of it.
#[derive(Debug, Clone, Copy)]
pub(super) struct Plan {
    pub(super) seed: u64,
    pub(super) trouble: Option<Trouble>,
    pub(super) sample: Sample,
    pub(super) most_points: usize,
}

/// The promises before a point.
#[derive(Debug, Clone, Copy, Default)]
pub(super) struct Promised {
    pub(super) count: usize,
    pub(super) digest: u64,
}

#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(super) enum Place {
    BeforeStep,
    InsideStep,
    BeforePromise,
    End,
}

/// A place where the run can crash.
#[derive(Debug, Clone)]
pub(super) struct Point {
    pub(super) number: u64,
    pub(super) place: Place,
    /// The number of steps that have ended.
    pub(super) steps: usize,
    pub(super) promised: Promised,
    pub(super) disk: SimDisk,
}

impl Point {
    /// Returns the disk as the restart finds it.
    pub(super) fn crash(&self, ending: Ending) -> SimDisk {
        let disk = self.disk.fork();
        disk.clear_faults();
        disk.set_capacity(None);
        match ending {
            Ending::Kill if mutant::on(Mutant::CrashTestKillSyncs) => disk.power_loss(Loss::KeepAll),
            Ending::Kill => disk.process_crash(),
            Ending::PowerCut(loss) => disk.power_loss(loss),
        }
        disk
    }
}

/// A call that changes the disk.
#[derive(Debug, Clone)]
pub(super) struct Step {
    pub(super) call: TraceEntry,
    /// How many pages of free space it took.
    pages: u64,
}

/// A disk that the trouble has filled.
#[derive(Debug, Clone, Copy)]
struct Shortage {
    earlier_capacity: Option<u64>,
    is_brief: bool,
    waits: u32,
}

#[derive(Debug, Clone)]
pub(in crate::disk::sim) struct Watch {
    /// Its sample is the one that `points` has in the end.
    pub(super) plan: Plan,
    pub(super) left_out: Vec<Sample>,
    pub(super) points: Vec<Point>,
    /// The number of all crash points, also those outside the sample.
    pub(super) point_count: u64,
    pub(super) steps: Vec<Step>,
    /// The `Debug` text of each promise of this run.
    pub(super) promises: Vec<String>,
    promised: Promised,
    pages_before_step: u64,
    shortage: Option<Shortage>,
}

impl Watch {
    /// Runs `closure`, which uses `disk`. A restart begins with what its program has `promised`.
    pub(super) fn over<T>(
        disk: &SimDisk,
        plan: Plan,
        promised: Promised,
        closure: impl FnOnce() -> T,
    ) -> (Watch, T) {
        let empty = Watch {
            plan,
            left_out: Vec::new(),
            points: Vec::new(),
            point_count: 0,
            steps: Vec::new(),
            promises: Vec::new(),
            promised,
            pages_before_step: 0,
            shortage: None,
        };
        disk.state().watch = Some(Box::new(empty.clone()));
        let result = closure();
        let mut state = disk.state();
        state.watch_point(Place::End, |_| {});
        (state.watch.take().map_or(empty, |watch| *watch), result)
    }

    /// Each fault that one of this run's steps could meet.
    pub(super) fn troubles(&self) -> Vec<Trouble> {
        let mut troubles = Vec::new();
        for (step, Step { call, pages }) in (1..).zip(&self.steps) {
            if is_sync(call.operation) {
                troubles.push(Trouble::FailedSync { step });
            } else if *pages > 0 || adds_name(call.operation) {
                // Half of a large write fits.
                let full = |is_brief| Trouble::FullDisk { step, free_pages: pages / 2, is_brief };
                troubles.extend([true, false].map(full));
            }
        }
        troubles
    }

    /// Counts a crash point. Returns its number if the sample has it. The run without the trouble has the points
    /// before the trouble.
    fn next_point(&mut self, place: Place) -> Option<u64> {
        if self.plan.trouble.is_some_and(|trouble| self.steps.len() < trouble.step()) {
            return None;
        }
        let number = self.point_count;
        self.point_count += 1;
        let is_wanted = match self.plan.sample {
            Sample::End => place == Place::End,
            sample => sample.contains(number, self.plan.seed),
        };
        is_wanted.then_some(number)
    }

    fn keep(&mut self, point: Point) {
        self.points.push(point);
        while self.points.len() > self.plan.most_points {
            let Some([kept, left_out]) = self.plan.sample.halve() else { return };
            self.plan.sample = kept;
            self.left_out.push(left_out);
            self.points.retain(|point| kept.contains(point.number, self.plan.seed));
        }
    }
}

const fn is_sync(operation: Operation) -> bool {
    matches!(operation, Operation::Sync | Operation::SyncDir)
}

const fn adds_name(operation: Operation) -> bool {
    matches!(operation, Operation::Create | Operation::CreateDir | Operation::Link)
}

/// The simulated disk calls these. Without a watch, they do nothing.
impl State {
    /// Returns the fate of the step, if the trouble decides it.
    pub(in crate::disk::sim) fn watch_before_step(&mut self, operation: Operation) -> Option<Fate> {
        self.watch_point(Place::BeforeStep, |_| {});
        let watch = self.watch.as_mut()?;
        watch.pages_before_step = self.medium.used_pages();
        match watch.plan.trouble.filter(|trouble| trouble.step() == watch.steps.len() + 1)? {
            Trouble::FailedSync { .. } => is_sync(operation).then_some(Fate::Fail(FaultError::Io)),
            Trouble::FullDisk { free_pages, is_brief, .. } => {
                let pages = watch.pages_before_step.saturating_add(free_pages);
                let earlier_capacity = self.medium.capacity.replace(pages.saturating_mul(PAGE));
                watch.shortage = Some(Shortage { earlier_capacity, is_brief, waits: 0 });
                // Names take no space in the simulation, but they do on a real disk.
                adds_name(operation).then_some(Fate::Fail(FaultError::StorageFull))
            }
        }
    }

    /// `begin` does a part of the step, on a copy of the disk.
    pub(in crate::disk::sim) fn watch_inside_step(&mut self, begin: impl FnOnce(&mut State)) {
        self.watch_point(Place::InsideStep, begin);
    }

    pub(in crate::disk::sim) fn watch_step(&mut self, call: TraceEntry) {
        let Some(watch) = &mut self.watch else { return };
        let lacked_space = call.outcome == Outcome::Failed(io::ErrorKind::StorageFull);
        let pages = self.medium.used_pages().saturating_sub(watch.pages_before_step);
        watch.steps.push(Step { call, pages });
        if !lacked_space {
            return;
        }
        if let Some(shortage) = watch.shortage.take_if(|shortage| shortage.is_brief) {
            self.medium.capacity = shortage.earlier_capacity;
        }
        self.watch_wait_for_space();
    }

    pub(in crate::disk::sim) fn watch_wait_for_space(&mut self) {
        let Some(watch) = &mut self.watch else { return };
        let Some(shortage) = &mut watch.shortage else { return };
        shortage.waits += 1;
        if shortage.waits == MOST_WAITS {
            self.medium.capacity = shortage.earlier_capacity;
            watch.shortage = None;
        }
    }

    pub(super) fn watch_promise(&mut self, text: String) {
        self.watch_point(Place::BeforePromise, |_| {});
        let Some(watch) = &mut self.watch else { return };
        let mut digest = Digest::new();
        digest.word(watch.promised.digest);
        digest.bytes(text.as_bytes());
        watch.promised = Promised { count: watch.promised.count + 1, digest: digest.finish() };
        watch.promises.push(text);
    }

    fn watch_point(&mut self, place: Place, change: impl FnOnce(&mut State)) {
        let Some(watch) = &mut self.watch else { return };
        let Some(number) = watch.next_point(place) else { return };
        let steps = watch.steps.len();
        let promised = watch.promised;
        let seed = watch.plan.seed ^ scramble(number + 1);
        let disk = self.fork(|copy| {
            // Otherwise, each point of a loop would tear its write in the same way.
            copy.medium.salt = scramble(copy.medium.salt ^ seed);
            copy.chance = Chance::new(copy.medium.salt);
            change(copy);
        });
        if let Some(watch) = &mut self.watch {
            watch.keep(Point { number, place, steps, promised, disk });
        }
    }
}
