//! Backs up a random queue at any step, prunes the backups, and restores points by time, offset and number.
//!
//! The judge drains the restored queue. It must have the model's jobs of that point, or the restore must be
//! refused. Each point that a refusal or the list names must work.

use std::collections::BTreeMap;
use std::time::{Duration, UNIX_EPOCH};

use stonelog::disk::sim::{Loss, SimDisk};
use stonelog::disk::{Background, Disk};
use stonelog::{BackupInfo, Backups, Error, RestorePoint};
use testkit::common::{after, killed, options};
use testkit::{DIRECTORY, search};

use super::{LONGEST_DELAY_MILLIS, Plan, World};
use crate::queue::holds::count_warnings;
use crate::queue::model::{self, Found, Model};
use crate::queue::restores::named_points;
use crate::queue::{MIB, disk, pass};
use crate::size_limit::Measured;

/// A queue warns once in this time.
const MINUTE: Duration = Duration::from_secs(60);

/// The queue between two steps.
struct Mark {
    millis: u64,
    end: u64,
    model: Model,
}

/// The point that a restore must reach.
#[derive(Debug, Clone, Copy)]
enum Goal {
    End(u64),
    /// The time of the mark with this index.
    Time(usize),
}

/// How often each case has happened.
#[derive(Debug, Default)]
struct Seen {
    refused: u64,
    /// Restores to a point between two backups, after the queue has deleted records.
    joined: u64,
    named: u64,
    /// Joined restores across which a job has outlived its first record.
    moved: u64,
    held: u64,
    yielded: u64,
    pruned: u64,
    expired: u64,
    crashes: u64,
}

struct Search<'a> {
    world: World,
    /// The disk of the backups.
    shelf: SimDisk,
    hold: Option<u64>,
    keep: Duration,
    marks: Vec<Mark>,
    /// The index of each backup's mark, by its number.
    saved: BTreeMap<u64, usize>,
    /// The count of warnings after the last backup, if that has set its hold.
    warnings_at_hold: Option<usize>,
    warnings: &'a dyn Fn() -> usize,
    seen: &'a mut Seen,
}

fn backups_on(shelf: &SimDisk) -> Backups {
    Backups::new("/backups").options(options(shelf))
}

/// The end of the records in the files. A reader would see only those that it knows to be durable.
fn written_end(disk: &SimDisk) -> u64 {
    let copy = killed(disk);
    copy.set_capacity(None);
    options(&copy).open(DIRECTORY).unwrap().offsets().end
}

