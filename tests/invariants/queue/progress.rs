//! A queue always drains. Random runs fill it, retry its jobs, crash it, copy it, and change its options. Each
//! run ends by finishing all jobs, with no more space than it had.
//!
//! `worlds` judges each call. Here a step is thousands of calls, so that the real limits are reached.
//!
//! The runs also check that `DropOldest` drops no more jobs than it may.

use std::collections::BTreeMap;
use std::ops::Range;
use std::path::Path;
use std::sync::Arc;
use std::time::Duration;

use stonelog::disk::sim::SimDisk;
use stonelog::disk::{Background, Disk, OpenMode};
use stonelog::{Durability, Error, Job, Queue, QueueOptions, WhenFull};
use testkit::common::{after, killed};
use testkit::dice::Dice;
use testkit::{DIRECTORY, losses, search};

use super::copies::WAYS;
use super::model::Given;
use super::{DAY, MIB, content, delayed, disk, failed_ids, model, options};
use crate::size_limit::Measured;

const MOMENT: Duration = Duration::from_millis(1);

/// What limits the queue.
#[derive(Debug, Clone, Copy)]
struct Limits {
    max_bytes: Option<u64>,
    disk_bytes: Option<u64>,
    /// Otherwise, few runs would fill a queue that drops.
    always_drops: bool,
}

impl Limits {
    fn of(seed: u64) -> Limits {
        let (max_bytes, disk_bytes) = match seed % 8 {
            0..=2 => (Some(MIB), None),
            3 => (Some(MIB), Some(MIB)),
            4 => (Some(2 * MIB + 12_345), None),
            5 => (Some(4 * MIB), None),
            6 => (Some(8 * MIB), Some(2 * MIB)),
            _ => (None, Some((2 + seed / 8 % 6) * MIB)),
        };
        Limits { max_bytes, disk_bytes, always_drops: matches!(seed % 16, 1 | 2 | 4 | 5) }
    }

    fn bytes(self) -> u64 {
        self.max_bytes.into_iter().chain(self.disk_bytes).min().unwrap()
    }

    fn largest_job(self) -> u64 {
        self.max_bytes.map_or(self.bytes() / 5, |bytes| bytes / 16)
    }
}

struct Run {
    limits: Limits,
    dice: Dice,
    measured: Measured,
    queue: Queue,
    /// The length of each job that the queue must have.
    jobs: BTreeMap<u64, usize>,
    next_id: u64,
    dropped: u64,
    held: BTreeMap<u64, Job>,
    largest_push: u64,
    refusals: u64,
    /// Otherwise, the run makes only the calls of release 0.1.5.
    has_all_calls: bool,
    /// Whether pushes have priorities, keys and long delays.
    has_options: bool,
    /// Whether most openings sync at an interval, so that a kill leaves the recovery much to copy.
    has_intervals: bool,
    /// What those add to the space of each job.
    option_bytes: BTreeMap<u64, usize>,
}

impl Run {
    fn new(seed: u64, dice: Dice, has_all_calls: bool) -> Run {
        let limits = Limits::of(seed);
        let mut run = Run {
            limits,
            dice,
            measured: Measured::on(disk(0), Background::Inline),
            queue: super::open(&disk(0)),
            jobs: BTreeMap::new(),
            next_id: 0,
            dropped: 0,
            held: BTreeMap::new(),
            largest_push: 0,
            refusals: 0,
            has_all_calls,
            has_options: false,
            has_intervals: false,
            option_bytes: BTreeMap::new(),
        };
        let disk = disk(seed);
        // A queue that has not seen the small disk begins with segments of the usual size.
        let shrinks_later = limits.max_bytes.is_none() && limits.bytes() > 2 * MIB && seed / 8 % 2 == 1;
        disk.set_capacity(limits.disk_bytes.filter(|_| !shrinks_later));
        run.open(disk);
        run.disk().set_capacity(limits.disk_bytes);
        run
    }

    fn disk(&self) -> &SimDisk {
        &self.measured.disk
    }

    fn any<T: Copy>(&mut self, choices: &[T]) -> T {
        choices[self.dice.roll(choices.len() as u64) as usize]
    }

