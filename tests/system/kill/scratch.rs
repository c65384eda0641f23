//! The directory of a test. If the test fails, the directory is kept. A message then says how to
//! repeat the failure.

use std::path::{Path, PathBuf};

/// The directory of one test.
pub struct Scratch {
    directory: Option<tempfile::TempDir>,
    /// A directory on another filesystem. After a failure, the files are copied to this directory,
    /// because the filesystem of the test may disappear.
    keep: Option<PathBuf>,
    seed: u64,
    replay: &'static str,
}

impl Scratch {
    /// Creates a directory in the usual place for temporary files.
    pub fn new(seed: u64, replay: &'static str) -> Scratch {
        let directory = tempfile::Builder::new().prefix("stonelog-kill-").tempdir().unwrap();
        Scratch { directory: Some(directory), keep: None, seed, replay }
    }

    /// Creates a directory on another filesystem. If the test fails, the files are copied to
    /// `keep`.
    pub fn on(place: &Path, keep: Option<PathBuf>, seed: u64, replay: &'static str) -> Scratch {
        let directory = tempfile::Builder::new().prefix("stonelog-kill-").tempdir_in(place).unwrap();
        Scratch { directory: Some(directory), keep, seed, replay }
    }

    pub fn path(&self) -> &Path {
        self.directory.as_ref().unwrap().path()
    }

    pub fn log(&self) -> PathBuf {
        self.path().join("log")
    }

    /// Copies the files as the kill has left them. Call this function before the log is opened,
    /// because opening the log changes the files.
    pub fn copy_evidence(&self) {
        let (from, to) = (self.log(), self.keep.as_deref().unwrap_or(self.path()).join("log-as-killed"));
        let _ = std::fs::remove_dir_all(&to);
        copy_all(&from, &to);
    }
}

impl Drop for Scratch {
    fn drop(&mut self) {
        if std::thread::panicking()
            && let Some(directory) = self.directory.take()
        {
            let kept = match &self.keep {
                Some(keep) => {
                    copy_all(&directory.path().join("log"), &keep.join("log"));
                    keep.clone()
                }
                None => directory.keep(),
            };
            eprintln!("kept: {} (log-as-killed: before the last opening)", kept.display());
            eprintln!("replay: STONELOG_SEED={} cargo test --test system kill::{}", self.seed, self.replay);
        }
    }
}

fn copy_all(from: &Path, to: &Path) {
    // The child may have been killed before it created the directory.
    let Ok(entries) = std::fs::read_dir(from) else { return };
    std::fs::create_dir_all(to).unwrap();
    for entry in entries.map(Result::unwrap) {
        let target = to.join(entry.file_name());
        if entry.file_type().unwrap().is_dir() {
            copy_all(&entry.path(), &target);
        } else {
            std::fs::copy(entry.path(), target).unwrap();
        }
    }
}
