//! Finds the logs that may have lost their end, before a start has fenced them.
//!
//! Invariant: such a log gets no ordinary backup. That would be a closed log, in which nothing shows the loss.

use std::io;
use std::path::Path;
use std::sync::Arc;

use openraft::LogIdOptionExt;
use stonelog::disk::Disk;
use stonelog::{Log, Verdict};

use super::runs::state_files;
use crate::files::witness::Witness;
use crate::offline::journal;
use crate::offline::lock::Stopped;
use crate::offline::overlay::Overlay;
use crate::offline::share::unless_damaged;
use crate::replica::storage::machine::load;

/// One log of the node in `directory`, which may be running.
pub(super) struct EndCheck<'a> {
    pub(super) disk: &'a Arc<dyn Disk>,
    pub(super) directory: &'a Path,
    pub(super) key: &'a str,
    pub(super) open: &'a dyn Fn() -> stonelog::Result<Log>,
}

impl EndCheck<'_> {
    /// Opens the log. Returns `None` if its end is in doubt.
    pub(super) fn open_if_whole(&self) -> io::Result<Option<Log>> {
        let (entries, is_suspect) = self.look()?;
        if !is_suspect {
            return Ok(Some(entries));
        }
        let stopped = Stopped::for_repair(self.disk, self.directory, false);
        if stopped.as_ref().is_err_and(|error| error.kind() == io::ErrorKind::InvalidInput) {
            // A running node cuts its logs on purpose, and fences those that have lost something. But it
            // may not have opened this one yet.
            let lacks_journal = journal::is_missed_by(self.disk, self.directory, self.key)?;
            return Ok((!lacks_journal).then_some(entries));
        }
        // The node may have run during the first look. A user who cannot lock it gets this second one too.
        let (entries, is_suspect) = self.look()?;
        Ok((!is_suspect).then_some(entries))
    }

    fn look(&self) -> io::Result<(Log, bool)> {
        // The witness comes first, because a running node raises it.
        let witnessed_end = self.witnessed_end()?;
        let entries = (self.open)()?;
        let found = entries.recovery();
        // After a crash, damage can hide the last entries, even intact ones.
        let is_hidden = found.verdict == Verdict::Damage && !found.clean;
        let is_short =
            witnessed_end > found.valid_end.max(found.next_offset) && witnessed_end > self.snapshot_end()?;
        Ok((entries, is_hidden || is_short))
    }

    fn witnessed_end(&self) -> io::Result<u64> {
        // On the real disk, this would create a missing witness.
        let overlay: Arc<dyn Disk> = Overlay::new(self.disk, self.directory, &Arc::default());
        let witness = Witness::open(&overlay, &self.directory.join("state"), self.key)?;
        Ok(witness.seen().last.next_index())
    }

    /// A crash can interrupt the installation of a snapshot. Then the snapshot is ahead of the log.
    fn snapshot_end(&self) -> io::Result<u64> {
        let file = state_files(self.disk, self.directory, self.key).snapshot;
        Ok(unless_damaged(load(&file))?.unwrap_or_default().end())
    }
}