    /// Whether to make a newer call, in one of `cases`.
    fn varies(&mut self, cases: u64) -> bool {
        self.has_all_calls && self.dice.roll(cases) == 0
    }

    fn any_options(&mut self, disk: &SimDisk) -> QueueOptions {
        let when_full = self.any(&[WhenFull::Refuse, WhenFull::DropOldest, WhenFull::Wait(Duration::ZERO)]);
        let when_full = if self.limits.always_drops { WhenFull::DropOldest } else { when_full };
        let pause = if self.varies(2) { MOMENT } else { Duration::ZERO };
        let options = options(disk).backoff(pause, pause).max_attempts(self.any(&[u32::MAX, u32::MAX, 5, 1]));
        let has_interval = self.has_intervals && self.dice.roll(5) > 0;
        let options =
            options.durability(if has_interval { Durability::Interval(DAY) } else { Durability::Always });
        self.limits.max_bytes.into_iter().fold(options, |options, bytes| options.max_bytes(bytes, when_full))
    }

    fn open(&mut self, disk: SimDisk) {
        self.held.clear();
        // A script without the size can leave more, and so can a power cut that undoes a deletion.
        if disk.used_bytes() > self.limits.bytes() {
            // A real disk holds all its files, because it reuses their space only after a durable deletion.
            disk.set_capacity(self.limits.disk_bytes.map(|bytes| bytes.max(disk.used_bytes())));
            self.any_options(&disk).open(DIRECTORY).unwrap();
            disk.set_capacity(self.limits.disk_bytes);
        }
        let options = self.any_options(&disk);
        self.measured = Measured::on(disk, Background::Inline);
        self.queue = options.disk(Arc::new(self.measured.clone())).open(DIRECTORY).unwrap();
        if self.has_intervals {
            let next_id = super::next_id(&self.queue);
            assert!(next_id >= self.next_id, "the id {next_id} would be given out twice");
            self.next_id = next_id;
        }
    }

    fn step(&mut self) {
        let count = self.any(&[1, 20, 200, 3000]);
        let step = self.dice.roll(12);
        println!("  step {step}, count {count}, {} jobs", self.jobs.len());
        self.write_back();
        match step {
            0..=2 => self.fill(u64::MAX),
            3 => self.fill(count),
            4 | 5 => self.retry(count).unwrap(),
            6 => self.hold(count),
            7 if self.varies(2) => self.cancel(count),
            7 => self.finish(count),
            8 => (0..count.min(6)).for_each(|_| self.crash(count)),
            9 => self.run_script(count),
            10 => self.copy(),
            _ => self.lose_free_space(),
        }
        self.check_size();
    }

    /// Nobody syncs the reserve. A real system writes it back by itself, but here its changes would pile up,
    /// and make each sync slow.
    fn write_back(&self) {
        if let Ok(reserve) = self.disk().open(Path::new("/log/MANIFEST.next"), OpenMode::ReadWrite) {
            reserve.sync().unwrap();
        }
    }

    fn check_size(&self) {
        let peak = self.measured.peak_bytes();
        assert!(peak <= self.limits.max_bytes.unwrap_or(u64::MAX), "the files have taken {peak} bytes");
    }

    /// Pushes until there is no room, or until a few pushes have dropped jobs.
    fn fill(&mut self, most_pushes: u64) {
        let largest = self.limits.largest_job();
        let longest = self.any(&[0, 11, 100, 3000, largest / 6, largest / 3, largest]);
        let spread = self.any(&[0, longest]);
        let batch_bytes = self.any(&[300, 4000, largest]);
        let header_bytes = if self.has_options { 80 } else { 56 };
        let mut drops = 0;
        for _ in 0..most_pushes {
            let length = longest - self.dice.roll(spread + 1);
            let before = self.dropped;
            let is_pushed = self.push(length as usize, (batch_bytes / (length + header_bytes)).max(1));
            drops += u64::from(self.dropped > before);
            if !is_pushed || drops == 5 {
                return;
            }
        }
    }

