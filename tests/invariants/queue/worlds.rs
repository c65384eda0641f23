//! Random calls on a queue of 1 MiB, with kills, power cuts and full disks. Each result must be the model's.

mod backups;
mod intervals;

use std::ops::Range;
use std::sync::Arc;
use std::time::Duration;

use stonelog::disk::sim::{Loss, Operation, SimDisk};
use stonelog::disk::{Background, Disk};
use stonelog::internals::Moment;
use stonelog::internals::SimInternals;
use stonelog::{Durability, Error, Job, Queue, WhenFull};
use testkit::common::{after, killed};
use testkit::dice::Dice;
use testkit::{DIRECTORY, losses, search};

use super::model::{self, Given, Model, Stage};
use super::{DAY, MIB, content, delayed, disk, small};
use crate::size_limit::Measured;

const LONGEST_DELAY_MILLIS: u64 = 5000;
const TIME_LIMIT_MILLIS: u64 = 7000;

#[derive(Debug, Clone, Copy)]
struct Plan {
    when_full: WhenFull,
    max_attempts: u32,
    longest_job: u64,
    /// Otherwise, the run makes only the calls of release 0.1.5.
    has_all_calls: bool,
    /// Whether pushes have priorities, keys and long delays.
    has_options: bool,
    /// Whether workers also call `ack_and_take`.
    combines_calls: bool,
    durability: Durability,
}

impl Plan {
    fn of(seed: u64) -> Plan {
        Plan {
            when_full: [WhenFull::Refuse, WhenFull::DropOldest][(seed % 2) as usize],
            max_attempts: [3, u32::MAX, 1][(seed % 3) as usize],
            longest_job: [6000, 2000, MIB / 16, 20, 300][(seed % 5) as usize],
            has_all_calls: (seed % 7).is_multiple_of(2),
            has_options: false,
            combines_calls: true,
            durability: Durability::Always,
        }
    }

    fn with_options(seed: u64) -> Plan {
        Plan { has_all_calls: true, has_options: true, ..Plan::of(seed) }
    }

    fn open(&self, measured: &Measured) -> Queue {
        let options = small(&measured.disk, self.when_full).disk(Arc::new(measured.clone()));
        let limit = if self.has_all_calls { Duration::from_millis(TIME_LIMIT_MILLIS) } else { Duration::MAX };
        options
            .durability(self.durability)
            .time_limit(limit)
            .max_attempts(self.max_attempts)
            .open(DIRECTORY)
            .unwrap()
    }
}

/// How often the next calls push, take, acknowledge and give back. It changes, so that the queue fills and
/// drains.
const MOODS: [[u64; 4]; 5] = [[6, 1, 1, 0], [0, 5, 5, 0], [2, 3, 2, 1], [1, 4, 0, 4], [3, 3, 3, 0]];

struct World {
    plan: Plan,
    dice: Dice,
    measured: Measured,
    queue: Queue,
    model: Model,
    held: Vec<Job>,
    mood: [u64; 4],
    is_disk_limited: bool,
    /// About how many writes of a sampled call are crashed.
    crashes_per_call: usize,
    /// How often each rare thing has happened.
    seen: Seen,
}

#[derive(Debug, Default)]
struct Seen {
    crashes: u64,
    refusals: u64,
    drops: u64,
    full_disks: u64,
    reasons: u64,
    late_jobs: u64,
    found_keys: u64,
    ended_delays: u64,
}

impl World {
    fn new(seed: u64, plan: Plan) -> World {
        let measured = Measured::on(disk(seed), Background::Inline);
        World {
            plan,
            dice: Dice::new(seed),
            queue: plan.open(&measured),
            measured,
            model: Model { max_attempts: plan.max_attempts, ..Model::default() },
            held: Vec::new(),
            mood: MOODS[0],
            is_disk_limited: false,
            crashes_per_call: search::depth(seed, 15, 40),
            seen: Seen::default(),
        }
    }

