//! Opens the log of a store, and refuses each directory that Raft could not trust.
//!
//! Invariant: a node never starts with a gap, or without its vote. A refused directory stays
//! unchanged, so the checks first run on a read-only log.

use std::io;
use std::path::Path;

use stonelog::internals::OptionsInternals;
use stonelog::{AutoRepair, DamagePolicy, Durability, Error, Log, Options, Retention};

use crate::errors;
use crate::format::{BadMarker, MARKER, Marker, VERSION};

/// What an interrupted first opening leaves, and what a new filesystem has.
const HARMLESS: [&str; 3] = ["LOCK", "MANIFEST.next", "lost+found"];

#[derive(Debug, PartialEq, Eq)]
enum Found {
    Store,
    /// The marker has an older version.
    OlderStore,
    /// The log was never used. A crash can come between its creation and the marker.
    NewLog,
}

pub(crate) fn open(directory: &Path, options: Options, encoding: &str) -> io::Result<Log> {
    let options = options
        .durability(Durability::Always)
        .write_through(false)
        .retention(Retention::new())
        .auto_repair(AutoRepair::Never)
        .on_damage(DamagePolicy::Refuse)
        .readers_see_appended(false)
        .verify_reads(true);
    look(directory, &options, encoding)?;
    let log = options.first_offset(0).open(directory).map_err(|error| errors::of_log(directory, error))?;
    if check(directory, &log, encoding)? != Found::Store {
        let marker = Marker::encode(log.offsets().start, encoding);
        log.put_meta(MARKER, marker).map_err(|error| errors::of_log(directory, error))?;
    }
    Ok(log)
}

/// Checks the directory without a write.
fn look(directory: &Path, options: &Options, encoding: &str) -> io::Result<()> {
    let names = options.file_names(directory)?;
    if names.iter().any(|name| name == "repair") {
        return Err(errors::repaired(directory));
    }
    match options.clone().open_read_only(directory) {
        Ok(log) => check(directory, &log, encoding).map(drop),
        // A new log beside the files of another store would forget that store's vote.
        Err(Error::NoLog { .. }) => {
            let is_foreign = |name: &&String| !name.starts_with('.') && !HARMLESS.contains(&name.as_str());
            let foreign = names.iter().find(is_foreign);
            foreign.map_or(Ok(()), |name| Err(errors::no_store(directory, format!("the file `{name}`"))))
        }
        Err(error @ (Error::Damaged(_) | Error::UnsupportedVersion { .. })) => {
            Err(errors::of_log(directory, error))
        }
        // The opening for writing overcomes this error, or reports it.
        Err(_) => Ok(()),
    }
}

fn check(directory: &Path, log: &Log, encoding: &str) -> io::Result<Found> {
    let offsets = log.offsets();
    let Some(marker) = log.meta(MARKER)? else {
        if offsets == (0..0) && log.meta_keys("")?.is_empty() {
            return Ok(Found::NewLog);
        }
        return Err(errors::no_store(directory, format!("a log without the named value `{MARKER}`")));
    };
    let marker = Marker::decode(&marker).map_err(|bad| match bad {
        BadMarker::NewerVersion(version) => errors::newer(directory, version),
        BadMarker::Malformed => errors::no_store(directory, format!("a malformed `{MARKER}`")),
    })?;
    if marker.start != offsets.start {
        let what =
            format!("it begins at entry {}, but should begin at entry {}", offsets.start, marker.start);
        return Err(errors::lost(directory, what));
    }
    if let Some(lost) = log.lost_offsets().first() {
        return Err(errors::lost(directory, format!("a repair has given up the entries {lost:?}")));
    }
    if marker.encoding != encoding {
        return Err(errors::other_encoding(directory, marker.encoding, encoding));
    }
    Ok(if marker.version < VERSION { Found::OlderStore } else { Found::Store })
}
