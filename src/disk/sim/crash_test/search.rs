//! Decides which crashes a test tries, and in which order.
//!
//! The stages of `tasks` take turns at the budget, and each picks its tasks at random. Invariant: what a task
//! leaves out becomes another task, or the report calls it sampled. So the search is complete exactly if no
//! required task is left, and none was cut short.

use std::collections::{BTreeMap, BTreeSet};

use super::explanation::{explain, explain_run, weight};
use super::failure::CrashFailure;
use super::history::{Closure, Crash, Ending, History, Prelude, Sequel, Trouble};
use super::point::{Choice, Point};
use super::report::{CrashReport, Extent, Sampled};
use super::runner::{Runner, Runs};
use super::sample::Sample;
use super::tasks::{Stage, Task, Tasks};
use super::troubles::{cut_writes, troubles};
use super::watch::{Step, Watch};
use crate::disk::sim::FaultError;
use crate::disk::sim::fingerprint::fingerprint;
use crate::disk::sim::random::{Chance, scramble};
use crate::support::mutant::{self, Mutant};

/// The most crashes among which a failure looks for a simpler one.
const SIMPLER_CRASHES: usize = 600;
/// The most points of one task. Each holds a copy of the disk.
const TASK_POINTS: usize = 128;
/// It takes time to find that a state is known. So many of those cost the budget one run.
const REPEATS_PER_RUN: u64 = 16;
/// After this many further seeds in a row without a new state, the search takes no more.
const IDLE_ROUNDS: u64 = 16;
/// A complete search goes on for at most this many runs. A test may set a huge budget only to be complete.
const MOST_FURTHER_RUNS: u64 = 50_000;
/// Runs with the same calls count as similar if both have at least this many promises, or equally many.
const MANY_PROMISES: usize = 3;

#[derive(Debug, Clone, Copy)]
pub(super) struct Limits {
    pub(super) seed: u64,
    pub(super) max_runs: u64,
    pub(super) has_faults: bool,
    pub(super) has_power_cuts: bool,
    pub(super) crashes_restarts: bool,
    pub(super) resumes: bool,
}

/// What has happened to a state.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
enum Seen {
    /// A second crash or a further seed left it, so the runs after it were not crashed.
    Checked,
    Continued,
}

pub(super) struct Search<'a> {
    runner: Runner<'a>,
    limits: Limits,
    chance: Chance,
    tasks: Tasks,
    seen: BTreeMap<u64, Seen>,
    /// The closure, the calls and the number of promises of each run after a crash whose faults are required.
    faulted: BTreeSet<(Closure, u64, usize)>,
    /// Those of the program without a fault.
    steps: Vec<Step>,
    repeats: u64,
    last_fruitful_round: u64,
    report: CrashReport,
}

