//! Finds out whether a call was refused because a log belongs to another user. It is only for messages.
//!
//! Invariant: it names only the directory of a log, and never one above. The user is told to `chown -R` it.
#![expect(clippy::disallowed_methods, reason = "this module wraps the OS file API")]

use std::os::unix::fs::MetadataExt;
use std::path::{Path, PathBuf};
use std::{fs, io};

use rustix::io::Errno;

const MANIFEST: &str = "MANIFEST";
/// A file, its folder such as `consumers`, and the log's directory.
const MOST_LEVELS: usize = 3;

/// A log with files that do not belong to the user of this process.
pub(crate) struct OtherOwner {
    pub(crate) directory: PathBuf,
    pub(crate) owner: u32,
    pub(crate) this_user: u32,
}

impl OtherOwner {
    /// Returns `None` unless another owner can explain why a call on `path` has failed with `error`.
    pub(crate) fn behind(error: &io::Error, path: &Path) -> Option<OtherOwner> {
        let this_user = rustix::process::geteuid();
        if Errno::from_io_error(error) != Some(Errno::ACCESS) || this_user.is_root() {
            return None;
        }
        let this_user = this_user.as_raw();
        // `chown -R` does not follow a symbolic link.
        let directory = fs::canonicalize(log_directory(path)?).ok()?;
        let files = [path, &directory.join(MANIFEST), &directory].map(fs::metadata);
        let owner = files.iter().flatten().map(MetadataExt::uid).find(|owner| *owner != this_user)?;
        Some(OtherOwner { directory, owner, this_user })
    }
}

fn log_directory(path: &Path) -> Option<&Path> {
    let opened = if path.ends_with(MANIFEST) { path.parent()? } else { path };
    match fs::metadata(opened.join(MANIFEST)) {
        // This user cannot look inside, but the program has named it as a log.
        Err(error) if error.kind() == io::ErrorKind::PermissionDenied && opened.is_dir() => Some(opened),
        _ => path.ancestors().take(MOST_LEVELS).find(|directory| directory.join(MANIFEST).is_file()),
    }
}