    fn push_with_options(&mut self, ids: Range<u64>, length: usize) -> stonelog::Result<Range<u64>> {
        let key = (ids.end - ids.start == 1 && self.varies(2)).then_some(ids.start);
        let delay_millis = self.any(&[0, 0, 1, 90 * DAY.as_millis() as u64]);
        let options = Given { delay_millis, priority: self.any(&[-1, 0, 1]), key }.options();
        let bytes = 8 + key.map_or(0, |key| model::key_of(key).len());
        self.option_bytes.extend(ids.clone().map(|id| (id, bytes)));
        match key {
            Some(id) => self.queue.push_with(content(id, length), &options).map(|it| it.id..it.id + 1),
            None => self.queue.push_batch_with(ids.map(|id| content(id, length)), &options),
        }
    }

    fn push(&mut self, length: usize, count: u64) -> bool {
        let ids = self.next_id..self.next_id + count;
        let pushed = if self.has_options && !self.varies(4) {
            self.push_with_options(ids.clone(), length)
        } else if count == 1 && self.varies(3) {
            self.queue
                .push_with(content(ids.start, length), &delayed(MOMENT))
                .map(|pushed| pushed.id..pushed.id + 1)
        } else {
            self.queue.push_batch(ids.clone().map(|id| content(id, length)))
        };
        self.largest_push = self.largest_push.max(count * model::space_of(length));
        self.follow_drops();
        match pushed {
            Ok(pushed) => assert_eq!(pushed, ids),
            Err(error) => {
                let is_disk_full = error.is_no_space() && self.limits.disk_bytes.is_some();
                let is_full = matches!(error, Error::QueueFull { .. }) && !self.jobs.is_empty();
                assert!(is_full || is_disk_full, "{error}");
                self.refusals += 1;
                // This syncs the drops, so that no crash takes them back.
                self.queue.retry_failed([]).unwrap();
                return false;
            }
        }
        self.next_id = ids.end;
        self.jobs.extend(ids.map(|id| (id, length)));
        true
    }

    fn follow_drops(&mut self) {
        let count = self.queue.stats().unwrap().dropped - self.dropped;
        if count == 0 {
            return;
        }
        self.dropped += count;
        let idle = self.jobs.keys().filter(|id| !self.held.contains_key(id));
        let ids: Vec<u64> = idle.take(count as usize).copied().collect();
        let dropped: Vec<usize> = ids.iter().map(|id| self.jobs.remove(id).unwrap()).collect();
        let kept = self
            .jobs
            .iter()
            .map(|(id, length)| model::space_of(length + self.option_bytes.get(id).unwrap_or(&0)))
            .sum();
        model::check_drops(self.limits.max_bytes.unwrap(), &dropped, kept, self.largest_push);
    }

    /// Tries the first `count` jobs again and again, until their records could fill half of the space.
    fn retry(&mut self, count: u64) -> stonelog::Result<()> {
        let mut left = self.dice.roll(self.limits.bytes() / 200);
        while left > 0 {
            let taken = self.take(count)?;
            if taken.is_empty() {
                break;
            }
            left = left.saturating_sub(taken.len() as u64);
            for job in taken {
                let reason = model::reason(job.id(), job.attempts());
                if self.varies(500) {
                    job.set_aside(reason)?;
                } else if self.varies(2) {
                    job.fail(reason)?;
                } else {
                    job.retry_after(MOMENT)?;
                }
            }
            self.disk().set_now_millis(self.disk().now_millis() + 1);
        }
        Ok(())
    }

    fn take(&mut self, count: u64) -> stonelog::Result<Vec<Job>> {
        if self.varies(4) {
            return self.queue.borrow_batch(count as usize, usize::MAX, Duration::ZERO);
        }
        if self.varies(2) {
            return self.queue.take_batch(count as usize, usize::MAX, Duration::ZERO);
        }
        (0..count).map_while(|_| self.queue.take(Duration::ZERO).transpose()).collect()
    }

    fn hold(&mut self, count: u64) {
        let taken = self.take(count).unwrap();
        self.held.extend(taken.into_iter().map(|job| (job.id(), job)));
    }

    /// Cancels every second job, which leaves the most gaps. Or it clears the queue.
    fn cancel(&mut self, count: u64) {
        let clears = self.varies(4);
        let idle = self.jobs.keys().copied().filter(|id| !self.held.contains_key(id));
        let ids: Vec<u64> =
            if clears { idle.collect() } else { idle.rev().step_by(2).take(count as usize).collect() };
        let removed = if clears { self.queue.clear() } else { self.queue.cancel(ids.clone()) };
        assert_eq!(removed.unwrap(), ids.iter().filter_map(|id| self.jobs.remove(id)).count() as u64);
    }

