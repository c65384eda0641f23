//! A world describes one simulated run: the settings, the operations, and the crashes. The text
//! form of a world is one line. With this line, a failure can be repeated, and kept as a regression
//! test.

use std::borrow::Cow;
use std::fmt;
use std::str::FromStr;

use stonelog::Durability;
use stonelog::disk::sim::{Capabilities, Loss, SimDisk, UnwrittenBytes};
use stonelog::internals::Moment;
use stonelog::internals::SimInternals;
use stonelog::internals::each_loss;

use super::BACKUP;
use super::model::{Found, Model};
use super::op::Op;
use super::run::{EARLY_MILLIS, Setup, Writes, observe};

/// The kind of crash, which decides what survives.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum Fate {
    /// Only the process ends. The machine continues.
    Process,
    /// The power fails.
    Power(Loss),
}

/// One crash. Changes to the disk are numbered from the start of the run. The crash happened during
/// change number `mutation`. `fate` says what survived the crash.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub struct Crash {
    pub mutation: u64,
    pub mid_write: bool,
    pub fate: Fate,
}

impl Crash {
    pub fn at(moment: &Moment, fate: Fate) -> Crash {
        Crash { mutation: moment.mutation, mid_write: moment.mid_write, fate }
    }

    /// Returns the disk after this crash, as the next process finds it.
    pub fn strike(&self, moment: &Moment) -> SimDisk {
        let disk = moment.disk.fork();
        // Remove all injected faults that have not happened yet. These faults must not disturb the
        // checks after the crash.
        disk.clear_faults();
        disk.set_capacity(None);
        match self.fate {
            Fate::Process => disk.process_crash(),
            Fate::Power(loss) => disk.power_loss(loss),
        }
        disk.set_now_millis(EARLY_MILLIS);
        disk
    }

    fn is_at(&self, moment: &Moment) -> bool {
        (self.mutation, self.mid_write) == (moment.mutation, moment.mid_write)
    }
}

/// What the log must have after these crashes. One power cut is enough to take the flushed records,
/// also during the recovery from a kill.
pub fn promised<'a>(model: &'a Model, crashes: &[Crash]) -> Cow<'a, Model> {
    if are_kills(crashes) { Cow::Owned(model.after_kills()) } else { Cow::Borrowed(model) }
}

pub fn are_kills(crashes: &[Crash]) -> bool {
    crashes.iter().all(|crash| crash.fate == Fate::Process)
}

/// A whole simulated run. The operations in `ops` run until the first crash. Each later crash
/// interrupts a recovery.
#[derive(Debug, Clone, PartialEq)]
pub struct World {
    pub setup: Setup,
    pub ops: Vec<Op>,
    pub crashes: Vec<Crash>,
}

impl World {
    /// Runs the world. Checks the log after the last recovery.
    ///
    /// # Errors
    /// If a promise was broken, the error says which one.
    pub fn replay(&self) -> Result<(), String> {
        self.replay_from(|_| ())
    }

    /// Like [`World::replay`], but lets `look` inspect the disk right after the first crash.
    ///
    /// # Errors
    /// If a promise was broken, the error says which one.
    pub fn replay_from(&self, look: impl FnOnce(&SimDisk)) -> Result<(), String> {
        let mut struck: Option<(SimDisk, Model)> = None;
        let first = self.crashes.first();
        let mut model = Model::default();
        observe(&self.setup, &self.setup.disk(), &self.ops, &mut model, 0, &mut |model, moments| {
            if let Some(crash) = first
                && let Some(moment) = moments.iter().find(|moment| crash.is_at(moment))
            {
                struck.get_or_insert_with(|| (crash.strike(moment), model.clone()));
            }
            Ok(())
        })?;
        let Some(first) = first else { return Ok(()) };
        let (mut disk, model) =
            struck.ok_or_else(|| format!("the run never came to mutation {}", first.mutation))?;
        look(&disk);
        let mut expected = None;
        for (earlier, crash) in self.crashes.iter().enumerate().skip(1) {
            let model = promised(&model, &self.crashes[..earlier]);
            let recovered = recover_and_check(&self.setup, &disk.fork(), &model, expected.as_ref(), true)?;
            let moment = recovered.moments.iter().find(|moment| crash.is_at(moment));
            let moment = moment.ok_or_else(|| format!("no recovery came to mutation {}", crash.mutation))?;
            if matches!(first.fate, Fate::Power(_)) {
                expected = expected.or(Some(recovered.found));
            }
            disk = crash.strike(moment);
        }
        recover_and_check(&self.setup, &disk, &promised(&model, &self.crashes), expected.as_ref(), false)
            .map(drop)
    }

