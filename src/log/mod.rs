//! The public type for a log.
//!
//! The methods of `Log` are thin wrappers around the engine. Invariant: a method reports a record
//! as durable only after the engine has synced the record.

mod append;
#[cfg(feature = "repair")]
mod auto_repair;
mod batches;
mod consumer;
mod consumer_file;
mod damage;
mod follower;
#[cfg(any(feature = "queue", feature = "streams"))]
mod for_queue;
pub(crate) mod internals;
#[cfg(feature = "repair")]
pub(crate) mod journal;
mod journal_setting;
mod open;
mod prefetch;
mod reader;
mod record;
mod scrub;
mod snapshot;
mod stats;
mod submit;
mod ticket;
pub(crate) mod times;

pub use batches::Batches;
pub use consumer::Consumer;
pub use follower::Follower;
#[cfg(any(feature = "queue", feature = "streams"))]
pub(crate) use for_queue::{Alarm, BackupHold};
use journal_setting::OpenJournal;
pub use reader::{Reader, Records};
pub use record::{Record, RecordRef};
pub use scrub::Scrub;
pub use snapshot::{Snapshot, SnapshotInfo, SnapshotWriter};
pub use stats::{SegmentInfo, Stats};
pub use submit::Submit;
pub use ticket::Ticket;
pub(crate) use times::nanos_of;

use std::ops::{Bound, Range, RangeBounds};
use std::path::Path;
use std::sync::{Arc, Weak};

use crate::change::Change;
use crate::disk::{Disk, DiskLock, map_limit};
use crate::engine::open::Opened;
use crate::engine::{Core, CoreRef, Delays, Work};
use crate::error::{Error, Result};
use crate::manifest::ConsumerInfo;
use crate::options::Options;
use crate::position::Position;
use crate::recovery::Recovery;
use crate::support::sync::{Mutex, lock};

/// An open log. Cloning a `Log` is cheap, and all clones use the same log. Several threads can use
/// a `Log` at the same time.
///
/// Calls that change, sync, close or back up the log take effect in the order in which they were
/// made. This includes calls that do not wait, such as [`Log::start`] and [`Log::submit`]. Reads
/// show only what has taken effect.
///
/// When the last clone is dropped, the log is closed. To see errors from closing, call
/// [`Log::close`] before the drop.
///
/// Readers and tickets do not keep the log open. You can rename its directory, except on Windows,
/// or change the working directory.
#[derive(Debug, Clone)]
pub struct Log {
    handle: Arc<Handle>,
}

#[derive(Debug)]
struct Handle {
    core: CoreRef,
    recovery: Recovery,
    lock: Mutex<Option<Box<dyn DiskLock>>>,
    /// The result of the first call of `close`. `None` means that the log is open.
    closed: Mutex<Option<Result<()>>>,
    /// The `Disk` from `Options`. Backups need it, because the engine's own `Disk` cannot write
    /// outside the log's directory.
    disk: Arc<dyn Disk>,
    /// The snapshots that a load has found damaged. The next snapshot replaces them first.
    damaged_snapshots: Mutex<Vec<u64>>,
}

impl Drop for Handle {
    fn drop(&mut self) {
        if !self.core.is_ours() {
            // Do not close the log in a forked child, because the lock belongs to the parent
            // process.
            std::mem::forget(std::mem::take(&mut self.lock));
            return;
        }
        if self.core.reads.is_live() {
            if self.closed.lock().is_ok_and(|closed| closed.is_some()) {
                self.core.shared.tasks.users.end();
            }
            // Leave a read-only log open, so that its followers can continue.
            return;
        }
        // The turn of `start_close` can drop the last handle, and must not wait for itself.
        if self.closed.lock().is_ok_and(|closed| closed.is_none()) {
            self.core.await_earlier_calls();
        }
        if let Err(error) = self.close() {
            tracing::warn!(%error, directory = %self.core.shared.place.directory.display(),
                "the log was dropped, but could not be closed cleanly");
        }
        // Wait until the background threads stop using this log. While they have files open, the
        // user cannot unmount the filesystem.
        self.core.shared.tasks.users.end();
    }
}

