//! The sockets of clients in the simulation, with the calls of tokio's. A connection is a pipe.
//!
//! Invariant: a client reaches each running node, also one that is cut off from its peers.

use std::cell::RefCell;
use std::collections::BTreeMap;
use std::io::{self, ErrorKind};
use std::net::{IpAddr, SocketAddr};
use std::pin::Pin;
use std::sync::Mutex;
use std::task::{Context, Poll};

use tokio::io::{AsyncRead, AsyncWrite, DuplexStream, ReadBuf, duplex};
use tokio::sync::mpsc::{UnboundedReceiver, UnboundedSender, unbounded_channel};

pub const ADMIN: &str = "admin";

thread_local! {
    static LISTENERS: RefCell<BTreeMap<String, UnboundedSender<TcpStream>>> = RefCell::default();
}

pub struct TcpListener(SocketAddr, Mutex<UnboundedReceiver<TcpStream>>);

impl TcpListener {
    pub async fn bind(address: SocketAddr) -> io::Result<TcpListener> {
        let (sender, streams) = unbounded_channel();
        LISTENERS.with_borrow_mut(|listeners| listeners.insert(address.to_string(), sender));
        Ok(TcpListener(address, Mutex::new(streams)))
    }

    pub fn local_addr(&self) -> io::Result<SocketAddr> {
        Ok(self.0)
    }

    pub fn poll_accept(&self, context: &mut Context<'_>) -> Poll<io::Result<(TcpStream, SocketAddr)>> {
        let next = self.1.lock().unwrap().poll_recv(context);
        next.map(|stream| {
            let stream: TcpStream = stream.ok_or(ErrorKind::ConnectionAborted)?;
            let from = SocketAddr::new(stream.host, 0);
            Ok((stream, from))
        })
    }
}

pub struct TcpStream {
    pipe: DuplexStream,
    user: &'static str,
    /// The address of the client.
    host: IpAddr,
}

/// The simulation has no TLS. This stands for the subject of a client's certificate.
pub fn user_of(stream: &TcpStream) -> Option<String> {
    Some(stream.user.to_string())
}

impl TcpStream {
    pub async fn connect(address: &str) -> io::Result<TcpStream> {
        TcpStream::connect_as(ADMIN, address)
    }

    pub fn connect_as(user: &'static str, address: &str) -> io::Result<TcpStream> {
        TcpStream::connect_from([127, 0, 0, 1].into(), user, address)
    }

    pub fn connect_from(host: IpAddr, user: &'static str, address: &str) -> io::Result<TcpStream> {
        let (ours, theirs) = duplex(64 << 10);
        let theirs = TcpStream { pipe: theirs, user, host };
        let sent = LISTENERS.with_borrow(|listeners| listeners.get(address)?.send(theirs).ok());
        sent.map(|()| TcpStream { pipe: ours, user, host }).ok_or(ErrorKind::ConnectionRefused.into())
    }

    pub fn set_nodelay(&self, _: bool) -> io::Result<()> {
        Ok(())
    }

    pub fn peer_addr(&self) -> io::Result<SocketAddr> {
        Ok(([127, 0, 0, 1], 0).into())
    }
}

impl AsyncRead for TcpStream {
    fn poll_read(
        mut self: Pin<&mut Self>,
        context: &mut Context<'_>,
        to: &mut ReadBuf<'_>,
    ) -> Poll<io::Result<()>> {
        Pin::new(&mut self.pipe).poll_read(context, to)
    }
}

impl AsyncWrite for TcpStream {
    fn poll_write(
        mut self: Pin<&mut Self>,
        context: &mut Context<'_>,
        bytes: &[u8],
    ) -> Poll<io::Result<usize>> {
        Pin::new(&mut self.pipe).poll_write(context, bytes)
    }

    fn poll_flush(mut self: Pin<&mut Self>, context: &mut Context<'_>) -> Poll<io::Result<()>> {
        Pin::new(&mut self.pipe).poll_flush(context)
    }

    fn poll_shutdown(mut self: Pin<&mut Self>, context: &mut Context<'_>) -> Poll<io::Result<()>> {
        Pin::new(&mut self.pipe).poll_shutdown(context)
    }
}
