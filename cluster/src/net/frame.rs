//! Reads and writes network frames. A frame contains the length of one message (32 bits), a request
//! id (64 bits), and the message. An answer repeats the id of its request. After the greetings, a
//! CRC-32 of the id and the message follows, and the length counts it.
//!
//! Invariant: beyond 2 MiB, the read buffer grows only as bytes arrive. So a peer cannot exhaust
//! this node's memory by announcing a huge length.

use std::io::{self, IoSlice};

use bytes::{Bytes, BytesMut};
use tokio::io::{AsyncRead, AsyncReadExt, AsyncWrite, AsyncWriteExt};

use crate::support::io::damaged;

/// The maximum size of a message in bytes. It is so high because a snapshot is one message.
pub(crate) const MAX_BYTES: usize = 1 << 30;
/// Beyond this size, a read buffer at most doubles in one step.
const LARGE_STEP: usize = 64 << 20;
/// The maximum size of a `Hello` in bytes. `Hello` is the first message that a peer sends.
pub(crate) const MAX_HELLO_BYTES: usize = 4 << 10;
/// The request id of a frame that answers no request. Its message is the id of the request that the
/// server is receiving.
pub(crate) const PROGRESS: u64 = 0;

/// Whether the frames of a connection have a checksum.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(crate) enum Framing {
    /// Only up to the greetings, which every protocol version must be able to read.
    Plain,
    Checked,
}

impl Framing {
    fn trailer_bytes(self) -> usize {
        if self == Framing::Checked { 4 } else { 0 }
    }
}

fn checksum(number: u64, parts: &[impl AsRef<[u8]>]) -> [u8; 4] {
    let mut hasher = crc32fast::Hasher::new();
    hasher.update(&number.to_le_bytes());
    parts.iter().for_each(|part| hasher.update(part.as_ref()));
    hasher.finalize().to_le_bytes()
}

/// Explains a length above the limit. Mostly, the other end is no node.
fn too_long(length: u32, limit: usize) -> io::Error {
    damaged(match length.to_le_bytes() {
        [b'H', b'T', b'T', b'P'] => "this is a port for clients, not for peers".to_string(),
        [0x15 | 0x16, 3, 1..=4, _] => "the other end speaks TLS. It is a port for clients, or a node with \
            other TLS settings"
            .to_string(),
        _ => format!("a message has {length} bytes, but the limit is {limit}"),
    })
}

/// Reads a plain frame. Returns the request id and the message, or `None` if the peer closed the
/// connection.
pub(crate) async fn read<S>(stream: &mut S, limit: usize) -> io::Result<Option<(u64, Bytes)>>
where
    S: AsyncRead + Unpin,
{
    read_watched(stream, Framing::Plain, limit, |_, _| {}).await
}

/// Like [`read`]. Whenever a part of the message arrives, calls `arrived` with the request id and
/// the size of the part.
pub(crate) async fn read_watched<S>(
    stream: &mut S,
    framing: Framing,
    limit: usize,
    mut arrived: impl FnMut(u64, usize),
) -> io::Result<Option<(u64, Bytes)>>
where
    S: AsyncRead + Unpin,
{
    let length = match stream.read_u32_le().await {
        Err(error) if error.kind() == io::ErrorKind::UnexpectedEof => return Ok(None),
        Ok(length) if length as usize > limit + framing.trailer_bytes() => {
            return Err(too_long(length, limit));
        }
        length => length? as usize,
    };
    let number = stream.read_u64_le().await?;
    let mut message = BytesMut::with_capacity(if length <= 2 << 20 { length } else { 256 << 10 });
    let mut rest = stream.take(length as u64);
    while message.len() < length {
        if message.len() == message.capacity() {
            // Few large steps, because each of them copies the message.
            let step = (message.len() * 31).min(message.len().max(LARGE_STEP));
            message.reserve((length - message.len()).min(step));
        }
        match rest.read_buf(&mut message).await? {
            0 => return Err(io::ErrorKind::UnexpectedEof.into()),
            count => arrived(number, count),
        }
    }
    if framing == Framing::Checked {
        let sum = message.split_off(length.saturating_sub(framing.trailer_bytes()));
        if *sum != checksum(number, &[&message]) {
            return Err(damaged("checksum mismatch: the network has changed a message"));
        }
    }
    Ok(Some((number, message.freeze())))
}

