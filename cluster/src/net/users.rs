//! Finds out which user of this machine has the other end of a connection over loopback.
//!
//! Only Linux tells that, in its tables of sockets. Invariant: an end that no process has, because it is closed or
//! not accepted yet, belongs to nobody. The tables show it as root's.

use std::io;
use std::net::{IpAddr, SocketAddr};

use tokio::net::TcpStream;

use crate::support::io::damaged;
use crate::support::runtime::spawn_blocking;

const ADVICE: &str = "Set Config::tls, or let all users in with Config::insecure";

/// What the other end of a connection is.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(super) enum OtherEnd {
    OwnUser,
    Unheld,
}

/// Fails if the other end is another user's, or if the system does not tell.
pub(super) async fn check_other_end(stream: &TcpStream) -> io::Result<OtherEnd> {
    let (own, other) = (stream.local_addr()?, stream.peer_addr()?);
    let found = spawn_blocking(move || user_of(other, own)).await.map_err(io::Error::other)?;
    let found = found.map_err(|error| {
        damaged(format!("this system does not tell which user has {other} ({error}). {ADVICE}"))
    })?;
    match found {
        None => Ok(OtherEnd::Unheld),
        Some(user) if Some(user) == own_user() => Ok(OtherEnd::OwnUser),
        Some(user) => Err(damaged(format!(
            "{other} belongs to another user, with the id {user}, so all nodes need a credential. {ADVICE}"
        ))),
    }
}

fn own_user() -> Option<u32> {
    cfg_select! {
        unix => Some(rustix::process::geteuid().as_raw()),
        _ => None,
    }
}

/// The user of the socket at `local` that is connected to `remote`. Blocks.
fn user_of(local: SocketAddr, remote: SocketAddr) -> io::Result<Option<u32>> {
    let [local, remote] = [local, remote].map(|it| SocketAddr::new(it.ip().to_canonical(), it.port()));
    if local.is_ipv4() {
        let table = std::fs::read_to_string("/proc/self/net/tcp")?;
        if let Some(user) = user_in(&table, local, remote) {
            return Ok(Some(user));
        }
    }
    // A socket for IPv6 can have a connection of IPv4 too.
    match std::fs::read_to_string("/proc/self/net/tcp6") {
        Err(error) if error.kind() == io::ErrorKind::NotFound && local.is_ipv4() => Ok(None),
        table => Ok(user_in(&table?, as_ipv6(local), as_ipv6(remote))),
    }
}

fn as_ipv6(address: SocketAddr) -> SocketAddr {
    match address.ip() {
        IpAddr::V4(ip) => SocketAddr::new(ip.to_ipv6_mapped().into(), address.port()),
        IpAddr::V6(_) => address,
    }
}

fn user_in(table: &str, local: SocketAddr, remote: SocketAddr) -> Option<u32> {
    let (_, rest) = table.split_once(&format!(": {} {} ", in_table(local), in_table(remote)))?;
    // After the addresses come the state, the queues, the timer and the count of retransmissions.
    let mut fields = rest.lines().next()?.split_whitespace().skip(4);
    let (user, _probes, inode) = (fields.next()?, fields.next()?, fields.next()?);
    user.parse().ok().filter(|_| inode != "0")
}

/// The kernel prints an address as words in the machine's own byte order.
fn in_table(address: SocketAddr) -> String {
    let octets = match address.ip() {
        IpAddr::V4(ip) => ip.octets().to_vec(),
        IpAddr::V6(ip) => ip.octets().to_vec(),
    };
    let words = octets.as_chunks().0.iter().map(|word| format!("{:08X}", u32::from_ne_bytes(*word)));
    format!("{}:{:04X}", words.collect::<String>(), address.port())
}

#[cfg(all(test, target_os = "linux"))]
#[allow(clippy::unwrap_used, reason = "tests")]
mod tests {
    use tokio::net::TcpListener;

    use super::*;

    #[tokio::test]
    async fn an_end_has_a_user_only_while_a_process_holds_it() {
        for address in ["127.0.0.1:0", "[::1]:0", "[::ffff:127.0.0.1]:0"] {
            // The machine may lack IPv6.
            let Ok(listener) = TcpListener::bind(address).await else { continue };
            let bound = listener.local_addr().unwrap();
            let dialled = TcpStream::connect((bound.ip().to_canonical(), bound.port())).await.unwrap();
            assert_eq!(check_other_end(&dialled).await.unwrap(), OtherEnd::Unheld, "{address}");
            let (accepted, _) = listener.accept().await.unwrap();
            for end in [&dialled, &accepted] {
                assert_eq!(check_other_end(end).await.unwrap(), OtherEnd::OwnUser, "{address}");
            }
        }
    }
}
