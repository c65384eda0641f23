//! The options for opening a log, with their limits and defaults.

pub(crate) mod retention;
#[cfg(feature = "sim")]
mod simulated;

use std::ops::RangeInclusive;
use std::path::Path;
use std::sync::Arc;
use std::time::Duration;

use crate::disk::{Disk, OsDisk};
use crate::error::{Error, Result};
use crate::format::frame::MAX_PAYLOAD_BYTES;
use crate::options::retention::Retention;

/// The smallest allowed value for [`Options::segment_bytes`].
pub const MIN_SEGMENT_BYTES: u64 = 4 << 10;
/// The largest allowed value for [`Options::segment_bytes`].
pub const MAX_SEGMENT_BYTES: u64 = 16 << 30;
/// The largest offset for [`Options::first_offset`] and [`Log::reset_to`](crate::Log::reset_to).
pub const MAX_OFFSET: u64 = 1 << 62;
/// The maximum size of a batch in bytes, including frame headers. A batch is never split across
/// segments. So a segment can grow to `segment_bytes + MAX_BATCH_BYTES`.
pub const MAX_BATCH_BYTES: u64 = 512 << 20;

/// The default of [`Options::max_unsynced_bytes`].
const UNSYNCED_BYTES: u64 = 64 << 20;
/// The allowed values of [`Options::max_unsynced_bytes`]. The log checks the bound after each write
/// of about 1 MiB. A recovery copies up to twice the bound into one segment, which must stay below
/// [`MAX_SEGMENT_BYTES`].
const UNSYNCED_RANGE: RangeInclusive<u64> = (4 << 20)..=(4 << 30);

/// Decides when an append returns, and which records a crash can lose.
///
/// With `Interval` and `Manual`, an append normally returns before its record is synced. If the
/// program keeps appending faster than the disk can write, appends block until the disk has caught
/// up, because the log limits the amount of unsynced data. [`Options::max_unsynced_bytes`] sets that
/// limit. For a call that never blocks, use [`Log::submit`](crate::Log::submit).
///
/// ```
/// # fn main() -> Result<(), Box<dyn std::error::Error>> {
/// # let directory = tempfile::tempdir()?;
/// use stonelog::{Durability, Options};
///
/// let log = Options::new().durability(Durability::Manual).open(directory.path())?;
/// for number in 0..1000 {
///     log.append(format!("sample {number}"))?;
/// }
/// log.sync()?;
/// assert_eq!(log.durable_end(), 1000);
/// # Ok(log.close()?)
/// # }
/// ```
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum Durability {
    /// `append` returns once its record has been written and fsynced, so the record survives any crash.
    Always,
    /// A background thread syncs each record about this long after it was appended. `append` does not
    /// wait for that sync, and blocks only while the disk is too far behind.
    ///
    /// A power cut can lose every record that was appended after the last sync. If the process is
    /// killed, it loses the records that are still in its write buffer, unless you set
    /// [`Options::write_through`].
    Interval(Duration),
    /// Records are synced when you call `sync` or wait for a ticket. `append` does not wait for a sync
    /// of its record, and blocks only while the disk is too far behind. A crash can lose the same
    /// records as with `Interval`.
    ///
    /// To keep recovery fast, the log also starts a sync after every 16 MiB by default. See
    /// [`Options::max_unsynced_bytes`].
    Manual,
}

/// How records are read from files.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum ReadMode {
    /// Uses `mmap`, so reads do not copy the bytes. If the disk fails, the process may get the
    /// signal SIGBUS.
    ///
    /// The same can happen if another program shortens a file. If that program overwrites a file,
    /// even the records that you have already read change.
    ///
    /// With [`Options::write_through`], appends can use a map too.
    Mapped,
    /// Copies the bytes into memory with `pread`. If the disk fails, the read returns an error.
    /// This is the default.
    ///
    /// A sequential reader reads up to 256 KiB ahead.
    Buffered,
}

