//! Runs random histories of a log and its backups. tests/objects runs them against object storage.
//!
//! The rule: every record that a finished backup held can be restored unchanged, until a prune
//! removes it. All records have one size, so that the stores of two histories look alike.

use std::collections::{BTreeMap, BTreeSet};
use std::ops::ControlFlow;
use std::time::Duration;

use proptest::prelude::*;
use stonelog::disk::Disk;
use stonelog::disk::sim::{Loss, SimDisk};
use stonelog::{Backup, Backups, DamagePolicy, Error, Log, Options, RestorePoint};

use crate::backup_rules::put_back;
use crate::shelf::Shelf;
use testkit::common::{after, files, killed, manual, options, path, stores};

#[derive(Debug, Clone)]
enum Step {
    Change(Change),
    Save {
        is_forced: bool,
        links: bool,
    },
    /// Ships the log, with one change between two rounds.
    Ship(Vec<Change>),
    Prune(u64),
    /// Interrupts a step at one of its writes or requests. Then the power fails, or the process
    /// dies.
    Crash(Box<Step>, u64, u64),
    /// Another process saves records that were written, but not synced.
    SaveUnsynced,
    CopyTheLog,
    RollBack,
    /// Replaces the log by a restored one.
    Restore(u64, u64),
    DamageTheLog(u64, u64),
    DamageTheBackup(u64, u64),
    Heal,
}

#[derive(Debug, Clone)]
enum Change {
    Append(u64),
    Cut(u64),
    Retain(u64),
    Wait,
}

fn step() -> impl Strategy<Value = Step> {
    let (pick, flag) = (|| 0..10_000u64, prop::bool::weighted);
    let change = || {
        prop_oneof![
            12 => (1..90u64).prop_map(Change::Append),
            2 => (1..90u64).prop_map(Change::Cut),
            3 => (0..150u64).prop_map(Change::Retain),
            1 => Just(Change::Wait),
        ]
    };
    let work = || {
        prop_oneof![
            6 => (flag(0.4), flag(0.1)).prop_map(|(is_forced, links)| Step::Save { is_forced, links }),
            2 => prop::collection::vec(change(), 1..8).prop_map(Step::Ship),
            1 => pick().prop_map(Step::Prune),
            1 => Just(Step::Heal),
        ]
    };
    prop_oneof![
        10 => change().prop_map(Step::Change),
        10 => work(),
        6 => (work(), 1..50u64, pick()).prop_map(|(step, at, loss)| Step::Crash(Box::new(step), at, loss)),
        1 => Just(Step::SaveUnsynced),
        2 => Just(Step::CopyTheLog),
        2 => Just(Step::RollBack),
        1 => (pick(), pick()).prop_map(|(backup, end)| Step::Restore(backup, end)),
        1 => (pick(), pick()).prop_map(|(file, at)| Step::DamageTheLog(file, at)),
        1 => (pick(), pick()).prop_map(|(file, at)| Step::DamageTheBackup(file, at)),
    ]
}

/// The intact records of a log. Each appended record has a serial number of its own.
type Records = BTreeMap<u64, u64>;

fn records(log: &Log) -> Records {
    let serial = |offset| Some((offset, u64::from_le_bytes(*log.read(offset).ok()?.first_chunk()?)));
    log.offsets().filter_map(serial).collect()
}

fn serving(options: Options) -> Options {
    options.on_damage(DamagePolicy::Serve)
}

fn choose<T>(mut all: Vec<T>, pick: u64) -> Option<T> {
    (!all.is_empty()).then(|| all.swap_remove(pick as usize % all.len()))
}

struct World {
    disk: SimDisk,
    shelf: Shelf,
    serial: u64,
    copy: Option<BTreeMap<String, Vec<u8>>>,
    /// What each finished backup must have.
    saved: BTreeMap<u64, Records>,
    /// What any backup must have, as `(offset, serial)`. Shipping may drop whole backups.
    shipped: BTreeSet<(u64, u64)>,
    has_damage: bool,
    has_links: bool,
    /// Whether the log may be behind the newest backup, or differ from it.
    may_differ: bool,
}

