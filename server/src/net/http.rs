//! Answers HTTP on the port for clients. No Kafka request begins with four capital letters.
//!
//! Invariant: only `/health` is open to a stranger. With users, all else needs a password.

use std::sync::Arc;
use std::time::Duration;

use base64::Engine;
use base64::engine::general_purpose::STANDARD as BASE64;
use tokio::io::{AsyncReadExt, AsyncWriteExt};
use tokio::sync::Semaphore;
use tokio::time::timeout;

use super::frames::{self, Socket};
use super::shared::{Port, Stage};
use crate::api::Hangup;
use crate::broker::Broker;
use crate::limits::{STRANGER_BYTES, STRANGER_TIME};
use crate::protocol::codes::{
    INVALID_REPLICATION_FACTOR, POLICY_VIOLATION, Refusal, UNKNOWN_TOPIC_OR_PARTITION,
};
use crate::registry::Address;
use crate::removal;
use crate::security::users::Users;
use crate::status::{self, Length};

/// `/health` waits this long for the state of the node, and the other pages for the node's start.
const HEALTH_TIME: Duration = Duration::from_secs(1);
const START_TIME: Duration = Duration::from_secs(3);

const NOT_FOUND: &str = "404 Not Found";
const UNAVAILABLE: &str = "503 Service Unavailable";

/// The parts of a request that matter.
struct Asked {
    method: String,
    path: String,
    query: String,
    /// The user and the password, with a colon between them.
    login: Option<String>,
    is_from_web_page: bool,
}

impl Asked {
    /// Whether the query turns this option on.
    fn has(&self, option: &str) -> bool {
        let mut values = self.query.split('&').filter_map(|it| it.strip_prefix(option));
        values.any(|value| ["", "=", "=1", "=true"].contains(&value))
    }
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

/// Answers one request, which begins with `start`. A connection that `is_spare` gets only `/health`.
pub async fn serve(port: &Port, mut socket: Socket, start: [u8; 4], is_spare: bool) -> Result<(), Hangup> {
    let (status, body) = match timeout(STRANGER_TIME, read(&mut socket, start)).await {
        Ok(Some(asked)) if is_spare && asked.path != "/health" => {
            (UNAVAILABLE, "this node has too many connections\n".to_string())
        }
        Ok(Some(asked)) => answer(port, asked).await,
        _ => ("400 Bad Request", "the request is malformed, too long or too slow\n".to_string()),
    };
    let challenge =
        if status.starts_with("401") { "WWW-Authenticate: Basic realm=\"stonelogd\"\r\n" } else { "" };
    let head = format!(
        "HTTP/1.1 {status}\r\nContent-Type: text/plain; version=0.0.4; charset=utf-8\r\nContent-Length: {}\r\n\
         X-Content-Type-Options: nosniff\r\nConnection: close\r\n{challenge}\r\n",
        body.len()
    );
    frames::write(&mut socket, &[(head + if start == *b"HEAD" { "" } else { &body }).into()]).await?;
    let _ = timeout(STRANGER_TIME, socket.shutdown()).await;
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
            let (path, query) = request.path?.split_once('?').unwrap_or((request.path?, ""));
            return Some(Asked {
                method: request.method?.to_string(),
                path: path.to_string(),
                query: query.to_string(),
                login: login.and_then(|login| String::from_utf8(login).ok()),
                is_from_web_page: header("origin").is_some(),
            });
        }
    }
}

async fn is_allowed(port: &Port, login: Option<String>) -> bool {
    let Some(users) = &port.users else { return true };
    let check = move |users: &Users| {
        login
            .as_deref()
            .and_then(|it| it.split_once(':'))
            .is_some_and(|(name, it)| users.has_password(name, it.as_bytes()))
    };
    users.with(check).await == Some(true)
}

async fn answer(port: &Port, asked: Asked) -> (&'static str, String) {
    let length = if asked.has("brief") { Length::Brief } else { Length::Full };
    let outcome = match (asked.method.as_str(), asked.path.as_str()) {
        ("GET" | "HEAD", "/health") => health(port, asked.has("strict")).await,
        // A page in a browser can reach a server on loopback.
        _ if asked.is_from_web_page => {
            return ("403 Forbidden", "web pages may not call this server\n".into());
        }
        _ if !is_allowed(port, asked.login.clone()).await => {
            return ("401 Unauthorized", "wrong user or password\n".into());
        }
        ("GET" | "HEAD", "/metrics") => Ok(metrics(port)),
        ("GET" | "HEAD", "/members") => ready(port).await.and_then(|broker| members(&broker, &port.listener)),
        ("GET" | "HEAD", "/status") => describe(port, length).await,
        ("GET" | "HEAD", "/placement") => {
            ready(port).await.map(|it| status::of_cluster(&it.node, &it.node.status().down, length))
        }
        _ => return change(port, &asked).await,
    };
    reply(outcome)
}

fn reply(outcome: Result<String, String>) -> (&'static str, String) {
    outcome.map_or_else(|why| (UNAVAILABLE, why + "\n"), |body| ("200 OK", body))
}

