//! The subcommands that call a running node over HTTP.
//!
//! Invariant: a password leaves this machine only within TLS, unless the user says `--insecure`.

use std::path::PathBuf;
use std::time::Duration;

use base64::Engine;
use stonelog_cluster::archive::When;
use tokio::io::{AsyncReadExt, AsyncWriteExt};

use super::archive::Moment;
use crate::archive::topic::RUNNING;
use crate::broker::removal::{NO_SUCH_MEMBER, STILL_LEAVING, progress, removed};
use crate::net::frames::Socket;
use crate::security::rights::LACKS;
use crate::security::tls;
use crate::support::system::{self, TcpStream};
use crate::topics::topic::check_name;

/// How every release begins its answer for an unknown path.
const NO_SUCH_ROUTE: &str = "try /health";
const MOST_BYTES: u64 = 64 << 20;
/// After the moves, `remove` asks this often while the other logs change their members. The node answers
/// every ten seconds.
const REMOVAL_ATTEMPTS: usize = 30;

pub(super) type Failure = Box<dyn std::error::Error + Send + Sync>;

pub(super) struct Login {
    pub user: String,
    pub password: String,
}

/// The arguments of `status`.
#[derive(Debug, clap::Args)]
pub struct Remote {
    #[command(flatten)]
    target: Target,
    /// Also fails if a node is unhealthy, ignores the ACLs, or has a partition in trouble, or if the archive
    /// is far behind or has lost objects
    #[arg(long)]
    strict: bool,
    /// Lists every log and every group, each on one line
    #[arg(long)]
    all: bool,
    /// Prints the nodes, problems, topics and groups as one JSON object
    #[arg(long)]
    json: bool,
}

/// A running node, and how to log in there.
#[derive(Debug, clap::Args)]
pub struct Target {
    /// The address for clients of any node
    #[arg(long, env = "STONELOGD_SERVER", value_name = "HOST:PORT", default_value = "127.0.0.1:9092")]
    pub(super) server: String,
    /// The authority of the node's certificate. It turns TLS on
    #[arg(long, env = "STONELOGD_CA", value_name = "FILE")]
    ca: Option<PathBuf>,
    /// A client certificate
    #[arg(long, value_name = "FILE", requires_all = ["key", "ca"])]
    cert: Option<PathBuf>,
    /// The private key of that certificate
    #[arg(long, value_name = "FILE", requires = "cert")]
    key: Option<PathBuf>,
    /// A user. The password comes from STONELOGD_PASSWORD
    #[arg(long, env = "STONELOGD_USER", value_name = "NAME")]
    user: Option<String>,
    /// Sends the password without TLS, also to another machine
    #[arg(long)]
    insecure: bool,
}

/// Prints text from a node. Control characters could change the terminal.
pub(super) fn print(text: &str) -> Result<(), String> {
    let text = text.replace(|it: char| it.is_control() && it != '\n', "?");
    system::print(&text).map_err(|error| format!("cannot print: {error}"))
}

pub(super) fn print_json(value: &serde_json::Value) -> Result<(), String> {
    // JSON allows the controls above ASCII, which `print` would replace.
    let escape = |letter: char| match letter {
        '\x7f'..='\u{9f}' => format!("\\u{:04x}", u32::from(letter)),
        _ => letter.to_string(),
    };
    print(&String::from_iter(format!("{value:#}\n").chars().map(escape)))
}

/// Whether a node's text lists a log in trouble. The oldest releases ignore `strict` in `/health`.
fn names_trouble(status: &str) -> bool {
    let mut lines = status.lines().map(|line| line.split(' ').collect::<Vec<_>>());
    lines.any(|words| {
        matches!(
            words[..],
            ["", "", _, "has", "no", "leader"] | ["", "", _, "is", _, _, "entries", "to", "heal"]
        )
    })
}

impl Remote {
    /// The exit code means the same with and without `--json`.
    pub async fn status(&self) -> Result<(), String> {
        if !self.json {
            return self.examine(print).await;
        }
        let server = &self.target.server;
        let (verdict, answer) =
            tokio::join!(self.examine(|_| Ok(())), self.target.call(server, "GET /status?json", 10));
        // An older release ignores the query.
        let old = |_| format!("{server} does not answer in JSON. Upgrade it");
        let (mut fields, verdict) = match answer.and_then(|text| serde_json::from_str(&text).map_err(old)) {
            Ok(fields) => (fields, verdict),
            Err(why) => (serde_json::Map::new(), Err(why)),
        };
        fields.insert("error".to_string(), verdict.clone().err().into());
        print_json(&fields.into())?;
        verdict
    }

