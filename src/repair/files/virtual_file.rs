//! Virtual files. A repair computes their content from other files.
//!
//! Invariant: a virtual file rejects every change.

use std::{fmt, io};

use crate::disk::{DiskFile, Map};

/// The content of a virtual file. The methods have the same meaning as in [`DiskFile`].
pub(crate) trait Content: Send + Sync + fmt::Debug {
    fn length(&self) -> u64;

    fn read_at(&self, buffer: &mut [u8], position: u64) -> io::Result<usize>;

    fn next_data(&self, position: u64) -> io::Result<u64> {
        Ok(position)
    }
}

/// A read-only file whose bytes come from a `Content` value.
#[derive(Debug)]
pub(crate) struct ReadOnly<C>(pub(crate) C);

impl<C: Content> DiskFile for ReadOnly<C> {
    fn length(&self) -> io::Result<u64> {
        Ok(self.0.length())
    }

    fn read_at(&self, buffer: &mut [u8], position: u64) -> io::Result<usize> {
        self.0.read_at(buffer, position)
    }

    fn next_data(&self, position: u64) -> io::Result<u64> {
        self.0.next_data(position)
    }

    fn write_at(&self, _bytes: &[u8], _position: u64) -> io::Result<usize> {
        Err(io::ErrorKind::Unsupported.into())
    }

    fn sync(&self) -> io::Result<()> {
        Err(io::ErrorKind::Unsupported.into())
    }

    fn set_length(&self, _length: u64) -> io::Result<()> {
        Err(io::ErrorKind::Unsupported.into())
    }

    fn reserve(&self, _length: u64) -> io::Result<()> {
        Err(io::ErrorKind::Unsupported.into())
    }

    fn map(&self, _length: u64) -> io::Result<Option<Map>> {
        Ok(None)
    }
}
