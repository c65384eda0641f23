//! The simulated disk, with the rules that Windows has for open files.

use std::collections::BTreeSet;
use std::io;
use std::path::{Path, PathBuf};
use std::sync::{Arc, Mutex, Weak};

use stonelog::Error;
use stonelog::disk::sim::SimDisk;
use stonelog::disk::{Disk, DiskFile, LockAttempt, OpenMode};
use stonelog::internals::wrap;

/// Another program, such as a virus scanner, can hold one file and share it with nobody.
#[derive(Debug, Clone)]
pub struct Scanned {
    pub disk: SimDisk,
    held: Arc<Mutex<Option<PathBuf>>>,
    used: Arc<Mutex<BTreeSet<PathBuf>>>,
}

impl Scanned {
    pub fn new(disk: &SimDisk) -> Scanned {
        Scanned { disk: disk.clone(), held: Arc::default(), used: Arc::default() }
    }

    pub fn hold(&self, path: impl Into<PathBuf>) {
        *self.held.lock().unwrap() = Some(path.into());
    }

    pub fn release(&self) {
        *self.held.lock().unwrap() = None;
    }

    /// The files that were opened, renamed or removed since the last call.
    pub fn take_used(&self) -> BTreeSet<PathBuf> {
        std::mem::take(&mut self.used.lock().unwrap())
    }

    fn access(&self, path: &Path) -> io::Result<()> {
        self.used.lock().unwrap().insert(path.to_path_buf());
        let is_held = self.held.lock().unwrap().as_deref() == Some(path);
        if is_held && self.disk.read_file(path).is_some() {
            return Err(io::ErrorKind::ResourceBusy.into());
        }
        Ok(())
    }
}

impl wrap::DiskHooks for Scanned {
    fn inner(&self) -> &dyn Disk {
        &self.disk
    }

    fn open(&self, path: &Path, mode: OpenMode) -> io::Result<Arc<dyn DiskFile>> {
        self.access(path)?;
        Disk::open(&self.disk, path, mode)
    }

    fn rename(&self, from: &Path, to: &Path) -> io::Result<()> {
        self.access(from)?;
        self.access(to)?;
        Disk::rename(&self.disk, from, to)
    }

    fn link(&self, from: &Path, to: &Path) -> io::Result<()> {
        self.access(from)?;
        Disk::link(&self.disk, from, to)
    }

    fn remove(&self, path: &Path) -> io::Result<()> {
        self.access(path)?;
        Disk::remove(&self.disk, path)
    }

    fn lock(&self, path: &Path) -> io::Result<LockAttempt> {
        self.access(path)?;
        Disk::lock(&self.disk, path)
    }
}

/// Whether `error` says that a file is busy, both to a program and to a person.
pub fn is_busy(error: &Error) -> bool {
    let has_kind = matches!(error, Error::Io { source, .. } if source.kind() == io::ErrorKind::ResourceBusy);
    has_kind && error.to_string().contains("Another program")
}

type OpenFiles = Vec<(PathBuf, Weak<dyn DiskFile>)>;

/// A filesystem that cannot rename over an open file, such as FAT on Windows.
#[derive(Debug)]
pub struct KeepsOpenFiles {
    disk: SimDisk,
    open: Mutex<OpenFiles>,
}

impl KeepsOpenFiles {
    pub fn new(disk: &SimDisk) -> KeepsOpenFiles {
        KeepsOpenFiles { disk: disk.clone(), open: Mutex::default() }
    }
}

impl wrap::DiskHooks for KeepsOpenFiles {
    fn inner(&self) -> &dyn Disk {
        &self.disk
    }

    fn wrap_file(&self, file: Arc<dyn DiskFile>, path: &Path) -> Arc<dyn DiskFile> {
        self.open.lock().unwrap().push((path.to_path_buf(), Arc::downgrade(&file)));
        file
    }

    fn rename(&self, from: &Path, to: &Path) -> io::Result<()> {
        let mut open = self.open.lock().unwrap();
        open.retain(|(_, file)| file.strong_count() > 0);
        if open.iter().any(|(path, _)| path == to) {
            return Err(io::ErrorKind::PermissionDenied.into());
        }
        for (path, _) in open.iter_mut().filter(|(path, _)| path == from) {
            *path = to.to_path_buf();
        }
        Disk::rename(&self.disk, from, to)
    }
}