impl World {
    fn backups(&self) -> Backups {
        self.shelf.backups(&self.disk).keep(Duration::MAX)
    }

    fn numbers(&self) -> Vec<u64> {
        self.backups().list().unwrap_or_default().iter().map(|backup| backup.number).collect()
    }

    fn change(&mut self, log: &Log, change: &Change) -> stonelog::Result<()> {
        let offsets = log.offsets();
        match change {
            Change::Append(count) => (0..*count).try_for_each(|_| {
                self.serial += 1;
                log.append(self.serial.to_le_bytes().repeat(5)).map(drop)
            })?,
            Change::Cut(count) => log.truncate_back(offsets.end.saturating_sub(*count).max(offsets.start))?,
            Change::Retain(count) => {
                log.truncate_front(offsets.end.saturating_sub(*count).max(offsets.start))?
            }
            Change::Wait => self.disk.set_now_millis(self.disk.now_millis() + 3_600_000),
        }
        log.sync()
    }

    /// Returns the number of the backup if the run finished.
    fn judge(&mut self, outcome: stonelog::Result<Backup>, is_interrupted: bool) -> Option<u64> {
        match outcome {
            Ok(made) => {
                self.may_differ = false;
                return Some(made.number);
            }
            Err(Error::Damaged(_)) if self.has_damage => {}
            Err(Error::BackupRefused { .. }) if self.may_differ => {}
            Err(error) => assert!(is_interrupted, "{error}"),
        }
        None
    }

    /// `held` is what the log has. It must be read before a fault is set.
    fn work(&mut self, log: &Log, step: &Step, mut held: Records, is_interrupted: bool) {
        match step {
            Step::Save { is_forced, links } => {
                self.has_links |= links;
                let outcome = self.backups().force(*is_forced).hard_links(*links).save(log);
                if let Some(number) = self.judge(outcome, is_interrupted) {
                    self.check_after_save(number, is_interrupted);
                    self.note(number, held);
                }
            }
            Step::Ship(changes) => {
                let (backups, mut changes) = (self.backups(), changes.iter());
                let ended = backups.follow(log, Duration::ZERO, |round| {
                    if let Some(number) = self.judge(round, is_interrupted) {
                        let held = self.without_known_damage(number, std::mem::take(&mut held));
                        self.shipped.extend(held);
                    }
                    let is_changed = changes.next().is_some_and(|change| self.change(log, change).is_ok());
                    held = records(log);
                    if is_changed { ControlFlow::Continue(()) } else { ControlFlow::Break(()) }
                });
                ended.unwrap_or_else(|error| _ = self.judge(Err(error), is_interrupted));
            }
            Step::Prune(number) => _ = self.backups().prune(&[*number]),
            _ => _ = self.backups().verify(Some(log)),
        }
    }

    /// A run verifies a small directory completely, so its success means that the backup is intact.
    fn check_after_save(&self, number: u64, is_interrupted: bool) {
        if Shelf::IS_VERIFIED_BY_RUNS && !is_interrupted {
            let damage = self.shelf.backups(&killed(&self.disk)).verify(None).unwrap().damage;
            let is_from_the_log = |what: &str| what.contains("the log had this damage");
            assert!(damage.iter().all(|it| is_from_the_log(&it.what)), "backup {number}: {damage:?}");
        }
    }

    fn note(&mut self, number: u64, held: Records) {
        let held = self.without_known_damage(number, held);
        self.saved.insert(number, held);
    }

    /// A run does not always read again what the backup already has, so it can miss damage there.
    fn without_known_damage(&self, number: u64, mut held: Records) -> Records {
        if self.has_damage {
            let restored = if self.disk.has_crashed() {
                Records::new()
            } else {
                self.restored(number).unwrap_or_default()
            };
            assert!(restored.iter().all(|(offset, serial)| held.get(offset).is_none_or(|it| it == serial)));
            held.retain(|offset, _| restored.contains_key(offset));
        }
        held
    }

