//! Tries all states that a crash can leave. The simulated machine crashes at every step of a run.
//! Then the recovery crashes, and the next recovery crashes too.
//!
//! A state consists of a disk with its pending writes, and of everything that is known about the
//! log at that moment. Usually, the search tries each state only once. It tries a state again only
//! if it now has more recovery crashes left to simulate.

use std::collections::HashMap;
use std::hash::{BuildHasherDefault, DefaultHasher, Hash, Hasher};
use std::io::Write;
use std::sync::Mutex;
use std::sync::atomic::{AtomicU64, Ordering};

use stonelog::disk::sim::{Loss, Moment, SimDisk};
use stonelog::internals::fingerprint;

use super::model::{Found, Model};
use super::op::Op;
use super::run::{Setup, observe};
use super::world::{Crash, Fate, World, are_kills, losses, promised, recover_and_check};

/// After this many new states, a long search reports its progress.
const PROGRESS: u64 = 1_000_000;

/// The limits of a search.
#[derive(Debug, Clone, Copy)]
pub struct Reach {
    /// How many recoveries crash, one after the other. The search tries a crash at every step of
    /// each recovery.
    pub recoveries: u8,
    /// Whether the search tries every possible loss after a recovery has crashed. If not, the
    /// search tries only three cases: no write is lost, all unsynced writes are lost, or a random
    /// part of the writes is lost.
    pub every_loss: bool,
    /// After this many distinct states, the search ends.
    pub most_states: u64,
}

impl Reach {
    /// Limits for a search in which the recovery crashes `recoveries` times in a row. After each
    /// crash, the search tries only a few kinds of loss.
    pub fn deep(recoveries: u8) -> Reach {
        Reach { recoveries, every_loss: false, most_states: u64::MAX }
    }
}

/// What a search has done so far.
#[derive(Debug, Default)]
pub struct Counts {
    /// How many times a run crashed.
    pub moments: AtomicU64,
    /// The number of crash states.
    pub tried: AtomicU64,
    /// The number of distinct crash states. In each of these states, the log was recovered and
    /// checked. Then the log crashed, recovered again, and got new records.
    pub distinct: AtomicU64,
    /// How many times a recovery crashed.
    pub recoveries: AtomicU64,
}

impl Counts {
    fn add(counter: &AtomicU64, count: usize) {
        counter.fetch_add(count as u64, Ordering::Relaxed);
    }

    pub fn read(&self) -> [u64; 4] {
        [&self.moments, &self.tried, &self.distinct, &self.recoveries].map(|c| c.load(Ordering::Relaxed))
    }
}

/// A hasher for keys that are already hashes. The hasher returns each key without a change.
#[derive(Default)]
struct Unchanged(u64);

impl Hasher for Unchanged {
    fn finish(&self) -> u64 {
        self.0
    }

    fn write(&mut self, _: &[u8]) {}

    fn write_u64(&mut self, key: u64) {
        self.0 = key;
    }
}

type Seen = HashMap<u64, u8, BuildHasherDefault<Unchanged>>;

/// A search that several threads share.
pub struct Search {
    reach: Reach,
    pub counts: Counts,
    /// The visited states, each with its search depth. The depth is the number of recovery crashes
    /// that were still allowed. The map is split into parts, so that threads seldom wait for each
    /// other.
    seen: Vec<Mutex<Seen>>,
}

/// The current position of the search: the run, and the crashes so far.
struct Branch<'a> {
    setup: &'a Setup,
    ops: &'a [Op],
    model: &'a Model,
    signature: u64,
}

impl Search {
    pub fn new(reach: Reach) -> Search {
        Search { reach, counts: Counts::default(), seen: (0..64).map(|_| Mutex::default()).collect() }
    }

    /// Runs `ops`. Crashes the run at every step after operation `from` has begun.
    ///
    /// # Errors
    /// Returns the promise that was broken, and the command that repeats the failure.
    pub fn run(&self, setup: &Setup, ops: &[Op], from: usize) -> Result<(), String> {
        let mut model = Model::default();
        observe(setup, &setup.disk(), ops, &mut model, from, &mut |model, moments| {
            let branch = Branch { setup, ops, model, signature: model.signature() };
            moments.iter().try_for_each(|moment| self.crash(&branch, moment))
        })
        .map(drop)
        .map_err(|why| {
            let quiet = World { setup: *setup, ops: ops.to_vec(), crashes: Vec::new() };
            if why.contains("replay:") { why } else { format!("{why}\n  replay: {}", quiet.command()) }
        })
    }

