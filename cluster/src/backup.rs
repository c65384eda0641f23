//! Backs up the data directory of a node. The node may be running.
//!
//! Invariants: In the backup, the log contains every entry that the checkpoint covers. The snapshot
//! covers everything before the log's first entry. The node's identity is copied last. So if the
//! first backup is interrupted, the missing identity file shows that it is incomplete.

use std::io;
use std::path::Path;
use std::sync::Arc;

use stonelog::Options;
use stonelog::disk::{Disk, retry_interrupted};

use crate::error::{Error, Result};
use crate::files::identity::Identity;
use crate::files::logs::logs;
use crate::files::sidecar::Sidecar;

/// The maximum number of attempts to copy a log. If the node removes entries during the copy, a new
/// attempt starts.
const MOST_ATTEMPTS: u32 = 16;

/// Copies the data directory of a node to another directory. The node may be running. A later
/// backup to the same directory copies only the new data.
///
/// To restore a backup, use this same function to copy the backup to a new directory. Then call
/// [`start_alone`](crate::offline::start_alone) on the new directory. The restored node becomes the
/// only member of a new cluster.
///
/// # Errors
/// Returns [`Error::Config`] if `directory` is not the data directory of a node. Returns
/// [`Error::Io`] if a file cannot be read or written.
pub fn backup(disk: &Arc<dyn Disk>, directory: impl AsRef<Path>, to: impl AsRef<Path>) -> Result<()> {
    let (directory, to) = (directory.as_ref(), to.as_ref());
    let failed = Error::io("backing up a node");
    let identity = Identity::file(disk.clone(), directory).load().map_err(&failed)?;
    let identity = identity.ok_or_else(|| {
        Error::Config(format!("{} does not contain the data of a node", directory.display()))
    })?;
    create(disk, &to.join("state")).map_err(&failed)?;
    for log in logs(disk, directory)? {
        copy(disk, directory, to, &log).map_err(&failed)?;
    }
    Identity::file(disk.clone(), to).save(&identity).map_err(&failed)
}

fn copy(disk: &Arc<dyn Disk>, directory: &Path, to: &Path, log: &str) -> io::Result<()> {
    let file = |directory: &Path, kind: &str| {
        Sidecar::new(disk.clone(), &directory.join("state"), format!("{log}.{kind}"))
    };
    let path = Path::new("logs").join(log);
    for _ in 0..MOST_ATTEMPTS {
        // Do not reorder the steps below. An interrupted backup must look like the data directory
        // of a crashed node.
        let checkpoint = file(directory, "checkpoint").load()?;
        let snapshot = file(directory, "snapshot").load()?;
        if let Some(bytes) = &snapshot {
            file(to, "snapshot").save(bytes)?;
        }
        let entries = Options::new().disk(disk.clone()).open_read_only(directory.join(&path))?;
        entries.backup_to(to.join(&path))?;
        // A node always saves a new snapshot before it removes entries. So a changed snapshot means
        // that the backup may lack entries. In that case, try again.
        if file(directory, "snapshot").load()? != snapshot {
            continue;
        }
        return checkpoint.map_or(Ok(()), |bytes| file(to, "checkpoint").save(&bytes));
    }
    Err(io::Error::other(format!(
        "the node repeatedly removed entries from log {log} during the backup. Try again"
    )))
}

/// Creates a directory and its missing parents, but does not sync them. They are synced later, when
/// `backup` copies the first log.
fn create(disk: &Arc<dyn Disk>, directory: &Path) -> io::Result<()> {
    let mut above: Vec<&Path> = directory.ancestors().filter(|path| !path.as_os_str().is_empty()).collect();
    above.reverse();
    for path in above {
        match retry_interrupted(|| disk.create_dir(path)) {
            Err(error) if !retry_interrupted(|| disk.exists(path))? => return Err(error),
            _ => {}
        }
    }
    Ok(())
}
