//! The directory to which a backup is written.
//!
//! The first backup into a directory has three steps. Stonelog creates the marker file
//! `BACKUP.unfinished`, adds all segments, and writes the MANIFEST.
//!
//! To update an existing backup, Stonelog first reserves the ids of the new segments in the
//! backup's MANIFEST. A file with a reserved id is not part of the backup yet. So adding the new
//! files does not affect the existing backup. When all new files are complete, Stonelog writes a
//! new MANIFEST. Finally, it removes the files that the new MANIFEST does not list.

use std::path::Path;
use std::sync::Arc;

use super::transfer::{Had, Part, Transfer, Trouble};
use super::{Backup, OnProgress};
use crate::disk::{self, Disk, DiskLock, Entered, LockAttempt, OpenMode};
use crate::engine::snapshot::Snapshot;
use crate::error::{Error, Result};
use crate::format::names;
use crate::manifest::file::{ManifestFile, remove_if_present};
use crate::manifest::log_directory::{durable_directory, enter};
use crate::manifest::{self, Reading, State};
use crate::mutant::{self, Mutant};
use crate::recovery::{self, Listing};
use crate::repair::refuse_unfinished;
use crate::segment::{Place, SealedEnd};

/// The directory of a backup.
pub(crate) struct Target {
    pub(crate) place: Place,
    /// The MANIFEST of the earlier backup, if there is one.
    current: Option<State>,
    generation: u64,
    _lock: Box<dyn DiskLock>,
}

impl Target {
    /// Opens or creates the directory. Returns an error if the directory is unsuitable, for example
    /// because it contains another log.
    pub(crate) fn open(disk: &Arc<dyn Disk>, path: &Path, log: &State) -> Result<Target> {
        durable_directory(disk.as_ref(), path)?;
        let Entered { disk, directory } = enter(disk, path)?;
        let lock_path = directory.join(names::LOCK);
        let lock = match disk::retry_interrupted(|| disk.lock(&lock_path))
            .map_err(|error| Error::io_or_no_space("locking", &lock_path, 1, error))?
        {
            LockAttempt::Acquired(lock) => lock,
            LockAttempt::Held { pid } => return Err(Error::Locked { path: lock_path, pid }),
        };
        refuse_unfinished(disk.as_ref(), &directory)?;
        let listing = recovery::list(disk.as_ref(), &directory)?;
        let (current, generation) = match manifest::read(disk.as_ref(), &directory)? {
            Reading::Absent => (None, 0),
            Reading::Damaged(damage) => return Err(damage.into()),
            Reading::Whole { state, generation, .. } => (Some(state), generation),
        };
        let refused = match &current {
            Some(earlier) => unfit(earlier, log),
            None if listing.is_unfinished_backup() => other_backup(disk.as_ref(), &directory, log)?,
            None => occupied(&listing),
        };
        if let Some(why) = refused {
            return Err(Error::BackupRefused { directory, why: format!("{why}. Choose a new directory") });
        }
        let place = Place { disk, directory, uuid: log.uuid, writable: true, use_maps: false };
        Ok(Target { place, current, generation, _lock: lock })
    }

    /// Writes a backup of `snapshot` into the directory.
    pub(super) fn save(
        &mut self,
        source: &Place,
        snapshot: &Snapshot,
        on_progress: &mut OnProgress<'_>,
    ) -> Result<Backup, Trouble> {
        let state = &snapshot.state;
        self.announce(state)?;
        let total: u64 = state.sealed().map(|(_, _, seal)| seal.length).sum();
        let mut backup = Backup { offsets: snapshot.offsets(), ..Backup::default() };
        let mut done = 0;
        on_progress(done, total);
        for part in parts(&self.place, state) {
            let length = part.sealed.length;
            let is_growing = snapshot.growing.contains(&part.id);
            let transfer = Transfer { source, part, is_growing };
            for had in transfer.run(|bytes| on_progress(done + bytes, total))? {
                backup.count(had);
            }
            done += length;
            on_progress(done, total);
        }
        self.finish(state)?;
        tracing::info!(directory = %self.place.directory.display(), ?backup, "backed up");
        Ok(backup)
    }

    /// Prepares the backup directory to receive new files. The backup's MANIFEST does not list
    /// these files yet.
    fn announce(&mut self, log: &State) -> Result<()> {
        if mutant::on(Mutant::BackupUnannounced) {
            return Ok(());
        }
        match &self.current {
            None => self.mark_unfinished(),
            Some(earlier) if log.segments.keys().any(|id| *id > earlier.last_id) => {
                self.write_manifest(State { last_id: log.last_id, ..earlier.clone() })
            }
            Some(_) => Ok(()),
        }
    }

    /// Prepares the directory for a restore. The directory must not contain a log.
    #[cfg(feature = "object-store")]
    pub(crate) fn begin_restore(&self) -> Result<()> {
        if self.current.is_some() {
            let why = "it contains a log. Choose a new directory".to_string();
            return Err(Error::BackupRefused { directory: self.place.directory.clone(), why });
        }
        self.mark_unfinished()
    }

    /// Creates the marker file `BACKUP.unfinished`, and makes the file durable.
    fn mark_unfinished(&self) -> Result<()> {
        let (disk, directory) = (self.place.disk.as_ref(), &self.place.directory);
        let path = self.place.path(names::UNFINISHED_BACKUP);
        let failed = |error| Error::io_or_no_space("writing", &path, 1, error);
        remove_if_present(disk, &path)?;
        let file = disk::retry_interrupted(|| disk.open(&path, OpenMode::CreateNew)).map_err(failed)?;
        disk::write_all_at(file.as_ref(), &self.place.uuid, 0).map_err(failed)?;
        disk::sync_file(disk, file.as_ref()).map_err(|error| Error::failed_sync(&path, error))?;
        disk::sync_dir(disk, directory).map_err(|error| Error::failed_sync(directory, error))
    }