    /// Shows each node. Fails if one of them does not answer.
    async fn examine(&self, print: fn(&str) -> Result<(), String>) -> Result<(), String> {
        let (target, query) = (&self.target, if self.all { "" } else { "?brief" });
        let page = format!("GET /status{query}");
        let members = match target.call(&target.server, "GET /members", 5).await {
            Ok(members) => members,
            // A node that is too damaged to list the members can still say what helps.
            Err(why) => {
                if let Ok(status) = target.call(&target.server, &page, 5).await {
                    print(&format!("node at {}\n{status}", target.server))?;
                }
                return Err(why);
            }
        };
        // An older release lacks this page. Then each node gives its own advice.
        let problems = match target.call(&target.server, &format!("GET /problems{query}"), 5).await {
            Err(why) if !why.contains(NO_SUCH_ROUTE) => Some(Err(why)),
            answer => answer.ok().map(Ok),
        };
        let page = match problems {
            Some(Ok(_)) => format!("GET /status?own{}", query.replace('?', "&")),
            _ => page,
        };
        let (mut silent, mut unhealthy) = (0, 0);
        for member in members.lines() {
            let [id, address, peer] = member.split(' ').collect::<Vec<_>>()[..] else { continue };
            let status = match address {
                "-" => Err("it is joining, and has no address for clients yet".to_string()),
                address => target.call(address, &page, 5).await,
            };
            if status.as_ref().is_err_and(|why| why.contains(LACKS)) {
                return status.map(drop);
            }
            silent += usize::from(status.is_err());
            if let (true, Ok(status)) = (self.strict, &status) {
                let fails = target.call(address, "GET /health?strict", 5).await.is_err();
                unhealthy += usize::from(fails || names_trouble(status));
            }
            let status = status.unwrap_or_else(|why| format!("  no answer: {why}\n"));
            print(&format!("node {id}: clients {address}, peers {peer}\n{status}"))?;
        }
        // An older release lacks this page, and has every log on every node.
        if let Ok(placement) = target.call(&target.server, &format!("GET /placement{query}"), 5).await {
            print(&placement)?;
        }
        let problems = problems.unwrap_or(Ok(String::new()));
        print(problems.as_deref().unwrap_or_default())?;
        match (silent, unhealthy, members.lines().count()) {
            (0, 0, _) if self.strict => {
                match problems?.lines().find_map(|line| line.strip_prefix("FAILURE: ")) {
                    Some(failure) => Err(failure.escape_debug().to_string()),
                    None => Ok(()),
                }
            }
            (0, 0, _) => Ok(()),
            (0, _, all) => Err(format!("{unhealthy} of {all} nodes are unhealthy")),
            (_, _, all) => Err(format!("{silent} of {all} nodes did not answer")),
        }
    }
}

impl Target {
    pub async fn health(&self) -> Result<(), String> {
        print(&self.call(&self.server, "GET /health", 5).await?)
    }

    pub async fn remove(&self, id: u64) -> Result<(), String> {
        let (mut query, mut attempts, mut is_told) = ("", 1, false);
        loop {
            let why = match self.call(&self.server, &format!("DELETE /members/{id}{query}"), 30).await {
                Err(why) if why.contains(NO_SUCH_MEMBER) && !query.is_empty() => return print(&removed(id)),
                Err(why) if why.contains(STILL_LEAVING) && attempts < REMOVAL_ATTEMPTS => why,
                answer => return print(&answer?),
            };
            query = "?repeated";
            let Some(progress) = progress(&why) else {
                print(&format!("Node {id} {STILL_LEAVING}.\n"))?;
                attempts += 1;
                continue;
            };
            if !std::mem::replace(&mut is_told, true) {
                print(&format!("Node {id} is leaving. To keep it, run `stonelogd remove {id} --cancel`.\n"))?;
            }
            print(&format!("{progress}\n"))?;
        }
    }

    /// An older release takes this path for an unknown member. It would ignore a query, and remove the node.
    pub async fn cancel_removal(&self, id: u64) -> Result<(), String> {
        print(&self.call(&self.server, &format!("DELETE /members/{id}/removal"), 30).await?)
    }

    pub async fn set_factor(&self, topic: &str, factor: u32) -> Result<(), String> {
        check_name(topic).map_err(|refusal| refusal.message)?;
        print(&self.call(&self.server, &format!("PUT /topics/{topic}/factor/{factor}"), 300).await?)
    }

