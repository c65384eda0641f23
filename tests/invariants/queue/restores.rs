//! Restores of a queue whose reminders move. tests/objects runs them against object storage.

use std::ops::ControlFlow;
use std::sync::Arc;
use std::time::{Duration, SystemTime, UNIX_EPOCH};

use stonelog::disk::Disk;
use stonelog::disk::sim::SimDisk;
use stonelog::internals::SimInternals;
use stonelog::{Backups, Error, Log, PushOptions, Queue, QueueOptions, RestorePoint, WhenFull};
use testkit::DIRECTORY;
use testkit::common::options;

use crate::shelf::Shelf;

pub const REMINDERS: u64 = 200;
const YEAR: Duration = Duration::from_secs(365 * 24 * 3600);

/// The points that a refusal names as working, each with its end.
pub fn named_points(refusal: &Error) -> Vec<(RestorePoint, u64)> {
    let text = refusal.to_string();
    let words: Vec<&str> = text.split([' ', ',']).collect();
    let named = |words: &[&str]| match words {
        ["--backup", number, "--offset", end] => Some((number.parse().unwrap(), end.parse().unwrap())),
        _ => None,
    };
    words
        .windows(4)
        .filter_map(named)
        .map(|(number, end)| (RestorePoint::backup(number).offset(end), end))
        .collect()
}

/// Its segments have 128 KiB.
fn open(disk: &SimDisk, directory: &str) -> Queue {
    QueueOptions::new()
        .disk(Arc::new(disk.clone()))
        .max_bytes(4 << 20, WhenFull::Refuse)
        .open(directory)
        .unwrap()
}

pub fn push_reminders(queue: &Queue) {
    queue.push_batch_with((0..REMINDERS).map(|_| [7; 200]), &PushOptions::new().delay(YEAR)).unwrap();
}

/// Pushes and finishes jobs of this size in all.
pub fn work(queue: &Queue, kibibytes: u64) {
    for _ in 0..kibibytes / 16 {
        queue.push([1; 16 << 10]).unwrap();
        queue.take(Duration::ZERO).unwrap().unwrap().ack().unwrap();
    }
}

/// Runs all reminders, and returns their number.
pub fn drain_reminders(queue: &Queue) -> u64 {
    queue.run_now(Vec::from_iter(queue.jobs(None).map(|job| job.unwrap().id))).unwrap();
    let jobs = std::iter::from_fn(|| queue.take(Duration::ZERO).unwrap());
    jobs.map(|job| (job[..] == [7; 200], job.ack().unwrap())).filter(|(is_reminder, _)| *is_reminder).count()
        as u64
}

struct Bench {
    disk: SimDisk,
    queue: Queue,
    backups: Backups,
}

impl Bench {
    fn new() -> Bench {
        let disk = SimDisk::new(1);
        disk.set_tick_millis(0);
        let queue = open(&disk, DIRECTORY);
        push_reminders(&queue);
        Bench { backups: Shelf::new().backups(&disk), disk, queue }
    }

    fn log(&self) -> Log {
        options(&self.disk).open_read_only(DIRECTORY).unwrap()
    }

    /// Returns the time of the work.
    fn work(&self, kibibytes: u64) -> SystemTime {
        let millis = self.disk.now_millis() + 1000;
        self.disk.set_now_millis(millis);
        work(&self.queue, kibibytes);
        self.disk.set_now_millis(millis + 1000);
        UNIX_EPOCH + Duration::from_millis(millis)
    }

    /// Returns the restored reminders.
    fn restore(&self, point: RestorePoint) -> stonelog::Result<u64> {
        let directory = format!("/restored-{}", self.disk.random());
        let restored = self.backups.restore(&directory, point)?;
        let reminders = drain_reminders(&open(&self.disk, &directory));
        assert!(reminders == REMINDERS || restored.may_lack_jobs, "{reminders} of {restored:?}");
        Ok(reminders)
    }

    /// Backs up, works for 24 steps, and backs up again. Returns the time of each step.
    fn between_two_backups(&self, backups: &Backups) -> Vec<SystemTime> {
        self.work(512);
        backups.save(&self.log()).unwrap();
        let times = (0..24).map(|_| self.work(48)).collect();
        backups.save(&self.log()).unwrap();
        times
    }
}

#[test]
fn a_point_after_a_gap_is_refused_with_points_that_work() {
    let bench = Bench::new();
    let times = bench.between_two_backups(&bench.backups);
    let all = bench.backups.list().unwrap();
    let ends = [all[0].offsets.end, all[1].offsets.end];
    assert_eq!([&all[0].restorable[..], &all[1].restorable], ends.map(|end| [end..=end]));
    let inside = all[1].offsets.start + 1;
    let points = times[..23].iter().map(|time| RestorePoint::newest().time(*time));
    for point in points.chain([RestorePoint::newest().offset(inside), RestorePoint::backup(2).offset(inside)])
    {
        let named = named_points(&bench.restore(point).unwrap_err());
        assert_eq!(Vec::from_iter(named.iter().map(|(_, end)| *end)), ends);
    }
    let whole = [RestorePoint::backup(1), RestorePoint::newest(), RestorePoint::newest().time(times[23])];
    for point in whole.into_iter().chain(ends.map(|end| RestorePoint::newest().offset(end))) {
        assert_eq!(bench.restore(point).unwrap(), REMINDERS);
    }
    assert!(bench.restore(RestorePoint::newest().offset(inside).records_only()).unwrap() < REMINDERS);
    assert!(!bench.backups.restore("/whole", RestorePoint::newest().records_only()).unwrap().may_lack_jobs);
}

