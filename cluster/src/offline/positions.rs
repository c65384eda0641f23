//! Shows where the logs of a stopped node end.
//!
//! Invariant: a placed log counts only if the node has a whole copy. An operator compares these positions
//! to choose the node that begins a new cluster.

use std::collections::BTreeSet;
use std::io;
use std::ops::Range;
use std::path::Path;
use std::sync::Arc;

use openraft::{EntryPayload, LogIdOptionExt};
use stonelog::disk::Disk;

use crate::config::Config;
use crate::files::identity::Identity;
use crate::files::logs::logs;
use crate::format::ids::LogId;
use crate::format::names;
use crate::offline::owner::Owner;
use crate::offline::share::{lacking, read_catalogue, unless_damaged};
use crate::offline::takeover::open;
use crate::replica::storage::store::{Store, intact};
use crate::support::error::{Error, Result};
use crate::support::io::damaged;

const ACTION: &str = "opening a log";

/// The end position of a log, according to one node's data directory.
#[derive(Debug, Clone, PartialEq, Eq)]
#[non_exhaustive]
pub struct Position {
    /// The log's name.
    pub log: String,
    /// The Raft term of the log's last entry. Run `start_alone` on the surviving node with the
    /// highest term, even if another node has more entries.
    pub term: u64,
    /// The Raft index of the log's last entry. If several nodes share the highest term, run
    /// `start_alone` on the one with the highest index.
    pub entry: u64,
    /// According to the node's files, all records below this offset are committed.
    pub committed_offset: u64,
    /// The offset after the log's last record.
    pub next_offset: u64,
    /// The offsets whose survivors of compaction this node had not got yet. Only [`start_alone`](super::start_alone)
    /// fills this list, and gives them up.
    pub given_up: Vec<Range<u64>>,
}

/// Finds the end of each log in the data directory of a stopped node. To find the node with the
/// newest records, compare the results of all surviving nodes. Leaves out a placed log of which the
/// node has no whole copy.
///
/// # Errors
/// Returns [`Error::Io`] if a log cannot be opened, for example because the node is running.
pub fn positions(disk: &Arc<dyn Disk>, directory: impl AsRef<Path>) -> Result<Vec<Position>> {
    let directory = directory.as_ref();
    // Opening a log creates the files that a restored one lacks.
    Owner::of(directory).keep(|| find_all(disk, directory))
}

fn find_all(disk: &Arc<dyn Disk>, directory: &Path) -> Result<Vec<Position>> {
    let failed = Error::io(ACTION);
    let config = Config::new(directory).disk(disk.clone());
    let absent = absent(disk, directory)?;
    let catalogue = read_catalogue(disk, directory).map_err(&failed)?;
    let mut positions = Vec::new();
    for key in logs(disk, directory)? {
        if !absent.contains(&key) && !names::is_deleted(&catalogue.deletions, &key) {
            positions.push(find(&config, key).map_err(&failed)?);
        }
    }
    Ok(positions)
}

fn find(config: &Config, key: String) -> io::Result<Position> {
    let (found, store) = open(config, &key)?;
    let (last, next_offset) = store.end();
    let applied_offset = found.applied.state().next_offset.min(next_offset);
    let committed_offset = applied_offset.max(start_of_last_batch(&store, last)?);
    store.close()?;
    Ok(Position {
        log: key,
        term: last.map_or(0, |last| last.committed_leader_id().term),
        entry: last.map_or(0, |last| last.index()),
        committed_offset,
        next_offset,
        given_up: Vec::new(),
    })
}

/// A leader appends a batch only after the one before is committed. So all earlier offsets are.
fn start_of_last_batch(store: &Store, last: Option<LogId>) -> io::Result<u64> {
    for index in (store.indexes().start..last.next_index()).rev() {
        if let Some(entry) = intact(store.peek(index))?
            && matches!(entry.payload, EntryPayload::Normal(_))
        {
            return Ok(entry.first_offset);
        }
    }
    Ok(0)
}

/// The keys of the logs that [`positions`] leaves out.
pub(super) fn absent(disk: &Arc<dyn Disk>, directory: &Path) -> Result<BTreeSet<String>> {
    let failed = Error::io(ACTION);
    let catalogue = read_catalogue(disk, directory).map_err(&failed)?;
    let raft = own_raft_id(disk, directory).map_err(&failed)?;
    lacking(disk, directory, &catalogue, raft).map_err(&failed)
}

/// A node without an identity gets the id 0, which holds no log.
fn own_raft_id(disk: &Arc<dyn Disk>, directory: &Path) -> io::Result<u64> {
    let loaded = unless_damaged(Identity::file(disk.clone(), directory).load())?;
    let Some(bytes) = loaded.flatten() else { return Ok(0) };
    Ok(Identity::decode(bytes).map_err(damaged)?.raft)
}