/// Writes a plain frame. The caller must flush the stream.
pub(crate) async fn write<S>(stream: &mut S, number: u64, message: &[u8]) -> io::Result<()>
where
    S: AsyncWrite + Unpin,
{
    write_framed(stream, Framing::Plain, number, &[message]).await
}

/// Writes a frame whose message is `parts`. The caller must flush the stream.
pub(crate) async fn write_framed<S>(
    stream: &mut S,
    framing: Framing,
    number: u64,
    parts: &[impl AsRef<[u8]>],
) -> io::Result<()>
where
    S: AsyncWrite + Unpin,
{
    let bytes: usize = parts.iter().map(|part| part.as_ref().len()).sum();
    let length = u32::try_from(bytes + framing.trailer_bytes())
        .ok()
        .filter(|_| bytes <= MAX_BYTES)
        .ok_or_else(|| io::Error::new(io::ErrorKind::InvalidInput, "a message is too long"))?;
    let sum = (framing == Framing::Checked).then(|| checksum(number, parts));
    let (length, number) = (length.to_le_bytes(), number.to_le_bytes());
    let all = [&length[..], &number].into_iter().chain(parts.iter().map(AsRef::as_ref));
    let all = all.chain(sum.iter().map(|sum| &sum[..])).filter(|part| !part.is_empty());
    let mut slices: Vec<_> = all.map(IoSlice::new).collect();
    let mut rest = &mut slices[..];
    while !rest.is_empty() {
        match stream.write_vectored(rest).await? {
            0 => return Err(io::ErrorKind::WriteZero.into()),
            written => IoSlice::advance_slices(&mut rest, written),
        }
    }
    Ok(())
}

#[cfg(test)]
#[allow(clippy::unwrap_used, reason = "tests")]
mod tests {
    use super::*;
    use crate::format::messages::refusal::Refusal;
    use crate::format::messages::wire::Hello;

    fn with_each_bit_flipped(bytes: &[u8]) -> impl Iterator<Item = Vec<u8>> {
        (0..bytes.len() * 8).map(|bit| {
            let flip = |(at, byte): (usize, &u8)| byte ^ u8::from(at == bit / 8) << (bit % 8);
            bytes.iter().enumerate().map(flip).collect()
        })
    }

    #[tokio::test]
    async fn no_flipped_bit_passes_in_a_checked_frame_or_a_greeting() {
        let mut bytes = Vec::new();
        for number in [7, 8] {
            write_framed(&mut bytes, Framing::Checked, number, &["he", "", "llo"]).await.unwrap();
        }
        let read = async |mut bytes: &[u8]| read_watched(&mut bytes, Framing::Checked, 99, |_, _| {}).await;
        assert_eq!(read(&bytes).await.unwrap(), Some((7, Bytes::from_static(b"hello"))));
        for flipped in with_each_bit_flipped(&bytes).take(bytes.len() * 4) {
            assert!(read(&flipped).await.is_err(), "{flipped:?}");
        }
        let hello = Hello::refusing(7, Refusal::removed(3));
        assert_eq!(Hello::decode(hello.encode().into()).unwrap(), hello);
        for flipped in with_each_bit_flipped(&hello.encode()) {
            assert!(Hello::decode(flipped.into()).is_err());
        }
    }

    #[tokio::test]
    async fn a_frame_comes_back_and_an_oversized_one_is_refused_before_it_is_read() {
        let mut bytes = Vec::new();
        write(&mut bytes, 7, b"hello").await.unwrap();
        assert_eq!(read(&mut &bytes[..], 5).await.unwrap(), Some((7, Bytes::from_static(b"hello"))));
        assert_eq!(read(&mut &bytes[..], 4).await.unwrap_err().kind(), io::ErrorKind::InvalidData);
        assert!(read(&mut &bytes[..bytes.len() - 1], 5).await.is_err());
        assert_eq!(read(&mut &[][..], 5).await.unwrap(), None);
    }
}
