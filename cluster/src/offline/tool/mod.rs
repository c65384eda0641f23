//! The commands that `stonelog-cluster` and `stonelogd` share. This module may change in any release.
//!
//! Invariant: scripts depend on the exit codes of `repair`, which are those of `log-repair`.

mod contents;
mod options;
mod repairing;
mod text;

use std::collections::BTreeMap;
use std::io::{self, Write};
use std::path::{Path, PathBuf};
use std::sync::Arc;

use stonelog::disk::Disk;

use crate::api::node::Node;
use crate::files::recovered::Recovered;
pub use crate::files::recovered::{BEHIND, EXACT, GAPS};
use crate::files::tree::remove_tree;
use crate::offline::alone::{self, Position};
pub use crate::offline::backup::{Mode, RestoreOptions};
use crate::offline::backup::{backups, copy_back, save};
use crate::offline::progress::Progress;
use crate::support::error::{Error, Result};
use crate::support::runtime::print;
pub use contents::Contents;
pub use options::{RepairOptions, RepairReport, check_local, next_offset, sources};
pub use repairing::{EXIT_CODES, USAGE, repair, repair_command};
pub use text::{Plain, Terms, wrap};

/// The result of a command that prints.
pub type Done = std::result::Result<(), Box<dyn std::error::Error>>;

/// Breaks a refusal into lines. The program prints its name before the first one.
fn readable(error: Error, terms: &dyn Terms) -> Error {
    let (Error::Refused(why), name) = (&error, format!("{}: ", terms.program())) else { return error };
    Error::Refused(text::wrap("", &format!("{name}{why}")).replacen(&name, "", 1).trim_end().to_string())
}

/// Like [`offline::backup`](crate::offline::backup()), with progress.
///
/// # Errors
/// See there.
pub fn backup(disk: &Arc<dyn Disk>, directory: &Path, to: &Path, mode: Mode, terms: &dyn Terms) -> Done {
    [directory, to].into_iter().try_for_each(check_local)?;
    let saved = Progress::show(|progress| save(disk, directory, to, mode, progress));
    Ok(saved.map_err(|error| readable(error, terms))?)
}

/// Like [`offline::restore_shares`](crate::offline::restore_shares), with progress. Prints what it has
/// chosen, if there was a choice.
///
/// # Errors
/// See there.
pub fn restore(disk: &Arc<dyn Disk>, options: &RestoreOptions, terms: &dyn Terms) -> Done {
    options.from.iter().try_for_each(|(backups, _)| check_local(backups))?;
    check_local(&options.to)?;
    let rewind = |name: &str, value: &[u8], is_new: &dyn Fn(&str) -> bool| terms.rewind(name, value, is_new);
    let restored =
        Progress::show(|progress| copy_back(disk, options, &rewind, terms.restores_alone(), progress));
    let restored = restored.map_err(|error| readable(error, terms))?;
    if options.from.len() > 1 || options.is_dry_run || !restored.lost.is_empty() {
        // A closed pipe must not hide that the directory is restored.
        let _ = print(&text::restored(options, &restored, disk.now_millis(), terms));
    }
    Ok(())
}

/// Reads every backup in these directories. Then checks that their newest ones have all logs together.
///
/// # Errors
/// Fails at any damage, and as [`restore`] does.
pub fn verify(disk: &Arc<dyn Disk>, directories: &[PathBuf], terms: &dyn Terms) -> Done {
    let mut is_damaged = false;
    for directory in directories {
        check_local(directory)?;
        if disk.exists(&directory.join("LOCK"))? {
            return Err(format!(
                "{} is the data directory of a node. `repair` checks it",
                directory.display()
            )
            .into());
        }
        let (count, bytes, faults) =
            Progress::show(|progress| super::backup::verify(disk, directory, progress))?;
        print(&wrap("", &format!("{}: read {bytes} bytes. Backups: {count}.", directory.display())))?;
        print(&faults.iter().map(|fault| wrap("  ", fault)).collect::<String>())?;
        is_damaged |= !faults.is_empty();
    }
    if is_damaged {
        return Err("the backups are damaged. Back up again, to a new directory".into());
    }
    // A merge may need a scratch file.
    let to = std::env::temp_dir().join(format!("stonelog-verify-{:016x}", disk.random()));
    let from = directories.iter().map(|directory| (directory.clone(), None)).collect();
    let options = RestoreOptions { from, to, lost: Vec::new(), is_dry_run: true };
    let merged = Progress::show(|progress| copy_back(disk, &options, &|_, _, _| None, true, progress));
    let _ = remove_tree(&**disk, &options.to);
    merged.map_err(|error| readable(error, terms))?;
    Ok(print("Nothing is damaged, and the newest backups have every log.\n")?)
}

/// Prints where each log of a stopped node ends, and which logs it lacks.
///
/// # Errors
/// See [`alone::positions`].
pub fn positions(disk: &Arc<dyn Disk>, directory: &Path) -> Done {
    check_local(directory)?;
    let mut output = io::stdout().lock();
    for Position { log, term, entry, next_offset, .. } in alone::positions(disk, directory)? {
        writeln!(output, "{log}: term {term}, entry {entry}, next offset {next_offset}")?;
    }
    for log in alone::absent(disk, directory)? {
        writeln!(output, "{}: no whole copy on this node", log.escape_debug())?;
    }
    Ok(())
}

/// Prints the backups in `directory`.
///
/// # Errors
/// See [`offline::backups`](crate::offline::backups()).
pub fn history(disk: &Arc<dyn Disk>, directory: &Path) -> Done {
    check_local(directory)?;
    let mut output = io::stdout().lock();
    for (number, millis) in backups(disk, directory)? {
        writeln!(output, "{number}: {}", text::age(millis, disk.now_millis()))?;
    }
    Ok(())
}

/// Like [`alone::start_alone`], with progress. Prints what may be missing. `lost` names the logs
/// that the operator gives up.
///
/// # Errors
/// See there.
pub fn start_alone(disk: &Arc<dyn Disk>, directory: &Path, lost: &[String], terms: &dyn Terms) -> Done {
    check_local(directory)?;
    let positions = Progress::show(|progress| alone::run(disk, directory, lost, progress));
    let positions = positions.map_err(|error| readable(error, terms))?;
    Ok(print(&text::alone(&positions, terms))?)
}

/// Returns `Some` if the node's directory was restored, repaired with a loss, or made a new cluster.
/// The map has the logs whose limits and values may be outdated, each with the names of those values.
/// After a restore or `start_alone`, it also has [`BEHIND`]. After a repair, it may have [`GAPS`].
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