/// What to do if the log is damaged.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum DamagePolicy {
    /// Opening the log fails. The error gives the file, the byte position, and the offsets of the
    /// damaged records.
    Refuse,
    /// Open the log. Reading a damaged record returns [`Error::Damaged`]. All other records can be
    /// read, and new records can be appended. Damaged files are not changed.
    Serve,
}

/// Which repairs [`Options::open`] may make by itself, if it could not write to the log otherwise. See
/// [`Options::auto_repair`].
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
#[non_exhaustive]
pub enum AutoRepair {
    /// None. This is the default.
    Never,
    /// Only a repair that loses no record and no named value. It mends the damaged header of a store, or
    /// puts a renamed store back. It cannot replace a lost MANIFEST, because that file holds the named
    /// values. No automatic repair corrects a flipped bit, because that is a guess.
    Lossless,
    /// Any repair. The log keeps every intact record whose offset is known, and gives up the rest.
    AcceptLoss,
}

/// The options for opening a log. `Options` is a builder, so you can chain its methods.
///
/// ```
/// # fn main() -> stonelog::Result<()> {
/// # let directory = tempfile::tempdir().unwrap();
/// # let directory = directory.path().join("orders");
/// use stonelog::{Durability, Options};
///
/// let options = Options::new().segment_bytes(8 << 20).durability(Durability::Manual);
/// let log = options.open(&directory)?;
/// log.append(b"fast")?;
/// log.sync()?; // now durable
/// log.close()?;
/// # Ok(())
/// # }
/// ```
#[derive(Debug, Clone)]
pub struct Options {
    pub(crate) segment_bytes: u64,
    pub(crate) saves_space: bool,
    /// Whether the log is that of a shared journal. This only changes how its threads wait.
    pub(crate) is_journal: bool,
    /// Whether the owner of `Streams` opens the log. Nothing else may write to theirs.
    pub(crate) serves_streams: bool,
    pub(crate) creates: bool,
    pub(crate) durability: Durability,
    pub(crate) write_through: bool,
    pub(crate) max_unsynced_bytes: u64,
    pub(crate) max_record_bytes: u32,
    pub(crate) verify_reads: bool,
    pub(crate) read_mode: ReadMode,
    pub(crate) readers_see_appended: bool,
    pub(crate) on_damage: DamagePolicy,
    pub(crate) auto_repair: AutoRepair,
    /// `None` with [`AutoRepair::Never`]. Only the setter names the function, so a program that never calls
    /// the setter does not link the repair.
    pub(crate) repair: Option<Repair>,
    pub(crate) lock_timeout: Duration,
    pub(crate) first_offset: Option<u64>,
    pub(crate) file_mode: Option<u32>,
    pub(crate) retention: Retention,
    pub(crate) disk: Arc<dyn Disk>,
    pub(crate) journal: <Options as HasJournal>::Setting,
}

/// Repairs the log in a directory, as far as the options allow.
pub(crate) type Repair = fn(&Options, &Path) -> Result<()>;

/// Declares a type that a higher layer defines: a journal has a log, and a log has options.
pub(crate) trait HasJournal {
    type Setting: Default;
}

impl Default for Options {
    fn default() -> Options {
        Options::new()
    }
}

impl Options {
    /// Returns the default options: segments of 64 MiB, records of up to 16 MiB, and
    /// [`Durability::Always`]. Readers use no memory maps, verify checksums, and see only durable
    /// records. Opening a damaged log fails.
    pub fn new() -> Options {
        Options {
            segment_bytes: 64 << 20,
            saves_space: false,
            is_journal: false,
            serves_streams: false,
            creates: true,
            durability: Durability::Always,
            write_through: false,
            max_unsynced_bytes: UNSYNCED_BYTES,
            max_record_bytes: 16 << 20,
            verify_reads: true,
            read_mode: ReadMode::Buffered,
            readers_see_appended: false,
            on_damage: DamagePolicy::Refuse,
            auto_repair: AutoRepair::Never,
            repair: None,
            lock_timeout: Duration::ZERO,
            first_offset: None,
            file_mode: None,
            retention: Retention::new(),
            disk: Arc::new(OsDisk),
            journal: <Options as HasJournal>::Setting::default(),
        }
    }

