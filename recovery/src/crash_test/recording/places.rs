//! Decides whether a path belongs to the test.
//!
//! Invariant: the caller has resolved the symbolic links of the test, so `..` can be resolved without a disk.

use std::ffi::OsString;
use std::os::unix::ffi::OsStringExt;
use std::path::{Component, Path, PathBuf};

use glob::Pattern;

use crate::crash_test::names::to_text;

/// The patterns of `--exclude`.
#[derive(Debug, Clone)]
pub(in crate::crash_test) struct Exclusions(pub(in crate::crash_test) Vec<Pattern>);

impl Exclusions {
    /// Whether a pattern matches the relative `path`, a directory above it, or the name of either.
    pub(in crate::crash_test) fn contains(&self, path: &Path) -> bool {
        let mut candidates = path.ancestors().chain(path.iter().map(Path::new));
        let matches = |path: &Path| self.0.iter().any(|pattern| pattern.matches(&path.to_string_lossy()));
        candidates.any(|it| it != Path::new("") && matches(it))
    }
}

/// Each mount point, in the order of mounting, and whether it has the filesystem of the program's directory.
#[derive(Debug, Clone)]
pub(in crate::crash_test) struct Mounts(pub(in crate::crash_test) Vec<(PathBuf, bool)>);

impl Mounts {
    /// `table` is the text of /proc/self/mountinfo.
    pub(in crate::crash_test) fn parse(table: &[u8], directory: &Path) -> Mounts {
        let mut devices = Vec::new();
        for line in table.split(|byte| *byte == b'\n') {
            let mut fields = line.split(|byte| *byte == b' ');
            if let (Some(device), Some(point)) = (fields.nth(2), fields.nth(1)) {
                devices.push((unescaped(point), device));
            }
        }
        let own = innermost(&devices, directory).copied();
        Mounts(devices.into_iter().map(|(point, device)| (point, Some(device) == own)).collect())
    }

    pub(super) fn is_same_filesystem(&self, path: &Path) -> bool {
        innermost(&self.0, path) == Some(&true)
    }
}

fn innermost<'a, T>(mounts: &'a [(PathBuf, T)], path: &Path) -> Option<&'a T> {
    let above = mounts.iter().filter(|(point, _)| path.starts_with(point));
    above.max_by_key(|(point, _)| point.as_os_str().len()).map(|(_, value)| value)
}

/// The kernel writes a space or a backslash as a backslash and three octal digits.
fn unescaped(point: &[u8]) -> PathBuf {
    let mut pieces = point.split(|byte| *byte == b'\\');
    let mut bytes = pieces.next().unwrap_or_default().to_vec();
    for (digits, rest) in pieces.filter_map(|piece| piece.split_at_checked(3)) {
        bytes.extend(u8::from_str_radix(&String::from_utf8_lossy(digits), 8).ok());
        bytes.extend(rest);
    }
    OsString::from_vec(bytes).into()
}

/// How the program was started.
#[derive(Debug)]
pub(in crate::crash_test) struct Surroundings {
    pub(in crate::crash_test) directory: PathBuf,
    /// The file that was its standard output.
    pub(in crate::crash_test) stdout: PathBuf,
    pub(in crate::crash_test) exclusions: Exclusions,
    pub(in crate::crash_test) umask: u32,
    pub(in crate::crash_test) mounts: Mounts,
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
pub(super) const MOST_PATH_BYTES: usize = 4096;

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
        Ok(Place::Inside(to_text(relative)))
    }
}

fn normalised(path: &Path) -> PathBuf {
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
