//! Runs the check on the states that `order` gives, and turns its failures into findings.
//!
//! Checks run in batches, and their verdicts count in the order of their states. So a budget in states gives the
//! same result on any number of cores. Invariant: each finding has failed while no other check ran. If a failure
//! does not repeat then, the checks disturb each other, and none of their earlier verdicts counts.

mod cause;
mod order;
mod story;
pub(super) mod unsynced;

use std::collections::{BTreeMap, BTreeSet};
use std::hash::{DefaultHasher, Hash, Hasher};
use std::rc::Rc;
use std::time::Duration;

use stonelog::internals::recorded::{Crash, CrashPoint, Model, Recording, TreeEntry};

pub(super) use cause::Cause;
pub(super) use order::Coverage;

use super::Arguments;
use super::recording::Recorded;
use super::report::{Refusal, Solitude};
use super::running::{Checks, State, Stopwatch, Verdict};
use crate::cancel::Delay;
use crate::progress::Progress;
use order::{Moment, Order};

/// A batch has so many states for each core, so that few cores wait at its end.
const STATES_PER_CORE: usize = 4;
/// Among so many crashes of its point, a failure looks for a simpler one.
const WEIGHED_CRASHES: usize = 600;
/// It runs the check on so many of them, and on so many with the same cause.
const SIMPLER_CRASHES: usize = 32;
const SIMPLER_CRASHES_PER_CAUSE: usize = 4;
/// Each finding keeps a copy of the files.
const MOST_FINDINGS: usize = 20;

/// The simplest failure with one cause.
pub(super) struct Finding {
    pub(super) cause: Cause,
    pub(super) refusal: Refusal,
    pub(super) story: Vec<String>,
    pub(super) state: State,
    /// Whether a crash at the same point also fails in the model of ext4.
    pub(super) fails_on_ext4: bool,
    /// The failed states that have this cause.
    pub(super) states: u64,
}

#[derive(Default)]
pub(super) struct Searched {
    /// The distinct states whose verdict counts.
    pub(super) states: u64,
    pub(super) time: Duration,
    pub(super) coverage: Coverage,
    pub(super) findings: Vec<Finding>,
}

pub(super) fn search(
    arguments: &Arguments,
    recorded: &Recorded,
    checks: &mut Checks<'_>,
    signal: &Delay,
    progress: &Progress,
) -> Result<Searched, String> {
    let mut order = Order::new(&recorded.recording, arguments.model.into(), arguments.seed);
    let mut search = Search {
        arguments,
        recorded,
        checks,
        signal,
        progress,
        stopwatch: Stopwatch::start(),
        seen: BTreeSet::new(),
        batch: Vec::new(),
        verdicts: BTreeMap::new(),
        result: Searched::default(),
    };
    let ending = match order.visit_all(&mut |point, crash| search.visit(point, crash)) {
        Ok(()) | Err(Stop::Budget) => search.check_batch(),
        stopped => stopped,
    };
    let mut coverage = order.coverage();
    match ending {
        Ok(()) | Err(Stop::Budget) => {}
        Err(Stop::Findings) => coverage.is_complete = false,
        Err(Stop::Error(why)) => return Err(why),
        Err(Stop::Collision) => {
            checks.isolate(Solitude::Collision);
            return self::search(arguments, recorded, checks, signal, progress);
        }
    }
    Ok(Searched { time: search.stopwatch.elapsed(), coverage, ..search.result })
}

enum Stop {
    Budget,
    Findings,
    Collision,
    Error(String),
}

impl From<String> for Stop {
    fn from(why: String) -> Stop {
        Stop::Error(why)
    }
}

struct Candidate {
    point: Rc<CrashPoint>,
    crash: Crash,
    state: State,
    key: u64,
}

impl Candidate {
    fn new(point: &Rc<CrashPoint>, crash: Crash) -> Candidate {
        let state = State { tree: point.tree(crash), promises: point.promises() };
        let mut hasher = DefaultHasher::new();
        state.promises.hash(&mut hasher);
        for entry in &state.tree {
            (&entry.path, entry.mode, entry.bytes.as_ref().map(|bytes| bytes.hash)).hash(&mut hasher);
        }
        Candidate { point: point.clone(), crash, state, key: hasher.finish() }
    }
}

struct Search<'a, 'b> {
    arguments: &'a Arguments,
    recorded: &'a Recorded,
    checks: &'a mut Checks<'b>,
    signal: &'a Delay,
    progress: &'a Progress,
    stopwatch: Stopwatch,
    /// The key of each state that has come into a batch.
    seen: BTreeSet<u64>,
    batch: Vec<Candidate>,
    /// It has a failure only if the check has run alone.
    verdicts: BTreeMap<u64, Verdict>,
    result: Searched,
}

impl Search<'_, '_> {
    fn visit(&mut self, point: &Rc<CrashPoint>, crash: Crash) -> Result<bool, Stop> {
        if self.signal.is_cancelled() {
            return Err(Stop::Error("cancelled".to_string()));
        }
        let time = self.stopwatch.elapsed();
        // Even the smallest budget checks a state.
        if self.arguments.time_budget().is_some_and(|budget| time >= budget) && !self.seen.is_empty() {
            return Err(Stop::Budget);
        }
        let candidate = Candidate::new(point, crash);
        if self.seen.contains(&candidate.key) {
            return Ok(false);
        }
        if self.arguments.states.is_some_and(|most| self.seen.len() as u64 >= most) {
            return Err(Stop::Budget);
        }
        self.seen.insert(candidate.key);
        self.batch.push(candidate);
        self.progress.searched(self.seen.len(), time);
        if self.checks.width() == 1 || self.batch.len() >= STATES_PER_CORE * self.checks.width() {
            self.check_batch()?;
        }
        Ok(true)
    }

