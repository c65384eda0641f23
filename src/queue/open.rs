//! Opens a queue: checks that the directory is one, opens or repairs its log, and replays it.
//!
//! Invariants: a plain log is never repaired, and never gets a record. Without `AutoRepair::AcceptLoss`, an opening
//! that lacks a store changes nothing.

use std::collections::BTreeSet;
use std::path::Path;
use std::sync::Arc;

use super::identity::Lineage;
use super::leftovers::shrink_quarantine;
use super::options::{QueueOptions, User};
use super::settings::Settings;
use super::stored::foreign::ForeignRecords;
use super::stored::recognise::{self, Content};
use super::stored::replay::{Replayed, replay};
use super::writer::{Writer, check_limit, too_small};
use crate::disk::quota::Quota;
use crate::disk::{self, Disk};
use crate::error::{Error, Result};
use crate::format::names::shell;
use crate::format::queue::{VALUE_KEY, VALUE_MAGIC};
use crate::log::Log;
use crate::log::internals::LogInternals;
use crate::manifest::{self, OffsetRanges, Reading, SegmentState};
use crate::options::{AutoRepair, DamagePolicy, Options};

pub(super) fn check_directory(options: &QueueOptions, directory: &Path) -> Result<()> {
    if recognise::content(&options.log.disk, directory) == Some(Content::PlainLog) {
        let why =
            "it has a plain log with records. Open that as a Log, or choose another directory".to_string();
        return Err(Error::NotAQueue { directory: directory.to_path_buf(), why });
    }
    Ok(())
}

/// The settings of a queue that has been shared. They decide how its log is opened, so this comes first.
pub(super) fn stored_settings(disk: &Arc<dyn Disk>, directory: &Path) -> Result<Option<Settings>> {
    let entered =
        disk::enter(disk, directory).map_err(|error| Error::io("opening", directory, None, error))?;
    let reading = match manifest::read_beside_writer(entered.disk.as_ref(), &entered.directory) {
        // The opening repairs a MANIFEST with a bad sector.
        Err(error @ Error::Io { .. }) if !error.is_refusal() => return Ok(None),
        reading => reading?,
    };
    let value = reading.state().and_then(|state| state.meta.get(VALUE_KEY)?.strip_prefix(&VALUE_MAGIC));
    let Some(value) = value.filter(|value| !value.is_empty()) else { return Ok(None) };
    let why = "its settings need a newer version of Stonelog".to_string();
    Settings::decode(value).map(Some).ok_or(Error::NotAQueue { directory: directory.to_path_buf(), why })
}

/// For a queue that another process may have open.
pub(super) fn stored_lineage(disk: &Arc<dyn Disk>, directory: &Path) -> Result<Lineage> {
    let entered =
        disk::enter(disk, directory).map_err(|error| Error::io("opening", directory, None, error))?;
    match manifest::read_beside_writer(entered.disk.as_ref(), &entered.directory)? {
        Reading::Whole { state, .. } => Ok(Lineage { uuid: state.uuid, epoch: state.history.current().id }),
        Reading::Damaged(damage) => Err(damage.into()),
        Reading::Absent => Err(Error::NoLog { directory: directory.to_path_buf() }),
    }
}

pub(super) struct Opened {
    /// Boxed, because each function of an opening would otherwise have copies of it on the stack.
    pub(super) writer: Box<Writer>,
    /// Whether a repair has lost named values. The stored settings can then be gone, or be earlier ones.
    pub(super) has_lost_values: bool,
    /// Whether the last checkpoint before this opening had a `max_bytes`.
    pub(super) had_size: bool,
}

/// The jobs of a shared queue stay running, until its owner knows which clients live.
/// `given_limit` is the `max_tracked_jobs` that a program asks for now. A stored one is never refused.
pub(super) fn open(options: &QueueOptions, directory: &Path, given_limit: Option<u64>) -> Result<Opened> {
    check_directory(options, directory)?;
    let (log, quota) =
        open_or_repair(options, directory).map_err(|error| with_advice(error, options, directory))?;
    start(options, log, quota, given_limit)
}

#[inline(never)] // for the stack
fn start(options: &QueueOptions, log: Log, quota: Arc<Quota>, given_limit: Option<u64>) -> Result<Opened> {
    let replayed = replay_and_seal_damage(&log)?;
    check_limit(&replayed.state, given_limit)?;
    let repaired = log.repaired()?;
    let is_uncertain =
        replayed.is_uncertain_for_good() || repaired.as_ref().is_some_and(|it| it.uncertain_from.is_some());
    let has_lost_values = repaired.as_ref().is_some_and(|it| it.lost_values);
    let had_size = (1..u64::MAX).contains(&replayed.state.totals.max_bytes);
    shrink_quarantine(&log, options.settings.max_bytes() / 32)?;
    if let Some(foreign) = &replayed.foreign {
        skip_foreign_records(&log, foreign)?;
    }

    let mut writer = Box::new(Writer::new(log.clone(), options, quota, replayed));
    writer.start(options, is_uncertain, repaired.is_some())?;
    match options.interval() {
        // A kill must not make the pauses of the crashed jobs begin again.
        None => log.engine()?.flush()?,
        // Other processes see only durable records, and `log-repair` needs the queue's size.
        Some(_) => log.sync()?,
    }
    // No call may report success after a failed sync.
    log.engine()?.check_writable()?;
    Ok(Opened { writer, has_lost_values, had_size })
}

