//! Backups: copies of a log in another directory. A program can append records during a backup.
//!
//! [`target`] runs the steps of a backup. [`transfer`] adds one segment to the backup, as a copy or
//! as a hard link. Invariants: after a crash, the directory contains the previous backup, the new
//! backup, or an "unfinished" marker file. A backup's stores are never modified. This rule also
//! applies to stores that the backup shares with a log through hard links.

mod target;
mod transfer;

use std::ops::Range;
use std::path::Path;
use std::sync::Arc;

use crate::disk::Disk;
use crate::engine::snapshot::Snapshot;
use crate::error::{Damage, Error, Result};
use crate::format::names;
use crate::segment::Place;
pub(crate) use target::Target;
#[cfg(feature = "object-store")]
pub(crate) use target::parts;
#[cfg(feature = "object-store")]
pub(crate) use transfer::Part;
pub(crate) use transfer::Trouble;

/// How many times a backup may take a new snapshot of the log. The backup needs a new snapshot if a
/// store changes during the copy.
const MOST_LOOKS: u32 = 16;

/// The result of [`Log::backup_to`](crate::Log::backup_to).
#[derive(Debug, Clone, PartialEq, Eq, Default)]
#[non_exhaustive]
pub struct Backup {
    /// The offsets of the records in the backup.
    pub offsets: Range<u64>,
    /// The number of files that the backup shares with the log. These files are hard links, which
    /// need no additional space.
    pub linked_files: u64,
    /// The number of bytes in the linked files.
    pub linked_bytes: u64,
    /// The number of copied files.
    pub copied_files: u64,
    /// The number of bytes in the copied files.
    pub copied_bytes: u64,
    /// The number of files that were already in the directory, from an earlier backup.
    pub kept_files: u64,
}

/// A callback for progress. The arguments are `(finished_bytes, total_bytes)`.
pub(crate) type OnProgress<'a> = dyn FnMut(u64, u64) + 'a;

/// Writes a backup of the log `source` into `directory` on `disk`. The callback `look` returns a
/// snapshot of the log.
pub(crate) fn run(
    source: &Place,
    look: impl Fn() -> Result<Snapshot>,
    disk: &Arc<dyn Disk>,
    directory: &Path,
    on_progress: &mut OnProgress<'_>,
) -> Result<Backup> {
    // Take the snapshot before creating the directory. If the snapshot fails, no empty directory is
    // left behind.
    let mut looks = Looks::begin(source, look)?;
    let mut target = Target::open(disk, directory, &looks.snapshot.state)?;
    loop {
        match target.save(source, &looks.snapshot, on_progress) {
            Err(Trouble::Changed { id, what }) => looks.again(id, what)?,
            Err(Trouble::Failed(error)) => return Err(error),
            Ok(backup) => return Ok(backup),
        }
    }
}

/// The current snapshot of a log. If a store changes during the backup, `Looks::again` takes a new
/// snapshot.
pub(crate) struct Looks<'a, L> {
    source: &'a Place,
    look: L,
    pub(crate) snapshot: Snapshot,
    left: u32,
}

impl<'a, L: Fn() -> Result<Snapshot>> Looks<'a, L> {
    pub(crate) fn begin(source: &'a Place, look: L) -> Result<Looks<'a, L>> {
        Ok(Looks { source, snapshot: look()?, look, left: MOST_LOOKS })
    }

    /// Takes a new snapshot, because the store of segment `id` does not match the old snapshot. A
    /// mismatch does not always mean damage. The log may have truncated the store, or overwritten
    /// the bytes of a failed write.
    ///
    /// # Errors
    /// Returns [`Error::Damaged`] if the segment is the same in the old and the new snapshot. In
    /// that case, the log did not cause the mismatch, so the store is damaged. Also returns
    /// `Error::Damaged` when the number of retries reaches `MOST_LOOKS`.
    pub(crate) fn again(&mut self, id: u64, what: &str) -> Result<()> {
        let before = std::mem::replace(&mut self.snapshot, (self.look)()?);
        self.left = self.left.saturating_sub(1);
        if self.left == 0 || before.state.segments.get(&id) == self.snapshot.state.segments.get(&id) {
            return Err(damage(self.source, id, what));
        }
        Ok(())
    }
}

pub(crate) fn damage(place: &Place, id: u64, what: &str) -> Error {
    Damage {
        directory: place.directory.clone(),
        file: place.path(&names::store(id)),
        position: None,
        offsets: None,
        what: what.to_string(),
        proof: None,
    }
    .into()
}
