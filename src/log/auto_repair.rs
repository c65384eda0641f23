//! Repairs a log while it opens, keeps the report of that repair, and frees the files that it has replaced.
//!
//! Invariant: a repair begins only after the failed opening has released the lock.

use std::path::Path;

use crate::engine::open::{self, Opened};
use crate::error::{Error, Result};
use crate::log::Log;
use crate::options::{AutoRepair, Options};
use crate::recovery::redo::PartSource;
use crate::repair::automatic::{self, Repaired, reports};

impl Options {
    /// Lets [`open`](Options::open) repair a log, as `log-repair` would, where nobody can run that tool.
    /// It does so only if it would otherwise return [`Error::Damaged`], or a read-only log.
    ///
    /// [`Log::repaired`](crate::Log::repaired) then says what was lost. A repair reads the whole log. It
    /// moves the files that it replaces to `repair/`, and keeps those of the last four automatic repairs.
    /// Above 64 MiB, it keeps fewer, but always those of the last one.
    ///
    /// On a full disk, the repair corrects stores in place, and uses the space that the log has
    /// reserved. If the log needs more, it deletes the replaced files, with a warning. The repair needs
    /// about 32 KiB from these sources, room for the records that it restores to a store that was cut,
    /// and room for a copy of a store that was renamed or shifted. Otherwise, `open` returns [`Error::NoSpace`].
    ///
    /// ```
    /// # fn main() -> Result<(), Box<dyn std::error::Error>> {
    /// # let directory = tempfile::tempdir()?;
    /// use stonelog::{AutoRepair, Log, Options};
    ///
    /// Log::open(directory.path())?.append("21.5 degrees")?;
    /// std::fs::remove_file(directory.path().join("MANIFEST"))?;
    ///
    /// let log = Options::new().auto_repair(AutoRepair::AcceptLoss).open(directory.path())?;
    /// if let Some(repaired) = log.repaired()? {
    ///     assert!(repaired.lost.is_empty() && repaired.lost_values);
    ///     eprintln!("{repaired}"); // or tell your server
    ///     log.acknowledge_repair()?;
    /// }
    /// assert_eq!(&*log.read(0)?, b"21.5 degrees");
    /// # Ok(log.close()?)
    /// # }
    /// ```
    ///
    /// - After a crash, the next `open` completes the repair. It leaves a person's unfinished
    ///   repair to that person.
    /// - It never guesses, so a record with a flipped bit is lost to it. An operator can still accept the
    ///   guess afterwards, with `log-repair repair --accept-guess`. [`Repaired::notes`] names such records.
    /// - It never touches the files of another program, or those of a later format version.
    /// - If the newest store is lost, the log skips more offsets than that store can have had, so
    ///   that it reuses none. Keep [`Options::segment_bytes`] the same for that.
    /// - `open` does not read sealed segments, so it does not notice a damaged record in one.
    ///   Reading that record gives [`Error::Damaged`].
    pub fn auto_repair(mut self, repair: AutoRepair) -> Options {
        self.auto_repair = repair;
        self.repair = (repair != AutoRepair::Never).then_some(automatic::repair);
        self
    }

    pub(super) fn open_or_repair(&self, directory: &Path, source: &dyn PartSource) -> Result<Opened> {
        let opened = self.open_with_room(directory, source);
        let needs_repair = match &opened {
            Ok(opened) => opened.is_read_only(),
            Err(error) => matches!(error, Error::Damaged(_) | Error::RepairUnfinished { .. }),
        };
        let Some(repair) = self.repair.filter(|_| needs_repair) else { return opened };
        // A log that damage has made read-only holds the lock, which the repair needs.
        drop(opened);
        repair(self, directory)?;
        // If no repair was allowed, this gives the first result again.
        self.open_with_room(directory, source)
    }

    /// The files that automatic repairs have kept must not keep a log from starting on a full disk.
    fn open_with_room(&self, directory: &Path, source: &dyn PartSource) -> Result<Opened> {
        let opened = match open::open(self, directory, source) {
            Err(Error::NoSpace { needed, .. })
                if self.is_disk_the_limit(needed, directory) && automatic::make_room(self, directory)? =>
            {
                open::open(self, directory, source)?
            }
            opened => opened?,
        };
        if let Err(error) = self.free_space_for(&opened, directory) {
            tracing::warn!(%error, "the files of earlier repairs could not be deleted");
        }
        Ok(opened)
    }

    /// Those files also go if the log could store no commit, or if they fill more of the disk than the log.
    fn free_space_for(&self, opened: &Opened, directory: &Path) -> Result<()> {
        let disk = opened.place().disk.as_ref();
        let inside = &opened.place().directory;
        let is_cramped = if opened.lacks_ballast() {
            self.is_disk_the_limit(0, directory)
        } else {
            let is_full = !opened.is_read_only() && self.is_nearly_full(0, directory);
            is_full && reports::old_bytes(disk, inside)? > opened.bytes()
        };
        if is_cramped { reports::give_way(disk, inside).map(drop) } else { Ok(()) }
    }

    /// A queue also gets `NoSpace` from its own size, for which `repair/` does not count.
    fn is_disk_the_limit(&self, needed: u64, directory: &Path) -> bool {
        self.retention.queue_share.is_none() || self.is_nearly_full(needed, directory)
    }

    /// A disk that cannot tell its free space does not count as full.
    fn is_nearly_full(&self, needed: u64, directory: &Path) -> bool {
        const MARGIN_BYTES: u64 = 1 << 20;
        let free = self.disk.free_space(directory).ok().flatten();
        free.is_some_and(|free| free < needed.saturating_add(MARGIN_BYTES))
    }
}

impl Log {
    /// Says what the [automatic repairs](Options::auto_repair) of this log have lost. Returns `None` if
    /// there was no such repair since the last [`Log::acknowledge_repair`].
    ///
    /// The report is on the disk before the repair changes a file. So a program that crashes right after
    /// a repair gets the report at its next start.
    ///
    /// # Errors
    /// [`Error::Io`].
    pub fn repaired(&self) -> Result<Option<Repaired>> {
        let place = &self.core()?.shared.place;
        reports::unacknowledged(place.disk.as_ref(), &place.directory)
    }

    /// Tells the log that the program has acted on the report of [`Log::repaired`], which then returns
    /// `None`. The change is durable when this call returns.
    ///
    /// # Errors
    /// [`Error::Io`], [`Error::Poisoned`], [`Error::Closed`] and [`Error::ReadOnly`].
    pub fn acknowledge_repair(&self) -> Result<()> {
        let core = self.core()?;
        core.check_writable()?;
        let place = &core.shared.place;
        reports::acknowledge(place.disk.as_ref(), &place.directory)
    }
}
