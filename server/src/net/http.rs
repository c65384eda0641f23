//! Speaks HTTP on the port for clients. No Kafka request begins with four capital letters.
//!
//! Invariant: only `/health` is open to a stranger, or to another site in a browser. With users, all else
//! needs a password, and with `--client-ca` a certificate.

use std::net::{IpAddr, SocketAddr};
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

pub const NO_CERTIFICATE: &str = "the client has shown no certificate, but needs one from --client-ca";

/// How far a connection gets before any password is checked. All but the first get only `/health`.
pub enum Access {
    As(Client),
    NoCertificate,
    AboveLimit,
}

/// The parts of a request that matter.
struct Asked {
    call: Call,
    authorization: Option<String>,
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
        let text = |name| header(name).map(|value| String::from_utf8_lossy(value).into_owned());
        let (host, path, query) = split_target(request.path?);
        let is_foreign = header("sec-fetch-site").is_some_and(|it| it == b"cross-site" || it == b"same-site");
        let is_link = header("sec-fetch-mode") == Some(b"navigate") && !path.starts_with("/page/");
        Some(Asked {
            call: Call { method: request.method?.into(), path: path.into(), query: query.into() },
            authorization: text("authorization"),
            host: host.map(String::from).or_else(|| text("host")),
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

/// The host, the path and the query. A proxy sends a whole URL, whose host overrides the header.
fn split_target(target: &str) -> (Option<&str>, &str, &str) {
    let (place, query) = target.split_once('?').unwrap_or((target, ""));
    match place.split_once("://") {
        Some((scheme, rest)) if ["http", "https"].iter().any(|known| scheme.eq_ignore_ascii_case(known)) => {
            let (host, path) = rest.find('/').map_or((rest, "/"), |slash| rest.split_at(slash));
            (Some(host), path, query)
        }
        _ => (None, place, query),
    }
}

/// The user and the password in the header `Authorization`.
fn basic_login(authorization: &str) -> Option<(String, String)> {
    let (_, encoded) =
        authorization.split_once(' ').filter(|(scheme, _)| scheme.eq_ignore_ascii_case("basic"))?;
    let login = String::from_utf8(BASE64.decode(encoded.trim()).ok()?).ok()?;
    login.split_once(':').map(|(name, password)| (name.to_string(), password.to_string()))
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

/// Answers one request, which begins with `start`.
pub async fn serve(
    port: &Port,
    mut socket: Socket,
    start: [u8; 4],
    from: SocketAddr,
    access: Access,
) -> Result<(), Hangup> {
    let Response { status, content_type, body } = match timeout(STRANGER_TIME, read(&mut socket, start)).await
    {
        Ok(Some(asked)) => answer(port, asked, from, access).await,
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
async fn log_in(
    port: &Port,
    authorization: Option<String>,
    from: SocketAddr,
    client: Client,
) -> Option<Client> {
    let Some(users) = &port.users else { return Some(client) };
    // A browser first asks without a password. That is no failure.
    let login = basic_login(&authorization?);
    let check = move |users: &Users| {
        let (name, password) = login.ok_or("the header Authorization has no Basic login")?;
        users.check_password(&name, password.as_bytes()).map(|()| Client::new(Some(&name), client.host))
    };
    users.check(check).await.inspect_err(|why| port.note_failed_login(from, "HTTP", why)).ok()
}

async fn answer(port: &Port, asked: Asked, from: SocketAddr, access: Access) -> Response {
    if asked.call.is(HEALTH) {
        return routes::health(port, &asked.call).await;
    }
    let client = match access {
        Access::As(client) => client,
        Access::AboveLimit => return text(UNAVAILABLE, "this node has too many connections"),
        Access::NoCertificate => {
            port.note_failed_login(from, "HTTP", NO_CERTIFICATE);
            return text(FORBIDDEN, NO_CERTIFICATE);
        }
    };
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
    match log_in(port, asked.authorization, from, client).await {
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
