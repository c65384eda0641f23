//! Backups of a log, with their history. [`Backups`] is the public handle.
//!
//! A [`vault`] keeps the backups: a [`directory`], or object storage. The other modules work with
//! both. A run is [`save`], which calls [`admit`] and [`gather`], and then [`share`]. A restore is
//! [`choose`], which calls [`points`] and [`join`], and then [`restore`]. Invariants: every record
//! of a finished backup can be restored until a prune removes that backup. All of a copy but its
//! end is from one moment.

mod admit;
mod batches;
pub(crate) mod bytes;
mod choose;
mod directory;
mod folder;
mod gather;
mod history;
mod hold;
mod join;
mod kind;
pub(crate) mod part;
mod points;
#[cfg(feature = "internals")]
mod records;
mod report;
mod restore;
mod save;
mod share;
mod snapshots;
mod source;
mod trail;
pub(crate) mod vault;
mod verify;
#[cfg(feature = "internals")]
pub(crate) mod view;

use std::fmt;
use std::ops::ControlFlow;
use std::path::Path;
use std::sync::Arc;
use std::time::Duration;

use crate::error::{Error, Result};
use crate::log::Log;
use crate::manifest::{ConsumerInfo, State};
use crate::options::Options;
use crate::support::metrics::{self, Timer};
pub use choose::RestorePoint;
pub use report::{Backup, BackupInfo, Verified};
use save::{Run, Saved};
use source::Origin;
use trail::Trail;
use vault::Location;

/// How long a directory keeps a backup after the next one has replaced it.
const DIRECTORY_KEEPS: Duration = Duration::from_secs(7 * 24 * 60 * 60);
/// While the log does not change, shipping still checks the backup after this many rounds.
const MOST_IDLE_ROUNDS: u32 = 60;
/// Shipping verifies one share of the backups in each period of this length.
const VERIFY_EVERY_MILLIS: u64 = 60 * 60 * 1000;

/// What shipping compares to find out whether the log has changed.
type Content = (State, Vec<ConsumerInfo>);

/// The backups of one log, in a directory or in object storage.
///
/// ```
/// # fn main() -> stonelog::Result<()> {
/// # let directory = tempfile::tempdir().unwrap();
/// # let directory = directory.path();
/// use stonelog::{Backups, Log, RestorePoint};
///
/// let log = Log::open(directory.join("orders"))?;
/// let backups = Backups::new(directory.join("backups"));
/// log.append(b"paid 42")?;
/// let first = backups.save(&log)?;
/// log.truncate_back(0)?; // a mistake
/// backups.save(&log)?;
///
/// backups.restore(directory.join("restored"), RestorePoint::backup(first.number))?;
/// assert_eq!(&*Log::open(directory.join("restored"))?.read(0)?, b"paid 42");
/// # log.close()
/// # }
/// ```
///
/// For object storage, use `Backups::in_object_store`. Each method blocks its
/// thread. In async code, call it with `spawn_blocking`.
#[derive(Clone)]
pub struct Backups {
    location: Arc<dyn Location>,
    options: Option<Options>,
    is_forced: bool,
    links: bool,
    keep: Duration,
    held_bytes: Option<u64>,
    on_progress: Arc<dyn Fn(u64, u64) + Send + Sync>,
}

impl fmt::Debug for Backups {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.debug_struct("Backups").field("path", &self.location.path()).finish_non_exhaustive()
    }
}

impl Backups {
    /// The backups in a directory. The directory itself is an ordinary log: the newest backup.
    pub fn new(directory: impl AsRef<Path>) -> Backups {
        let path = directory::DirectoryPath(directory.as_ref().to_path_buf());
        Backups::at(Arc::new(path)).keep(DIRECTORY_KEEPS)
    }

    pub(crate) fn at(location: Arc<dyn Location>) -> Backups {
        Backups {
            location,
            options: None,
            is_forced: false,
            links: false,
            keep: Duration::MAX,
            held_bytes: None,
            on_progress: Arc::new(|_, _| {}),
        }
    }

    /// Sets the disk and the file mode for backups and restored logs. Other options are ignored.
    /// Without this call, a backup uses those of its log.
    #[must_use]
    pub fn options(self, options: Options) -> Backups {
        Backups { options: Some(options), ..self }
    }

    /// Sets how long a backup stays after the next one has replaced it. Each successful save prunes
    /// older backups, except [pinned](BackupInfo::is_pinned) ones. The default is 7 days for a
    /// directory, and `Duration::MAX` for object storage.
    ///
    /// Ages follow the clock of the machine that saves.
    #[must_use]
    pub fn keep(self, keep: Duration) -> Backups {
        Backups { keep, ..self }
    }

