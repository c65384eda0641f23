//! Workers meet several jobs that fail slowly, hang or kill their process, beside a backlog that keeps growing.
//!
//! The rules, with a backoff: a job runs before any other has begun twice, and before those that became ready
//! later. A worker is idle beside it only for a suspect, and not for long. A suspect runs alone, so a
//! healthy job meets at most one crash, and is never set aside. Priorities are strict, and the order above
//! holds within each.

use std::collections::{BTreeMap, BTreeSet};
use std::time::{Duration, UNIX_EPOCH};

use stonelog::{Error, Job, JobState, Queue, QueueOptions, WhenFull};
use testkit::dice::Dice;
use testkit::search;

use super::MIB;
use super::model::Given;
use super::processes::{Process, Processes};

const TICK: Duration = Duration::from_secs(1);
const TIME_LIMIT: Duration = Duration::from_secs(20);
/// The two times of GUARANTEES, for which a suspect runs alone.
const FROM_ANY_JOB: Duration = Duration::from_secs(10);
const FROM_SUSPECTS: Duration = Duration::from_secs(600);

#[derive(Debug, Clone, Copy, PartialEq, Eq)]
enum Kind {
    Healthy,
    Fails,
    SkipsItsPause,
    SucceedsLate,
    Hangs,
    Kills,
}

#[derive(Debug)]
struct Known {
    priority: i8,
    kind: Kind,
    /// `None` while it runs, and when it is set aside.
    ready_from: Option<Duration>,
    crashes: u32,
    /// The jobs that have begun since it is ready.
    passed_by: BTreeSet<u64>,
}

struct Running {
    job: Job,
    kind: Kind,
    is_suspect: bool,
    start: Duration,
    end: Duration,
    expiry: Duration,
}

struct Worker {
    process: Process,
    running: Vec<Running>,
}

impl Worker {
    fn begun_within(&self, time: Duration, now: Duration) -> impl Iterator<Item = &Running> {
        self.running.iter().filter(move |it| now < it.expiry && now - it.start < time)
    }

    /// Whether the job was ready when the take began, and this process need not leave it to another. A take
    /// on a shared queue lasts a moment, and may miss a job that becomes due meanwhile.
    fn may_take(&self, job: &Known, asked: Duration, now: Duration) -> bool {
        let apart = job.crashes.checked_sub(1).map_or(Duration::ZERO, |more| FROM_SUSPECTS * 4u32.pow(more));
        job.ready_from.is_some_and(|from| from <= asked)
            && !self.begun_within(apart, now).any(|it| it.is_suspect)
    }
}

#[derive(Debug, Default)]
struct Seen {
    retries: u64,
    innocent_suspects: u64,
    held_back: u64,
    late: u64,
}

struct World<'a> {
    dice: Dice,
    processes: Processes,
    options: QueueOptions,
    time_limit: Duration,
    threads: usize,
    /// That of most jobs. With `None`, no push has options.
    usual_priority: Option<i8>,
    workers: Vec<Worker>,
    jobs: BTreeMap<u64, Known>,
    seen: &'a mut Seen,
}

