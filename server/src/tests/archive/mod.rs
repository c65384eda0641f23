//! The archive of a run, and what clients had been told at each time.
//!
//! | module | what it does |
//! |---|---|
//! | `steps`, `bucket`, `harm`, `clocks` | the steps of a story, and their faults |
//! | `trials`, `health` | check the invariants 10 and 11 |
//! | `cases`, `losses`, `topics` | scripts for outages, for losses, and for `restore-topic` |
//!
//! Invariant: the archive may have a gap only after a step that the manual names as a cause.

pub mod bucket;
mod cases;
mod clocks;
pub mod harm;
pub mod health;
mod losses;
pub mod steps;
mod topics;
pub mod trials;

use std::cell::{Cell, RefCell};
use std::collections::{BTreeMap, BTreeSet};
use std::rc::Rc;
use std::sync::Arc;
use std::time::Duration;

use tokio::task::spawn_local;
use tokio::time::sleep;

use super::judge::model::Model;
use super::world::World;
use crate::support::bucket::SIMULATED;
use bucket::{Condition, SimBucket};
use clocks::Clocks;

pub const URL: &str = "sim://bucket";
const DAY_MILLIS: f64 = 86_400_000.0;

#[derive(Default)]
pub struct Archive {
    /// Empty if the run has no archive.
    pub flags: String,
    interval_millis: u64,
    /// For this long, the settings promise each moment.
    keep_millis: u64,
    pub clocks: RefCell<Clocks>,
    /// Whether an object has ever vanished or rotted, and whether the cluster may not know that yet.
    is_harmed: bool,
    has_fresh_harm: bool,
    bucket: SimBucket,
    /// The model at each time of day.
    past: Rc<RefCell<BTreeMap<u64, Rc<Model>>>>,
    /// While a trial has its own model: that of the cluster.
    pub real: Rc<Cell<Option<Rc<Model>>>>,
    /// The ids of the trial clusters.
    trials: BTreeSet<String>,
    /// Each cluster with a moment that `history` has shown.
    shown: BTreeSet<(String, u64)>,
    /// Whether records were destroyed, or had to leave a full disk.
    pub may_lack_records: bool,
    pub has_deletion: bool,
    /// Whether a node was away, which may have had the last records of a deleted topic.
    pub may_hide_deletion: bool,
}

impl Archive {
    pub fn set(&self, condition: Condition) {
        self.bucket.contents().condition = condition;
    }

    /// Whether the nodes could keep all records until the archive had them.
    fn is_complete(&self) -> bool {
        !(self.may_lack_records || self.has_deletion && self.may_hide_deletion)
    }
}

fn flags(interval_millis: u64, keep_millis: u64) -> String {
    let days = keep_millis as f64 / DAY_MILLIS;
    format!("--archive {URL} --archive-interval-ms {interval_millis} --archive-days {days}")
}

/// The id of the cluster that the clients use, if a node runs.
fn cluster_id(world: &World) -> Option<String> {
    let id = world.nodes().iter().find_map(|node| node.status().cluster)?;
    Some(format!("{id:032x}"))
}

/// Call this before the nodes are configured.
pub fn turn_on(world: &mut World, interval_millis: u64, keep_millis: u64) {
    let (clock, model, archive) = (world.clock(), world.model.clone(), &mut world.archive);
    archive.flags = flags(interval_millis, keep_millis);
    archive.interval_millis = interval_millis;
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
            bucket.contents().millis = clock();
            sleep(Duration::from_millis(500)).await;
        }
    });
}
