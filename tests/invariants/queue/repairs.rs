//! A queue loses a store, goes on for a while, and is then repaired: with a backup or without, and with an undo.
//!
//! The judge drains the queue. Each way to look at the jobs must agree with that, and with the calls' results.

mod bits;

use std::collections::{BTreeMap, BTreeSet};
use std::path::Path;
use std::sync::Arc;
use std::time::Duration;

use stonelog::disk::sim::SimDisk;
use stonelog::internals::BackupsInternals;
use stonelog::internals::repair::{Basis, Places, Session, plan};
use stonelog::internals::{Gap, OutsideJobs, QueueInternals, QueueReport, queue_report};
use stonelog::{Backups, JobState, PushOptions, Queue, QueueStats, WhenFull};
use testkit::common::{self, killed, path, take_apart};
use testkit::dice::Dice;
use testkit::{DIRECTORY, search};

use super::{
    DAY, content, delayed, disk, drain, failed_ids, keyed, open_accepting_loss, options, pass, small, take,
};

type Ids = BTreeSet<u64>;

fn open(disk: &SimDisk) -> Queue {
    open_accepting_loss(small(disk, WhenFull::Refuse))
}

fn backups(disk: &SimDisk) -> Backups {
    Backups::new("/backups").options(common::options(disk))
}

fn back_up(disk: &SimDisk) {
    backups(disk).save(&common::options(disk).open_read_only(DIRECTORY).unwrap()).unwrap();
}

fn session(disk: &SimDisk, has_backup: bool) -> Session {
    let mut places = Places::default();
    if has_backup {
        backups(disk).add_to(&mut places).unwrap();
    }
    Session::lock_with(Arc::new(disk.clone()), Path::new(DIRECTORY), places).unwrap()
}

fn repair(disk: &SimDisk, has_backup: bool) {
    let session = session(disk, has_backup);
    let plan = plan(&session.survey(Basis::Manifest).unwrap(), None).unwrap();
    assert!(plan.loss.is_nothing() || !has_backup, "{:?}", plan.loss);
    if !plan.is_nothing() {
        session.apply(&plan, &plan.to_accept()).unwrap();
    }
}

fn report(disk: &SimDisk) -> QueueReport {
    queue_report(Arc::new(disk.clone()), Path::new(DIRECTORY)).unwrap().unwrap()
}

fn outside(disk: &SimDisk) -> OutsideJobs {
    OutsideJobs::new(Arc::new(disk.clone()), Path::new(DIRECTORY), None)
}

fn counts(stats: &QueueStats) -> [u64; 4] {
    [stats.waiting + stats.running + stats.failed, stats.delayed, stats.lost, stats.uncounted_losses]
}

/// The jobs that a copy of the queue hands out or has set aside, and its counts afterwards.
fn drained(disk: &SimDisk) -> (Ids, QueueStats) {
    let disk = killed(disk);
    let queue = open(&disk);
    pass(&disk, 1000 * DAY);
    let ids = drain(&queue).into_iter().chain(failed_ids(&queue)).collect();
    (ids, queue.stats().unwrap())
}

/// The jobs of a queue, from the results of its calls.
#[derive(Default)]
struct Model {
    /// With their keys.
    jobs: BTreeMap<u64, Option<u64>>,
    /// Damage can bring these back.
    ended: Ids,
    /// The missing jobs that the program has cancelled or replaced.
    given_up: u64,
}

struct World {
    dice: Dice,
    disk: SimDisk,
    model: Model,
    has_keys: bool,
    next_id: u64,
}

impl World {
    fn call(&mut self, queue: &Queue) {
        match self.dice.roll(12) {
            0..=5 => self.push(queue),
            6 => drop(queue.take(Duration::ZERO).unwrap().map(|job| job.set_aside("no").unwrap())),
            7 if self.next_id > 0 => {
                let id = self.dice.roll(self.next_id);
                self.cancel(queue, id);
            }
            _ => self.work(queue),
        }
    }

    fn push(&mut self, queue: &Queue) {
        let key = self.dice.roll(200);
        let has_key = self.has_keys && self.dice.roll(3) == 0;
        let key = has_key.then_some(key);
        let options = key.map_or(PushOptions::new(), |key| keyed(key.to_string()));
        let options = options.delay([Duration::ZERO, 20 * DAY][self.dice.roll(2) as usize]);
        let length = [20, 700, 3000][self.dice.roll(3) as usize];
        let pushed = queue.push_with(content(self.next_id, length), &options).unwrap();
        if pushed.is_new {
            assert_eq!(pushed.id, self.next_id);
            self.next_id += 1;
            self.model.jobs.insert(pushed.id, key);
        }
    }

