//! The file handles and lock handles of the simulated disk.
//!
//! Invariant: if a handle was opened before the last crash, all its calls fail.

use std::fmt;
use std::io;
use std::ops::Range;
use std::path::Path;
use std::sync::Arc;

use super::fault::Fate;
use super::random::hash;
use super::trace::Operation;
use super::{Call, Done, SimDisk, State};
use crate::disk::{DiskFile, DiskLock, FileIdentity, Map, WritableMap, write_all_at};

/// An open file. The handle becomes invalid at the next crash.
pub(super) struct SimFile {
    pub(super) disk: SimDisk,
    pub(super) file: u64,
    pub(super) boot: u32,
    pub(super) writable: bool,
    pub(super) path: Arc<Path>,
}

impl SimFile {
    fn step<T>(
        &self,
        call: &Call<'_>,
        body: impl FnOnce(&mut State, Fate) -> io::Result<Done<T>>,
    ) -> io::Result<T> {
        self.disk.step(Some(self.boot), call, body)
    }

    /// Reserves space by writing zeros. `OsDisk` does the same on filesystems without `fallocate`.
    /// The operation is not atomic: a crash or another thread can interrupt it between two I/O
    /// calls.
    fn reserve_by_writing(&self, length: u64) -> io::Result<()> {
        const PIECE: usize = 16 << 10;
        static ZEROS: [u8; PIECE] = [0; PIECE];
        let old = self.length()?;
        if length <= old {
            return Ok(());
        }
        let extended = self.set_length(length).and_then(|()| {
            let mut pieces = (old..length).step_by(PIECE);
            pieces.try_for_each(|position| {
                let count = usize::try_from(length - position).unwrap_or(PIECE).min(PIECE);
                write_all_at(self, ZEROS.get(..count).unwrap_or(&ZEROS), position)
            })
        });
        extended.inspect_err(|_| {
            let _ = self.set_length(old);
        })
    }

    fn copy(&self, bytes: &[u8], position: u64) -> io::Result<()> {
        let length = bytes.len() as u64;
        let call = Call { position, length, bytes, ..Call::on(Operation::Write, &self.path) };
        self.step(&call, |state, fate| {
            state.copy(fate, self.file, bytes, position).map(|()| Done::counting((), length))
        })
    }

    fn check_writable(&self) -> io::Result<()> {
        if self.writable { Ok(()) } else { Err(io::ErrorKind::PermissionDenied.into()) }
    }
}

impl DiskFile for SimFile {
    fn length(&self) -> io::Result<u64> {
        self.step(&Call::on(Operation::Length, &self.path), |state, fate| {
            fate.plain()?;
            let length = state.medium.length(self.file)?;
            Ok(Done::counting(length, length))
        })
    }

    fn read_at(&self, buffer: &mut [u8], position: u64) -> io::Result<usize> {
        let length = buffer.len() as u64;
        let call = Call { position, length, ..Call::on(Operation::Read, &self.path) };
        self.step(&call, |state, fate| {
            fate.plain()?;
            let count = state.medium.read(self.file, buffer, position)?;
            let seen = if state.trace.is_some() { hash(buffer.get(..count).unwrap_or_default()) } else { 0 };
            Ok(Done { value: count, count: count as u64, hash: seen })
        })
    }

    fn write_hint_at(&self, bytes: &[u8], position: u64) -> io::Result<usize> {
        let count = self.write_at(bytes, position)?;
        self.disk.state().medium.merge_overwrite(self.file);
        Ok(count)
    }

    fn write_at(&self, bytes: &[u8], position: u64) -> io::Result<usize> {
        let length = bytes.len() as u64;
        let call = Call { position, length, bytes, ..Call::on(Operation::Write, &self.path) };
        self.step(&call, |state, fate| {
            self.check_writable().or_else(|error| fate.plain().and(Err(error)))?;
            let count = state.write(fate, self.file, bytes, position)?;
            Ok(Done::counting(count, count as u64))
        })
    }

    fn sync(&self) -> io::Result<()> {
        self.step(&Call::on(Operation::Sync, &self.path), |state, fate| {
            state.sync(fate, self.file).map(Done::new)
        })
    }

    fn set_length(&self, length: u64) -> io::Result<()> {
        self.step(&Call { length, ..Call::on(Operation::SetLength, &self.path) }, |state, fate| {
            fate.plain()?;
            self.check_writable()?;
            state.medium.set_length(self.file, length).map(Done::new)
        })
    }

    fn reserve(&self, length: u64) -> io::Result<()> {
        if !self.disk.state().medium.capabilities.fallocate {
            return self.reserve_by_writing(length);
        }
        self.step(&Call { length, ..Call::on(Operation::Reserve, &self.path) }, |state, fate| {
            fate.plain()?;
            self.check_writable()?;
            state.medium.reserve(self.file, length).map(Done::new)
        })
    }

    fn map(&self, _length: u64) -> io::Result<Option<Map>> {
        self.disk.state().admit(Some(self.boot))?;
        Ok(None)
    }

    fn map_for_writing(&self, positions: Range<u64>) -> io::Result<Option<WritableMap>> {
        self.check_writable()?;
        let mut state = self.disk.state();
        state.admit(Some(self.boot))?;
        if !state.medium.capabilities.fallocate {
            return Ok(None);
        }
        // Like the real disk, fill the holes first.
        let length = state.medium.length(self.file)?;
        state.medium.reserve(self.file, length)?;
        // A map keeps its file, like a handle.
        state.medium.opened(self.file)?;
        let mapped = SimFile { disk: self.disk.clone(), path: self.path.clone(), ..*self };
        Ok(Some(WritableMap::simulated(
            positions,
            Box::new(move |bytes, position| mapped.copy(bytes, position)),
        )))
    }

    /// The identity includes the boot counter, so it changes at each crash. A log reopens a file
    /// only if the identity is unchanged. So a `Log` handle that was created before the crash
    /// cannot reopen its files.
    fn identity(&self) -> io::Result<Option<FileIdentity>> {
        Ok(Some(FileIdentity { device: u64::from(self.boot), inode: self.file }))
    }

    fn is_linked(&self) -> io::Result<bool> {
        self.disk.state().medium.is_linked(self.file)
    }
}

impl Drop for SimFile {
    fn drop(&mut self) {
        let mut state = self.disk.state();
        if state.boots == self.boot {
            state.medium.closed(self.file);
        }
    }
}

impl fmt::Debug for SimFile {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.debug_struct("SimFile").field("path", &self.path).finish_non_exhaustive()
    }
}

/// A file lock. It is released on drop, or when the simulated process ends.
pub(super) struct SimLock {
    pub(super) disk: SimDisk,
    pub(super) file: u64,
    pub(super) boot: u32,
}

impl DiskLock for SimLock {
    fn write_deferred_id(&self) {
        let mut state = self.disk.state();
        let is_alive = state.admit(Some(self.boot)).is_ok();
        if is_alive && state.medium.length(self.file).is_ok_and(|length| length == 0) {
            let _ = state.write_process_id(self.file);
        }
    }
}

impl Drop for SimLock {
    fn drop(&mut self) {
        let mut state = self.disk.state();
        if state.boots == self.boot {
            state.locks.remove(&self.file);
            state.medium.closed(self.file);
        }
    }
}

impl fmt::Debug for SimLock {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.debug_struct("SimLock").finish_non_exhaustive()
    }
}