    /// Restores a backup on a copy of the disk.
    fn restored(&self, number: u64) -> stonelog::Result<Records> {
        let disk = killed(&self.disk);
        let backups = self.shelf.backups(&disk).force(self.has_damage);
        match backups.restore("/checked", RestorePoint::backup(number)) {
            Err(Error::Damaged(_)) if self.has_damage => {}
            outcome => _ = outcome?,
        }
        Ok(records(&serving(options(&disk)).open_read_only("/checked")?))
    }

    fn check(&self) {
        let restore = |number| {
            (number, self.restored(number).unwrap_or_else(|error| panic!("backup {number}: {error}")))
        };
        let all: BTreeMap<u64, Records> = self.numbers().into_iter().map(restore).collect();
        for (number, held) in &self.saved {
            let restored = all.get(number).unwrap_or_else(|| panic!("backup {number} is gone"));
            let wrong = held.iter().find(|(offset, serial)| restored.get(offset) != Some(serial));
            assert_eq!(wrong, None, "backup {number}");
        }
        let is_there = |(offset, serial): &&(u64, u64)| all.values().any(|it| it.get(offset) == Some(serial));
        assert_eq!(self.shipped.iter().find(|record| !is_there(record)), None);
        if !self.has_damage && !all.is_empty() {
            assert_eq!(self.backups().verify(None).unwrap().damage, []);
        }
    }

    /// Forgets the records that a flipped bit has destroyed in the backups. That is at most one.
    fn forget_destroyed(&mut self) {
        let all: BTreeMap<u64, Records> =
            self.numbers().into_iter().map(|it| (it, self.restored(it).unwrap())).collect();
        let mut destroyed = BTreeSet::new();
        for (number, held) in &mut self.saved {
            held.retain(|offset, _| all[number].contains_key(offset) || (destroyed.insert(*offset), false).1);
        }
        self.shipped.retain(|(offset, serial)| {
            all.values().any(|it| it.get(offset) == Some(serial)) || (destroyed.insert(*offset), false).1
        });
        assert!(destroyed.len() <= 1, "{destroyed:?}");
    }

    /// Turns the pick of a prune into a number, and gives up the records of that backup.
    fn resolve(&mut self, step: &Step) -> Step {
        let Step::Prune(pick) = step else { return step.clone() };
        let mut numbers = self.numbers();
        numbers.pop();
        let Some(number) = choose(numbers, *pick) else { return Step::Prune(0) };
        self.check();
        self.saved.remove(&number);
        self.restored(number).unwrap().into_iter().for_each(|record| _ = self.shipped.remove(&record));
        Step::Prune(number)
    }

    fn run(&mut self, step: &Step) {
        let Ok(log) = serving(manual(&self.disk)).open("/log") else { return assert!(self.has_damage) };
        match step {
            Step::Change(change) => assert!(self.change(&log, change).is_ok() || self.has_damage),
            Step::Crash(step, at, loss) => {
                let (step, held) = (self.resolve(step), records(&log));
                self.shelf.interrupt(&self.disk, *at);
                self.work(&log, &step, held, true);
                self.shelf.interrupt(&self.disk, 0);
                self.disk =
                    if loss % 4 == 0 { killed(&self.disk) } else { after(&self.disk, Loss::Seeded(*loss)) };
            }
            Step::SaveUnsynced => self.save_unsynced(log),
            Step::Save { .. } | Step::Ship(_) | Step::Prune(_) | Step::Heal => {
                let step = self.resolve(step);
                self.work(&log, &step, records(&log), false);
            }
            Step::CopyTheLog => self.copy = Some(files(&self.disk)),
            _ => {
                drop(log);
                self.accident(step);
            }
        }
    }