    /// Makes the new files part of the backup, and removes files that the backup no longer needs.
    pub(crate) fn finish(&mut self, state: &State) -> Result<()> {
        let directory = &self.place.directory;
        if !mutant::on(Mutant::BackupNamesUnsynced) {
            disk::sync_dir(self.place.disk.as_ref(), directory)
                .map_err(|error| Error::failed_sync(directory, error))?;
        }
        if self.current.as_ref() != Some(state) {
            self.write_manifest(state.clone())?;
        }
        self.tidy(state);
        Ok(())
    }

    fn write_manifest(&mut self, state: State) -> Result<()> {
        self.generation = self.generation.saturating_add(1);
        let Place { disk, directory, .. } = &self.place;
        let written = ManifestFile::create(disk.clone(), directory, state, self.generation);
        let written = written.map_err(|failure| failure.into_error())?;
        self.current = Some(written.state().clone());
        Ok(())
    }

    /// Removes the files that the new MANIFEST does not list. If a removal fails, the next backup
    /// tries again.
    fn tidy(&self, state: &State) {
        let disk = self.place.disk.as_ref();
        let listing = match recovery::list(disk, &self.place.directory) {
            Ok(listing) => listing,
            Err(error) => return tracing::warn!(%error, "old files could not be deleted from the backup yet"),
        };
        let gone = |id: &&u64| !state.segments.contains_key(id);
        let stores = listing.stores.keys().filter(gone).map(|id| names::store(*id));
        let indexes = listing.indexes.keys().filter(gone).map(|id| names::index(*id));
        let unfinished = listing.temporary.iter().filter(|name| *name != manifest::NEXT_NAME).cloned();
        let names: Vec<String> = stores.chain(indexes).chain(unfinished).collect();
        let removed = names.iter().try_for_each(|name| remove_if_present(disk, &self.place.path(name)));
        // Without this sync, the removed files could reappear after a power cut.
        let synced = if names.is_empty() { Ok(()) } else { disk::sync_dir(disk, &self.place.directory) };
        if let Err(error) = removed.and(synced.map_err(|e| Error::failed_sync(&self.place.directory, e))) {
            tracing::warn!(%error, "old files could not be deleted from the backup yet");
        }
    }
}

/// Returns the segments of a backup. `place` is the directory of the backup. A backup contains only
/// sealed segments.
pub(crate) fn parts<'a>(place: &'a Place, state: &'a State) -> impl Iterator<Item = Part<'a>> {
    state.sealed().map(move |(id, segment, seal)| {
        let base = segment.base.unwrap_or(state.front);
        let offsets = base..seal.next_offset;
        let missing = state.damaged.count_in(&offsets) + state.lost.count_in(&offsets);
        let sealed = SealedEnd { next_offset: seal.next_offset, length: seal.length };
        Part { place, id, base, sealed, missing }
    })
}

/// Checks whether a backup of `log` may replace the directory's contents. `earlier` is the
/// directory's current MANIFEST. Returns the reason to refuse the backup, or `None`.
fn unfit(earlier: &State, log: &State) -> Option<String> {
    let why = if earlier.uuid != log.uuid {
        "it contains another log"
    } else if earlier.copied.is_none() {
        "it contains the log itself, or a backup that was opened for writing"
    } else if !log.history.may_know(earlier.history.current().id) {
        "it is a backup of another copy of this log, and the two histories differ"
    } else {
        return None;
    };
    Some(why.to_string())
}

/// Checks whether `directory` contains an unfinished backup of another log. Returns an error
/// message if it does.
fn other_backup(disk: &dyn Disk, directory: &Path, log: &State) -> Result<Option<String>> {
    let path = directory.join(names::UNFINISHED_BACKUP);
    let mut uuid = [0; 16];
    let length = disk::retry_interrupted(|| disk.open(&path, OpenMode::Read))
        .and_then(|file| disk::read_up_to(file.as_ref(), &mut uuid, 0))
        .map_err(|error| Error::io("reading", &path, None, error))?;
    // Ignore an incomplete marker file. An incomplete marker means that the previous backup crashed
    // before it copied any data.
    let is_other = length == uuid.len() && uuid != [0; 16] && uuid != log.uuid;
    Ok(is_other.then(|| "it contains an unfinished backup of another log".to_string()))
}

/// Checks that a directory without a MANIFEST is empty. Returns an error message if the check
/// fails.
fn occupied(listing: &Listing) -> Option<String> {
    let stores = listing.stores.keys().map(|id| names::store(*id));
    let indexes = listing.indexes.keys().map(|id| names::index(*id));
    let strange = listing.strange.iter().filter(|name| *name != "lost+found").cloned();
    let file = stores.chain(indexes).chain(strange).next()?;
    Some(format!("it is not empty: it contains {file}"))
}

impl Backup {
    fn count(&mut self, had: Had) {
        match had {
            Had::Kept => self.kept_files += 1,
            Had::Linked(bytes) => {
                self.linked_files += 1;
                self.linked_bytes += bytes;
            }
            Had::Copied(bytes) => {
                self.copied_files += 1;
                self.copied_bytes += bytes;
            }
        }
    }
}
