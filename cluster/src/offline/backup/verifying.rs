//! Reads all that the backups of a node have.
//!
//! Invariant: nothing here changes the backups.

use std::collections::BTreeSet;
use std::io;
use std::path::Path;
use std::sync::Arc;

use stonelog::disk::Disk;

use super::runs::{History, Saved};
use super::top_level;
use crate::format::state::State;
use crate::offline::progress::Progress;
use crate::support::io::{damaged, is_damage};

/// Returns the number of backups, their bytes, and a sentence for each fault.
pub(crate) fn verify(
    disk: &Arc<dyn Disk>,
    directory: &Path,
    progress: &Progress,
) -> io::Result<(usize, u64, Vec<String>)> {
    let (history, mut faults, mut keys, mut bytes) =
        (History { disk, directory }, Vec::new(), BTreeSet::new(), 0);
    let mut numbers: Vec<_> = history.numbers()?.into_iter().map(Some).collect();
    numbers.extend(numbers.is_empty().then_some(None));
    for number in &numbers {
        let name = number.map_or("the backup".to_string(), |number| format!("backup {number}"));
        match number.map_or_else(|| top_level(&history), |number| history.load(number)) {
            Err(error) if is_damage(&error) => faults.push(format!("{name} cannot be restored: {error}")),
            run => {
                let none =
                    || io::Error::other(format!("{} has no backup and no archive", directory.display()));
                for (key, saved) in run?.ok_or_else(none)?.logs {
                    faults.extend(
                        check(&history, &key, saved).err().map(|why| format!("{name}, log {key}: {why}")),
                    );
                    keys.insert(key);
                }
            }
        }
    }
    for (done, key) in keys.iter().enumerate() {
        progress.begin("reading", key, done, keys.len());
        match history.of_log(key).verify(None) {
            Ok(verified) => {
                bytes += verified.bytes;
                faults.extend(verified.damage.iter().map(|damage| format!("log {key}: {damage}")));
            }
            Err(error) => faults.push(format!("log {key}: {error}")),
        }
    }
    Ok((numbers.len(), bytes, faults))
}

/// Checks that the entries of a log fit its saved states.
fn check(history: &History<'_>, key: &str, Saved { number, snapshot, checkpoint }: Saved) -> io::Result<()> {
    let [snapshot, checkpoint] =
        [snapshot, checkpoint].map(|it| it.map_or(Ok(0), |it| State::decode(it).map(|state| state.end())));
    let (snapshot, checkpoint) = (snapshot.map_err(damaged)?, checkpoint.map_err(damaged)?);
    match history.of_log(key).list()?.into_iter().find(|backup| backup.number == number) {
        None => Err(damaged("its entries are missing")),
        Some(backup) if snapshot < backup.offsets.start => Err(damaged("its snapshot is missing")),
        Some(backup) if checkpoint > backup.offsets.end.max(snapshot) => {
            Err(damaged("its last entries are missing"))
        }
        Some(_) => Ok(()),
    }
}