    /// Sets whether [`open`](Options::open) creates a missing log, which is the default. With `false`,
    /// a wrong path or a disk that is not mounted gives [`Error::NoLog`], and no file is created.
    pub fn create_if_missing(mut self, create: bool) -> Options {
        self.creates = create;
        self
    }

    /// When a segment reaches this size, the log starts a new segment. The size must be between
    /// [`MIN_SEGMENT_BYTES`] and [`MAX_SEGMENT_BYTES`]. You can choose another size each time you
    /// open the log. Segments are smaller on a small disk, and with [`Retention::max_bytes`].
    ///
    /// - On a small disk, a segment has about an eighth of the free space, but at least 1 MiB. So
    ///   on a disk of a few MiB, set this option yourself.
    /// - With `max_bytes`, it has a 24th of that limit, but at least 256 KiB.
    /// - A batch is never split, so a large one can exceed the size.
    /// - A segment has fewer than 2^32 − 1 records.
    /// - The manifest has at most 64 MiB, which lists about 500,000 segments.
    pub fn segment_bytes(mut self, bytes: u64) -> Options {
        self.segment_bytes = bytes;
        self
    }

    /// Sets whether the log reserves little disk space in advance: an eighth of its active segment,
    /// and room for a few batches. By default, a busy log reserves up to 72 MiB, so that appends rarely
    /// wait. Use this option if many logs share a disk. With [`Durability::Always`], the log then
    /// also keeps no write buffer above 64 KiB between commits.
    ///
    /// | reserve | by default | with this option |
    /// |---|---|---|
    /// | the active segment, until it is sealed | its size again, up to some MiB | an eighth |
    /// | prepared segments | three, with up to 16 MiB each | two, for a few batches |
    ///
    /// A small log prepares only one segment of 64 KiB. A prepared segment also has room for the
    /// unsynced data, which a recovery may have to copy.
    pub fn save_space(mut self, save: bool) -> Options {
        self.saves_space = save;
        self
    }

    /// Sets when an append returns.
    pub fn durability(mut self, durability: Durability) -> Options {
        self.durability = durability;
        self
    }

    /// Sets whether an append returns only when the operating system has its records. They then
    /// survive a kill, a panic, and an `exit` without `close`. A power cut still loses what is not
    /// synced. The default is `false`: records wait in a buffer of the process.
    ///
    /// It needs [`Durability::Interval`] or [`Durability::Manual`]. With [`Durability::Always`], and for
    /// an [`Appender`](crate::Appender), each append is synced, so opening gives
    /// [`Error::InvalidOption`].
    ///
    /// ```
    /// # fn main() -> Result<(), Box<dyn std::error::Error>> {
    /// # let directory = tempfile::tempdir()?;
    /// use std::time::Duration;
    /// use stonelog::{Durability, Options};
    ///
    /// let each_second = Durability::Interval(Duration::from_secs(1));
    /// let log = Options::new().durability(each_second).write_through(true).open(directory.path())?;
    /// log.append("21.5 degrees")?; // survives a kill now, and a power cut in a second
    /// # Ok(log.close()?)
    /// # }
    /// ```
    ///
    /// - [`Log::submit`](crate::Log::submit) still does not wait. Its records are written soon, and
    ///   before a later append or [`Log::flush`](crate::Log::flush) returns.
    /// - Readers still see only durable records, unless you set [`Options::readers_see_appended`].
    ///   That works only in the writing process.
    /// - Each append makes a system call. With [`ReadMode::Mapped`], a busy log instead copies its records
    ///   into a memory map where a full disk cannot make that fail: on ext4, tmpfs, and xfs without
    ///   reflinks. A failing disk then raises SIGBUS.
    /// - A lazy named value is not written through.
    /// - After a failed write or sync, calls give [`Error::Poisoned`]. The records from
    ///   [`Log::durable_end`](crate::Log::durable_end) on may then be lost.
    pub fn write_through(mut self, write: bool) -> Options {
        self.write_through = write;
        self
    }

