//! Applies, continues, and undoes repairs.
//!
//! A repair first writes and syncs the new files, and then writes the journal. Next, it moves the
//! old files out of the log directory and moves the new files in. Finally, it renames the journal
//! to mark the repair as finished. Each step is idempotent. A repair never deletes the old files.

use std::collections::BTreeSet;
use std::ops::Range;
use std::path::{Path, PathBuf};
use std::sync::Arc;

use super::history::{
    JOURNAL_NEXT, NEW, OLD, REPORT, REPORTED, check_kept, check_untouched, last_done, read_journal,
};
use super::journal::{self, Journal, MOST_LOCK_BYTES, OldLock};
use super::stage::{Room, stage, sync_dir, sync_kept_stores, write_file};
use crate::disk::{self, Disk, DiskLock, Entered, LockAttempt, OpenMode};
use crate::error::{Error, Oversized, Result};
use crate::format::names;
use crate::manifest::{self, OffsetRanges};
use crate::recovery;
use crate::recovery::redo::{JournalCache, JournalFiles, PartSource, Redo};
use crate::recovery::unfinished::{
    JOURNAL, Pending, UNDO, UNDOING, exists, numbers, pending, place_of, refuse_unfinished,
};
use crate::repair::files::places::Places;
use crate::repair::files::reserved_names::{refuse_occupied, refuse_unfinished_import};
use crate::repair::passes::survey_inside;
use crate::repair::plan::Plan;
use crate::repair::rebuild::guessing::Effort;
use crate::repair::search::misplaced::strays;
use crate::repair::search::uuid::traces;
use crate::repair::survey::stages::Request;
use crate::repair::survey::{Basis, Survey};
use crate::support::mutant::{self, Mutant};
use crate::support::sort;

/// The result of a repair.
#[derive(Debug, Clone, PartialEq, Eq)]
#[non_exhaustive]
pub struct Done {
    /// The repair's id: the N in `repair/N`.
    pub number: u64,
    /// The directory that contains the old files.
    pub kept: PathBuf,
    /// The old files that were moved into `kept`.
    pub moved_out: Vec<String>,
    /// The new files in the log's directory.
    pub put_in: Vec<String>,
}

/// The result of an undo.
#[derive(Debug, Clone, PartialEq, Eq)]
#[non_exhaustive]
pub struct Undone {
    /// The id of the undone repair.
    pub number: u64,
    /// The files that were restored.
    pub back: Vec<String>,
    /// The removed files. The repair had created them.
    pub gone: Vec<String>,
}

/// The `action` text in `Error::Io` for a failed rename.
const MOVING: &str = "moving";

fn rename(disk: &dyn Disk, from: &Path, to: &Path) -> Result<()> {
    disk::retry_interrupted(|| disk.rename(from, to)).map_err(|error| Error::io(MOVING, from, None, error))
}

/// Returns the content of LOCK, or `None` if the file is unreadable or longer than
/// `MOST_LOCK_BYTES`.
fn read_lock(disk: &dyn Disk, path: &Path) -> Option<OldLock> {
    let file = match disk::retry_interrupted(|| disk.open(path, OpenMode::Read)) {
        Ok(file) => file,
        Err(error) => return (error.kind() == std::io::ErrorKind::NotFound).then_some(OldLock::Missing),
    };
    let mut bytes = vec![0; MOST_LOCK_BYTES + 1];
    let got = disk::read_up_to(file.as_ref(), &mut bytes, 0).ok()?;
    bytes.truncate(got);
    (got <= MOST_LOCK_BYTES).then_some(OldLock::Bytes(bytes))
}

fn create_dir(disk: &dyn Disk, path: &Path) -> Result<()> {
    match disk::retry_interrupted(|| disk.create_dir(path)) {
        Err(error) if error.kind() != std::io::ErrorKind::AlreadyExists => {
            Err(Error::io_or_no_space("creating", path, 4096, error))
        }
        _ => Ok(()),
    }
}