    fn save_unsynced(&mut self, log: Log) {
        // A write that is larger than the log's buffer goes to the file at once.
        self.serial += 1;
        let _ = log.append(self.serial.to_le_bytes().repeat(40_000));
        if let Ok(reader) = serving(options(&self.disk)).open_read_only("/log") {
            let outcome = self.backups().save(&reader);
            if let Some(number) = self.judge(outcome, false) {
                self.saved.insert(number, self.restored(number).unwrap());
            }
        }
        self.disk = after(&self.disk, Loss::KeepAll);
    }

    /// Saves a restored log before a writer opens it.
    fn save_unopened(&mut self) {
        let Ok(reader) = serving(options(&self.disk)).open_read_only("/log") else { return };
        self.work(&reader, &SAVE, records(&reader), false);
    }

    fn accident(&mut self, step: &Step) {
        let disk = &self.disk.clone();
        match step {
            Step::RollBack => {
                self.copy.iter().for_each(|copy| put_back(disk, copy));
                self.may_differ = true;
            }
            Step::Restore(backup, end) => {
                let Some(backup) = choose(self.backups().list().unwrap_or_default(), *backup) else { return };
                let end = choose((backup.offsets.start..=backup.offsets.end).collect(), *end).unwrap();
                let other = disk.fork();
                put_back(&other, &BTreeMap::new());
                match self
                    .shelf
                    .backups(&other)
                    .restore("/log", RestorePoint::backup(backup.number).offset(end))
                {
                    Ok(_) => put_back(disk, &files(&other)),
                    Err(error) => assert!(self.has_damage, "{error}"),
                }
                self.may_differ = true;
                if end % 2 == 0 {
                    self.save_unopened();
                }
            }
            Step::DamageTheLog(file, at) => {
                self.check();
                let Some(store) = choose(stores(disk), *file) else { return };
                let _ = disk.flip_bit(path(&store), 1024 + at % 3000, 3);
                self.has_damage = true;
                if self.has_links {
                    self.forget_destroyed();
                }
            }
            Step::DamageTheBackup(file, at) => {
                let Some(name) = choose(self.shelf.stores(disk), *file) else { return };
                self.check();
                let mut bytes = self.shelf.read(disk, &name);
                let position = *at as usize % bytes.len();
                bytes[position] ^= 8;
                self.shelf.write(disk, &name, Some(bytes));
                self.has_damage = true;
                self.forget_destroyed();
            }
            _ => unreachable!(),
        }
    }
}

fn play(seed: u64, steps: &[Step]) {
    let (saved, shipped) = Default::default();
    let (disk, shelf) = (SimDisk::new(seed), Shelf::new());
    let mut world = World {
        disk,
        shelf,
        serial: 0,
        copy: None,
        saved,
        shipped,
        has_damage: false,
        has_links: false,
        may_differ: false,
    };
    steps.iter().for_each(|step| world.run(step));
    world.check();
}

const SAVE: Step = Step::Save { is_forced: false, links: false };

/// A recovery copies the records to a new store, and the backup of the old store is damaged.
#[test]
fn shipping_keeps_the_second_copy_of_a_record() {
    let changes = vec![Change::Append(76), Change::Append(27), Change::Retain(103)];
    let crash = Step::Crash(Box::new(SAVE), 1, 0);
    play(
        0,
        &[Step::Change(Change::Append(14)), SAVE, crash, Step::DamageTheBackup(0, 1100), Step::Ship(changes)],
    );
}

/// The backup's store still has the records below its front, and the older copy gets a store with that id.
#[test]
fn an_older_copy_does_not_get_the_deleted_records_of_the_backup() {
    let shipped = Step::Ship(vec![Change::Append(31), Change::Retain(0)]);
    let appended = Step::Change(Change::Append(41));
    let forced = Step::Save { is_forced: true, links: false };
    play(0, &[SAVE, Step::CopyTheLog, shipped, Step::RollBack, appended, SAVE, forced]);
}

proptest! {
    #![proptest_config(testkit::property::config(19, None))]

    #[test]
    fn every_saved_record_can_be_restored_until_a_prune(seed in any::<u64>(), steps in prop::collection::vec(step(), 1..40)) {
        play(seed, &steps);
    }
}