    /// Sets how far appends may run ahead of the disk, with [`Durability::Manual`] and
    /// [`Durability::Interval`]. At a quarter of this many unsynced bytes, the log starts a sync in
    /// the background. Above the whole amount, appends wait for the disk. The value must be between
    /// 4 MiB and 4 GiB, and the default is 64 MiB.
    ///
    /// A larger value lets a longer burst run at the speed of memory. But a power cut can lose more
    /// records, a recovery copies more, and the log reserves more disk space for that copy.
    ///
    /// Appends also wait if four full segments are unsynced. So for a value above 256 MiB, set
    /// [`Options::segment_bytes`] to a quarter of it. With [`Retention::max_bytes`], they wait at a
    /// 64th of that limit.
    ///
    /// Records that are not written yet wait in two buffers, each with 1.5 MiB plus one batch. If
    /// both are full, appends wait too.
    pub fn max_unsynced_bytes(mut self, bytes: u64) -> Options {
        self.max_unsynced_bytes = bytes;
        self
    }

    /// Sets the maximum size of a record in bytes. The largest allowed value is 2^28 - 1.
    pub fn max_record_bytes(mut self, bytes: u32) -> Options {
        self.max_record_bytes = bytes;
        self
    }

    /// Sets whether reads verify checksums. Even with `false`, a read checks that the record has
    /// the expected ordinal and lies within the file.
    pub fn verify_reads(mut self, verify: bool) -> Options {
        self.verify_reads = verify;
        self
    }

    /// Sets how records are read from files.
    pub fn read_mode(mut self, mode: ReadMode) -> Options {
        self.read_mode = mode;
        self
    }

    /// Sets whether readers see records that are not durable yet. A crash may remove such records.
    /// A [`Follower`](crate::Follower) always waits until a record is durable.
    ///
    /// It works only in the writing process. A log that is [read-only](Options::open_read_only) ignores
    /// it, and shows only durable records, even if the writer [writes through](Options::write_through).
    pub fn readers_see_appended(mut self, see: bool) -> Options {
        self.readers_see_appended = see;
        self
    }

    /// Sets what to do if the log is damaged.
    pub fn on_damage(mut self, policy: DamagePolicy) -> Options {
        self.on_damage = policy;
        self
    }

    /// Sets how long [`open`](Options::open) waits while another writer has the log, before it returns
    /// [`Error::Locked`]. The default is not to wait. It also waits for a file that another program, such
    /// as a virus scanner, has open. Waiting writers do not get the log in any fixed order.
    pub fn lock_timeout(mut self, timeout: Duration) -> Options {
        self.lock_timeout = timeout;
        self
    }

    /// Sets the offset of the first record in a new log. The default is 0. If you set this option
    /// for an existing log, use the value that the log was created with. With any other value,
    /// opening fails.
    pub fn first_offset(mut self, offset: u64) -> Options {
        self.first_offset = Some(offset);
        self
    }

    /// Sets the mode of new files, for example `0o640`. The default is `0o600`. New directories get
    /// matching permissions: users who can read the files can also enter the directories. The umask
    /// can remove permissions from this mode. Existing files keep their mode.
    ///
    /// Give read access only to users that you trust. Anyone who can read the log's directory can
    /// lock it. That lock prevents you from opening the log for writing.
    ///
    /// The log closes files that it does not use. After `setuid` or `chmod`, the process may not be
    /// allowed to open them again. Calls then fail with [`Error::Io`] until it has permission.
    pub fn file_mode(mut self, mode: u32) -> Options {
        self.file_mode = Some(mode);
        self
    }

