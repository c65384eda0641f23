//! Processes push and work while others die, freeze, close, or meet a failed sync.
//!
//! No call of a living process fails. A push is stored once, or never if it was refused. No two living workers
//! have one job, and none is charged for another's death. No two jobs have one key. In the end, the
//! queue drains.

use std::cell::RefCell;
use std::collections::{BTreeMap, BTreeSet};
use std::ops::Range;
use std::path::Path;
use std::pin::Pin;
use std::rc::Rc;
use std::time::Duration;

use stonelog::disk::sim::{Fault, FaultError, Operation};
use stonelog::internals::{QueueInternals, open_for_operator};
use stonelog::{Error, Job, JobState, Pushed, Queue, WhenFull};
use testkit::{DIRECTORY, search};

use super::intervals::with_interval;
use super::machine::{Machine, poll};
use crate::queue::{DAY, with_priority};

const A_MOMENT: Duration = Duration::from_millis(30);

/// Each job begins with a tag of its own.
#[derive(Default)]
pub struct Judge {
    /// A push or a cancellation may then be `Unanswered`. It still takes effect at most once.
    pub has_deleted_files: bool,
    /// Workers then set some jobs aside.
    pub has_operator: bool,
    pub unanswered: u64,
    /// Pushes then have priorities, keys and long delays.
    has_options: bool,
    /// The id that each tag has got instead of its own.
    found: BTreeMap<u64, u64>,
    next_tag: u64,
    /// The id of each tag, or `None` if its push was refused.
    ids: BTreeMap<u64, Option<u64>>,
    unfinished: BTreeSet<u64>,
    finished: BTreeSet<u64>,
    holders: BTreeMap<u64, usize>,
    /// How often a worker has seen each job.
    takes: BTreeMap<u64, u32>,
}

impl Judge {
    fn note_error(&mut self, error: &Error) {
        let is_of_file = matches!(error, Error::Unanswered { why, .. } if why.contains("lost its file"));
        assert!(self.has_deleted_files && is_of_file, "{error}");
        self.unanswered += 1;
    }

    fn note_id(&mut self, tag: u64, id: Option<u64>) {
        match self.ids.insert(tag, id) {
            Some(earlier) => assert_eq!(earlier, id, "tag {tag} was stored twice, or in spite of a refusal"),
            None => self.unfinished.extend(id),
        }
    }

    fn priority_of(&self, tag: u64) -> i8 {
        if self.has_options { (tag % 3) as i8 - 1 } else { 0 }
    }

    fn key_of(&self, tag: u64) -> Option<Vec<u8>> {
        (self.has_options && tag.is_multiple_of(2)).then(|| vec![(tag % 4) as u8])
    }

    /// The known jobs that have, or had, the key of this tag.
    fn ids_with_key_of(&self, tag: u64) -> BTreeSet<u64> {
        let Some(key) = self.key_of(tag) else { return BTreeSet::new() };
        let alike = self.ids.iter().filter(|(other, _)| self.key_of(**other).as_ref() == Some(&key));
        alike.filter_map(|(_, id)| *id).collect()
    }

    /// Returns the id of a new job. `finished` had ended before the push began.
    fn note_push(&mut self, tag: u64, pushed: Pushed, finished: &BTreeSet<u64>) -> Option<u64> {
        assert!(!finished.contains(&pushed.id), "{pushed:?} had ended before");
        for earlier in self.ids_with_key_of(tag).range(..pushed.id) {
            assert!(!self.unfinished.contains(earlier), "job {earlier} still has the key of {pushed:?}");
        }
        if !pushed.is_new {
            self.found.insert(tag, pushed.id);
        }
        pushed.is_new.then_some(pushed.id)
    }

    fn note_take(&mut self, machine: &Machine, process: usize, job: &Job) {
        self.note_id(tag_of(job), Some(job.id()));
        assert!(!self.finished.contains(&job.id()), "{job:?} was acknowledged, and has come again");
        let earlier = self.holders.insert(job.id(), process);
        assert!(earlier.is_none_or(|other| machine.is_dead(other)), "{earlier:?} still has {job:?}");
        let takes = self.takes.entry(job.id()).or_default();
        *takes += 1;
        let deaths = machine.state().processes.iter().filter(|it| it.is_dead).count() as u32;
        assert!(job.attempts() <= *takes + deaths, "{job:?} was charged too much");
    }
}

fn tag_of(job: &[u8]) -> u64 {
    u64::from_le_bytes(job[..8].try_into().unwrap())
}

#[derive(Clone)]
struct Program {
    machine: Machine,
    judge: Rc<RefCell<Judge>>,
    process: usize,
    queue: Queue,
    longest_job: u64,
}

