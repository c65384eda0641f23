//! Runs operations on a log on a simulated disk. Reports the expected state of the log after each
//! step.

mod process;
mod second_process;
mod steps;

use std::collections::BTreeMap;
use std::ops::Range;
use std::sync::Arc;
use std::time::Duration;

use stonelog::disk::Disk;
use stonelog::disk::sim::{Capabilities, Fault, FaultError, Loss, Operation, SimDisk};
use stonelog::internals::JournalInternals;
use stonelog::internals::Moment;
use stonelog::internals::SimInternals;
use stonelog::internals::{Closing, Pool};
use stonelog::{
    Backups, Change, DamagePolicy, Durability, Error, Follower, Journal, Log, Options, ReadMode, Retention,
    Ticket,
};

use self::process::OfProcess;
use self::second_process::SecondProcess;
use super::model::Model;
use super::op::{FaultKind, Op};
use super::{BACKUP, DIRECTORY, JOURNAL};

/// After each restart, the clock shows this time. The clock of a machine without a battery behaves
/// in the same way.
pub const EARLY_MILLIS: u64 = 1_000;
/// The age at which records expire.
const MAX_AGE: Duration = Duration::from_secs(3600);

/// When the records of an append leave the process.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Hash)]
pub enum Writes {
    Buffered,
    /// With `Options::write_through`.
    Through,
    /// The same, with copies into a map if the disk allows them.
    Mapped,
}

/// The settings for one run.
#[derive(Debug, Clone, Copy, PartialEq)]
pub struct Setup {
    pub seed: u64,
    pub durability: Durability,
    pub writes: Writes,
    pub segment_bytes: u64,
    pub capabilities: Capabilities,
    /// Whether the log shares all its small commits through a journal.
    pub has_journal: bool,
}

/// An open log, and its journal if it has one.
pub type Opened = (Log, Option<Journal>);

impl Setup {
    pub fn options(&self, disk: &SimDisk) -> Options {
        let disk: Arc<dyn Disk> = Arc::new(OfProcess::new(disk));
        // In half of the runs, the log closes its files after nearly every use.
        let closes = self.seed % 2 == 1;
        let closing = |disk| Arc::new(Closing::new(disk, Pool::new(self.seed as usize / 2 % 3)));
        Options::new()
            .disk(if closes { closing(disk) } else { disk })
            .durability(self.durability)
            .write_through(self.writes != Writes::Buffered)
            .segment_bytes(self.segment_bytes)
            .retention(Retention::new().max_age(MAX_AGE))
            .read_mode(if self.writes == Writes::Mapped { ReadMode::Mapped } else { ReadMode::Buffered })
            .on_damage(DamagePolicy::Refuse)
    }

    /// Opens the log. `journal` is one that has survived since the last opening.
    ///
    /// # Errors
    /// Those of the log, and of the journal.
    pub fn open(&self, options: Options, journal: Option<Journal>) -> Result<Opened, Error> {
        if !self.has_journal {
            return Ok((options.open(DIRECTORY)?, None));
        }
        let journal = journal.map_or_else(|| options.clone().open_journal(JOURNAL), Ok)?;
        journal.share_always();
        Ok((options.journal(&journal).open(DIRECTORY)?, Some(journal)))
    }

    /// Creates a disk with a fixed clock. If two runs do the same operations, their disks are
    /// equal.
    pub fn disk(&self) -> SimDisk {
        let disk = SimDisk::with_capabilities(self.seed, self.capabilities);
        disk.set_tick_millis(0);
        disk.set_now_millis(EARLY_MILLIS);
        disk
    }

    pub fn interval() -> Durability {
        Durability::Interval(Duration::from_millis(5))
    }
}

/// The reason why a run ended.
#[derive(Debug)]
pub enum Ended {
    /// All operations are done, and the log is still open.
    Done(Log),
    /// The disk crashed.
    Crashed,
    /// An injected fault poisoned the log.
    Poisoned,
}

/// A function that checks a run. The function gets the expected state of the log, and all points at
/// which the run could have crashed.
pub type Observer<'a> = dyn FnMut(&Model, Vec<Moment>) -> Result<(), String> + 'a;

/// Runs operations on a log on `disk`. Updates `model` after each operation.
///
/// # Errors
/// Returns the first wrong result.
pub fn run(setup: &Setup, disk: &SimDisk, ops: &[Op], model: &mut Model) -> Result<Ended, String> {
    observe(setup, disk, ops, model, usize::MAX, &mut |_, _| Ok(()))
}

