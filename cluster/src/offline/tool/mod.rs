//! The commands that `stonelog-cluster` and `stonelogd` share. This module may change in any release.
//!
//! Invariant: scripts depend on the exit codes of `repair`, which are those of `log-repair`.

mod contents;
mod options;
mod output;
mod repairing;
mod terms;
mod text;

use std::io::{self, Write};
use std::path::{Path, PathBuf};
use std::sync::Arc;

use stonelog::disk::Disk;

use crate::api::node::Node;
use crate::files::recovered;
use crate::files::tree::remove_tree;
pub use crate::format::recovery::{LogReport, LostEnd, RecoveryReport, StateInDoubt, TransactionReport};
use crate::offline::alone::StartAlone;
pub use crate::offline::backup::{Mode, RestoreOptions};
use crate::offline::backup::{backups, copy_back, outdated, save};
pub use crate::offline::dump::dump_with_fates;
use crate::offline::moved;
use crate::offline::positions::{self, Position};
use crate::offline::progress::Progress;
use crate::offline::share::unnamed;
use crate::support::error::{Error, Result};
use crate::support::runtime::{print, print_error};
pub use contents::Contents;
pub use options::{RepairOptions, RepairReport, check_local, next_offset, sources};
pub use output::Output;
pub use repairing::{EXIT_CODES, USAGE, repair, repair_command};
pub use terms::{Plain, Terms};
pub use text::wrap;

/// The result of a command that prints.
pub type Done = std::result::Result<(), Box<dyn std::error::Error>>;

/// Breaks a refusal into lines. The program prints its name before the first one.
fn readable(error: Error, terms: &dyn Terms) -> Error {
    let Error::Refused(why) = &error else { return error };
    let name = format!("{}: ", terms.program());
    let lines = wrap("", &format!("{name}{why}"));
    Error::Refused(lines.replacen(&name, "", 1).trim_end().to_string())
}

/// Like [`offline::backup`](crate::offline::backup()), with progress.
///
/// # Errors
/// See there.
pub fn backup(disk: &Arc<dyn Disk>, directory: &Path, to: &Path, mode: Mode, terms: &dyn Terms) -> Done {
    check_local(directory)?;
    check_local(to)?;
    let saved = Progress::show(|progress| save(disk, directory, to, mode, progress));
    let moved = saved.map_err(|error| readable(error, terms))?;
    if !moved.is_empty() {
        print_error(&text::moved(&moved, terms));
    }
    Ok(())
}

/// Like [`offline::restore_shares`](crate::offline::restore_shares), with progress. Says what it has
/// chosen, if there was a choice.
///
/// # Errors
/// See there.
pub fn restore(
    disk: &Arc<dyn Disk>,
    options: &RestoreOptions,
    terms: &dyn Terms,
    output: &mut Output,
) -> Done {
    for (backups, _) in &options.from {
        check_local(backups)?;
    }
    check_local(&options.to)?;
    let rewind = |name: &str, value: &[u8], is_new: &dyn Fn(&str) -> bool| terms.rewind(name, value, is_new);
    let restored =
        Progress::show(|progress| copy_back(disk, options, &rewind, terms.restores_alone(), progress));
    let restored = restored.map_err(|error| readable(error, terms))?;

    let is_news = |log: &LogReport| log.is_given_up || log.is_from_older_backup || log.may_have_been_deleted;
    if options.from.len() > 1 || options.is_dry_run || restored.report.logs.values().any(is_news) {
        output.say(&text::restored(options, &restored, disk.now_millis(), terms));
    }
    output.add(restored.report, !options.is_dry_run);
    Ok(())
}

/// Reads every backup in these directories. Then checks that their newest ones have all logs together.
///
/// # Errors
/// Fails at any damage, and as [`restore`] does.
pub fn verify(disk: &Arc<dyn Disk>, directories: &[PathBuf], terms: &dyn Terms) -> Done {
    // The exit code must tell of the backups, even if nobody reads the rest.
    verify_with(disk, directories, terms, &|text| match print(text) {
        Err(error) if error.kind() == io::ErrorKind::BrokenPipe => Ok(()),
        printed => printed,
    })
}

