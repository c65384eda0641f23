//! Opens and accepts TCP connections, optionally with TLS.

use std::fmt::Debug;
use std::io;
use std::net::SocketAddr;
use std::time::Duration;

use futures_util::future::BoxFuture;
use tokio::net::{TcpListener, TcpStream, UdpSocket, lookup_host};

use crate::net::socket::Socket;
use crate::net::tls::Tls;
use crate::net::users::{OtherEnd, check_other_end};

/// The pauses while a dialled node has not accepted the connection, in milliseconds.
const PAUSES: [u64; 8] = [1, 2, 5, 20, 50, 200, 500, 2000];

/// Opens connections to other nodes, and accepts connections from them.
pub(crate) trait Transport: Debug + Send + Sync {
    fn connect<'a>(&'a self, address: &'a str) -> BoxFuture<'a, io::Result<Socket>>;
    fn listen<'a>(&'a self, address: &'a str) -> BoxFuture<'a, io::Result<Box<dyn Listener>>>;
}

/// Accepts connections.
pub(crate) trait Listener: Send {
    /// The address and port that the listener is bound to.
    fn address(&self) -> io::Result<SocketAddr>;
    /// Accepts the next connection. Returns the TLS handshake as a separate future, because the
    /// handshake may have to wait for the peer.
    fn accept(&mut self) -> BoxFuture<'_, io::Result<BoxFuture<'static, io::Result<Socket>>>>;
}

/// TCP, with TLS if it is configured.
#[derive(Debug)]
pub(crate) struct Tcp {
    pub(crate) tls: Option<Tls>,
    /// Whether plain TCP to other machines is allowed.
    pub(crate) insecure: bool,
    /// Whether the other end must belong to this process's user.
    pub(crate) is_private: bool,
}

impl Tcp {
    /// Rejects plain TCP to other machines, unless `insecure` is set.
    fn check(&self, address: &SocketAddr) -> io::Result<()> {
        if self.tls.is_some() || self.insecure || address.ip().is_loopback() {
            return Ok(());
        }
        Err(io::Error::new(
            io::ErrorKind::PermissionDenied,
            format!(
                "{address} is on another machine. Set Config::tls, or allow connections without TLS with \
                 Config::insecure"
            ),
        ))
    }
}

impl Transport for Tcp {
    fn connect<'a>(&'a self, address: &'a str) -> BoxFuture<'a, io::Result<Socket>> {
        Box::pin(async move {
            let mut outcome =
                Err(io::Error::new(io::ErrorKind::NotFound, format!("{address} has no address")));
            for candidate in lookup_host(address).await? {
                self.check(&candidate)?;
                match TcpStream::connect(candidate).await {
                    Err(error) => outcome = Err(error),
                    Ok(stream) => {
                        stream.set_nodelay(true)?;
                        if self.is_private {
                            await_own_user(&stream).await?;
                        }
                        return match &self.tls {
                            Some(tls) => tls.connect(address, stream).await,
                            None => Ok(Box::new(stream) as Socket),
                        };
                    }
                }
            }
            outcome
        })
    }

    fn listen<'a>(&'a self, address: &'a str) -> BoxFuture<'a, io::Result<Box<dyn Listener>>> {
        Box::pin(async move {
            for candidate in lookup_host(address).await? {
                self.check(&candidate)?;
            }
            let listener = bind(address).await?;
            let accepting = Accepting { listener, tls: self.tls.clone(), is_private: self.is_private };
            Ok(Box::new(accepting) as Box<dyn Listener>)
        })
    }
}

/// A connection has a user at its other end only once that user has accepted it.
async fn await_own_user(stream: &TcpStream) -> io::Result<()> {
    for millis in PAUSES {
        if check_other_end(stream).await? == OtherEnd::OwnUser {
            return Ok(());
        }
        tokio::time::sleep(Duration::from_millis(millis)).await;
    }
    Err(io::ErrorKind::TimedOut.into())
}

/// Whether the address names all interfaces, like `0.0.0.0:7000`. No other machine can dial it.
pub(crate) fn is_wildcard(address: &str) -> bool {
    address.parse::<SocketAddr>().is_ok_and(|address| address.ip().is_unspecified())
}

/// Returns the address under which `peers` can reach a listener. For a wildcard, this is the node's
/// own entry in `peers`, or else the interface that leads to a peer. Returns `None` if no peer has
/// a route.
pub(crate) async fn reachable_address(bound: SocketAddr, peers: &[String]) -> Option<String> {
    if !bound.ip().is_unspecified() || peers.is_empty() {
        return Some(bound.to_string());
    }
    let mut routed = None;
    for peer in peers {
        for target in lookup_host(peer).await.into_iter().flatten() {
            // Connecting a UDP socket only looks up the route. It sends nothing.
            let Ok(socket) = UdpSocket::bind((bound.ip(), 0)).await else { continue };
            let Ok(local) = socket.connect(target).await.and_then(|()| socket.local_addr()) else { continue };
            let own = SocketAddr::new(local.ip().to_canonical(), bound.port());
            if own == target {
                return Some(peer.clone());
            }
            routed.get_or_insert(own.to_string());
        }
    }
    routed
}

/// Listens on `address`. Tries several times, because a recently stopped node may not have released
/// the address yet.
async fn bind(address: &str) -> io::Result<TcpListener> {
    for _ in 0..20 {
        match TcpListener::bind(address).await {
            Err(error) if error.kind() == io::ErrorKind::AddrInUse => {
                tokio::time::sleep(Duration::from_millis(50)).await;
            }
            listener => return listener,
        }
    }
    TcpListener::bind(address).await
}

struct Accepting {
    listener: TcpListener,
    tls: Option<Tls>,
    is_private: bool,
}

impl Listener for Accepting {
    fn address(&self) -> io::Result<SocketAddr> {
        self.listener.local_addr()
    }

    fn accept(&mut self) -> BoxFuture<'_, io::Result<BoxFuture<'static, io::Result<Socket>>>> {
        Box::pin(async move {
            let (stream, _) = self.listener.accept().await?;
            stream.set_nodelay(true)?;
            let tls = self.tls.clone();
            let is_private = self.is_private;
            let ready: BoxFuture<'static, io::Result<Socket>> = Box::pin(async move {
                if is_private && check_other_end(&stream).await? == OtherEnd::Unheld {
                    return Err(io::ErrorKind::ConnectionAborted.into());
                }
                match tls {
                    Some(tls) => tls.accept(stream).await,
                    None => Ok(Box::new(stream) as Socket),
                }
            });
            Ok(ready)
        })
    }
}
