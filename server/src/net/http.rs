//! Speaks HTTP on the port for clients. No Kafka request begins with four capital letters.
//!
//! Invariant: only `/health` is open to a stranger, or to another site in a browser. With users, all else
//! needs a password.

use std::net::IpAddr;
use std::sync::Arc;

use base64::Engine;
use base64::engine::general_purpose::STANDARD as BASE64;
use tokio::io::{AsyncReadExt, AsyncWriteExt};
use tokio::time::timeout;

use super::frames::{self, Socket};
use super::routes::{self, Call, FORBIDDEN, HEALTH, UNAVAILABLE, text};
use super::shared::Port;
use crate::api::Hangup;
use crate::page::Response;
use crate::security::acl::Client;
use crate::security::users::Users;
use crate::support::limits::{HTTP_BYTES, STRANGER_BYTES, STRANGER_TIME};

/// Each answer has these. The page loads only its own files, and no other site can embed anything.
const HEADERS: &str = "Content-Security-Policy: default-src 'none'; script-src 'self'; style-src 'self'; \
    connect-src 'self'; img-src 'self' data:; base-uri 'none'; form-action 'none'; frame-ancestors 'none'\r\n\
    Cross-Origin-Resource-Policy: same-origin\r\nReferrer-Policy: no-referrer\r\nCache-Control: no-store\r\n\
    X-Content-Type-Options: nosniff\r\nConnection: close\r\n";

/// The parts of a request that matter.
struct Asked {
    call: Call,
    /// The user and the password, with a colon between them.
    login: Option<String>,
    /// The name under which the caller knows this machine.
    host: Option<String>,
    is_from_other_site: bool,
    /// Browsers name their languages. Over plain HTTP, they send `Sec-Fetch-Mode` only to loopback names.
    /// A script on a site can change neither.
    is_from_browser: bool,
}

impl Asked {
    fn of(request: &httparse::Request<'_, '_>) -> Option<Asked> {
        let header = |name: &str| {
            request.headers.iter().find(|it| it.name.eq_ignore_ascii_case(name)).map(|it| it.value)
        };
        let login = header("authorization").and_then(|it| BASE64.decode(it.strip_prefix(b"Basic ")?).ok());
        let (path, query) = request.path?.split_once('?').unwrap_or((request.path?, ""));
        let is_foreign = header("sec-fetch-site").is_some_and(|it| it == b"cross-site" || it == b"same-site");
        let is_link = header("sec-fetch-mode") == Some(b"navigate") && !path.starts_with("/page/");
        Some(Asked {
            call: Call { method: request.method?.into(), path: path.into(), query: query.into() },
            login: login.and_then(|login| String::from_utf8(login).ok()),
            host: header("host").map(|host| String::from_utf8_lossy(host).into_owned()),
            is_from_other_site: header("origin").is_some() || (is_foreign && !is_link),
            is_from_browser: header("accept-language").is_some() && header("sec-fetch-mode").is_none(),
        })
    }

    /// Any site can point its name at this machine, and then counts as the same origin. With TLS or users,
    /// that site gets no further. Programs may use any name, as they could in earlier releases.
    fn may_be_rebound(&self, port: &Port) -> bool {
        (port.tls.is_none() && port.users.is_none())
            && (self.is_from_browser || self.call.is_for_page())
            && self.host.as_ref().is_some_and(|host| !is_own(host, &port.hosts))
    }
}

/// Whether no stranger can own the name in this `Host` header.
fn is_own(host: &str, advertised: &[String]) -> bool {
    let with_port = host.rsplit_once(':').filter(|(_, port)| port.bytes().all(|it| it.is_ascii_digit()));
    let name = with_port.map_or(host, |(name, _)| name);
    name.trim_matches(['[', ']']).parse::<IpAddr>().is_ok()
        || advertised.iter().map(String::as_str).chain(["localhost"]).any(|it| it.eq_ignore_ascii_case(name))
}

pub fn begins_with(start: [u8; 4]) -> bool {
    start.iter().all(|byte| byte.is_ascii_uppercase() || *byte == b' ')
}