/// Answers the requests that change the cluster.
async fn change(port: &Port, asked: &Asked) -> (&'static str, String) {
    let parts: Vec<&str> = asked.path.split('/').collect();
    let outcome = match (asked.method.as_str(), &parts[..]) {
        ("DELETE", ["", "members", id, rest @ ..]) => match (id.parse(), rest, ready(port).await) {
            (_, _, Err(why)) => Err(why),
            (Ok(id), [], Ok(broker)) if removal::is_known(&broker, id) => {
                removal::remove(&broker, id, asked.has("repeated")).await
            }
            (Ok(id), ["removal"], Ok(broker)) if removal::is_known(&broker, id) => {
                removal::cancel(&broker, id).await
            }
            _ => return (NOT_FOUND, format!("{}\n", removal::NO_SUCH_MEMBER)),
        },
        ("PUT", ["", "topics", name, "factor", factor]) => return set_factor(port, name, factor).await,
        _ => return (NOT_FOUND, "try /health, /metrics, /members, /status or /placement\n".into()),
    };
    reply(outcome)
}

async fn set_factor(port: &Port, name: &str, factor: &str) -> (&'static str, String) {
    let broker = match ready(port).await {
        Ok(broker) => broker,
        Err(why) => return reply(Err(why)),
    };
    match broker.topics.set_factor(name, factor.parse().unwrap_or(0)).await {
        Ok(copies) => reply(Ok(format!(
            "Each partition of {name} gets {copies} copies. `stonelogd status` shows the moves.\n"
        ))),
        Err(Refusal { code: UNKNOWN_TOPIC_OR_PARTITION, message }) => (NOT_FOUND, message + "\n"),
        Err(Refusal { code: INVALID_REPLICATION_FACTOR | POLICY_VIOLATION, message }) => {
            ("400 Bad Request", message + "\n")
        }
        Err(Refusal { message, .. }) => reply(Err(format!("{message}. Repeat this call"))),
    }
}

fn not_ready(stage: &Stage) -> String {
    match stage {
        Stage { is_stopping: true, .. } => "this node is stopping",
        Stage { node: None, .. } => "this node is starting. A new node waits for its --peers",
        Stage { .. } => "this node is starting, and waits for its registry. Run `stonelogd status`",
    }
    .to_string()
}

async fn ready(port: &Port) -> Result<Arc<Broker>, String> {
    timeout(START_TIME, port.broker()).await.ok().flatten().ok_or_else(|| not_ready(&port.stage.borrow()))
}

/// The state of the node needs locks, and a disk that hangs may hold one of them.
async fn health(port: &Port, is_strict: bool) -> Result<String, String> {
    static TURNS: Semaphore = Semaphore::const_new(2);
    let stage = port.stage.borrow().clone();
    let broker = stage.broker.clone().filter(|_| !stage.is_stopping).ok_or_else(|| not_ready(&stage))?;
    let asked = timeout(HEALTH_TIME, async {
        let turn = TURNS.acquire().await;
        tokio::task::spawn_blocking(move || {
            let _turn = turn;
            status::health(&broker, is_strict)
        })
        .await
    });
    asked.await.ok().and_then(Result::ok).unwrap_or(Err("this node is stalled".to_string()))
}

fn metrics(port: &Port) -> String {
    let node = port.stage.borrow().node.clone();
    let Some(node) = node else { return port.metrics.render() };
    let unhealthy = status::unhealthy_partitions(&status::judged(&node));
    metrics::gauge!("stonelogd_unhealthy_partitions").set(unhealthy as f64);
    status::current_metrics(&node, &port.metrics.render())
}

/// A node whose registry is damaged never gets ready, and must still say what helps.
async fn describe(port: &Port, length: Length) -> Result<String, String> {
    let broker = ready(port).await;
    let node = port.stage.borrow().node.clone();
    let node = node.ok_or_else(|| not_ready(&port.stage.borrow()))?;
    let status = status::judged(&node);
    let groups = match broker {
        Ok(broker) => status::of_groups(&broker, &status, length).await,
        Err(_) => "  is not ready for clients\n".to_string(),
    };
    Ok(status::of_node(&node, &status, &port.data, length) + &groups)
}

/// One line for each member: its id, its address for clients or `-`, and its address for peers. A
/// member that lacks the `listener` has its first address here, because it is no less a member.
fn members(broker: &Broker, listener: &str) -> Result<String, String> {
    let (registry, members) = (&broker.registry, broker.node.status().members);
    let brokers = [registry.brokers_on(listener), registry.brokers()].map(Result::unwrap_or_default).concat();
    let line = |(id, peer): &(u64, String)| {
        let own = (*id == registry.own).then(|| registry.listeners.get(listener).address());
        let listed = brokers.iter().find(|it| u64::try_from(it.id) == Ok(*id)).map(Address::to_string);
        format!("{id} {} {peer}\n", own.or(listed).as_deref().unwrap_or("-"))
    };
    match members.is_empty() {
        true => Err("this node does not know the members at the moment. Ask another node".to_string()),
        false => Ok(members.iter().map(line).collect()),
    }
}