pub(crate) fn verify_with(
    disk: &Arc<dyn Disk>,
    directories: &[PathBuf],
    terms: &dyn Terms,
    print: &dyn Fn(&str) -> io::Result<()>,
) -> Done {
    let mut is_damaged = false;
    for directory in directories {
        check_local(directory)?;
        let shown = directory.display();
        if disk.exists(&directory.join("LOCK"))? {
            return Err(format!("{shown} is the data directory of a node. `repair` checks it").into());
        }
        let verified = Progress::show(|progress| super::backup::verify(disk, directory, progress))?;
        print(&wrap("", &format!("{shown}: read {} bytes. Backups: {}.", verified.bytes, verified.backups)))?;
        for fault in &verified.faults {
            print(&wrap("  ", fault))?;
        }
        is_damaged |= !verified.faults.is_empty();
    }
    if is_damaged {
        return Err("the backups are damaged. Back up again, to a new directory".into());
    }
    check_merge(disk, directories).map_err(|error| readable(error, terms))?;
    if let Some(names) = unnamed(&outdated(disk, directories)?, &[]) {
        let why = format!(
            "these logs are incomplete in the newest backups, and whole only in an earlier one: {names}. Let \
             the node heal, or repair it. Then back up again"
        );
        return Err(readable(Error::Refused(why), terms).into());
    }
    Ok(print("Nothing is damaged, and the newest backups have every log.\n")?)
}

fn check_merge(disk: &Arc<dyn Disk>, directories: &[PathBuf]) -> Result<()> {
    // A merge may need a scratch file.
    let to = std::env::temp_dir().join(format!("stonelog-verify-{:016x}", disk.random()));
    let from = directories.iter().map(|directory| (directory.clone(), None)).collect();
    let options = RestoreOptions { from, to, lost: Vec::new(), is_dry_run: true };
    let merged = Progress::show(|progress| copy_back(disk, &options, &|_, _, _| None, true, progress));
    // An empty folder among the temporary files does no harm.
    let _ = remove_tree(&**disk, &options.to);
    merged.map(drop)
}

/// Prints where each log of a stopped node ends, and which logs it lacks.
///
/// # Errors
/// See [`offline::positions`](crate::offline::positions()).
pub fn positions(disk: &Arc<dyn Disk>, directory: &Path) -> Done {
    check_local(directory)?;
    let mut output = io::stdout().lock();
    for Position { log, term, entry, next_offset, .. } in positions::positions(disk, directory)? {
        writeln!(output, "{log}: term {term}, entry {entry}, next offset {next_offset}")?;
    }
    for log in positions::absent(disk, directory)? {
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

/// Like [`offline::start_alone`](crate::offline::start_alone), with progress. Says what may be missing.
/// `lost` names the logs that the operator gives up.
///
/// # Errors
/// See there.
pub fn start_alone(
    disk: &Arc<dyn Disk>,
    directory: &Path,
    lost: &[String],
    terms: &dyn Terms,
    output: &mut Output,
) -> Done {
    check_local(directory)?;
    let started = Progress::show(|progress| StartAlone { disk, directory, lost, progress }.run());
    let mut report = started.map_err(|error| readable(error, terms))?.report;
    terms.assess(directory, &mut report);
    output.say(&text::new_cluster(&report, terms));
    output.say(&text::conclusion(&report, terms));
    output.add(report, true);
    Ok(())
}

/// Like [`offline::accept_move`](crate::offline::accept_move), and says so.
///
/// # Errors
/// See there.
pub fn accept_move(disk: &Arc<dyn Disk>, directory: &Path) -> Done {
    check_local(directory)?;
    moved::accept_move(disk, directory)?;
    Ok(print("The node now trusts this directory. Delete the original, so that nobody starts it again.\n")?)
}

/// The report of all recoveries since the program has last [dealt with one](forget_recovered).
///
/// # Errors
/// Returns [`Error::Io`] if the file cannot be read.
pub fn recovered(node: &Node) -> Result<Option<RecoveryReport>> {
    let config = &node.host.shared.config;
    recovered::load(&config.disk, &config.directory).map_err(Error::io("reading a note"))
}

/// Makes [`recovered()`] return `None`, after the program has dealt with it.
///
/// # Errors
/// Returns [`Error::Io`] if the file cannot be removed.
pub fn forget_recovered(node: &Node) -> Result<()> {
    let config = &node.host.shared.config;
    recovered::remove(&config.disk, &config.directory).map_err(Error::io("removing a note"))
}
