//! Lets a client wake an idle owner whose socket somebody has deleted. It needs no file: Linux has sockets with
//! abstract names. Other systems, and containers with their own network, do without it.
//!
//! Invariant: every user can reach such a name, so the datagrams carry nothing. A failure only loses a wake-up.

use std::io;
use std::os::fd::{AsFd, BorrowedFd};
use std::os::unix::net::UnixDatagram;

use rustix::net::{SendFlags, SocketAddrUnix};

use crate::disk::fork::Unshared;

#[derive(Debug)]
pub(super) struct Wakeup(Unshared<UnixDatagram>);

impl Wakeup {
    pub(super) fn listen(log: BorrowedFd<'_>) -> io::Result<Wakeup> {
        let address = address(log)?;
        let socket = Unshared::open(UnixDatagram::unbound)?;
        socket.set_nonblocking(true)?;
        rustix::net::bind(&*socket, &address)?;
        Ok(Wakeup(socket))
    }

    pub(super) fn send(log: BorrowedFd<'_>) -> io::Result<()> {
        let address = address(log)?;
        rustix::net::sendto(UnixDatagram::unbound()?, &[], SendFlags::DONTWAIT, &address)?;
        Ok(())
    }

    pub(super) fn clear(&self) {
        // A datagram that stays only ends the next wait too.
        let _ = self.0.recv(&mut [0]);
    }
}

impl AsFd for Wakeup {
    fn as_fd(&self) -> BorrowedFd<'_> {
        self.0.as_fd()
    }
}

#[cfg(target_os = "linux")]
fn address(log: BorrowedFd<'_>) -> io::Result<SocketAddrUnix> {
    let status = rustix::fs::fstat(log)?;
    let name = format!("stonelog-{}-{}", status.st_dev, status.st_ino);
    Ok(SocketAddrUnix::new_abstract_name(name.as_bytes())?)
}

#[cfg(not(target_os = "linux"))]
fn address(_: BorrowedFd<'_>) -> io::Result<SocketAddrUnix> {
    Err(io::ErrorKind::Unsupported.into())
}
