//! The option that limits how many records a log keeps.
//!
//! The module `engine::retain` deletes the expired records.

use std::ops::Range;
use std::time::Duration;

use crate::error::{Error, Result};

/// A log with `max_bytes` has about this many segments.
const SHARES: u64 = 24;
/// A size limit makes no segment smaller than this, because each new segment costs several syncs.
const SMALLEST_SHARE: u64 = 256 << 10;

pub(crate) fn nanos_of(age: Duration) -> u64 {
    u64::try_from(age.as_nanos()).unwrap_or(u64::MAX)
}

/// The most bytes that a log accepts between the starts of two commits, if a store may have `share`
/// bytes. A recovery copies the records of two commits into one store, which also needs room for the
/// next batch.
pub(crate) fn most_uncommitted(share: u64) -> u64 {
    share / 8 * 3
}

/// Limits how many records a log keeps, and for how long. When the log exceeds a limit, it deletes
/// its oldest records. It deletes only whole batches, so it can exceed a limit by one batch. Without a
/// limit, the log keeps all records.
///
/// The log applies the limits when it opens, when it seals a segment, and when the disk is full. With
/// [`max_age`](Retention::max_age), a timer applies them too. To apply them at another time, call
/// [`Log::retain`](crate::Log::retain).
///
/// The newest [snapshot](crate::Log::save_snapshot) holds the records after it, as a consumer can,
/// because a program needs them to load its state. While they exceed a limit, the log warns.
///
/// ```
/// # fn main() -> stonelog::Result<()> {
/// # let directory = tempfile::tempdir().unwrap();
/// use std::time::Duration;
/// use stonelog::{Options, Retention};
///
/// const DAY: Duration = Duration::from_secs(24 * 60 * 60);
/// let retention = Retention::new()
///     .max_age(7 * DAY)
///     .max_bytes(10 << 30)
///     .max_held_bytes(20 << 30); // even if a consumer still needs them
/// let options = Options::new().retention(retention);
///
/// // This log keeps its last two records.
/// let log = Options::new().retention(Retention::new().max_records(2)).open(directory.path())?;
/// log.append("one")?;
/// log.append_batch(["two", "three"])?;
/// log.retain()?;
/// assert_eq!(log.offsets(), 1..3);
/// # log.close()
/// # }
/// ```
///
/// Retention also deletes an unreadable store when a limit requires that. If an append finds the
/// disk full, the log deletes expired records, and tries the append again.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Default)]
pub struct Retention {
    /// Records that exceed these limits are deleted.
    pub(crate) usual: Limits,
    /// Records that exceed these limits are deleted even if a consumer or a snapshot holds them.
    pub(crate) held: Limits,
    pub(crate) keeps_after_snapshot: bool,
    /// The most space for one store of a queue, which deletes its records by itself.
    pub(crate) queue_share: Option<u64>,
}

/// Limits for the records of a log. `None` means that there is no limit.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Default)]
pub(crate) struct Limits {
    pub(crate) bytes: Option<u64>,
    pub(crate) age: Option<Duration>,
    pub(crate) records: Option<u64>,
}

impl Limits {
    pub(crate) fn any(&self) -> bool {
        *self != Limits::default()
    }
}

impl Retention {
    /// Creates a `Retention` without limits.
    #[must_use]
    pub fn new() -> Retention {
        Retention::default()
    }

    /// Sets the maximum total size of all segments, in bytes. The newest records stay, and always the
    /// last one.
    ///
    /// The directory stays below 1.25 times this size plus 2 MiB, with all reserved space. For that,
    /// appends wait while syncs or deletions are behind, in every durability mode. A limit below 1 MiB
    /// counts as 1 MiB here. The bound also holds during a recovery. These come on top:
    ///
    /// - held records, snapshots, named values, `quarantine/` and `repair/`
    /// - eight times the size of your largest batch, if that is above 96 KiB and a 64th of the
    ///   limit
    /// - larger segments from before you set the limit, until they are deleted
    /// - files that cannot be deleted, or that a reader still uses
    ///
    /// The records that stay fill about half of the limit, or more. On a full disk, only the active
    /// segment may stay.
    #[must_use]
    pub fn max_bytes(mut self, bytes: u64) -> Retention {
        self.usual.bytes = Some(bytes);
        self
    }