    fn disk(&self) -> &SimDisk {
        &self.measured.disk
    }

    /// Whether to make a newer call, in one of `cases`.
    fn varies(&mut self, cases: u64) -> bool {
        self.plan.has_all_calls && self.dice.roll(cases) == 0
    }

    fn call(&mut self) {
        self.model.may_stop_halfway = false;
        self.model.last_drops.clear();
        let [pushes, takes, acks, returns] = self.mood;
        match self.dice.roll(10 * (pushes + takes + acks + returns) + 2) {
            roll if roll < 10 * pushes => self.push(),
            roll if roll < 10 * (pushes + takes) => self.take(),
            roll if roll < 10 * (pushes + takes + acks) => self.ack(),
            roll if roll < 10 * (pushes + takes + acks + returns) => self.give_back(),
            _ if self.plan.has_options && self.varies(3) => self.run_now(),
            _ if self.varies(2) => self.cancel(),
            _ => self.handle_failed(),
        }
        let peak = self.measured.peak_bytes();
        assert!(peak <= MIB, "the files have taken {peak} bytes");
    }

    fn any_options(&mut self, count: u64) -> Given {
        let mut given = Given::default();
        if count == 1 && self.varies(4) {
            given.delay_millis = self.dice.roll(LONGEST_DELAY_MILLIS);
        }
        if !self.plan.has_options {
            return given;
        }
        given.priority = [0, 0, 0, 0, 1, -1, i8::MAX, i8::MIN][self.dice.roll(8) as usize];
        if count == 1 && self.varies(2) {
            let keys = if self.varies(2) { 8 } else { 1000 };
            given.key = Some(self.dice.roll(keys));
        }
        if self.varies(12) {
            given.delay_millis += DAY.as_millis() as u64 * [29, 30, 50, 3649][self.dice.roll(4) as usize];
        }
        given
    }

    fn run_now(&mut self) {
        let first = self.dice.roll(self.model.next_id + 1);
        let ids = first..self.model.next_id.min(first + 200);
        let now_millis = self.disk().now_millis();
        let count = ids.clone().filter(|id| self.model.run_now(*id, now_millis)).count() as u64;
        assert_eq!(self.queue.run_now(ids).unwrap(), count);
        self.seen.ended_delays += count;
        self.model.synced();
    }

    fn push(&mut self) {
        let length = self.dice.roll(self.plan.longest_job + 1) as usize;
        let header_bytes = if self.plan.has_options { 80 } else { 56 };
        let most = (MIB / 16 / (length as u64 + header_bytes)).clamp(1, 100);
        let count = if self.dice.roll(3) == 0 { 1 + self.dice.roll(most) } else { 1 };
        let ids = self.model.next_id..self.model.next_id + count;
        let given = self.any_options(count);
        if let Some(id) = given.key.and_then(|key| self.model.id_of_key(key)) {
            let pushed = self.queue.push_with(content(ids.start, length), &given.options()).unwrap();
            assert_eq!((pushed.id, pushed.is_new), (id, false));
            return self.seen.found_keys += 1;
        }
        let jobs = ids.clone().map(|id| content(id, length));
        let pushed = match Duration::from_millis(given.delay_millis) {
            _ if given.key.is_some() => {
                let pushed = self.queue.push_with(content(ids.start, length), &given.options());
                pushed.map(|it| it.id..it.id + u64::from(it.is_new))
            }
            _ if self.plan.has_options => self.queue.push_batch_with(jobs, &given.options()),
            Duration::ZERO => self.queue.push_batch(jobs),
            delay => self
                .queue
                .push_with(content(ids.start, length), &delayed(delay))
                .map(|pushed| pushed.id..pushed.id + 1),
        };
        let dropped = self.queue.stats().unwrap().dropped;
        self.seen.drops += dropped - self.model.dropped;
        self.model.drop_until(dropped);
        match pushed {
            Ok(pushed) => assert_eq!(pushed, ids),
            Err(Error::NoSpace { .. }) if self.is_disk_limited => return self.seen.full_disks += 1,
            Err(Error::QueueFull { .. }) => return self.check_refusal(),
            Err(error) => panic!("{error}"),
        }
        for _ in ids {
            self.model.push(length, self.measured.disk.now_millis(), given);
        }
        self.model.synced();
        // After a push, the queue has its reserve. Now another program takes the rest of the disk.
        if !self.is_disk_limited && self.dice.roll(300) == 0 {
            // A filesystem gives away the space of a deleted file only when the deletion is durable. Otherwise,
            // a power cut would leave more on the disk than it can hold.
            self.disk().sync_dir(DIRECTORY.as_ref()).unwrap();
            self.disk().set_capacity(Some(self.disk().used_bytes()));
            self.is_disk_limited = true;
        }
    }

