//! Lets an operator say that the copy of a data directory is the newest state of its node.
//!
//! Invariant: this lifts no fence for which the node has evidence of a loss.

use std::path::Path;
use std::sync::Arc;

use stonelog::disk::Disk;

use crate::files::ledger::Ledger;
use crate::files::unfinished;
use crate::offline::lock::Stopped;
use crate::offline::owner::Owner;
use crate::support::error::{Error, Result};

/// Lets a stopped node trust a data directory that was copied, for example to a larger disk. Without this
/// call, the node takes part in a log only after all other voters have answered it.
///
/// Call this only if the node has not run anywhere since the copy was made. An older copy can make the
/// cluster lose acknowledged records.
///
/// # Errors
/// Returns [`Error::Io`] if the node is running, if `directory` is not a data directory, or if its file
/// `ledger` cannot be read or written.
pub fn accept_move(disk: &Arc<dyn Disk>, directory: impl AsRef<Path>) -> Result<()> {
    let directory = directory.as_ref();
    let accept = || {
        let _stopped = Stopped::for_repair(disk, directory, true)?;
        unfinished::refuse_start(disk, directory)?;
        Ledger::accept_move(disk, directory)
    };
    Owner::of(directory).keep(|| accept().map_err(Error::io("accepting a moved directory")))
}