    /// Sets which records the log deletes automatically. By default, the log deletes no records.
    pub fn retention(mut self, retention: Retention) -> Options {
        self.retention = retention;
        self
    }

    /// Sets the disk that contains the log. The default is `OsDisk`, which uses the real
    /// filesystem. With the feature `sim`, `disk::sim::CrashTest` runs your program on a simulated disk.
    pub fn disk(mut self, disk: Arc<dyn Disk>) -> Options {
        self.disk = disk;
        self
    }

    /// Returns a disk that applies `file_mode` to new files.
    pub(crate) fn disk_to_use(&self) -> Arc<dyn Disk> {
        let with_mode = self.file_mode.and_then(|mode| self.disk.with_file_mode(mode));
        with_mode.unwrap_or_else(|| self.disk.clone())
    }

    /// The options with which a client opens a shared log. It must not wait, nor replace a log that has vanished.
    pub(crate) fn of_owner(&self, disk: Arc<dyn Disk>, is_takeover: bool) -> Options {
        Options { disk, lock_timeout: Duration::ZERO, creates: self.creates && !is_takeover, ..self.clone() }
    }

    /// The capacity of the largest write buffer that the log may keep for its next write. If many
    /// logs share a process, their large buffers are better shared through the allocator.
    pub(crate) fn largest_kept_buffer(&self) -> usize {
        if self.saves_space && self.durability == Durability::Always { 64 << 10 } else { usize::MAX }
    }

    /// The number of unsynced bytes at which a sync starts in the background. A raised bound does
    /// not delay it beyond one segment, so that the sync can end before four segments are full.
    pub(crate) fn sync_every_bytes(&self) -> u64 {
        let by_bound = (self.max_unsynced_bytes / 4).min(self.segment_bytes.max(UNSYNCED_BYTES / 4));
        // With `max_bytes`, appends would otherwise always find that no commit has begun.
        let by_retention = self.retention.share_bytes().map(|share| retention::most_uncommitted(share) / 2);
        by_bound.min(by_retention.unwrap_or(u64::MAX))
    }

    /// Returns an error if an option has an invalid value.
    pub(crate) fn check(&self) -> Result<()> {
        let invalid = |option, why: String| Err(Error::InvalidOption { option, why });
        if !(MIN_SEGMENT_BYTES..=MAX_SEGMENT_BYTES).contains(&self.segment_bytes) {
            return invalid(
                "segment_bytes",
                format!("{} is not between {MIN_SEGMENT_BYTES} and {MAX_SEGMENT_BYTES}", self.segment_bytes),
            );
        }
        if !UNSYNCED_RANGE.contains(&self.max_unsynced_bytes) {
            let (least, most) = UNSYNCED_RANGE.into_inner();
            return invalid(
                "max_unsynced_bytes",
                format!("{} is not between {least} and {most}", self.max_unsynced_bytes),
            );
        }
        if self.max_record_bytes > MAX_PAYLOAD_BYTES {
            return invalid(
                "max_record_bytes",
                format!("{} is above the largest possible value, {MAX_PAYLOAD_BYTES}", self.max_record_bytes),
            );
        }
        if self.first_offset.is_some_and(|first| first > MAX_OFFSET) {
            return invalid("first_offset", format!("it is beyond the largest offset, {MAX_OFFSET}"));
        }
        if self.durability == Durability::Interval(Duration::ZERO) {
            return invalid("durability", "the interval is zero. Use Durability::Always instead".to_string());
        }
        if self.write_through && self.durability == Durability::Always {
            let why = "it has no use while the log syncs each append, which is the default. Also set the \
                       durability to an interval, or to manual";
            return invalid("write_through", why.to_string());
        }
        self.retention.check()?;
        Ok(())
    }
}