#[test]
fn each_point_works_with_a_hold() {
    let bench = Bench::new();
    for time in bench.between_two_backups(&bench.backups.clone().hold(2 << 20)) {
        assert_eq!(bench.restore(RestorePoint::newest().time(time)).unwrap(), REMINDERS);
    }
}

#[test]
fn shipping_keeps_the_backups_that_its_points_need() {
    let bench = Bench::new();
    bench.work(512);
    let mut times = Vec::new();
    let on_round = |round: stonelog::Result<_>| {
        round.unwrap();
        times.push(bench.work(32));
        if times.len() <= 40 { ControlFlow::Continue(()) } else { ControlFlow::Break(()) }
    };
    bench.backups.clone().hold(2 << 20).follow(&bench.log(), Duration::ZERO, on_round).unwrap();
    assert!(bench.backups.list().unwrap().len() < 20, "shipping discards no backup");
    for time in &times[..40] {
        assert_eq!(bench.restore(RestorePoint::newest().time(*time)).unwrap(), REMINDERS);
    }
}

#[test]
fn shipping_keeps_the_first_backup_after_a_gap() {
    let bench = Bench::new();
    let mut times = Vec::new();
    let on_round = |round: stonelog::Result<_>| {
        round.unwrap();
        times.push(bench.work(if times.is_empty() { 1024 } else { 16 }));
        if times.len() <= 4 { ControlFlow::Continue(()) } else { ControlFlow::Break(()) }
    };
    bench.backups.follow(&bench.log(), Duration::ZERO, on_round).unwrap();
    for time in &times[..4] {
        assert_eq!(bench.restore(RestorePoint::newest().time(*time)).unwrap(), REMINDERS);
    }
}

/// In some rounds, the last checkpoint is in a finished segment. There is no room for another one.
#[test]
fn a_restored_queue_that_exceeds_its_size_drains() {
    for extra in [0, 64, 128, 192] {
        let disk = SimDisk::new(1);
        let (queue, backups) = (open(&disk, DIRECTORY), Shelf::new().backups(&disk).hold(8 << 20));
        let save = || backups.save(&options(&disk).open_read_only(DIRECTORY).unwrap()).unwrap();
        save();
        work(&queue, 2560);
        save();
        work(&queue, 2560 + extra);
        push_reminders(&queue);
        work(&queue, 16);
        let restored =
            backups.restore("/new", RestorePoint::newest().offset(save().offsets.end - 2)).unwrap();
        assert!(restored.copied_bytes > 4 << 20);
        assert_eq!(drain_reminders(&open(&disk, "/new")), REMINDERS);
    }
}

#[test]
fn a_point_after_a_raise_of_the_version_has_that_version_and_fits_the_size() {
    let disk = SimDisk::new(1);
    let (queue, backups) = (open(&disk, DIRECTORY), Shelf::new().backups(&disk).hold(8 << 20));
    let save = || backups.save(&options(&disk).open_read_only(DIRECTORY).unwrap()).unwrap();
    save();
    work(&queue, 2560);
    let before = save();
    push_reminders(&queue);
    work(&queue, 2560);
    let restored = backups.restore("/new", RestorePoint::newest().offset(save().offsets.end - 2)).unwrap();
    assert!(restored.values_from.unwrap().number == before.number && restored.copied_bytes > 4 << 20);
    assert_eq!(disk.read_file("/new/MANIFEST").unwrap()[8], 5);
    assert_eq!(drain_reminders(&open(&disk, "/new")), REMINDERS);
}

#[test]
fn a_queue_is_recognised_without_its_first_record() {
    let (bench, shelf) = (Bench::new(), Shelf::new());
    let backups = shelf.backups(&bench.disk);
    bench.work(700);
    let end = backups.save(&bench.log()).unwrap().offsets.end;
    let stores = shelf.stores(&bench.disk);
    let mut flipped = shelf.read(&bench.disk, &stores[0]);
    let magic = flipped.windows(2).skip(1024).position(|bytes| bytes == b"\xF5Q").unwrap();
    flipped[1024 + magic] = 0;
    for bytes in [Some(flipped), None] {
        shelf.write(&bench.disk, &stores[0], bytes);
        assert_eq!(backups.list().unwrap()[0].restorable, [end..=end]);
    }
}