impl Handle {
    fn close(&self) -> Result<()> {
        self.core.check()?;
        let mut closed = lock(&self.closed);
        if let Some(outcome) = &*closed {
            return outcome.clone();
        }
        // `close` stops all appends, even if it fails. So it is always safe to release the file
        // lock afterwards.
        let outcome = self.core.close();
        lock(&self.lock).take();
        *closed = Some(outcome.clone());
        drop(closed);
        self.core.shared.wake_followers();
        outcome
    }
}

impl Log {
    /// Opens the log in `directory` for reading and writing, with the default [`Options`]. Creates
    /// a new log if the directory contains none.
    ///
    /// # Errors
    /// See [`Options::open`].
    pub fn open(directory: impl AsRef<Path>) -> Result<Log> {
        Options::new().open(directory)
    }

    /// Opens the log in `directory` in read-only mode, with the default [`Options`].
    ///
    /// # Errors
    /// See [`Options::open_read_only`].
    pub fn open_read_only(directory: impl AsRef<Path>) -> Result<Log> {
        Options::new().open_read_only(directory)
    }

    fn serve(opened: Opened, disk: Arc<dyn Disk>, journal: Option<&dyn OpenJournal>) -> Result<Log> {
        let journal = journal.filter(|_| !opened.is_read_only());
        let membership = journal.map(|journal| journal.admit(opened.place())).transpose()?;
        let core = Core::serve(opened.parts, membership, journal.and_then(OpenJournal::rounds))?;
        if core.shared.place.use_maps {
            let owner: Weak<Core> = Arc::downgrade(&core);
            map_limit::add_owner(owner);
        }
        let mut recovery = opened.recovery;
        if opened.needs_refresh {
            core.reads.refresh()?;
            recovery.refreshed(core.shared.durable_end());
        }
        let handle = Handle {
            core: CoreRef::new(core),
            recovery,
            lock: Mutex::new(opened.lock),
            closed: Mutex::new(None),
            disk,
            damaged_snapshots: Mutex::default(),
        };
        Ok(Log { handle: Arc::new(handle) })
    }

    /// Returns the engine. Fails in a forked child process. Every method must call `core` before it
    /// waits or takes a lock.
    #[inline]
    pub(crate) fn core(&self) -> Result<&Arc<Core>> {
        self.handle.core.check()
    }

    /// Makes all previously written records and named values durable.
    ///
    /// # Errors
    /// [`Error::Poisoned`] and [`Error::Io`]. After an error, it is unknown whether the records and
    /// named values are durable. If a disk error has undone a lazy change, or a call whose ticket
    /// has not reported the error, this call returns that error once.
    pub fn sync(&self) -> Result<()> {
        let synced = self.core()?.sync();
        self.core()?.run_background();
        synced
    }

    /// Hands all earlier records to the operating system, without a sync. They then survive a kill
    /// of the process, but not a power cut. [`Options::write_through`] does that in each append.
    ///
    /// It does not store lazy named values. It syncs only to keep [`Options::max_unsynced_bytes`].
    /// With [`Durability::Always`](crate::Durability::Always), it is the same as [`Log::sync`].
    ///
    /// ```
    /// # fn main() -> Result<(), Box<dyn std::error::Error>> {
    /// # let directory = tempfile::tempdir()?;
    /// use stonelog::{Durability, Options};
    ///
    /// let log = Options::new().durability(Durability::Manual).open(directory.path())?;
    /// log.append("21.5 degrees")?;
    /// log.append("21.6 degrees")?;
    /// log.flush()?; // both survive a kill
    /// assert_eq!(log.durable_end(), 0);
    /// # Ok(log.close()?)
    /// # }
    /// ```
    ///
    /// # Errors
    /// [`Error::Poisoned`], after a failed write or sync. The records from [`Log::durable_end`] on may
    /// then be lost. With `Always`, see [`Log::sync`].
    pub fn flush(&self) -> Result<()> {
        let flushed = self.core()?.flush();
        self.core()?.run_background();
        flushed
    }

    /// Starts a [`Log::sync`], but does not wait for it. The ticket completes when the sync has
    /// finished.
    ///
    /// # Errors
    /// [`Error::Poisoned`].
    pub fn start_sync(&self) -> Result<Ticket<()>> {
        let (group, work) = self.core()?.start_sync()?;
        Ok(Ticket::new(self.handle.core.clone(), group, work, ()))
    }