impl World<'_> {
    fn new(seed: u64, seen: &mut Seen) -> World<'_> {
        let mut dice = Dice::new(seed);
        let is_shared = seed % 2 == 1;
        let processes = Processes::new(seed, is_shared);
        let time_limit = if dice.roll(4) == 0 { Duration::MAX } else { TIME_LIMIT };
        let longest_pause = [3, 600][dice.roll(2) as usize] * TICK;
        let options = QueueOptions::new().backoff(3 * TICK, longest_pause).time_limit(time_limit);
        let options = match dice.roll(5) as u32 {
            attempts @ 1..=3 => options.max_attempts(attempts),
            _ => options.max_bytes(MIB, WhenFull::Refuse),
        };
        let count = if is_shared { 1 + dice.roll(3) } else { 1 };
        let workers =
            (0..count).map(|_| Worker { process: processes.start(&options), running: Vec::new() }).collect();
        let threads = [1, 3, 8][dice.roll(3) as usize];
        World {
            dice,
            processes,
            options,
            time_limit,
            threads,
            usual_priority: None,
            workers,
            jobs: BTreeMap::new(),
            seen,
        }
    }

    fn queue(&self) -> &Queue {
        &self.workers[0].process.queue
    }

    fn any_options(&mut self, kind: Kind) -> Given {
        let Some(usual) = self.usual_priority else { return Given::default() };
        // An urgent job that fails for a day may rightly starve the others.
        let unusual = if matches!(kind, Kind::Healthy | Kind::Kills) { usual + 1 } else { usual - 1 };
        let priority = if self.dice.roll(3) == 0 { unusual } else { usual };
        let key = (self.dice.roll(3) == 0).then(|| self.dice.roll(u64::MAX));
        Given { delay_millis: 0, priority, key }
    }

    fn push(&mut self) {
        let bad = [Kind::Fails, Kind::SkipsItsPause, Kind::SucceedsLate, Kind::Hangs, Kind::Kills];
        let kind = if self.dice.roll(4) == 0 { bad[self.dice.roll(5) as usize] } else { Kind::Healthy };
        let given = self.any_options(kind);
        // With this size, the bad jobs of a small queue move.
        let id = self.queue().push_with([7; 4000], &given.options()).unwrap().id;
        let ready_from = Some(self.processes.now());
        self.jobs.insert(
            id,
            Known { priority: given.priority, kind, ready_from, crashes: 0, passed_by: BTreeSet::new() },
        );
    }

    fn tick(&mut self) {
        self.processes.pass(TICK);
        for worker in 0..self.workers.len() {
            self.end_jobs(worker);
        }
        self.learn_pauses();
        // No job is due at the very time of a take, where both orders would be right.
        self.processes.pass(Duration::from_millis(1));
        for worker in 0..self.workers.len() {
            while self.take(worker) {}
        }
    }

    /// Only the queue knows the jitter.
    fn learn_pauses(&mut self) {
        for job in self.queue().jobs(Some(JobState::Delayed)).map(Result::unwrap) {
            let known = self.jobs.get_mut(&job.id).unwrap();
            if known.ready_from.is_none() {
                let has_crashed = job.reason.is_some_and(|reason| reason.contains("crashed"));
                known.crashes = if has_crashed { known.crashes + 1 } else { 0 };
                known.ready_from = job.due_at.unwrap().duration_since(UNIX_EPOCH).ok();
            }
        }
    }

    fn end_jobs(&mut self, worker: usize) {
        let now = self.processes.now();
        let ended: Vec<Running> = self.workers[worker].running.extract_if(.., |it| it.end <= now).collect();
        let (killers, others): (Vec<_>, Vec<_>) = ended.into_iter().partition(|it| it.kind == Kind::Kills);
        others.into_iter().for_each(|running| self.end(running));
        let worker = &mut self.workers[worker];
        let closes = killers.is_empty() && worker.running.is_empty() && self.dice.roll(10) == 0;
        if closes {
            worker.process.queue.close().unwrap();
        }
        if closes || !killers.is_empty() {
            self.processes.restart(&mut worker.process, &self.options);
            worker.running.clear();
        }
    }

    fn end(&mut self, Running { job, kind, expiry, end, .. }: Running) {
        match kind {
            Kind::Fails => job.fail("a timeout").unwrap(),
            Kind::SkipsItsPause => {
                let id = job.id();
                job.retry_after(Duration::ZERO).unwrap();
                let is_set_aside = super::failed_ids(self.queue()).contains(&id);
                let known = self.jobs.get_mut(&id).unwrap();
                known.crashes = 0;
                known.ready_from = (!is_set_aside).then_some(self.processes.now());
            }
            _ if expiry < end => {
                assert!(matches!(job.ack(), Err(Error::JobExpired { .. })));
                self.seen.late += 1;
            }
            _ => {
                self.jobs.remove(&job.id());
                job.ack().unwrap();
            }
        }
    }

    /// Returns whether a free thread has got a job. The program replaces the threads that hang.
    fn take(&mut self, worker: usize) -> bool {
        let Worker { process, running } = &self.workers[worker];
        let free = self.threads - running.iter().filter(|it| it.kind != Kind::Hangs).count();
        if free == 0 {
            return false;
        }
        let count = 1 + self.dice.roll(free as u64) as usize;
        let asked = self.processes.now();
        let jobs = process.queue.take_batch(count, usize::MAX, Duration::ZERO).unwrap();
        if jobs.is_empty() {
            self.check_idle(worker, asked);
            return false;
        }
        for job in jobs {
            self.check_turn(worker, job.id(), asked);
            self.begin(worker, job);
        }
        true
    }

    fn check_idle(&mut self, worker: usize, asked: Duration) {
        let now = self.processes.now();
        let worker = &self.workers[worker];
        let ready = || self.jobs.values().filter(|job| worker.may_take(job, asked, now));
        let Some(waiting) = ready().next() else { return };
        let turn = |job: &Known| (-job.priority, job.ready_from);
        let is_due =
            |job: &Known| job.ready_from.is_some_and(|from| from <= now) && turn(job) <= turn(waiting);
        let is_suspect_ahead = self.jobs.values().any(|job| job.crashes > 0 && is_due(job));
        let has_reason = worker.begun_within(FROM_ANY_JOB, now).any(|it| it.is_suspect || is_suspect_ahead);
        assert!(has_reason, "a worker is idle at {now:?}, beside {waiting:?}");
        self.seen.held_back += 1;
    }

    fn check_turn(&mut self, worker: usize, id: u64, asked: Duration) {
        let now = self.processes.now();
        let from = self.jobs.get_mut(&id).unwrap().ready_from.take();
        assert!(from.is_some_and(|from| from <= now), "job {id} is not ready");
        let priority = self.jobs[&id].priority;
        let worker = &self.workers[worker];
        for (other, job) in self.jobs.iter_mut().filter(|(_, job)| worker.may_take(job, asked, now)) {
            assert!(priority >= job.priority, "job {id} overtakes the more urgent job {other}: {job:?}");
            if priority > job.priority {
                continue;
            }
            assert!(job.passed_by.insert(id), "job {id} runs twice while job {other} waits: {job:?}");
            assert!(from <= job.ready_from, "job {id}, ready from {from:?}, overtakes job {other}: {job:?}");
        }
    }

    fn begin(&mut self, worker: usize, job: Job) {
        let known = self.jobs.get_mut(&job.id()).unwrap();
        known.passed_by.clear();
        let kind = known.kind;
        let is_suspect = known.crashes > 0;
        assert!(kind != Kind::Healthy || job.attempts() <= 2, "{job:?} is healthy, and has met two crashes");
        self.seen.retries += u64::from(job.attempts() > 1);
        self.seen.innocent_suspects += u64::from(is_suspect && kind == Kind::Healthy);
        let time = match kind {
            Kind::Healthy | Kind::Kills | Kind::SkipsItsPause => TICK * self.dice.roll(4) as u32,
            Kind::Fails => TICK * (3 + self.dice.roll(12) as u32),
            Kind::SucceedsLate => TIME_LIMIT + TICK,
            Kind::Hangs => Duration::MAX,
        };
        let start = self.processes.now();
        let overlaps =
            self.workers[worker].begun_within(FROM_ANY_JOB, start).any(|it| it.is_suspect || is_suspect);
        assert!(!overlaps, "with {job:?}, a suspect is not alone");
        let [end, expiry] = [time, self.time_limit].map(|time| start.saturating_add(time));
        self.workers[worker].running.push(Running { job, kind, is_suspect, start, end, expiry });
    }

    fn run(&mut self) {
        (0..20).for_each(|_| self.push());
        for _ in 0..40 {
            self.tick();
            (0..self.dice.roll(3)).for_each(|_| self.push());
        }
        let end = self.processes.now() + 20 * FROM_SUSPECTS;
        while self.jobs.values().any(|job| job.kind == Kind::Healthy) {
            (0..20).for_each(|_| self.tick());
            for id in super::failed_ids(self.queue()) {
                assert_ne!(self.jobs[&id].kind, Kind::Healthy, "job {id} is set aside");
            }
            assert!(self.processes.now() < end, "healthy jobs never end: {:?}", self.jobs);
        }
    }
}

#[test]
fn bad_jobs_hold_up_no_healthy_one() {
    let mut seen = Seen::default();
    search::seeds(0..32, |seed| {
        World::new(seed, &mut seen).run();
    });
    println!("{seen:?}");
    if search::has_fixed_seeds() {
        assert!(seen.retries > 0 && seen.innocent_suspects > 0 && seen.held_back > 0 && seen.late > 0);
    }
}

#[test]
fn priorities_are_strict_and_each_is_fair() {
    let mut seen = Seen::default();
    let due_during_a_take = 147_575_730_397_499;
    search::seeds((0..18).chain([due_during_a_take]), |seed| {
        World { usual_priority: Some((seed % 3) as i8 - 1), ..World::new(seed, &mut seen) }.run();
    });
    if search::has_fixed_seeds() {
        assert!(seen.retries > 0 && seen.innocent_suspects > 0 && seen.held_back > 0, "{seen:?}");
    }
}