    /// Tries every state that a crash at this moment can leave.
    fn crash(&self, branch: &Branch<'_>, moment: &Moment) -> Result<(), String> {
        if self.has_ended() {
            return Ok(());
        }
        Counts::add(&self.counts.moments, 1);
        let power = losses(moment.disk.pending(), 3).into_iter().map(Fate::Power);
        for fate in power.chain([Fate::Process]) {
            let crash = Crash::at(moment, fate);
            let disk = crash.strike(moment);
            self.visit(branch, disk, None, fate != Fate::Process, &[crash])?;
        }
        Ok(())
    }

    /// Checks one crash state. Then crashes its recovery.
    fn visit(
        &self,
        branch: &Branch<'_>,
        disk: SimDisk,
        expected: Option<&Found>,
        is_durable: bool,
        crashes: &[Crash],
    ) -> Result<(), String> {
        if self.has_ended() {
            return Ok(());
        }
        Counts::add(&self.counts.tried, 1);
        let left = (self.reach.recoveries + 1).saturating_sub(crashes.len() as u8);
        let needs_flushed = are_kills(crashes) && branch.model.flushed > branch.model.acknowledged;
        if !self.is_new(branch, &disk, (expected, needs_flushed), left) {
            return Ok(());
        }
        let model = promised(branch.model, crashes);
        let recovered = recover_and_check(branch.setup, &disk, &model, expected, left > 0);
        let recovered = recovered.map_err(|why| {
            let world = World { setup: *branch.setup, ops: branch.ops.to_vec(), crashes: crashes.to_vec() };
            format!("{why}\n  replay: {}", world.command())
        })?;
        // If all records were durable when the first recovery began, every later recovery must find
        // the same records.
        let expected = if is_durable { Some(expected.unwrap_or(&recovered.found)) } else { None };
        for moment in recovered.moments.iter().take_while(|_| !self.has_ended()) {
            Counts::add(&self.counts.recoveries, 1);
            for fate in self.recovery_fates(moment, crashes.len()) {
                let crash = Crash::at(moment, fate);
                let mut crashes = crashes.to_vec();
                crashes.push(crash);
                self.visit(branch, crash.strike(moment), expected, is_durable, &crashes)?;
            }
        }
        Ok(())
    }

    fn recovery_fates(&self, moment: &Moment, depth: usize) -> Vec<Fate> {
        let power = match depth {
            _ if self.reach.every_loss => losses(moment.disk.pending(), 3),
            1 => vec![Loss::LoseAll, Loss::KeepAll, Loss::Seeded(moment.mutation)],
            _ => return vec![Fate::Power(Loss::LoseAll)],
        };
        power.into_iter().map(Fate::Power).chain([Fate::Process]).collect()
    }

    /// Whether the search has reached its limit.
    pub fn has_ended(&self) -> bool {
        self.counts.distinct.load(Ordering::Relaxed) >= self.reach.most_states
    }

    /// Reports the progress of a long search. The message is visible even if the test harness
    /// captures the output.
    fn tell_progress(&self) {
        let [moments, tried, distinct, recoveries] = self.counts.read();
        let _ = writeln!(
            std::io::stderr(),
            "worlds: so far {distinct} distinct of {tried} tried, {moments} moments, {recoveries} recoveries crashed"
        );
    }

    fn is_new(&self, branch: &Branch<'_>, disk: &SimDisk, expected: impl Hash, left: u8) -> bool {
        let mut hasher = DefaultHasher::new();
        fingerprint(disk).hash(&mut hasher);
        (branch.signature, expected, branch.setup.durability == stonelog::Durability::Always)
            .hash(&mut hasher);
        let key = hasher.finish();
        let mut seen = self.seen[(key % self.seen.len() as u64) as usize].lock().unwrap();
        match seen.get_mut(&key) {
            Some(before) if *before >= left => false,
            Some(before) => {
                *before = left;
                true
            }
            None => {
                seen.insert(key, left);
                drop(seen);
                let before = self.counts.distinct.fetch_add(1, Ordering::Relaxed);
                if (before + 1).is_multiple_of(PROGRESS) {
                    self.tell_progress();
                }
                true
            }
        }
    }
}
