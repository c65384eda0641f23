//! Reads entries from the files that a node has given up. They may hold the last intact copy of an
//! entry that is damaged on the leader, and without that copy, this node could never catch up.
//!
//! Invariant: nothing here writes. An entry counts only if the anchor proves it, because the old
//! files can have another entry with the same index.

use std::io;
use std::ops::Range;
use std::path::Path;

use crate::config::Config;
use crate::format::entry::Entry;
use crate::format::ids::LogId;
use crate::heal::aside::set_aside_directories;
use crate::heal::inspect::{Found, directory, options};
use crate::replica::storage::raft::PIECE_BYTES;
use crate::replica::storage::store::read;

/// Returns the first entries of `range`, as they are in a log that contains `anchor`. `error` says
/// why the node's current files have none. Blocks.
pub(super) fn entries(
    config: &Config,
    found: &Found,
    range: Range<u64>,
    anchor: LogId,
    mut error: io::Error,
) -> io::Result<Vec<Entry>> {
    let mut directories = set_aside_directories(config, &found.name)?;
    if found.store.is_none() {
        directories.insert(directory(config, &found.name));
    }
    for directory in directories {
        match entries_in(config, &directory, range.clone(), anchor) {
            Ok(entries) if entries.is_empty() => {}
            Ok(entries) => return Ok(entries),
            Err(cause) => {
                tracing::debug!(%cause, "the old files of a log do not open");
                error = io::Error::other(format!(
                    "it cannot open the log in {}. If log-repair can repair that log, the node looks there again",
                    directory.display()
                ));
            }
        }
    }
    Err(error)
}

fn entries_in(config: &Config, directory: &Path, range: Range<u64>, anchor: LogId) -> io::Result<Vec<Entry>> {
    let log = options(config).open_read_only(directory)?;
    let has_anchor = read(&log, anchor.index()).is_ok_and(|entry| entry.log_id == anchor);
    let mut entries = Vec::new();
    let mut bytes = 0;
    for entry in range.map_while(|index| read(&log, index).ok()) {
        bytes += entry.bytes();
        entries.push(entry);
        if bytes >= PIECE_BYTES {
            break;
        }
    }
    let same = entries.iter().rposition(|entry| has_anchor || entry.precedes(anchor));
    entries.truncate(same.map_or(0, |last| last + 1));
    Ok(entries)
}