    fn check_refusal(&mut self) {
        self.seen.refusals += 1;
        assert!(!self.model.jobs.is_empty(), "an empty queue is full");
        if self.plan.when_full == WhenFull::DropOldest {
            assert_eq!(self.model.jobs.len(), self.held.len(), "the queue could have dropped a job");
        }
    }

    fn take(&mut self) {
        let borrows = self.varies(4);
        let mut limits = [1, usize::MAX];
        if self.varies(5) {
            limits = [12, 8 * self.plan.longest_job].map(|most| 1 + self.dice.roll(most) as usize);
        }
        let taken = match limits {
            [jobs, bytes] if borrows => self.queue.borrow_batch(jobs, bytes, Duration::ZERO).unwrap(),
            [1, _] => Vec::from_iter(self.queue.take(Duration::ZERO).unwrap()),
            [jobs, bytes] => self.queue.take_batch(jobs, bytes, Duration::ZERO).unwrap(),
        };
        self.check_taken(taken, limits, borrows);
    }

    fn check_taken(&mut self, taken: Vec<Job>, limits: [usize; 2], borrows: bool) {
        let found: Vec<_> = taken.iter().map(|job| (job.id(), job.attempts(), job.len())).collect();
        assert_eq!(found, self.model.take(self.disk().now_millis(), limits, borrows));
        for job in taken {
            assert!(*job == content(job.id(), job.len()), "{job:?} has other bytes");
            self.held.push(job);
        }
    }

    /// The first job is stuck: it is chosen only in one of 50 cases.
    fn any_held(&mut self) -> Option<Job> {
        let first = usize::from(self.dice.roll(50) > 0);
        let choices = self.held.len().checked_sub(first).filter(|choices| *choices > 0)?;
        Some(self.held.remove(first + self.dice.roll(choices as u64) as usize))
    }

    fn ack(&mut self) {
        let Some(job) = self.any_held() else { return };
        self.model.jobs.remove(&job.id());
        if self.varies(5) {
            let others: Vec<Job> = (0..self.dice.roll(12)).filter_map(|_| self.any_held()).collect();
            others.iter().for_each(|job| assert!(self.model.jobs.remove(&job.id()).is_some()));
            self.queue.ack_batch(others.into_iter().chain([job])).unwrap();
        } else if self.plan.combines_calls && self.varies(4) {
            let next = Vec::from_iter(job.ack_and_take().unwrap());
            self.check_taken(next, [1, usize::MAX], false);
        } else {
            job.ack().unwrap();
        }
        self.model.synced();
    }

