//! Tries all states that a crash can leave. The simulated machine crashes at every step of a run.
//! Then the recovery crashes, and the next recovery crashes too.
//!
//! A state consists of a disk with its pending writes, and of everything that is known about the
//! log at that moment. Usually, the search tries each state only once. It tries a state again only
//! if it now has more recovery crashes left to simulate.

use std::cell::{Cell, RefCell};
use std::collections::HashMap;
use std::hash::{BuildHasherDefault, DefaultHasher, Hash, Hasher};

use stonelog::disk::sim::{Loss, SimDisk};
use stonelog::internals::Moment;
use stonelog::internals::fingerprint;

use super::model::{Found, Model};
use super::op::Op;
use super::run::{Setup, observe};
use super::search::mix;
use super::world::{Crash, Fate, World, are_kills, losses, promised, recover_and_check};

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
    /// The machine crashes at about one in this many moments. The seed of the run chooses them.
    pub moment_odds: u64,
}

impl Reach {
    /// Limits for a search in which the recovery crashes `recoveries` times in a row. After each
    /// crash, the search tries only a few kinds of loss.
    pub fn deep(recoveries: u8) -> Reach {
        Reach { recoveries, every_loss: false, most_states: u64::MAX, moment_odds: 1 }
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

/// A search over the crash states of one or more runs.
pub struct Search {
    reach: Reach,
    /// How many moments the search has passed, with or without a crash.
    moments: Cell<u64>,
    /// The visited states, each with its search depth. The depth is the number of recovery crashes
    /// that were still allowed.
    seen: RefCell<Seen>,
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
        Search { reach, moments: Cell::default(), seen: RefCell::default() }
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
        if self.has_ended() || !self.samples_next_moment(branch) {
            return Ok(());
        }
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
            if !self.samples_next_moment(branch) {
                continue;
            }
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
        self.seen.borrow().len() as u64 >= self.reach.most_states
    }

    fn samples_next_moment(&self, branch: &Branch<'_>) -> bool {
        let number = self.moments.replace(self.moments.get() + 1);
        mix(mix(branch.setup.seed) ^ number).is_multiple_of(self.reach.moment_odds)
    }

    fn is_new(&self, branch: &Branch<'_>, disk: &SimDisk, expected: impl Hash, left: u8) -> bool {
        let mut hasher = DefaultHasher::new();
        fingerprint(disk).hash(&mut hasher);
        (branch.signature, expected, branch.setup.durability == stonelog::Durability::Always)
            .hash(&mut hasher);
        let key = hasher.finish();
        let mut seen = self.seen.borrow_mut();
        let is_new = seen.get(&key).is_none_or(|before| *before < left);
        if is_new {
            seen.insert(key, left);
        }
        is_new
    }
}