    fn work(&mut self, queue: &Queue) {
        let Some(job) = queue.take(Duration::ZERO).unwrap() else { return };
        self.end(job.id());
        job.ack().unwrap();
    }

    fn cancel(&mut self, queue: &Queue, id: u64) {
        let is_named = report(&self.disk).missing.is_some_and(|missing| missing.ids.contains(id));
        let is_cancelled = queue.cancel([id]).unwrap() == 1;
        // A running queue can know of a missing job before its files show that.
        let is_missing =
            !is_cancelled && self.model.jobs.contains_key(&id) && queue.job(id).unwrap().is_none();
        if is_cancelled || is_named || is_missing {
            self.model.given_up += u64::from(is_named || is_missing);
            self.end(id);
        }
    }

    fn end(&mut self, id: u64) {
        self.model.jobs.remove(&id);
        self.model.ended.insert(id);
    }

    /// Ends the program, by a kill or by closing.
    fn stop(&mut self, queue: Queue) {
        queue.retry_failed([]).unwrap();
        if self.dice.roll(2) == 0 {
            self.disk = killed(&self.disk);
        } else {
            queue.close().unwrap();
        }
    }

    /// Removes or shortens a sealed store. Returns whether there was one.
    fn damage(&mut self) -> bool {
        let mut stores = take_apart(&self.disk).stores;
        stores.retain(|store| store.seal.is_some());
        // Without the newest records, nothing shows how many jobs there were.
        stores.pop();
        let Some(store) = stores.get(self.dice.roll(stores.len().max(1) as u64) as usize) else {
            return false;
        };
        let cut = store.frames[self.dice.roll(store.frames.len() as u64) as usize].position;
        match self.dice.roll(3) {
            0 => self.disk.truncate(path(&store.name), cut).unwrap(),
            _ => self.disk.remove_file(path(&store.name)).unwrap(),
        }
        true
    }

    /// Checks each look at the stopped queue against a drain. Returns the jobs that it lacks.
    fn judge(&self) -> Ids {
        let (found, after_drain) = drained(&self.disk);
        let expected = Ids::from_iter(self.model.jobs.keys().copied());
        let lacking = &expected - &found;
        let strangers = &(&found - &expected) - &self.model.ended;
        assert!(strangers.is_empty(), "{strangers:?} were never pushed");

        let report = report(&self.disk);
        let mut listed = outside(&self.disk);
        assert_eq!(Ids::from_iter(listed.by_ref().map(|job| job.unwrap().id)), found);
        assert_eq!(counts(&report.stats)[0], found.len() as u64);
        let is_counted = report.stats.lost >= lacking.len() as u64 || report.stats.uncounted_losses > 0;
        assert!(is_counted, "{lacking:?} have vanished: {:?}", report.stats);
        assert_eq!(counts(&report.stats)[2..], counts(&after_drain)[2..]);
        let is_told =
            report.missing.as_ref().is_some_and(|it| it.await_repair()) || !report.losses.is_empty();
        assert!(is_told || lacking.is_empty(), "{lacking:?} are gone, and the queue looks healthy");
        assert_eq!(listed.missing().map(|it| it.jobs), report.missing.as_ref().map(|it| it.jobs));
        for id in &lacking {
            assert_eq!(listed.get(*id).unwrap(), None);
        }

        let queue = open(&killed(&self.disk));
        assert_eq!(counts(&queue.stats().unwrap()), counts(&report.stats));
        assert_eq!(Ids::from_iter(queue.jobs(None).map(|job| job.unwrap().id)), found);
        lacking
    }

    /// Like [`World::judge`], while a repair could still help. Then each look must name the damage.
    fn judge_damaged(&self) -> Ids {
        let lacking = self.judge();
        let missing = report(&self.disk).missing.filter(|missing| missing.await_repair());
        for id in &lacking {
            let missing = missing.as_ref().unwrap_or_else(|| panic!("job {id} is gone, and all seems fine"));
            assert!(missing.ids.contains(*id) || missing.may_be_more, "job {id} seems to have ended");
        }
        lacking
    }

    fn live_with_damage(&mut self) {
        let queue = open(&self.disk);
        queue.jobs(None).for_each(|job| drop(job.unwrap()));
        for key in self.model.jobs.values().flatten() {
            queue.id_of_key(key.to_string().as_bytes()).unwrap();
        }
        // A push with the key of a missing job ends that one, which has a test of its own.
        self.has_keys = false;
        for _ in 0..self.dice.roll(40) {
            self.call(&queue);
        }
        if self.dice.roll(3) == 0 {
            (0..queue.stats().unwrap().waiting).for_each(|_| self.work(&queue));
        }
        self.stop(queue);
    }
}

