//! The limit of tracked jobs holds, and a queue at that limit goes on.

use std::cmp::Reverse;
use std::collections::BTreeMap;
use std::time::Duration;

use stonelog::disk::Background;
use stonelog::{Error, Job, JobInfo, JobState, Queue, QueueOptions, WhenFull};
use testkit::dice::Dice;
use testkit::waits::spawn_blocked;
use testkit::{DIRECTORY, search};

use super::model::Given;
use super::processes::{Process, Processes};
use super::{DAY, HOUR, MIB, disk, drain, push_key, small, take, with_priority};
use crate::sharing::machine::{Machine, begin, poll};

const LIMIT: u64 = 100;
const FOR_DELAYS: u64 = 95;

fn limited(when_full: WhenFull) -> QueueOptions {
    QueueOptions::new().max_tracked_jobs(LIMIT).max_bytes(MIB, when_full)
}

fn fill(queue: &Queue, priority: i8) {
    queue.push_batch_with([""; LIMIT as usize], &with_priority(priority)).unwrap();
}

#[track_caller]
fn check_is_at_limit(error: &Error) {
    assert!(
        matches!(error, Error::QueueFull { .. }) && error.to_string().contains("max_tracked_jobs"),
        "{error}"
    );
}

#[test]
fn due_jobs_run_at_the_limit() {
    for pause in [Duration::ZERO, HOUR] {
        for processes in Processes::of_each_kind() {
            let queue = processes.start(&limited(WhenFull::Refuse).backoff(pause, pause)).queue;
            queue.push("").unwrap();
            fill(&queue, -1);
            assert_eq!(drain(&queue), Vec::from_iter([1, 0].into_iter().chain(2..=LIMIT)));
        }
    }
}

#[test]
fn reminders_leave_room_for_urgent_jobs() {
    for processes in Processes::of_each_kind() {
        let queue = processes.start(&limited(WhenFull::Refuse)).queue;
        let reminder = with_priority(1).delay(90 * DAY);
        let error = (0..=LIMIT).find_map(|_| queue.push_with("", &reminder).err()).unwrap();
        check_is_at_limit(&error);
        queue.push("").unwrap();
        queue.push_with("", &with_priority(1)).unwrap();
        assert_eq!(drain(&queue), [FOR_DELAYS + 1, FOR_DELAYS]);
    }
}

#[test]
fn a_push_waits_at_the_limit_until_a_job_ends() {
    let disk = disk(1).with_background(Background::Threads);
    let queue = small(&disk, WhenFull::Wait(Duration::MAX)).max_tracked_jobs(LIMIT).open(DIRECTORY).unwrap();
    fill(&queue, 1);
    let pusher = queue.clone();
    let pushing = spawn_blocked(move || push_key(&pusher, "report"));
    take(&queue).ack().unwrap();
    assert_eq!(pushing.join().unwrap(), (LIMIT, true));
}

#[test]
fn the_limit_and_a_waiting_push_outlast_the_owner() {
    let machine = Machine::new(1);
    let owner = machine.try_open(limited(WhenFull::Wait(Duration::ZERO))).unwrap();
    let client = machine.open();
    fill(&owner, 1);
    let urgent = with_priority(2);
    check_is_at_limit(&owner.push_with("", &urgent).unwrap_err());
    let mut pushing = begin(client.push_with_async("", &urgent));
    machine.kill(0);
    machine.pass(60_000);
    assert!(poll(pushing.as_mut()).is_pending());
    let _raising = machine.try_open(QueueOptions::new().max_tracked_jobs(LIMIT + 1)).unwrap();
    assert_eq!(machine.finish(pushing).unwrap().id, LIMIT);
}

