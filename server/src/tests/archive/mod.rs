//! The archive of a run, and what clients had been told at each time.
//!
//! Invariant: a run without an archive draws no random number here, so its history stays the same.

pub mod bucket;
mod cases;
pub mod trials;

use std::cell::{Cell, RefCell};
use std::collections::{BTreeMap, BTreeSet};
use std::rc::Rc;
use std::sync::Arc;
use std::time::Duration;

use tokio::task::spawn_local;
use tokio::time::sleep;

use super::dice::{below, chance, pick};
use super::faults::Fault;
use super::judge::model::Model;
use super::steps::Step;
use super::world::World;
use crate::support::bucket::SIMULATED;
use bucket::{Condition, SimBucket};

pub const URL: &str = "sim://bucket";
const DAY_MILLIS: f64 = 86_400_000.0;

#[derive(Default)]
pub struct Archive {
    /// Empty if the run has no archive.
    pub flags: String,
    keep_millis: u64,
    bucket: SimBucket,
    /// The model at each time of day.
    past: Rc<RefCell<BTreeMap<u64, Rc<Model>>>>,
    /// While a trial has its own model: that of the cluster.
    pub real: Rc<Cell<Option<Rc<Model>>>>,
    /// The ids of the trial clusters.
    trials: BTreeSet<String>,
    /// Each cluster with a moment that `history` has shown.
    shown: BTreeSet<(String, u64)>,
    pub steps: Vec<Step>,
}

impl Archive {
    pub fn set(&self, condition: Condition) {
        self.bucket.0.lock().unwrap().condition = condition;
    }

    /// Whether the nodes could keep all records until the archive had them.
    fn is_complete(&self) -> bool {
        let destroys = [Fault::Damage, Fault::LostMachine, Fault::FullDisk].map(Step::Fault);
        let hides = |step: &Step| matches!(step, Step::Fault(_) | Step::Stop | Step::Remove);
        let may_hide_deleted = self.steps.contains(&Step::Delete) && self.steps.iter().any(hides);
        !may_hide_deleted && !self.steps.iter().any(|step| destroys.contains(step) || *step == Step::Restore)
    }
}

/// Call this before the nodes are configured.
pub fn turn_on(world: &mut World, interval_millis: u64, keep_millis: u64) {
    let (clock, model, archive) = (world.clock(), world.model.clone(), &mut world.archive);
    let days = keep_millis as f64 / DAY_MILLIS;
    archive.flags = format!("--archive {URL} --archive-interval-ms {interval_millis} --archive-days {days}");
    archive.keep_millis = keep_millis;
    archive.past.borrow_mut().insert(0, Rc::default());
    SIMULATED.set(Some(Arc::new(archive.bucket.clone())));
    let (bucket, past, real) = (archive.bucket.clone(), archive.past.clone(), archive.real.clone());
    spawn_local(async move {
        loop {
            let frozen = real.take();
            past.borrow_mut()
                .insert(clock(), frozen.clone().unwrap_or_else(|| model.borrow().clone().into()));
            real.set(frozen);
            bucket.0.lock().unwrap().millis = clock();
            sleep(Duration::from_millis(500)).await;
        }
    });
}

/// Gives a random run an archive, and adds its steps.
pub fn join(world: &mut World, steps: &mut Vec<Step>) {
    turn_on(world, pick(&[300, 1000, 1000, 3000]).unwrap(), pick(&[20_000, 20_000, 3_600_000]).unwrap());
    let faults = [Condition::Down, Condition::Down, Condition::Slow, Condition::Unreliable].map(Step::Bucket);
    let others = [Step::Write, Step::Write, Step::Trim, Step::Delete, Step::Create, Step::EndFaults];
    for _ in 0..1 + below(5) {
        steps.insert(below(steps.len() + 1), pick(if chance(2) { &faults } else { &others }).unwrap());
    }
    steps.extend([Step::Rewind, Step::Heal, Step::Rewind]);
}