/// Returns what [`Session::undo`] would do, but changes nothing.
///
/// # Errors
/// The same errors as [`Session::undo`].
pub fn undoable(disk: &dyn Disk, directory: &Path) -> Result<Undone> {
    let half_done = |number, record| {
        let journal = read_journal(disk, directory, number, record)?;
        check_kept(disk, directory, number, &journal)?;
        Ok::<_, Error>((number, journal))
    };
    let (number, journal) = match pending(disk, directory)? {
        Some(Pending::Repair { number }) => half_done(number, JOURNAL)?,
        Some(Pending::Undo { number }) => half_done(number, UNDOING)?,
        None => {
            let number = last_done(disk, directory)?;
            let journal = read_journal(disk, directory, number, UNDO)?;
            check_untouched(disk, directory, number, &journal)?;
            (number, journal)
        }
    };
    Ok(Undone::of(number, &journal))
}

impl Undone {
    fn of(number: u64, journal: &Journal) -> Undone {
        Undone {
            number,
            back: journal.out.clone(),
            gone: journal.put_in.iter().map(|file| file.name.clone()).collect(),
        }
    }
}

/// A log directory that is locked for a repair.
#[derive(Debug)]
pub struct Session {
    disk: Arc<dyn Disk>,
    /// Reaches the log's shared journal.
    outside: Arc<dyn Disk>,
    journal_cache: Option<JournalCache>,
    directory: PathBuf,
    places: Places,
    /// The offsets for which a survey may use a guess.
    accepted_guesses: OffsetRanges,
    /// The content of LOCK before this session.
    old_lock: Option<OldLock>,
    _lock: Box<dyn DiskLock>,
}

impl Session {
    /// Locks the log in `directory`.
    ///
    /// # Errors
    /// Returns [`Error::Locked`] if another program has opened the log for writing.
    /// [`Error::RepairRefused`] if the directory does not exist or contains no log. In the
    /// `RepairRefused` case, no lock file is created.
    pub fn lock(disk: Arc<dyn Disk>, directory: &Path) -> Result<Session> {
        Session::lock_with(disk, directory, Places::default())
    }

    /// Like [`Session::lock`], but the repair also searches `places` for missing records.
    ///
    /// # Errors
    /// The same errors as [`Session::lock`].
    pub fn lock_with(disk: Arc<dyn Disk>, directory: &Path, places: Places) -> Result<Session> {
        if !exists(disk.as_ref(), directory)? {
            let why = format!(
                "the directory {} does not exist. Choose the directory that contains MANIFEST",
                names::shell(directory)
            );
            return Err(Error::RepairRefused { why });
        }
        refuse_occupied(disk.as_ref(), directory)?;
        let outside = disk;
        let Entered { disk, directory } = manifest::log_directory::enter(&outside, directory)?;
        let listing = recovery::list(disk.as_ref(), &directory)?;
        refuse_unfinished_import(&listing, &directory)?;
        let is_elsewhere = || match strays(disk.as_ref(), &directory).as_slice() {
            [] => traces(disk.as_ref(), &directory, &places).uuid().is_some(),
            strays => strays.iter().any(|stray| !stray.is_in_log),
        };
        let has_data = listing.manifest || listing.proof_of_a_log().is_some() || !listing.repairs.is_empty();
        if !has_data && !is_elsewhere() {
            return Err(Error::RepairRefused {
                why: format!(
                    "{} contains no log. Choose the directory that contains MANIFEST",
                    names::shell(&directory)
                ),
            });
        }
        let path = directory.join(names::LOCK);
        let old_lock = read_lock(disk.as_ref(), &path);
        let attempt = disk::retry_interrupted(|| disk.lock(&path))
            .map_err(|error| Error::io_or_no_space("locking", &path, 1, error))?;
        match attempt {
            LockAttempt::Acquired(lock) => Ok(Session {
                disk,
                outside,
                journal_cache: None,
                directory,
                places,
                accepted_guesses: OffsetRanges::default(),
                old_lock,
                _lock: lock,
            }),
            LockAttempt::Held { pid } => Err(Error::Locked { path, pid }),
        }
    }

