//! The [`Host`] of Linux and macOS: locks show who lives and who owns, and a Unix socket connects them.
//!
//! Invariant: no lock here depends on a clock or a process id, so it also works between containers.

mod folder;
mod listener;
mod socket;
mod spin;
mod wakeup;

use std::any::Any;
use std::io::{self, Read, Write};
use std::os::fd::{AsFd, BorrowedFd, OwnedFd};
use std::os::unix::net::UnixStream;
use std::path::{Path, PathBuf};
use std::sync::{Arc, Mutex, MutexGuard, PoisonError};
use std::time::Duration;

use rustix::event::{PollFd, PollFlags};
use rustix::fs::{Mode, OFlags};

use self::folder::{Enrolment, Folder, Inode};
use self::listener::Listener;
use self::socket::OsSocket;
use self::spin::Spin;
use self::wakeup::Wakeup;
use super::file::OsFile;
use super::permissions::Permissions;
use super::{deletion, process_id};
use crate::disk::Disk;
use crate::disk::host::{Census, Fate, Host, Interest, Socket, THREAD_NAME};
use crate::disk::raw::without_signals;
use crate::disk::refusal::is_full;
use crate::support::sync::scoped;

/// macOS counts a timeout in 31 bits of milliseconds.
const LONGEST_TIMEOUT: Duration = Duration::from_secs(20 * 24 * 60 * 60);
/// Connecting needs this many descriptors at a time, and so does a census.
const SPARE_DESCRIPTORS: usize = 2;
/// On macOS, the socket of a log with a longer path has no address.
const LONGEST_PATH_WITH_SOCKET: usize = 103 - "/sharing/socket".len();

#[derive(Debug)]
pub(super) struct OsHost {
    disk: Arc<dyn Disk>,
    permissions: Permissions,
    log: OwnedFd,
    /// That of `log`, which keeps the number in use.
    inode: Inode,
    path: PathBuf,
    /// The log's path in the address of its socket, where the system needs one.
    path_for_socket: PathBuf,
    enrolment: Mutex<Option<Enrolment>>,
    /// The program may use up all other descriptors.
    spares: Mutex<Vec<OwnedFd>>,
    /// Both ends live equally long, so a write never raises SIGPIPE.
    bell_reader: UnixStream,
    bell_writer: UnixStream,
    spin_of_thread: Spin,
    spin_of_caller: Spin,
    thread: Mutex<Option<scoped::JoinHandle<()>>>,
}

/// Whether any process shares the log in this directory.
pub(super) fn has_clients(log: BorrowedFd<'_>) -> bool {
    // Without the folder, or without the right to enter it, the log's own lock decides.
    Folder::open(log).and_then(|folder| folder.census()).is_ok_and(|census| !census.living.is_empty())
}

fn inode_at(path: &Path) -> io::Result<Inode> {
    Ok(Inode::of(&rustix::fs::stat(path)?))
}

impl OsHost {
    pub(super) fn new(disk: Arc<dyn Disk>, permissions: Permissions, directory: &Path) -> io::Result<OsHost> {
        let log = rustix::fs::open(directory, OFlags::DIRECTORY | OFlags::CLOEXEC, Mode::empty())?;
        let (bell_reader, bell_writer) = UnixStream::pair()?;
        bell_reader.set_nonblocking(true)?;
        bell_writer.set_nonblocking(true)?;
        let inode = Inode::of(&rustix::fs::fstat(&log)?);
        let given = std::path::absolute(directory)?;
        let path = deletion::real_path(log.as_fd(), &given);
        let path_for_socket =
            if path.as_os_str().len() > LONGEST_PATH_WITH_SOCKET { given } else { path.clone() };
        Ok(OsHost {
            disk,
            permissions,
            log,
            inode,
            path,
            path_for_socket,
            enrolment: Mutex::default(),
            spares: Mutex::default(),
            bell_reader,
            bell_writer,
            spin_of_thread: Spin::default(),
            spin_of_caller: Spin::default(),
            thread: Mutex::default(),
        })
    }