    /// Sets the maximum age of a record. [`Log::offset_at`](crate::Log::offset_at) explains the
    /// precision of timestamps.
    ///
    /// An open log deletes expired records by itself, once in each *period*: a tenth of `age`, but at
    /// least a second. It then also syncs all records, and seals a segment that is a period old. So the
    /// bytes of a record leave the disk at most three periods after it has expired.
    ///
    /// If the clock jumps ahead by a tenth of `age` or more while the log is open, the earlier records
    /// keep their real age, also after a restart. A jump while the log is closed counts as time that
    /// has passed. After you set a clock back, the records with timestamps in the future stay up to
    /// twice `max_age` longer than others.
    ///
    /// A clock can also be too early. The log notices if it is behind the last record, or if it passes
    /// from before the year 2000 to after. The age of the records that it wrote meanwhile then counts
    /// from the first write, opening or [`retain`](crate::Log::retain) with the right clock. Their
    /// timestamps do not change.
    #[must_use]
    pub fn max_age(mut self, age: Duration) -> Retention {
        self.usual.age = Some(age);
        self
    }

    /// Sets the maximum number of records. Those that a repair has given up do not count.
    #[must_use]
    pub fn max_records(mut self, records: u64) -> Retention {
        self.usual.records = Some(records);
        self
    }

    /// Sets a size limit that overrides the holds of [consumers](crate::Consumer::hold) and of the
    /// newest snapshot. Normally, the limits `max_bytes`, `max_age` and `max_records` do not apply to
    /// held records. Once the log is larger than `bytes`, these limits apply to held records too. Set
    /// this limit or [`max_held_age`](Retention::max_held_age), so that a hold cannot fill the disk.
    /// Without one of those three limits, both have no effect, and opening the log warns.
    #[must_use]
    pub fn max_held_bytes(mut self, bytes: u64) -> Retention {
        self.held.bytes = Some(bytes);
        self
    }

    /// Sets an age limit that overrides all holds. Normally, the limits `max_bytes`,
    /// `max_age` and `max_records` do not apply to held records. Once a held record is older than
    /// `age`, these limits apply to it too.
    ///
    /// ```
    /// # fn main() -> Result<(), Box<dyn std::error::Error>> {
    /// # let directory = tempfile::tempdir()?;
    /// use std::time::Duration;
    /// use stonelog::{Options, Retention};
    ///
    /// const DAY: Duration = Duration::from_secs(24 * 60 * 60);
    ///
    /// let retention = Retention::new().max_age(7 * DAY).max_records(2).max_held_age(30 * DAY);
    /// let log = Options::new().retention(retention).open(directory.path())?;
    /// log.append("one")?;
    /// log.append_batch(["two", "three"])?;
    /// log.retain()?;
    /// assert_eq!(log.offsets(), 1..3);
    /// # Ok(log.close()?)
    /// # }
    /// ```
    #[must_use]
    pub fn max_held_age(mut self, age: Duration) -> Retention {
        self.held.age = Some(age);
        self
    }

    /// Keeps the records after the older of the log's two [snapshots](crate::Log::save_snapshot),
    /// whatever any limit says. So a load can fall back on it if the newer one is damaged. Without a
    /// snapshot, the log then deletes nothing.
    #[must_use]
    pub fn keep_after_snapshot(mut self) -> Retention {
        self.keeps_after_snapshot = true;
        self
    }

    /// How often the log applies `max_age`. Each time can cost several syncs.
    pub(crate) fn age_period(&self) -> Option<Duration> {
        self.usual.age.map(|age| (age / 10).max(Duration::from_secs(1)))
    }

    /// The most space that one store may take, so that the directory keeps the bound of `max_bytes`.
    pub(crate) fn share_bytes(&self) -> Option<u64> {
        self.queue_share.or(self.usual.bytes.map(|most| (most / SHARES).max(SMALLEST_SHARE)))
    }

    /// Returns an error if a limit in `held` is lower than the corresponding limit in `usual`.
    pub(crate) fn check(&self) -> Result<()> {
        let (usual, held) = (&self.usual, &self.held);
        let is_less =
            held.bytes.is_some() && held.bytes < usual.bytes || held.age.is_some() && held.age < usual.age;
        if is_less {
            let why = "the limit for held records is lower than the limit for other records".to_string();
            return Err(Error::InvalidOption { option: "retention", why });
        }
        Ok(())
    }
}

/// The records that a consumer holds. The log keeps these records because the consumer has not
/// committed them yet.
#[derive(Debug, Clone, PartialEq, Eq)]
#[non_exhaustive]
pub struct Held {
    /// The consumer's name.
    pub consumer: String,
    /// The offsets of the records.
    pub offsets: Range<u64>,
    /// The total size of the segments that contain the held records, in bytes. Other consumers may
    /// hold records in the same segments.
    pub bytes: u64,
    /// How many of the held records have expired according to [`Retention`]. The log keeps them
    /// only because they are held.
    pub expired: u64,
}
