//! Copies what a choice names into a new log directory.
//!
//! A restore writes the marker, then the stores, and last the MANIFEST. Invariant: it writes only
//! to a directory that is empty, or that holds an unfinished restore of the same log.

use std::path::Path;
use std::sync::Arc;

use super::admit::is_identical;
use super::bytes::Bytes;
use super::choose::{self, Choice, RestorePoint, refused};
use super::folder::{Folder, Marker, foreign_file, segment_file};
use super::gather::OnProgress;
use super::join::{Joined, Wanted};
use super::part::{Copy, Part, checksum_of, merge, within, without};
use super::points::first_with;
use super::report::Backup;
use super::vault::{self, Access, Found, Location, MOST_ATTEMPTS, Vault, damage};
use crate::disk::{self, Disk};
use crate::error::{Error, Result};
use crate::format::names;
use crate::format::scan::Source;
use crate::manifest::State;
use crate::manifest::catalog::Piece;
use crate::manifest::outside::Outside;
use crate::manifest::snapshot_file::file_length;
use crate::manifest::snapshots::{self, Entry};
use crate::options::Options;
use crate::support::mutant::{self, Mutant};

/// The settings of a restore.
pub(super) struct Restore<'a> {
    pub(super) location: &'a dyn Location,
    pub(super) options: &'a Options,
    /// Whether to go on after damage.
    pub(super) is_forced: bool,
    pub(super) directory: &'a Path,
}

impl Restore<'_> {
    pub(super) fn run(&self, point: RestorePoint, on_progress: &mut OnProgress<'_>) -> Result<Backup> {
        let mut attempts = 0;
        loop {
            let (vault, newest) = vault::open(self.location, self.options, Access::Read)?;
            let choice = choose::choose(vault.as_ref(), newest, point, self.is_forced)?;
            let folder = target(&self.options.disk_to_use(), self.directory, choice.joined.state.uuid)?;
            attempts += 1;
            match self.copy(vault.as_ref(), &folder, &choice, on_progress) {
                Ok((backup, state)) => return reported(backup, &state, &folder),
                // Shipping, a prune or retention has deleted files of the chosen backup.
                Err(Error::Damaged(_)) if attempts < MOST_ATTEMPTS && self.has_changed(&choice)? => {}
                Err(error) => return Err(error),
            }
        }
    }

    fn has_changed(&self, choice: &Choice) -> Result<bool> {
        let (vault, _) = vault::open(self.location, self.options, Access::Read)?;
        for (number, front) in &choice.needs {
            match vault.catalog(*number)? {
                // The retention of a live log changes the backup that describes it.
                Found::Backup(now) if now.state.front == *front => {}
                _ => return Ok(true),
            }
        }
        Ok(false)
    }

    fn copy(
        &self,
        vault: &dyn Vault,
        folder: &Folder,
        choice: &Choice,
        on_progress: &mut OnProgress<'_>,
    ) -> Result<(Backup, State)> {
        let Joined { state, stores, snapshots, outside } = &choice.joined;
        let total = stores.iter().map(|wanted| wanted.part.length).fold(0, u64::saturating_add);
        let (state, report) = (state.clone(), choice.report.clone());
        let mut copier = Copier { vault, folder, state, report, is_forced: self.is_forced };
        let mut done = 0u64;
        on_progress(done, total);
        for Wanted { part, pieces, end } in stores {
            let mut on_bytes = |bytes: u64| on_progress(done.saturating_add(bytes.min(part.length)), total);
            copier.store(part, pieces, *end, &mut on_bytes)?;
            done = done.saturating_add(part.length);
            on_progress(done, total);
        }
        snapshots.iter().try_for_each(|(entry, pieces)| copier.snapshot(entry, pieces))?;
        let Copier { state, mut report, .. } = copier;
        report.lacks_snapshot = first_with(&state, &snapshots::listed(&state)).is_none();
        let consumers = Outside::of(folder.disk.as_ref(), &folder.directory);
        consumers.replace(&consumers.all()?, outside)?;
        // An interrupted restore of another point may have left stores. With a MANIFEST beside
        // them, they would look like damage.
        let unlisted = |id: &&u64| !snapshots::has_file(&state, **id);
        folder.list()?.stores.keys().filter(unlisted).try_for_each(|id| folder.remove(&folder.store(*id)))?;
        folder.sync_dir(&folder.directory)?;
        folder.write_manifest(&state, 1)?;
        if let Err(error) = folder.list().and_then(|listing| folder.tidy(&listing, &state, &[])) {
            tracing::warn!(%error, "temporary files of the restore could not be deleted");
        }
        Ok((report, state))
    }
}

/// Returns an error if the finished restore lacks records.
fn reported(backup: Backup, state: &State, folder: &Folder) -> Result<Backup> {
    tracing::info!(directory = %folder.directory.display(), ?backup, "restored");
    let Some(offsets) = state.damaged.iter().next() else { return Ok(backup) };
    let advice = format!(
        "All intact records were restored. Missing in all: {}. Before you open the log, run: log-repair plan {}",
        state.damaged.count(),
        names::shell(&folder.directory)
    );
    let manifest = folder.path(crate::manifest::FILE_NAME);
    Err(damage(&manifest, Some(offsets), "the backup has no intact copy").advise(&advice).into())
}

