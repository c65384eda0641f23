//! The arguments of a repair, and its result.

use std::collections::BTreeMap;
use std::fmt;
use std::ops::Range;
use std::path::{Path, PathBuf};

/// The arguments of [`repair`](crate::offline::repair). Each field is a flag of the command.
#[derive(Debug, Clone, Default)]
#[non_exhaustive]
pub struct RepairOptions {
    /// The data directory of a stopped node.
    pub directory: PathBuf,
    /// Backups, and other places that may have the lost entries. They stay unchanged.
    pub search: Vec<PathBuf>,
    /// The offset that the next record gets, for each named log whose end is lost.
    pub next_offset: Vec<(String, u64)>,
    /// Without this, the call only makes a plan.
    pub apply: bool,
    /// Lets the repair give up what it cannot find.
    pub accept_loss: bool,
    /// Lets the repair use the guesses that its plan lists, such as a corrected bit. A guess can be wrong.
    pub accept_guess: bool,
    /// Lets deleted keys and older values come back in a compacted log. The repair needs this if a lost
    /// record may have been a deletion. It then also fills gaps from an earlier pass of compaction.
    pub accept_old_values: bool,
    /// Also makes the node the only member of a new cluster. A log with other copies needs this.
    pub start_alone: bool,
    /// With `start_alone`: the names of the placed logs that the node may lack. They keep what the node
    /// has, or begin empty.
    pub lost: Vec<String>,
    /// Takes the last repair back. That works until the node starts again.
    pub undo: bool,
}

impl RepairOptions {
    /// The options for a plan, which changes nothing.
    pub fn new(directory: impl AsRef<Path>) -> RepairOptions {
        RepairOptions { directory: directory.as_ref().to_path_buf(), ..RepairOptions::default() }
    }
}

/// The result of [`repair`](crate::offline::repair). Print it for the operator.
#[derive(Debug, Clone, Default)]
#[non_exhaustive]
pub struct RepairReport {
    /// Whether the directory still needs a repair. After an undo, this is not checked.
    pub is_damaged: bool,
    /// Whether the call has changed the directory.
    pub is_changed: bool,
    /// The offsets that this repair gives up, by the name of the log.
    pub lost: BTreeMap<String, Vec<Range<u64>>>,
    pub(super) text: String,
}

impl fmt::Display for RepairReport {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.write_str(&self.text)
    }
}

/// Refuses a URL. The system would take `s3://bucket` for a folder in the local folder `s3:`.
///
/// # Errors
/// Says what to do.
pub fn check_local(path: &Path) -> Result<(), String> {
    // One letter is a drive of Windows.
    let is_scheme = |text: &str| {
        (text.len() > 1 && text.starts_with(|first: char| first.is_ascii_alphabetic()))
            && text.chars().all(|letter| letter.is_ascii_alphanumeric() || "+-.".contains(letter))
    };
    match path.to_string_lossy().split_once("://") {
        Some((scheme, _)) if is_scheme(scheme) => Err(format!(
            "{} is a URL, but only a local path works here. Mount the storage, or copy the files",
            path.display()
        )),
        _ => Ok(()),
    }
}

/// Parses the backups of `restore`. A number chooses a backup in the directory before it.
pub fn sources(words: impl IntoIterator<Item = PathBuf>) -> Vec<(PathBuf, Option<u64>)> {
    let mut sources: Vec<(PathBuf, Option<u64>)> = Vec::new();
    for word in words {
        match (sources.last_mut(), word.to_str().and_then(|text| text.parse().ok())) {
            (Some((_, chosen @ None)), Some(number)) => *chosen = Some(number),
            _ => sources.push((word, None)),
        }
    }
    sources
}

/// Parses the value of `--next-offset`.
///
/// # Errors
/// Says what is expected.
pub fn next_offset(text: &str) -> Result<(String, u64), String> {
    let parsed = text.split_once('=').and_then(|(log, offset)| Some((log.to_string(), offset.parse().ok()?)));
    parsed.ok_or_else(|| "use LOG=OFFSET, for example orders-0=1000".to_string())
}