/// Returns how many jobs the damage has cost, or `None` if the queue was too small for any.
fn story(seed: u64) -> Option<usize> {
    let mut dice = Dice::new(seed);
    let has_keys = dice.roll(2) == 0;
    let mut world = World { dice, disk: disk(seed), model: Model::default(), has_keys, next_id: 0 };
    for _ in 0..1 + world.dice.roll(3) {
        let queue = open(&world.disk);
        (0..100 + world.dice.roll(100)).for_each(|_| world.call(&queue));
        world.stop(queue);
    }
    back_up(&world.disk);
    if !world.damage() {
        return None;
    }
    let cost = world.judge_damaged().len();
    for _ in 0..world.dice.roll(3) {
        world.live_with_damage();
        world.judge_damaged();
    }

    let has_backup = !seed.is_multiple_of(3);
    if cost > 0 && world.dice.roll(2) == 0 {
        let before = world.judge_damaged();
        repair(&world.disk, !has_backup);
        world.judge();
        session(&world.disk, false).undo().unwrap();
        assert_eq!(world.judge_damaged(), before);
    }
    repair(&world.disk, has_backup);
    // The second round sees what the first opening has stored.
    for _ in 0..2 {
        let lacking = world.judge();
        let report = report(&world.disk);
        assert!(report.missing.is_none_or(|missing| missing.gap == Gap::GivenUp && !has_backup));
        if has_backup && cost > 0 {
            assert_eq!(lacking, Ids::new(), "the repair has not brought these back");
            assert!(report.stats.lost <= world.model.given_up && report.stats.uncounted_losses == 0);
        }
        open(&world.disk).close().unwrap();
    }
    Some(cost)
}

#[test]
fn a_repair_with_a_backup_brings_back_each_job_and_all_looks_agree() {
    let mut costly = 0;
    search::seeds(0..24, |seed| {
        costly += u64::from(story(seed).is_some_and(|jobs| jobs > 0));
    });
    if search::has_fixed_seeds() {
        assert!(costly >= 4, "damage has cost jobs in only {costly} stories");
    }
}

/// A closed queue with 60 reminders, and its backup. The second store is missing. Returns the ids that it had.
fn reminders_without_a_store(disk: &SimDisk) -> Ids {
    let queue = open(disk);
    for id in 0..60 {
        queue.push_with(content(id, 2000), &keyed(id.to_string()).delay(20 * DAY)).unwrap();
    }
    queue.close().unwrap();
    back_up(disk);
    disk.remove_file(path(&common::stores(disk)[1])).unwrap();
    let lacking = &Ids::from_iter(0..60) - &drained(disk).0;
    assert!(lacking.len() > 10, "{lacking:?}");
    lacking
}

#[test]
fn a_repair_brings_back_no_job_that_was_replaced_cancelled_or_cleared() {
    let disk = disk(1);
    let lacking = Vec::from_iter(reminders_without_a_store(&disk));
    let queue = open(&disk);
    assert!(queue.push_with(content(60, 9), &keyed(lacking[0].to_string())).unwrap().is_new);
    assert_eq!(queue.cancel([lacking[1]]).unwrap(), 0);
    assert_eq!(queue.stats().unwrap().lost, lacking.len() as u64);
    let cleared = killed(&disk);
    queue.close().unwrap();
    repair(&disk, true);
    let (found, stats) = drained(&disk);
    assert_eq!(found, &Ids::from_iter(0..61) - &Ids::from([lacking[0], lacking[1]]));
    assert_eq!(stats.lost, 2);

    open(&cleared).clear().unwrap();
    repair(&cleared, true);
    assert_eq!(drained(&cleared).0, Ids::new());
}

#[test]
fn a_queue_that_nobody_repairs_goes_on_and_keeps_the_count() {
    let disk = disk(1);
    let lacking = reminders_without_a_store(&disk);
    let queue = open(&disk);
    for id in 60..460 {
        queue.push(content(id, 4000)).unwrap();
        take(&queue).ack().unwrap();
        assert_eq!(queue.stats().unwrap().lost, lacking.len() as u64);
    }
    let report = report(&disk);
    assert!(report.missing.is_none() && report.stats.lost == lacking.len() as u64, "{report:?}");
    assert_eq!(drained(&disk).0, &Ids::from_iter(0..60) - &lacking);
}