/// Checks, creates, locks and marks the directory.
fn target(disk: &Arc<dyn Disk>, path: &Path, uuid: [u8; 16]) -> Result<Folder> {
    let marker = Marker { uuid, is_restore: true };
    // Look before the lock is taken, because that writes a file.
    Folder::open(disk, path)?.map_or(Ok(()), |folder| check(&folder, marker))?;
    let folder = Folder::create(disk, path)?;
    check(&folder, marker)?;
    folder.mark(marker)?;
    Ok(folder)
}

fn check(folder: &Folder, ours: Marker) -> Result<()> {
    let listing = folder.list()?;
    let why = if listing.manifest && !mutant::on(Mutant::BackupRestoredOver) {
        "it contains a log or a backup".to_string()
    } else if folder.exists(&folder.path(names::HISTORY))? {
        "it contains backups".to_string()
    } else if folder.marker()? == Some(ours) || listing.manifest {
        return Ok(());
    } else if let Some(file) = segment_file(&listing).or(foreign_file(&listing).map(str::to_string)) {
        format!("it is not empty: it contains {file}")
    } else {
        return Ok(());
    };
    Err(refused(&folder.directory, "to", &format!("{why}. Nothing was changed. Choose a new directory")))
}

/// Copies the stores, and completes the state of the restored log.
struct Copier<'a> {
    vault: &'a dyn Vault,
    folder: &'a Folder,
    state: State,
    report: Backup,
    is_forced: bool,
}

impl Copier<'_> {
    fn snapshot(&mut self, entry: &Entry, pieces: &[Piece]) -> Result<()> {
        match super::snapshots::restore(self.vault, self.folder, (&self.state.uuid, entry), pieces)? {
            None => self.report.copied(file_length(entry)),
            Some(damage) if self.is_forced => {
                tracing::warn!(%damage, "the restored log lacks a snapshot");
                snapshots::retain(&mut self.state, |other| other != entry);
            }
            Some(damage) => {
                let advice = "The restore is unfinished. If the log still exists, heal the backup from it \
                              (log-repair verify). To restore without this snapshot, force the restore (--force)";
                return Err(damage.advise(advice).into());
            }
        }
        Ok(())
    }

    /// Restores the records of `part` that are below `end`.
    fn store(
        &mut self,
        part: &Part,
        pieces: &[Piece],
        end: u64,
        on_bytes: &mut dyn FnMut(u64),
    ) -> Result<()> {
        let (folder, temporary) = (self.folder, self.folder.temporary(part.id));
        let there = Bytes::at(folder.disk.as_ref(), folder.store(part.id), u64::MAX)?;
        if end == part.end
            && there.length() == part.length
            && is_identical(self.vault, (part, pieces), (part, &there), false)?
        {
            let copy = part.read(there)?;
            if self.is_complete(&copy, end) {
                self.report.kept_files += 1;
                return folder.write_index(part, &copy.index).map(drop);
            }
        }
        let expected = checksum_of(pieces).filter(|_| !mutant::on(Mutant::ObjectUnchecked));
        let stored = self.vault.open(part.id, pieces)?;
        let stored = if expected.is_some() { stored } else { stored.slice(0..part.length) };
        let (mut file, checksum) = folder.write_new(&temporary, &stored, on_bytes)?;
        let mut copy = folder.read(part, temporary.clone())?;
        if checksum.is_none()
            || expected.is_some_and(|it| Some(it) != checksum)
            || !self.is_complete(&copy, end)
        {
            self.accept_damage(&stored, &copy, end)?;
            let intact = merge(part, &self.state, &[(&part.read(stored)?, end)]);
            drop((file, copy));
            (file, _) = folder.write_new(&temporary, &intact, on_bytes)?;
            copy = folder.read(&Part { length: intact.length(), ..*part }, temporary.clone())?;
            self.unexpected(&copy, end).iter().for_each(|offsets| self.state.damaged.insert(offsets));
        }
        let length = if end < part.end { copy.position_after(end) } else { copy.part.length };
        disk::retry_interrupted(|| file.set_length(length))
            .map_err(|error| Error::io("writing", &temporary, None, error))?;
        folder.sync_file(file.as_ref(), &temporary)?;
        folder.rename(&temporary, &folder.store(part.id))?;
        folder.write_index(&Part { end, length, ..*part }, &copy.index)?;
        if let Some(seal) = self.state.segments.get_mut(&part.id).and_then(|segment| segment.seal.as_mut()) {
            seal.length = length;
        }
        self.report.copied(length);
        Ok(())
    }

    /// The records below `end` that are not intact, although the backup should have them.
    fn unexpected(&self, copy: &Copy, end: u64) -> crate::manifest::OffsetRanges {
        let missing = within(&copy.missing(), &(self.state.front..end));
        without(without(missing, &self.state.lost), &self.state.damaged)
    }

    fn is_complete(&self, copy: &Copy, end: u64) -> bool {
        copy.is_usable() && self.unexpected(copy, end).is_empty()
    }

    /// Returns the error for a damaged store, unless the restore is forced.
    fn accept_damage(&self, stored: &Bytes, copy: &Copy, end: u64) -> Result<()> {
        if self.is_forced {
            return Ok(());
        }
        let what = "the store is missing, or differs from what the backup wrote";
        let advice = "The restore is unfinished. If the log still exists, heal the backup from it (log-repair \
                      verify). Otherwise, force the restore (--force) to get all intact records";
        let offsets = self.unexpected(copy, end).iter().next();
        Err(damage(&stored.path, offsets, what).advise(advice).into())
    }
}