impl Search<'_> {
    fn roll(&mut self, cases: usize) -> usize {
        self.world.dice.roll(cases as u64) as usize
    }

    fn pass(&mut self, time: Duration) {
        pass(self.world.disk(), time);
        if self.world.plan.has_all_calls {
            self.world.follow_time_limits();
        }
    }

    /// Each step has a time of its own.
    fn step(&mut self) {
        self.pass(Duration::from_millis(1));
        (0..self.roll(24)).for_each(|_| self.world.call());
        match self.roll(40) {
            0..5 => self.world.change_surroundings(),
            5 => self.crash(),
            _ => {}
        }
        self.mark();
        if self.roll(10) == 0 {
            self.save();
            self.pass(MINUTE);
            self.mark();
        }
        if self.roll(80) == 0 {
            self.prune();
        }
    }

    fn mark(&mut self) {
        let (millis, end) = (self.world.disk().now_millis(), written_end(self.world.disk()));
        self.marks.push(Mark { millis, end, model: Model { last_drops: Vec::new(), ..self.model_now() } });
    }

    fn model_now(&self) -> Model {
        Model { may_stop_halfway: false, ..self.world.model.clone() }
    }

    /// A power cut that takes back a marked record would give its offset two meanings. It becomes a kill.
    fn crash(&mut self) {
        let cut = after(self.world.disk(), Loss::LoseAll);
        let is_power_cut = self.marks.last().is_none_or(|last| last.end <= written_end(&cut));
        let disk = if is_power_cut { cut } else { killed(self.world.disk()) };
        pass(&disk, Duration::from_millis(LONGEST_DELAY_MILLIS));
        let (found, before) = (self.drain(disk.fork()), Model { last_drops: Vec::new(), ..self.model_now() });
        let model = before.judge(&before, &found, is_power_cut, disk.now_millis());
        self.world.go_on_with(disk, model, is_power_cut);
        self.seen.crashes += 1;
    }

    fn save(&mut self) {
        let backups = backups_on(&self.shelf).keep(self.keep);
        let backups = self.hold.into_iter().fold(backups, Backups::hold);
        let before = self.list();
        let saved = backups.save(&options(self.world.disk()).open_read_only(DIRECTORY).unwrap());
        let all = self.list();
        let newest = all.last().unwrap();
        assert_eq!(newest.offsets.end, self.marks.last().unwrap().end);
        self.saved.entry(newest.number).or_insert(self.marks.len() - 1);
        self.seen.expired +=
            before.iter().filter(|old| all.iter().all(|it| it.number != old.number)).count() as u64;
        let warnings_at_hold = self.warnings_at_hold.take();
        let saved = match saved {
            // The hold needs a new file.
            Err(Error::NoSpace { .. }) if self.world.is_disk_limited && self.hold.is_some() => return,
            saved => saved.unwrap(),
        };
        self.warnings_at_hold = self.hold.map(|_| (self.warnings)());
        let (Some(earlier), Some(previous)) = (warnings_at_hold, before.last()) else { return };
        if (self.warnings)() > earlier {
            return self.seen.yielded += 1;
        }
        assert!(saved.missed.is_empty(), "the hold has yielded without a warning: {saved:?}");
        if all.iter().any(|it| it.number == previous.number) {
            let works = |end| newest.restorable.iter().any(|ends| ends.contains(&end));
            assert!((previous.offsets.end..=newest.offsets.end).all(works), "{previous:?}, {newest:?}");
            self.seen.held += u64::from(newest.offsets.start > previous.offsets.start);
        }
    }

    fn list(&self) -> Vec<BackupInfo> {
        if self.saved.is_empty() && !self.shelf.exists("/backups".as_ref()).unwrap() {
            return Vec::new();
        }
        backups_on(&self.shelf).list().unwrap()
    }

    fn prune(&mut self) {
        let all = self.list();
        if all.len() > 1 {
            let number = all[self.roll(all.len() - 1)].number;
            backups_on(&self.shelf).prune(&[number]).unwrap();
            self.seen.pruned += 1;
        }
    }

    /// Restores a few points of each kind.
    fn examine(&mut self) {
        let all = self.list();
        let (Some(oldest), Some(newest)) = (all.first(), all.last()) else { return };
        let (first, last) = (self.saved[&oldest.number].saturating_sub(8), self.saved[&newest.number]);
        let backup = &all[self.roll(all.len())];
        let numbered = RestorePoint::backup(backup.number);
        self.must_work(numbered, backup.offsets.end);
        assert!(backup.restorable.iter().any(|ends| ends.contains(&backup.offsets.end)), "{backup:?}");
        let is_between_batches = self.batch_boundaries(numbered);
        for ends in &backup.restorable {
            let inside = ends.start() + self.roll((ends.end() - ends.start()) as usize + 1) as u64;
            for end in [*ends.start(), inside] {
                let works = self.works_or_is_refused(numbered.offset(end), Goal::End(end));
                assert_eq!(works, is_between_batches(end), "{end} of {backup:?}");
            }
        }
        let end = backup.offsets.start + self.roll(backup.offsets.clone().count() + 1) as u64;
        let is_listed = backup.restorable.iter().any(|ends| ends.contains(&end)) && is_between_batches(end);
        assert_eq!(
            self.works_or_is_refused(numbered.offset(end), Goal::End(end)),
            is_listed,
            "{end} of {backup:?}"
        );
        for kind in 0..3 {
            let index = first + self.roll(last - first + 1);
            let Mark { millis, end, .. } = self.marks[index];
            let time = UNIX_EPOCH + Duration::from_millis(millis);
            let next = all.iter().find(|it| self.saved[&it.number] >= index).unwrap();
            let (point, goal) = match kind {
                0 => (RestorePoint::newest().offset(end), Goal::End(end)),
                1 => (RestorePoint::newest().time(time), Goal::Time(index)),
                _ => (RestorePoint::backup(next.number).time(time), Goal::Time(index)),
            };
            self.works_or_is_refused(point, goal);
        }
    }

    /// Returns a function that says whether an offset of this backup lies between two batches.
    fn batch_boundaries(&self, backup: RestorePoint) -> impl Fn(u64) -> bool + use<> {
        let shelf = self.shelf.fork();
        backups_on(&shelf).restore(DIRECTORY, backup).unwrap();
        let log = options(&shelf).open_read_only(DIRECTORY).unwrap();
        move |end| end == log.offsets().start || log.read(end - 1).unwrap().ends_batch()
    }

    fn must_work(&mut self, point: RestorePoint, end: u64) {
        self.restore(point, Goal::End(end)).unwrap_or_else(|error| panic!("{point:?}: {error}"));
    }

    fn works_or_is_refused(&mut self, point: RestorePoint, goal: Goal) -> bool {
        match self.restore(point, goal) {
            Ok(()) => return true,
            Err(Error::OutOfRange { offset, .. }) => {
                assert!(self.list().iter().all(|it| it.offsets.start > offset))
            }
            Err(error @ Error::BackupRefused { .. }) => {
                let named = named_points(&error);
                assert!(!named.is_empty(), "{error}");
                self.seen.refused += 1;
                self.seen.named += named.len() as u64;
                named.into_iter().for_each(|(point, end)| self.must_work(point, end));
            }
            Err(error) => panic!("{point:?}: {error}"),
        }
        false
    }

    /// If the restore succeeds, it must give the jobs that the queue had at `goal`.
    fn restore(&mut self, point: RestorePoint, goal: Goal) -> stonelog::Result<()> {
        let shelf = self.shelf.fork();
        let restored = backups_on(&shelf).restore(DIRECTORY, point);
        assert_eq!(restored.is_ok(), shelf.exists(DIRECTORY.as_ref()).unwrap(), "{restored:?}");
        let restored = restored?;
        let end = restored.offsets.end;
        let (before, after) = match goal {
            Goal::End(wanted) => {
                assert_eq!(end, wanted, "{point:?}");
                let after = self.marks.iter().find(|mark| mark.end >= end).unwrap();
                (
                    self.marks
                        .iter()
                        .find(|mark| mark.end == end)
                        .or(self.marks.iter().rfind(|mark| mark.end < end)),
                    after,
                )
            }
            // The queue may have written the last records of that time later.
            Goal::Time(index) => (Some(&self.marks[index]), &self.marks[index]),
        };
        shelf.set_now_millis(after.millis + LONGEST_DELAY_MILLIS);
        let now_millis = shelf.now_millis();
        let found = self.drain(shelf);
        match before {
            Some(mark) if mark.end == after.end => {
                _ = mark.model.judge(&mark.model, &found, false, now_millis)
            }
            _ => check_between(before.map_or(&Model::default(), |it| &it.model), &after.model, &found),
        }
        let newer = self.list().into_iter().find(|it| it.number == restored.number).unwrap().offsets;
        if newer.start > restored.offsets.start && end < newer.end {
            let older = self.marks.iter().rfind(|mark| mark.end <= newer.start);
            let has_outlived = |id: &u64| older.is_some_and(|mark| *id < mark.model.next_id);
            self.seen.joined += 1;
            self.seen.moved += u64::from(found.attempts.keys().any(has_outlived));
        }
        Ok(())
    }

    fn drain(&self, disk: SimDisk) -> Found {
        let queue = self.world.plan.open(&Measured::on(disk.clone(), Background::Inline));
        let length = |name: &String| disk.read_file(format!("{DIRECTORY}/{name}")).map_or(0, |it| it.len());
        let bytes: usize = disk.file_names(DIRECTORY).iter().map(length).sum();
        assert!(bytes as u64 <= MIB, "the opened queue takes {bytes} bytes");
        model::empty(&queue, self.world.plan.max_attempts)
    }
}

