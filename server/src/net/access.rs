//! Decides which HTTP requests reach the routes.
//!
//! Invariant: only `/health` is open to a stranger, or to another site in a browser. With users, all else
//! needs a password, and with `--client-ca` a certificate.

use std::net::{IpAddr, SocketAddr};
use std::sync::Arc;

use base64::Engine;
use base64::engine::general_purpose::STANDARD as BASE64;
use hyper::StatusCode;
use hyper::http::request::Parts;

use super::routes::{self, Call, FORBIDDEN, HEALTH, text};
use super::shared::Port;
use crate::page::Response;
use crate::security::acl::Client;
use crate::security::users::Users;

pub const NO_CERTIFICATE: &str = "the client has shown no certificate, but needs one from --client-ca";

/// How far a connection gets before any password is checked. Without a certificate, it gets only `/health`.
pub enum Access {
    As(Client),
    NoCertificate,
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
    fn of(request: &Parts) -> Asked {
        let header = |name| request.headers.get(name).map(|value| value.as_bytes());
        let text = |name| header(name).map(|value| String::from_utf8_lossy(value).into_owned());
        let (path, query) = (request.uri.path(), request.uri.query().unwrap_or_default());
        let is_foreign = header("sec-fetch-site").is_some_and(|it| it == b"cross-site" || it == b"same-site");
        let is_link = header("sec-fetch-mode") == Some(b"navigate") && !path.starts_with("/page/");
        Asked {
            call: Call { method: request.method.to_string(), path: path.into(), query: query.into() },
            authorization: text("authorization"),
            // A proxy sends a whole URL, whose host overrides the header.
            host: request.uri.authority().map(ToString::to_string).or_else(|| text("host")),
            is_from_other_site: header("origin").is_some() || (is_foreign && !is_link),
            is_from_browser: header("accept-language").is_some() && header("sec-fetch-mode").is_none(),
        }
    }

    /// Any site can point its name at this machine, and then counts as the same origin. With TLS or users,
    /// that site gets no further. Programs may use any name, because no site can direct them.
    fn may_be_rebound(&self, port: &Port) -> bool {
        (port.tls.is_none() && port.users.is_none())
            && (self.is_from_browser || self.call.is_for_page())
            && self.host.as_ref().is_some_and(|host| !is_own(host, &port.hosts))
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

/// The error is the answer for a caller who has not logged in.
pub async fn answer(
    port: &Port,
    request: &Parts,
    from: SocketAddr,
    access: &Access,
) -> Result<Response, Response> {
    let asked = Asked::of(request);
    if asked.call.is(HEALTH) {
        return Err(routes::health(port, &asked.call).await);
    }
    let client = match access {
        Access::As(client) => client.clone(),
        Access::NoCertificate => {
            port.note_failed_login(from, "HTTP", NO_CERTIFICATE);
            return Err(text(FORBIDDEN, NO_CERTIFICATE));
        }
    };
    // A page in a browser can reach a server on loopback.
    if asked.is_from_other_site {
        return Err(text(FORBIDDEN, "web pages may not call this server"));
    }
    if asked.may_be_rebound(port) {
        let why = "this host name is unknown. Use localhost, an IP address, or that of --advertise. Or add it to --page-hosts";
        return Err(text(FORBIDDEN, why));
    }
    match log_in(port, asked.authorization, from, client).await {
        Some(client) => Ok(routes::answer(port, &asked.call, &Arc::new(client)).await),
        None => Err(text(StatusCode::UNAUTHORIZED, "wrong user or password")),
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
