//! Decides which crashes a test tries, and in which order.
//!
//! A task is one run, with a sample of its crash points. Tasks wait in stages, the simplest first. The stages
//! take turns at the budget, and each picks its tasks at random. Invariant: what a task leaves out becomes
//! another task. So the search is complete exactly if no task is left, and none was cut short.

use std::collections::BTreeMap;
use std::ops::Range;

use super::explanation::{explain, weight};
use super::failure::CrashFailure;
use super::history::{Crash, Ending, History, Prelude};
use super::report::{CrashReport, Extent};
use super::runner::{Runner, Runs};
use super::sample::Sample;
use super::watch::Point;
use crate::disk::sim::fingerprint::fingerprint;
use crate::disk::sim::loss::each_loss;
use crate::disk::sim::random::{Chance, scramble};
use crate::support::mutant::{self, Mutant};

/// The first endings of each point: a kill, and the loss of all unsynced changes, or of none.
const PLAIN_ENDINGS: usize = 3;
/// The most endings that one task tries at a point.
const TASK_ENDINGS: usize = 48;
/// The most endings among which a failure looks for a simpler one.
const SIMPLER_ENDINGS: usize = 600;
/// The most points of one task. Each holds a copy of the disk.
const TASK_POINTS: usize = 128;
const RANDOM_LOSSES: u64 = 3;
/// It takes time to find that a state is known. So many of those cost the budget one run.
const REPEATS_PER_RUN: u64 = 16;

#[derive(Debug, Clone, Copy)]
pub(super) struct Limits {
    pub(super) seed: u64,
    pub(super) max_runs: u64,
    pub(super) has_faults: bool,
    pub(super) has_power_cuts: bool,
}

#[derive(Debug, Clone, Copy, PartialEq, Eq, PartialOrd, Ord)]
enum Stage {
    PlainCrashes,
    PartialLosses,
    RestartsAfterPlainCrashes,
    /// Plain crashes at the end of a run with a fault. They are cheap, so each fault gets them.
    EndsAfterFaults,
    Faults,
    OtherRestarts,
}

impl Stage {
    /// Most bugs show after a plain crash, so those get most of a round's budget.
    const fn share_of(self, budget: u64) -> u64 {
        budget.div_ceil(match self {
            Stage::PlainCrashes => 2,
            Stage::EndsAfterFaults => 4,
            _ => 16,
        })
    }
}

#[derive(Debug, Clone)]
struct Task {
    stage: Stage,
    prelude: Prelude,
    sample: Sample,
    /// The positions in each point's list of endings.
    endings: Range<usize>,
}

impl Task {
    const fn first(stage: Stage, prelude: Prelude) -> Task {
        let (sample, end) = match stage {
            Stage::PlainCrashes => (Sample::ALL, PLAIN_ENDINGS),
            Stage::EndsAfterFaults => (Sample::End, PLAIN_ENDINGS),
            _ => (Sample::ALL, TASK_ENDINGS),
        };
        Task { stage, prelude, sample, endings: 0..end }
    }

    fn is_first(&self) -> bool {
        [Sample::ALL, Sample::End].contains(&self.sample) && self.endings.start == 0
    }
}

/// What has happened to a state.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
enum Seen {
    /// A crashed restart left it, so its own restart was not crashed.
    AfterRestart,
    AfterProgram,
}

pub(super) struct Search<'a> {
    runner: Runner<'a>,
    limits: Limits,
    chance: Chance,
    tasks: BTreeMap<Stage, Vec<Task>>,
    seen: BTreeMap<u64, Seen>,
    repeats: u64,
    report: CrashReport,
}

