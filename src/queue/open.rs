//! Opens a queue: checks that the directory is one, opens or repairs its log, and replays it.
//!
//! Invariant: a plain log is never repaired, and never gets a record.

use std::path::Path;
use std::sync::Arc;

use super::options::QueueOptions;
use super::shared::Shared;
use super::stored::recognise::{self, Content};
use super::stored::replay::replay;
use super::writer::{Writer, too_small};
use crate::disk::quota::Quota;
use crate::disk::{self, Disk};
use crate::error::{Error, Result};
use crate::format::names;
use crate::log::Log;
use crate::manifest::file::remove_if_present;
use crate::options::AutoRepair;

pub(super) fn open(options: QueueOptions, directory: &Path) -> Result<Shared> {
    options.check()?;
    if recognise::content(&options.of_log().disk, directory) == Some(Content::PlainLog) {
        let why =
            "it has a plain log with records. Open that as a Log, or choose another directory".to_string();
        return Err(Error::NotAQueue { directory: directory.to_path_buf(), why });
    }
    let (log, quota) = open_or_repair(&options, directory)?;
    let replayed = replay(&log)?;
    let repaired = log.repaired()?;
    let is_uncertain =
        replayed.is_uncertain || repaired.as_ref().is_some_and(|it| it.uncertain_from.is_some());
    shrink_quarantine(&log, options.max_bytes / 32)?;

    let mut writer = Writer::new(log.clone(), options.clone(), quota, replayed);
    writer.adopt_size()?;
    writer.return_abandoned();
    let noted = if is_uncertain { writer.note_uncounted_loss() } else { Ok(()) };
    // The report of a repair stays until the queue's own records have its news.
    let reported = noted.and_then(|()| repaired.map_or(Ok(()), |_| log.acknowledge_repair()));
    match reported {
        // The queue must open on a full disk. Its next checkpoint has the news.
        Err(error) if error.is_no_space() => {}
        reported => reported?,
    }
    writer.finish_call();
    // No call may report success after a failed sync.
    log.core()?.check_writable()?;
    Ok(Shared::new(log, options, writer))
}

fn open_or_repair(options: &QueueOptions, directory: &Path) -> Result<(Log, Arc<Quota>)> {
    match open_within_size(options, directory) {
        Err(Error::Damaged(_) | Error::RepairUnfinished { .. } | Error::ReadOnly { .. }) => {}
        opened => return opened,
    }
    // A repair works in `repair/`, which is outside the size.
    options.of_log().auto_repair(AutoRepair::AcceptLoss).open(directory)?.close()?;
    open_within_size(options, directory)
}

fn open_within_size(options: &QueueOptions, directory: &Path) -> Result<(Log, Arc<Quota>)> {
    let quota = Quota::new(options.max_bytes);
    let of_log = options.of_log();
    let disk = quota.on(of_log.disk.clone());
    let log = match of_log.disk(disk).open(directory) {
        Err(Error::NoSpace { needed, .. }) if quota.refusals() > 0 => {
            return Err(too_small(options.max_bytes, quota.used_bytes().saturating_add(needed)));
        }
        opened => opened?,
    };
    // Damage can make the log read-only.
    log.core()?.check_writable()?;
    Ok((log, quota))
}

/// Deletes the oldest files of `quarantine/`, until the others have at most `most_bytes`. They hold only
/// copies, and writes that were never acknowledged.
fn shrink_quarantine(log: &Log, most_bytes: u64) -> Result<()> {
    const SMALLEST_FILE: u64 = 4096;
    let disk: &dyn Disk = log.core()?.shared.place.disk.as_ref();
    let quarantine = log.directory().join(names::QUARANTINE);
    let files = match disk::retry_interrupted(|| disk.list(&quarantine)) {
        Err(error) if error.kind() == std::io::ErrorKind::NotFound => return Ok(()),
        listed => listed.map_err(|error| Error::io("listing", &quarantine, None, error))?,
    };
    let mut bytes = 0u64;
    // Newer stores have higher ids, so their names come last.
    for file in files.iter().rev().filter(|file| !file.is_directory) {
        bytes = bytes.saturating_add(file.length.max(SMALLEST_FILE));
        if bytes > most_bytes {
            remove_if_present(disk, &quarantine.join(&file.name))?;
        }
    }
    Ok(())
}