impl<'a> Search<'a> {
    pub(super) fn new(runner: Runner<'a>, limits: Limits) -> Search<'a> {
        Search {
            runner,
            limits,
            chance: Chance::new(scramble(limits.seed)),
            tasks: Tasks::new(limits.seed, limits.max_runs),
            seen: BTreeMap::new(),
            faulted: BTreeSet::new(),
            steps: Vec::new(),
            repeats: 0,
            last_fruitful_round: 0,
            report: CrashReport::default(),
        }
    }

    pub(super) fn run(mut self) -> Result<CrashReport, CrashFailure> {
        self.report.is_complete = true;
        self.perform(&Task::at_each_point(Stage::PlainCrashes, Prelude::default()))?;
        // Otherwise, a search that its budget ends would try nothing of the optional stages.
        self.take_turns(true)?;
        while self.runs_left() > 0 && self.tasks.has_required() {
            self.take_turns(false)?;
        }
        self.report.is_complete &= !self.tasks.has_required();
        self.limits.max_runs -= self.runs_left().saturating_sub(MOST_FURTHER_RUNS);
        while self.runs_left() > 0 && self.tasks.next_stage(None).is_some() {
            self.take_turns(true)?;
        }
        if self.tasks.has(Stage::OtherLaterFaults) {
            self.report.sampled.insert(Sampled::LaterFaults);
        }
        self.report.states = self.seen.len() as u64;
        self.conclude()
    }

    pub(super) fn replay(mut self, history: History, text: &str) -> Result<CrashReport, CrashFailure> {
        self.runner.is_replay = true;
        let sample = Sample::One(history.last.point);
        let mut runs = self.runner.run(history.prelude, sample, 1);
        if runs.as_ref().is_some_and(|runs| runs.program.is_endless) {
            // The program may only be large. A run without the fault raises the limit, as in a search.
            self.runner.run(Prelude::default(), Sample::End, 1);
            runs = self.runner.run(history.prelude, sample, 1);
        }
        let runs = runs.ok_or_else(|| CrashFailure::unreached(text))?;
        check_runs(&runs)?;
        let point = runs.last().watch.points.first().ok_or_else(|| CrashFailure::unreached(text))?;
        let verdict = self.runner.crash_and_check(&runs, point, history.last);
        verdict.map_err(|message| explain(&runs, point, history.last, &message))?;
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

    /// A stage can fill a later one, which gets its turn in the same call.
    fn take_turns(&mut self, includes_optional: bool) -> Result<(), CrashFailure> {
        let mut earlier = None;
        while let Some(stage) = self.tasks.next_stage(earlier) {
            if includes_optional || !stage.is_optional() {
                self.take_turn(stage)?;
            }
            earlier = Some(stage);
        }
        Ok(())
    }

    fn take_turn(&mut self, stage: Stage) -> Result<(), CrashFailure> {
        let left = self.runs_left();
        let budget = if stage.is_optional() { left.min(MOST_FURTHER_RUNS) } else { left };
        let end = left - stage.share_of(budget);
        while self.runs_left() > end {
            let Some(task) = self.tasks.take(stage) else { break };
            self.perform(&task)?;
            if stage == Stage::FurtherSeeds && !self.tasks.has(stage) {
                self.report.further_seeds += 1;
                self.add_further_seed();
            }
        }
        Ok(())
    }

    fn perform(&mut self, task: &Task) -> Result<(), CrashFailure> {
        // With a small budget, one task must not use up the shares of all stages.
        let most_points = usize::try_from(self.limits.max_runs / 64).unwrap_or(TASK_POINTS);
        let Some(runs) = self.runner.run(task.prelude, task.sample, most_points.clamp(2, TASK_POINTS)) else {
            // The program has made other calls than in the run that found this crash.
            self.report.is_complete &= task.stage.is_optional();
            self.report.extent = Extent::Unrepeatable;
            return Ok(());
        };
        check_runs(&runs)?;
        let watch = &runs.last().watch;
        if task.is_first() {
            self.begin(task, watch);
        }
        if task.stage == Stage::PlainCrashes && watch.point_count != self.report.points.found {
            self.report.points.found = self.report.points.found.max(watch.point_count);
            self.report.extent = Extent::Unrepeatable;
        }
        self.add_the_rest(task, watch);
        for point in self.order(task, &watch.points) {
            if task.stage == Stage::PlainCrashes && self.runs_left() > 0 {
                self.report.points.tried += 1;
            }
            for crash in self.crashes(point, task.round).take(task.crashes.end).skip(task.crashes.start) {
                if self.runs_left() == 0 {
                    self.report.is_complete &= task.stage.is_optional();
                    return Ok(());
                }
                self.visit(task.stage, &runs, point, crash)?;
            }
        }
        Ok(())
    }

    /// Counts the first run of a prelude, and plans its faults.
    fn begin(&mut self, task: &Task, watch: &Watch) {
        let is_at_end = task.sample == Sample::End;
        match task.prelude.sequel {
            None if task.stage == Stage::PlainCrashes => self.begin_program(watch),
            None => self.report.faults.tried += u64::from(is_at_end && !task.stage.is_optional()),
            Some(Sequel { trouble: Some(_), .. }) => self.report.later_faults.tried += u64::from(is_at_end),
            Some(sequel @ Sequel { closure: Closure::Restart, .. }) => {
                self.report.restarts.tried += 1;
                self.add_later_faults(task.prelude, sequel, watch);
            }
            Some(sequel) if is_at_end => {
                self.report.resumes.tried += 1;
                self.add_later_faults(task.prelude, sequel, watch);
            }
            Some(_) => {}
        }
    }

    fn begin_program(&mut self, watch: &Watch) {
        self.report.points.found = watch.point_count;
        self.steps.clone_from(&watch.steps);
        for trouble in self.troubles(watch) {
            let stage = match trouble {
                Trouble::FailedSync { .. } | Trouble::FullDisk { .. } => Stage::EndsAfterMainFaults,
                Trouble::FailedStep { .. } | Trouble::FailedRead { .. } => Stage::EndsAfterOtherFaults,
            };
            self.report.faults.found += 1;
            self.tasks.add(Task::at_the_end(stage, Prelude { trouble: Some(trouble), sequel: None }));
        }
        if self.has_cuts_beyond_edges() {
            self.report.sampled.insert(Sampled::Cuts);
        }
        if self.limits.has_power_cuts {
            self.report.sampled.insert(Sampled::Losses);
        }
        self.add_further_seed();
    }

    fn troubles(&self, watch: &Watch) -> Vec<Trouble> {
        if self.limits.has_faults { troubles(watch) } else { Vec::new() }
    }

    fn has_cuts_beyond_edges(&self) -> bool {
        self.steps.iter().filter_map(|step| step.write).any(|span| {
            let causes = [
                (true, span.cuts_by_kill()),
                (self.limits.has_power_cuts, span.cuts_by_power_cut()),
                (self.limits.has_faults, span.cuts_by_fault(FaultError::Io)),
                (self.limits.has_faults, span.cuts_by_fault(FaultError::StorageFull)),
            ];
            causes.iter().any(|(is_tried, cuts)| *is_tried && cuts.has_more_than_edges())
        })
    }

    /// Plans the next round of cuts and random losses, as long as those find new states.
    fn add_further_seed(&mut self) {
        let round = self.report.further_seeds + 1;
        if self.report.sampled.is_empty() || round > self.last_fruitful_round + IDLE_ROUNDS {
            return;
        }
        self.tasks.add(Task { round, ..Task::at_each_point(Stage::FurtherSeeds, Prelude::default()) });
        if self.limits.has_faults {
            for trouble in cut_writes(&self.steps, round, self.limits.seed) {
                let prelude = Prelude { trouble: Some(trouble), sequel: None };
                self.tasks.add(Task::at_the_end(Stage::FurtherSeeds, prelude));
            }
        }
    }

    /// Plans the faults of a run after a crash. Most of those runs do the same, so only the first is required.
    fn add_later_faults(&mut self, prelude: Prelude, sequel: Sequel, watch: &Watch) {
        let kind = (sequel.closure, watch.operations.finish(), watch.promised.count.min(MANY_PROMISES));
        let is_new = self.faulted.insert(kind);
        let stage = if is_new { Stage::EndsAfterLaterFaults } else { Stage::OtherLaterFaults };
        for trouble in self.troubles(watch) {
            let sequel = Some(Sequel { trouble: Some(trouble), ..sequel });
            self.report.later_faults.found += 1;
            self.tasks.add(Task::at_the_end(stage, Prelude { sequel, ..prelude }));
        }
    }

    /// Adds tasks for the points and the crashes that `task` does not try.
    fn add_the_rest(&mut self, task: &Task, watch: &Watch) {
        let has_more = |point| self.crashes(point, task.round).nth(task.crashes.end).is_some();
        let has_more_crashes = watch.points.iter().any(has_more);
        if task.sample == Sample::End {
            if let Some(rest) =
                task.at_the_other_points().filter(|_| has_more_crashes || watch.point_count > 1)
            {
                self.tasks.add(rest);
            }
            return;
        }
        for sample in watch.left_out.iter().filter(|_| !mutant::on(Mutant::CrashTestRestDropped)) {
            self.tasks.add(Task { sample: *sample, ..task.clone() });
        }
        if has_more_crashes {
            self.tasks.add(task.with_next_crashes(watch.plan.sample));
        }
    }

    /// The earliest failure is the easiest to read. But the end of the budget must not favour early points.
    fn order<'p>(&mut self, task: &Task, points: &'p [Point]) -> Vec<&'p Point> {
        let mut order: Vec<&Point> = points.iter().collect();
        if (points.len() * task.crashes.len()) as u64 > self.runs_left() {
            for last in 1..order.len() {
                order.swap(last, self.chance.below_length(last + 1));
            }
        }
        order
    }