/// Judges a point inside the step that led from `before` to `after`.
fn check_between(before: &Model, after: &Model, found: &Found) {
    for id in before.jobs.keys().filter(|id| after.jobs.contains_key(id)) {
        assert!(found.attempts.contains_key(id), "job {id} is missing");
    }
    for id in found.attempts.keys() {
        assert!(
            before.jobs.contains_key(id) || (before.next_id..after.next_id).contains(id),
            "job {id} is back"
        );
    }
}

fn run(seed: u64, warnings: &dyn Fn() -> usize, seen: &mut Seen) {
    let plan = if seed % 4 == 3 { Plan::of(seed) } else { Plan::with_options(seed) };
    // Such a call has the same records as two, so a backup sees no difference.
    let plan = Plan { combines_calls: false, ..plan };
    let hold = [Some(64 * MIB), None, Some(MIB / 4), Some(64 * MIB)][(seed / 2 % 4) as usize];
    let keep = if seed % 3 == 1 { 4 * MINUTE } else { Duration::MAX };
    println!("seed {seed}: {plan:?}, hold {hold:?}, keep {keep:?}");
    let (world, shelf) = (World::new(seed, plan), disk(seed));
    let (marks, saved, warnings_at_hold) = Default::default();
    let mut search = Search { world, shelf, hold, keep, marks, saved, warnings_at_hold, warnings, seen };
    for step in 1..=search::depth(seed, 120, 400) {
        search.step();
        if step % 40 == 0 {
            search.examine();
        }
    }
    if !search.saved.is_empty() {
        assert_eq!(backups_on(&search.shelf).verify(None).unwrap().damage, []);
    }
    search.world.drain();
}

#[test]
fn a_restore_gives_the_jobs_of_its_point_or_is_refused() {
    testkit::alone::alone(|_| {
        let (warnings, mut seen) = (count_warnings(), Seen::default());
        search::seeds(0..3, |seed| run(seed, &warnings, &mut seen));
        println!("{seen:?}");
        let Seen { refused, joined, named, moved, held, yielded, pruned, expired, crashes } = seen;
        let counts = [refused, joined, named, moved, held, yielded, pruned, expired, crashes];
        if search::has_fixed_seeds() {
            assert!(counts.iter().all(|count| *count > 0), "{seen:?}");
        }
    });
}
