//! The commands for backups: `backup`, `restore`, `history`, `verify` and `prune`. A backup can be
//! in a directory or in object storage. The Stonelog library does the actual work.
//!
//! None of these commands changes a log, so they work even while a program uses it. Only `prune
//! --apply` and the expiry in `backup` delete backups.

mod history;
mod report;
mod restore;
mod save;
mod verify;

use std::path::{Path, PathBuf};
use std::sync::Arc;

use stonelog::{Backups, DamagePolicy, Log, Options};

use crate::address;
use crate::exit::Failure;
use crate::output::Output;
use crate::progress::Progress;
use crate::system;

pub(crate) use history::{HistoryArguments, PruneArguments, history, prune};
pub(crate) use restore::{Arguments as RestoreArguments, run as restore};
pub(crate) use save::{Arguments as BackupArguments, run as backup};
pub(crate) use verify::{Arguments as VerifyArguments, run as verify};

/// The argument that names existing backups.
#[derive(Debug, clap::Args)]
struct Place {
    /// The backups: a directory, or an object storage URL such as s3://bucket/orders.
    #[arg(value_name = "BACKUPS")]
    path: PathBuf,
}

/// Opens a log whose intact records are to be copied, even if it has damage.
fn open_source(directory: &Path) -> Result<Log, Failure> {
    let options = Options::new().on_damage(DamagePolicy::Serve);
    Ok(options.disk(system::disk()).open_read_only(directory)?)
}

/// Returns the backups at `place`, with a progress bar for their long calls.
fn with_bar(place: &Path, output: &Output) -> Result<(Backups, Arc<Progress>), Failure> {
    let progress = Arc::new(Progress::of_bytes(!output.is_quiet()));
    let bar = progress.clone();
    Ok((address::backups(place)?.on_progress(move |done, total| bar.reached(done, total)), progress))
}

/// Converts an error of a command that reads the backups at `place`.
fn failed(verb: &str, place: &Path, error: stonelog::Error) -> Failure {
    match error {
        stonelog::Error::NoLog { .. } => Failure::Said(format!(
            "cannot {verb}: there is no log and no backup in {}. Check the path, and the order of the arguments",
            stonelog::internals::names::shell(place)
        )),
        stonelog::Error::OutOfRange { offset, offsets, .. } => Failure::Said(format!(
            "cannot {verb} to offset {offset}: the backup has offsets {}..{}. To see all offsets that work, run: \
             log-repair history {}",
            offsets.start,
            offsets.end,
            stonelog::internals::names::shell(place)
        )),
        // This message already names the command.
        error @ stonelog::Error::BackupRefused { .. } => error.into(),
        error => match error.into() {
            Failure::Said(why) => Failure::Said(format!("cannot {verb}: {why}")),
            Failure::Damaged(why) => Failure::Damaged(format!("{verb}: {why}")),
            Failure::Left(why) => Failure::Left(format!("cannot {verb}: {why}")),
            failure => failure,
        },
    }
}
