//! What the tools say about the journal that the logs of a node share.
//!
//! Invariant: no tool creates or changes that journal. So one that was moved away can be moved back.

use std::io;
use std::path::Path;
use std::sync::Arc;

use stonelog::disk::{Disk, retry_interrupted};
use stonelog::internals::names::JOURNAL;
use stonelog::internals::recovery::JournalCache;
use stonelog::internals::recovery::verdict::COPY_THEN_RENAME;

use crate::files::journal::{FOLDER, absence};
use crate::files::ledger::Ledger;
use crate::support::io::shell;

/// Whether a start has missed the journal, and the next one would not take it either.
pub(super) fn is_awaited(disk: &Arc<dyn Disk>, directory: &Path) -> io::Result<bool> {
    let ledger = Ledger::load(disk, directory, 0, false)?;
    Ok(ledger.has_missed_journal() && absence(disk, directory, &ledger)?.is_some())
}

/// Half a copy of the journal proves the end of no log.
pub(super) fn cache(disk: &Arc<dyn Disk>, directory: &Path) -> io::Result<JournalCache> {
    Ok(if is_awaited(disk, directory)? { JournalCache::doubted() } else { JournalCache::default() })
}

/// Whether the log `key` names a journal, and the node has none.
pub(super) fn is_missed_by(disk: &Arc<dyn Disk>, directory: &Path, key: &str) -> io::Result<bool> {
    let exists = |path: &Path| retry_interrupted(|| disk.exists(path));
    let is_linked = exists(&directory.join("logs").join(key).join(JOURNAL))?;
    Ok(is_linked && !exists(&directory.join(FOLDER).join("MANIFEST"))?)
}

/// Sentences for the operator, without the last full stop.
pub(super) fn advice(directory: &Path) -> String {
    format!(
        "If the journal was moved, put it back first, and run this command again. It belongs in {}, and has \
         the newest records. {COPY_THEN_RENAME}",
        shell(&directory.join(FOLDER))
    )
}