impl Program {
    async fn run(self, calls: u64) {
        for _ in 0..calls {
            match self.machine.roll(9) {
                0..=4 => {
                    self.push(Duration::ZERO).await;
                }
                5 if self.judge.borrow().has_options => self.push_and_run_now().await,
                5 => self.push_and_cancel().await,
                _ => self.work().await,
            }
        }
    }

    async fn push(&self, delay: Duration) -> Option<u64> {
        self.judge.borrow_mut().next_tag += 1;
        let tag = self.judge.borrow().next_tag;
        let job =
            [tag.to_le_bytes().to_vec(), vec![7; self.machine.roll(self.longest_job) as usize]].concat();
        let mut options = with_priority(self.judge.borrow().priority_of(tag)).delay(delay);
        if let Some(key) = self.judge.borrow().key_of(tag) {
            options = options.key(key);
        }
        let finished = self.judge.borrow().finished.clone();
        let id = match self.queue.push_with_async(job, &options).await {
            Err(Error::QueueFull { .. }) => None,
            Err(error) => {
                self.judge.borrow_mut().note_error(&error);
                return None;
            }
            Ok(pushed) => self.judge.borrow_mut().note_push(tag, pushed, &finished),
        };
        self.judge.borrow_mut().note_id(tag, id);
        id
    }

    async fn push_and_cancel(&self) {
        let Some(id) = self.push(Duration::from_secs(100_000)).await else { return };
        self.judge.borrow_mut().unfinished.remove(&id);
        match self.queue.cancel_async([id]).await {
            Ok(cancelled) => assert_eq!(cancelled, 1),
            Err(error) => return self.judge.borrow_mut().note_error(&error),
        }
        self.judge.borrow_mut().finished.insert(id);
    }

    async fn push_and_run_now(&self) {
        let Some(id) = self.push(90 * DAY).await else { return };
        assert_eq!(self.queue.job_async(id).await.unwrap().unwrap().state, JobState::Delayed);
        assert_eq!(self.queue.run_now_async([id]).await.unwrap(), 1);
    }

    async fn look_up(&self, job: &Job) {
        let found = self.queue.job_async(job.id()).await.unwrap().unwrap();
        let judge = self.judge.borrow();
        let expected = (JobState::Running, judge.priority_of(tag_of(job)), judge.key_of(tag_of(job)));
        assert_eq!((found.state, found.priority, found.key), expected);
        assert!(found.process_id.is_some() && found.taken_at.is_some(), "nobody has {job:?}");
    }

    async fn work(&self) {
        let count = 1 + self.machine.roll(2) as usize;
        let jobs = match self.machine.roll(3) {
            0 => self.queue.borrow_batch_async(count, usize::MAX, A_MOMENT).await.unwrap(),
            _ => self.queue.take_batch_async(count, usize::MAX, A_MOMENT).await.unwrap(),
        };
        jobs.iter().for_each(|job| self.judge.borrow_mut().note_take(&self.machine, self.process, job));
        // Meanwhile, the owner can change.
        for job in &jobs {
            job.extend_async().await.unwrap();
            if self.judge.borrow().has_options {
                self.look_up(job).await;
            }
        }
        let ids: Vec<u64> = jobs.iter().map(Job::id).collect();
        let sets_aside = self.judge.borrow().has_operator && self.machine.roll(2) == 0;
        if !sets_aside && self.machine.roll(3) > 0 {
            return self.finish(jobs).await;
        }
        self.judge.borrow_mut().holders.retain(|id, _| !ids.contains(id));
        // Any second job is dropped.
        match jobs.into_iter().next() {
            Some(job) if sets_aside => job.set_aside_async("for the operator").await.unwrap(),
            Some(job) => job.fail_async("on purpose").await.unwrap(),
            None => {}
        }
    }

    async fn finish(&self, mut jobs: Vec<Job>) {
        loop {
            let ids: Vec<u64> = jobs.iter().map(Job::id).collect();
            self.judge.borrow_mut().unfinished.retain(|id| !ids.contains(id));
            let combines_calls = self.judge.borrow().has_options && jobs.len() == 1;
            let next = if combines_calls {
                jobs.remove(0).ack_and_take_async().await.unwrap()
            } else {
                self.queue.ack_batch_async(jobs).await.map(|()| None).unwrap()
            };
            self.judge.borrow_mut().finished.extend(ids);
            let Some(job) = next else { return };
            self.judge.borrow_mut().note_take(&self.machine, self.process, &job);
            jobs = vec![job];
        }
    }
}

type Task = Pin<Box<dyn Future<Output = ()>>>;

