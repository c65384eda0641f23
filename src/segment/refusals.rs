//! Tells a scan that the OS has refused from a scan that has found damage.
//!
//! The scanner reports all bytes that it cannot read as unreadable. But a read also fails if no
//! file handle is free to reopen the file. Invariant: such a read never counts as damage.

use std::cell::OnceCell;
use std::io;

use crate::disk;
use crate::format::scan::Source;

/// A source that remembers the first refused read. See [`disk::is_refusal`].
pub(crate) struct Refusals<'a, S> {
    source: &'a S,
    first: OnceCell<io::Error>,
}

/// Runs `scan` on `source`. Fails if the OS refused one of its reads.
pub(crate) fn unless_refused<S: Source, T>(
    source: &S,
    scan: impl FnOnce(&Refusals<'_, S>) -> T,
) -> io::Result<T> {
    let watched = Refusals { source, first: OnceCell::new() };
    let outcome = scan(&watched);
    watched.first.into_inner().map_or(Ok(outcome), Err)
}

impl<S> Refusals<'_, S> {
    fn watch(&self, read: impl FnOnce() -> io::Result<()>) -> io::Result<()> {
        if let Some(first) = self.first.get() {
            return Err(first.kind().into());
        }
        match read() {
            Err(error) if disk::is_refusal(&error) => Err(self.first.get_or_init(|| error).kind().into()),
            outcome => outcome,
        }
    }
}

impl<S: Source> Source for Refusals<'_, S> {
    fn length(&self) -> u64 {
        self.source.length()
    }

    fn read(&self, position: u64, buffer: &mut [u8]) -> io::Result<()> {
        self.watch(|| self.source.read(position, buffer))
    }

    fn read_zeros(&self, position: u64, buffer: &mut [u8]) -> io::Result<()> {
        self.watch(|| self.source.read_zeros(position, buffer))
    }

    fn next_data(&self, position: u64) -> u64 {
        self.source.next_data(position)
    }
}
