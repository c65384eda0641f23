//! Lets a new connection in: TLS first, then SASL.
//!
//! Invariant: a stranger gets `STRANGER_BYTES` and `STRANGER_TIME`, and only `ApiVersions` and SASL.

use std::net::SocketAddr;
use std::sync::{Arc, Mutex, PoisonError};
use std::time::Duration;

use base64::Engine;
use bytes::Bytes;
use tokio::net::TcpStream;
use tokio::sync::watch;
use tokio::time::{Instant, timeout, timeout_at};

use super::connection::Origin;
use super::frames::{self, Socket};
use super::shared::Port;
use super::{connection, http};
use crate::api::{Hangup, Reply, session};
use crate::protocol::codec::Writer;
use crate::protocol::codes;
use crate::protocol::messages::{SaslAuthenticateResponse, SaslHandshakeResponse};
use crate::protocol::requests::{Header, Request};
use crate::security::acl::Client;
use crate::security::sasl::{Exchange, MECHANISMS, Step};
use crate::security::subject;
use crate::security::users::{UsersFile, random};
use crate::support::limits::{SLOW_CLIENT, STRANGER_BYTES, STRANGER_TIME};

/// A connection above the limit has this long to ask for `/health`.
const SPARE_TIME: Duration = Duration::from_secs(2);

/// Serves a connection until it ends, or until `stopping` changes.
pub async fn serve(port: Arc<Port>, stream: TcpStream, from: SocketAddr, stopping: watch::Receiver<()>) {
    let served = async {
        let deadline = Instant::now() + STRANGER_TIME;
        let late = |_| Hangup("the client did not authenticate in time".to_string());
        let (mut socket, mut user) = timeout_at(deadline, secure(&port, stream)).await.map_err(late)??;
        let first = frames::read_start(&mut socket);
        let start = match port.users {
            Some(_) => timeout_at(deadline, first).await.map_err(late)??,
            None => first.await?,
        };
        if http::begins_with(start) {
            return http::serve(&port, socket, start, Some(Client::new(user.as_deref(), from.ip()))).await;
        }
        if frames::is_from_node(start) {
            return http::turn_node_away(socket).await;
        }
        if frames::is_tls(start) {
            return Err(unexpected_tls(from));
        }
        let mut start = Some(start);
        if let Some(users) = &port.users {
            let mut stranger =
                Stranger { socket: &mut socket, from, start: start.take(), room: STRANGER_BYTES };
            let admitted = timeout_at(deadline, stranger.authenticate(users)).await.map_err(late)?;
            user = Some(admitted.inspect_err(|Hangup(why)| {
                metrics::counter!("stonelogd_failed_authentications_total").increment(1);
                tracing::info!(%from, why, "a client was not let in");
            })?);
        }
        let broker = timeout(SLOW_CLIENT, port.broker()).await.ok().flatten();
        let broker = broker.ok_or(Hangup("the node is starting or stopping".to_string()))?;
        let client = Arc::new(Client::new(user.as_deref(), from.ip()));
        broker.permissions.admit(&client).await.map_err(|refusal| Hangup(refusal.message))?;
        let origin = Origin { from, client, listener: port.listener.as_str().into() };
        connection::serve(&broker, socket, start, origin, stopping).await
    };
    if let Err(Hangup(why)) = served.await {
        tracing::debug!(%from, why, "a connection ended");
    }
}

/// Such a caller tries again many times a second, so this warns once a minute.
fn unexpected_tls(from: SocketAddr) -> Hangup {
    const WHY: &str =
        "a client speaks TLS, but --tls-cert is not set. Or a node has this port in its --peers";
    static LAST: Mutex<Option<Instant>> = Mutex::new(None);
    let mut last = LAST.lock().unwrap_or_else(PoisonError::into_inner);
    if last.is_none_or(|last| last.elapsed() >= Duration::from_secs(60)) {
        *last = Some(Instant::now());
        tracing::warn!(%from, "{WHY}");
    }
    Hangup(WHY.to_string())
}

