//! Runs a model program while backups, shipping and prunes interleave with it. tests/objects runs
//! it against object storage.
//!
//! The rule: after each restore that succeeds, the folded value or the snapshot, plus the records,
//! gives the program's total at that offset. Each record changes the total in a way of its own, so
//! a mix of two histories gives a total that never existed.

use std::collections::BTreeMap;
use std::io::{Read, Write};
use std::ops::{ControlFlow, Range};
use std::sync::{Arc, Mutex};
use std::time::{Duration, UNIX_EPOCH};

use proptest::prelude::*;
use stonelog::disk::Disk;
use stonelog::disk::sim::{Loss, SimDisk};
use stonelog::internals::SimInternals;
use stonelog::{Backup, BackupInfo, Backups, Change, Error, Log, RestorePoint};
use testkit::batches;
use testkit::common::{after, killed, manual, options};

use crate::backup_moments::named_points;
use crate::shelf::Shelf;

const START_MILLIS: u64 = 1_700_000_000_000;
/// The clock moves by this much before each action.
const ACTION_MILLIS: u64 = 1000;

/// What the program does. A number picks an offset in the log.
#[derive(Debug, Clone)]
enum Action {
    Append(u64),
    Batch(u64),
    /// Stores the state at an offset, and removes the records below it.
    Fold(u64),
    /// Saves a snapshot, and keeps the records.
    Snapshot(u64),
    /// Saves a snapshot at the end, and removes some of the records below it.
    Trim(u64),
    Commit(u64, bool),
    Cut(u64),
    /// Replaces the state, and continues at an offset near the end.
    Reset(u64),
}

#[derive(Debug, Clone)]
enum Step {
    Act(Action),
    /// The program acts while the run copies.
    Save(Vec<Action>),
    /// The program acts between the rounds. The flag asks for a hold.
    Ship(Vec<Action>, bool),
    Prune(u64),
    /// Interrupts a step at one of its writes or requests. Then the power fails.
    Crash(Box<Step>, u64),
    /// Another process saves a record that a power cut then removes.
    SaveUnsynced,
}

fn step() -> impl Strategy<Value = Step> {
    let pick = || 0..10_000u64;
    let forward = move || {
        prop_oneof![
            6 => (1..8u64).prop_map(Action::Append),
            2 => (2..5u64).prop_map(Action::Batch),
            4 => pick().prop_map(Action::Fold),
            2 => pick().prop_map(Action::Snapshot),
            3 => pick().prop_map(Action::Trim),
            2 => (pick(), any::<bool>()).prop_map(|(at, is_outside)| Action::Commit(at, is_outside)),
        ]
    };
    let action = move || prop_oneof![20 => forward(), 1 => pick().prop_map(Action::Cut), 1 => pick().prop_map(Action::Reset)];
    let interrupted = prop_oneof![
        forward().prop_map(Step::Act),
        Just(Step::Save(Vec::new())),
        prop::collection::vec(forward(), 1..4).prop_map(|actions| Step::Ship(actions, false)),
        pick().prop_map(Step::Prune),
    ];
    prop_oneof![
        14 => action().prop_map(Step::Act),
        5 => prop::collection::vec(action(), 0..3).prop_map(Step::Save),
        2 => (prop::collection::vec(action(), 1..8), any::<bool>()).prop_map(|(all, holds)| Step::Ship(all, holds)),
        1 => pick().prop_map(Step::Prune),
        2 => (interrupted, 1..40u64).prop_map(|(step, at)| Step::Crash(Box::new(step), at)),
        1 => Just(Step::SaveUnsynced),
    ]
}

fn add(total: u64, serial: u64) -> u64 {
    total.wrapping_mul(1_000_003).wrapping_add(serial)
}

fn number(bytes: &[u8]) -> u64 {
    u64::from_le_bytes(*bytes.first_chunk().unwrap())
}

fn value(log: &Log, key: &str) -> Option<u64> {
    log.meta(key).unwrap().as_deref().map(number)
}

