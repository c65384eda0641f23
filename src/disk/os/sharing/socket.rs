//! The Unix socket on which the owner of a log listens, and its connections.
//!
//! Invariants: only the holder of the folder's lock removes or creates the socket. A forked child keeps none of
//! these descriptors, so the others notice when its parent dies.

use std::io;
use std::os::fd::{AsFd, AsRawFd, BorrowedFd, OwnedFd, RawFd};
use std::path::{Path, PathBuf};
use std::sync::Arc;

use rustix::fs::{AtFlags, FileType, Stat};
use rustix::io::Errno;
use rustix::net::{AddressFamily, SendFlags, Shutdown, SocketAddrUnix, SocketType};

use super::folder::{FOR_EVERYONE, Folder};
use crate::disk::fork::Unshared;
use crate::disk::host::Socket;
use crate::disk::os::permissions::mode_of;

pub(super) const NAME: &str = "socket";
const BACKLOG: i32 = 4096;

/// If a fork races with `accept`, the child has a copy of the descriptor. The shutdown ends that one too.
#[derive(Debug)]
struct Descriptor(OwnedFd);

impl AsRawFd for Descriptor {
    fn as_raw_fd(&self) -> RawFd {
        self.0.as_raw_fd()
    }
}

impl Drop for Descriptor {
    fn drop(&mut self) {
        // It fails if there is no connection to end.
        let _ = rustix::net::shutdown(&self.0, Shutdown::Both);
    }
}

#[derive(Debug)]
pub(super) struct OsSocket {
    descriptor: Unshared<Descriptor>,
}

impl OsSocket {
    /// `path` is that of the folder, which must be locked.
    pub(super) fn listen(folder: &Folder, path: &Path) -> io::Result<OsSocket> {
        folder.remove(NAME);
        let descriptor = Unshared::open(system::socket)?;
        let address = address(&short_path(folder.as_fd()).unwrap_or_else(|| path.into()).join(NAME))?;
        rustix::net::bind(&descriptor.0, &address).map_err(|error| match error {
            Errno::PERM | Errno::OPNOTSUPP | Errno::NOSYS => {
                unsupported("this process cannot make a Unix socket there")
            }
            other => other.into(),
        })?;
        let mode = mode_of(FOR_EVERYONE);
        match system::pin(folder)? {
            Some((_pinned, short)) => rustix::fs::chmod(short, mode)?,
            None => match rustix::fs::chmodat(folder, NAME, mode, AtFlags::SYMLINK_NOFOLLOW) {
                // Linux without /proc. Only this user can connect then.
                Err(Errno::OPNOTSUPP) => {}
                changed => changed?,
            },
        }
        rustix::net::listen(&descriptor.0, BACKLOG)?;
        Ok(OsSocket { descriptor })
    }

    /// Returns `None` if nobody listens yet, or any more.
    pub(super) fn connect(folder: Folder, path: &Path) -> io::Result<Option<OsSocket>> {
        let connect = || {
            check_socket(&rustix::fs::statat(&folder, NAME, AtFlags::SYMLINK_NOFOLLOW)?)?;
            let pinned = system::pin(&folder)?;
            // The socket may need its descriptor.
            drop(folder);
            let address =
                address(&pinned.as_ref().map_or_else(|| path.join(NAME), |(_, short)| short.clone()))?;
            let descriptor = Unshared::open(system::socket)?;
            rustix::net::connect(&descriptor.0, &address)?;
            Ok(Some(OsSocket { descriptor }))
        };
        connect().or_else(|error: io::Error| match Errno::from_io_error(&error) {
            Some(Errno::NOENT | Errno::NOTSOCK | Errno::CONNREFUSED | Errno::ACCESS | Errno::AGAIN) => {
                Ok(None)
            }
            _ => Err(error),
        })
    }
}

impl AsFd for OsSocket {
    fn as_fd(&self) -> BorrowedFd<'_> {
        self.descriptor.0.as_fd()
    }
}