    /// Reads the record at `offset`.
    ///
    /// # Errors
    /// Returns [`Error::OutOfRange`] if no visible record has this offset. By default, only durable
    /// records are visible. Other errors are [`Error::Damaged`], [`Error::Lost`], and
    /// [`Error::Io`].
    #[inline]
    pub fn read(&self, offset: u64) -> Result<Record> {
        Record::read(&self.handle.core, offset)
    }

    /// Iterates over the records in a range of offsets. If the range has no start, the iteration
    /// begins at the first record. If the start is before the first record, the iterator returns
    /// [`Error::OutOfRange`]. For a range of times, see [`Log::records_between`].
    ///
    /// `rev` reads backwards, and `last` does not scan the log. [`Records::batches`] returns whole
    /// batches.
    pub fn records(&self, range: impl RangeBounds<u64>) -> Records {
        let start = match range.start_bound() {
            Bound::Included(start) => *start,
            Bound::Excluded(start) => start.saturating_add(1),
            Bound::Unbounded => self.handle.core.shared.view().front,
        };
        let end = match range.end_bound() {
            Bound::Included(end) => end.saturating_add(1),
            Bound::Excluded(end) => *end,
            Bound::Unbounded => u64::MAX,
        };
        Records::new(self.reader(start), end)
    }

    /// Returns a reader that begins at the offset `from`. A reader is the fastest way to read many
    /// records, because it does not copy them. If `from` is before the first record, the first read
    /// returns [`Error::OutOfRange`].
    pub fn reader(&self, from: u64) -> Reader {
        Reader::new(self.handle.core.clone(), from)
    }

    /// Updates a read-only log with the records that another process has appended. Afterwards, you
    /// can read the new records, and [`Log::offsets`] includes them. A waiting [`Follower`] finds
    /// new records automatically, so it does not need `refresh`.
    ///
    /// # Errors
    /// Returns [`Error::Damaged`] or [`Error::Io`]. Returns [`Error::Replaced`] if there are no new
    /// records, and the log's path now names another directory.
    pub fn refresh(&self) -> Result<()> {
        self.core()?.reads.refresh_following()
    }

    /// Returns a follower that begins at the offset `from`. A follower returns only durable
    /// records. At the end of the log, the follower waits for new records. This call does the same
    /// as `log.reader(from).follow()`. If `from` is outside the log's `start..=end`, the first read
    /// returns [`Error::OutOfRange`].
    pub fn follow(&self, from: u64) -> Follower {
        self.reader(from).follow()
    }

    /// Returns the position of the record at `offset`. To continue at this record later, save the
    /// position and pass it to [`Log::resume`].
    pub fn position(&self, offset: u64) -> Position {
        let epoch = self.handle.core.shared.view().history.current().id;
        Position { uuid: self.handle.core.shared.place.uuid, epoch, offset }
    }

    /// Returns a reader that continues at a saved position. `truncate_back(end)` invalidates all
    /// saved positions whose offset is above `end`.
    ///
    /// The log remembers 257 epochs, which are its histories between truncations at the end. It
    /// rejects a position from an older one.
    ///
    /// # Errors
    /// If the position is invalid, returns [`Error::PositionMismatch`], which contains the reason.
    /// Returns [`Error::OutOfRange`] if the position is beyond the end of the log. You get the same
    /// error if `truncate_front` removed the record at the position.
    pub fn resume(&self, position: Position) -> Result<Reader> {
        self.resume_known(position).or_else(|_| {
            // Refresh and retry, because another process may have written new records.
            self.core()?.reads.refresh()?;
            self.resume_known(position)
        })
    }

    fn resume_known(&self, position: Position) -> Result<Reader> {
        let core = self.core()?;
        // Create the reader before checking `position`. This order lets the reader detect a
        // truncation that happens right after the check.
        let reader = self.reader(position.offset);
        let view = core.shared.view();
        let fits = view.history.check(&core.shared.place.uuid, position, view.front);
        fits.map_err(|why| Error::PositionMismatch { position, why })?;
        let offsets = view.front..core.shared.ends.next();
        if offsets.contains(&position.offset) || position.offset == offsets.end {
            return Ok(reader);
        }
        Err(Error::out_of_range(position.offset, offsets))
    }