    /// For `stonelog-cluster`, and not promised: takes the log's part of its shared journal from `cache`.
    #[doc(hidden)]
    #[must_use]
    pub fn journal_cache(self, cache: &JournalCache) -> Session {
        Session { journal_cache: Some(cache.clone()), ..self }
    }

    /// Lets [`Session::survey`] use the guesses for these offsets, as
    /// [`survey_accepting()`](crate::repair::survey_accepting()) does.
    pub fn accept_guesses(&mut self, offsets: OffsetRanges) {
        self.accepted_guesses = offsets;
    }

    fn redo(&self) -> Result<Redo> {
        let source: &dyn PartSource = match &self.journal_cache {
            Some(cache) => cache,
            None => &JournalFiles,
        };
        Redo::find(self.outside.as_ref(), self.disk.as_ref(), &self.directory, source)
    }

    /// The log's directory, and the disk that reaches its files.
    pub(crate) fn directory(&self) -> (&dyn Disk, &Path) {
        (self.disk.as_ref(), &self.directory)
    }

    /// Like the disk of [`Session::directory`], for a caller that keeps it.
    pub(crate) fn shared_disk(&self) -> Arc<dyn Disk> {
        self.disk.clone()
    }

    /// Returns the unfinished repair or the unfinished undo, if there is one.
    ///
    /// # Errors
    /// Returns an error if `repair/` cannot be listed.
    pub fn pending(&self) -> Result<Option<Pending>> {
        pending(self.disk.as_ref(), &self.directory)
    }

    /// Reads the whole log, and finds out what a repair must do.
    ///
    /// # Errors
    /// [`Error::RepairUnfinished`] while a repair is unfinished. All other errors are the same as
    /// for [`survey()`](crate::repair::survey()).
    pub fn survey(&self, basis: Basis) -> Result<Survey> {
        Ok(*self.boxed_survey(basis)?)
    }

    pub(crate) fn boxed_survey(&self, basis: Basis) -> Result<Box<Survey>> {
        refuse_unfinished(self.disk.as_ref(), &self.directory)?;
        let request = Request { basis, seen: &[], accepted: &self.accepted_guesses, effort: Effort::Full };
        survey_inside(&self.redo()?, self.disk.as_ref(), &self.directory, &self.places, request)
    }

    /// Applies `plan`. The plan must be based on the result of `self.survey`.
    ///
    /// # Errors
    /// Returns [`Error::RepairRefused`] if `accepted` differs from the offsets that the repair will
    /// mark as lost. After `RepairRefused` or [`Error::NoSpace`], the log is unchanged. After any
    /// other error, call [`Session::pending`]. If `pending` reports an unfinished repair, call
    /// [`Session::resume`].
    pub fn apply(&self, plan: &Plan, accepted: &[Range<u64>]) -> Result<Done> {
        refuse_unfinished(self.disk.as_ref(), &self.directory)?;
        plan.accepts(accepted).map_err(|refused| Error::RepairRefused { why: refused.to_string() })?;
        // The survey has read the stores through the shared journal. The repaired log will not have it.
        let redo = self.redo()?;
        if !mutant::on(Mutant::RepairUnreplayed) {
            redo.replay(self.disk.as_ref(), &self.directory)?;
        }
        let number = self.fresh_number()?;
        let (journal, place) = self.stage(number, plan)?;
        rename(self.disk.as_ref(), &place.join(JOURNAL_NEXT), &place.join(JOURNAL))?;
        sync_dir(self.disk.as_ref(), &place)?;
        self.finish_or_take_back(number, &journal)
    }