/// The offsets of the program's consumers.
fn consumers(log: &Log) -> BTreeMap<String, u64> {
    let ours = log.consumers().unwrap().into_iter().filter(|it| !it.name.starts_with("backup-"));
    ours.filter_map(|it| Some((it.name, it.position?.offset()))).collect()
}

/// The log between two actions. The named value `moment` has its index.
#[derive(Debug, Clone)]
struct Moment {
    millis: u64,
    offsets: Range<u64>,
    totals: BTreeMap<u64, u64>,
    consumers: BTreeMap<String, u64>,
    batches: Vec<Range<u64>>,
}

impl Moment {
    fn is_inside_batch(&self, end: u64) -> bool {
        self.batches.iter().any(|batch| batch.start.max(self.offsets.start) < end && end < batch.end)
    }
}

#[derive(Debug, Default)]
struct Program {
    uses_snapshots: bool,
    serial: u64,
    /// The total before each offset, in the current history.
    totals: BTreeMap<u64, u64>,
    /// The batches with several records, in the current history.
    batches: Vec<Range<u64>>,
    moments: Vec<Moment>,
    has_cut: bool,
}

impl Program {
    /// What the program computes when it starts.
    fn load(&self, log: &Log) -> stonelog::Result<u64> {
        let (mut total, mut records) = (value(log, "balance").unwrap_or(0), log.records(..));
        if self.uses_snapshots {
            let (snapshot, mut bytes);
            ((snapshot, records), bytes) = (log.load_snapshot()?, [0; 8]);
            snapshot.into_iter().for_each(|mut snapshot| snapshot.read_exact(&mut bytes).unwrap());
            total = number(&bytes);
        }
        records.try_fold(total, |total, record| Ok(add(total, number(&record?))))
    }

    fn append(&mut self, log: &Log, count: u64, bytes: usize) -> stonelog::Result<()> {
        let offsets = log.offsets().end..log.offsets().end + count;
        let mut records = Vec::new();
        for offset in offsets.clone() {
            self.serial += 1;
            self.totals.insert(offset + 1, add(self.totals[&offset], self.serial));
            records.push(self.serial.to_le_bytes().repeat(bytes / 8));
        }
        self.batches.extend((count > 1).then_some(offsets));
        log.append_batch(records).map(drop)
    }

    /// Forgets the records from `end` on.
    fn end_at(&mut self, end: u64) {
        self.totals.split_off(&(end + 1));
        self.batches.retain(|batch| batch.start < end);
        self.batches.iter_mut().for_each(|batch| batch.end = batch.end.min(end));
    }

    fn snapshot(&self, log: &Log, offset: u64, truncates: bool) -> stonelog::Result<()> {
        let mut snapshot = log.save_snapshot(offset)?;
        let _ = snapshot.write_all(&self.totals[&offset].to_le_bytes());
        if truncates { snapshot.commit_and_truncate() } else { snapshot.commit() }
    }

    fn act(&mut self, disk: &SimDisk, log: &Log, action: &Action) -> stonelog::Result<()> {
        disk.set_now_millis(disk.now_millis() + ACTION_MILLIS);
        let Range { start, end } = log.offsets();
        let newest = match self.uses_snapshots {
            true => log.load_snapshot()?.0.map_or(start, |snapshot| snapshot.offset()),
            false => start,
        };
        // The ends of a range are the hard cases, so they come often.
        let within = |low: u64, high: u64, pick: u64| {
            (low + pick % (high - low + 3)).saturating_sub(1).clamp(low, high)
        };
        match *action {
            Action::Append(count) => (0..count).try_for_each(|_| self.append(log, 1, 600))?,
            Action::Batch(count) => self.append(log, count, 600)?,
            Action::Fold(at) | Action::Snapshot(at) if self.uses_snapshots => {
                self.snapshot(log, within(newest, end, at), matches!(action, Action::Fold(_)))?
            }
            Action::Fold(at) | Action::Snapshot(at) => {
                let at = within(start, end, at);
                log.change(Change::truncate_front(at).put("balance", self.totals[&at].to_le_bytes()))?
            }
            Action::Trim(at) if self.uses_snapshots => {
                self.snapshot(log, end, false)?;
                log.truncate_front(within(start, end, at))?
            }
            Action::Trim(_) => {}
            Action::Commit(at, is_outside) => {
                let consumer =
                    if is_outside { log.outside_consumer("audit") } else { log.consumer("billing") }?;
                consumer.commit(consumer.position()?, log.position(within(start, end, at)))?
            }
            Action::Cut(at) => {
                self.has_cut = true;
                log.truncate_back(within(start, end, at))?;
                self.end_at(log.offsets().end);
                if self.load(log).is_err() {
                    self.snapshot(log, log.offsets().end, false)?;
                }
            }
            Action::Reset(at) => {
                let at = within(end.saturating_sub(8).max(1), end + 2, at);
                (self.has_cut, self.serial) = (true, self.serial + 1);
                self.totals = [(at, self.serial)].into();
                self.batches.clear();
                log.change(Change::reset_to(at).put("balance", self.serial.to_le_bytes()))?;
                if self.uses_snapshots {
                    self.snapshot(log, at, false)?;
                }
            }
        }
        self.note(disk, log)
    }

