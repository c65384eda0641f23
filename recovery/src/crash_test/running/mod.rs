//! Runs the program and the check as real processes, in real directories.
//!
//! Invariant: all those directories are below one that this command has created. It deletes nothing else, and
//! follows no link out of it.
#![expect(
    clippy::disallowed_types,
    clippy::disallowed_methods,
    reason = "other processes use these files, so they can never be on a simulated disk"
)]

mod checks;
mod child;
mod files;
pub(super) mod inputs;
mod tracer;

use std::collections::BTreeSet;
use std::fs::{self, Permissions};
use std::os::unix::fs::PermissionsExt;
use std::path::{Path, PathBuf};
use std::{env, io};

pub(super) use checks::Checks;
pub(super) use files::{compare, write_tree};
pub(super) use tracer::record;

use super::report::KeptFailure;
use checks::FailedState;

/// The directory of one run of the command. Dropping it deletes it.
pub(super) struct Scratch(PathBuf);

impl Scratch {
    pub(super) fn create() -> Result<Scratch, String> {
        let mut builder = tempfile::Builder::new();
        let created = builder.prefix("crash-test-").permissions(Permissions::from_mode(0o700)).tempdir();
        // strace prints paths without links.
        let path = created.and_then(|directory| directory.keep().canonicalize());
        path.map(Scratch).map_err(|error| failed("create a directory in", &env::temp_dir(), &error))
    }

    /// Where the program runs.
    pub(super) fn directory(&self) -> PathBuf {
        self.0.join("program")
    }

    /// The length of the program's standard output.
    pub(super) fn printed_bytes(&self) -> u64 {
        let [stdout, _] = tracer::OUTPUTS;
        fs::metadata(self.0.join(stdout)).map_or(0, |file| file.len())
    }

    /// Leaves out the pipes, the devices and our own files among `paths`. A file that is gone stays.
    pub(super) fn regular_files_outside(&self, paths: &BTreeSet<PathBuf>) -> Vec<String> {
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

/// Saves a failed state as the crash has left it, in a directory that stays.
pub(super) fn keep(failed: FailedState, promises: &[Vec<u8>]) -> Result<KeptFailure, String> {
    let scratch = Scratch::create()?;
    write_tree(&failed.counterexample.tree, &scratch.0.join("state"))?;
    files::write_promises(promises.iter().take(failed.promises), &scratch.0.join("promises"))?;
    let directory = scratch.0.to_string_lossy().into_owned();
    std::mem::forget(scratch);
    Ok(KeptFailure { refusal: failed.refusal, story: failed.counterexample.story, directory })
}

fn failed(action: &str, path: &Path, error: &io::Error) -> String {
    format!(
        "cannot {action} {}: {error}. Make room there, or set TMPDIR to another directory",
        path.display()
    )
}
