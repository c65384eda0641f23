//! `Read`, `Write` and `Seek` for a program's own files on a [`Disk`].
//!
//! Invariant: each call is one call of the disk, without a buffer. So a simulated crash sees the same
//! steps as a real one.

use std::io::{self, Read, Seek, SeekFrom, Write};
use std::path::Path;
use std::sync::Arc;

use super::{Disk, DiskFile, OpenMode, retry_interrupted};

/// An open file on a [`Disk`], like [`std::fs::File`]. Code that keeps its files this way runs on the real
/// disk, and in a crash test.
///
/// ```
/// # fn main() -> std::io::Result<()> {
/// # let directory = tempfile::tempdir()?;
/// use std::io::Write;
/// use std::path::Path;
/// use stonelog::disk::{Disk, File, OsDisk};
///
/// fn save(disk: &dyn Disk, directory: &Path, state: &str) -> std::io::Result<()> {
///     let mut file = File::create(disk, directory.join("state.new"))?;
///     file.write_all(state.as_bytes())?;
///     file.sync()?; // the bytes
///     disk.rename(&directory.join("state.new"), &directory.join("state"))?;
///     disk.sync_dir(directory) // the name
/// }
/// save(&OsDisk, directory.path(), "paid 42")
/// # }
/// ```
///
/// On [`OsDisk`](struct@super::OsDisk), only its owner can access a new file. [`Disk::with_file_mode`]
/// changes that.
#[derive(Debug)]
pub struct File {
    file: Arc<dyn DiskFile>,
    position: u64,
}

impl File {
    /// Opens a file, at its first byte.
    ///
    /// # Errors
    /// Those of [`Disk::open`].
    pub fn open(disk: &dyn Disk, path: impl AsRef<Path>, mode: OpenMode) -> io::Result<File> {
        let file = retry_interrupted(|| disk.open(path.as_ref(), mode))?;
        Ok(File { file, position: 0 })
    }

    /// Creates a file for reading and writing. If it exists, this empties it.
    ///
    /// # Errors
    /// Those of [`Disk::open`].
    pub fn create(disk: &dyn Disk, path: impl AsRef<Path>) -> io::Result<File> {
        match File::open(disk, &path, OpenMode::CreateNew) {
            Err(error) if error.kind() == io::ErrorKind::AlreadyExists => {
                let file = File::open(disk, &path, OpenMode::ReadWrite)?;
                file.set_length(0)?;
                Ok(file)
            }
            created => created,
        }
    }

    /// Makes the file's bytes and length durable. [`Write::flush`] does not. To make its name durable,
    /// call [`Disk::sync_dir`].
    ///
    /// # Errors
    /// After an error, the unsynced bytes may be lost, even if another sync succeeds.
    pub fn sync(&self) -> io::Result<()> {
        retry_interrupted(|| self.file.sync())
    }

    /// Shortens the file, or extends it with zeros. The position stays.
    ///
    /// # Errors
    /// Those of [`DiskFile::set_length`].
    pub fn set_length(&self, length: u64) -> io::Result<()> {
        retry_interrupted(|| self.file.set_length(length))
    }
}

impl Read for File {
    fn read(&mut self, buffer: &mut [u8]) -> io::Result<usize> {
        let count = self.file.read_at(buffer, self.position)?;
        self.position = self.position.saturating_add(count as u64);
        Ok(count)
    }
}

impl Write for File {
    fn write(&mut self, bytes: &[u8]) -> io::Result<usize> {
        let count = self.file.write_at(bytes, self.position)?;
        self.position = self.position.saturating_add(count as u64);
        Ok(count)
    }

    fn flush(&mut self) -> io::Result<()> {
        Ok(())
    }
}

impl Seek for File {
    fn seek(&mut self, to: SeekFrom) -> io::Result<u64> {
        let position = match to {
            SeekFrom::Start(position) => Some(position),
            SeekFrom::Current(distance) => self.position.checked_add_signed(distance),
            SeekFrom::End(distance) => retry_interrupted(|| self.file.length())?.checked_add_signed(distance),
        };
        let Some(position) = position.filter(|position| i64::try_from(*position).is_ok()) else {
            let why = "cannot seek before the start of a file, or beyond the largest position";
            return Err(io::Error::new(io::ErrorKind::InvalidInput, why));
        };
        self.position = position;
        Ok(position)
    }
}