impl<'a> Search<'a> {
    pub(super) fn new(runner: Runner<'a>, limits: Limits) -> Search<'a> {
        Search {
            runner,
            limits,
            chance: Chance::new(limits.seed),
            tasks: BTreeMap::new(),
            seen: BTreeMap::new(),
            repeats: 0,
            report: CrashReport::default(),
        }
    }

    pub(super) fn run(mut self) -> Result<CrashReport, CrashFailure> {
        self.report.is_complete = true;
        self.perform(&Task::first(Stage::PlainCrashes, Prelude::default()))?;
        while self.runs_left() > 0 && self.has_tasks() {
            let budget = self.runs_left();
            // A stage can fill a later one, which must have its turn in the same round.
            let mut next = self.tasks.keys().next().copied();
            while let Some(stage) = next {
                self.take_turn(stage, stage.share_of(budget))?;
                next = self.tasks.keys().copied().find(|later| *later > stage);
            }
        }
        self.report.is_complete &= !self.has_tasks();
        self.report.states = self.seen.len() as u64;
        self.conclude()
    }

    pub(super) fn replay(mut self, text: &str) -> Result<CrashReport, CrashFailure> {
        let history = History::parse(text).ok_or_else(|| CrashFailure::no_history(text))?;
        let runs = self.runner.run(history.prelude, Sample::One(history.last.point), 1);
        let runs = runs.ok_or_else(|| CrashFailure::unreached(text))?;
        check_runs(&runs)?;
        let point = runs.last().watch.points.first().ok_or_else(|| CrashFailure::unreached(text))?;
        let verdict = self.runner.crash_and_check(&runs, point, history.last.ending);
        verdict.map_err(|message| explain(&runs, Some((point, history.last.ending)), &message))?;
        self.report.states = 1;
        self.report.extent = Extent::Replay;
        self.conclude()
    }

    fn conclude(self) -> Result<CrashReport, CrashFailure> {
        if self.report.states == 0 {
            return Err(CrashFailure::no_budget(self.limits.max_runs));
        }
        if !self.runner.has_restart_used_disk {
            return Err(CrashFailure::unused_by_restart());
        }
        Ok(self.report)
    }

    fn runs_left(&self) -> u64 {
        self.limits.max_runs.saturating_sub(self.runner.runs + self.repeats / REPEATS_PER_RUN)
    }

    fn has_tasks(&self) -> bool {
        self.tasks.values().any(|tasks| !tasks.is_empty())
    }

    fn add(&mut self, task: Task) {
        self.tasks.entry(task.stage).or_default().push(task);
    }

    fn take_turn(&mut self, stage: Stage, share: u64) -> Result<(), CrashFailure> {
        let end = self.runs_left().saturating_sub(share);
        while self.runs_left() > end {
            let Some(tasks) = self.tasks.get_mut(&stage).filter(|tasks| !tasks.is_empty()) else { break };
            let task = tasks.swap_remove(self.chance.below_length(tasks.len()));
            self.perform(&task)?;
        }
        Ok(())
    }

    fn perform(&mut self, task: &Task) -> Result<(), CrashFailure> {
        // With a small budget, one task must not use up the shares of all stages.
        let most_points = usize::try_from(self.limits.max_runs / 64).unwrap_or(TASK_POINTS);
        let Some(runs) = self.runner.run(task.prelude, task.sample, most_points.clamp(2, TASK_POINTS)) else {
            // The program has made other calls than in the run that found this crash.
            self.report.is_complete = false;
            self.report.extent = Extent::Unrepeatable;
            return Ok(());
        };
        check_runs(&runs)?;
        if task.is_first() {
            self.begin(task, &runs);
        }
        self.add_the_rest(task, &runs);
        for point in self.order(task, &runs.last().watch.points) {
            let endings = self.endings(point).take(task.endings.end).skip(task.endings.start);
            for (index, ending) in endings.enumerate() {
                if self.runs_left() == 0 {
                    self.report.is_complete = false;
                    return Ok(());
                }
                if task.stage == Stage::PlainCrashes && index == 0 {
                    self.report.points.tried += 1;
                }
                self.visit(task.stage, &runs, point, ending)?;
            }
        }
        Ok(())
    }

    /// Notes the first run after a prelude.
    fn begin(&mut self, task: &Task, runs: &Runs<'_>) {
        match task.stage {
            Stage::PlainCrashes => {
                self.report.points.found = runs.program.watch.point_count;
                let troubles =
                    if self.limits.has_faults { runs.program.watch.troubles() } else { Vec::new() };
                self.report.faults.found = troubles.len() as u64;
                for trouble in troubles {
                    self.add(Task::first(
                        Stage::EndsAfterFaults,
                        Prelude { trouble: Some(trouble), crash: None },
                    ));
                }
            }
            Stage::EndsAfterFaults => self.report.faults.tried += 1,
            Stage::RestartsAfterPlainCrashes | Stage::OtherRestarts => self.report.restarts.tried += 1,
            Stage::PartialLosses | Stage::Faults => {}
        }
    }

    /// Adds tasks for the points and the endings that `task` does not try.
    fn add_the_rest(&mut self, task: &Task, runs: &Runs<'_>) {
        if task.stage == Stage::EndsAfterFaults {
            return self.add(Task::first(Stage::Faults, task.prelude));
        }
        let watch = &runs.last().watch;
        for sample in watch.left_out.iter().filter(|_| !mutant::on(Mutant::CrashTestRestDropped)) {
            self.add(Task { sample: *sample, ..task.clone() });
        }
        let next = task.endings.end;
        if watch.points.iter().any(|point| self.endings(point).nth(next).is_some()) {
            let stage = task.stage.max(Stage::PartialLosses);
            let endings = next..next + TASK_ENDINGS;
            self.add(Task { stage, prelude: task.prelude, sample: watch.plan.sample, endings });
        }
    }

    /// The earliest failure is the easiest to read. But the end of the budget must not favour early points.
    fn order<'p>(&mut self, task: &Task, points: &'p [Point]) -> Vec<&'p Point> {
        let mut order: Vec<&Point> = points.iter().collect();
        if (points.len() * task.endings.len()) as u64 > self.runs_left() {
            for last in 1..order.len() {
                order.swap(last, self.chance.below_length(last + 1));
            }
        }
        order
    }

    /// Each way to crash at `point`. The newest changes come first, because older points have tried the others.
    fn endings(&self, point: &Point) -> impl Iterator<Item = Ending> + use<> {
        let pending = point.disk.pending();
        let first_seed = scramble(self.limits.seed ^ scramble(point.number + 1)) % 1_000_000;
        let losses = each_loss((0..pending).rev(), first_seed..first_seed + RANDOM_LOSSES);
        let count = match pending {
            _ if !self.limits.has_power_cuts => 0,
            // The cache can still hold what a failed sync has lost.
            0 => 1,
            _ => usize::MAX,
        };
        std::iter::once(Ending::Kill).chain(losses.take(count).map(Ending::PowerCut))
    }

    /// Checks one state unless it is known, and plans the crashes of its restart.
    fn visit(
        &mut self,
        stage: Stage,
        runs: &Runs<'_>,
        point: &Point,
        ending: Ending,
    ) -> Result<(), CrashFailure> {
        let disk = point.crash(ending);
        let promised = if mutant::on(Mutant::CrashTestPromisesIgnored) { 0 } else { point.promised.digest };
        let key = fingerprint(&disk) ^ promised;
        let known = self.seen.get(&key).copied();
        let steps = disk.mutations();
        if known.is_some() {
            self.repeats += 1;
        } else if let Err(message) = self.runner.check(runs, point, &disk) {
            return Err(self.simplest_failure(runs, point, ending, &message));
        }
        if runs.restart.is_some() {
            self.seen.entry(key).or_insert(Seen::AfterRestart);
            return Ok(());
        }
        self.seen.insert(key, Seen::AfterProgram);
        let can_lead_further = match known {
            None => disk.mutations() > steps || (ending == Ending::Kill && self.limits.has_power_cuts),
            Some(seen) => seen == Seen::AfterRestart,
        };
        if can_lead_further && !mutant::on(Mutant::CrashTestRestartUncrashed) {
            let is_plain = stage == Stage::PlainCrashes;
            let stage = if is_plain { Stage::RestartsAfterPlainCrashes } else { Stage::OtherRestarts };
            let crash = Some(Crash { point: point.number, ending });
            self.report.restarts.found += 1;
            self.add(Task::first(stage, Prelude { crash, ..runs.prelude }));
        }
        Ok(())
    }

    /// The restart has failed after `ending`. Finds the ending that loses least, and fails too.
    fn simplest_failure(
        &mut self,
        runs: &Runs<'_>,
        point: &Point,
        ending: Ending,
        message: &str,
    ) -> CrashFailure {
        let limit = if mutant::on(Mutant::CrashTestUnsimplified) { 0 } else { weight(point, ending) };
        let weighed = self.endings(point).take(SIMPLER_ENDINGS).map(|ending| (weight(point, ending), ending));
        let mut simpler: Vec<(usize, Ending)> = weighed.filter(|(weight, _)| *weight < limit).collect();
        simpler.sort_by_key(|(weight, _)| *weight);
        for (_, ending) in simpler {
            if let Err(message) = self.runner.crash_and_check(runs, point, ending) {
                return explain(runs, Some((point, ending)), &message);
            }
        }
        explain(runs, Some((point, ending)), message)
    }
}

/// Only a fault excuses an error of the program, and nothing excuses one of the restart.
fn check_runs(runs: &Runs<'_>) -> Result<(), CrashFailure> {
    if runs.prelude.trouble.is_none() {
        runs.program.verdict.as_ref().map_err(|message| CrashFailure::of_program(message))?;
        if runs.program.watch.steps.is_empty() {
            return Err(CrashFailure::unused_by_program());
        }
    }
    match runs.restart.as_ref().map(|restart| &restart.verdict) {
        Some(Err(message)) => Err(explain(runs, None, message)),
        _ => Ok(()),
    }
}