    /// Returns the consumer with this name. A new consumer is not saved on disk until you commit
    /// its position. On a read-only log, you can read the position, but not change it.
    ///
    /// # Errors
    /// Returns [`Error::InvalidOption`] if the name is empty. Returns [`Error::TooLarge`] if the
    /// name has more than 200 bytes.
    pub fn consumer(&self, name: &str) -> Result<Consumer> {
        Consumer::new(self.handle.core.clone(), name)
    }

    /// Returns a consumer that works on a read-only log, while another process writes to it. The
    /// consumer keeps its position in a small file in the log's directory, so it needs write access.
    ///
    /// Its [hold](Consumer::hold) stops [retention](crate::Retention) and
    /// [`commit_and_truncate`](SnapshotWriter::commit_and_truncate), but not `truncate_front`. Its
    /// calls wait for the disk, even [`Consumer::start_commit`]. Run one process for each name.
    ///
    /// # Errors
    /// The errors of [`Log::consumer`]. Returns [`Error::InvalidOption`] if the writer has a consumer
    /// with this name.
    pub fn outside_consumer(&self, name: &str) -> Result<Consumer> {
        self.consumer(name)?.outside()
    }

    /// Returns all consumers, sorted by name.
    ///
    /// # Errors
    /// [`Error::Forked`].
    pub fn consumers(&self) -> Result<Vec<ConsumerInfo>> {
        self.core()?.consumers()
    }

    /// Returns the first readable offset at or after `offset`. Skips only records that are already
    /// known to be damaged or lost. If no readable record follows, returns the end of the log.
    pub fn readable_from(&self, offset: u64) -> u64 {
        // Load `visible_end` before the view. Otherwise, `end` could point into a new segment that
        // is missing from the view.
        let end = self.handle.core.shared.visible_end();
        self.handle.core.shared.view().readable_from(offset, end)
    }

    /// Returns the offsets that repairs have given up, in order. Reading one gives [`Error::Lost`]. This
    /// call does no I/O.
    ///
    /// ```
    /// # fn main() -> Result<(), Box<dyn std::error::Error>> {
    /// # let directory = tempfile::tempdir()?;
    /// use stonelog::{AutoRepair, Options};
    ///
    /// let log = Options::new().segment_bytes(4096).open(directory.path())?;
    /// log.append_batch([[0; 1400]; 2])?;
    /// log.append([0; 1400])?; // begins a second segment
    /// assert!(log.lost_offsets().is_empty());
    /// drop(log);
    ///
    /// std::fs::remove_file(directory.path().join("0000000000000001.store"))?;
    /// let log = Options::new().auto_repair(AutoRepair::AcceptLoss).open(directory.path())?;
    /// assert_eq!(log.lost_offsets(), [0..2]);
    /// # Ok(log.close()?)
    /// # }
    /// ```
    pub fn lost_offsets(&self) -> Vec<Range<u64>> {
        self.handle.core.shared.view().lost.iter().collect()
    }

    /// Like [`Log::readable_from`], but for reading backwards. Returns the offset after the last
    /// readable record below `end`, or the start of the log if there is none. So after an error at
    /// `offset`, go on with `log.records(..log.readable_before(offset)).rev()`.
    pub fn readable_before(&self, end: u64) -> u64 {
        // See `readable_from` for the order.
        let end = end.min(self.handle.core.shared.visible_end());
        self.handle.core.shared.view().readable_before(end)
    }

    /// Removes the records below `offset`. The change is durable when this call returns. If a
    /// segment has no records left, a background thread deletes its files. On a full disk, the
    /// files are deleted immediately instead.
    ///
    /// The call does more if the oldest remaining segment has 4 MiB of removed records, or half of
    /// `segment_bytes`. If at most 8 MiB stay, and at most a third of the removed size, it copies
    /// them to a new file while appends wait. Otherwise, or if the disk is too full, it seals the
    /// segment, so that a later truncation deletes it. An empty log also deletes a smaller segment,
    /// when you open it or when the disk is full.
    ///
    /// A reader or a [`Record`] keeps the space of its file in use, until it moves on or is
    /// dropped.
    ///
    /// # Errors
    /// Returns [`Error::OutOfRange`] if `offset` is beyond the end of the log. To restart the log
    /// at an offset beyond its end, use [`Log::reset_to`]. Returns [`Error::HeldBack`] if
    /// `Consumer::hold` protects the records. Other errors are [`Error::Poisoned`],
    /// [`Error::NoSpace`], [`Error::Io`], [`Error::Closed`], and [`Error::ReadOnly`].
    pub fn truncate_front(&self, offset: u64) -> Result<()> {
        self.change(Change::truncate_front(offset))
    }