    fn note(&mut self, disk: &SimDisk, log: &Log) -> stonelog::Result<()> {
        log.put_meta("moment", (self.moments.len() as u64).to_le_bytes())?;
        let (millis, offsets, totals) = (disk.now_millis(), log.offsets(), self.totals.clone());
        let consumers = if disk.has_crashed() { BTreeMap::new() } else { consumers(log) };
        self.moments.push(Moment { millis, offsets, totals, consumers, batches: self.batches.clone() });
        Ok(())
    }
}

struct World {
    disk: SimDisk,
    log: Log,
    shelf: Shelf,
    program: Arc<Mutex<Program>>,
}

impl World {
    fn backups(&self) -> Backups {
        self.shelf.backups(&self.disk).keep(Duration::MAX)
    }

    fn act(&self, action: &Action) -> stonelog::Result<()> {
        self.program.lock().unwrap().act(&self.disk, &self.log, action)
    }

    fn restart(&mut self, loss: Loss) {
        let millis = self.disk.now_millis();
        self.disk = after(&self.disk, loss);
        self.disk.set_now_millis(millis);
        self.log = manual(&self.disk).open("/log").unwrap();
        let mut program = self.program.lock().unwrap();
        program.end_at(self.log.offsets().end);
        assert_eq!(program.load(&self.log).unwrap(), program.totals[&self.log.offsets().end]);
        program.note(&self.disk, &self.log).unwrap();
    }

    fn run(&mut self, step: &Step) -> stonelog::Result<()> {
        match step {
            Step::Act(action) => self.act(action)?,
            Step::Save(actions) => {
                let (disk, log, program) = (self.disk.clone(), self.log.clone(), self.program.clone());
                let actions = Mutex::new(actions.clone());
                let act = move |action| program.lock().unwrap().act(&disk, &log, &action).unwrap();
                let racing = move |_, _| actions.lock().unwrap().pop().into_iter().for_each(&act);
                self.backups().on_progress(racing).save(&self.log)?;
            }
            Step::Ship(actions, holds) => {
                let backups = if *holds { self.backups().hold(1 << 20) } else { self.backups() };
                let (mut actions, mut outcome) = (actions.iter(), Ok(()));
                backups.follow(&self.log, Duration::ZERO, |round| {
                    let next = actions.next();
                    outcome = round.and_then(|_| next.map_or(Ok(()), |action| self.act(action)));
                    if next.is_some() && outcome.is_ok() {
                        ControlFlow::Continue(())
                    } else {
                        ControlFlow::Break(())
                    }
                })?;
                outcome?;
                for hold in self.log.consumers()?.iter().filter(|it| it.name.starts_with("backup-")) {
                    self.log.outside_consumer(&hold.name)?.remove()?;
                }
            }
            Step::Prune(pick) => {
                let all = self.backups().list().unwrap_or_default();
                if all.len() > 1 {
                    self.backups().prune(&[all[*pick as usize % (all.len() - 1)].number])?;
                }
            }
            Step::Crash(step, at) => {
                match **step {
                    Step::Act(_) => self.disk.crash_at_mutation(*at),
                    _ => self.shelf.interrupt(&self.disk, *at),
                }
                let _ = self.run(step);
                self.shelf.interrupt(&self.disk, 0);
                self.restart(Loss::Seeded(*at));
            }
            Step::SaveUnsynced => {
                let mut program = self.program.lock().unwrap();
                program.note(&self.disk, &self.log)?;
                // A write that is larger than the log's buffer goes to the file at once.
                program.append(&self.log, 1, 300_000)?;
                program.moments.last_mut().unwrap().totals = program.totals.clone();
                program.has_cut = true;
                drop(program);
                self.backups().save(&options(&self.disk).open_read_only("/log")?)?;
                self.restart(Loss::KeepAll);
            }
        }
        Ok(())
    }
}