impl Socket for OsSocket {
    fn accept(&self) -> io::Result<Arc<dyn Socket>> {
        let descriptor = Unshared::open(|| system::accept(&self.descriptor))?;
        Ok(Arc::new(OsSocket { descriptor }))
    }

    fn read(&self, buffer: &mut [u8]) -> io::Result<usize> {
        Ok(rustix::io::read(&self.descriptor.0, buffer)?)
    }

    fn write(&self, bytes: &[u8]) -> io::Result<usize> {
        Ok(rustix::net::send(&self.descriptor.0, bytes, system::NO_SIGNAL)?)
    }
}

fn check_socket(status: &Stat) -> io::Result<()> {
    // A second link would make it the socket of another program.
    let is_ours = FileType::from_raw_mode(status.st_mode) == FileType::Socket && status.st_nlink == 1;
    if is_ours { Ok(()) } else { Err(Errno::NOTSOCK.into()) }
}

/// On Linux, each open file has a path that is short, and that nobody can redirect.
fn short_path(file: BorrowedFd<'_>) -> Option<PathBuf> {
    Some(PathBuf::from(format!("/proc/self/fd/{}", file.as_raw_fd()))).filter(|path| path.exists())
}

fn address(path: &Path) -> io::Result<SocketAddrUnix> {
    SocketAddrUnix::new(path)
        .map_err(|_| unsupported("this system allows a socket a path of about 100 bytes"))
}

fn unsupported(why: &str) -> io::Error {
    io::Error::new(io::ErrorKind::Unsupported, why)
}

#[cfg(target_os = "linux")]
mod system {
    use rustix::fs::{Mode, OFlags};
    use rustix::net::SocketFlags;

    use super::*;

    pub(super) const NO_SIGNAL: SendFlags = SendFlags::NOSIGNAL;
    const FLAGS: SocketFlags = SocketFlags::CLOEXEC.union(SocketFlags::NONBLOCK);

    pub(super) fn socket() -> io::Result<Descriptor> {
        Ok(Descriptor(rustix::net::socket_with(AddressFamily::UNIX, SocketType::STREAM, FLAGS, None)?))
    }

    pub(super) fn accept(listener: &Descriptor) -> io::Result<Descriptor> {
        Ok(Descriptor(rustix::net::accept_with(&listener.0, FLAGS)?))
    }

    /// Opens the socket's file, and returns a path that names it while it is open.
    pub(super) fn pin(folder: &Folder) -> io::Result<Option<(OwnedFd, PathBuf)>> {
        let flags = OFlags::PATH | OFlags::NOFOLLOW | OFlags::CLOEXEC;
        let file = rustix::fs::openat(folder, NAME, flags, Mode::empty())?;
        check_socket(&rustix::fs::fstat(&file)?)?;
        Ok(short_path(file.as_fd()).map(|short| (file, short)))
    }
}

#[cfg(target_os = "macos")]
mod system {
    use super::*;

    pub(super) const NO_SIGNAL: SendFlags = SendFlags::empty();

    pub(super) fn socket() -> io::Result<Descriptor> {
        let socket = prepared(rustix::net::socket(AddressFamily::UNIX, SocketType::STREAM, None)?)?;
        rustix::net::sockopt::set_socket_nosigpipe(&socket.0, true)?;
        Ok(socket)
    }

    /// The connection inherits `SO_NOSIGPIPE`. Setting it would fail if the client has already left.
    pub(super) fn accept(listener: &Descriptor) -> io::Result<Descriptor> {
        prepared(rustix::net::accept(&listener.0)?)
    }

    fn prepared(socket: OwnedFd) -> io::Result<Descriptor> {
        rustix::io::fcntl_setfd(&socket, rustix::io::FdFlags::CLOEXEC)?;
        rustix::io::ioctl_fionbio(&socket, true)?;
        Ok(Descriptor(socket))
    }

    pub(super) fn pin(_: &Folder) -> io::Result<Option<(OwnedFd, PathBuf)>> {
        Ok(None)
    }
}
