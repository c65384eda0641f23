//! The [`Host`] of Linux and macOS: locks show who lives and who owns, and a Unix socket connects them.
//!
//! Invariant: nothing here depends on a clock or a process id, so it also works between containers.

mod folder;
mod socket;

use std::collections::BTreeSet;
use std::io::{self, Read, Write};
use std::os::fd::{AsFd, BorrowedFd, OwnedFd};
use std::os::unix::net::UnixStream;
use std::path::{Path, PathBuf};
use std::sync::{Arc, Mutex, MutexGuard, PoisonError};
use std::time::Duration;

use rustix::event::{PollFd, PollFlags, Timespec};
use rustix::fs::{Mode, OFlags};

use self::folder::{Enrolment, Folder};
use self::socket::OsSocket;
use super::file::OsFile;
use super::permissions::Permissions;
use super::process_id;
use crate::disk::Disk;
use crate::disk::host::{Host, Interest, Socket};

/// macOS counts a timeout in 31 bits of milliseconds.
const LONGEST_TIMEOUT: Duration = Duration::from_secs(20 * 24 * 60 * 60);

#[derive(Debug)]
pub(super) struct OsHost {
    disk: Arc<dyn Disk>,
    permissions: Permissions,
    log: OwnedFd,
    path: PathBuf,
    enrolment: Mutex<Option<Enrolment>>,
    /// Both ends live equally long, so a write never raises SIGPIPE.
    bell_reader: UnixStream,
    bell_writer: UnixStream,
}

/// Whether any process shares the log in this directory.
pub(super) fn has_clients(log: BorrowedFd<'_>) -> bool {
    // Without the folder, or without the right to enter it, the log's own lock decides.
    Folder::open(log).and_then(|folder| folder.living()).is_ok_and(|living| !living.is_empty())
}

impl OsHost {
    pub(super) fn new(disk: Arc<dyn Disk>, permissions: Permissions, directory: &Path) -> io::Result<OsHost> {
        let log = rustix::fs::open(directory, OFlags::DIRECTORY | OFlags::CLOEXEC, Mode::empty())?;
        let (bell_reader, bell_writer) = UnixStream::pair()?;
        bell_reader.set_nonblocking(true)?;
        bell_writer.set_nonblocking(true)?;
        let path = std::path::absolute(directory)?;
        Ok(OsHost { disk, permissions, log, path, enrolment: Mutex::default(), bell_reader, bell_writer })
    }

    fn enrolment(&self) -> MutexGuard<'_, Option<Enrolment>> {
        self.enrolment.lock().unwrap_or_else(PoisonError::into_inner)
    }

    fn folder(&self) -> io::Result<Folder> {
        Folder::open(self.log.as_fd())
    }

    /// The owner opens the log by its path, which must not lead to another one.
    fn check_path(&self) -> io::Result<()> {
        let named = rustix::fs::stat(&self.path)?;
        let open = rustix::fs::fstat(&self.log)?;
        if (named.st_dev, named.st_ino) == (open.st_dev, open.st_ino) {
            return Ok(());
        }
        Err(io::Error::new(io::ErrorKind::NotFound, "another directory has replaced it since it was opened"))
    }
}

impl Host for OsHost {
    fn disk(&self) -> Arc<dyn Disk> {
        self.disk.clone()
    }

    fn directory(&self) -> &Path {
        &self.path
    }

    fn enrol(&self, client: u32) -> io::Result<bool> {
        let mut enrolment = self.enrolment();
        if enrolment.as_ref().is_some_and(Enrolment::is_in_place) {
            return Ok(false);
        }
        *enrolment = Some(Folder::open_or_create(self.log.as_fd(), self.permissions)?.enrol(client)?);
        Ok(true)
    }

    fn withdraw(&self) {
        self.enrolment().take().into_iter().for_each(Enrolment::withdraw);
    }

    fn living(&self) -> io::Result<BTreeSet<u32>> {
        match self.folder() {
            Err(error) if error.kind() == io::ErrorKind::NotFound => Ok(BTreeSet::new()),
            folder => folder?.living(),
        }
    }

    fn elect(&self) -> io::Result<Option<Arc<dyn Socket>>> {
        self.check_path()?;
        let folder = self.folder()?;
        if !folder.try_lock()? {
            return Ok(None);
        }
        Ok(Some(Arc::new(OsSocket::listen(folder, &self.path.join(folder::NAME))?)))
    }

    fn connect(&self) -> io::Result<Option<Arc<dyn Socket>>> {
        let socket = OsSocket::connect(&self.folder()?, &self.path.join(folder::NAME))?;
        Ok(socket.map(|socket| Arc::new(socket) as Arc<dyn Socket>))
    }

    fn owner_process(&self) -> Option<u32> {
        let lock = rustix::fs::openat(&self.log, "LOCK", folder::PLAIN, Mode::empty()).ok()?;
        process_id::read(&OsFile::new(lock.into()))
    }

    fn wait(&self, interests: &[Interest], timeout: Duration) -> Vec<bool> {
        let bell = self.bell_reader.as_fd();
        let mut watched = Vec::with_capacity(interests.len() + 1);
        for interest in interests {
            let mut flags = PollFlags::empty();
            flags.set(PollFlags::IN, interest.reads);
            flags.set(PollFlags::OUT, interest.writes);
            let descriptor = OsSocket::descriptor_of(interest.socket.as_ref());
            debug_assert!(descriptor.is_some(), "the socket is of another host");
            watched.push(PollFd::from_borrowed_fd(descriptor.unwrap_or(bell), flags));
        }
        watched.push(PollFd::from_borrowed_fd(bell, PollFlags::IN));
        let timeout = Timespec::try_from(timeout.min(LONGEST_TIMEOUT)).ok();
        // After an error, such as a signal, the caller tries all sockets.
        let has_failed = rustix::event::poll(&mut watched, timeout.as_ref()).is_err();
        let mut ready: Vec<bool> = watched.iter().map(|it| has_failed || !it.revents().is_empty()).collect();
        if ready.pop() == Some(true) {
            // Bytes that stay only end the next wait too.
            let _ = (&self.bell_reader).read(&mut [0; 512]);
        }
        ready
    }

    fn ring(&self) {
        // If the socket is full, the reader wakes anyway.
        let _ = (&self.bell_writer).write(&[0]);
    }
}