/// Restores the backups, and compares the results with the model.
struct Judge<'a> {
    disk: SimDisk,
    backups: Backups,
    program: &'a Program,
    all: Vec<BackupInfo>,
    /// The moment that each backup shows.
    shown: BTreeMap<u64, usize>,
}

impl Judge<'_> {
    fn restore(&self, point: RestorePoint) -> stonelog::Result<(Backup, Log)> {
        // A disk with many restored logs would be slow.
        let disk = self.disk.fork();
        let restored = self.backups.clone().options(options(&disk)).restore("/restored", point);
        assert_eq!(disk.exists("/restored".as_ref()).unwrap(), restored.is_ok(), "{point:?}: {restored:?}");
        Ok((restored?, options(&disk).open("/restored").unwrap()))
    }

    /// Returns `None` if the restore is refused.
    fn judge(&self, point: RestorePoint) -> Option<Backup> {
        let (made, log) = match self.restore(point) {
            Err(refusal @ Error::BackupRefused { .. }) => {
                let points = named_points(&refusal);
                assert!(!points.is_empty(), "{point:?}: {refusal}");
                for (number, end) in points {
                    self.restore(RestorePoint::backup(number).offset(end)).expect("a named point works");
                }
                return None;
            }
            restored => restored.unwrap(),
        };
        let (end, values) = (made.offsets.end, made.values_from.as_ref().unwrap());
        let [moment, top] = [values.number, made.number].map(|it| &self.program.moments[self.shown[&it]]);
        let what = format!("{point:?}: {made:?}");
        assert_eq!(self.program.load(&log).map_err(|it| it.to_string()), Ok(top.totals[&end]), "{what}");
        assert_eq!(value(&log, "moment"), Some(self.shown[&values.number] as u64), "{what}");
        assert_eq!((log.offsets(), made.lacks_snapshot), (moment.offsets.start..end, false), "{what}");
        assert!(made.has_newer_values || moment.offsets.end <= end, "{what}");
        assert!(!top.is_inside_batch(end), "{what}");
        // A truncation at the front can have cut a batch, and the next backup's store can begin there.
        let mut expected = batches::expected(&top.batches, log.offsets());
        for front in self.all.iter().map(|backup| backup.offsets.start) {
            let cut = expected.iter().filter(|batch| batch.start < front && front < batch.end);
            expected.extend(Vec::from_iter(cut.flat_map(|batch| [batch.start..front, front..batch.end])));
        }
        assert_eq!(batches::check_with_gaps(&log, &expected), Ok(Vec::new()), "{what}");
        assert!(consumers(&log).keys().eq(moment.consumers.keys()), "{what}");
        for consumer in log.consumers().unwrap() {
            let (position, saved) = (consumer.position.unwrap(), moment.consumers[&consumer.name]);
            if self.program.has_cut {
                assert!(position.offset() <= saved, "{what}");
            } else {
                let resumed = log.resume(position).map(|reader| reader.offset()).ok();
                assert_eq!(resumed, Some(saved.min(end)).filter(|it| *it >= made.offsets.start), "{what}");
            }
        }
        Some(made)
    }

    fn is_offered(&self, backup: &BackupInfo, end: u64) -> bool {
        let moment = &self.program.moments[self.shown[&backup.number]];
        backup.restorable.iter().any(|ends| ends.contains(&end)) && !moment.is_inside_batch(end)
    }

    fn every_offset(&self) {
        let offsets = || self.all.iter().map(|backup| &backup.offsets);
        let (first, last) =
            (offsets().map(|it| it.start).min().unwrap(), offsets().map(|it| it.end).max().unwrap());
        for end in first..=last {
            let top = self.all.iter().rfind(|it| it.offsets.start < end && end <= it.offsets.end);
            let is_between = offsets().skip_while(|it| it.end >= end).any(|it| it.start >= end);
            if top.is_none() && !is_between && offsets().all(|it| it.start != end) {
                continue;
            }
            let made = self.judge(RestorePoint::newest().offset(end));
            assert!(made.as_ref().is_none_or(|made| made.offsets.end == end));
            let is_listed = top.is_some_and(|top| self.is_offered(top, end));
            assert!(made.is_some() || !is_listed, "offset {end} of {top:?}");
        }
        // The history is exact at the borders of its ranges.
        for backup in &self.all {
            let borders = backup
                .restorable
                .iter()
                .flat_map(|it| [it.start().saturating_sub(1), *it.start(), *it.end() + 1]);
            for end in borders.filter(|end| (backup.offsets.start..=backup.offsets.end).contains(end)) {
                let made = self.judge(RestorePoint::backup(backup.number).offset(end));
                assert_eq!(made.is_some(), self.is_offered(backup, end), "{end}: {backup:?}");
            }
        }
    }

    fn at_time(&self, pick: usize) {
        let millis = self.program.moments[pick % self.program.moments.len()].millis + ACTION_MILLIS / 2;
        let point = RestorePoint::newest().time(UNIX_EPOCH + Duration::from_millis(millis));
        let Some(made) = self.judge(point) else { return };
        let values = &self.program.moments[self.shown[&made.values_from.as_ref().unwrap().number]];
        assert!(made.has_newer_values || values.millis <= millis, "{made:?}");
        // After a truncation, no backup may know which records the log had.
        if !self.program.has_cut && millis < self.all.last().unwrap().made_millis {
            let then = self.program.moments.iter().rfind(|moment| moment.millis <= millis).unwrap();
            assert_eq!(made.offsets.end, then.offsets.end, "{millis}: {made:?}");
        }
    }
}

