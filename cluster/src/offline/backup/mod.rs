//! Backs up the data directory of a node, and restores it. The node may be running.
//!
//! The top level of a backup looks like the data directory of a crashed node. [`runs`] keeps the
//! earlier states. Invariants: every check comes before the first write. In the backup, the log
//! contains every entry that the checkpoint covers. The snapshot covers everything before the log's
//! first entry. The file `node` exists only while these rules hold.

mod ends;
mod merge;
mod moves;
mod partial;
mod plan;
mod restoring;
mod runs;
mod saving;
mod source;
mod target;
mod verifying;

use std::collections::BTreeMap;
use std::path::Path;
use std::sync::Arc;

use stonelog::disk::Disk;

use crate::offline::progress::Progress;
use crate::support::error::{Error, Result};
pub use restoring::{RestoreOptions, restore, restore_shares};
pub(super) use restoring::{Restored, copy_back};
use runs::History;
pub use saving::Mode;
pub(super) use saving::save;
pub(crate) use target::{create, foreign_name};
pub(super) use verifying::{outdated, verify};

/// Copies the data directory of a node to another directory. The node may be running. A later
/// backup to the same directory copies only the new data. The earlier backups stay for 7 days.
///
/// To restore a backup, call [`restore`], and then [`start_alone`](crate::offline::start_alone) on
/// the new directory. The restored node becomes the only member of a new cluster.
///
/// # Errors
/// Returns [`Error::Config`] if `directory` is not the data directory of a node, or if `to`
/// contains anything but backups of this node. Returns [`Error::Io`] if a file cannot be read or
/// written, or if a log is behind its backup. If a log is damaged or still heals, the call saves
/// the other logs first, and then returns [`Error::Io`]. If the node is stopped, the backup also keeps
/// the files of that log. Returns [`Error::Refused`] if some logs are only on other nodes: then call
/// [`backup_share`].
pub fn backup(disk: &Arc<dyn Disk>, directory: impl AsRef<Path>, to: impl AsRef<Path>) -> Result<()> {
    save_quietly(disk, directory.as_ref(), to.as_ref(), Mode::default())
}

/// Like [`backup`], but goes on if a log is behind its backup or differs from it. The earlier
/// backup then never expires.
///
/// # Errors
/// See [`backup`].
pub fn force_backup(disk: &Arc<dyn Disk>, directory: impl AsRef<Path>, to: impl AsRef<Path>) -> Result<()> {
    let mode = Mode { is_forced: true, is_share: false };
    save_quietly(disk, directory.as_ref(), to.as_ref(), mode)
}

/// Like [`backup`], for a cluster with placed logs. Saves the logs of which this node has a whole
/// copy. Back up every node to its own directory, and merge them with [`restore_shares`].
///
/// If a log moves between the backups of two nodes, both can miss it. The call then logs a warning.
///
/// # Errors
/// See [`backup`].
pub fn backup_share(disk: &Arc<dyn Disk>, directory: impl AsRef<Path>, to: impl AsRef<Path>) -> Result<()> {
    let mode = Mode { is_forced: false, is_share: true };
    save_quietly(disk, directory.as_ref(), to.as_ref(), mode)
}

fn save_quietly(disk: &Arc<dyn Disk>, from: &Path, to: &Path, mode: Mode) -> Result<()> {
    let moved = save(disk, from, to, mode, &Progress::default())?;
    if !moved.is_empty() {
        tracing::warn!(logs = ?moved, "these logs have just moved, so check that the backups have them");
    }
    Ok(())
}

/// Returns the numbers of the backups in `directory`, each with its time in milliseconds since the
/// Unix epoch. The time is `None` if the backup's file is damaged, or if the time is unknown.
///
/// # Errors
/// Returns [`Error::Config`] if the directory has no history of backups, and [`Error::Io`].
pub fn backups(disk: &Arc<dyn Disk>, directory: impl AsRef<Path>) -> Result<BTreeMap<u64, Option<u64>>> {
    let directory = directory.as_ref();
    let history = History { disk, directory };
    let numbers = history.numbers().map_err(Error::io("listing the backups of a node"))?;
    if numbers.is_empty() {
        // This only chooses the advice, so an error may count as a missing file.
        let has = |name| disk.exists(&directory.join(name)).unwrap_or(false);
        let advice = match has("node") && !has("LOCK") {
            true => "An older release made this backup. To restore it, give no number",
            false => "Check the path",
        };
        return Err(Error::Config(format!("{} has no history of backups. {advice}", directory.display())));
    }
    let time = |number| history.load(number).ok()??.time();
    Ok(numbers.into_iter().map(|number| (number, time(number))).collect())
}
