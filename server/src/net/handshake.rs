//! Lets a new connection in: TLS first, then SASL.
//!
//! Invariant: a stranger gets `STRANGER_BYTES` and `STRANGER_TIME`, and only `ApiVersions` and SASL.
//! With `--client-ca`, a caller without a certificate gets only `/health`.

use std::net::SocketAddr;
use std::sync::Arc;

use base64::Engine;
use base64::engine::general_purpose::URL_SAFE;
use bytes::Bytes;
use tokio::time::{Instant, timeout, timeout_at};

use super::access::{Access, NO_CERTIFICATE};
use super::connection::Origin;
use super::frames::{self, Socket};
use super::shared::Port;
use super::{connection, http};
use crate::api::{Hangup, Reply, session};
use crate::broker::Broker;
use crate::budgets::connections::{SILENCE, Ticket};
use crate::protocol::codec::{Malformed, Writer};
use crate::protocol::codes;
use crate::protocol::messages::{SaslAuthenticateResponse, SaslHandshakeResponse};
use crate::protocol::requests::{self, Header, Request, Undecoded};
use crate::security::acl::Client;
use crate::security::sasl::{Exchange, MECHANISMS, Step};
use crate::security::users::live::UsersFile;
use crate::security::users::random;
use crate::security::{subject, tls};
use crate::support::limits::{SLOW_CLIENT, STRANGER_BYTES, STRANGER_TIME};
use crate::support::system::{TcpStream, user_of, watch};

/// Serves a connection until it ends, until it loses its place, or until `stopping` changes.
pub async fn serve(
    port: Arc<Port>,
    stream: TcpStream,
    from: SocketAddr,
    ticket: Ticket,
    stopping: watch::Receiver<()>,
) {
    let ended = tokio::select! {
        biased;
        () = ticket.evicted() => Err(Hangup("another connection has got its place".to_string())),
        ended = admit_and_serve(&port, stream, from, &ticket, stopping) => ended,
    };
    if let Err(Hangup(why)) = ended {
        tracing::debug!(%from, why, "a connection ended");
    }
}

fn count_refusal() {
    metrics::counter!("stonelogd_refused_connections_total").increment(1);
}

async fn admit_and_serve(
    port: &Port,
    stream: TcpStream,
    from: SocketAddr,
    ticket: &Ticket,
    mut stopping: watch::Receiver<()>,
) -> Result<(), Hangup> {
    let deadline = Instant::now() + STRANGER_TIME;
    let late = |_| Hangup("the client did not authenticate in time".to_string());
    let (mut socket, access) = timeout_at(deadline, secure(port, stream, from)).await.map_err(late)??;
    let first = frames::read_start(&mut socket);
    let start = match (&access, &port.users) {
        _ if ticket.is_spare() => {
            timeout(SILENCE, first).await.inspect_err(|_| count_refusal()).map_err(late)??
        }
        (Access::As(_), None) => first.await?,
        _ => timeout_at(deadline, first).await.map_err(late)??,
    };
    ticket.touch();
    if http::begins_with(start) {
        let end = async { stopping.changed().await.unwrap_or(()) };
        return http::serve(port, socket, start, from, access, end).await;
    }
    if frames::is_from_node(start) {
        return http::turn_node_away(socket).await;
    }
    if frames::is_tls(start) {
        return Err(unexpected_tls(port, from));
    }
    let Access::As(mut client) = access else {
        port.note_failed_login(from, "TLS", NO_CERTIFICATE);
        return Err(Hangup(NO_CERTIFICATE.to_string()));
    };
    let mut start = Some(start);
    if let Some(users) = &port.users {
        let mut stranger = Stranger { port, socket: &mut socket, start: start.take(), room: STRANGER_BYTES };
        let user = timeout_at(deadline, stranger.authenticate(users)).await.map_err(late)?;
        let user = user.inspect_err(|Hangup(why)| port.note_failed_login(from, "SASL", why))?;
        client = Client::new(Some(&user), from.ip());
    }
    // This comes after the login, so that no stranger takes the place of a user.
    if !ticket.claim_place() {
        count_refusal();
        return Err(Hangup("this node has too many connections".to_string()));
    }
    let broker = broker(port).await?;
    let client = Arc::new(client);
    broker.permissions.admit(&client).await.map_err(|refusal| Hangup(refusal.message))?;
    let origin = Origin { from, client: client.clone(), listener: port.listener.as_str().into(), ticket };
    connection::serve(&broker, socket, start, origin, end(port, &client, stopping)).await
}