/// Like [`run`], but calls `observer` for all possible crash points after operation `from` has
/// begun. Operation 0 opens the log for the first time. Operation n is the n-th entry of `ops`.
///
/// # Errors
/// Returns the first wrong result, or the error of the observer.
pub fn observe(
    setup: &Setup,
    disk: &SimDisk,
    ops: &[Op],
    model: &mut Model,
    from: usize,
    observer: &mut Observer<'_>,
) -> Result<Ended, String> {
    disk.record_moments(from == 0);
    let opened = setup.open(setup.options(disk), None);
    observer(model, disk.take_moments())?;
    let (log, journal) = match opened {
        Ok(opened) => opened,
        Err(_) if disk.has_crashed() => return Ok(Ended::Crashed),
        Err(error) => return Err(format!("opening failed: {error}")),
    };
    let mut run = Running {
        setup,
        disk,
        follower: log.follow(0),
        log,
        journal,
        second_process: None,
        tickets: Vec::new(),
        faulty: false,
        full: false,
        was_faulty: false,
        may_be_poisoned: false,
        has_unwaited_calls: false,
        expiries: 0,
    };
    for (index, op) in ops.iter().enumerate() {
        if index + 1 == from {
            disk.record_moments(true);
        }
        let outcome = run.step(*op, model, observer);
        observer(model, disk.take_moments())?;
        if disk.has_crashed() {
            return Ok(Ended::Crashed);
        }
        match outcome {
            Ok(()) => {
                run.note_failed_commit(model).map_err(|why| format!("after a cut behind {op}: {why}"))?
            }
            Err(Trouble::Broken(why)) => return Err(format!("{op}: {why}")),
            Err(Trouble::Refused(error)) => {
                // A fault may have happened in the background, and the log reports it only now.
                // `is_poisoned` does not work on a closed log, so also check for `Error::Poisoned`.
                let poisoned = matches!(error, Error::Poisoned { .. }) || run.is_poisoned();
                if poisoned && !run.may_be_poisoned {
                    return Err(format!("G6: {op} poisoned the log, although no write has failed: {error}"));
                }
                if poisoned {
                    observer(model, vec![last_moment(disk)])?;
                    return Ok(Ended::Poisoned);
                }
                if !run.faulty {
                    return Err(format!("{op} failed: {error}"));
                }
                run.reconcile(model).map_err(|why| format!("after {op} failed with {error}: {why}"))?;
            }
        }
        run.check(model).and_then(|()| run.follow(model)).map_err(|why| format!("after {op}: {why}"))?;
        if disk.has_crashed() {
            return Ok(Ended::Crashed);
        }
        run.check_second_process(model).map_err(|why| format!("after {op}, in a second process: {why}"))?;
        // The checks make calls too, after which background work runs.
        run.note_failed_commit(model).map_err(|why| format!("after the checks of {op}: {why}"))?;
    }
    observer(model, vec![last_moment(disk)])?;
    Ok(Ended::Done(run.log))
}

fn last_moment(disk: &SimDisk) -> Moment {
    disk.record_moments(false);
    Moment { disk: disk.fork(), mutation: disk.mutations() + 1, mid_write: false }
}

/// The reason why a step failed.
enum Trouble {
    /// The log rejected the operation, or the disk failed. This does not always mean that the log
    /// has a bug.
    Refused(Error),
    /// A promise is broken.
    Broken(String),
}

impl From<Error> for Trouble {
    fn from(error: Error) -> Trouble {
        Trouble::Refused(error)
    }
}

impl From<String> for Trouble {
    fn from(why: String) -> Trouble {
        Trouble::Broken(why)
    }
}

struct Running<'a> {
    setup: &'a Setup,
    disk: &'a SimDisk,
    /// This follower reads every record once, as soon as the record is durable.
    follower: Follower,
    log: Log,
    journal: Option<Journal>,
    /// It starts after the first operation, and again after each power cut.
    second_process: Option<SecondProcess>,
    tickets: Vec<Ticket>,
    /// Whether operations may fail now. This is true if there was a fault or a full disk after the
    /// last `Heal`.
    faulty: bool,
    full: bool,
    /// Whether there was a fault or a full disk after the log was opened.
    was_faulty: bool,
    /// Like `was_faulty`, but a busy file does not count.
    may_be_poisoned: bool,
    /// Whether there was a lazy change or a `submit` after the log was opened.
    has_unwaited_calls: bool,
    /// How many times all records have expired.
    expiries: u64,
}