    /// Deletes old records according to [`Options::retention`], and returns their offsets. If the
    /// call deletes all records, it also deletes the active segment. Retention also runs
    /// by itself: when the log opens or seals a segment, and on the timer of `max_age`. The result omits
    /// the records that such a run has deleted. See [`Retention`](crate::Retention).
    ///
    /// # Errors
    /// See [`Log::truncate_front`].
    pub fn retain(&self) -> Result<Range<u64>> {
        self.core()?.await_earlier_values();
        let removed = self.core()?.retain();
        self.core()?.run_background();
        removed
    }

    /// Reads all durable records at a limited rate, and reports any damage. Call it regularly, so
    /// that you find damage while a backup or replica still has the records.
    ///
    /// ```
    /// # fn main() -> stonelog::Result<()> {
    /// # let directory = tempfile::tempdir().unwrap();
    /// # let log = stonelog::Log::open(directory.path())?;
    /// for damage in log.scrub().max_rate(16 << 20) {
    ///     eprintln!("{}", damage?);
    /// }
    /// # log.close()
    /// # }
    /// ```
    pub fn scrub(&self) -> Scrub {
        Scrub::new(self.handle.core.clone())
    }

    /// Removes the record at `end` and all records after it. The change is durable when this call
    /// returns. The next appended record gets the offset `end`. Readers whose offset is above `end`
    /// get [`Error::Truncated`].
    ///
    /// # Errors
    /// Returns [`Error::OutOfRange`] if `end` is before the first record. For other errors, see
    /// [`Log::truncate_front`].
    pub fn truncate_back(&self, end: u64) -> Result<()> {
        self.change(Change::truncate_back(end))
    }

    /// Removes all records, and restarts the log at `offset`. The change is durable when this call
    /// returns.
    ///
    /// A [hold](Consumer::hold) does not stop this call: the log only warns, and names the consumer.
    /// [`Log::install_snapshot`] respects holds.
    ///
    /// # Errors
    /// Returns [`Error::InvalidOption`] if `offset` is above [`MAX_OFFSET`](crate::MAX_OFFSET). For
    /// other errors, see [`Log::truncate_front`].
    pub fn reset_to(&self, offset: u64) -> Result<()> {
        self.change(Change::reset_to(offset))
    }

    /// Saves a small named value, for example a Raft vote. When this call returns, the value and
    /// all previously appended records are durable. Concurrent calls share one sync. The size
    /// limits are 255 bytes per key and 64 KiB per value. The total limit for all named values,
    /// with their keys, is 4 MiB.
    ///
    /// The log keeps [values of its own](Log::meta_keys). It never overwrites one of yours that has
    /// the same key and another form.
    ///
    /// # Errors
    /// [`Error::TooLarge`]. For other errors, see [`Log::truncate_front`].
    pub fn put_meta(&self, key: &str, value: impl AsRef<[u8]>) -> Result<()> {
        self.change(Change::values().put(key, value.as_ref()))
    }

    /// Removes a named value. The change is durable when this call returns.
    ///
    /// The log keeps [values of its own](Log::meta_keys). A call that would remove one of them, or replace
    /// it with yours, fails with [`Error::InvalidOption`].
    ///
    /// # Errors
    /// See [`Log::put_meta`].
    pub fn remove_meta(&self, key: &str) -> Result<()> {
        self.change(Change::values().remove(key))
    }

    /// Applies a [`Change`]. A change can set named values and truncate the log in one step.
    ///
    /// # Errors
    /// [`Error::UnexpectedValue`]. For other errors, see [`Log::put_meta`],
    /// [`Log::truncate_front`], and [`Log::truncate_back`].
    pub fn change(&self, change: Change) -> Result<()> {
        self.core()?.spare_own_values(&change)?;
        let changed = self.core()?.change(&change);
        self.core()?.run_background();
        changed
    }