    /// Continues an interrupted repair.
    ///
    /// # Errors
    /// Returns [`Error::RepairRefused`] if there is no interrupted repair, or if the journal is
    /// damaged. All other errors are disk errors.
    pub fn resume(&self) -> Result<Done> {
        match self.pending()? {
            Some(Pending::Repair { number }) => {
                let journal = self.read_journal(number, JOURNAL)?;
                // After a kill, the journal may not be durable yet, and no file may move before it is.
                sync_dir(self.disk.as_ref(), &place_of(&self.directory, number))?;
                self.finish_or_take_back(number, &journal)
            }
            Some(pending @ Pending::Undo { .. }) => Err(pending.error(&self.directory)),
            None => Err(Error::RepairRefused {
                why: format!("there is no interrupted repair in {}", names::shell(&self.directory)),
            }),
        }
    }

    /// Undoes the last repair, or continues an interrupted undo. An interrupted repair can be
    /// undone too.
    ///
    /// # Errors
    /// Returns [`Error::RepairRefused`] if there is no repair to undo, or if the log was opened for
    /// writing after the repair. All other errors are disk errors.
    pub fn undo(&self) -> Result<Undone> {
        let number = match self.pending()? {
            Some(Pending::Undo { number }) => {
                self.check_kept(number, UNDOING)?;
                number
            }
            Some(Pending::Repair { number }) => {
                self.check_kept(number, JOURNAL)?;
                self.begin_undoing(number, JOURNAL)?
            }
            None => {
                let number = last_done(self.disk.as_ref(), &self.directory)?;
                let journal = self.read_journal(number, UNDO)?;
                check_untouched(self.disk.as_ref(), &self.directory, number, &journal)?;
                self.begin_undoing(number, UNDO)?
            }
        };
        let journal = self.read_journal(number, UNDOING)?;
        self.move_back(number, &journal)
    }

    /// Checks that every old file can be restored. Call this function before any file is moved.
    fn check_kept(&self, number: u64, record: &str) -> Result<()> {
        check_kept(self.disk.as_ref(), &self.directory, number, &self.read_journal(number, record)?)
    }

    fn begin_undoing(&self, number: u64, record: &str) -> Result<u64> {
        let place = place_of(&self.directory, number);
        rename(self.disk.as_ref(), &place.join(record), &place.join(UNDOING))?;
        Ok(number)
    }

    /// Writes the new files. Also writes the journal, under a temporary name.
    fn stage(&self, number: u64, plan: &Plan) -> Result<(Journal, PathBuf)> {
        match self.try_stage(number, plan, Room::Usual, None) {
            Err(error) if error.is_no_space() => {
                self.clear(number)?;
                let ballast = self.drop_ballast()?;
                self.try_stage(number, plan, Room::Least, ballast).inspect_err(|_| {
                    let _ = self.clear(number);
                    self.lay_ballast(ballast);
                })
            }
            staged => staged.inspect_err(|_| {
                // Remove the new files to free their space. Removing them is safe, because no
                // journal refers to them yet.
                let _ = self.clear(number);
            }),
        }
    }

    fn try_stage(
        &self,
        number: u64,
        plan: &Plan,
        room: Room,
        ballast: Option<u64>,
    ) -> Result<(Journal, PathBuf)> {
        let disk = self.disk.as_ref();
        let place = place_of(&self.directory, number);
        let above = self.directory.join(names::REPAIR);
        for path in [&above, &place, &place.join(NEW), &place.join(OLD)] {
            create_dir(disk, path)?;
        }
        let mut journal = self
            .places
            .unless_refused(disk, &self.directory, |reach| stage(reach, &place.join(NEW), plan, room))?;
        sync_kept_stores(disk, &self.directory, plan)?;
        journal.ballast = ballast;
        journal.lock.clone_from(&self.old_lock);
        // If a new file's name is already in use, move the existing file to `old/`.
        let mut more = Vec::new();
        let out: BTreeSet<&str> = sort::into_set(journal.out.iter().map(String::as_str));
        for file in journal.put_in.iter().filter(|file| !out.contains(file.name.as_str())) {
            let in_the_way = exists(disk, &self.directory.join(&file.name))?;
            if in_the_way && !mutant::on(Mutant::RepairMovedOver) {
                more.push(file.name.clone());
            }
        }
        more.append(&mut journal.out);
        journal.out = more;
        let text = journal.encode();
        if text.len() as u64 > journal::MAX_BYTES {
            return Err(Error::TooLarge {
                what: Oversized::RepairJournal,
                bytes: text.len() as u64,
                limit: journal::MAX_BYTES,
            });
        }
        if let Some(report) = &plan.report {
            write_file(disk, &place.join(REPORT), report.as_bytes(), report.len() as u64)?;
        }
        write_file(disk, &place.join(JOURNAL_NEXT), text.as_bytes(), text.len() as u64)?;
        sync_dir(disk, &place)?;
        sync_dir(disk, &above)?;
        sync_dir(disk, &self.directory)?;
        Ok((journal, place))
    }

