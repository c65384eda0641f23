//! The calls of the trait `Disk` on the simulated disk. `handle` has those of an open file.
//!
//! Invariant: a call that can meet a fault is exactly one step. Stored seeds count these steps.

use std::io;
use std::path::Path;
use std::sync::Arc;

use super::fault::FaultError;
use super::handle::{SimFile, SimLock};
use super::{Call, Done, Operation, SimDisk, content};
use crate::disk::host::Host;
use crate::disk::{Background, DirectoryEntry, Disk, DiskFile, LockAttempt, OpenMode};

impl Disk for SimDisk {
    fn create_dir(&self, path: &Path) -> io::Result<()> {
        self.step(None, &Call::on(Operation::CreateDir, path), |state, fate| {
            fate.plain()?;
            state.medium.create_dir(path).map(Done::new)
        })
    }

    fn list(&self, path: &Path) -> io::Result<Vec<DirectoryEntry>> {
        self.step(None, &Call::on(Operation::List, path), |state, fate| {
            fate.plain()?;
            let entries = state.medium.list(path)?;
            let count = entries.len() as u64;
            Ok(Done::counting(entries, count))
        })
    }

    fn sync_dir(&self, path: &Path) -> io::Result<()> {
        self.step(None, &Call::on(Operation::SyncDir, path), |state, fate| {
            fate.plain()?;
            state.medium.sync_dir(path).map(Done::new)
        })
    }

    fn confirm_sync(&self) -> io::Result<()> {
        self.step(None, &Call::on(Operation::ConfirmSync, Path::new("/")), |state, fate| {
            fate.plain()?;
            if state.has_lied { Err(FaultError::Io.to_error()) } else { Ok(Done::new(())) }
        })
    }

    fn rename(&self, from: &Path, to: &Path) -> io::Result<()> {
        let call = Call { to: Some(to), ..Call::on(Operation::Rename, from) };
        self.step(None, &call, |state, fate| {
            fate.plain()?;
            state.medium.rename(from, to).map(Done::new)
        })
    }

    fn link(&self, from: &Path, to: &Path) -> io::Result<()> {
        let call = Call { to: Some(to), ..Call::on(Operation::Link, from) };
        self.step(None, &call, |state, fate| {
            fate.plain()?;
            state.medium.link(from, to).map(Done::new)
        })
    }

    fn remove(&self, path: &Path) -> io::Result<()> {
        self.step(None, &Call::on(Operation::Remove, path), |state, fate| {
            fate.plain()?;
            state.medium.remove(path).map(Done::new)
        })
    }

    fn remove_dir(&self, path: &Path) -> io::Result<()> {
        if !self.state().medium.is_in_crash_test {
            return Err(io::ErrorKind::Unsupported.into());
        }
        self.step(None, &Call::on(Operation::RemoveDir, path), |state, fate| {
            fate.plain()?;
            state.medium.remove_dir(path).map(Done::new)
        })
    }

    fn exists(&self, path: &Path) -> io::Result<bool> {
        self.step(None, &Call::on(Operation::Exists, path), |state, fate| {
            fate.plain()?;
            // Treat a lookup error as "does not exist". For example, the lookup of `a/b` fails if
            // `a` is missing or is a file.
            let exists = state.medium.find(path).is_ok_and(|entry| entry.is_some());
            Ok(Done::counting(exists, u64::from(exists)))
        })
    }

    fn free_space(&self, _directory: &Path) -> io::Result<Option<u64>> {
        let mut state = self.state();
        let free = state.medium.free_pages().saturating_mul(content::PAGE);
        state.watch_wait_for_space();
        Ok(Some(free))
    }

    fn sharing_host(&self, _directory: &Path) -> io::Result<Option<Arc<dyn Host>>> {
        if self.state().medium.is_in_crash_test {
            return Err(io::Error::other(
                "a crash test cannot run a shared queue or an Appender, because they start a thread. \
                 In the test, open the queue without `shared`, or open a Log",
            ));
        }
        Ok(None)
    }

    fn open(&self, path: &Path, mode: OpenMode) -> io::Result<Arc<dyn DiskFile>> {
        let create = mode == OpenMode::CreateNew;
        let operation = if create { Operation::Create } else { Operation::Open };
        let (file, boot) = self.step(None, &Call::on(operation, path), |state, fate| {
            fate.plain()?;
            let file = if create { state.medium.create_file(path)? } else { state.medium.find_file(path)? };
            state.medium.opened(file)?;
            Ok(Done::new((file, state.boots)))
        })?;
        let writable = mode != OpenMode::Read;
        Ok(Arc::new(SimFile { disk: self.clone(), file, boot, writable, path: Arc::from(path) }))
    }

    fn lock(&self, path: &Path) -> io::Result<LockAttempt> {
        self.lock_deferring_id(path).map(LockAttempt::with_process_id)
    }

    fn lock_deferring_id(&self, path: &Path) -> io::Result<LockAttempt> {
        let (file, held, boot) = self.step(None, &Call::on(Operation::Lock, path), |state, fate| {
            fate.plain()?;
            let (file, held) = state.lock(path)?;
            Ok(Done::counting((file, held, state.boots), u64::from(held.is_none())))
        })?;
        Ok(match held {
            Some(pid) => LockAttempt::Held { pid: Some(pid) },
            None => LockAttempt::Acquired(Box::new(SimLock { disk: self.clone(), file, boot })),
        })
    }

    fn now_millis(&self) -> u64 {
        let mut state = self.state();
        state.millis = state.millis.saturating_add(state.tick_millis);
        state.boot_millis = state.boot_millis.saturating_add(state.tick_millis);
        state.millis
    }

    fn boot_millis(&self) -> u64 {
        self.state().boot_millis
    }

    fn random(&self) -> u64 {
        self.state().random.next()
    }

    fn process_id(&self) -> u32 {
        self.state().process_id()
    }

    fn background(&self) -> Background {
        self.state().background
    }
}