    /// Returns the command that repeats this world.
    pub fn command(&self) -> String {
        format!("STONELOG_WORLD='{self}' cargo test --test invariants -- --ignored --nocapture replay")
    }
}

/// The result of a recovery, and all points at which this recovery could have crashed.
pub struct Recovered {
    pub found: Found,
    pub moments: Vec<Moment>,
}

/// Opens the log after a crash, and checks it. All readable records must be durable. So these
/// records must survive even the worst power cut right after the log was opened. The log must also
/// accept new records.
///
/// # Errors
/// If a promise was broken, the error says which one.
pub fn recover_and_check(
    setup: &Setup,
    disk: &SimDisk,
    model: &Model,
    expected: Option<&Found>,
    with_moments: bool,
) -> Result<Recovered, String> {
    // Each opening finds the journal by itself. So some runs recover without the option.
    let setup = &Setup { has_journal: setup.has_journal && !setup.seed.is_multiple_of(3), ..*setup };
    let open = || setup.open(setup.options(disk), None).map(|(log, _)| log);
    disk.record_moments(with_moments);
    let log = open().map_err(|error| format!("G5: does not open: {error}"))?;
    let moments = disk.take_moments();
    disk.record_moments(false);
    model.check(&log)?;
    let found = model.found(&log);
    if let Some(expected) = expected.filter(|expected| **expected != found) {
        return Err(format!("G7: an undisturbed recovery gives {expected:?}, this one {found:?}"));
    }
    let mut after = model.clone();
    after.adopt(&log);
    // After the log was opened, every readable record must be on disk, not just in the page cache
    // (G6, G7).
    disk.power_loss(Loss::LoseAll);
    drop(log);
    let log = open().map_err(|error| format!("G7: does not open again: {error}"))?;
    after.check(&log).map_err(|why| format!("after a power cut behind the recovery: {why}"))?;
    for _ in 0..3 {
        let content = after.content(40);
        after.records.push(content.clone());
        log.append(&content).map_err(|error| format!("appending after recovery: {error}"))?;
    }
    log.sync().map_err(|error| format!("syncing after recovery: {error}"))?;
    after.acknowledged = after.end();
    disk.power_loss(Loss::LoseAll);
    drop(log);
    let log = open().map_err(|error| format!("G1: does not open at the end: {error}"))?;
    after.check(&log).map_err(|why| format!("after appending behind the recovery: {why}"))?;
    if model.backup.is_some() || !model.backups_under_way.is_empty() {
        model.check_backup(setup.options(disk).open_read_only(BACKUP))?;
    }
    disk.process_crash();
    Ok(Recovered { found, moments })
}

/// Returns different ways to lose unsynced changes. `pending` is the number of unsynced changes on
/// the disk.
pub fn losses(pending: usize, seeds: u64) -> Vec<Loss> {
    each_loss(0..pending, 0..seeds).collect()
}

// ---- the text form ------------------------------------------------------------------------------

impl fmt::Display for Crash {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        write!(f, "{}{}:", self.mutation, if self.mid_write { "m" } else { "" })?;
        match self.fate {
            Fate::Process => f.write_str("process"),
            Fate::Power(Loss::LoseAll) => f.write_str("nothing"),
            Fate::Power(Loss::KeepAll) => f.write_str("everything"),
            Fate::Power(Loss::Prefix(count)) => write!(f, "prefix:{count}"),
            Fate::Power(Loss::DropOne(one)) => write!(f, "drop:{one}"),
            Fate::Power(Loss::TearOne(one)) => write!(f, "tear:{one}"),
            Fate::Power(Loss::Seeded(seed)) => write!(f, "seeded:{seed}"),
            Fate::Power(other) => write!(f, "{other:?}"),
        }
    }
}

impl FromStr for Crash {
    type Err = String;