/// After a crash, a recovery would meet damage in the last segment, and could give up the new records beside it.
fn replay_and_seal_damage(log: &Log) -> Result<Replayed> {
    let replayed = replay(log)?;
    let active = log.segments().pop().filter(|last| !last.sealed);
    if active.is_none_or(|active| replayed.unreadable.count_in(&(active.base..active.end)) == 0) {
        return Ok(replayed);
    }
    match log.seal() {
        // The queue must open on a full disk.
        Err(error) if error.is_no_space() => Ok(replayed),
        // Sealing can find more damage, which each later opening would see.
        sealed => sealed.and_then(|()| replay(log)),
    }
}

fn skip_foreign_records(log: &Log, foreign: &ForeignRecords) -> Result<()> {
    tracing::warn!(directory = %log.directory().display(), offset = foreign.first_offset,
        records = foreign.records,
        "the queue skips records that no queue has written, and deletes them with their segment. To see \
         them, run log-repair dump. Never append to a queue as a Log");
    // A queue is recognised by the first records of its stores. So the next store must be its own.
    log.seal()
}

fn open_or_repair(options: &QueueOptions, directory: &Path) -> Result<(Log, Arc<Quota>)> {
    let may_repair = options.user != User::Operator && options.auto_repair != AutoRepair::Never;
    let mut opened = open_within_size(options, directory);
    let needs_repair =
        matches!(opened, Err(Error::Damaged(_) | Error::RepairUnfinished { .. } | Error::ReadOnly { .. }));
    if needs_repair && may_repair {
        // A repair works in `repair/`, which is outside the size.
        log_options(options, directory).auto_repair(options.auto_repair).open(directory)?.close()?;
        opened = open_within_size(options, directory);
    }
    match opened {
        // A queue is never read-only for its program. This opening names the damage instead.
        Err(error @ Error::ReadOnly { .. }) if options.auto_repair != AutoRepair::AcceptLoss => {
            Err(options.of_log().on_damage(DamagePolicy::Refuse).open(directory).err().unwrap_or(error))
        }
        opened => opened,
    }
}

/// Says what to do about damage that keeps a queue from opening.
fn with_advice(error: Error, options: &QueueOptions, directory: &Path) -> Error {
    let damage = match error {
        Error::Damaged(damage) if !damage.has_advice && options.auto_repair != AutoRepair::AcceptLoss => {
            damage
        }
        other => return other,
    };
    let consent = match options.user {
        User::Program => "To go on without the lost jobs instead, open it with AutoRepair::AcceptLoss. ",
        User::Forwarder => "To go on without the lost jobs instead, pass --auto-repair accept-loss. ",
        User::Operator => "",
    };
    let advice = format!(
        "Nothing was changed. If a file is only misplaced or unmounted, put it back. Otherwise, repair the queue, \
         with a backup if you have one. {consent}To see all damage, run: log-repair check {}",
        shell(directory)
    );
    damage.advise(&advice).into()
}

/// A missing store may only be unmounted. The log would declare its records damaged, and the queue would go on
/// to free its segment. So that needs consent.
fn log_options(options: &QueueOptions, directory: &Path) -> Options {
    let accepts_loss = options.auto_repair == AutoRepair::AcceptLoss;
    if accepts_loss || has_all_stores(&options.log.disk, directory) == Some(true) {
        return options.of_log();
    }
    options.of_log().on_damage(DamagePolicy::Refuse)
}

/// A store whose records are known to be damaged or lost is not needed. Returns `None` after an error, which the
/// opening explains.
fn has_all_stores(disk: &Arc<dyn Disk>, directory: &Path) -> Option<bool> {
    let entered = disk::enter(disk, directory).ok()?;
    let disk = entered.disk.as_ref();
    let reading = manifest::read_beside_writer(disk, &entered.directory).ok()?;
    let state = reading.state()?;
    let present = BTreeSet::from_iter(recognise::store_ids(disk, &entered.directory));
    let mut absent = state.segments.iter().filter(|(id, _)| !present.contains(id));
    Some(absent.all(|(_, segment)| is_written_off(state, segment)))
}

fn is_written_off(state: &manifest::State, segment: &SegmentState) -> bool {
    let Some(seal) = segment.seal else { return false };
    let mut needed = OffsetRanges::default();
    needed.insert(segment.base.unwrap_or(0).max(state.front)..seal.next_offset);
    state.damaged.iter().chain(state.lost.iter()).for_each(|offsets| needed.remove(offsets));
    needed.is_empty()
}

fn open_within_size(options: &QueueOptions, directory: &Path) -> Result<(Log, Arc<Quota>)> {
    let quota = Quota::new(options.settings.max_bytes());
    let of_log = log_options(options, directory);
    let disk = quota.on(of_log.disk.clone());
    let log = match of_log.disk(disk).open(directory) {
        Err(Error::NoSpace { needed, .. }) if quota.refusals() > 0 => {
            return Err(too_small(options.settings.max_bytes(), quota.used_bytes().saturating_add(needed)));
        }
        opened => opened?,
    };
    // Damage can make the log read-only.
    log.engine()?.check_writable()?;
    Ok((log, quota))
}
