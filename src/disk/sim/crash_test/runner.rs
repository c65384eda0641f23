//! Runs the program and the restart, and counts the runs.
//!
//! Invariant: each run of a prelude begins on its own copy of a disk, so it sees nothing of other preludes.

use std::time::Duration;

use super::attempt::Verdict;
use super::endless::{CallLimit, TOO_MANY_CALLS, Watchdog};
use super::history::{Closure, Crash, History, Prelude, Sequel};
use super::point::{Point, Promised};
use super::sample::Sample;
use super::watch::{Plan, Watch};
use crate::disk::sim::SimDisk;

/// What a search tests. It has one list of promises, to which the program adds.
pub(super) trait Subject {
    /// Runs a closure with the first `promises` of the list. The program first drops the others.
    fn run(&self, closure: Closure, disk: &SimDisk, promises: usize) -> Verdict;
}

/// One run of a closure.
pub(super) struct Run {
    pub(super) watch: Watch,
    pub(super) verdict: Verdict,
    pub(super) is_endless: bool,
}

/// The runs of a [`Prelude`]. Only the newest can be checked, because the subject has their promises.
pub(super) struct Runs {
    pub(super) prelude: Prelude,
    pub(super) program: Run,
    /// Only if the prelude has a sequel. `program` then has just the point of its crash.
    pub(super) sequel: Option<Run>,
}

impl Runs {
    /// The run whose points are to be crashed.
    pub(super) fn last(&self) -> &Run {
        self.sequel.as_ref().unwrap_or(&self.program)
    }

    pub(super) fn history(&self, last: Crash) -> History {
        History::new(self.program.watch.plan.seed, self.prelude, last)
    }
}

pub(super) struct Runner<'a> {
    start: SimDisk,
    seed: u64,
    subject: &'a dyn Subject,
    watchdog: Watchdog,
    /// The most calls of the disk that a first run of the program has made.
    calls_of_program: u64,
    pub(super) is_replay: bool,
    pub(super) runs: u64,
    pub(super) has_restart_used_disk: bool,
}

impl<'a> Runner<'a> {
    pub(super) fn new(start: &SimDisk, seed: u64, timeout: Duration, subject: &'a dyn Subject) -> Runner<'a> {
        let start = start.fork();
        start.process_crash();
        start.state().medium.is_in_crash_test = true;
        Runner {
            start,
            seed,
            subject,
            watchdog: Watchdog::start(timeout),
            calls_of_program: 0,
            is_replay: false,
            runs: 0,
            has_restart_used_disk: false,
        }
    }

    /// Goes through `prelude`, and keeps a sample of the points of its last run. Returns `None` if the program
    /// never reaches the crash of the prelude.
    pub(super) fn run(&mut self, prelude: Prelude, sample: Sample, most_points: usize) -> Option<Runs> {
        let plan = Plan { seed: self.seed, trouble: None, sample, most_points, is_replay: self.is_replay };
        let of_program = prelude.sequel.map_or(sample, |sequel| Sample::One(sequel.crash.point));
        let program = self.run_program(Plan { trouble: prelude.trouble, sample: of_program, ..plan });
        let Some(sequel) = prelude.sequel else { return Some(Runs { prelude, program, sequel: None }) };

        let point = program.watch.points.first()?;
        let disk = point.crash(sequel.crash);
        if sequel.closure == Closure::Program {
            let sequel = Sequel { closure: Closure::Restart, trouble: None, ..sequel };
            let prelude = Prelude { sequel: Some(sequel), ..prelude };
            let plan = Plan { sample: Sample::End, ..plan };
            let restart = self.watched(Closure::Restart, prelude, &disk, plan, point.promised);
            if restart.verdict.is_err() {
                return Some(Runs { prelude, program, sequel: Some(restart) });
            }
            disk.process_crash();
        }
        let plan = Plan { trouble: sequel.trouble, ..plan };
        let run = self.watched(sequel.closure, prelude, &disk, plan, point.promised);
        Some(Runs { prelude, program, sequel: Some(run) })
    }

    /// Runs the restart to its end, on the `disk` that `crash` has left at `point`.
    pub(super) fn check(&mut self, runs: &Runs, point: &Point, crash: Crash, disk: &SimDisk) -> Verdict {
        self.begin(disk, Some(runs.history(crash)));
        let uses = disk.state().uses;
        let verdict = self.subject.run(Closure::Restart, disk, point.promised.count);
        // Reading the counter is a use too.
        self.has_restart_used_disk |= disk.state().uses > uses + 1;
        unless_endless(disk, verdict)
    }

    pub(super) fn crash_and_check(&mut self, runs: &Runs, point: &Point, crash: Crash) -> Verdict {
        self.check(runs, point, crash, &point.crash(crash))
    }

    fn run_program(&mut self, plan: Plan) -> Run {
        let disk = self.start.fork();
        let prelude = Prelude { trouble: plan.trouble, sequel: None };
        let run = self.watched(Closure::Program, prelude, &disk, plan, Promised::default());
        if !run.is_endless {
            self.calls_of_program = self.calls_of_program.max(disk.steps() - self.start.steps());
        }
        run
    }

    fn watched(
        &mut self,
        closure: Closure,
        prelude: Prelude,
        disk: &SimDisk,
        plan: Plan,
        promised: Promised,
    ) -> Run {
        let is_disturbed = prelude != Prelude::default();
        self.begin(disk, is_disturbed.then(|| History::of_run(self.seed, prelude)));
        let (watch, verdict) =
            Watch::over(disk, plan, promised, || self.subject.run(closure, disk, promised.count));
        let is_endless = disk.state().call_limit.is_reached();
        Run { watch, verdict: unless_endless(disk, verdict), is_endless }
    }

    /// A run without a `history` is the program as the user wrote it, and has no limits.
    fn begin(&mut self, disk: &SimDisk, history: Option<History>) {
        self.runs += 1;
        self.watchdog.begin_run(history);
        if history.is_some() {
            let limit = CallLimit::new(self.calls_of_program, disk.used_bytes());
            disk.state().call_limit = limit;
        }
    }
}

/// Ends the limit. The closure may have caught the panic that was to stop it, so its verdict does not tell.
fn unless_endless(disk: &SimDisk, verdict: Verdict) -> Verdict {
    let limit = std::mem::replace(&mut disk.state().call_limit, CallLimit::NONE);
    if limit.is_reached() { Err(TOO_MANY_CALLS.to_string()) } else { verdict }
}