    /// Lets a save go on although the log is behind the newest backup, or differs from it. That
    /// backup is then pinned. Also lets a restore go on after damage, to get all intact records. It
    /// then takes an older backup if it must: see [`Backup::skipped`].
    #[must_use]
    pub fn force(self, is_forced: bool) -> Backups {
        Backups { is_forced, ..self }
    }

    /// Uses hard links for sealed stores if the directory is on the log's filesystem. Links need no
    /// space, but one bad block then damages both the log and the backup. Without this option, a
    /// save replaces existing links by copies while 1 GiB plus a tenth of the backup stays free.
    #[must_use]
    pub fn hard_links(self, links: bool) -> Backups {
        Backups { links, ..self }
    }

    /// Makes the log keep the records that these backups lack, up to `most_bytes` of them. The
    /// newest segment counts as within the limit. Without a hold, the log can delete records
    /// between two saves.
    ///
    /// The hold is an [outside consumer](Log::outside_consumer) whose name begins with `backup-`.
    /// So a save needs write access to the log's directory, and `truncate_front` ignores the hold.
    /// The hold stays between saves, until you remove that consumer. A directory has one hold, whichever
    /// path leads to it.
    ///
    /// The log's writer enforces the size, even if the process that saves has died. The limits of
    /// [`Retention`](crate::Retention) for held records also apply.
    ///
    /// A [`Queue`](crate::Queue) obeys the hold too, unless it needs the space for its `max_bytes`
    /// or on a full disk. If it must delete a record that the backups lack, it warns, and ignores
    /// the hold until the next save.
    #[must_use]
    pub fn hold(self, most_bytes: u64) -> Backups {
        Backups { held_bytes: Some(most_bytes), ..self }
    }

    /// Calls `on_progress(finished_bytes, total_bytes)` during a save, a restore or a verification.
    #[must_use]
    pub fn on_progress(self, on_progress: impl Fn(u64, u64) + Send + Sync + 'static) -> Backups {
        Backups { on_progress: Arc::new(on_progress), ..self }
    }

    /// Adds a backup of the log's records, named values, consumers and snapshots. Other threads and
    /// processes can append and truncate meanwhile. The call copies only new bytes, and checks
    /// every record in them. If it is interrupted, all earlier backups stay usable.
    ///
    /// In a directory, the call then verifies a share of the earlier bytes, and heals them from the
    /// log. The share is at least 16 MiB. Calls that are at most a day apart cover all backups in
    /// about a week.
    ///
    /// It refuses a log that lacks or has changed records of the newest backup, unless the log's
    /// own truncation or a restore explains that. If the two share no offset, it cannot tell, and
    /// goes on. It drops a backup early only if other backups have all its records and restore
    /// points. Its memory grows with the records in one segment.
    ///
    /// # Errors
    /// [`Error::BackupRefused`] if the place contains anything but backups of this log, if the log
    /// is behind the newest backup or differs from it, or if another process saved at the same
    /// time. [`Error::Damaged`] if the log is damaged, or if a backup has damage that the log
    /// cannot heal. The new backup was then still made, with every record that is intact in the log
    /// or in the previous backup. The same goes for an error about the file of an outside consumer,
    /// which the backup then lacks. Other errors are [`Error::NoSpace`], [`Error::Locked`],
    /// [`Error::Busy`], [`Error::Poisoned`], [`Error::Closed`] and [`Error::Io`].
    pub fn save(&self, log: &Log) -> Result<Backup> {
        let (core, options) = (log.core()?, self.options_for(log));
        let mut on_progress = |done, total| (self.on_progress)(done, total);
        let mut run = self.run(&options, None);
        let saved = Origin::look(core).and_then(|origin| run.save(origin, &mut on_progress));
        core.run_background();
        self.conclude(log, &mut run, saved)
    }

    /// Returns the error with which [`Backups::save`] would refuse the log. Saves nothing.
    ///
    /// # Errors
    /// See [`Backups::save`].
    pub fn admit(&self, log: &Log) -> Result<()> {
        self.run(&self.options_for(log), None).admit(&Origin::look(log.core()?)?).map(drop)
    }

