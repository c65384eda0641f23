//! Starts a child, kills it in a chosen phase, checks the log, and repeats this.
//!
//! Each round kills a child in one phase, and the rounds go through all phases. Sometimes the kill
//! comes too early or too late. Then another round tries the same phase, so that at least one kill
//! interrupts each phase. SIGKILL does not affect the page cache. [`power`](super::power) tests a
//! disk that stops.

use std::collections::{BTreeMap, BTreeSet};
use std::io::Write;
use std::time::{Duration, Instant, SystemTime, UNIX_EPOCH};

use super::check::{Openings, go_on, leave_half_a_batch, open_and_check};
use super::child::variable;
use super::child::{self, Lives, Work};
use super::machine::{Place, place, run_in};
use super::model::Model;
use super::parent::{Aim, Habits, Running, strike};
use super::phase::Phase;
use super::scratch::Scratch;
use testkit::dice::Dice;
use testkit::mounted::Filesystem;
use testkit::search;

const MINUTES: &str = "STONELOG_MINUTES";
const ROUNDS: u32 = 26;
/// The maximum number of extra rounds for phases that no kill has interrupted yet.
const MORE_ROUNDS: u32 = 200;

/// The seed of this run. The timing of real processes never repeats, so there is no fixed seed.
pub fn seed() -> u64 {
    let clock = || SystemTime::now().duration_since(UNIX_EPOCH).unwrap().as_nanos() as u64;
    let seed = search::chosen_seed().unwrap_or_else(clock);
    search::announce(seed, 1);
    seed
}

/// Prints a line even if the test harness captures the output.
pub fn tell(words: &str) {
    let _ = std::io::stderr().write_all(format!("{words}\n").as_bytes());
}

/// For each phase, the number of rounds in which a kill interrupted the phase.
#[derive(Debug, Default)]
pub struct Histogram(BTreeMap<Phase, u32>);

impl Histogram {
    pub fn add(&mut self, under_way: &BTreeSet<Phase>) {
        under_way.iter().for_each(|phase| *self.0.entry(*phase).or_default() += 1);
    }

    pub fn missed(&self) -> Vec<Phase> {
        Phase::all().into_iter().filter(|phase| !self.0.contains_key(phase)).collect()
    }

    pub fn show(&self) -> String {
        let count = |phase: Phase| self.0.get(&phase).copied().unwrap_or(0);
        let bars: Vec<String> =
            Phase::all().into_iter().map(|phase| format!("{phase} {}", count(phase))).collect();
        bars.join(", ")
    }
}

#[derive(Debug, Default)]
struct Tally {
    rounds: u32,
    torn: u32,
    left_for_the_next_child: u32,
    copied_by_children: u64,
    acknowledged: usize,
}

/// The state of a run with many rounds. The run uses several logs, one after the other.
struct Rounds {
    seed: u64,
    /// The filesystem for the log. If there is no `Place`, the log is in the usual directory for
    /// temporary files.
    place: Option<Place>,
    dice: Dice,
    scratch: Scratch,
    model: Model,
    lives: Lives,
    habits: Habits,
    histogram: Histogram,
    tally: Tally,
    openings: Openings,
}

const REPLAY: &str = "a_killed_process";

fn scratch(seed: u64, place: Option<&Place>) -> Scratch {
    match place {
        Some(place) => Scratch::on(&place.directory, Some(place.keep.clone()), seed, REPLAY),
        None => Scratch::new(seed, REPLAY),
    }
}

impl Rounds {
    fn new(seed: u64, place: Option<Place>) -> Rounds {
        Rounds {
            seed,
            dice: Dice::new(seed),
            scratch: scratch(seed, place.as_ref()),
            place,
            model: Model::default(),
            lives: Lives::default(),
            habits: Habits::default(),
            histogram: Histogram::default(),
            tally: Tally::default(),
            openings: Openings::default(),
        }
    }

    fn begin_anew(&mut self) {
        self.scratch = scratch(self.seed, self.place.as_ref());
        self.tally.acknowledged += std::mem::take(&mut self.model).acknowledged;
    }

    /// Starts a child and tries to kill it during `phase`.
    fn run_and_kill(&mut self, phase: Phase) -> Result<(), String> {
        self.tally.rounds += 1;
        let aim = Aim::at(phase, &mut self.dice);
        let command = child::command(&self.scratch.log(), self.lives.take(), self.dice.seed(), Work::Cycles);
        let (model, tally) = (&mut self.model, &mut self.tally);
        let under_way =
            strike(&mut Running::start(command), &aim, &mut self.habits, Running::kill, |_, said| {
                if let super::said::Said::Open { copied, .. } = said {
                    tally.copied_by_children += copied;
                }
                model.hear(said)
            })?;
        self.histogram.add(&under_way);
        Ok(())
    }