proptest! {
    #![proptest_config(testkit::property::config(12, None))]

    #[test]
    fn a_restore_gives_the_programs_state(
        uses_snapshots in any::<bool>(),
        steps in prop::collection::vec(step(), 1..40),
        times in prop::collection::vec(0..1000usize, 8),
    ) {
        let disk = SimDisk::new(1);
        disk.set_tick_millis(0);
        disk.set_now_millis(START_MILLIS);
        let program = Arc::new(Mutex::new(Program { uses_snapshots, totals: [(0, 0)].into(), ..Program::default() }));
        let mut world = World { log: manual(&disk).open("/log").unwrap(), disk, shelf: Shelf::new(), program };
        world.restart(Loss::LoseAll);
        steps.iter().chain([&Step::Save(Vec::new())]).for_each(|step| world.run(step).unwrap());

        let (disk, program) = (killed(&world.disk), world.program.lock().unwrap());
        let backups = world.shelf.backups(&disk);
        assert_eq!(backups.verify(None).unwrap().damage, []);
        let mut judge = Judge { all: backups.list().unwrap(), disk, backups, program: &program, shown: BTreeMap::new() };
        for number in judge.all.iter().map(|backup| backup.number) {
            let log = judge.restore(RestorePoint::backup(number)).unwrap().1;
            judge.shown.insert(number, value(&log, "moment").unwrap() as usize);
            assert!(judge.judge(RestorePoint::backup(number)).is_some());
        }
        judge.every_offset();
        times.into_iter().for_each(|pick| judge.at_time(pick));
    }
}
