//! What an owner holds: the lock of the folder, and the socket in it. A full disk can deny it both.
//!
//! Invariant: a listener shares the lock with its replacement, and removes only its own socket.

use std::any::Any;
use std::io;
use std::os::fd::{AsFd, BorrowedFd};
use std::path::Path;
use std::sync::{Arc, OnceLock};

use super::folder::{self, Folder, Inode, is_named};
use super::socket::{self, OsSocket};
use super::wakeup::Wakeup;
use crate::disk::host::Socket;

#[derive(Debug, Default)]
pub(super) struct Listener {
    // The fields are dropped in this order, so the next owner finds all names free.
    pub(super) wakeup: Arc<OnceLock<Wakeup>>,
    /// The socket, and its file.
    bound: Option<(OsSocket, Inode)>,
    locked: Option<Arc<Folder>>,
}

impl Listener {
    pub(super) fn without_socket(locked: Arc<Folder>) -> Listener {
        Listener { wakeup: Arc::default(), bound: None, locked: Some(locked) }
    }

    pub(super) fn of(socket: &dyn Socket) -> Option<&Listener> {
        let socket: &dyn Any = socket;
        socket.downcast_ref()
    }

    /// A replacement that has a socket in `locked`. `path` is that of the log.
    pub(super) fn bind(&self, locked: Arc<Folder>, path: &Path) -> io::Result<Listener> {
        let socket = OsSocket::listen(&locked, &path.join(folder::NAME))?;
        let file = Inode::at(locked.as_fd(), socket::NAME)?;
        Ok(Listener { wakeup: self.wakeup.clone(), bound: Some((socket, file)), locked: Some(locked) })
    }

    /// The locked folder, unless somebody has deleted or moved it.
    pub(super) fn folder_in(&self, log: BorrowedFd<'_>) -> Option<Arc<Folder>> {
        self.locked.clone().filter(|folder| is_named(folder.as_fd(), log, folder::NAME))
    }

    pub(super) fn listens_in(&self, folder: &Folder) -> bool {
        self.bound
            .as_ref()
            .is_some_and(|(_, file)| Inode::at(folder.as_fd(), socket::NAME).is_ok_and(|it| it == *file))
    }

    pub(super) fn socket(&self) -> Option<&OsSocket> {
        self.bound.as_ref().map(|(socket, _)| socket)
    }
}

impl Socket for Listener {
    fn accept(&self) -> io::Result<Arc<dyn Socket>> {
        self.socket().ok_or(io::ErrorKind::WouldBlock)?.accept()
    }
}

impl Drop for Listener {
    fn drop(&mut self) {
        // Many tools cannot copy a directory with a socket.
        if let Some(folder) = self.locked.as_ref().filter(|folder| self.listens_in(folder)) {
            folder.remove(socket::NAME);
        }
    }
}