    /// Saves the log continuously: one round starts in each period `every`. A round sends only the
    /// new bytes. The history keeps one backup for each hour, and every backup that has records
    /// which no other one has. One round in each hour verifies a share of the backups, as
    /// [`Backups::save`] does.
    ///
    /// `on_round` gets the result of each round, and decides whether to go on. After an error, such
    /// as an outage of the target, the next round tries again.
    ///
    /// ```no_run
    /// # fn main() -> stonelog::Result<()> {
    /// use std::{ops::ControlFlow, time::Duration};
    ///
    /// let log = stonelog::Log::open_read_only("/var/lib/orders")?;
    /// stonelog::Backups::new("/mnt/backup/orders").follow(&log, Duration::from_secs(1), |round| {
    ///     if let Err(error) = round {
    ///         eprintln!("{error}");
    ///     }
    ///     ControlFlow::Continue(())
    /// })
    /// # }
    /// ```
    ///
    /// # Errors
    /// Ends with an error that another round cannot cure: [`Error::BackupRefused`],
    /// [`Error::UnsupportedVersion`], [`Error::Replaced`], [`Error::Poisoned`] or
    /// [`Error::Closed`].
    pub fn follow(
        &self,
        log: &Log,
        every: Duration,
        mut on_round: impl FnMut(Result<Backup>) -> ControlFlow<()>,
    ) -> Result<()> {
        let (core, options) = (log.core()?, self.options_for(log));
        let mut run = self.run(&options, Some(Trail::default()));
        let (mut shipped, mut idle_rounds): (Option<(Content, Backup)>, u32) = (None, 0);
        let mut history_bytes = 0;
        loop {
            let timer = Timer::running();
            let mut state = None;
            let origin = core.reads.refresh_following().and_then(|()| Origin::look(core));
            let saved = origin.and_then(|origin| {
                state = Some((origin.capture.state.clone(), origin.outside.clone()));
                idle_rounds = (idle_rounds + 1) % MOST_IDLE_ROUNDS;
                match shipped.take().filter(|(shipped, _)| idle_rounds > 0 && Some(shipped) == state.as_ref())
                {
                    Some((_, report)) => Ok(Some(Saved {
                        report: report.unchanged(),
                        damage: None,
                        outside_failure: origin.outside_failure,
                        stays: false,
                        contents: None,
                    })),
                    None => run.save(origin, &mut |done, total| (self.on_progress)(done, total)),
                }
            });
            core.run_background();
            let is_raced = matches!(saved, Ok(None));
            let mut round = self.conclude(log, &mut run, saved);
            if let Ok(report) = &mut round {
                // Most rounds do not measure the history of object storage.
                history_bytes =
                    Some(report.history_bytes).filter(|bytes| *bytes > 0).unwrap_or(history_bytes);
                report.history_bytes = history_bytes;
            }
            if round.as_ref().is_err_and(is_final) && !is_raced {
                return round.map(drop);
            }
            // Force only the first round. Later, a log that is behind is a new accident.
            run.is_forced &= round.is_err();
            shipped = state.zip(round.as_ref().ok().cloned());
            if on_round(round).is_break() {
                return Ok(());
            }
            crate::support::sync::thread::sleep(every.saturating_sub(timer.elapsed()));
        }
    }

    /// Returns all backups, oldest first.
    ///
    /// # Errors
    /// [`Error::NoLog`] if there is no backup, and [`Error::Io`].
    pub fn list(&self) -> Result<Vec<BackupInfo>> {
        history::list(self.location.as_ref(), &self.own_options())
    }

    /// Copies a backup into a new directory, and checks every record. After an error, call the
    /// method again to continue.
    ///
    /// The first offset, the named values, the consumers and the snapshots all come from one
    /// backup: the newest one at or before `point`. Later backups add the records up to `point`. If
    /// that is impossible, a later backup gives all four. See [`Backup::values_from`] and
    /// [`Backup::has_newer_values`]. A consumer that is past the restored end moves back to it.
    ///
    /// A [`Queue`](crate::Queue) moves its jobs, and deletes their old records. So it is never
    /// restored with the first offset of a later backup, unless it has deleted nothing. With a
    /// [`hold`](Self::hold), the points between two backups work.
    ///
    /// A whole backup is never refused, so check [`Backup::lacks_snapshot`].
    ///
    /// # Errors
    /// [`Error::NoLog`] if there is no backup. [`Error::OutOfRange`] if the offset is below or
    /// above all backups. [`Error::BackupRefused`] if the directory is not empty, if the number
    /// matches no backup, if the offset is inside a batch, or if the backups lack the program's state
    /// at `point`. That error names the nearest points that work, and for a time that is too early,
    /// the earliest one. [`Error::Damaged`] if a backup that `point` may need is
    /// damaged. If an older one can take its place, the error names it, and
    /// [`RestorePoint::backup`] restores it. Other errors are [`Error::NoSpace`] and [`Error::Io`].
    pub fn restore(&self, directory: impl AsRef<Path>, point: RestorePoint) -> Result<Backup> {
        let restore = restore::Restore {
            location: self.location.as_ref(),
            options: &self.own_options(),
            is_forced: self.is_forced,
            directory: directory.as_ref(),
        };
        let backup = restore.run(point, &mut |done, total| (self.on_progress)(done, total))?;
        if !backup.skipped.is_empty() {
            tracing::warn!(skipped = ?backup.skipped, "newer backups are damaged, so an older one was restored");
        }
        if backup.lacks_snapshot {
            tracing::warn!(offsets = ?backup.offsets, "the restored log has no snapshot of its earlier records");
        }
        if backup.may_lack_jobs {
            tracing::warn!(offsets = ?backup.offsets, "the restored queue lacks the jobs of its earlier records");
        }
        Ok(backup)
    }