pub struct World {
    pub machine: Machine,
    pub judge: Rc<RefCell<Judge>>,
    tasks: Vec<(usize, Task)>,
    queues: BTreeMap<usize, Queue>,
    longest_job: u64,
    /// Most openings then sync at an interval. A kill must cost them nothing.
    has_intervals: bool,
}

impl World {
    pub fn new(seed: u64, longest_job: u64) -> World {
        World {
            machine: Machine::new(seed),
            judge: Rc::default(),
            tasks: Vec::new(),
            queues: BTreeMap::new(),
            longest_job,
            has_intervals: false,
        }
    }

    fn with_options(seed: u64, longest_job: u64) -> World {
        let world = World::new(seed, longest_job);
        world.judge.borrow_mut().has_options = true;
        world
    }

    pub fn start(&mut self, tasks: usize, calls: u64) {
        let process = self.machine.state().processes.len();
        let interval = [Some(60_000), Some(20), None][process % 3].filter(|_| self.has_intervals);
        let options =
            with_interval(interval).max_bytes(1 << 20, WhenFull::Wait(A_MOMENT)).max_attempts(u32::MAX);
        let opened = self.machine.try_open(options);
        if self.machine.is_dead(process) {
            return;
        }
        let queue = opened.unwrap();
        self.queues.insert(process, queue.clone());
        let machine = self.machine.clone();
        let program =
            Program { machine, judge: self.judge.clone(), process, queue, longest_job: self.longest_job };
        self.tasks.extend((0..tasks).map(|_| (process, Box::pin(program.clone().run(calls)) as Task)));
    }

    pub fn ask_to_serve(&self, process: usize) {
        self.queues.get(&process).into_iter().for_each(|queue| queue.ask_to_serve().unwrap());
    }

    /// Returns `false` when all programs have ended.
    pub fn advance(&mut self) -> bool {
        let machine = &self.machine;
        let clock = machine.clock();
        self.tasks.retain_mut(|(process, task)| {
            let is_frozen = machine.state().processes[*process].frozen_until > clock;
            !machine.is_dead(*process) && (is_frozen || poll(task.as_mut()).is_pending())
        });
        self.tasks.retain(|(process, _)| !machine.is_dead(*process));
        self.queues.retain(|process, _| !machine.is_dead(*process));
        if !self.tasks.is_empty() {
            machine.turn();
        }
        !self.tasks.is_empty()
    }

    /// An operator's command retries, discards or cancels each job. Returns how many it has changed.
    pub fn operate(&mut self) -> u64 {
        let queue = open_for_operator(self.machine.spawn(), Path::new(DIRECTORY)).unwrap();
        let mut judge = self.judge.borrow_mut();
        let mut changed = 0;
        for id in judge.unfinished.clone() {
            let (count, has_ended) = match self.machine.roll(4) {
                0 => (queue.cancel([id]), true),
                1 => (queue.discard_failed([id]), true),
                _ => (queue.retry_failed([id]), false),
            };
            if count.unwrap() == 0 {
                continue;
            }
            changed += 1;
            assert!(
                judge.holders.get(&id).is_none_or(|it| self.machine.is_dead(*it)),
                "a worker has job {id}"
            );
            if has_ended {
                judge.unfinished.remove(&id);
                judge.finished.insert(id);
            }
        }
        changed
    }

    fn disturb(&mut self, has_failing_disk: bool) {
        let any =
            self.queues.keys().nth(self.machine.roll(self.queues.len().max(1) as u64) as usize).copied();
        let owner = self.machine.state().owner;
        let Some(victim) = [any, owner][self.machine.roll(2) as usize] else { return };
        match self.machine.roll(4) {
            // After a failed sync, only a client that comes back in time is sure to keep its jobs.
            _ if has_failing_disk => {
                let fault = Fault::Error { operation: Operation::Sync, nth: 1, error: FaultError::Io };
                return self.machine.state().disk.inject(fault);
            }
            0 => return self.machine.freeze(victim, self.machine.roll(1000)),
            1 => self.machine.kill(victim),
            2 => {
                let step = self.machine.roll(100) + self.machine.state().steps;
                self.machine.state().fatal_steps.push(step);
            }
            _ => {
                self.tasks.retain(|(process, _)| *process != victim);
                self.queues.remove(&victim);
                self.machine.kill(victim);
            }
        }
        self.start(2, 20);
    }

