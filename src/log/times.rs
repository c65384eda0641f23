//! Finds records by the time when they were written.
//!
//! The methods in this module are thin wrappers around the engine. The methods convert
//! [`SystemTime`] to and from nanoseconds since the Unix epoch.
#![expect(clippy::disallowed_types, reason = "only converts times. `Disk::now_nanos` reads the clock")]

use std::ops::{Bound, RangeBounds};
use std::time::{SystemTime, UNIX_EPOCH};

use crate::error::Result;
use crate::log::Log;
use crate::log::reader::Records;
use crate::log::record::time_of;

impl Log {
    /// Returns the offset of the first record that was written at `time` or later. If all records
    /// are older, the result is the offset after the last visible record.
    ///
    /// ```
    /// # fn main() -> stonelog::Result<()> {
    /// # let directory = tempfile::tempdir().unwrap();
    /// use std::time::SystemTime;
    /// use stonelog::Log;
    ///
    /// let log = Log::open(directory.path())?;
    /// log.append("before")?;
    /// let noon = SystemTime::now();
    /// log.append("after")?;
    /// assert_eq!(log.offset_at(noon)?, 1);
    /// for record in log.records_between(noon..)? {
    ///     assert_eq!(&*record?, b"after");
    /// }
    /// # log.close()
    /// # }
    /// ```
    ///
    /// A record gets its timestamp when the log writes the record to a file. Records that are
    /// written together share one timestamp. With
    /// [`Durability::Always`](crate::Durability::Always), or with
    /// [`write_through`](crate::Options::write_through), the write happens during the append. Otherwise,
    /// it can happen long after the append.
    ///
    /// Timestamps never decrease. If the clock jumps backward, new records reuse the last timestamp
    /// until the clock catches up.
    ///
    /// A search cannot tell those records apart. If the clock was ahead, and you do not need the
    /// records of that time, remove them with [`Log::truncate_back`]. The next record then gets the
    /// correct time.
    ///
    /// If records are damaged, the result can be too low, but never too high.
    ///
    /// # Errors
    /// [`Error::Io`](crate::Error::Io), [`Error::Damaged`](crate::Error::Damaged).
    pub fn offset_at(&self, time: SystemTime) -> Result<u64> {
        self.core()?.reads.offset_at(nanos_of(time))
    }

    /// Iterates over the records whose timestamps are in the range `times`. [`Log::offset_at`]
    /// explains the timestamps.
    ///
    /// # Errors
    /// See [`Log::offset_at`].
    pub fn records_between(&self, times: impl RangeBounds<SystemTime>) -> Result<Records> {
        let after = |time: &SystemTime| nanos_of(*time).saturating_add(1);
        let at = |nanos| self.core()?.reads.offset_at(nanos);
        let start = match times.start_bound() {
            Bound::Included(start) => at(nanos_of(*start))?,
            Bound::Excluded(start) => at(after(start))?,
            Bound::Unbounded => self.offsets().start,
        };
        let end = match times.end_bound() {
            Bound::Included(end) => at(after(end))?,
            Bound::Excluded(end) => at(nanos_of(*end))?,
            Bound::Unbounded => u64::MAX,
        };
        Ok(self.records(start..end))
    }

    /// Returns the time when the record at `offset` was written. See [`Log::offset_at`]. Returns
    /// `None` if the log has not yet written the record to a file. Also returns `None` if
    /// `log-repair salvage` recovered the record without its timestamp. In a scan, use
    /// [`Record::time`](crate::Record::time), which needs no search.
    ///
    /// # Errors
    /// [`Error::OutOfRange`](crate::Error::OutOfRange), [`Error::Io`](crate::Error::Io).
    pub fn written_at(&self, offset: u64) -> Result<Option<SystemTime>> {
        Ok(self.core()?.reads.written_at(offset)?.and_then(time_of))
    }
}

/// Converts a time to nanoseconds since 1970. Returns 0 for a time before 1970.
pub(crate) fn nanos_of(time: SystemTime) -> u64 {
    let since = time.duration_since(UNIX_EPOCH).unwrap_or_default();
    u64::try_from(since.as_nanos()).unwrap_or(u64::MAX)
}
