//! The commands that `stonelog-cluster` and `stonelogd` share. This module may change in any release.
//!
//! Invariant: scripts depend on the exit codes of `repair`, which are those of `log-repair`.

mod options;
mod repairing;
mod text;

use std::collections::BTreeMap;
use std::io::{self, Write};
use std::path::Path;
use std::sync::Arc;

use stonelog::disk::Disk;

use crate::api::node::Node;
use crate::files::recovered::Recovered;
use crate::offline::alone;
use crate::offline::backup::{backups, copy_back, save};
use crate::offline::progress::Progress;
use crate::support::error::{Error, Result};
pub use options::{RepairOptions, RepairReport, next_offset};
pub use repairing::{EXIT_CODES, USAGE, repair, repair_command};
pub use text::{Plain, Terms};

/// The result of a command that prints.
pub type Done = std::result::Result<(), Box<dyn std::error::Error>>;

/// Like [`offline::backup`](crate::offline::backup()), with progress.
///
/// # Errors
/// See there.
pub fn backup(disk: &Arc<dyn Disk>, directory: &Path, to: &Path, is_forced: bool) -> Done {
    Ok(Progress::show(|progress| save(disk, directory, to, is_forced, progress))?)
}

/// Like [`offline::restore`](crate::offline::restore()), with progress.
///
/// # Errors
/// See there.
pub fn restore(disk: &Arc<dyn Disk>, from: &Path, to: &Path, number: Option<u64>) -> Done {
    Ok(Progress::show(|progress| copy_back(disk, from, to, number, progress))?)
}

/// Prints the backups in `directory`.
///
/// # Errors
/// See [`offline::backups`](crate::offline::backups()).
pub fn history(disk: &Arc<dyn Disk>, directory: &Path) -> Done {
    let mut output = io::stdout().lock();
    for (number, millis) in backups(disk, directory)? {
        let minutes = millis.map(|millis| disk.now_millis().saturating_sub(millis) / 60_000);
        let age = minutes.map(|minutes| format!("made {} h {} min ago", minutes / 60, minutes % 60));
        writeln!(output, "{number}: {}", age.as_deref().unwrap_or("unknown time"))?;
    }
    Ok(())
}

/// Like [`alone::start_alone`], with progress. Prints what may be missing.
///
/// # Errors
/// See there.
pub fn start_alone(disk: &Arc<dyn Disk>, directory: &Path, terms: &dyn Terms) -> Done {
    let positions = Progress::show(|progress| alone::run(disk, directory, progress))?;
    Ok(io::stdout().write_all(text::alone(&positions, terms).as_bytes())?)
}

/// Returns `Some` if the node's directory was restored, repaired with a loss, or made a new cluster.
/// The map has the logs whose limits and values may be outdated, each with the names of those values.
///
/// # Errors
/// Returns [`Error::Io`] if the note cannot be read.
pub fn recovered(node: &Node) -> Result<Option<BTreeMap<String, Vec<String>>>> {
    let config = &node.host.shared.config;
    let note = Recovered::load(&config.disk, &config.directory).map_err(Error::io("reading a note"))?;
    Ok(note.map(|note| note.0))
}

/// Makes [`recovered`] return `None`, after the program has dealt with it.
///
/// # Errors
/// Returns [`Error::Io`] if the note cannot be removed.
pub fn forget_recovered(node: &Node) -> Result<()> {
    let config = &node.host.shared.config;
    Recovered::remove(&config.disk, &config.directory).map_err(Error::io("removing a note"))
}
