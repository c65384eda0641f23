//! The disk as one process sees it. Invariant: after a kill, that process changes no file.
//!
//! The test still has the dead log, and dropping it closes it. Its open files refuse that by themselves,
//! but it could create and rename others.

use std::io;
use std::path::Path;

use stonelog::disk::sim::SimDisk;
use stonelog::disk::{Disk, LockAttempt};
use stonelog::internals::wrap;

#[derive(Debug)]
pub(super) struct OfProcess {
    disk: SimDisk,
    id: u32,
}

impl OfProcess {
    pub(super) fn new(disk: &SimDisk) -> OfProcess {
        OfProcess { disk: disk.clone(), id: disk.process_id() }
    }
}

impl wrap::DiskHooks for OfProcess {
    fn inner(&self) -> &dyn Disk {
        &self.disk
    }

    fn around<T>(&self, _: wrap::Call, run: impl Fn() -> io::Result<T>) -> io::Result<T> {
        if self.disk.process_id() == self.id { run() } else { Err(io::Error::other("the process is dead")) }
    }

    fn lock_deferring_id(&self, path: &Path) -> io::Result<LockAttempt> {
        self.around(wrap::Call::Write, || self.disk.lock_deferring_id(path))
    }
}
