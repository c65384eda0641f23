//! Describes intact records that a repair cannot safely use. All functions are pure.
//!
//! Invariant: each description contains the command that copies these records into a new log.

use std::collections::BTreeSet;
use std::ops::Range;
use std::path::{Path, PathBuf};

use crate::format::names;
use crate::repair::files::places::FileAt;

/// The maximum number of forks to report. The report also lists at most this many files with
/// unknown record offsets.
const MOST: usize = 5;

/// A copy of the log that has different records at the same offsets.
#[derive(Debug, Clone, PartialEq, Eq)]
#[non_exhaustive]
pub struct Fork {
    /// The copy's file or directory. If the copy is inside the log's directory, the path is
    /// relative to that directory.
    pub path: PathBuf,
    /// The command that copies the fork's records into a new log.
    pub command: String,
}

impl Fork {
    pub(crate) fn describe(&self) -> String {
        format!(
            "{} contains a copy of this log with different records. The repair does not use them. To save them \
             in a new log, run: {}",
            names::shell(&self.path),
            self.command
        )
    }
}

/// Returns the forks (diverged copies of the log) in `files`. All stores in one directory count as
/// one fork. Ignores the files in `repair/`.
pub(crate) fn forks(directory: &Path, files: &BTreeSet<FileAt>) -> Vec<Fork> {
    let fork = |file: &FileAt| {
        let is_store = file.path().extension().is_some_and(|extension| extension == "store");
        let path =
            file.path().parent().filter(|parent| is_store && *parent != Path::new("")).unwrap_or(file.path());
        let full = if file.within().is_some() { directory.join(path) } else { path.to_path_buf() };
        Fork {
            path: path.to_path_buf(),
            command: format!("log-repair salvage {} --carve --out DEST", names::shell(&full)),
        }
    };
    let is_saved = |file: &&FileAt| file.within().is_some_and(|path| path.starts_with(names::REPAIR));
    let mut forks: Vec<Fork> = files.iter().filter(|file| !is_saved(file)).map(fork).collect();
    forks.dedup();
    forks.truncate(MOST);
    forks
}

/// Describes files whose records have unknown offsets.
pub(crate) fn unplaced<'a>(directory: &Path, files: impl Iterator<Item = &'a FileAt>) -> Vec<String> {
    let describe = |file: &FileAt| {
        format!(
            "the repair leaves out records in {}, because their offsets are unknown. To guess the offsets \
             and copy all records into a new log, run: log-repair salvage {} --carve --guess-offsets --out DEST",
            names::shell(file.path()),
            names::shell(file.within().map_or(file.path(), |_| directory))
        )
    };
    files.take(MOST).map(describe).collect()
}

/// Returns a message if the search found possible copies of lost records. For example, crash
/// recovery can leave a second copy of a record in another segment. The repair does not use these
/// copies, because they may be outdated.
pub(crate) fn substitutes(
    directory: &Path,
    seen: &[(Range<u64>, FileAt)],
    lost: &[Range<u64>],
) -> Option<String> {
    let (offsets, file) = seen.iter().find_map(|(seen, file)| {
        let lost = lost.iter().find(|lost| lost.end > seen.start)?;
        Some((lost.start.max(seen.start)..lost.end.min(seen.end), file)).filter(|(it, _)| !it.is_empty())
    })?;
    Some(format!(
        "some lost records may still exist, such as {offsets:?} in {}. The repair does not use them, because they may be older records \
             with the same offsets. To copy them into a new log, run: log-repair salvage {} --carve --out DEST",
        names::shell(file.path()),
        names::shell(file.within().map_or(file.path(), |_| directory))
    ))
}