    fn crashes(&self, point: &Point, round: u64) -> Box<dyn Iterator<Item = Crash>> {
        point.crashes(Choice { seed: self.limits.seed, round, has_power_cuts: self.limits.has_power_cuts })
    }

    /// Checks one state unless it is known, and plans the runs after it.
    fn visit(&mut self, stage: Stage, runs: &Runs, point: &Point, crash: Crash) -> Result<(), CrashFailure> {
        let disk = point.crash(crash);
        let promised = if mutant::on(Mutant::CrashTestPromisesIgnored) { 0 } else { point.promised.digest };
        let key = fingerprint(&disk) ^ promised;
        let known = self.seen.get(&key).copied();
        let steps = disk.mutations();
        if known.is_some() {
            self.repeats += 1;
        } else if let Err(message) = self.runner.check(runs, point, crash, &disk) {
            return Err(self.simplest_failure(runs, point, crash, &message));
        } else if stage == Stage::FurtherSeeds {
            self.last_fruitful_round = self.report.further_seeds + 1;
        }
        if runs.sequel.is_some() || stage.is_optional() {
            self.seen.entry(key).or_insert(Seen::Checked);
        } else if known != Some(Seen::Continued) {
            self.seen.insert(key, Seen::Continued);
            let may_have_written = known.is_some() || disk.mutations() > steps;
            self.add_sequels(stage, runs.prelude, crash, may_have_written);
        }
        Ok(())
    }