async fn broker(port: &Port) -> Result<Arc<Broker>, Hangup> {
    let broker = timeout(SLOW_CLIENT, port.broker()).await.ok().flatten();
    broker.ok_or(Hangup("the node is starting or stopping".to_string()))
}

/// Completes when the node stops, or when the client's user is removed.
async fn end(port: &Port, client: &Client, mut stopping: watch::Receiver<()>) {
    let Some(users) = &port.users else { return stopping.changed().await.unwrap_or(()) };
    tokio::select! {
        biased;
        _ = stopping.changed() => {}
        () = users.removal(client.user()) => {}
    }
}

fn unexpected_tls(port: &Port, from: SocketAddr) -> Hangup {
    const WHY: &str =
        "a client speaks TLS, but --tls-cert is not set. Or a node has this port in its --peers";
    if port.log_limit.admit(WHY.to_string()).is_some() {
        tracing::warn!(%from, "{WHY}");
    }
    Hangup(WHY.to_string())
}

/// Runs the handshake of TLS, if that is on.
async fn secure(port: &Port, stream: TcpStream, from: SocketAddr) -> Result<(Socket, Access), Hangup> {
    let _ = stream.set_nodelay(true);
    let anonymous = Access::As(Client::new(user_of(&stream).as_deref(), from.ip()));
    let Some(certificates) = &port.tls else { return Ok((Box::new(stream), anonymous)) };
    let refuse = |why: String| {
        port.note_failed_login(from, "TLS", &why);
        Hangup(why)
    };
    // A probe that only opens the port has not failed to log in.
    let failed = |error| tls::refusal(&error).map_or(Hangup(format!("TLS: {error}")), refuse);
    let stream = certificates.acceptor().accept(stream).await.map_err(failed)?;
    let access = match stream.get_ref().1.peer_certificates().and_then(<[_]>::first) {
        None if certificates.has_client_ca() => Access::NoCertificate,
        Some(certificate) if port.users.is_none() => {
            let unreadable = || refuse("the subject of the certificate cannot be read".to_string());
            Access::As(Client::new(Some(&subject::of(certificate).ok_or_else(unreadable)?), from.ip()))
        }
        _ => anonymous,
    };
    Ok((Box::new(stream), access))
}

struct Stranger<'a> {
    port: &'a Port,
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
        requests::decode(&self.frame().await?)
            .map_err(|Undecoded(_, Malformed(why))| Hangup(format!("a request cannot be read: {why}")))
    }

    /// Returns the name of the user.
    async fn authenticate(&mut self, users: &Arc<UsersFile>) -> Result<String, Hangup> {
        loop {
            let (header, request) = self.request().await?;
            let (reply, exchange) = match request {
                Request::ApiVersions(request) => {
                    let stage = self.port.stage.borrow().clone();
                    let offer = session::Offer::of(stage.node.as_deref(), stage.broker.as_deref());
                    (header.frame(&session::api_versions(&header, &request, None, offer)), None)
                }
                Request::SaslHandshake(request) => {
                    let exchange = Exchange::new(&request.mechanism);
                    let error_code =
                        if exchange.is_some() { codes::NONE } else { codes::UNSUPPORTED_SASL_MECHANISM };
                    let mechanisms = MECHANISMS.map(String::from).into();
                    (header.frame(&SaslHandshakeResponse { error_code, mechanisms }), exchange)
                }
                _ => {
                    return Err(Hangup(format!(
                        "{} came before SASL. Check security.protocol",
                        header.name()
                    )));
                }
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
                        return Err(Hangup(format!("{} came within SASL", header.name())));
                    }
                },
            };
            // Known users wait for the secret too, or the delay would tell them from unknown ones.
            let secret = match exchange {
                Exchange::First(_) => broker(self.port).await?.salt_secret.get().await.map_err(Hangup)?,
                _ => Vec::new(),
            };
            let nonce = URL_SAFE.encode(random().map_err(Hangup)?);
            let step = users.check(move |users| exchange.step(users, &secret, &message, &nonce)).await;
            let message =
                step.as_ref().map(|(Step::Challenge(_, message) | Step::Accepted(_, message))| &message[..]);
            frames::write(self.socket, &sasl_answer(header, message.ok())).await?;
            match step.map_err(Hangup)? {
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