    fn give_back(&mut self) {
        let Some(job) = self.any_held() else { return };
        let reason = model::reason(job.id(), job.attempts());
        if self.varies(20) {
            self.model.jobs.get_mut(&job.id()).unwrap().is_set_aside = true;
            self.model.give_back(job.id(), 0);
            job.set_aside(reason).unwrap();
            return self.model.synced();
        }
        let mut delay = self.dice.roll(2) * self.dice.roll(LONGEST_DELAY_MILLIS);
        if delay % 8 == 7 {
            delay += 90 * DAY.as_millis() as u64;
        }
        self.model.give_back(job.id(), self.disk().now_millis() + delay);
        match delay {
            0 if self.varies(2) => job.fail(reason).unwrap(),
            0 => drop(job),
            _ => job.retry_after(Duration::from_millis(delay)).unwrap(),
        }
    }

    fn cancel(&mut self) {
        let next_id = self.model.next_id;
        let ids: Vec<u64> =
            (0..next_id.min(9)).map(|_| next_id - 1 - self.dice.roll(next_id.min(300))).collect();
        let clears = self.varies(20);
        let before = self.model.jobs.len();
        self.model.jobs.retain(|id, job| job.stage == Stage::Running || !(clears || ids.contains(id)));
        self.model.may_stop_halfway = clears;
        let removed = if clears { self.queue.clear() } else { self.queue.cancel(ids) };
        assert_eq!(removed.unwrap() as usize, before - self.model.jobs.len());
        self.model.synced();
    }

    /// Late workers try to finish their jobs, and some of the others ask for more time.
    fn follow_time_limits(&mut self) {
        let now_millis = self.disk().now_millis();
        for job in std::mem::take(&mut self.held) {
            let taken_millis = &mut self.model.jobs.get_mut(&job.id()).unwrap().taken_millis;
            if taken_millis.is_some_and(|taken| taken + TIME_LIMIT_MILLIS <= now_millis) {
                self.model.give_back(job.id(), 0);
                self.seen.late_jobs += 1;
                assert!(matches!(job.ack(), Err(Error::JobExpired { .. })));
                continue;
            }
            if self.dice.roll(2) == 0 {
                *taken_millis = taken_millis.and(Some(now_millis));
                job.extend().unwrap();
            }
            self.held.push(job);
        }
    }

    fn handle_failed(&mut self) {
        let failed = self.model.ids_in(Stage::Failed);
        if failed.is_empty() {
            return;
        }
        let id = failed[self.dice.roll(failed.len() as u64) as usize];
        if self.dice.roll(2) == 0 {
            assert_eq!(self.queue.discard_failed([id, self.model.next_id]).unwrap(), 1);
            self.model.jobs.remove(&id);
        } else {
            assert_eq!(self.queue.retry_failed([id, id]).unwrap(), 1);
            self.model.retry_failed(id);
        }
        self.model.synced();
    }

    fn change_surroundings(&mut self) {
        self.mood = MOODS[self.dice.roll(MOODS.len() as u64) as usize];
        let passed = self.dice.roll(LONGEST_DELAY_MILLIS);
        self.disk().set_now_millis(self.disk().now_millis() + passed);
        if self.plan.has_all_calls {
            self.follow_time_limits();
            self.seen.reasons += self.model.check_list(&self.queue, self.disk().now_millis());
        }
        self.model.check_stats(&self.queue.stats().unwrap(), self.disk().now_millis());
        match self.dice.roll(8) {
            0 => self.reopen(),
            1 => {
                self.disk().set_capacity(None);
                self.is_disk_limited = false;
            }
            _ => {}
        }
    }

    fn reopen(&mut self) {
        self.queue.close().unwrap();
        for job in self.held.drain(..) {
            self.model.give_back(job.id(), 0);
        }
        self.model.synced();
        // The closed queue would keep deleted files open.
        self.queue = super::open(&disk(0));
        self.queue = self.plan.open(&self.measured);
        // A full disk can keep the queue from releasing its reserved ids.
        let next_id = super::next_id(&self.queue);
        let may_skip = self.plan.durability != Durability::Always && self.is_disk_limited;
        assert!(next_id == self.model.next_id || may_skip && next_id > self.model.next_id, "{next_id}");
        self.model.next_id = next_id;
    }

