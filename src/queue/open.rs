//! Opens a queue: checks that the directory is one, opens or repairs its log, and replays it.
//!
//! Invariant: a plain log is never repaired, and never gets a record.

use std::path::Path;
use std::sync::Arc;

use super::leftovers::shrink_quarantine;
use super::options::QueueOptions;
use super::shared::Shared;
use super::stored::recognise::{self, Content};
use super::stored::replay::replay;
use super::writer::{Writer, too_small};
use crate::disk::quota::Quota;
use crate::error::{Error, Result};
use crate::log::Log;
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
    if let Some(foreign) = &replayed.foreign {
        tracing::warn!(directory = %log.directory().display(), offset = foreign.first_offset,
            records = foreign.records,
            "the queue skips records that no queue has written, and deletes them with their segment. To see \
             them, run log-repair dump. Never append to a queue as a Log");
        // A queue is recognised by the first records of its stores. So the next store must be its own.
        log.seal()?;
    }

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
    writer.keep_reserve();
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