impl Running<'_> {
    /// Runs one operation. Before the call to the log, all possible outcomes are added to the
    /// model. Then the observer gets all possible crash points of the call. After that, the model
    /// is updated with the result of the call.
    #[allow(clippy::too_many_lines, reason = "one arm for each operation")]
    fn step(&mut self, op: Op, model: &mut Model, observer: &mut Observer<'_>) -> Result<(), Trouble> {
        match op {
            Op::Append(length) => {
                let content = model.content(length);
                let expected = model.end();
                model.records.push(content.clone());
                let appended = self.log.append(&content);
                self.tell(model, observer)?;
                same("append", appended?, expected)?;
                self.note_append(model);
            }
            Op::Batch(count, length) => {
                let start = model.end();
                let contents: Vec<Arc<[u8]>> = (0..count).map(|_| model.content(length)).collect();
                model.records.extend(contents.iter().cloned());
                model.batches.push(start..model.end());
                let appended = self.log.append_batch(&contents);
                self.tell(model, observer)?;
                same("append_batch", appended?, start..model.end())?;
                self.note_append(model);
            }
            Op::Submit(length) => {
                let content = model.content(length);
                model.records.push(content.clone());
                self.has_unwaited_calls = true;
                let submitted = self.log.submit(&content).wait();
                self.tell(model, observer)?;
                let ticket = submitted?;
                same("submit", ticket.offsets().end, model.end())?;
                self.tickets.push(ticket);
            }
            Op::Flush => self.flush(model, observer)?,
            Op::Sync => {
                if let Some(ticket) = self.tickets.pop() {
                    let waited = ticket.wait();
                    self.tell(model, observer)?;
                    model.acknowledged = model.acknowledged.max(waited?.end.min(model.end()));
                }
                let mut synced = self.log.sync();
                if synced.is_err() && self.was_faulty {
                    // If lazy values were lost, only the first sync reports this. So the second
                    // sync must succeed.
                    synced = self.log.sync();
                }
                self.tell(model, observer)?;
                synced?;
                self.tickets.clear();
                model.acknowledged = model.end();
                self.values_settled(model)?;
            }
            // Some old regression tests use `TruncateFront(9)` to truncate beyond the end of the
            // log.
            Op::TruncateFront(9..) => return self.step(Op::Reset(9), model, observer),
            Op::TruncateFront(eighths) => {
                let front = share(self.log.offsets(), eighths);
                model.front_under_way = Some(front);
                let truncated = self.log.truncate_front(front);
                self.tell(model, observer)?;
                truncated?;
                model.front_under_way = None;
                model.front = front;
                model.acknowledged = model.acknowledged.max(front);
                self.values_settled(model)?;
            }
            Op::Retain => {
                self.step(Op::Sync, model, observer)?;
                // The newest snapshot holds the records after it.
                let held_from = self.log.snapshots()?.pop().map(|newest| newest.offset);
                let limit = held_from.unwrap_or(self.log.offsets().end);
                let cut = model.batches.iter().find(|batch| batch.contains(&limit));
                let front = self.log.offsets().start;
                let offsets = front..cut.map_or(limit, |batch| batch.start.max(front));
                model.front_under_way = Some(offsets.end);
                // Move the clock forward, so that all records expire.
                self.expiries += 1;
                let age = MAX_AGE.as_millis() as u64 + 1;
                self.disk.set_now_millis(EARLY_MILLIS + self.expiries * age);
                let removed = self.log.retain();
                self.disk.set_now_millis(EARLY_MILLIS);
                self.tell(model, observer)?;
                // Retention also runs by itself after a seal. That can succeed right after the call has failed.
                if removed.is_err() && self.log.offsets().start == offsets.end {
                    model.front = offsets.end;
                }
                same("retain", removed?, offsets.clone())?;
                model.front_under_way = None;
                model.front = offsets.end;
                self.values_settled(model)?;
            }
            Op::TruncateBack(eighths) => self.truncate_back(eighths, None, model, observer)?,
            Op::BackWithValue(eighths, value) => self.truncate_back(eighths, Some(value), model, observer)?,
            Op::Reset(eighths) => {
                let offsets = self.log.offsets();
                let to = if eighths > 8 { offsets.end + 5 } else { share(offsets, eighths) };
                model.save(self.log.position(self.log.durable_end()));
                model.reset_under_way = Some(to);
                let reset = self.log.reset_to(to);
                self.tell(model, observer)?;
                reset?;
                model.reset_under_way = None;
                model.restart(to);
                model.front = to;
                model.cut(to);
                model.snapshots = Default::default();
                self.tickets.clear();
                self.values_settled(model)?;
                model.check_positions(&self.log, false)?;
            }
            Op::PutMeta(key, value) => {
                let (key, value) = (format!("key{}", key % 3), vec![value; 3]);
                model.put(&key, &value);
                let put = self.log.put_meta(&key, &value);
                self.tell(model, observer)?;
                if put.is_err() && !self.disk.has_crashed() && !self.is_poisoned() {
                    // The log rejected the change. So the rejected value must not appear later.
                    model.adopt_values(&self.log);
                }
                put?;
                model.acknowledged = model.end();
                self.values_settled(model)?;
            }
            Op::PutLazy(key, value) => {
                let (key, value) = (format!("key{}", key % 3), vec![value; 3]);
                model.put(&key, &value);
                self.has_unwaited_calls = true;
                let put = self.log.change(Change::values().put(key, value).lazy());
                self.tell(model, observer)?;
                put?;
            }
            Op::Snapshot(eighths, truncates) => self.snapshot(eighths, truncates, model, observer)?,
            Op::Install => self.install(model, observer)?,
            Op::Seal => self.seal(model, observer)?,
            Op::SmallDisk(pages) => self.small_disk(pages, model, observer)?,
            Op::Backup => {
                model.backups_under_way.push(model.copied());
                let made = Backups::new(BACKUP).save(&self.log);
                self.tell(model, observer)?;
                made?;
                model.backup = model.backups_under_way.pop();
                model.backups_under_way.clear();
            }
            Op::Reopen => {
                self.tickets.clear();
                let closed = self.log.close();
                self.tell(model, observer)?;
                match closed {
                    Ok(()) => {
                        model.acknowledged = model.end();
                        self.values_settled(model)?;
                    }
                    // Like `sync`, closing reports an earlier fault that no call has reported.
                    Err(Error::Io { .. } | Error::NoSpace { .. }) if self.may_report_old_fault() => {
                        model.acknowledged = model.end();
                    }
                    Err(error) if !self.faulty || self.disk.has_crashed() => return Err(error.into()),
                    Err(_) => {}
                }
                self.reopen(model, observer)?;
            }
            Op::Kill => {
                self.disk.process_crash();
                self.journal = None;
                self.reopen(model, observer)?;
            }
            Op::PowerCut(seed) => {
                self.disk.power_loss(Loss::Seeded(u64::from(seed)));
                model.flushed = 0;
                self.second_process = None;
                self.journal = None;
                self.reopen(model, observer)?;
            }
            Op::Fault(kind, nth) => {
                (self.faulty, self.was_faulty) = (true, true);
                self.may_be_poisoned |= kind != FaultKind::Busy;
                inject(self.disk, kind, u64::from(nth));
            }
            Op::Fill(pages) => {
                (self.faulty, self.full, self.was_faulty) = (true, true, true);
                self.may_be_poisoned = true;
                self.disk.set_capacity(Some(self.disk.used_bytes() + u64::from(pages) * 4096));
            }
            Op::Heal => self.heal(),
        }
        Ok(())
    }

    /// Truncates the back. If a named value is given, changes it in the same step.
    fn truncate_back(
        &mut self,
        eighths: u8,
        value: Option<u8>,
        model: &mut Model,
        observer: &mut Observer<'_>,
    ) -> Result<(), Trouble> {
        let end = share(self.log.offsets(), eighths);
        if end >= model.end() {
            return Ok(());
        }
        model.save(self.log.position(self.log.durable_end()));
        (model.back_under_way, model.back_has_value) = (Some(end), value.is_some());
        let mut change = Change::truncate_back(end);
        if let Some(value) = value {
            model.put("key0", &[value; 3]);
            change = change.put("key0", [value; 3]);
        }
        let truncated = self.log.change(change);
        self.tell(model, observer)?;
        if truncated.is_err() && value.is_some() && !self.disk.has_crashed() && !self.is_poisoned() {
            model.refuse_value_of_truncation();
        }
        truncated?;
        model.back_under_way = None;
        model.truncate_back(end);
        model.cut(end);
        self.tickets.clear();
        self.values_settled(model)?;
        model.check_positions(&self.log, false)?;
        Ok(())
    }

    /// Calls the observer with all possible crash points since the last call. The observer also
    /// gets the expected state of the log.
    fn tell(&self, model: &Model, observer: &mut Observer<'_>) -> Result<(), String> {
        observer(model, self.disk.take_moments())
    }

    /// Whether the disk works again, but has undone a call for which nobody waited.
    fn may_report_old_fault(&self) -> bool {
        self.has_unwaited_calls && self.was_faulty && !self.faulty && !self.disk.has_crashed()
    }

    fn heal(&mut self) {
        (self.faulty, self.full) = (false, false);
        self.disk.clear_faults();
        self.disk.set_capacity(None);
    }

    /// Opens the log again and checks it. Then updates the model to match the log.
    fn reopen(&mut self, model: &mut Model, observer: &mut Observer<'_>) -> Result<(), Trouble> {
        self.tickets.clear();
        self.disk.set_now_millis(EARLY_MILLIS);
        let options = self.setup.options(self.disk);
        let mut opened = self.setup.open(options.clone().create_if_missing(false), self.journal.clone());
        if opened.is_err() && self.faulty && !self.disk.has_crashed() {
            // A fault may have prevented the log from opening. Without faults, the log must open.
            self.heal();
            opened = self.setup.open(options, self.journal.clone());
        }
        self.tell(model, observer)?;
        (self.log, self.journal) = opened?;
        self.follower = self.log.follow(self.follower.offset().min(self.log.offsets().end));
        // Remove all injected faults that have not happened yet. These faults must not disturb the
        // check.
        self.disk.clear_faults();
        (self.faulty, self.was_faulty) = (self.full, self.full);
        self.may_be_poisoned = self.full;
        self.has_unwaited_calls = false;
        model.after_kills().check(&self.log)?;
        model.adopt(&self.log);
        Ok(())
    }

    /// Returns whether the log is poisoned. To find this out, makes a call that changes nothing.
    /// That call must have no ticket, or `close` would report the errors that the ticket has missed.
    fn is_poisoned(&self) -> bool {
        matches!(self.log.change(Change::values().lazy()), Err(Error::Poisoned { .. }))
    }

    /// Call this function after an operation that also makes all waiting values durable.
    fn values_settled(&self, model: &mut Model) -> Result<(), String> {
        if self.disk.has_crashed() {
            return Ok(());
        }
        let all = model.values_under_way.len();
        let stored = model.check_values(&self.log, true, 0..=all)?;
        if stored < model.values_under_way.len() && !self.was_faulty {
            return Err(format!("{:?} are not durable", &model.values_under_way[stored..]));
        }
        model.adopt_values(&self.log);
        Ok(())
    }

    /// Call this function if an operation has failed, but has not poisoned the log. The log must be
    /// as if this operation never happened.
    fn reconcile(&mut self, model: &mut Model) -> Result<(), String> {
        let offsets = self.log.offsets();
        if offsets.start != model.front {
            return Err(format!("G4: the front is {}, not {}", offsets.start, model.front));
        }
        model.front_under_way = None;
        // Even a failed truncation may have removed records that were not durable.
        model.back_under_way = None;
        if offsets.end < model.acknowledged.max(model.flushed) || offsets.end > model.end() {
            return Err(format!(
                "the end is {}, of {}, {} acknowledged",
                offsets.end,
                model.end(),
                model.acknowledged
            ));
        }
        model.records.truncate((offsets.end - model.start) as usize);
        model.batches.retain(|batch| batch.end <= offsets.end);
        if self.tickets.iter().any(|ticket| ticket.offsets().end > offsets.end && ticket.is_durable()) {
            return Err("G1: a record was taken back whose ticket says that it is durable".to_string());
        }
        self.tickets.retain(|ticket| ticket.offsets().end <= offsets.end);
        model.reset_under_way = None;
        model.check_values(&self.log, true, 0..=model.values_under_way.len())?;
        if self.has_discarded_values(model) {
            model.adopt_values(&self.log);
        }
        Ok(())
    }

    /// If a commit fails while no call waits for it, the log removes its records. Their tickets return
    /// the error.
    fn note_failed_commit(&mut self, model: &mut Model) -> Result<(), String> {
        let has_failed = self.faulty && self.log.offsets().end < model.end();
        if has_failed { self.reconcile(model) } else { Ok(()) }
    }

    /// A failed write undoes the lazy values that it has taken along. The next `sync` reports that.
    fn has_discarded_values(&self, model: &Model) -> bool {
        let latest: BTreeMap<_, _> =
            model.values_under_way.iter().map(|put| (&put.key, &put.value)).collect();
        latest.into_iter().any(|(key, value)| {
            let probe = self.log.change(Change::values().only_if(key, Some(value)).lazy());
            matches!(probe, Err(Error::UnexpectedValue { .. }))
        })
    }

    /// The follower must return durable records in order, or report which records were removed.
    fn follow(&mut self, model: &Model) -> Result<(), String> {
        let durable = self.log.durable_end();
        loop {
            let next = self.follower.offset();
            match self.follower.try_next() {
                Ok(Some(record)) if next < durable && record.offset() == next => {
                    if Some(&*record) != model.record(next) {
                        return Err(format!("G8: a follower was given another record at {next}"));
                    }
                    let goes_on =
                        model.batches.iter().any(|batch| batch.start <= next && next + 1 < batch.end);
                    if record.ends_batch() == goes_on {
                        return Err(format!("G3: a follower is wrong about the end of the batch at {next}"));
                    }
                }
                Ok(None) if next == durable => return Ok(()),
                Err(Error::Truncated { end, .. }) if end <= next => self.follower = self.log.follow(end),
                Err(Error::OutOfRange { offsets, .. }) if next < offsets.start => {
                    self.follower = self.log.follow(offsets.start);
                }
                Err(Error::Io { .. }) if self.faulty => return Ok(()),
                other => return Err(format!("G8: a follower at {next} of {durable} was given {other:?}")),
            }
        }
    }

    fn check_second_process(&mut self, model: &Model) -> Result<(), String> {
        // The files of a poisoned log may have a change that the model lacks.
        if self.may_be_poisoned && self.is_poisoned() {
            return Ok(());
        }
        let second = match &mut self.second_process {
            Some(second) => second,
            none => none.insert(SecondProcess::start(self.disk)?),
        };
        second.check(self.disk, model, self.log.durable_end())
    }

    /// Checks everything that must be true for an open log at any time.
    fn check(&self, model: &Model) -> Result<(), String> {
        let offsets = self.log.offsets();
        if offsets != (model.front..model.end().max(model.front)) {
            return Err(format!("offsets are {offsets:?}, not {:?}", model.front..model.end()));
        }
        let durable = self.log.durable_end();
        if durable < model.acknowledged || durable > offsets.end {
            return Err(format!(
                "G1: durable end {durable} of {offsets:?}, {} was acknowledged",
                model.acknowledged
            ));
        }
        if !self.faulty
            && let Some(found) = self.log.scrub().next()
        {
            return Err(format!("a scrub of an intact log gives {found:?}"));
        }
        for offset in [offsets.start, durable.saturating_sub(1), durable, offsets.end] {
            match self.log.read(offset) {
                Ok(record) if offset < durable && offset >= offsets.start => {
                    if Some(&*record) != model.record(offset) {
                        return Err(format!("the record at {offset} is not what was appended"));
                    }
                }
                Err(Error::OutOfRange { .. }) if offset >= durable || offset < offsets.start => {}
                Err(Error::Io { .. }) if self.faulty => {}
                other => {
                    return Err(format!(
                        "G8: reading {offset} of {offsets:?}, durable {durable}, gave {other:?}"
                    ));
                }
            }
        }
        Ok(())
    }
}

