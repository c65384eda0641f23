//! Answers HTTP on the port for clients. No Kafka request begins with four capital letters.
//!
//! Invariant: only `/health` is open to a stranger. With users, all else needs a password.

use base64::Engine;
use base64::engine::general_purpose::STANDARD as BASE64;
use tokio::io::{AsyncReadExt, AsyncWriteExt};

use super::frames::{self, Socket};
use crate::api::Hangup;
use crate::broker::Broker;
use crate::limits::{STRANGER_BYTES, STRANGER_TIME};
use crate::security::users::with_users;
use crate::status;

/// The parts of a request that matter.
struct Asked {
    method: String,
    path: String,
    /// The user and the password, with a colon between them.
    login: Option<String>,
    is_from_web_page: bool,
}

/// Answers one request, which begins with `start`.
pub async fn serve(broker: &Broker, mut socket: Socket, start: [u8; 4]) -> Result<(), Hangup> {
    let (status, body) = match tokio::time::timeout(STRANGER_TIME, read(&mut socket, start)).await {
        Ok(Some(asked)) => answer(broker, asked).await,
        _ => ("400 Bad Request", "the request is malformed, too long or too slow\n".to_string()),
    };
    let challenge =
        if status.starts_with("401") { "WWW-Authenticate: Basic realm=\"stonelogd\"\r\n" } else { "" };
    let head = format!(
        "HTTP/1.1 {status}\r\nContent-Type: text/plain; version=0.0.4; charset=utf-8\r\nContent-Length: {}\r\n\
         X-Content-Type-Options: nosniff\r\nConnection: close\r\n{challenge}\r\n",
        body.len()
    );
    frames::write(&mut socket, (head + if start == *b"HEAD" { "" } else { &body }).as_bytes()).await?;
    let _ = tokio::time::timeout(STRANGER_TIME, socket.shutdown()).await;
    Ok(())
}

async fn read(socket: &mut Socket, start: [u8; 4]) -> Option<Asked> {
    let (mut bytes, mut rest) = (start.to_vec(), socket.take(STRANGER_BYTES as u64));
    loop {
        rest.read_buf(&mut bytes).await.ok().filter(|count| *count > 0)?;
        let mut headers = [httparse::EMPTY_HEADER; 64];
        let mut request = httparse::Request::new(&mut headers);
        if request.parse(&bytes).ok()?.is_complete() {
            let header = |name: &str| request.headers.iter().find(|it| it.name.eq_ignore_ascii_case(name));
            let login =
                header("authorization").and_then(|it| BASE64.decode(it.value.strip_prefix(b"Basic ")?).ok());
            return Some(Asked {
                method: request.method?.to_string(),
                path: request.path?.split('?').next()?.to_string(),
                login: login.and_then(|login| String::from_utf8(login).ok()),
                is_from_web_page: header("origin").is_some(),
            });
        }
    }
}

async fn is_allowed(broker: &Broker, login: Option<String>) -> bool {
    let Some(users) = &broker.settings.users else { return true };
    let check = move |users: &crate::security::users::Users| {
        login
            .as_deref()
            .and_then(|it| it.split_once(':'))
            .is_some_and(|(name, it)| users.has_password(name, it.as_bytes()))
    };
    with_users(users, check).await == Some(true)
}

async fn answer(broker: &Broker, asked: Asked) -> (&'static str, String) {
    let outcome = match (asked.method.as_str(), asked.path.as_str()) {
        ("GET" | "HEAD", "/health") => status::health(broker),
        // A page in a browser can reach a server on loopback.
        _ if asked.is_from_web_page => {
            return ("403 Forbidden", "web pages may not call this server\n".into());
        }
        _ if !is_allowed(broker, asked.login).await => {
            return ("401 Unauthorized", "wrong user or password\n".into());
        }
        ("GET" | "HEAD", "/metrics") => Ok(broker.metrics.render()),
        ("GET" | "HEAD", "/members") => status::members(broker),
        ("GET" | "HEAD", "/status") => Ok(status::of_node(broker).await),
        (method, path) => match path.strip_prefix("/members/").map(str::parse).filter(|_| method == "DELETE")
        {
            Some(Ok(id))
                if broker.node.status().members.iter().any(|member| member.0 == id)
                    || is_listed(broker, id) =>
            {
                remove(broker, id).await
            }
            Some(_) => return ("404 Not Found", "there is no such member\n".into()),
            None => return ("404 Not Found", "try /health, /metrics, /members or /status\n".into()),
        },
    };
    outcome.map_or_else(|why| ("503 Service Unavailable", why + "\n"), |body| ("200 OK", body))
}

/// A removal that timed out leaves the address behind for a while, so that it can be repeated.
fn is_listed(broker: &Broker, id: u64) -> bool {
    broker.registry.brokers().is_ok_and(|all| all.iter().any(|it| u64::try_from(it.id) == Ok(id)))
}

async fn remove(broker: &Broker, id: u64) -> Result<String, String> {
    broker.node.remove_member(id).await.map_err(|error| error.to_string())?;
    if id != broker.registry.own {
        let _ = broker.registry.forget_former(&broker.node).await;
    }
    Ok(format!("Node {id} is no longer a member. Stop it now.\n"))
}