    /// The living processes stay, and have no jobs. Returns how many pushes were refused.
    pub fn finish(mut self) -> usize {
        while self.advance() {}
        self.machine.state().fatal_steps.clear();
        self.machine.state().disk.clear_faults();
        self.machine.state().heal();
        // An idle client that has failed to serve looks for an owner each second.
        let process = self.machine.state().processes.len();
        let queue = self.machine.open();
        self.machine.pass(200_000_000);
        let mut judge = self.judge.borrow_mut();
        if judge.has_options {
            self.machine.pass(90 * DAY.as_millis() as u64);
        }
        if judge.has_operator {
            queue.retry_failed(queue.failed().map(|job| job.unwrap().id)).unwrap();
        }
        while let Some(job) = queue.take(Duration::ZERO).unwrap() {
            judge.note_take(&self.machine, process, &job);
            judge.unfinished.remove(&job.id());
            job.ack().unwrap();
        }
        assert_eq!(judge.unfinished, BTreeSet::new(), "these jobs never came: {:?}", queue.stats());
        assert_eq!(queue.stats().unwrap(), Default::default());
        for (tag, id) in &judge.found {
            assert!(judge.ids_with_key_of(*tag).contains(id), "job {id} never had the key of tag {tag}");
        }
        judge.ids.values().filter(|id| id.is_none()).count() - judge.found.len()
    }
}

/// Returns the number of steps, and of elections.
fn short_run(seed: u64, fatal_steps: &[u64]) -> (u64, u64) {
    short_run_with(false, seed, fatal_steps)
}

fn short_run_with(has_intervals: bool, seed: u64, fatal_steps: &[u64]) -> (u64, u64) {
    println!("seed {seed}, deaths at {fatal_steps:?}");
    let mut world = if seed % 3 == 2 { World::with_options(seed, 100) } else { World::new(seed, 100) };
    world.has_intervals = has_intervals;
    world.machine.state().fatal_steps = fatal_steps.to_vec();
    (0..3).for_each(|_| world.start(1, 5));
    while world.advance() {}
    let state = world.machine.state();
    let counts = (state.steps, state.elections);
    drop(state);
    world.finish();
    counts
}

#[test]
fn a_death_at_any_step_breaks_no_promise() {
    search::seeds(0..3, |seed| {
        let (steps, _) = short_run(seed, &[]);
        let takeovers = (1..=steps).filter(|step| short_run(seed, &[*step]).1 > 1).count() as u64;
        if search::has_fixed_seeds() {
            assert!(
                takeovers > 50 && steps - takeovers > 10,
                "{takeovers} of {steps} deaths were the owner's"
            );
        }
    });
}

#[test]
fn a_death_at_any_step_costs_an_opening_with_an_interval_nothing() {
    search::seeds(1..3, |seed| {
        let (steps, _) = short_run_with(true, seed, &[]);
        let takeovers = (1..=steps).filter(|step| short_run_with(true, seed, &[*step]).1 > 1).count();
        if search::has_fixed_seeds() {
            assert!(takeovers > 50, "{takeovers} of {steps} deaths were the owner's");
        }
    });
}

#[test]
fn the_successor_can_die_at_any_step_too() {
    let mut second_takeovers = 0;
    search::seeds([1], |seed| {
        let (steps, _) = short_run(seed, &[]);
        // The fixed seed begins 25 steps before the end.
        for first in search::sample(seed + 24, 50, (1..=steps).rev()) {
            let (steps, _) = short_run(seed, &[first]);
            let has_second_takeover = |step: &u64| short_run(seed, &[first, *step]).1 > 2;
            second_takeovers += (first + 1..=steps).filter(has_second_takeover).count();
        }
    });
    if search::has_fixed_seeds() {
        assert!(second_takeovers > 50, "{second_takeovers}");
    }
}

#[test]
fn random_deaths_freezes_and_failed_syncs_break_no_promise() {
    disturb_at_random(0..20, false);
}

/// `losses` has the failed syncs, which can take back their calls.
#[test]
fn random_deaths_and_freezes_cost_openings_with_intervals_nothing() {
    disturb_at_random(6..16, true);
}

fn disturb_at_random(fixed: Range<u64>, has_intervals: bool) {
    let mut refusals = 0;
    let mut found_keys = 0;
    search::seeds(fixed, |seed| {
        let new = if seed % 20 < 12 { World::new } else { World::with_options };
        let mut world = new(seed, [100, 5000, 60_000][(seed % 3) as usize]);
        world.has_intervals = has_intervals;
        // With 40 tasks, some pushes wait for a slot.
        world.start(40, 3);
        (0..3).for_each(|_| world.start(2, 30));
        let mut disturbances = 12;
        while world.advance() {
            if disturbances > 0 && world.machine.roll(25) == 0 {
                disturbances -= 1;
                world.disturb(seed % 4 == 3 && !has_intervals);
            }
        }
        found_keys += world.judge.borrow().found.len();
        refusals += world.finish();
    });
    if search::has_fixed_seeds() {
        assert!(refusals > 0 && found_keys > 0);
    }
}