fn same<T: PartialEq + std::fmt::Debug>(call: &str, given: T, expected: T) -> Result<(), String> {
    if given == expected { Ok(()) } else { Err(format!("G2: {call} gave {given:?}, not {expected:?}")) }
}

fn share(range: Range<u64>, eighths: u8) -> u64 {
    range.start + (range.end - range.start) * u64::from(eighths) / 8
}

fn inject(disk: &SimDisk, kind: FaultKind, nth: u64) {
    let busy = |operation| Fault::Error { operation, nth, error: FaultError::Busy };
    let fault = match kind {
        FaultKind::Read => Fault::read_error(nth),
        FaultKind::Write => Fault::write_error(nth),
        FaultKind::ShortWrite => Fault::ShortWrite { nth },
        FaultKind::Sync => Fault::sync_error(nth),
        FaultKind::FalseSync => Fault::FalseSync { nth },
        FaultKind::SyncDir => Fault::sync_dir_error(nth),
        FaultKind::Rename => Fault::Error { operation: Operation::Rename, nth, error: FaultError::Io },
        FaultKind::Interrupted => Fault::interrupted(Operation::Sync, nth),
        FaultKind::Full => Fault::storage_full(Operation::Write, nth),
        FaultKind::Busy => {
            for operation in [Operation::Create, Operation::Rename, Operation::Remove] {
                disk.inject(busy(operation));
            }
            busy(Operation::Open)
        }
    };
    disk.inject(fault);
}