    fn check_batch(&mut self) -> Result<(), Stop> {
        let mut batch = std::mem::take(&mut self.batch);
        while !batch.is_empty() {
            let was_alone = self.checks.width() == 1;
            let verdicts = self.checks.run_some(&batch.iter().map(|it| &it.state).collect::<Vec<_>>())?;
            for (candidate, verdict) in batch.drain(..verdicts.len()).zip(verdicts) {
                self.result.states += 1;
                let has_failed = verdict.is_some();
                if was_alone || !has_failed {
                    self.verdicts.insert(candidate.key, verdict);
                }
                if has_failed {
                    self.blame(candidate)?;
                }
            }
        }
        Ok(())
    }

    fn blame(&mut self, failed: Candidate) -> Result<(), Stop> {
        if self.count_if_known(&self.causes(&failed.point, failed.crash)) {
            return Ok(());
        }
        let refusal = self.verdict_alone(&failed)?.ok_or(Stop::Collision)?;
        let simpler = self.simplest_failure(&failed.point, failed.point.weight(failed.crash))?;
        let (simplest, refusal) = simpler.unwrap_or((failed, refusal));
        let causes = self.causes(&simplest.point, simplest.crash);
        if self.count_if_known(&causes) {
            return Ok(());
        }
        let cause = causes.into_iter().next().ok_or("a crash has no cause. This is a bug".to_string())?;
        let fails_on_ext4 = self.fails_on_ext4(&simplest)?;
        let story = story::tell(self.recorded, &simplest.point, simplest.crash);
        let findings = &mut self.result.findings;
        findings.push(Finding { cause, refusal, story, state: simplest.state, fails_on_ext4, states: 1 });
        if self.arguments.keep_going && findings.len() < MOST_FINDINGS { Ok(()) } else { Err(Stop::Findings) }
    }

    fn causes(&self, point: &CrashPoint, crash: Crash) -> Vec<Cause> {
        Cause::all(self.recorded.recording.events(), point, crash)
    }

    /// A known cause can hide another in the same state. The states that lose only that other one find it.
    fn count_if_known(&mut self, causes: &[Cause]) -> bool {
        let known = self.result.findings.iter_mut().find(|finding| causes.contains(&finding.cause));
        known.map(|finding| finding.states += 1).is_some()
    }

    fn verdict_alone(&mut self, candidate: &Candidate) -> Result<Verdict, String> {
        if let Some(verdict) = self.verdicts.get(&candidate.key) {
            return Ok(verdict.clone());
        }
        let verdict = self.checks.run_alone(&candidate.state)?;
        self.verdicts.insert(candidate.key, verdict.clone());
        Ok(verdict)
    }

    /// Looks at `point` for the crash that loses least and fails, among those that weigh less than `limit`.
    fn simplest_failure(
        &mut self,
        point: &Rc<CrashPoint>,
        limit: usize,
    ) -> Result<Option<(Candidate, Refusal)>, String> {
        let weighed = point.crashes(0).take(WEIGHED_CRASHES).map(|crash| (point.weight(crash), crash));
        let mut simpler: Vec<(usize, Crash)> = weighed.filter(|(weight, _)| *weight < limit).collect();
        simpler.sort_by_key(|(weight, _)| *weight);
        let mut keys = BTreeSet::new();
        let mut tries: BTreeMap<Vec<Cause>, usize> = BTreeMap::new();
        for (_, crash) in simpler {
            let of_cause = tries.entry(self.causes(point, crash)).or_default();
            if *of_cause == SIMPLER_CRASHES_PER_CAUSE || keys.len() == SIMPLER_CRASHES {
                continue;
            }
            let candidate = Candidate::new(point, crash);
            *of_cause += usize::from(keys.insert(candidate.key));
            if let Some(refusal) = self.verdict_alone(&candidate)? {
                return Ok(Some((candidate, refusal)));
            }
        }
        Ok(None)
    }

    fn fails_on_ext4(&mut self, failed: &Candidate) -> Result<bool, String> {
        if Model::from(self.arguments.model) != Model::Strict || failed.crash.is_kill() {
            return Ok(true);
        }
        let moment = Moment { position: failed.point.position(), is_inside: failed.crash.cut().is_some() };
        let point =
            Rc::new(moment.point(&mut self.recorded.recording.play(Model::Ext4, self.arguments.seed)));
        let mut crashes = point.crashes(0).take(WEIGHED_CRASHES).chain([failed.crash]);
        Ok(crashes.any(|crash| Candidate::new(&point, crash).key == failed.key)
            || self.verdict_alone(&Candidate::new(&point, point.worst_crash()))?.is_some()
            || self.simplest_failure(&point, usize::MAX)?.is_some())
    }
}

/// Gives `passes` the files and the number of promises of each state, until it returns `false`.
pub fn passes_each_state(
    recording: &Recording,
    model: Model,
    passes: &mut dyn FnMut(&[TreeEntry], usize) -> bool,
) -> bool {
    let mut visit = |point: &Rc<CrashPoint>, crash| {
        passes(&point.tree(crash), point.promises()).then_some(false).ok_or(())
    };
    Order::new(recording, model, 0).visit_all(&mut visit).is_ok()
}