    /// Reads every record and snapshot of every backup, and checks that a program can load its
    /// state. If `source` is set, heals damaged files from that log, as far as it still has their
    /// bytes.
    ///
    /// # Errors
    /// [`Error::NoLog`] if there is no backup, [`Error::Locked`] and [`Error::Io`]. Damage is not
    /// an error: see [`Verified::damage`].
    pub fn verify(&self, source: Option<&Log>) -> Result<Verified> {
        let options = source.map_or_else(|| self.own_options(), |log| self.options_for(log));
        let origin = source.map(|log| Origin::look(log.core()?)).transpose()?;
        let mut on_progress = |done, total| (self.on_progress)(done, total);
        verify::verify(self.location.as_ref(), &options, origin.as_ref(), &mut on_progress)
    }

    /// Deletes the backups `numbers`, even pinned ones, and all bytes that no other backup needs.
    /// Returns the number of freed bytes.
    ///
    /// # Errors
    /// [`Error::BackupRefused`] if a number is unknown, or names the newest intact backup. Other
    /// errors are [`Error::NoLog`], [`Error::Locked`], [`Error::Busy`] and [`Error::Io`].
    pub fn prune(&self, numbers: &[u64]) -> Result<u64> {
        history::prune(self.location.as_ref(), &self.own_options(), numbers)
    }

    fn own_options(&self) -> Options {
        self.options.clone().unwrap_or_default()
    }

    fn options_for(&self, log: &Log) -> Options {
        let mut options = self.options.clone().unwrap_or_else(|| Options::new().disk(log.outer_disk()));
        options.file_mode =
            options.file_mode.or(log.core().ok().and_then(|core| core.shared.options.file_mode));
        options
    }

    fn run<'a>(&'a self, options: &'a Options, trail: Option<Trail>) -> Run<'a> {
        Run {
            location: self.location.as_ref(),
            options,
            is_forced: self.is_forced,
            links: self.links,
            trail,
            held_bytes: self.held_bytes,
            hold: None,
            kinds: kind::Kinds::default(),
            first_new: 0,
            verified_millis: None,
        }
    }

    /// Reports the result of a run, and prunes and verifies the backups after a faultless one.
    fn conclude(&self, log: &Log, run: &mut Run<'_>, saved: Result<Option<Saved>>) -> Result<Backup> {
        let place = &log.core()?.shared.place;
        let why = "another process made a backup or pruned at the same time. Try again";
        let raced = || Error::save_refused(&self.location.path(), why);
        let failed = |_: &Error| metrics::backup_failed(&place.directory);
        let Saved { mut report, damage, outside_failure, stays, contents } =
            saved.and_then(|saved| saved.ok_or_else(raced)).inspect_err(failed)?;
        let now = place.disk.now_millis();
        damage.map_or(Ok(()), |damage| Err(damage.into())).inspect_err(failed)?;
        metrics::backed_up(&place.directory, now, report.offsets.end);
        if !report.missed.is_empty() {
            tracing::warn!(offsets = ?report.missed, "the log deleted records before a backup copied them");
        }
        let oldest = u64::try_from(self.keep.as_millis()).ok().and_then(|keep| now.checked_sub(keep));
        if let Some(oldest) = oldest.filter(|_| stays) {
            tracing::info!(to = %self.location.path().display(), ?report, "backed up");
            match history::expire(run.location, run.options, oldest) {
                Ok(freed) => report.history_bytes = report.history_bytes.saturating_sub(freed),
                Err(error) => tracing::warn!(%error, "expired backups could not be pruned yet"),
            }
        }
        // This follows the prune. Otherwise a damaged old backup would fail each run, and never
        // expire.
        let is_due = run.verified_millis.is_none_or(|last| now.abs_diff(last) >= VERIFY_EVERY_MILLIS);
        if let Some(contents) = contents.filter(|_| is_due) {
            run.verified_millis = Some(now);
            let healed = share::verify_next(run.location, run.options, log.core()?, contents, now);
            report.healed = healed.inspect_err(failed)?;
        }
        for damage in &report.healed {
            tracing::warn!(%damage, "a backup was damaged, and has been healed from the log");
        }
        outside_failure.map_or(Ok(report), Err).inspect_err(failed)
    }
}

/// Whether another round of shipping would fail in the same way.
fn is_final(error: &Error) -> bool {
    matches!(
        error,
        Error::BackupRefused { .. }
            | Error::UnsupportedVersion { .. }
            | Error::Poisoned { .. }
            | Error::Closed
            | Error::Replaced { .. }
            | Error::Forked { .. }
    )
}
