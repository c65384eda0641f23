//! Reads requests from a socket, and writes answers.
//!
//! Invariant: each call ends within a time limit, so a slow client holds shared memory only that long.

use std::io::IoSlice;
use std::net::SocketAddr;
use std::time::Duration;

use bytes::{Bytes, BytesMut};
use tokio::io::{AsyncRead, AsyncReadExt, AsyncWrite, AsyncWriteExt};

use crate::api::Hangup;
use crate::protocol::codec::Malformed;
use crate::protocol::requests::{self, Header, Request, Undecoded};
use crate::support::limits::{IDLE_CLIENT, REQUEST_BYTES, SLOW_CLIENT};

pub trait Stream: AsyncRead + AsyncWrite + Send + Unpin {}
impl<S: AsyncRead + AsyncWrite + Send + Unpin> Stream for S {}

pub type Socket = Box<dyn Stream>;

async fn within<T>(
    time: Duration,
    what: &str,
    work: impl Future<Output = std::io::Result<T>>,
) -> Result<T, Hangup> {
    let outcome = tokio::time::timeout(time, work).await;
    outcome
        .map_err(|_| Hangup(format!("{what} took too long")))?
        .map_err(|error| Hangup(format!("{what}: {error}")))
}

/// Reads the four bytes that begin a request.
pub async fn read_start(from: &mut (impl AsyncRead + Unpin)) -> Result<[u8; 4], Hangup> {
    within(IDLE_CLIENT, "waiting for a request", from.read_u32()).await.map(u32::to_be_bytes)
}

pub fn is_tls(start: [u8; 4]) -> bool {
    start[..2] == [0x16, 3]
}

/// Whether another node has begun its greeting. Its length is small, and has the lowest byte first.
pub fn is_from_node(start: [u8; 4]) -> bool {
    start[2..] == [0, 0] && start[1] < 16 && u32::from_be_bytes(start) as usize > REQUEST_BYTES
}

/// The length of a request that begins with `start`.
pub fn length(start: [u8; 4], limit: usize) -> Result<usize, Hangup> {
    match u32::from_be_bytes(start) as usize {
        length if length <= limit => Ok(length),
        length => Err(Hangup(format!("a request has {length} bytes, but the limit is {limit}"))),
    }
}

pub async fn read_body(from: &mut (impl AsyncRead + Unpin), length: usize) -> Result<Bytes, Hangup> {
    let (mut body, mut rest) = (BytesMut::with_capacity(length), from.take(length as u64));
    let read = async {
        while body.len() < length {
            if rest.read_buf(&mut body).await? == 0 {
                return Err(std::io::ErrorKind::UnexpectedEof.into());
            }
        }
        Ok(body.freeze())
    };
    within(SLOW_CLIENT, "reading a request", read).await
}

/// Decodes a request, or logs why that fails.
pub fn decode(frame: &Bytes, from: SocketAddr) -> Result<(Header, Request), Hangup> {
    const PRODUCE_KEY: [u8; 2] = [0, 0];
    if frame.len() > REQUEST_BYTES && !frame.starts_with(&PRODUCE_KEY) {
        let why =
            format!("a request has {} bytes, but only Produce may have over {REQUEST_BYTES}", frame.len());
        return Err(refuse(None, from, &why));
    }
    requests::decode(frame).map_err(|Undecoded(header, Malformed(why))| refuse(header.as_ref(), from, why))
}

/// Logs a request that ends its connection.
pub fn refuse(header: Option<&Header>, from: SocketAddr, why: &str) -> Hangup {
    let (api, client) = (header.map(Header::name), header.map(|it| &it.client[..]));
    let (key, version) = header.map(|it| (it.key, it.version)).unzip();
    tracing::warn!(%from, api, key, version, client, why, "a client sent a request that the server cannot take");
    Hangup(why.to_string())
}

pub async fn write(to: &mut (impl AsyncWrite + Unpin), chunks: &[Bytes]) -> Result<(), Hangup> {
    write_unless(to, chunks, std::future::pending).await
}

/// Like [`write()`], but fails if the future from `stalled` ends before the client takes another byte.
pub async fn write_unless<F: Future<Output = ()>>(
    to: &mut (impl AsyncWrite + Unpin),
    chunks: &[Bytes],
    stalled: impl Fn() -> F,
) -> Result<(), Hangup> {
    let mut slices: Vec<_> = chunks.iter().filter(|it| !it.is_empty()).map(|it| IoSlice::new(it)).collect();
    let write = async {
        let mut rest = &mut slices[..];
        loop {
            let is_last = rest.is_empty();
            // TLS keeps the last bytes until the flush.
            let step =
                async { if is_last { to.flush().await.map(|()| 0) } else { to.write_vectored(rest).await } };
            let written = tokio::select! {
                biased;
                written = step => written?,
                () = stalled() => return Err(std::io::Error::other("the client has stopped reading")),
            };
            match written {
                _ if is_last => return Ok(()),
                0 => return Err(std::io::ErrorKind::WriteZero.into()),
                _ => IoSlice::advance_slices(&mut rest, written),
            }
        }
    };
    within(SLOW_CLIENT, "writing an answer", write).await
}
