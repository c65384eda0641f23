//! Reads all that the backups of a node have.
//!
//! Invariant: nothing here changes the backups.

use std::collections::BTreeSet;
use std::io;
use std::path::{Path, PathBuf};
use std::sync::Arc;

use bytes::Bytes;
use stonelog::disk::Disk;

use super::partial;
use super::runs::{History, Saved};
use crate::format::state::State;
use crate::offline::progress::Progress;
use crate::support::io::{damaged, is_damage};

#[derive(Debug, Default)]
pub(crate) struct Verified {
    pub(crate) backups: usize,
    pub(crate) bytes: u64,
    /// A sentence for each fault.
    pub(crate) faults: Vec<String>,
}

pub(crate) fn verify(disk: &Arc<dyn Disk>, directory: &Path, progress: &Progress) -> io::Result<Verified> {
    let history = History { disk, directory };
    let mut verified = Verified::default();
    let keys = verify_runs(&history, &mut verified)?;
    for (done, key) in keys.iter().enumerate() {
        progress.begin("reading", key, done, keys.len());
        match history.of_log(key).verify(None) {
            Ok(of_log) => {
                verified.bytes += of_log.bytes;
                verified.faults.extend(of_log.damage.iter().map(|damage| format!("log {key}: {damage}")));
            }
            Err(error) => verified.faults.push(format!("log {key}: {error}")),
        }
    }
    Ok(verified)
}

/// The keys of the logs that were incomplete in the newest backups, and have only a copy from an earlier one.
pub(crate) fn outdated(disk: &Arc<dyn Disk>, directories: &[PathBuf]) -> io::Result<Vec<String>> {
    let mut earlier = BTreeSet::new();
    let mut current = BTreeSet::new();
    for directory in directories {
        let history = History { disk, directory };
        let Some(number) = history.numbers()?.pop() else { continue };
        let incomplete = partial::list(disk, &history.partial(number))?;
        for key in history.load(number)?.into_iter().flat_map(|run| run.logs.into_keys()) {
            let keys = if incomplete.contains_key(&key) { &mut earlier } else { &mut current };
            keys.insert(key);
        }
    }
    Ok(earlier.difference(&current).cloned().collect())
}

/// Returns the keys of the logs that the runs name.
fn verify_runs(history: &History<'_>, verified: &mut Verified) -> io::Result<BTreeSet<String>> {
    let mut numbers: Vec<Option<u64>> = history.numbers()?.into_iter().map(Some).collect();
    if numbers.is_empty() {
        // An older release has left only the top level.
        numbers.push(None);
    }
    verified.backups = numbers.len();
    let mut keys = BTreeSet::new();
    for number in numbers {
        let (name, loaded) = match number {
            Some(number) => (format!("backup {number}"), history.load(number)),
            None => ("the backup".to_string(), history.top_level()),
        };
        let run = match loaded {
            Ok(Some(run)) => run,
            Ok(None) => {
                let directory = history.directory.display();
                return Err(io::Error::other(format!("{directory} has no backup and no archive")));
            }
            Err(error) if is_damage(&error) => {
                verified.faults.push(format!("{name} cannot be restored: {error}"));
                continue;
            }
            Err(error) => return Err(error),
        };
        for (key, saved) in run.logs {
            if let Err(why) = check_states(history, &key, saved) {
                verified.faults.push(format!("{name}, log {key}: {why}"));
            }
            keys.insert(key);
        }
    }
    Ok(keys)
}

/// Checks that the entries of a log fit its saved states.
fn check_states(history: &History<'_>, key: &str, saved: Saved) -> io::Result<()> {
    let snapshot_end = end_of(saved.snapshot)?;
    let checkpoint_end = end_of(saved.checkpoint)?;
    let backups = history.of_log(key).list()?;
    let Some(backup) = backups.iter().find(|backup| backup.number == saved.number) else {
        return Err(damaged("its entries are missing"));
    };
    if snapshot_end < backup.offsets.start {
        return Err(damaged("its snapshot is missing"));
    }
    if checkpoint_end > backup.offsets.end.max(snapshot_end) {
        return Err(damaged("its last entries are missing"));
    }
    Ok(())
}

fn end_of(state: Option<Bytes>) -> io::Result<u64> {
    let Some(bytes) = state else { return Ok(0) };
    Ok(State::decode(bytes).map_err(damaged)?.end())
}