#[test]
fn a_look_at_a_damaged_job_does_not_end_it() {
    let looks: [fn(&Queue); 3] = [
        |queue| assert_eq!(queue.jobs(None).count(), 59),
        |queue| assert_eq!(queue.job(7).unwrap(), None),
        |queue| assert_eq!(queue.id_of_key(b"7").unwrap(), None),
    ];
    for (number, look) in looks.into_iter().enumerate() {
        for is_plain in [false, true].into_iter().filter(|is_plain| !is_plain || number < 2) {
            let disk = disk(1);
            let queue = open(&disk);
            for id in 0..60 {
                let options = if is_plain { PushOptions::new() } else { keyed(id.to_string()).delay(DAY) };
                queue.push_with(content(id, 2000), &options).unwrap();
            }
            queue.close().unwrap();
            back_up(&disk);
            let file = path(&common::stores(&disk)[0]);
            let position =
                disk.read_file(&file).unwrap().windows(3).position(|it| it == b"<7>").unwrap() as u64;
            disk.zero(&file, position..position + 100).unwrap();

            let queue = open(&disk);
            look(&queue);
            assert_eq!(counts(&queue.stats().unwrap()), [59, 59 * u64::from(!is_plain), 1, 0]);
            assert_eq!(counts(&report(&disk).stats), counts(&queue.stats().unwrap()));
            assert_eq!(drain(&queue).len(), if is_plain { 59 } else { 0 });
            queue.close().unwrap();
            repair(&disk, true);
            let (found, stats) = drained(&disk);
            assert!(found.contains(&7) && stats.lost == 0, "{found:?}, {stats:?}");
        }
    }
}

#[test]
fn a_look_counts_the_jobs_of_a_store_that_vanishes_while_the_queue_is_open() {
    let disk = disk(1);
    let lacking = reminders_without_a_store(&disk);
    repair(&disk, true);
    let queue = open(&disk);
    disk.remove_file(path(&common::stores(&disk)[1])).unwrap();
    assert_eq!(queue.jobs(None).count(), 60 - lacking.len());
    assert_eq!(counts(&queue.stats().unwrap()), counts(&report(&disk).stats));
    queue.close().unwrap();
    repair(&disk, true);
    assert_eq!(drained(&disk).0, Ids::from_iter(0..60));
}

/// A restore of release 0.1.7 could combine older records with a later start of the log.
#[test]
fn a_queue_whose_log_begins_too_late_counts_its_loss() {
    let intact = disk(1);
    let queue = open(&intact);
    for id in 0..60 {
        queue.push_with(content(id, 2000), &delayed(DAY * (id % 2) as u32)).unwrap();
    }
    queue.close().unwrap();
    let log = common::options(&intact).open_read_only(DIRECTORY).unwrap();
    for front in log.segments().iter().skip(1).map(|segment| segment.base).chain([log.offsets().end]) {
        let disk = intact.fork();
        common::open(&disk).truncate_front(front).unwrap();
        let is_empty = front == log.offsets().end;
        assert!(is_empty || report(&disk).missing.is_some_and(|missing| missing.gap == Gap::BeforeStart));

        let stats = open(&disk).stats().unwrap();
        let found = drained(&disk).0.len() as u64;
        assert!(found < 60 && stats.waiting == found, "{found} jobs are left: {stats:?}");
        assert_eq!([stats.lost, stats.uncounted_losses], if is_empty { [0, 1] } else { [60 - found, 0] });
        let report = report(&disk);
        assert!(report.missing.is_none() && counts(&report.stats) == counts(&stats), "{report:?}");
    }
}

#[test]
fn a_job_that_crashes_too_often_is_set_aside_on_the_disk() {
    let mut disk = disk(1);
    let queue = options(&disk).open(DIRECTORY).unwrap();
    queue.push_batch_with([""; 5000], &PushOptions::new().delay(20 * DAY)).unwrap();
    let id = queue.push_with("crashes", &keyed("report")).unwrap().id;
    queue.close().unwrap();
    for _ in 0..5 {
        let queue = options(&disk).open(DIRECTORY).unwrap();
        let _running = take(&queue);
        disk = killed(&disk);
    }
    let queue = options(&disk).open(DIRECTORY).unwrap();
    assert!(queue.push_with("again", &keyed("report")).unwrap().is_new);
    assert_eq!(outside(&disk).get(id).unwrap().unwrap().state, JobState::Failed);
    let patient = options(&killed(&disk)).max_attempts(6).open(DIRECTORY).unwrap();
    assert_eq!(failed_ids(&patient), [id]);
}
