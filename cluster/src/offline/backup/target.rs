//! Checks and creates the directory that a backup or a restore writes to.
//!
//! Invariant: a command never writes into a directory with other data, so swapped arguments do no harm.

use std::io;
use std::path::Path;
use std::sync::Arc;

use stonelog::disk::{Disk, retry_interrupted};

use super::runs::{HISTORY, History};
use crate::files::identity::Identity;
use crate::support::error::{Error, Result};
use crate::support::io::damaged;

/// Returns a name in `directory` that is not `expected`.
pub(crate) fn foreign_name(
    disk: &Arc<dyn Disk>,
    directory: &Path,
    expected: &[&str],
) -> io::Result<Option<String>> {
    let entries = match retry_interrupted(|| disk.list(directory)) {
        Err(error) if error.kind() == io::ErrorKind::NotFound => Vec::new(),
        entries => entries?,
    };
    let mut names = entries.into_iter().map(|entry| entry.name);
    Ok(names.find(|name| name != "lost+found" && !expected.contains(&name.as_str())))
}

/// Returns whether `history` has backups of the node `ours`, and an error if it has anything else.
pub(super) fn has_backups_of(history: &History<'_>, ours: &Identity) -> Result<bool> {
    let History { disk, directory } = *history;
    let failed = Error::io("checking the backup directory");
    let refused = |why: &str| {
        let to = directory.display();
        Error::Config(format!("cannot back up to {to}: {why}. Nothing was changed. Choose a new directory"))
    };
    let theirs = match history.newest().map_err(&failed)? {
        Some(run) => Some(run.identity),
        None => Identity::file(disk.clone(), directory).load().map_err(&failed)?,
    };
    // Only a node that has run writes a file `LOCK`.
    if retry_interrupted(|| disk.exists(&directory.join("LOCK"))).map_err(&failed)? {
        return Err(refused("it is the data directory of a node, not a backup"));
    }
    let Some(theirs) = theirs else {
        let of_interrupted_backup = ["state", "logs", HISTORY, "node.new"];
        return match foreign_name(disk, directory, &of_interrupted_backup).map_err(&failed)? {
            Some(name) => Err(refused(&format!("it is not empty: it contains {name}"))),
            None => Ok(false),
        };
    };
    let theirs = Identity::decode(theirs).map_err(damaged).map_err(&failed)?;
    if theirs.cluster.is_some() && theirs.cluster != ours.cluster {
        return Err(refused("it contains a backup of another cluster"));
    }
    if theirs.member != ours.member {
        let why = format!("it contains a backup of node {}, not of node {}", theirs.member, ours.member);
        return Err(refused(&why));
    }
    Ok(true)
}

/// Creates a directory and its missing parents, but does not sync them. They are synced later, when
/// the first log is copied.
pub(crate) fn create(disk: &Arc<dyn Disk>, directory: &Path) -> io::Result<()> {
    let mut above: Vec<&Path> = directory.ancestors().filter(|path| !path.as_os_str().is_empty()).collect();
    above.reverse();
    for path in above {
        let created = retry_interrupted(|| disk.create_dir(path));
        // A directory that exists can fail with any error, for example on a read-only filesystem.
        if created.is_err() && !retry_interrupted(|| disk.exists(path))? {
            return created;
        }
    }
    Ok(())
}