    pub async fn restore_topic(&self, topic: &str, new: &str, moment: &Moment) -> Result<(), String> {
        check_name(topic).and(check_name(new)).map_err(|refusal| refusal.message)?;
        let mut request = format!("PUT /topics/{new}/from/{topic}?");
        match moment.when()? {
            When::Newest => {}
            When::Time(millis) => request += &format!("time={millis}&"),
            // An older release knows no number. It refuses this time, instead of taking its newest moment.
            When::Number(number) => request += &format!("moment={number}&time=0&"),
        }
        if moment.accept_loss {
            request += "accept-loss&";
        }
        request.extend(moment.of.cluster.iter().map(|id| format!("cluster={id}&")));
        let mut query = "";
        let mut has_begun = false;
        loop {
            match self.call(&self.server, &format!("{request}{query}"), 30).await {
                Ok(progress) if progress.starts_with(RUNNING) => {
                    has_begun |= !progress.starts_with(&format!("{RUNNING} 0 "));
                    print(&progress)?;
                }
                Ok(answer) => return print(&answer),
                Err(why) if why.contains(NO_SUCH_ROUTE) => {
                    return Err(format!("{} cannot restore topics. Upgrade it", self.server));
                }
                Err(why) if !has_begun => return Err(why.replace("\\n", "\n")),
                Err(why) => {
                    return Err(
                        why.replace("\\n", "\n") + "\nThe same command goes on where this one has ended"
                    );
                }
            }
            query = "repeated";
        }
    }

    pub async fn delete_logs(&self, logs: &[String]) -> Result<(), String> {
        if let Some(wrong) = logs.iter().find(|log| check_name(log).is_err()) {
            return Err(format!("{wrong:?} is not the name of a log. Nothing was deleted"));
        }
        for log in logs {
            match self.call(&self.server, &format!("DELETE /logs/{log}"), 30).await {
                Err(why) if why.contains(NO_SUCH_ROUTE) => {
                    return Err(format!("{} cannot delete logs. Upgrade it", self.server));
                }
                answer => print(&answer.map_err(|why| format!("{log}: {why}"))?)?,
            }
        }
        Ok(())
    }

    async fn call(&self, address: &str, request: &str, seconds: u64) -> Result<String, String> {
        let answer =
            tokio::time::timeout(Duration::from_secs(seconds), self.exchange(address, request)).await;
        let answer = answer.unwrap_or(Err(format!("no answer within {seconds} s").into()));
        let answer = answer.map_err(|error| format!("{address}: {error}"))?;
        match String::from_utf8_lossy(&answer).split_once("\r\n\r\n") {
            Some((head, body)) if head.starts_with("HTTP/1.1 200") => Ok(body.to_string()),
            Some((_, body)) => Err(format!("{address}: {}", body.trim().escape_debug())),
            None => Err(format!("{address} does not answer like stonelogd. If it uses TLS, set --ca")),
        }
    }

    /// Also returns the user and the password, if the caller must log in.
    pub(super) async fn connect(&self, address: &str) -> Result<(Socket, Option<Login>), Failure> {
        let stream = TcpStream::connect(address).await?;
        let mut login = None;
        if let Some(user) = self.user.clone() {
            if self.ca.is_none() && !self.insecure && !stream.peer_addr()?.ip().is_loopback() {
                return Err("the password would travel without TLS. Set --ca, or --insecure".into());
            }
            let password =
                std::env::var("STONELOGD_PASSWORD").map_err(|_| "--user needs STONELOGD_PASSWORD")?;
            login = Some(Login { user, password });
        }
        let Some(authority) = &self.ca else { return Ok((Box::new(stream), login)) };
        let host = address.rsplit_once(':').map_or(address, |(host, _)| host);
        let connector = tls::connector(authority, self.cert.as_deref().zip(self.key.as_deref()))?;
        Ok((Box::new(connector.connect(tls::server_name(host)?, stream).await?), login))
    }

    async fn exchange(&self, address: &str, request: &str) -> Result<Vec<u8>, Failure> {
        let (mut socket, login) = self.connect(address).await?;
        let mut head = format!("{request} HTTP/1.1\r\nHost: {address}\r\nConnection: close\r\n");
        if let Some(Login { user, password }) = login {
            let login = base64::engine::general_purpose::STANDARD.encode(format!("{user}:{password}"));
            head += &format!("Authorization: Basic {login}\r\n");
        }
        socket.write_all((head + "\r\n").as_bytes()).await?;
        socket.flush().await?;
        let mut answer = Vec::new();
        match socket.take(MOST_BYTES).read_to_end(&mut answer).await {
            // A node with TLS resets a connection without it.
            Err(error) if self.ca.is_some() => Err(error.into()),
            _ => Ok(answer),
        }
    }
}
