//! Runs the program and the check as real processes, in real directories.
//!
//! Invariant: all those directories are below one that this command has created. It deletes nothing else, and
//! follows no link out of it. No process outlives the call that has started it.
#![expect(
    clippy::disallowed_types,
    clippy::disallowed_methods,
    reason = "other processes use these files, so they can never be on a simulated disk"
)]

mod checks;
mod child;
mod files;
mod inputs;
mod orphans;
mod recorder;
mod saved;
mod shell;
mod tracer;

use std::collections::BTreeSet;
use std::fs::{self, DirBuilder, Permissions};
use std::os::unix::fs::{DirBuilderExt, PermissionsExt};
use std::path::{Path, PathBuf};
use std::time::{Duration, Instant};
use std::{env, io};

pub(super) use checks::{Checks, State, Verdict};
pub(super) use orphans::adopt as adopt_orphans;
pub(super) use recorder::{Subject, record};
pub(super) use saved::load;

const PREFIX: &str = "crash-test-";
const PROGRAM: &str = "program";

/// Measures real time, in which the checks run.
pub(super) struct Stopwatch(Instant);

impl Stopwatch {
    pub(super) fn start() -> Stopwatch {
        Stopwatch(Instant::now())
    }

    pub(super) fn elapsed(&self) -> Duration {
        self.0.elapsed()
    }
}

/// The directory of one run of the command. Dropping it deletes it.
pub(super) struct Scratch(PathBuf);

impl Scratch {
    pub(super) fn create() -> Result<Scratch, String> {
        let mut builder = tempfile::Builder::new();
        let created = builder.prefix(PREFIX).permissions(Permissions::from_mode(0o700)).tempdir();
        // strace prints paths without links.
        let path = created.and_then(|directory| directory.keep().canonicalize());
        path.map(Scratch).map_err(|error| failed("create a directory in", &env::temp_dir(), &error))
    }

    /// Creates the one of an earlier run again, in which the program had this `directory`.
    pub(super) fn recreate(directory: &Path) -> Result<Scratch, String> {
        let is_ours =
            |path: &&Path| path.file_name().is_some_and(|it| it.to_string_lossy().starts_with(PREFIX));
        let path = directory.parent().filter(is_ours).filter(|_| directory.is_absolute());
        let path = path.filter(|_| directory.ends_with(PROGRAM)).ok_or("the recording has no valid path")?;
        DirBuilder::new().mode(0o700).create(path).map_err(|error| {
            format!(
                "the data has the absolute path of the recorded directory, so the check must run there, but {} \
                 cannot be created: {error}. Make that possible, or record the program again",
                path.display()
            )
        })?;
        Ok(Scratch(path.into()))
    }

    /// Where the program runs.
    pub(super) fn directory(&self) -> PathBuf {
        self.0.join(PROGRAM)
    }

    /// The length of the program's standard output.
    fn printed_bytes(&self) -> u64 {
        let [stdout, _] = tracer::OUTPUTS;
        fs::metadata(self.0.join(stdout)).map_or(0, |file| file.len())
    }

    /// Leaves out the pipes, the devices and our own files among `paths`. A file that is gone stays.
    fn regular_files_outside(&self, paths: &BTreeSet<PathBuf>) -> Vec<String> {
        let is_stored = |path: &Path| {
            let is_virtual = ["/proc", "/sys"].iter().any(|folder| path.starts_with(folder));
            path.is_absolute() && !is_virtual && !path.to_string_lossy().starts_with("/memfd:")
        };
        let is_regular = |path: &Path| fs::metadata(path).ok().is_none_or(|metadata| metadata.is_file());
        let is_ours = |path: &Path| tracer::OUTPUTS.iter().any(|name| path == self.0.join(name));
        let files = paths.iter().filter(|path| is_stored(path) && is_regular(path) && !is_ours(path));
        files.map(|path| path.to_string_lossy().into_owned()).collect()
    }
}

impl Drop for Scratch {
    fn drop(&mut self) {
        // The result of the test matters more than a leftover in TMPDIR.
        let _ = files::remove_tree(&self.0);
    }
}

/// Saves a failed state as the crash has left it, in a directory that stays. Returns that directory.
pub(super) fn keep(state: &State, promises: &[Vec<u8>]) -> Result<PathBuf, String> {
    let scratch = Scratch::create()?;
    files::write_tree(&state.tree, &scratch.0.join("state"))?;
    files::write_promises(promises.iter().take(state.promises), &scratch.0.join("promises"))?;
    let directory = scratch.0.clone();
    std::mem::forget(scratch);
    Ok(directory)
}

fn failed(action: &str, path: &Path, error: &io::Error) -> String {
    format!(
        "cannot {action} {}: {error}. Make room there, or set TMPDIR to another directory",
        path.display()
    )
}
