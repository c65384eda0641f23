//! Lets a new connection in: TLS first, then SASL.
//!
//! Invariant: a stranger gets `STRANGER_BYTES` and `STRANGER_TIME`, and only `ApiVersions` and SASL.

use std::net::SocketAddr;
use std::path::Path;
use std::sync::Arc;

use base64::Engine;
use bytes::Bytes;
use tokio::net::TcpStream;
use tokio::sync::watch;
use tokio::time::{Instant, timeout_at};

use super::frames::{self, Socket};
use super::{connection, http};
use crate::api::{self, Hangup, Reply};
use crate::broker::Broker;
use crate::limits::{STRANGER_BYTES, STRANGER_TIME};
use crate::protocol::codec::Writer;
use crate::protocol::codes;
use crate::protocol::requests::{Header, Request, decode};
use crate::security::sasl::{Exchange, MECHANISMS, Step};
use crate::security::users::{random, with_users};

/// Serves a connection until it ends, or until `stopping` changes.
pub async fn serve(broker: Arc<Broker>, stream: TcpStream, from: SocketAddr, stopping: watch::Receiver<()>) {
    let served = async {
        let deadline = Instant::now() + STRANGER_TIME;
        let late = |_| Hangup("the client did not authenticate in time".to_string());
        let mut socket = timeout_at(deadline, secure(&broker, stream)).await.map_err(late)??;
        let first = frames::read_start(&mut socket);
        let start = match broker.settings.users {
            Some(_) => timeout_at(deadline, first).await.map_err(late)??,
            None => first.await?,
        };
        if start.iter().all(|byte| byte.is_ascii_uppercase() || *byte == b' ') {
            return http::serve(&broker, socket, start).await;
        }
        let Some(users) = &broker.settings.users else {
            return connection::serve(&broker, socket, Some(start), from, stopping).await;
        };
        let mut stranger = Stranger { socket: &mut socket, start: Some(start), room: STRANGER_BYTES };
        let admitted = timeout_at(deadline, stranger.authenticate(users)).await.map_err(late)?;
        admitted.inspect_err(|Hangup(why)| {
            metrics::counter!("stonelogd_failed_authentications_total").increment(1);
            tracing::info!(%from, why, "a client was not let in");
        })?;
        connection::serve(&broker, socket, None, from, stopping).await
    };
    if let Err(Hangup(why)) = served.await {
        tracing::debug!(%from, why, "a connection ended");
    }
}

async fn secure(broker: &Broker, stream: TcpStream) -> Result<Socket, Hangup> {
    let _ = stream.set_nodelay(true);
    match &broker.settings.tls {
        Some(tls) => Ok(Box::new(tls.accept(stream).await.map_err(|error| Hangup(format!("TLS: {error}")))?)),
        None => Ok(Box::new(stream)),
    }
}

struct Stranger<'a> {
    socket: &'a mut Socket,
    start: Option<[u8; 4]>,
    /// How many more bytes the stranger may send.
    room: usize,
}

impl Stranger<'_> {
    async fn frame(&mut self) -> Result<Bytes, Hangup> {
        let start = match self.start.take() {
            Some(start) => start,
            None => frames::read_start(self.socket).await?,
        };
        let length = frames::length(start, self.room)?;
        self.room = self.room.saturating_sub(length + 4);
        frames::read_body(self.socket, length).await
    }

    async fn request(&mut self) -> Result<(Header, Request), Hangup> {
        decode(&self.frame().await?).map_err(|why| Hangup(format!("a request is malformed: {}", why.0)))
    }

    async fn authenticate(&mut self, users: &Path) -> Result<(), Hangup> {
        loop {
            let (header, request) = self.request().await?;
            let mut reply = Reply::to(&header);
            let exchange = match request {
                Request::ApiVersions => {
                    api::api_versions(&mut reply.out, header.version);
                    None
                }
                Request::SaslHandshake(mechanism) => {
                    let exchange = Exchange::new(&mechanism);
                    reply.out.i16(if exchange.is_some() {
                        codes::NONE
                    } else {
                        codes::UNSUPPORTED_SASL_MECHANISM
                    });
                    reply.out.array(MECHANISMS, |out, name| out.string(name));
                    exchange
                }
                _ => return Err(Hangup(format!("{} came before SASL", header.api))),
            };
            frames::write(self.socket, reply.frame()).await?;
            if let Some(exchange) = exchange {
                return self.exchange(exchange, users, header.version == 0).await;
            }
        }
    }

    /// After a handshake of version 0, the messages are `bare`: no request is around them.
    async fn exchange(&mut self, mut exchange: Exchange, users: &Path, is_bare: bool) -> Result<(), Hangup> {
        loop {
            let (header, message) = match is_bare {
                true => (None, self.frame().await?.to_vec()),
                false => match self.request().await? {
                    (header, Request::SaslAuthenticate(message)) => (Some(header), message),
                    (header, _) => return Err(Hangup(format!("{} came within SASL", header.api))),
                },
            };
            let step = with_users(users, move |users| {
                exchange.step(
                    users,
                    &message,
                    &base64::engine::general_purpose::URL_SAFE.encode(random().ok()?),
                )
            });
            let step = step.await.flatten();
            let message =
                step.as_ref().map(|(Step::Challenge(_, message) | Step::Accepted(message))| &message[..]);
            frames::write(self.socket, &sasl_answer(header, message)).await?;
            match step.ok_or(Hangup("the user or the password is wrong".to_string()))? {
                Step::Challenge(next, _) => exchange = next,
                Step::Accepted(_) => return Ok(()),
            }
        }
    }
}

/// The answer to a SASL message. Without a `message`, the client has failed.
fn sasl_answer(header: Option<Header>, message: Option<&[u8]>) -> Vec<u8> {
    let Some(header) = header else {
        let mut out = Writer::default();
        message.map(|message| out.bytes(message));
        return out.0;
    };
    let mut reply = Reply::to(&header);
    match message {
        Some(message) => reply.out.i16(codes::NONE).nullable_string(None).bytes(message),
        None => reply.out.i16(codes::SASL_AUTHENTICATION_FAILED).string("wrong user or password").bytes(&[]),
    };
    reply.out.when(header.version >= 1, |out| out.i64(0));
    reply.frame().to_vec()
}