    fn enrolment(&self) -> MutexGuard<'_, Option<Enrolment>> {
        self.enrolment.lock().unwrap_or_else(PoisonError::into_inner)
    }

    fn folder(&self) -> io::Result<Option<Folder>> {
        match Folder::open(self.log.as_fd()) {
            Err(error) if error.kind() == io::ErrorKind::NotFound => Ok(None),
            opened => opened.map(Some),
        }
    }

    fn spares(&self) -> MutexGuard<'_, Vec<OwnedFd>> {
        self.spares.lock().unwrap_or_else(PoisonError::into_inner)
    }

    /// Closes the spare descriptors while `work` runs.
    fn with_spares<T>(&self, work: impl FnOnce() -> T) -> T {
        let mut spares = self.spares();
        spares.clear();
        let outcome = work();
        spares.extend((0..SPARE_DESCRIPTORS).map_while(|_| self.log.try_clone().ok()));
        outcome
    }

    /// Locks the folder that replaces a deleted one.
    fn lock_new_folder(&self) -> io::Result<Arc<Folder>> {
        let folder = Folder::open_or_create(self.log.as_fd(), self.permissions)?;
        if !folder.try_lock()? {
            return Err(io::Error::other(
                "somebody has deleted sharing/, and another process has the new one",
            ));
        }
        Ok(Arc::new(folder))
    }

    /// The owner opens the log by its path, which must not lead to another one.
    fn check_path(&self) -> io::Result<()> {
        if inode_at(&self.path)? == self.inode {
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

    fn fate(&self) -> Option<Fate> {
        Some(deletion::fate(self.log.as_fd(), &self.path))
    }

    fn enrol(&self, client: u32) -> io::Result<bool> {
        let mut enrolment = self.enrolment();
        if enrolment.as_ref().is_some_and(|it| it.is_in_place(self.log.as_fd())) {
            return Ok(false);
        }
        self.with_spares(|| {
            *enrolment = None;
            let folder = Folder::open_or_create(self.log.as_fd(), self.permissions)?;
            *enrolment = Some(folder.enrol(client)?);
            // An owner of an older release makes none.
            if let Err(error) = folder.make_spares() {
                tracing::debug!(%error, "the spare lock files could not be made yet");
            }
            Ok(true)
        })
    }

    fn withdraw(&self) {
        self.spares().clear();
        self.enrolment().take().into_iter().for_each(|it| it.withdraw(self.log.as_fd()));
    }

    fn census(&self) -> io::Result<Census> {
        self.with_spares(|| self.folder()?.map_or_else(|| Ok(Census::default()), |folder| folder.census()))
    }

    fn elect(&self) -> io::Result<Option<Arc<dyn Socket>>> {
        self.check_path()?;
        // Without the folder, the log's own lock decides.
        let Some(folder) = self.folder()?.map(Arc::new) else {
            return Ok(Some(Arc::new(Listener::default())));
        };
        if !folder.try_lock()? {
            return Ok(None);
        }
        let unbound = Listener::without_socket(folder.clone());
        let listener = match unbound.bind(folder, &self.path_for_socket) {
            Err(error) if is_full(&error) || error.kind() == io::ErrorKind::NotFound => unbound,
            bound => bound?,
        };
        Ok(Some(Arc::new(listener)))
    }

    fn mend(&self, listener: &dyn Socket) -> io::Result<Option<Arc<dyn Socket>>> {
        let listener = Listener::of(listener).ok_or(io::ErrorKind::InvalidInput)?;
        if listener.wakeup.get().is_none()
            && let Ok(wakeup) = Wakeup::listen(self.log.as_fd())
        {
            listener.wakeup.get_or_init(|| wakeup);
        }
        let folder = listener.folder_in(self.log.as_fd()).map_or_else(|| self.lock_new_folder(), Ok)?;
        if listener.listens_in(&folder) {
            return folder.make_spares().map(|()| None);
        }
        Ok(Some(Arc::new(listener.bind(folder, &self.path_for_socket)?)))
    }

    fn connect(&self) -> io::Result<Option<Arc<dyn Socket>>> {
        let path = self.path_for_socket.join(folder::NAME);
        let connect = || self.folder()?.map_or(Ok(None), |folder| OsSocket::connect(folder, &path));
        let Some(socket) = self.with_spares(connect)? else {
            // It fails if there is no owner, which is the usual reason.
            let _ = Wakeup::send(self.log.as_fd());
            return Ok(None);
        };
        // The end of the connection frees one.
        self.spares().truncate(SPARE_DESCRIPTORS - 1);
        Ok(Some(Arc::new(socket)))
    }

    fn owner_process(&self) -> Option<u32> {
        let lock = rustix::fs::openat(&self.log, "LOCK", folder::PLAIN, Mode::empty()).ok()?;
        process_id::read(&OsFile::new(lock.into()))
    }

    fn wait(&self, interests: &[Interest], timeout: Duration) -> Vec<bool> {
        let bell = self.bell_reader.as_fd();
        let mut watched = Vec::with_capacity(interests.len() + 2);
        for interest in interests {
            let mut flags = PollFlags::empty();
            flags.set(PollFlags::IN, interest.reads);
            flags.set(PollFlags::OUT, interest.writes);
            watched.push(match descriptor_of(interest.socket.as_ref()) {
                Some(descriptor) => PollFd::from_borrowed_fd(descriptor, flags),
                None => PollFd::from_borrowed_fd(bell, PollFlags::IN),
            });
        }
        let wakeup = interests.iter().find_map(|it| Listener::of(it.socket.as_ref())?.wakeup.get());
        watched.extend(wakeup.map(|wakeup| PollFd::new(wakeup, PollFlags::IN)));
        watched.push(PollFd::from_borrowed_fd(bell, PollFlags::IN));
        // After an error, such as a signal, the caller tries all sockets.
        let has_failed = self.spin_of_thread.poll(&mut watched, timeout.min(LONGEST_TIMEOUT)).is_err();
        let mut ready: Vec<bool> = watched.iter().map(|it| has_failed || !it.revents().is_empty()).collect();
        if ready.pop() == Some(true) {
            // Bytes that stay only end the next wait too.
            let _ = (&self.bell_reader).read(&mut [0; 512]);
        }
        if let Some(wakeup) = wakeup
            && ready.pop() == Some(true)
        {
            wakeup.clear();
        }
        ready
    }

    /// On macOS, `poll` ignores a descriptor without events.
    fn lets_callers_read(&self) -> bool {
        cfg!(target_os = "linux")
    }

    fn expect_quick_calls(&self, are_quick: bool) {
        self.spin_of_thread.allow(are_quick);
        self.spin_of_caller.allow(are_quick);
    }

    fn wait_for_input(&self, socket: &dyn Socket, timeout: Duration) -> bool {
        let Some(descriptor) = descriptor_of(socket) else { return false };
        let mut watched = [PollFd::from_borrowed_fd(descriptor, PollFlags::IN)];
        // After a signal, the background thread goes on too.
        self.spin_of_caller.poll(&mut watched, timeout) == Ok(1)
    }

    fn ring(&self) {
        // If the socket is full, the reader wakes anyway.
        let _ = (&self.bell_writer).write(&[0]);
    }

    fn spawn(&self, mut turn: Box<dyn FnMut() -> bool + Send>) -> io::Result<()> {
        let thread = scoped::Builder::new().name(THREAD_NAME.to_string());
        let started = without_signals(|| thread.spawn(move || while turn() {}))?;
        *self.thread.lock().unwrap_or_else(PoisonError::into_inner) = Some(started);
        Ok(())
    }

    fn join(&self) {
        let thread = self.thread.lock().unwrap_or_else(PoisonError::into_inner).take();
        // Its panic is already printed.
        let _ = thread.map(scoped::JoinHandle::join);
    }
}

/// `None` for a listener without a socket.
fn descriptor_of(socket: &dyn Socket) -> Option<BorrowedFd<'_>> {
    let any: &dyn Any = socket;
    any.downcast_ref::<OsSocket>().or_else(|| Listener::of(socket)?.socket()).map(OsSocket::as_fd)
}