    /// Moves the files that the journal lists. If a move fails, this function undoes the repair,
    /// because the error is not temporary. For example, `repair/` may be on another filesystem, or
    /// a file may be immutable.
    fn finish_or_take_back(&self, number: u64, journal: &Journal) -> Result<Done> {
        let error = match self.finish(number, journal) {
            Err(error) if matches!(error, Error::Io { action: MOVING, .. }) => error,
            finished => return finished,
        };
        let taken_back = self
            .check_kept(number, JOURNAL)
            .and_then(|()| self.begin_undoing(number, JOURNAL))
            .and_then(|_| self.move_back(number, journal));
        if taken_back.is_err() {
            return Err(error);
        }
        let why = format!(
            "{error}. All files are in their old places, and nothing was changed. Find out why the file cannot be \
             moved. Then repair the log again"
        );
        Err(Error::RepairRefused { why })
    }

    /// Moves the files that the journal lists. Skips files that were already moved.
    fn finish(&self, number: u64, journal: &Journal) -> Result<Done> {
        let disk = self.disk.as_ref();
        let place = place_of(&self.directory, number);
        let (new, old) = (place.join(NEW), place.join(OLD));
        // `new/` or `old/` may be missing if someone copied the log after an interrupted repair.
        // Some copy tools skip empty directories.
        for path in [&new, &old] {
            create_dir(disk, path)?;
        }
        let out: BTreeSet<&str> = sort::into_set(journal.out.iter().map(String::as_str));
        for file in &journal.put_in {
            // The old file and the new file can have the same name. Until the old file is moved to
            // `old/`, that name in the log directory refers to the old file.
            let in_place = !out.contains(file.name.as_str()) || exists(disk, &old.join(&file.name))?;
            let here = in_place && exists(disk, &self.directory.join(&file.name))?;
            if !here && !exists(disk, &new.join(&file.name))? {
                let why = format!(
                    "{} is missing, so repair {number} cannot be finished. To undo it, run: log-repair undo {} --apply",
                    names::shell(&new.join(&file.name)),
                    names::shell(&self.directory)
                );
                return Err(Error::RepairRefused { why });
            }
        }
        for name in &journal.out {
            let (here, aside) = (self.directory.join(name), old.join(name));
            if !exists(disk, &aside)? && exists(disk, &here)? {
                rename(disk, &here, &aside)?;
            }
        }
        // A new file must not overwrite an existing file.
        for file in journal.put_in.iter().filter(|file| !out.contains(file.name.as_str())) {
            let here = self.directory.join(&file.name);
            if exists(disk, &new.join(&file.name))? && exists(disk, &here)? {
                let why = format!(
                    "repair {number} cannot continue, because {} already exists. Compare this file with {}, and \
                     move one of the two files away",
                    here.display(),
                    names::shell(&new.join(&file.name))
                );
                return Err(Error::RepairRefused { why });
            }
        }
        // Sync both directories. The moves to `old/` must be durable before the new files are
        // installed.
        sync_dir(disk, &old)?;
        // No crash needs this sync: see `disk::sync_dir` on the source of a move.
        sync_dir(disk, &self.directory)?;
        for file in &journal.put_in {
            let (made, here) = (new.join(&file.name), self.directory.join(&file.name));
            if exists(disk, &made)? {
                rename(disk, &made, &here)?;
            }
        }
        sync_dir(disk, &self.directory)?;
        // No crash needs this sync: see `disk::sync_dir` on the source of a move.
        sync_dir(disk, &new)?;
        rename(disk, &place.join(JOURNAL), &place.join(UNDO))?;
        sync_dir(disk, &place)?;
        let _ = disk.remove_dir(&new);
        tracing::warn!(directory = %self.directory.display(), kept = %old.display(), "repaired");
        Ok(Done {
            number,
            kept: old,
            moved_out: journal.out.clone(),
            put_in: journal.put_in.iter().map(|file| file.name.clone()).collect(),
        })
    }

