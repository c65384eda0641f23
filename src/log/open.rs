//! Opens a log as its options say: waits for the lock, and connects the log to its journal.
//!
//! Invariant: each attempt releases the lock when it fails, and leaves files that the next attempt, or
//! any other process, can go on with.

use std::path::Path;
use std::time::Duration;

use crate::engine::open::{self, Opened};
use crate::error::{Error, Result};
use crate::log::Log;
use crate::options::Options;
use crate::recovery::redo::PartSource;
use crate::recovery::verdict::Verdict;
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
        // In the background, this could come after the program's first read or backup, or after its end.
        if self.retention.usual.age.is_some() {
            log.core()?.apply_max_age();
            log.core()?.check_poison()?;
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

    fn open_when_free(&self, directory: &Path, source: &dyn PartSource) -> Result<Opened> {
        let deadline = Deadline::after(self.lock_timeout);
        let is_taken = |error: &Error| matches!(error, Error::Locked { .. }) || error.is_busy_file();
        let mut pause = SHORTEST_PAUSE;
        loop {
            let attempt = cfg_select! {
                feature = "repair" => self.open_or_repair(directory, source),
                _ => open::open(self, directory, source),
            };
            match attempt {
                Err(error) if is_taken(&error) && !deadline.left().is_zero() => {
                    thread::sleep(pause.min(deadline.left()));
                    pause = LONGEST_PAUSE.min(pause * 2);
                }
                opened => return opened,
            }
        }
    }
}
