//! The journal in which the logs of a node share their syncs.
//!
//! Invariant: no log is linked to it before all members can read such a log. Until then, a node can go
//! back to its last release, even after a crash.

use std::io;
use std::path::{Path, PathBuf};
use std::sync::Arc;
use std::time::Duration;

use stonelog::disk::{Background, Disk, retry_interrupted};
use stonelog::internals::JournalInternals;
use stonelog::internals::names::JOURNAL;
use stonelog::internals::recovery::uncopied_journal_file;
use stonelog::{Journal, Options};

use crate::files::ledger::Ledger;
use crate::files::logs::{log_directory, logs};
use crate::files::tree::files_in;

pub(crate) const FOLDER: &str = "journal";

/// The format level from which logs may use the journal.
pub(crate) const JOURNAL_LEVEL: u32 = 10;

/// Why a node must not open its journal. A new or a recovered one would be in the way of the whole one.
#[derive(Debug, Clone, PartialEq, Eq)]
pub(crate) enum Absence {
    Missing,
    /// It was missing at an earlier start. Now this file of it is missing or short.
    HalfCopied(PathBuf),
}

/// `None` if the journal is in its place, or if no log needs it. Blocks.
pub(crate) fn absence(
    disk: &Arc<dyn Disk>,
    directory: &Path,
    ledger: &Ledger,
) -> io::Result<Option<Absence>> {
    let absence = if is_missing(&**disk, directory)? {
        Absence::Missing
    } else if ledger.has_missed_journal()
        && let Some(file) = uncopied_journal_file(&**disk, &directory.join(FOLDER))?
    {
        Absence::HalfCopied(file)
    } else {
        return Ok(None);
    };
    for name in logs(disk, directory).map_err(io::Error::other)? {
        if retry_interrupted(|| disk.exists(&log_directory(directory, &name).join(JOURNAL)))? {
            return Ok(Some(absence));
        }
    }
    Ok(None)
}

/// Blocks.
pub(crate) fn is_missing(disk: &dyn Disk, directory: &Path) -> io::Result<bool> {
    Ok(files_in(disk, &directory.join(FOLDER))?.is_empty())
}

/// Returns `None` if the journal does not open. The node then works without it, and each log still finds
/// what it has there. Blocks.
pub(crate) fn open(disk: &Arc<dyn Disk>, directory: &Path, segment_bytes: u64) -> Option<Journal> {
    // A node that was dropped in this process closes its journal in the background.
    let patience =
        if disk.background() == Background::Threads { Duration::from_secs(2) } else { Duration::ZERO };
    let options = Options::new().disk(disk.clone()).segment_bytes(segment_bytes).lock_timeout(patience);
    match options.open_journal(directory.join(FOLDER)) {
        Ok(journal) => {
            journal.allow(false);
            Some(journal)
        }
        Err(error) => {
            tracing::warn!(%error,
                "the journal does not open. Until the next start, each log syncs by itself, which is slower");
            None
        }
    }
}

/// Lets the logs use `journal` as soon as `level` allows it.
pub(crate) async fn allow_at_level(journal: Journal, level: impl Fn() -> u32) {
    // A node that starts learns its level soon, and its logs should join before their clients come. In an
    // upgrade, it can take days.
    let mut pause = Duration::from_millis(5);
    while level() < JOURNAL_LEVEL {
        tokio::time::sleep(pause).await;
        pause = Duration::from_secs(1).min(pause + Duration::from_millis(1));
    }
    journal.allow(true);
}

/// Lets an idle journal notice within a second that its files are gone. Its logs depend on it until then.
pub(crate) async fn watch(journal: Journal) {
    loop {
        tokio::time::sleep(Duration::from_secs(1)).await;
        let journal = journal.clone();
        if let Err(error) = tokio::task::spawn_blocking(move || journal.watch()).await {
            tracing::debug!(%error, "the journal's files were not checked");
        }
    }
}

/// Blocks.
pub(crate) fn close(journal: &Journal) {
    if let Err(error) = journal.close() {
        tracing::debug!(%error, "the journal was not closed cleanly, so the next start recovers it");
    }
}