    /// Reverses every move that the journal lists.
    fn move_back(&self, number: u64, journal: &Journal) -> Result<Undone> {
        let disk = self.disk.as_ref();
        let place = place_of(&self.directory, number);
        let (new, old) = (place.join(NEW), place.join(OLD));
        for path in [&new, &old] {
            create_dir(disk, path)?;
        }
        // No file may move before the start of the undo is durable, even if a killed run began it.
        sync_dir(disk, &place)?;
        let out: BTreeSet<&str> = sort::into_set(journal.out.iter().map(String::as_str));
        for file in &journal.put_in {
            let (here, aside) = (self.directory.join(&file.name), new.join(&file.name));
            // Do not mistake an old file for a new file with the same name. If that name is missing
            // from `old/`, the log directory has the old file.
            let replaced = !out.contains(file.name.as_str()) || exists(disk, &old.join(&file.name))?;
            if replaced && !exists(disk, &aside)? && exists(disk, &here)? {
                rename(disk, &here, &aside)?;
            }
        }
        sync_dir(disk, &new)?;
        // No crash needs this sync: see `disk::sync_dir` on the source of a move.
        sync_dir(disk, &self.directory)?;
        for name in &journal.out {
            let (aside, here) = (old.join(name), self.directory.join(name));
            if exists(disk, &aside)? {
                rename(disk, &aside, &here)?;
            }
        }
        sync_dir(disk, &self.directory)?;
        // No crash needs this sync: see `disk::sync_dir` on the source of a move.
        sync_dir(disk, &old)?;
        self.restore_lock(journal.lock.as_ref());
        manifest::file::remove_if_present(disk, &place.join(UNDOING))?;
        sync_dir(disk, &place)?;
        match self.clear(number) {
            // The undo is done. The next repair deletes what is left.
            Err(error) if error.is_busy_file() => tracing::warn!(%error, "a file of the undone repair stays"),
            Err(error) => return Err(error),
            Ok(_) => {}
        }
        // `MANIFEST.next` needs disk space. So recreate it only after `self.clear` has deleted the
        // repair's files.
        self.lay_ballast(journal.ballast);
        tracing::warn!(directory = %self.directory.display(), number, "a repair was undone");
        Ok(Undone::of(number, journal))
    }

    /// Restores the old content of LOCK. Ignores errors, because the lock does not depend on the
    /// file's content.
    fn restore_lock(&self, old: Option<&OldLock>) {
        let path = self.directory.join(names::LOCK);
        let restored = match old {
            // Write to LOCK only if its content has changed. LOCK may be a hard link, and a write
            // would change the linked file too.
            old if old == read_lock(self.disk.as_ref(), &path).as_ref() => Ok(()),
            None => Ok(()),
            Some(OldLock::Missing) => disk::remove_if_present(self.disk.as_ref(), &path),
            Some(OldLock::Bytes(bytes)) => {
                disk::retry_interrupted(|| self.disk.open(&path, OpenMode::ReadWrite)).and_then(|file| {
                    disk::write_all_at(file.as_ref(), bytes, 0)?;
                    disk::retry_interrupted(|| file.set_length(bytes.len() as u64))
                })
            }
        };
        if let Err(error) = restored {
            tracing::debug!(%error, "LOCK was not restored");
        }
    }

