//! Lets the scanner read an open file.
//!
//! A writer in another process can cut off reserved space after the file was measured. Invariant: the
//! missing bytes then read as zeros. An error would hide the last frames, which share a page with them.

use std::io;

use crate::disk::{self, DiskFile};
use crate::format::scan::Source;

/// Adapts an open file to the `Source` trait, for scanning.
pub(crate) struct FileSource<'a> {
    pub(crate) file: &'a dyn DiskFile,
    pub(crate) length: u64,
}

impl FileSource<'_> {
    /// Repeats a read that has failed with `error`, if the cause is that the file has become shorter.
    #[cold]
    fn read_shortened(&self, position: u64, buffer: &mut [u8], error: io::Error) -> io::Result<()> {
        if error.kind() != io::ErrorKind::UnexpectedEof {
            return Err(error);
        }
        if disk::retry_interrupted(|| self.file.length())? >= self.length {
            return Err(error);
        }
        let count = disk::read_up_to(self.file, buffer, position)?;
        buffer.get_mut(count..).unwrap_or_default().fill(0);
        Ok(())
    }
}

impl Source for FileSource<'_> {
    fn length(&self) -> u64 {
        self.length
    }

    fn read(&self, position: u64, buffer: &mut [u8]) -> io::Result<()> {
        disk::read_exact_at(self.file, buffer, position)
            .or_else(|error| self.read_shortened(position, buffer, error))
    }

    fn read_zeros(&self, position: u64, buffer: &mut [u8]) -> io::Result<()> {
        disk::read_exact_past_cache_at(self.file, buffer, position)
            .or_else(|error| self.read_shortened(position, buffer, error))
    }

    fn next_data(&self, position: u64) -> u64 {
        self.file.next_data(position).unwrap_or(position)
    }
}