/// Serves a connection above the limit.
pub async fn serve_health(port: Arc<Port>, stream: TcpStream) {
    let served = async {
        let (mut socket, _) = secure(&port, stream).await?;
        let start = frames::read_start(&mut socket).await?;
        if http::begins_with(start) { http::serve(&port, socket, start, None).await } else { Ok(()) }
    };
    let _ = timeout(SPARE_TIME, served).await;
}

/// Also returns the user that the client's certificate names, if that counts.
async fn secure(port: &Port, stream: TcpStream) -> Result<(Socket, Option<String>), Hangup> {
    let _ = stream.set_nodelay(true);
    let Some(tls) = &port.tls else { return Ok((Box::new(stream), None)) };
    let stream = tls.acceptor().accept(stream).await.map_err(|error| Hangup(format!("TLS: {error}")))?;
    let certificate = stream.get_ref().1.peer_certificates().and_then(<[_]>::first);
    let user = certificate.filter(|_| port.admins.is_some() && port.users.is_none()).map(|certificate| {
        subject::of(certificate).ok_or(Hangup("the client's certificate cannot be read".to_string()))
    });
    Ok((Box::new(stream), user.transpose()?))
}

struct Stranger<'a> {
    socket: &'a mut Socket,
    from: SocketAddr,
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
        frames::decode(&self.frame().await?, self.from)
    }

    /// Returns the name of the user.
    async fn authenticate(&mut self, users: &Arc<UsersFile>) -> Result<String, Hangup> {
        loop {
            let (header, request) = self.request().await?;
            let (reply, exchange) = match request {
                Request::ApiVersions(request) => {
                    (header.frame(&session::api_versions(&header, &request, None)), None)
                }
                Request::SaslHandshake(request) => {
                    let exchange = Exchange::new(&request.mechanism);
                    let error_code =
                        if exchange.is_some() { codes::NONE } else { codes::UNSUPPORTED_SASL_MECHANISM };
                    let mechanisms = MECHANISMS.map(String::from).into();
                    (header.frame(&SaslHandshakeResponse { error_code, mechanisms }), exchange)
                }
                _ => return Err(frames::refuse(Some(&header), self.from, "it came before SASL")),
            };
            frames::write(self.socket, &reply).await?;
            if let Some(exchange) = exchange {
                return self.exchange(exchange, users, header.version == 0).await;
            }
        }
    }

    /// After a handshake of version 0, the messages are `bare`: no request is around them.
    async fn exchange(
        &mut self,
        mut exchange: Exchange,
        users: &Arc<UsersFile>,
        is_bare: bool,
    ) -> Result<String, Hangup> {
        loop {
            let (header, message) = match is_bare {
                true => (None, self.frame().await?.to_vec()),
                false => match self.request().await? {
                    (header, Request::SaslAuthenticate(request)) => (Some(header), request.auth_bytes),
                    (header, _) => {
                        return Err(frames::refuse(Some(&header), self.from, "it came within SASL"));
                    }
                },
            };
            let step = users.with(move |users| {
                exchange.step(
                    users,
                    &message,
                    &base64::engine::general_purpose::URL_SAFE.encode(random().ok()?),
                )
            });
            let step = step.await.flatten();
            let message =
                step.as_ref().map(|(Step::Challenge(_, message) | Step::Accepted(_, message))| &message[..]);
            frames::write(self.socket, &sasl_answer(header, message)).await?;
            match step.ok_or(Hangup("the user or the password is wrong".to_string()))? {
                Step::Challenge(next, _) => exchange = next,
                Step::Accepted(user, _) => return Ok(user),
            }
        }
    }
}

/// The answer to a SASL message. Without a `message`, the client has failed.
fn sasl_answer(header: Option<Header>, message: Option<&[u8]>) -> Reply {
    match (header, message) {
        (None, None) => Reply::new(),
        (None, Some(message)) => vec![std::mem::take(&mut Writer::default().bytes(message).0).into()],
        (Some(header), Some(message)) => {
            header.frame(&SaslAuthenticateResponse { auth_bytes: message.to_vec(), ..Default::default() })
        }
        (Some(header), None) => header.frame(&SaslAuthenticateResponse {
            error_code: codes::SASL_AUTHENTICATION_FAILED,
            error_message: Some("wrong user or password".to_string()),
            ..Default::default()
        }),
    }
}