    /// Kills a child in this phase. If `looks` is true, this process then checks the log. If
    /// `looks` is false, this process leaves the log unopened for the next child.
    fn round(&mut self, phase: Phase, looks: bool) -> Result<(), String> {
        match phase {
            Phase::Begin => self.begin_anew(),
            // The phase `Recover` needs a crashed log. If the kill came before the first record, or
            // after the log was closed, there is nothing to recover. Then try again.
            Phase::Recover => {
                while child::phase_of_opening(&self.scratch.log()) != Phase::Recover {
                    self.run_and_kill(Phase::Append)?;
                }
            }
            _ => {}
        }
        self.run_and_kill(phase)?;
        let life = self.lives.take();
        if self.dice.one_in(3) {
            self.tally.torn += u32::from(leave_half_a_batch(&self.scratch.log(), life)?);
        }
        if !looks {
            self.tally.left_for_the_next_child += 1;
            return Ok(());
        }
        self.scratch.copy_evidence();
        let log = open_and_check(&mut self.model, &self.scratch, &mut self.dice, &mut self.openings)?;
        go_on(&mut self.model, log, life, &mut self.dice)?;
        // Start a new log only in half of the rounds. So some logs crash many times.
        if self.dice.one_in(2) {
            self.begin_anew();
        }
        Ok(())
    }

    /// Checks the log after the last round, and prints what was tested.
    fn finish(&mut self) {
        open_and_check(&mut self.model, &self.scratch, &mut self.dice, &mut self.openings)
            .unwrap_or_else(|what| panic!("after the last round: {what}"));
        self.tally.acknowledged += self.model.acknowledged;
        tell(&format!("kills landed in: {}", self.histogram.show()));
        tell(&format!("seed {}: {:?} {:?}", self.seed, self.tally, self.openings));
        assert!(self.tally.acknowledged > 0 && self.openings.recoveries > 0, "it tested nothing");
    }
}

#[test]
fn a_killed_process_loses_nothing_that_was_acknowledged() {
    let mut run = Rounds::new(seed(), None);
    let mut aims: Vec<Phase> = Vec::new();
    loop {
        let asked_for = run.tally.rounds < ROUNDS;
        let missed = run.histogram.missed();
        let goes_on = run.tally.rounds < ROUNDS + MORE_ROUNDS;
        if !asked_for && (missed.is_empty() || !goes_on) {
            break;
        }
        if aims.is_empty() {
            aims = run.dice.shuffled(&if asked_for { Phase::all() } else { missed });
        }
        let phase = aims.pop().unwrap();
        let looks = !run.dice.one_in(3);
        let number = run.tally.rounds;
        run.round(phase, looks).unwrap_or_else(|what| panic!("round {number} of {ROUNDS}, {phase}: {what}"));
    }
    run.finish();
    assert!(run.histogram.missed().is_empty(), "no kill landed in {:?}", run.histogram.missed());
}

/// Kills child processes at random moments, with the log on `filesystem`. Runs for ten minutes,
/// unless `STONELOG_MINUTES` sets another duration.
fn ten_minutes_on(filesystem: Filesystem) {
    run_in(filesystem, 320, "rounds::inside", "run as root, with loop devices and the mkfs programs");
}

#[test]
#[ignore = "runs in the mount namespace that the others make; does nothing by itself"]
fn inside() {
    let Some(place) = place() else { return };
    let minutes = variable(MINUTES).unwrap_or(10);
    let end = Instant::now() + Duration::from_secs(minutes * 60);
    tell(&format!("kills at random for {minutes} minutes on {}", place.kind));
    let mut run = Rounds::new(seed(), Some(place));
    let mut aims = Vec::new();
    while Instant::now() < end {
        if aims.is_empty() {
            aims = run.dice.shuffled(&Phase::all());
        }
        let (phase, looks) = (aims.pop().unwrap(), !run.dice.one_in(3));
        let number = run.tally.rounds;
        run.round(phase, looks).unwrap_or_else(|what| panic!("round {number}, {phase}: {what}"));
    }
    run.finish();
}

#[test]
#[ignore = "takes ten minutes"]
fn ten_minutes_on_ext3() {
    ten_minutes_on(Filesystem::Ext3);
}

#[test]
#[ignore = "takes ten minutes"]
fn ten_minutes_on_ext4() {
    ten_minutes_on(Filesystem::Ext4);
}

#[test]
#[ignore = "takes ten minutes"]
fn ten_minutes_on_xfs() {
    ten_minutes_on(Filesystem::Xfs);
}

#[test]
#[ignore = "takes ten minutes"]
fn ten_minutes_on_btrfs() {
    ten_minutes_on(Filesystem::Btrfs);
}
