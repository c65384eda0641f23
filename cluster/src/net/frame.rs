//! Reads and writes network frames. A frame contains the length of one message (32 bits), a request
//! id (64 bits), and the message. An answer repeats the id of its request.
//!
//! Invariant: beyond 2 MiB, the read buffer grows only as bytes arrive. So a peer cannot exhaust
//! this node's memory by announcing a huge length.

use std::io;

use bytes::{Bytes, BytesMut};
use tokio::io::{AsyncRead, AsyncReadExt, AsyncWrite, AsyncWriteExt};

/// The maximum size of a message in bytes. The limit is high enough for the largest possible Raft
/// entry.
pub(crate) const MAX_BYTES: usize = 64 << 20;
/// The maximum size of a `Hello` in bytes. `Hello` is the first message that a peer sends.
pub(crate) const MAX_HELLO_BYTES: usize = 4 << 10;
/// The request id of a frame that answers no request. Its message is the id of the request that the
/// server is receiving. A client of protocol 1 takes it for a sign of life.
pub(crate) const PROGRESS: u64 = 0;

/// Reads a frame. Returns the request id and the message, or `None` if the peer closed the
/// connection.
pub(crate) async fn read<S>(stream: &mut S, limit: usize) -> io::Result<Option<(u64, Bytes)>>
where
    S: AsyncRead + Unpin,
{
    read_watched(stream, limit, |_, _| {}).await
}

/// Like [`read`]. Whenever a part of the message arrives, calls `arrived` with the request id and
/// the size of the part.
pub(crate) async fn read_watched<S>(
    stream: &mut S,
    limit: usize,
    mut arrived: impl FnMut(u64, usize),
) -> io::Result<Option<(u64, Bytes)>>
where
    S: AsyncRead + Unpin,
{
    let length = match stream.read_u32_le().await {
        Err(error) if error.kind() == io::ErrorKind::UnexpectedEof => return Ok(None),
        length => length? as usize,
    };
    if length > limit {
        return Err(io::Error::new(
            io::ErrorKind::InvalidData,
            format!("a message has {length} bytes, but the limit is {limit}"),
        ));
    }
    let number = stream.read_u64_le().await?;
    let mut message = BytesMut::with_capacity(if length <= 2 << 20 { length } else { 256 << 10 });
    let mut rest = stream.take(length as u64);
    while message.len() < length {
        if message.len() == message.capacity() {
            // Few large steps, because each of them copies the message.
            message.reserve((length - message.len()).min(message.len() * 31));
        }
        match rest.read_buf(&mut message).await? {
            0 => return Err(io::ErrorKind::UnexpectedEof.into()),
            count => arrived(number, count),
        }
    }
    Ok(Some((number, message.freeze())))
}

/// Writes a frame. The caller must flush the stream.
pub(crate) async fn write<S>(stream: &mut S, number: u64, message: &[u8]) -> io::Result<()>
where
    S: AsyncWrite + Unpin,
{
    let length = u32::try_from(message.len())
        .ok()
        .filter(|length| *length as usize <= MAX_BYTES)
        .ok_or_else(|| io::Error::new(io::ErrorKind::InvalidInput, "a message is too long"))?;
    stream.write_u32_le(length).await?;
    stream.write_u64_le(number).await?;
    stream.write_all(message).await
}

#[cfg(test)]
#[allow(clippy::unwrap_used, reason = "tests")]
mod tests {
    use super::*;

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
