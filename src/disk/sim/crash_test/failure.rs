//! Why a crash test has failed, and the disk on which it did.
//!
//! Invariant: saving that disk never changes a file that exists.

use std::fmt;
use std::io;
use std::path::Path;

use super::files::entries;
use crate::disk::sim::SimDisk;
use crate::disk::sim::change::Entry;
use crate::disk::{Disk, OpenMode, OsDisk, write_all_at};

/// Why a [`CrashTest`](super::CrashTest) has failed. `Display` and `Debug` give the explanation.
#[derive(Clone)]
pub struct CrashFailure {
    text: String,
    /// The disk as the failed restart found it.
    disk: Option<SimDisk>,
}

impl CrashFailure {
    /// Writes the files that the failed restart found into a new `directory`, for example for `log-repair`.
    /// The simulated `/orders` becomes `directory/orders`. After a kill, the files include the unsynced changes.
    ///
    /// # Errors
    /// If `directory` exists, or its parent does not. Also if the test failed before any crash.
    pub fn save(&self, directory: impl AsRef<Path>) -> io::Result<()> {
        let directory = directory.as_ref();
        let failed = |path: &Path, error: io::Error| {
            let why = format!("cannot create {}: {error}. Choose a new directory", path.display());
            io::Error::new(error.kind(), why)
        };
        let Some(disk) = &self.disk else {
            return Err(io::Error::other(format!(
                "no restart has failed, so there is nothing to save. {self}"
            )));
        };
        OsDisk.create_dir(directory).map_err(|error| failed(directory, error))?;
        for (name, entry) in entries(disk) {
            let path = directory.join(&name);
            let saved = match entry {
                Entry::Directory(_) => OsDisk.create_dir(&path),
                Entry::File(_) => save_file(disk, &name, &path),
            };
            saved.map_err(|error| failed(&path, error))?;
        }
        Ok(())
    }

    pub(super) const fn of_restart(text: String, disk: SimDisk) -> CrashFailure {
        CrashFailure { text, disk: Some(disk) }
    }

    pub(super) fn of_program(message: &str) -> CrashFailure {
        CrashFailure::saying(format!("The program failed without any crash or fault: {message}"))
    }

    pub(super) fn unused_by_program() -> CrashFailure {
        CrashFailure::saying(format!("The program has not changed the simulated disk. {UNUSED}"))
    }

    pub(super) fn unused_by_restart() -> CrashFailure {
        CrashFailure::saying(format!("The restart has never looked at the simulated disk. {UNUSED}"))
    }

    pub(super) fn no_budget(max_runs: u64) -> CrashFailure {
        CrashFailure::saying(format!("A budget of {max_runs} runs checks no state. Raise `max_runs`."))
    }

    pub(super) fn no_history(text: &str) -> CrashFailure {
        CrashFailure::saying(format!(
            "{text:?} names no state. Give `replay` the text that a failure has printed."
        ))
    }

    pub(super) fn unreached(text: &str) -> CrashFailure {
        CrashFailure::saying(format!(
            "The test never reaches the state {text:?}.\n\
             Its closures make other calls than when it failed. Remove `replay` to search again."
        ))
    }

    pub(super) const fn saying(text: String) -> CrashFailure {
        CrashFailure { text, disk: None }
    }
}

const UNUSED: &str = "So the test proves nothing.\n\
    Open logs with `disk.options()`, queues with `QueueOptions::disk`, and files with `disk::File`.";

fn save_file(disk: &SimDisk, name: &str, path: &Path) -> io::Result<()> {
    let bytes = disk.read_file(name).ok_or(io::ErrorKind::OutOfMemory)?;
    write_all_at(OsDisk.open(path, OpenMode::CreateNew)?.as_ref(), &bytes, 0)
}

impl fmt::Display for CrashFailure {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.write_str(&self.text)
    }
}

/// `unwrap` and a test that returns an error print this form.
impl fmt::Debug for CrashFailure {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.write_str(&self.text)
    }
}

impl std::error::Error for CrashFailure {}
