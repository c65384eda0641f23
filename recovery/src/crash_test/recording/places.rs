//! Decides whether a path belongs to the test.
//!
//! Invariant: the program's directory has no symbolic links, so `..` can be resolved without a disk.

use std::path::{Component, Path, PathBuf};

use glob::Pattern;

/// The patterns of `--exclude`.
#[derive(Debug, Clone)]
pub(in crate::crash_test) struct Exclusions(pub(in crate::crash_test) Vec<Pattern>);

impl Exclusions {
    /// Whether a pattern matches the relative `path`, a directory above it, or the name of either.
    pub(in crate::crash_test) fn contains(&self, path: &Path) -> bool {
        let mut candidates = path.ancestors().chain(path.iter().map(Path::new));
        candidates.any(|it| it != Path::new("") && self.0.iter().any(|pattern| pattern.matches_path(it)))
    }
}

/// How the program was started.
#[derive(Debug)]
pub(in crate::crash_test) struct Surroundings {
    pub(in crate::crash_test) directory: PathBuf,
    /// The file that was its standard output.
    pub(in crate::crash_test) stdout: PathBuf,
    pub(in crate::crash_test) exclusions: Exclusions,
    pub(in crate::crash_test) umask: u32,
}

#[derive(Debug, Clone, PartialEq, Eq)]
pub(super) enum Place {
    /// The path from the program's directory.
    Inside(String),
    /// Inside, but no part of the test.
    Excluded,
    Stdout,
    Outside(PathBuf),
}

/// The usual limit of Linux. It also bounds how deeply directories nest.
const MOST_PATH_BYTES: usize = 4096;

impl Surroundings {
    pub(super) fn place(&self, path: &Path) -> Result<Place, String> {
        if path.as_os_str().len() > MOST_PATH_BYTES {
            return Err(format!("a path has more than {MOST_PATH_BYTES} bytes"));
        }
        let path = normalised(path);
        let Ok(relative) = path.strip_prefix(&self.directory) else {
            return Ok(if path == self.stdout { Place::Stdout } else { Place::Outside(path) });
        };
        if self.exclusions.contains(relative) {
            return Ok(Place::Excluded);
        }
        let text = relative.to_str().ok_or_else(|| format!("the name {relative:?} is not UTF-8"))?;
        Ok(Place::Inside(text.to_string()))
    }
}

pub(super) fn normalised(path: &Path) -> PathBuf {
    let mut result = PathBuf::new();
    for component in path.components() {
        if component == Component::ParentDir {
            result.pop();
        } else {
            result.push(component);
        }
    }
    result
}

/// Splits a path that goes through a descriptor of the process itself, such as `/proc/self/fd/3/name`.
pub(super) fn through_descriptor(path: &Path) -> Option<(u32, &Path)> {
    let folders = ["/proc/self/fd", "/proc/thread-self/fd", "/dev/fd"];
    let mut rest = folders.iter().find_map(|folder| path.strip_prefix(folder).ok())?.iter();
    let descriptor = rest.next()?.to_str()?.parse().ok()?;
    Some((descriptor, rest.as_path()))
}
