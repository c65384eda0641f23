//! Runs the user's two closures, and counts the runs.
//!
//! Invariant: each run begins on its own copy of a disk, so no run sees what another one did.

use super::attempt::Verdict;
use super::history::{Ending, Prelude};
use super::sample::Sample;
use super::watch::{Plan, Point, Promised, Watch};
use crate::disk::sim::SimDisk;

/// Runs the restart with this many of the promises of one run of the program.
pub(super) type Restart<'a> = dyn Fn(&SimDisk, usize) -> Verdict + 'a;
/// Runs the program.
pub(super) type Program<'a> = dyn Fn(&SimDisk) -> (Verdict, Box<Restart<'a>>) + 'a;

/// One run of a closure.
pub(super) struct Run {
    pub(super) watch: Watch,
    pub(super) verdict: Verdict,
}

/// The runs of a [`Prelude`], and of the closure after it.
pub(super) struct Runs<'a> {
    pub(super) prelude: Prelude,
    pub(super) program: Run,
    /// Only if the prelude has a crash. `program` then has just the point of that crash.
    pub(super) restart: Option<Run>,
    run_restart: Box<Restart<'a>>,
}

impl Runs<'_> {
    /// The run whose points are to be crashed.
    pub(super) fn last(&self) -> &Run {
        self.restart.as_ref().unwrap_or(&self.program)
    }
}

pub(super) struct Runner<'a> {
    start: SimDisk,
    seed: u64,
    program: &'a Program<'a>,
    pub(super) runs: u64,
    pub(super) has_restart_used_disk: bool,
}

impl<'a> Runner<'a> {
    pub(super) fn new(start: &SimDisk, seed: u64, program: &'a Program<'a>) -> Runner<'a> {
        let start = start.fork();
        start.process_crash();
        start.state().is_in_crash_test = true;
        // The other losses try the old length. A new length without its bytes must not depend on luck.
        start.state().medium.tears_keep_length = true;
        Runner { start, seed, program, runs: 0, has_restart_used_disk: false }
    }

    /// Goes through `prelude`, and keeps a sample of the points of the next run. Returns `None` if the program
    /// never reaches the crash of the prelude.
    pub(super) fn run(&mut self, prelude: Prelude, sample: Sample, most_points: usize) -> Option<Runs<'a>> {
        let plan = Plan { seed: self.seed, trouble: None, sample, most_points };
        let of_program = prelude.crash.map_or(sample, |crash| Sample::One(crash.point));
        let program_plan = Plan { trouble: prelude.trouble, sample: of_program, ..plan };
        let disk = self.start.fork();
        self.runs += 1;
        let (watch, (verdict, run_restart)) =
            Watch::over(&disk, program_plan, Promised::default(), || (self.program)(&disk));
        let mut runs = Runs { prelude, program: Run { watch, verdict }, restart: None, run_restart };
        let Some(crash) = prelude.crash else { return Some(runs) };

        let point = runs.program.watch.points.first()?;
        let disk = point.crash(crash.ending);
        self.runs += 1;
        let (watch, verdict) =
            Watch::over(&disk, plan, point.promised, || (runs.run_restart)(&disk, point.promised.count));
        runs.restart = Some(Run { watch, verdict });
        Some(runs)
    }

    /// Runs the restart to its end, on the `disk` that a crash at `point` has left.
    pub(super) fn check(&mut self, runs: &Runs<'_>, point: &Point, disk: &SimDisk) -> Verdict {
        self.runs += 1;
        let uses = disk.state().uses;
        let verdict = (runs.run_restart)(disk, point.promised.count);
        // Reading the counter is a use too.
        self.has_restart_used_disk |= disk.state().uses > uses + 1;
        verdict
    }

    pub(super) fn crash_and_check(&mut self, runs: &Runs<'_>, point: &Point, ending: Ending) -> Verdict {
        self.check(runs, point, &point.crash(ending))
    }
}
