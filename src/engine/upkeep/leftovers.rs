//! Applies `max_age` to the files that recoveries and automatic repairs have moved out of the log.
//!
//! Their records may have no readable timestamps, so their age counts from the move. Invariant: the
//! files of an operator's repair stay, because they can include the only copy of another log's store.
//! No deletion is synced, because the next opening repeats one that a crash has undone.

use std::io::ErrorKind;
use std::path::Path;

use crate::disk::{self, DirectoryEntry, Disk, OpenMode};
use crate::engine::upkeep::Upkeep;
use crate::error::{Error, Result};
use crate::format::names;
use crate::manifest::file::remove_if_present;
use crate::recovery::unfinished::{OLD, UNDO, exists, is_automatic, numbers, place_of};
use crate::support::sync::lock;

/// An empty file among the old files of a repair has this name, followed by a time in milliseconds.
const SEEN: &str = "seen-";
const MOST_NOTE_BYTES: u64 = 4096;

/// What an open log knows about its leftovers. Only an opening adds some.
pub(super) enum Leftovers {
    Unknown,
    /// The readings of the wall clock and of the boot clock, in milliseconds, at the first look.
    Waiting {
        wall: u64,
        boot: u64,
    },
    Gone,
}

impl Upkeep {
    /// Deletes the leftovers that are older than `max_age`.
    pub(crate) fn expire_leftovers(&self) -> Result<()> {
        let Some(age) = self.shared.options.retention.usual.age else { return Ok(()) };
        let _manifest = self.changing()?;
        let (disk, directory) = (self.shared.place.disk.as_ref(), &self.shared.place.directory);
        let boot_now = disk.boot_millis();
        let mut leftovers = lock(&self.leftovers);
        let (wall, boot) = match *leftovers {
            Leftovers::Unknown => (disk.now_millis(), boot_now),
            Leftovers::Waiting { wall, boot } => (wall, boot),
            Leftovers::Gone => return Ok(()),
        };
        *leftovers = Leftovers::Waiting { wall, boot };
        // Only the boot clock counts from the opening on, so a jump deletes nothing.
        let now = wall.saturating_add(boot_now.saturating_sub(boot));
        let limit = now.saturating_sub(age.as_millis().try_into().unwrap_or(u64::MAX));
        let sweep = Sweep { disk, opened: wall, limit };
        let mut is_any_left = sweep.quarantine(&directory.join(names::QUARANTINE))?;
        for number in numbers(disk, directory)? {
            let place = place_of(directory, number);
            if is_automatic(disk, directory, number)? && exists(disk, &place.join(UNDO))? {
                is_any_left |= sweep.old_files(&place.join(OLD))?;
            }
        }
        if !is_any_left {
            *leftovers = Leftovers::Gone;
        }
        Ok(())
    }

    pub(super) fn has_leftovers(&self) -> bool {
        !matches!(*lock(&self.leftovers), Leftovers::Gone)
    }
}

/// One look at the leftovers. All times are in milliseconds.
struct Sweep<'a> {
    disk: &'a dyn Disk,
    /// No file was moved after this time.
    opened: u64,
    /// Files that were moved before this time go.
    limit: u64,
}

impl Sweep<'_> {
    /// Returns whether a store is left.
    fn quarantine(&self, folder: &Path) -> Result<bool> {
        let mut is_any_left = false;
        for store in self.files_in(folder)?.iter().filter(|file| names::id_of_store(&file.name).is_some()) {
            let note = folder.join(format!("{}.json", store.name));
            if self.moved_millis(&note).unwrap_or(u64::MAX).min(self.opened) >= self.limit {
                is_any_left = true;
                continue;
            }
            remove_if_present(self.disk, &folder.join(&store.name))?;
            remove_if_present(self.disk, &note)?;
        }
        Ok(is_any_left)
    }

    /// `None` if the note is missing or unreadable.
    fn moved_millis(&self, note: &Path) -> Option<u64> {
        let file = disk::retry_interrupted(|| self.disk.open(note, OpenMode::Read)).ok()?;
        let mut bytes = vec![0; usize::try_from(file.length().ok()?.min(MOST_NOTE_BYTES)).ok()?];
        disk::read_exact_at(file.as_ref(), &mut bytes, 0).ok()?;
        let (_, rest) = str::from_utf8(&bytes).ok()?.rsplit_once("\"moved_millis\":")?;
        rest.split_once('}')?.0.parse().ok()
    }

    /// Returns whether a file is left. A repair stores no time, so the first look does.
    fn old_files(&self, folder: &Path) -> Result<bool> {
        let files = self.files_in(folder)?;
        let seen = files.iter().find_map(|file| file.name.strip_prefix(SEEN)?.parse::<u64>().ok());
        if seen.unwrap_or(u64::MAX).min(self.opened) < self.limit {
            // The names of the log's files come before that of the time.
            files.iter().try_for_each(|file| remove_if_present(self.disk, &folder.join(&file.name)))?;
            return Ok(false);
        }
        if seen.is_none() && !files.is_empty() {
            let path = folder.join(format!("{SEEN}{}", self.opened));
            disk::retry_interrupted(|| self.disk.open(&path, OpenMode::CreateNew))
                .map_err(|error| Error::io_or_no_space("creating", &path, 1, error))?;
        }
        Ok(!files.is_empty())
    }

    fn files_in(&self, folder: &Path) -> Result<Vec<DirectoryEntry>> {
        match disk::retry_interrupted(|| self.disk.list(folder)) {
            Ok(entries) => Ok(entries.into_iter().filter(|entry| !entry.is_directory).collect()),
            Err(error) if matches!(error.kind(), ErrorKind::NotFound | ErrorKind::NotADirectory) => {
                Ok(Vec::new())
            }
            Err(error) => Err(Error::io("listing", folder, None, error)),
        }
    }
}