    /// Like [`Log::change`], but does not wait for the disk. The ticket completes when the change
    /// is durable. If the change includes a truncation, the truncation runs in the background.
    /// Later calls take effect after it. So an append after `start(Change::truncate_back(5))` gets
    /// the offset 5.
    ///
    /// # Errors
    /// This call can fail immediately with [`Error::UnexpectedValue`], [`Error::TooLarge`],
    /// [`Error::Poisoned`], [`Error::Closed`], or [`Error::ReadOnly`]. If the change fails later,
    /// or has to wait for an earlier call, the ticket returns the error.
    pub fn start(&self, change: Change) -> Result<Ticket<()>> {
        self.core()?.spare_own_values(&change)?;
        let (group, work) = self.core()?.start(change, |error| error)?;
        Ok(Ticket::new(self.handle.core.clone(), group, work, ()))
    }

    /// Returns the durable named value of `key`, from memory. A read-only log loads its named
    /// values when it is opened, and at each [`Log::refresh`].
    ///
    /// # Errors
    /// [`Error::Forked`].
    pub fn meta(&self, key: &str) -> Result<Option<Vec<u8>>> {
        Ok(self.core()?.values.get(key))
    }

    /// Returns the keys that begin with `prefix`, in sorted order. A key appears only after its
    /// named value is durable. This call does no I/O.
    ///
    /// The log's own keys, for consumers, retention and snapshots, are included. This example skips
    /// them, and also any of your keys that begin in the same way:
    ///
    /// ```
    /// # let directory = tempfile::tempdir().unwrap();
    /// # let log = stonelog::Log::open(directory.path())?;
    /// let own = ["consumer/", "hold/", "retention/clock", "snapshots/list"];
    /// for key in log.meta_keys("")? {
    ///     if !own.iter().any(|prefix| key.starts_with(prefix)) {
    ///         log.remove_meta(&key)?;
    ///     }
    /// }
    /// # Ok::<(), stonelog::Error>(())
    /// ```
    ///
    /// # Errors
    /// [`Error::Forked`].
    pub fn meta_keys(&self, prefix: &str) -> Result<Vec<String>> {
        Ok(self.core()?.values.keys(prefix))
    }

    pub(crate) fn directory(&self) -> &Path {
        &self.handle.core.shared.place.directory
    }

    /// Returns the disk from `Options`, which can reach other directories than the log's own.
    pub(crate) fn outer_disk(&self) -> Arc<dyn Disk> {
        self.handle.disk.clone()
    }

    /// Returns the offsets of all records. The end of the range is the offset that the next append
    /// will use. The newest records in the range might not be durable yet.
    pub fn offsets(&self) -> Range<u64> {
        self.handle.core.shared.offsets()
    }

    /// Returns the end of the durable records. Every record below this offset is durable.
    pub fn durable_end(&self) -> u64 {
        self.handle.core.shared.durable_end()
    }

    /// Returns the segments that contain records, in order.
    pub fn segments(&self) -> Vec<SegmentInfo> {
        let next = self.handle.core.shared.ends.next();
        SegmentInfo::list(&self.handle.core.shared.view(), next)
    }

    /// Returns statistics about the log. The counters start at 0 when the log is opened.
    pub fn stats(&self) -> Stats {
        self.core().map(|core| Stats::of(core)).unwrap_or_default()
    }

    /// Returns a report about the recovery that ran when the log was opened.
    pub fn recovery(&self) -> &Recovery {
        &self.handle.recovery
    }

    /// Makes all records and named values durable, and closes the log. A closed log needs no
    /// recovery when it is opened again. After `close`, appends fail, but reads still work. This
    /// method is idempotent.
    ///
    /// The log's files stay open until you drop the last clone of the `Log`. Until then, deleting
    /// these files does not free their disk space.
    ///
    /// The call unlocks the log even if it fails.
    ///
    /// # Errors
    /// [`Error::Poisoned`] and [`Error::Io`]. If closing fails, the next `open` recovers the log.
    /// Like [`Log::sync`], this call also returns an earlier disk error that no call has reported.
    pub fn close(&self) -> Result<()> {
        self.core()?.await_earlier_calls();
        self.handle.close()
    }

    /// Closes the log in the background. See [`Log::close`]. The ticket returns the result.
    ///
    /// # Errors
    /// [`Error::Forked`].
    pub fn start_close(&self) -> Result<Ticket<()>> {
        let handle = self.handle.clone();
        let group = self.core()?.queue_turn(Delays::Everything, move |_| handle.close().map(|()| None));
        Ok(Ticket::new(self.handle.core.clone(), group, Work::Turn, ()))
    }
}
