//! The calls of [`Log`] and [`Options`] that only Stonelog's own packages need.
//!
//! Invariant: they are traits, so that a program sees them only through the feature `internals`.

use std::io::ErrorKind;
use std::ops::Range;
use std::path::Path;
use std::sync::Arc;

use super::Log;
use super::journal_setting::JournalSetting;
use super::scrub::mend;
use crate::disk;
use crate::error::{Error, Result};
use crate::format::event::{MARK, MARK_KEY};
use crate::options::Options;
use crate::recovery::redo::JournalCache;

/// More methods of [`Log`].
pub trait LogInternals {
    /// Copies the first records of `offsets` into `buffer`, verifies them, and returns their places. Only
    /// the first may end beyond `limit`. It stops at the end of a segment, and before any trouble, which
    /// only [`Log::read`] reports.
    fn read_bulk(&self, offsets: Range<u64>, buffer: &mut [u8], limit: usize) -> Vec<Range<usize>>;

    /// The first offset of the newest durable records that have at most `bytes` together.
    fn newest_within(&self, bytes: u64) -> Result<u64>;

    /// The value of [`Options::max_record_bytes`].
    fn max_record_bytes(&self) -> u32;

    /// Lowers [`Options::segment_bytes`] until the next call, or until the log is closed. `u64::MAX`
    /// removes the limit. If the active segment is too large for it, the next record starts a new one.
    /// The log frees only whole segments, so smaller ones free space sooner.
    fn limit_segments(&self, bytes: u64);

    /// Makes all records durable, and seals the active segment. The next record starts a new file.
    /// Does nothing more if that segment has no record.
    ///
    /// # Errors
    /// See [`Log::put_meta`].
    fn seal(&self) -> Result<()>;

    /// Whether the log belongs to `Streams`.
    fn has_streams(&self) -> Result<bool>;

    /// Whether the log takes this named value for a consumer, its snapshots or the age of records.
    fn is_own_value(&self, key: &str, value: &[u8]) -> Result<bool>;
}

impl LogInternals for Log {
    fn read_bulk(&self, offsets: Range<u64>, buffer: &mut [u8], limit: usize) -> Vec<Range<usize>> {
        self.core().map(|core| core.reads.read_bulk(offsets, buffer, limit)).unwrap_or_default()
    }

    fn newest_within(&self, bytes: u64) -> Result<u64> {
        let end = self.durable_end();
        Ok(self.core()?.shared.view_to_keep().newest_within(bytes, end))
    }

    fn has_streams(&self) -> Result<bool> {
        Ok(self.meta(MARK_KEY)?.is_some_and(|mark| mark == MARK))
    }

    fn max_record_bytes(&self) -> u32 {
        self.handle.core.shared.options.max_record_bytes
    }

    fn limit_segments(&self, bytes: u64) {
        if let Ok(core) = self.core() {
            core.limit_segments(bytes);
        }
    }

    fn seal(&self) -> Result<()> {
        let sealed = self.core()?.seal();
        self.core()?.run_background();
        sealed
    }

    fn is_own_value(&self, key: &str, value: &[u8]) -> Result<bool> {
        Ok(self.core()?.is_own_value(key, value))
    }
}

/// More methods of [`Options`].
pub trait OptionsInternals {
    /// Returns the sorted names of the files and folders in `directory`, on the [disk](Options::disk) of
    /// these options. A missing directory has none.
    ///
    /// # Errors
    /// [`Error::Io`].
    fn file_names(&self, directory: impl AsRef<Path>) -> Result<Vec<String>>;

    /// Takes the log's part of its journal from `cache`.
    fn journal_cache(self, cache: &JournalCache) -> Options;

    /// Puts damaged or lost records back into a log. `records` contains offsets, each with a good
    /// copy of its record, for example from a replica. The log must have been closed cleanly.
    ///
    /// Each segment that contains one of these offsets is written again, into a new file. A record
    /// that can still be read keeps its own bytes. A damaged record without a copy stays damaged.
    /// Returns the number of records that were put back. After a crash, open and close the log, and
    /// then repeat the call.
    ///
    /// The log cannot check that a copy is the record that was appended at its offset.
    ///
    /// # Errors
    /// Returns [`Error::Locked`] if the log is open, and [`Error::OutOfRange`] if an offset is not
    /// in the log. Returns [`Error::RepairRefused`] if the log was not closed cleanly, or if no
    /// segment begins at or below an offset.
    fn mend<R: AsRef<[u8]>>(self, directory: impl AsRef<Path>, records: &[(u64, R)]) -> Result<u64>;
}

impl OptionsInternals for Options {
    fn file_names(&self, directory: impl AsRef<Path>) -> Result<Vec<String>> {
        let directory = directory.as_ref();
        let entries = match disk::retry_interrupted(|| self.disk.list(directory)) {
            Err(error) if error.kind() == ErrorKind::NotFound => Vec::new(),
            listed => listed.map_err(|error| Error::io("listing", directory, None, error))?,
        };
        Ok(entries.into_iter().map(|entry| entry.name).collect())
    }

    fn journal_cache(mut self, cache: &JournalCache) -> Options {
        self.journal = JournalSetting::Cached(Arc::new(cache.clone()));
        self
    }

    fn mend<R: AsRef<[u8]>>(self, directory: impl AsRef<Path>, records: &[(u64, R)]) -> Result<u64> {
        let copies = records.iter().map(|(offset, bytes)| (*offset, bytes.as_ref())).collect();
        mend::mend(&self, directory.as_ref(), &copies)
    }
}