    /// Finishes all jobs, with no more space than the run had.
    fn drain(&mut self) {
        self.held.clear();
        super::pass(self.disk(), 3650 * DAY);
        self.queue.retry_failed(super::failed_ids(&self.queue)).unwrap();
        let mut ids = Vec::from_iter(self.model.jobs.keys().copied());
        ids.sort_by_key(|id| std::cmp::Reverse(self.model.jobs[id].priority));
        assert_eq!(super::drain(&self.queue), ids);
    }

    /// Makes a call, and crashes copies of the disk before each of its writes, and after it.
    fn call_with_crashes(&mut self, is_wanted: impl Fn(&[Moment]) -> bool) {
        let before = self.model.clone();
        self.disk().record_moments(true);
        self.call();
        let moments = self.disk().take_moments();
        self.disk().record_moments(false);
        if !is_wanted(&moments) {
            return;
        }
        let finished = Model { last_drops: Vec::new(), ..self.model.clone() };
        // A call that moves the whole backlog has thousands of writes.
        let stride = 1 + moments.len() / self.crashes_per_call;
        let during = moments.iter().step_by(stride).map(|moment| (&moment.disk, &before, &self.model));
        let mut survivors = Vec::new();
        for (disk, before, later) in during.chain([(&self.measured.disk, &finished, &finished)]) {
            let mut cuts = losses(disk.pending(), 1);
            let chosen = [Loss::LoseAll, cuts.swap_remove(self.dice.roll(cuts.len() as u64) as usize)];
            let crashed = chosen.map(|loss| (after(disk, loss), true));
            for (disk, is_power_cut) in crashed.into_iter().chain([(killed(disk), false)]) {
                disk.set_now_millis(disk.now_millis() + LONGEST_DELAY_MILLIS);
                let queue = self.plan.open(&Measured::on(disk.fork(), Background::Inline));
                let found = model::empty(&queue, self.plan.max_attempts);
                let model = before.judge(later, &found, is_power_cut, disk.now_millis());
                survivors.push((disk, model, is_power_cut));
            }
        }
        self.seen.crashes += survivors.len() as u64;
        let (disk, model, is_power_cut) =
            survivors.swap_remove(self.dice.roll(survivors.len() as u64) as usize);
        if self.dice.roll(2) == 0 {
            self.go_on_with(disk, model, is_power_cut);
        }
    }

    fn go_on_with(&mut self, disk: SimDisk, model: Model, is_power_cut: bool) {
        self.held.clear();
        // Unlike a journal of a real filesystem, this disk can undo a deletion and keep a later allocation.
        if is_power_cut && disk.used_bytes() > MIB {
            self.plan.open(&Measured::on(disk.clone(), Background::Inline)).close().unwrap();
        }
        self.measured = Measured::on(disk, Background::Inline);
        self.queue = self.plan.open(&self.measured);
        self.model = model;
    }
}

fn run(plan: fn(u64) -> Plan, fixed: Range<u64>, calls: u64, mut call: impl FnMut(&mut World)) -> Seen {
    let mut seen = Seen::default();
    search::seeds(fixed, |seed| {
        println!("seed {seed}: {:?}", plan(seed));
        let mut world = World::new(seed, plan(seed));
        for _ in 0..search::depth(seed, calls, 3 * calls) {
            call(&mut world);
            if world.dice.roll(200) == 0 {
                world.change_surroundings();
            }
        }
        world.drain();
        seen.crashes += world.seen.crashes;
        seen.refusals += world.seen.refusals;
        seen.reasons += world.seen.reasons;
        seen.late_jobs += world.seen.late_jobs;
        seen.found_keys += world.seen.found_keys;
        seen.ended_delays += world.seen.ended_delays;
        seen.drops += world.seen.drops;
        seen.full_disks += world.seen.full_disks;
    });
    println!("{seen:?}");
    seen
}

