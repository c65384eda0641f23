//! Tells a program what a directory holds, and which records a log has lost, before it relies on them.
//!
//! Invariant: these calls change no file.

use std::io::ErrorKind;
use std::ops::Range;
use std::path::Path;

use super::Log;
use crate::disk;
use crate::error::{Error, Result};
use crate::options::Options;

impl Options {
    /// Returns the sorted names of the files and folders in `directory`, on the [disk](Options::disk) of
    /// these options. A missing directory has none.
    ///
    /// [`open`](Options::open) creates a log beside the files of other programs. Use this call if your
    /// program must refuse such a directory.
    ///
    /// ```
    /// # fn main() -> Result<(), Box<dyn std::error::Error>> {
    /// # let directory = tempfile::tempdir()?;
    /// let options = stonelog::Options::new();
    /// assert!(options.file_names(directory.path().join("missing"))?.is_empty());
    /// std::fs::write(directory.path().join("orders.db"), "")?;
    /// assert_eq!(options.file_names(directory.path())?, ["orders.db"]);
    /// # Ok(())
    /// # }
    /// ```
    ///
    /// # Errors
    /// [`Error::Io`].
    pub fn file_names(&self, directory: impl AsRef<Path>) -> Result<Vec<String>> {
        let directory = directory.as_ref();
        let entries = match disk::retry_interrupted(|| self.disk.list(directory)) {
            Err(error) if error.kind() == ErrorKind::NotFound => Vec::new(),
            listed => listed.map_err(|error| Error::io("listing", directory, None, error))?,
        };
        Ok(entries.into_iter().map(|entry| entry.name).collect())
    }
}

impl Log {
    /// Returns the offsets that repairs have given up, in order. Reading one gives [`Error::Lost`]. This
    /// call does no I/O.
    ///
    /// ```
    /// # fn main() -> Result<(), Box<dyn std::error::Error>> {
    /// # let directory = tempfile::tempdir()?;
    /// use stonelog::{AutoRepair, Log, Options};
    ///
    /// let log = Log::open(directory.path())?;
    /// log.append_batch(["a", "b"])?;
    /// log.seal()?;
    /// log.append("c")?;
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

    /// For `stonelog-openraft`, and not promised: the value of [`Options::max_record_bytes`].
    #[doc(hidden)]
    pub fn max_record_bytes(&self) -> u32 {
        self.handle.core.shared.options.max_record_bytes
    }
}