    fn finish(&mut self, count: u64) {
        while self.varies(2) {
            let mut jobs = self.take(count.min(20_000)).unwrap();
            // In this order, each job needs a record.
            jobs.reverse();
            jobs.iter().for_each(|job| assert_eq!(self.jobs.remove(&job.id()), Some(job.len())));
            self.queue.ack_batch(jobs).unwrap();
        }
        for _ in 0..count {
            let Some(job) = self.queue.take(Duration::ZERO).unwrap() else { return };
            self.ack(job);
        }
    }

    fn ack(&mut self, job: Job) {
        let length = self.jobs.remove(&job.id()).expect("the job has ended before");
        assert!(*job == content(job.id(), length), "{job:?} has other bytes");
        job.ack().unwrap();
        if self.jobs.len().is_multiple_of(500) {
            self.write_back();
        }
    }

    /// Crashes during retries. In a full queue, that is often during a move.
    fn crash(&mut self, count: u64) {
        // A power cut would take back the unsynced pushes and acknowledgements. `worlds` judges that.
        let must_be_kill = self.has_intervals && self.dice.roll(3) > 0;
        if self.has_intervals && !must_be_kill {
            self.queue.sync().unwrap();
        }
        let most = self.any(&[30, 300, 3000]);
        let mutation = 1 + self.dice.roll(most);
        self.disk().crash_mid_write(true);
        self.disk().crash_at_mutation(mutation);
        if let Err(error) = self.retry(count) {
            assert!(!error.is_no_space(), "{error}");
        }
        let mut cuts = losses(self.disk().pending(), 1);
        let cut = cuts.swap_remove(self.dice.roll(cuts.len() as u64) as usize);
        let is_kill = must_be_kill || self.dice.roll(2) == 0;
        let crashed = if is_kill { killed(self.disk()) } else { after(self.disk(), cut) };
        self.open(crashed);
    }

    /// Closes the queue, or kills its process.
    fn stop(&mut self) -> SimDisk {
        if self.dice.roll(3) > 0 {
            self.queue.close().unwrap();
        }
        killed(self.disk())
    }

    /// A program opens the queue with no size or a larger one, and may work on it.
    fn run_script(&mut self, count: u64) {
        let disk = self.stop();
        let max_bytes = self.any(&[u64::MAX, u64::MAX, 16 * MIB]);
        self.held.clear();
        self.queue = options(&disk).max_bytes(max_bytes, WhenFull::Refuse).open(DIRECTORY).unwrap();
        self.measured = Measured::on(disk, Background::Inline);
        match self.dice.roll(4) {
            0 => self.retry(count).unwrap(),
            1 => self.finish(count),
            _ => {}
        }
        let disk = self.stop();
        self.open(disk);
    }

    fn copy(&mut self) {
        let way = self.any(&WAYS);
        println!("  {way:?}");
        self.queue.close().unwrap();
        let copy = way.copy(self.disk());
        copy.set_capacity(self.limits.disk_bytes);
        self.open(copy);
    }

    /// Another program takes the rest of the disk. An accepted push shows that the queue has its reserve.
    fn lose_free_space(&mut self) {
        if self.push(0, 1) {
            self.limits.disk_bytes = Some(self.disk().used_bytes());
            self.disk().set_capacity(self.limits.disk_bytes);
        }
    }

    fn drain(&mut self) {
        if self.has_options {
            self.queue.run_now(self.jobs.keys().copied().step_by(2)).unwrap();
            super::pass(self.disk(), 90 * DAY);
        }
        self.disk().set_now_millis(self.disk().now_millis() + 1);
        self.finish(u64::MAX);
        self.queue.retry_failed(failed_ids(&self.queue)).unwrap();
        self.finish(u64::MAX);
        std::mem::take(&mut self.held).into_values().rev().for_each(|job| self.ack(job));
        if self.has_all_calls {
            // A held job may have been the suspect of a crash, for which the other suspects have waited.
            self.finish(u64::MAX);
        }
        assert_eq!(self.jobs.len(), 0, "these jobs never came");
        assert!(self.push(0, 1), "the empty queue takes no job");
        self.check_size();
    }
}