#[test]
fn each_call_gives_the_result_of_the_model() {
    if testkit::skips_slow_test() {
        return;
    }
    let seen = run(Plan::of, 0..30, 6000, World::call);
    if search::has_fixed_seeds() {
        assert!(seen.refusals > 0 && seen.drops > 0 && seen.full_disks > 0, "{seen:?}");
        assert!(seen.reasons > 0 && seen.late_jobs > 0, "{seen:?}");
    }
}

#[test]
fn a_crash_at_any_write_keeps_every_promise() {
    if testkit::skips_slow_test() {
        return;
    }
    let seen = run(Plan::of, 0..4, 700, call_with_some_crashes);
    if search::has_fixed_seeds() {
        assert!(seen.crashes > 500, "{seen:?}");
    }
}

/// Most calls are alike. Those that begin or delete a segment have many more writes.
fn call_with_some_crashes(world: &mut World) {
    let is_sampled = world.dice.roll(100) == 0;
    let is_thorough = world.dice.roll(20) == 0;
    if is_sampled || is_thorough {
        world.call_with_crashes(|moments| is_sampled || moments.len() > 12);
    } else {
        world.call();
    }
}

#[test]
fn pushes_with_options_give_the_results_of_the_model() {
    let seen = run(Plan::with_options, 0..3, 2500, World::call);
    if search::has_fixed_seeds() {
        assert!(
            seen.refusals > 0 && seen.drops > 0 && seen.found_keys > 0 && seen.ended_delays > 0,
            "{seen:?}"
        );
    }
}

#[test]
fn a_crash_at_any_write_keeps_the_options_of_each_push() {
    let seen = run(Plan::with_options, 0..3, 600, call_with_some_crashes);
    if search::has_fixed_seeds() {
        assert!(seen.crashes > 50 && seen.found_keys > 0, "{seen:?}");
    }
}

/// After a failure, the queue may refuse all calls. It must not lose or repeat anything.
#[test]
fn a_failed_call_of_the_disk_breaks_no_promise() {
    use stonelog::disk::sim::{Fault, FaultError};
    const OPERATIONS: [Operation; 5] =
        [Operation::Write, Operation::Sync, Operation::Read, Operation::Remove, Operation::Create];
    let mut failures = 0;
    search::seeds(0..150, |seed| {
        let mut dice = Dice::new(seed);
        let disk = disk(seed);
        let queue = small(&disk, WhenFull::Refuse).open(DIRECTORY).unwrap();
        queue.push_batch((0..3).map(|id| content(id, 3000))).unwrap();
        let stuck = super::take(&queue);
        let operation = OPERATIONS[(seed % 5) as usize];
        let nth = 1 + dice.roll(if seed % 5 < 3 { 150 } else { 5 });
        disk.inject(Fault::Error { operation, nth, error: FaultError::Io });
        let mut pushed = 3;
        let mut acknowledged = Vec::new();
        let mut unknown = Vec::new();
        for _ in 0..60 {
            match queue.push(content(pushed, 3000)) {
                Ok(_) => pushed += 1,
                Err(_) => unknown.push(pushed),
            }
            let Ok(Some(job)) = queue.take(Duration::ZERO) else { continue };
            let id = job.id();
            if job.ack().is_ok() { acknowledged.push(id) } else { unknown.push(id) }
        }
        failures += u64::from(!unknown.is_empty());
        let queue =
            small(&disk, WhenFull::Refuse).disk(Arc::new(after(&disk, Loss::LoseAll))).open(DIRECTORY);
        let found = model::empty(&queue.unwrap(), 5).attempts;
        for id in (0..=pushed).filter(|id| !unknown.contains(id)) {
            assert_eq!(
                found.contains_key(&id),
                id < pushed && !acknowledged.contains(&id),
                "seed {seed}, job {id}"
            );
        }
        drop(stuck);
    });
    if search::has_fixed_seeds() {
        assert!(failures > 20, "{failures}");
    }
}