    fn add_sequels(&mut self, stage: Stage, prelude: Prelude, crash: Crash, restart_may_write: bool) {
        let is_plain = stage == Stage::PlainCrashes;
        let then = |closure| Prelude { sequel: Some(Sequel { crash, closure, trouble: None }), ..prelude };
        // Even a restart that only reads can meet a fault, or a power cut that takes what the kill has left.
        let can_meet_more =
            crash.ending == Ending::Kill && (self.limits.has_power_cuts || self.limits.has_faults);
        let is_worth_crashing = self.limits.crashes_restarts && (restart_may_write || can_meet_more);
        if is_worth_crashing && !mutant::on(Mutant::CrashTestRestartUncrashed) {
            let stage = if is_plain { Stage::RestartsAfterPlainCrashes } else { Stage::OtherRestarts };
            self.report.restarts.found += 1;
            self.tasks.add(Task::at_each_point(stage, then(Closure::Restart)));
        }
        if self.limits.resumes {
            let stage = if is_plain { Stage::EndsAfterResumes } else { Stage::OtherResumes };
            self.report.resumes.found += 1;
            self.tasks.add(Task::at_the_end(stage, then(Closure::Program)));
        }
    }

    /// The restart has failed after `crash`. Finds the crash that loses least, and fails too.
    fn simplest_failure(&mut self, runs: &Runs, point: &Point, crash: Crash, message: &str) -> CrashFailure {
        let limit = if mutant::on(Mutant::CrashTestUnsimplified) { 0 } else { weight(point, crash) };
        let weighed = self.crashes(point, 0).take(SIMPLER_CRASHES).map(|crash| (weight(point, crash), crash));
        let mut simpler: Vec<(usize, Crash)> = weighed.filter(|(weight, _)| *weight < limit).collect();
        simpler.sort_by_key(|(weight, _)| *weight);
        for (_, crash) in simpler {
            if let Err(message) = self.runner.crash_and_check(runs, point, crash) {
                return explain(runs, point, crash, &message);
            }
        }
        explain(runs, point, crash, message)
    }
}

/// Only a fault in the same run excuses an error, and nothing excuses an endless loop.
fn check_runs(runs: &Runs) -> Result<(), CrashFailure> {
    if runs.prelude.trouble.is_none() {
        runs.program.verdict.as_ref().map_err(|message| CrashFailure::of_program(message))?;
        if runs.program.watch.steps.is_empty() {
            return Err(CrashFailure::unused_by_program());
        }
    }
    let last = runs.last();
    match &last.verdict {
        Err(message) if last.is_endless || last.watch.plan.trouble.is_none() => {
            Err(explain_run(runs, message))
        }
        _ => Ok(()),
    }
}
