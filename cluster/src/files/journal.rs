//! The journal in which the logs of a node share their syncs.
//!
//! Invariant: no log is linked to it before all members can read such a log. Until then, a node can go
//! back to its last release, even after a crash.

use std::path::Path;
use std::sync::Arc;
use std::time::Duration;

use stonelog::disk::{Background, Disk};
use stonelog::{Journal, Options};

/// The format level from which logs may use the journal.
pub(crate) const JOURNAL_LEVEL: u32 = 10;

/// Returns `None` if the journal does not open. The node then works without it, and each log still finds
/// what it has there. Blocks.
pub(crate) fn open(disk: &Arc<dyn Disk>, directory: &Path, segment_bytes: u64) -> Option<Journal> {
    // A node that was dropped in this process closes its journal in the background.
    let patience =
        if disk.background() == Background::Threads { Duration::from_secs(2) } else { Duration::ZERO };
    let options = Options::new().disk(disk.clone()).segment_bytes(segment_bytes).lock_timeout(patience);
    match options.open_journal(directory.join("journal")) {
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
