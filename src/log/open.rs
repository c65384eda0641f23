//! Opens a log as its options say: waits for the lock, repairs, and keeps the report of a repair.
//!
//! Invariant: each attempt releases the lock when it fails, and leaves files that the next attempt, or
//! any other process, can go on with.

use std::path::Path;
use std::time::Duration;

use crate::engine::open::{self, Opened};
use crate::error::{Error, Result};
use crate::log::Log;
use crate::options::{AutoRepair, Options};
use crate::recovery::redo::PartSource;
use crate::recovery::verdict::Verdict;
use crate::repair::automatic::{self, Repaired, reports};
use crate::support::metrics::Timer;
use crate::support::sync::deadline::Deadline;
use crate::support::sync::thread;

/// The pause between two attempts doubles from the first value to the second. The system has no call that
/// waits for a lock only up to a time.
const SHORTEST_PAUSE: Duration = Duration::from_millis(1);
const LONGEST_PAUSE: Duration = Duration::from_millis(8);

impl Options {
    /// Opens the log in `directory` for reading and writing. Creates a new log if the directory
    /// contains none, unless you turn off [`Options::create_if_missing`].
    ///
    /// The call locks the log, ignores unknown files, and rebuilds a missing or wrong index. The
    /// log does not store its options, except [`Options::first_offset`], so you can change them
    /// each time.
    ///
    /// In a directory without a log, a `LOCK` counts as another program's if it has more than 11
    /// bytes, or if it is text such as `locked`. Stonelog writes only a process id there.
    ///
    /// # Errors
    /// Returns [`Error::InvalidOption`] if a new log would overwrite another program's `LOCK` or
    /// `MANIFEST.next`. Also returns [`Error::NoLog`],
    /// [`Error::Locked`] (see [`Options::lock_timeout`]), [`Error::Damaged`] (see
    /// [`DamagePolicy`](crate::DamagePolicy) and [`Options::auto_repair`]),
    /// [`Error::NoSpace`], [`Error::InvalidOption`], [`Error::UnsupportedVersion`], or
    /// [`Error::Io`].
    pub fn open(self, directory: impl AsRef<Path>) -> Result<Log> {
        self.check()?;
        let opening = Timer::start();
        let journal = self.journal.shared()?;
        let opened = self.open_when_free(directory.as_ref(), &self.journal);
        // The advice for one of the log's files needs an open log.
        let opened = opened.map_err(|error| error.of_directory(directory.as_ref()))?;
        if let (Some(journal), Some(member)) = (journal, opened.replayed) {
            journal.release(member);
        }
        let log = Log::serve(opened, self.disk_to_use(), journal)?;
        let recovery = log.recovery();
        log.handle.core.shared.metrics.opened(&opening, !recovery.clean && !recovery.begun);
        if self.retention.held.any() && !self.retention.usual.any() {
            tracing::warn!(directory = %directory.as_ref().display(),
                "max_held_bytes and max_held_age have no effect without another limit. Also set max_bytes, \
                 max_age or max_records");
        }
        if self.retention.usual.age.or(self.retention.held.age).is_some() {
            log.core()?.check_clock()?;
        }
        // A file with damage or with an unfinished write stays where the report says that it is.
        if recovery.verdict == Verdict::Clean && recovery.cut.is_empty() && recovery.damaged.is_empty() {
            log.core()?.reclaim()?;
        }
        Ok(log)
    }

    /// Opens the log in `directory` for reading only. This call takes no lock, so another process
    /// can write to the log while you read it. The call writes nothing, so it works on read-only
    /// media. Readers see only records that are known to be durable.
    ///
    /// - The call works at any rate of writes, and never waits for the writer.
    /// - A follower keeps working if the writer crashes, restarts, or truncates the log. It can
    ///   still return a record within 50 microseconds of its truncation.
    /// - With `Durability::Interval` and `Manual`, the newest records may stay invisible until the
    ///   writer's next write or commit.
    /// - The log closes deleted files within two seconds, even if nobody uses it.
    ///
    /// # Errors
    /// Returns [`Error::NoLog`], [`Error::Damaged`], [`Error::UnsupportedVersion`], or [`Error::Io`].
    pub fn open_read_only(self, directory: impl AsRef<Path>) -> Result<Log> {
        self.check()?;
        self.journal.shared()?;
        let opened = open::open_read_only(&self, directory.as_ref(), &self.journal)?;
        Log::serve(opened, self.disk_to_use(), None)
    }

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

    fn open_when_free(&self, directory: &Path, source: &dyn PartSource) -> Result<Opened> {
        let deadline = Deadline::after(self.lock_timeout);
        let is_taken = |error: &Error| matches!(error, Error::Locked { .. }) || error.is_busy_file();
        let mut pause = SHORTEST_PAUSE;
        loop {
            match self.open_or_repair(directory, source) {
                Err(error) if is_taken(&error) && !deadline.left().is_zero() => {
                    thread::sleep(pause.min(deadline.left()));
                    pause = LONGEST_PAUSE.min(pause * 2);
                }
                opened => return opened,
            }
        }
    }

    fn open_or_repair(&self, directory: &Path, source: &dyn PartSource) -> Result<Opened> {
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
