//! Simulates damage on an idle disk: flipped bits, blank sectors, and files copied by mistake.
//!
//! Invariant: the damage is durable. Each function syncs the whole disk before it damages a file,
//! so no pending write can overwrite the damage.

use std::io;
use std::ops::Range;
use std::path::Path;

use super::SimDisk;
use super::change::Entry;
use super::content::Content;
use super::medium::Medium;

/// Methods for reading and damaging files. Call them when no program is using the disk.
/// `SimDisk::steps` does not count these calls, and injected faults do not affect them. The whole
/// disk is synced before and after each change.
impl SimDisk {
    /// Returns the bytes of a file, including unsynced changes. Returns `None` if the file does not
    /// exist.
    #[must_use]
    pub fn read_file(&self, path: impl AsRef<Path>) -> Option<Vec<u8>> {
        self.state().medium.bytes(path.as_ref())
    }

    /// Returns the names in a directory, sorted. Returns an empty list if the directory does not
    /// exist.
    #[must_use]
    pub fn file_names(&self, directory: impl AsRef<Path>) -> Vec<String> {
        let entries = self.state().medium.list(directory.as_ref()).unwrap_or_default();
        entries.into_iter().map(|entry| entry.name).collect()
    }

    /// Replaces the content of a file with these bytes. Creates the file and its directories if
    /// needed.
    ///
    /// # Errors
    /// Returns an error if `path` is a directory, or if one of its parents is a file.
    pub fn write_file(&self, path: impl AsRef<Path>, bytes: impl AsRef<[u8]>) -> io::Result<()> {
        let mut content = Content::default();
        content.write(0, bytes.as_ref());
        self.replace(path.as_ref(), &content)
    }

    /// Writes bytes directly into a file. The file grows if needed.
    ///
    /// # Errors
    /// Returns `NotFound` if the file is missing. Returns `InvalidInput` if `position` is past the
    /// end of the file.
    pub fn overwrite(
        &self,
        path: impl AsRef<Path>,
        position: u64,
        bytes: impl AsRef<[u8]>,
    ) -> io::Result<()> {
        self.damage(path.as_ref(), position, |content| content.write(position, bytes.as_ref()))
    }

    /// Flips one bit (0 to 7) of the byte at `position`.
    ///
    /// # Errors
    /// Returns `NotFound` if the file is missing. Returns `InvalidInput` if `position` is outside
    /// the file.
    pub fn flip_bit(&self, path: impl AsRef<Path>, position: u64, bit: u8) -> io::Result<()> {
        self.damage(path.as_ref(), position.saturating_add(1), |content| {
            let mut byte = [0];
            // The byte may be missing in the durable version of the file. After a failed sync, that
            // version can be shorter than the cached version.
            if content.read(&mut byte, position) == 1 {
                content.write(position, &byte.map(|byte| byte ^ (1 << (bit % 8))));
            }
        })
    }

    /// Fills a range with zeros. Stops at the end of the file. The length of the file does not
    /// change.
    ///
    /// # Errors
    /// Returns `NotFound` if the file is missing. Returns `InvalidInput` if `range` starts past the
    /// end of the file.
    pub fn zero(&self, path: impl AsRef<Path>, range: Range<u64>) -> io::Result<()> {
        self.damage(path.as_ref(), range.start, |content| {
            let end = range.end.min(content.length());
            if let Ok(count) = usize::try_from(end.saturating_sub(range.start)) {
                content.write(range.start.min(end), &vec![0; count]);
            }
        })
    }

    /// Shortens the file to this length, or extends the file with zeros.
    ///
    /// # Errors
    /// Returns `NotFound` if the file is missing.
    pub fn truncate(&self, path: impl AsRef<Path>, length: u64) -> io::Result<()> {
        self.damage(path.as_ref(), 0, |content| content.set_length(length))
    }

    /// Makes a range unreadable. After this call, reads of these bytes fail.
    ///
    /// # Errors
    /// Returns `NotFound` if the file is missing.
    pub fn set_unreadable(&self, path: impl AsRef<Path>, range: Range<u64>) -> io::Result<()> {
        self.at_rest(|medium| {
            let file = medium.find_file(path.as_ref())?;
            medium.set_bad(file, range)
        })
    }

    /// Removes a file.
    ///
    /// # Errors
    /// Returns `NotFound` if the file is missing.
    pub fn remove_file(&self, path: impl AsRef<Path>) -> io::Result<()> {
        self.at_rest(|medium| medium.remove(path.as_ref()))
    }

    /// Copies a file. `from` is the source, and `to` is the destination. Creates `to` if needed.
    ///
    /// # Errors
    /// Returns `NotFound` if `from` is missing. For other errors, see
    /// [`write_file`](Self::write_file).
    pub fn copy_file(&self, from: impl AsRef<Path>, to: impl AsRef<Path>) -> io::Result<()> {
        let content = {
            let medium = &self.state().medium;
            medium.content(medium.find_file(from.as_ref())?)?
        };
        self.replace(to.as_ref(), &content)
    }

    /// Swaps the bytes of two files.
    ///
    /// # Errors
    /// Returns `NotFound` if one of the files is missing.
    pub fn swap_files(&self, one: impl AsRef<Path>, other: impl AsRef<Path>) -> io::Result<()> {
        self.at_rest(|medium| {
            let (one, other) = (medium.find_file(one.as_ref())?, medium.find_file(other.as_ref())?);
            let (first, second) = (medium.content(one)?, medium.content(other)?);
            medium.change_at_rest(one, |content| content.clone_from(&second))?;
            medium.change_at_rest(other, |content| content.clone_from(&first))
        })
    }

    fn replace(&self, path: &Path, with: &Content) -> io::Result<()> {
        self.at_rest(|medium| {
            for directory in path.ancestors().skip(1).collect::<Vec<_>>().into_iter().rev() {
                match medium.create_dir(directory) {
                    Err(error) if error.kind() != io::ErrorKind::AlreadyExists => return Err(error),
                    _ => {}
                }
            }
            let file = match medium.find(path)? {
                Some(Entry::File(file)) => file,
                Some(Entry::Directory(_)) => return Err(io::ErrorKind::IsADirectory.into()),
                None => medium.create_file(path)?,
            };
            medium.change_at_rest(file, |content| content.clone_from(with))
        })
    }

    /// Changes a file. If the file is shorter than `least` bytes, returns an error and changes
    /// nothing.
    fn damage(&self, path: &Path, least: u64, change: impl Fn(&mut Content)) -> io::Result<()> {
        self.at_rest(|medium| {
            let file = medium.find_file(path)?;
            if medium.length(file)? < least {
                return Err(io::ErrorKind::InvalidInput.into());
            }
            medium.change_at_rest(file, change)
        })
    }

    fn at_rest<T>(&self, change: impl FnOnce(&mut Medium) -> io::Result<T>) -> io::Result<T> {
        let medium = &mut self.state().medium;
        medium.settle();
        let outcome = change(medium);
        medium.settle();
        outcome
    }
}
