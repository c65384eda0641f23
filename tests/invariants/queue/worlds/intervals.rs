//! The random calls of `worlds`, on a queue that syncs at an interval.
//!
//! A kill must keep each call. A power cut must keep the calls up to some point, which is not before the last
//! sync, nor further back than the interval. That also holds if it comes during the restart after a kill. No
//! crash may free an id that a push has returned.

use std::time::Duration;

use stonelog::Durability;
use stonelog::disk::sim::{Loss, SimDisk};
use stonelog::disk::{Background, Disk};
use stonelog::internals::SimInternals;
use testkit::common::{after, killed};
use testkit::{losses, search};

use super::{LONGEST_DELAY_MILLIS, Plan, World};
use crate::queue::model::{self, Model};
use crate::queue::next_id;
use crate::size_limit::Measured;

const INTERVAL_MILLIS: u64 = 3000;

/// One call that a power cut may take back.
struct Step {
    millis: u64,
    before: Model,
    after: Model,
}

#[derive(Debug, Default)]
struct Seen {
    crashes: u64,
    /// The power cuts that have taken back a call which had returned.
    undone: u64,
    passed_intervals: u64,
    full: u64,
}

struct Search<'a> {
    world: World,
    unsynced: Vec<Step>,
    seen: &'a mut Seen,
}

impl Search<'_> {
    /// The step of a queue at rest.
    fn rest(&self) -> Step {
        let model = Model { last_drops: Vec::new(), may_stop_halfway: false, ..self.world.model.clone() };
        Step { millis: self.world.disk().now_millis(), before: model.clone(), after: model }
    }

    fn step(&mut self) {
        match self.world.dice.roll(60) {
            0 => {
                self.world.queue.sync().unwrap();
                self.world.model.synced();
                self.unsynced.clear();
                self.crash(self.world.disk().clone(), self.rest());
            }
            1 => self.pass_time(),
            _ => self.call(),
        }
    }

    fn pass_time(&mut self) {
        self.world.change_surroundings();
        let now_millis = self.world.disk().now_millis();
        let earlier = self.unsynced.len();
        self.unsynced.retain(|step| step.millis + INTERVAL_MILLIS > now_millis);
        self.seen.passed_intervals += u64::from(self.unsynced.len() < earlier);
        self.crash(self.world.disk().clone(), self.rest());
    }

    fn call(&mut self) {
        let before = self.world.model.clone();
        self.world.disk().record_moments(true);
        self.world.call();
        let mut moments = self.world.disk().take_moments();
        self.world.disk().record_moments(false);
        let step = || Step {
            millis: self.world.disk().now_millis(),
            before: before.clone(),
            after: self.world.model.clone(),
        };
        let under_way = step();
        self.unsynced.push(step());
        // Most calls are alike. Those that begin or delete a segment have many more writes.
        let odds = if moments.len() > 12 { 8 } else { 40 };
        match self.world.dice.roll(odds) {
            0 if !moments.is_empty() => {
                let moment = moments.swap_remove(self.world.dice.roll(moments.len() as u64) as usize);
                self.crash(moment.disk, under_way);
            }
            1 => self.crash(self.world.disk().clone(), self.rest()),
            _ => {}
        }
    }

    /// Crashes copies of `disk` during `last`, and sometimes goes on with one of them.
    fn crash(&mut self, disk: SimDisk, last: Step) {
        let restarted = killed(&disk);
        restarted.record_moments(true);
        let queue = self.world.plan.open(&Measured::on(restarted.clone(), Background::Inline));
        let mut moments = restarted.take_moments();
        let during_restart = moments.swap_remove(self.world.dice.roll(moments.len() as u64) as usize).disk;
        let crashed = [
            (killed(&disk), false),
            (after(&disk, Loss::LoseAll), true),
            (self.cut_power(&disk), true),
            (self.cut_power(&during_restart), true),
            // The restart has made durable what it has found.
            (after(&restarted, Loss::LoseAll), false),
        ];
        drop(queue);
        let mut survivors = Vec::from_iter(crashed.map(|(disk, may_undo)| {
            let model = self.judge(&disk, &last, may_undo);
            (disk, model)
        }));
        if self.world.dice.roll(3) == 0 {
            let (disk, model) = survivors.swap_remove(self.world.dice.roll(survivors.len() as u64) as usize);
            self.world.go_on_with(disk, model, true);
            self.world.model.next_id = next_id(&self.world.queue);
            self.unsynced.clear();
        }
    }

    fn cut_power(&mut self, disk: &SimDisk) -> SimDisk {
        let mut cuts = losses(disk.pending(), 1);
        after(disk, cuts.swap_remove(self.world.dice.roll(cuts.len() as u64) as usize))
    }

    /// Returns the model of what was found.
    fn judge(&mut self, disk: &SimDisk, last: &Step, may_undo: bool) -> Model {
        disk.set_now_millis(disk.now_millis() + LONGEST_DELAY_MILLIS);
        let queue = self.world.plan.open(&Measured::on(disk.fork(), Background::Inline));
        let next_id = next_id(&queue);
        assert!(next_id >= last.before.next_id, "the id {next_id} would be given out twice");
        let found = model::empty(&queue, self.world.plan.max_attempts);
        let fit = |step: &Step| step.before.try_judge(&step.after, &found, may_undo, disk.now_millis());
        self.seen.crashes += 1;
        fit(last).unwrap_or_else(|why| {
            assert!(may_undo, "a kill has taken back a call: {why}");
            self.seen.undone += 1;
            let earlier = self.unsynced.iter().rev().find_map(|step| fit(step).ok());
            earlier.unwrap_or_else(|| panic!("a power cut has taken back too much: {why}"))
        })
    }
}

#[test]
fn a_kill_keeps_each_call_and_a_power_cut_takes_back_at_most_the_interval() {
    let mut seen = Seen::default();
    search::seeds(0..5, |seed| {
        let plan = if seed % 4 == 3 { Plan::with_options(seed) } else { Plan::of(seed) };
        let plan = Plan { durability: Durability::Interval(Duration::from_millis(INTERVAL_MILLIS)), ..plan };
        println!("seed {seed}: {plan:?}");
        let mut search = Search { world: World::new(seed, plan), unsynced: Vec::new(), seen: &mut seen };
        (0..search::depth(seed, 300, 1000)).for_each(|_| search.step());
        search.world.drain();
        search.seen.full += search.world.seen.refusals + search.world.seen.drops;
    });
    println!("{seen:?}");
    if search::has_fixed_seeds() {
        assert!(
            seen.crashes > 100 && seen.undone > 10 && seen.passed_intervals > 0 && seen.full > 0,
            "{seen:?}"
        );
    }
}