/// Answers the greeting of a node that has this port in its `--peers`. It recognises HTTP.
pub async fn turn_node_away(mut socket: Socket) -> Result<(), Hangup> {
    frames::write(&mut socket, &["HTTP/1.1 400 Bad Request\r\nConnection: close\r\n\r\n".into()]).await?;
    // Closing a socket with unread bytes resets it, and the node could lose the answer.
    let _ = timeout(STRANGER_TIME, socket.take(STRANGER_BYTES as u64).read_to_end(&mut Vec::new())).await;
    Err(Hangup("this is a node. --peers takes the addresses for peers".to_string()))
}

/// Answers one request, which begins with `start`. `client` is what its certificate says. A connection
/// above the limit has none, and gets only `/health`.
pub async fn serve(
    port: &Port,
    mut socket: Socket,
    start: [u8; 4],
    client: Option<Client>,
) -> Result<(), Hangup> {
    let Response { status, content_type, body } = match timeout(STRANGER_TIME, read(&mut socket, start)).await
    {
        Ok(Some(asked)) => answer(port, asked, client).await,
        _ => text("400 Bad Request", "the request is malformed, too long or too slow"),
    };
    let challenge =
        if status.starts_with("401") { "WWW-Authenticate: Basic realm=\"stonelogd\"\r\n" } else { "" };
    let head = format!(
        "HTTP/1.1 {status}\r\nContent-Type: {content_type}\r\nContent-Length: {}\r\n{HEADERS}{challenge}\r\n",
        body.len()
    );
    frames::write(&mut socket, &[(head + if start == *b"HEAD" { "" } else { &body }).into()]).await?;
    let _ = timeout(STRANGER_TIME, socket.shutdown()).await;
    Ok(())
}

async fn read(socket: &mut Socket, start: [u8; 4]) -> Option<Asked> {
    let (mut bytes, mut rest) = (start.to_vec(), socket.take(HTTP_BYTES as u64));
    loop {
        let count = rest.read_buf(&mut bytes).await.ok().filter(|count| *count > 0)?;
        // Otherwise, a client that sends single bytes makes each of them cost the whole head.
        if !bytes.iter().rev().take(count).any(|byte| *byte == b'\n') {
            continue;
        }
        let mut headers = [httparse::EMPTY_HEADER; 64];
        let mut request = httparse::Request::new(&mut headers);
        if request.parse(&bytes).ok()?.is_complete() {
            return Asked::of(&request);
        }
    }
}

/// As in Kafka, the user of a password counts, and not that of the certificate.
async fn log_in(port: &Port, login: Option<String>, client: Client) -> Option<Client> {
    let Some(users) = &port.users else { return Some(client) };
    let check = move |users: &Users| {
        let (name, password) = login.as_deref()?.split_once(':')?;
        users.has_password(name, password.as_bytes()).then(|| Client::new(Some(name), client.host))
    };
    users.with(check).await.flatten()
}

async fn answer(port: &Port, asked: Asked, client: Option<Client>) -> Response {
    if asked.call.is(HEALTH) {
        return routes::health(port, &asked.call).await;
    }
    let Some(client) = client else { return text(UNAVAILABLE, "this node has too many connections") };
    // A page in a browser can reach a server on loopback.
    if asked.is_from_other_site {
        return text(FORBIDDEN, "web pages may not call this server");
    }
    if asked.may_be_rebound(port) {
        return text(
            FORBIDDEN,
            "this host name is unknown. Use localhost, an IP address, or that of --advertise",
        );
    }
    match log_in(port, asked.login, client).await {
        Some(client) => routes::answer(port, &asked.call, &Arc::new(client)).await,
        None => text("401 Unauthorized", "wrong user or password"),
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn only_addresses_and_advertised_names_are_our_own() {
        let is_own = |host| is_own(host, &["one.example".to_string()]);
        let own = ["localhost", "LOCALHOST:1", "127.0.0.1:9092", "[::1]", "[::1]:9092", "one.example:80"];
        let foreign = ["", "other.example", "localhost.example:1", "127.0.0.1.example", "x.one.example"];
        assert_eq!((own.map(is_own), foreign.map(is_own)), ([true; 6], [false; 5]));
    }
}