#[test]
fn at_the_limit_a_dropping_queue_drops_only_what_makes_room() {
    for processes in Processes::of_each_kind() {
        let queue = processes.start(&limited(WhenFull::DropOldest)).queue;
        queue.push("plain").unwrap();
        fill(&queue, 1);
        let _running = take(&queue);
        push_key(&queue, "report");
        assert_eq!([0, 1, 2, 3].map(|id| queue.job(id).unwrap().is_some()), [true, true, false, true]);
        check_is_at_limit(&queue.push_batch_with([""; LIMIT as usize], &with_priority(1)).unwrap_err());
        assert_eq!(queue.stats().unwrap().dropped, 1, "a refused push has dropped jobs");
    }
}

/// Random calls near the limit. No job moves, so the tracked ones follow from the calls.
struct Run {
    dice: Dice,
    process: Process,
    /// Whether each job is tracked.
    jobs: BTreeMap<u64, bool>,
    held: Vec<Job>,
    refusals: u64,
    overtakings: u64,
}

impl Run {
    fn tracked(&self) -> u64 {
        self.jobs.values().filter(|is_tracked| **is_tracked).count() as u64
    }

    fn push(&mut self) {
        let count = 1 + self.dice.roll(8);
        let given = Given {
            delay_millis: self.dice.roll(4) / 3 * 1000,
            priority: self.dice.roll(3) as i8 - 1,
            key: None,
        };
        let is_tracked = given.delay_millis > 0 || given.priority != 0;
        let limit = if given.delay_millis > 0 { FOR_DELAYS } else { LIMIT };
        let pushed = self.process.queue.push_batch_with(vec![""; count as usize], &given.options());
        assert_eq!(pushed.is_ok(), !is_tracked || self.tracked() + count <= limit, "{given:?}: {pushed:?}");
        self.refusals += u64::from(pushed.is_err());
        self.jobs
            .extend(pushed.inspect_err(check_is_at_limit).into_iter().flatten().map(|id| (id, is_tracked)));
    }

    fn take(&mut self) {
        let queue = self.process.queue.clone();
        let mut ready: Vec<JobInfo> = queue.jobs(Some(JobState::Waiting)).map(Result::unwrap).collect();
        ready.sort_by_key(|job| Reverse(job.priority));
        let count = 1 + self.dice.roll(12) as usize;
        let mut taken = queue.take_batch(count, usize::MAX, Duration::ZERO).unwrap().into_iter();
        for _ in 0..count {
            let has_room = self.tracked() < LIMIT;
            let place = ready.iter().position(|job| has_room || self.jobs[&job.id]);
            self.overtakings += u64::from(place > Some(0));
            let job = taken.next();
            assert_eq!(job.as_ref().map(Job::id), place.map(|place| ready.remove(place).id));
            self.jobs.extend(job.iter().map(|job| (job.id(), true)));
            self.held.extend(job);
        }
    }

    fn end_some(&mut self) {
        for job in self.held.split_off(self.held.len() / 2) {
            if self.dice.roll(2) == 0 {
                job.retry_after(HOUR).unwrap();
            } else {
                self.jobs.remove(&job.id());
                job.ack().unwrap();
            }
        }
    }
}

#[test]
fn random_calls_keep_the_limit_and_the_order_and_all_jobs_end() {
    search::seeds(0..4, |seed| {
        let options = limited(WhenFull::Refuse).max_bytes(u64::MAX, WhenFull::Refuse).max_attempts(u32::MAX);
        let mut processes = Processes::new(seed, seed % 2 == 1);
        let process = processes.start(&options);
        let dice = Dice::new(seed);
        let mut run =
            Run { dice, process, jobs: BTreeMap::new(), held: Vec::new(), refusals: 0, overtakings: 0 };
        for _ in 0..search::depth(seed, 300, 1500) {
            match run.dice.roll(60) {
                0 => {
                    processes.restart(&mut run.process, &options);
                    run.held.clear();
                }
                1..=4 => processes.pass(HOUR),
                5..=30 => run.push(),
                31..=48 => run.take(),
                _ => run.end_some(),
            }
        }
        run.held.clear();
        processes.pass(HOUR);
        assert_eq!(drain(&run.process.queue).len(), run.jobs.len());
        if search::has_fixed_seeds() {
            assert!(run.refusals > 0 && run.overtakings > 0);
        }
    });
}
