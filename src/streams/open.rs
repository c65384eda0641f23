//! Opens the log below the streams, and marks it as theirs.
//!
//! Invariant: the mark is durable before the first event, so nothing else writes to a log that has one.

use std::path::Path;
use std::sync::Arc;

use crate::disk::{self, Disk};
use crate::error::{Error, Result};
use crate::format::event::{FIXED_BYTES, MARK, MARK_KEY, MAX_STREAM_NAME_BYTES, StoredEvent};
use crate::format::frame::MAX_PAYLOAD_BYTES;
use crate::format::names;
use crate::log::Log;
use crate::log::internals::LogInternals;
use crate::options::{Durability, Options};
use crate::segment::first_record;
use crate::support::mutant::{self, Mutant};

/// Refuses the options that would break a promise of the streams.
pub(super) fn check_options(options: &Options) -> Result<()> {
    let is_synced = "each append to a stream is synced";
    let conflicts = [
        (options.durability != Durability::Always, "durability", is_synced),
        (options.write_through, "write_through", is_synced),
        (!options.verify_reads, "verify_reads", "a damaged event would spoil the index of the streams"),
        (options.readers_see_appended, "readers_see_appended", "streams show only durable events"),
        (
            options.retention.usual.any() || options.retention.held.any(),
            "retention",
            "streams keep all events",
        ),
        (options.journal.is_shared(), "journal", "streams share their syncs only among themselves"),
    ];
    let Some((_, option, why)) = conflicts.into_iter().find(|(is_set, ..)| *is_set) else { return Ok(()) };
    Err(Error::InvalidOption { option, why: format!("{why}. Remove the option, or open a Log") })
}

fn has_other_records(directory: &Path) -> Error {
    let directory = names::shell(directory);
    let why = format!(
        "{directory} has a log or a queue, not streams. Open it as that, or choose another directory"
    );
    Error::InvalidOption { option: "directory", why }
}

/// Refuses somebody else's log before anything is changed. Damage is left to the opening.
pub(super) fn check_directory(disk: &Arc<dyn Disk>, directory: &Path) -> Result<()> {
    let Ok(entered) = disk::enter(disk, directory) else { return Ok(()) };
    let disk = entered.disk.as_ref();
    let entries = disk::retry_interrupted(|| disk.list(&entered.directory)).unwrap_or_default();
    let mut ids = entries.iter().filter_map(|entry| names::id_of_store(&entry.name));
    match ids.find_map(|id| first_record(disk, &entered.directory, id)) {
        Some(first) if StoredEvent::decode(first.bytes()).is_none() => Err(has_other_records(directory)),
        _ => Ok(()),
    }
}

/// `options` are those of an owner.
pub(super) fn open_log(options: Options, directory: &Path) -> Result<Log> {
    let header_bytes = u32::try_from(FIXED_BYTES + MAX_STREAM_NAME_BYTES).unwrap_or(u32::MAX);
    let options = Options {
        serves_streams: true,
        // The owner syncs each round. And in this mode, the log never undoes a failed write: it stops, and takes
        // the index with it.
        durability: Durability::Manual,
        max_record_bytes: options.max_record_bytes.saturating_add(header_bytes).min(MAX_PAYLOAD_BYTES),
        ..options
    };
    let log = options.open(directory)?;
    // Damage can make the log read-only.
    log.engine()?.check_writable()?;
    if !log.has_streams()? && !mutant::on(Mutant::StreamsUnmarked) {
        check_first_record(&log)?;
        log.put_meta(MARK_KEY, MARK)?;
    }
    Ok(log)
}

fn check_first_record(log: &Log) -> Result<()> {
    let start = log.readable_from(log.offsets().start);
    match log.records(start..).next().transpose()? {
        Some(first) if StoredEvent::decode(&first).is_none() => Err(has_other_records(log.directory())),
        _ => Ok(()),
    }
}