fn run(mut run: Run) -> Run {
    (0..14).for_each(|_| run.step());
    run.drain();
    run
}

/// In these runs, another program leaves the queue only the space of one job.
#[test]
fn a_drained_queue_takes_a_job_again() {
    for seed in [141, 144] {
        run(Run::new(seed, Dice::pinned(seed), false));
    }
}

/// The whole reserve for small segments is as large as the least one for usual segments. So the second opening
/// chooses usual segments, whose reserve the disk cannot hold.
#[test]
fn a_queue_that_had_small_segments_takes_a_job_again_after_a_restart() {
    for small_disk_kib in [400, 600, 1100] {
        let open =
            |disk: &SimDisk| options(disk).max_bytes(4 * MIB, WhenFull::Refuse).open(DIRECTORY).unwrap();
        let disk = disk(0);
        disk.set_capacity(Some(small_disk_kib << 10));
        let queue = open(&disk);
        queue.push("first").unwrap();
        // Another program takes the rest of the disk.
        disk.set_capacity(Some(disk.used_bytes()));
        let capacity = disk.used_bytes();

        let disk = killed(&disk);
        disk.set_capacity(Some(capacity));
        let queue = open(&disk);
        queue.take(Duration::ZERO).unwrap().unwrap().ack().unwrap();
        queue.push("second").unwrap_or_else(|error| panic!("{small_disk_kib} KiB: {error}"));
        assert_eq!(&*queue.take(Duration::ZERO).unwrap().unwrap(), b"second");
    }
}

/// In these runs, a salvage or an import must keep the segments small.
#[test]
fn a_queue_on_a_small_disk_drains_after_a_copy() {
    for seed in [371, 599] {
        run(Run::new(seed, Dice::pinned(seed << 32), true));
    }
    for seed in [102, 894] {
        run(Run { has_options: true, ..Run::new(seed, Dice::pinned(seed << 32), true) });
    }
}

/// In this run, a salvage follows the moves with which the queue has returned to its size after a script.
#[test]
fn a_queue_drains_after_a_script_and_a_salvage() {
    let seed = 39_517_651_305_977;
    run(Run { has_options: true, ..Run::new(seed, Dice::new(seed), true) });
}

/// In these runs, a script without the size leaves a full queue that fits by less than a block.
#[test]
fn a_queue_that_barely_fits_its_size_opens_after_a_script() {
    for seed in [12974204184611, 173635554829747] {
        run(Run { has_options: true, ..Run::new(seed, Dice::new(seed), true) });
    }
}

/// In this run, the oldest jobs have moved behind thousands of tiny ones, which were pushed in batches.
#[test]
fn a_push_moves_jobs_before_it_has_dropped_too_many_behind_them() {
    let seed = 39_395_315_276_069;
    run(Run::new(seed, Dice::new(seed), seed % 3 != 1));
}

#[test]
fn each_run_ends_with_all_jobs_finished() {
    run_seeds(0..8, |seed, dice| Run::new(seed, dice, seed % 3 != 1));
}

#[test]
fn each_run_with_priorities_keys_and_reminders_ends_too() {
    run_seeds(0..4, |seed, dice| Run { has_options: true, ..Run::new(seed, dice, true) });
}

#[test]
fn each_run_with_intervals_ends_too() {
    run_seeds(0..8, |seed, dice| {
        let mut run = Run { has_intervals: true, ..Run::new(seed, dice, true) };
        let disk = run.stop();
        run.open(disk);
        run
    });
}

fn run_seeds(fixed: Range<u64>, begin: fn(u64, Dice) -> Run) {
    let mut refusals = 0;
    let mut dropped = 0;
    search::seeds(fixed, |seed| {
        println!("seed {seed}: {:?}", Limits::of(seed));
        let run = run(begin(seed, Dice::new(seed)));
        refusals += run.refusals;
        dropped += run.dropped;
    });
    if search::has_fixed_seeds() {
        assert!(refusals > 0 && dropped > 0, "{refusals} refusals, {dropped} dropped jobs");
    }
}