    fn from_str(text: &str) -> Result<Crash, String> {
        let wrong = || format!("no crash: {text:?}");
        let parts: Vec<&str> = text.split(':').collect();
        let mutation = parts[0].trim_end_matches('m').parse().map_err(|_| wrong())?;
        let number = || parts.get(2).and_then(|part| part.parse::<u64>().ok()).ok_or_else(wrong);
        let index = || number().map(|number| number as usize);
        let fate = match parts.get(1).copied() {
            Some("process") => Fate::Process,
            Some("nothing") => Fate::Power(Loss::LoseAll),
            Some("everything") => Fate::Power(Loss::KeepAll),
            Some("prefix") => Fate::Power(Loss::Prefix(index()?)),
            Some("drop") => Fate::Power(Loss::DropOne(index()?)),
            Some("tear") => Fate::Power(Loss::TearOne(index()?)),
            Some("seeded") => Fate::Power(Loss::Seeded(number()?)),
            _ => return Err(wrong()),
        };
        Ok(Crash { mutation, mid_write: parts[0].ends_with('m'), fate })
    }
}

fn joined<T: fmt::Display>(items: &[T]) -> String {
    items.iter().map(ToString::to_string).collect::<Vec<_>>().join(",")
}

fn split<T: FromStr<Err = String>>(text: &str) -> Result<Vec<T>, String> {
    text.split(',').filter(|item| !item.is_empty()).map(str::parse).collect()
}

impl fmt::Display for World {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        let durability = match self.setup.durability {
            Durability::Always => "always",
            Durability::Manual => "manual",
            _ => "interval",
        };
        write!(f, "seed={} durability={durability} segment={}", self.setup.seed, self.setup.segment_bytes)?;
        match self.setup.writes {
            Writes::Buffered => {}
            Writes::Through => f.write_str(" writes=through")?,
            Writes::Mapped => f.write_str(" writes=mapped")?,
        }
        if self.setup.has_journal {
            f.write_str(" journal")?;
        }
        let (device, usual) = (self.setup.capabilities, Capabilities::default());
        if device.sector_bytes != usual.sector_bytes {
            write!(f, " sector={}", device.sector_bytes)?;
        }
        if device.directory_operations_in_order {
            f.write_str(" in-order")?;
        }
        if device.file_sync_persists_entry {
            f.write_str(" sync-names")?;
        }
        if !device.fallocate {
            f.write_str(" no-fallocate")?;
        }
        match device.unwritten_bytes {
            UnwrittenBytes::Never => f.write_str(" unwritten=never")?,
            UnwrittenBytes::Stale => f.write_str(" unwritten=stale")?,
            _ => {}
        }
        write!(f, " ops={} crash={}", joined(&self.ops), joined(&self.crashes))
    }
}

impl FromStr for World {
    type Err = String;

    fn from_str(text: &str) -> Result<World, String> {
        let mut setup = Setup {
            seed: 0,
            durability: Durability::Always,
            writes: Writes::Buffered,
            segment_bytes: 4096,
            capabilities: Capabilities::default(),
            has_journal: false,
        };
        let (mut ops, mut crashes) = (Vec::new(), Vec::new());
        for word in text.split_whitespace() {
            let (key, value) = word.split_once('=').unwrap_or((word, ""));
            let number = || value.parse::<u64>().map_err(|_| format!("no number: {word:?}"));
            match key {
                "seed" => setup.seed = number()?,
                "durability" => {
                    setup.durability = match value {
                        "always" => Durability::Always,
                        "manual" => Durability::Manual,
                        "interval" => Setup::interval(),
                        _ => return Err(format!("no durability: {word:?}")),
                    }
                }
                "writes" => {
                    setup.writes = match value {
                        "through" => Writes::Through,
                        "mapped" => Writes::Mapped,
                        _ => return Err(format!("no way to write: {word:?}")),
                    }
                }
                "segment" => setup.segment_bytes = number()?,
                "sector" => setup.capabilities.sector_bytes = number()?,
                "journal" => setup.has_journal = true,
                "in-order" => setup.capabilities.directory_operations_in_order = true,
                "sync-names" => setup.capabilities.file_sync_persists_entry = true,
                "no-fallocate" => setup.capabilities.fallocate = false,
                "unwritten" => {
                    setup.capabilities.unwritten_bytes = match value {
                        "never" => UnwrittenBytes::Never,
                        "stale" => UnwrittenBytes::Stale,
                        _ => return Err(format!("no such bytes: {word:?}")),
                    }
                }
                "ops" => ops = split(value)?,
                "crash" => crashes = split(value)?,
                _ => return Err(format!("unknown: {word:?}")),
            }
        }
        Ok(World { setup, ops, crashes })
    }
}
