//! The type of all connections.
//!
//! A [`Socket`] is a TCP connection, a TLS connection, or a connection in the simulated network of
//! the tests. Other modules do not need to know which kind they use.

use tokio::io::{AsyncRead, AsyncWrite};

/// A connection that can send and receive bytes.
pub(crate) trait Stream: AsyncRead + AsyncWrite + Send + Unpin {}

impl<S: AsyncRead + AsyncWrite + Send + Unpin> Stream for S {}

pub(crate) type Socket = Box<dyn Stream>;