    fn read_journal(&self, number: u64, name: &str) -> Result<Journal> {
        read_journal(self.disk.as_ref(), &self.directory, number, name)
    }

    /// Returns the id for a new repair. Cleans up earlier repairs that stopped before they wrote a
    /// journal. Their ids can be reused.
    pub(crate) fn fresh_number(&self) -> Result<u64> {
        let mut last = 0;
        for number in numbers(self.disk.as_ref(), &self.directory)? {
            let place = place_of(&self.directory, number);
            if exists(self.disk.as_ref(), &place.join(UNDO))? || !self.clear(number)? {
                last = number;
            }
        }
        Ok(last + 1)
    }

    /// Removes the leftover files of repair `number`. Call this function only for a repair without
    /// a journal. The log's original files in `old/` are never removed. Returns whether `old/` was
    /// empty.
    fn clear(&self, number: u64) -> Result<bool> {
        let disk = self.disk.as_ref();
        let place = place_of(&self.directory, number);
        let list = |path: &Path| disk::retry_interrupted(|| disk.list(path)).unwrap_or_default();
        let (new, old) = (place.join(NEW), place.join(OLD));
        let staged = list(&new);
        for entry in &staged {
            manifest::file::remove_if_present(disk, &new.join(&entry.name))?;
        }
        if !staged.is_empty() {
            // Otherwise, a power cut could take back the space that the next steps use.
            sync_dir(disk, &new)?;
        }
        manifest::file::remove_if_present(disk, &place.join(JOURNAL_NEXT))?;
        manifest::file::remove_if_present(disk, &place.join(REPORT))?;
        let clear = list(&old).is_empty();
        if clear {
            manifest::file::remove_if_present(disk, &place.join(REPORTED))?;
        }
        // Remove the directories if they are empty.
        for path in [&new, &old, &place, &self.directory.join(names::REPAIR)] {
            let _ = disk.remove_dir(path);
        }
        Ok(clear)
    }

    /// Removes `MANIFEST.next`, which reserves space for the next MANIFEST. Keeps the file if it
    /// contains a non-zero byte. Returns the length of the removed file.
    fn drop_ballast(&self) -> Result<Option<u64>> {
        let disk = self.disk.as_ref();
        let path = self.directory.join(manifest::NEXT_NAME);
        let Ok(file) = disk::retry_interrupted(|| disk.open(&path, OpenMode::Read)) else { return Ok(None) };
        let length = disk::retry_interrupted(|| file.length())
            .map_err(|error| Error::io("measuring", &path, None, error))?;
        if length > 2 * manifest::MAX_FILE_BYTES {
            return Ok(None);
        }
        let mut bytes = vec![0; usize::try_from(length).unwrap_or(0)];
        let read = disk::read_exact_at(file.as_ref(), &mut bytes, 0);
        if read.is_err() || bytes.iter().any(|byte| *byte != 0) {
            return Ok(None);
        }
        drop(file);
        manifest::file::remove_if_present(disk, &path)?;
        sync_dir(disk, &self.directory)?;
        Ok(Some(length))
    }

    /// Recreates `MANIFEST.next`, which reserves space for the next MANIFEST. Ignores errors,
    /// because the log itself recreates the file later.
    fn lay_ballast(&self, length: Option<u64>) {
        let Some(length) = length else { return };
        let path = self.directory.join(manifest::NEXT_NAME);
        let laid = disk::retry_interrupted(|| self.disk.open(&path, OpenMode::CreateNew))
            .and_then(|file| disk::retry_interrupted(|| file.reserve(length)));
        if let Err(error) = laid {
            tracing::debug!(%error, "no space could be reserved for the next manifest");
        }
    }
}
