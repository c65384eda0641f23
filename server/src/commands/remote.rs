//! The subcommands that call a running node over HTTP.
//!
//! Invariant: a password leaves this machine only within TLS, unless the user says `--insecure`.

use std::io;
use std::path::PathBuf;
use std::time::Duration;

use base64::Engine;
use bytes::Bytes;
use http_body_util::{BodyExt, Empty, Limited};
use hyper::{Request, StatusCode, header};
use hyper_util::rt::TokioIo;
use stonelog_cluster::archive::When;

use super::archive::Moment;
use crate::archive::topic::RUNNING;
use crate::broker::removal::{STILL_LEAVING, progress, removed};
use crate::net::frames::Socket;
use crate::security::tls;
use crate::status::NO_RESTART;
use crate::support::system::{self, TcpStream};
use crate::topics::topic::check_name;

const MOST_BYTES: usize = 64 << 20;
/// After the moves, `remove` asks this often while the other logs change their members. The node answers
/// every ten seconds.
const REMOVAL_ATTEMPTS: usize = 30;

pub(super) type Failure = Box<dyn std::error::Error + Send + Sync>;

/// A call that did not get the answer 200.
struct CallError {
    /// `None` if the node has not answered.
    status: Option<StatusCode>,
    message: String,
}

impl CallError {
    fn is(&self, status: StatusCode) -> bool {
        self.status == Some(status)
    }

    /// 0.1.9 gives each failure of a removal the same status, so only the words tell this one apart.
    fn is_still_leaving(&self) -> bool {
        self.is(StatusCode::SERVICE_UNAVAILABLE) && self.message.contains(STILL_LEAVING)
    }
}

impl From<CallError> for String {
    fn from(error: CallError) -> String {
        error.message
    }
}

pub(super) struct Login {
    pub user: String,
    pub password: String,
}

/// The arguments of `status`.
#[derive(Debug, clap::Args)]
pub struct Remote {
    #[command(flatten)]
    target: Target,
    /// Also fails while it is not safe to restart the next node, for example while one joins, heals or is
    /// behind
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
    /// The address for clients of any node. Separate several with commas
    #[arg(long, env = "STONELOGD_SERVER", value_name = "HOST:PORT", default_value = "127.0.0.1:9092")]
    server: String,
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
    /// The address that all HTTP requests of this command use.
    #[arg(skip)]
    chosen: tokio::sync::OnceCell<String>,
}

/// Prints text from a node. Control characters could change the terminal.
fn print_plainly(text: &str) -> io::Result<()> {
    system::print(&text.replace(|it: char| it.is_control() && it != '\n', "?"))
}

pub(super) fn print(text: &str) -> Result<(), String> {
    unless_pipe_closed(print_plainly(text))
}

/// Fails also for a closed pipe, because a command must show what it destroys.
pub(super) fn print_plan(text: &str) -> Result<(), String> {
    print_plainly(text).map_err(|error| format!("cannot print the plan, so nothing is changed: {error}"))
}

/// A program such as `head` has seen enough. The command goes on, so its exit code keeps its meaning.
pub(super) fn unless_pipe_closed(printed: io::Result<()>) -> Result<(), String> {
    match printed {
        Err(error) if error.kind() != io::ErrorKind::BrokenPipe => Err(format!("cannot print: {error}")),
        _ => Ok(()),
    }
}

pub(super) fn print_json(value: &serde_json::Value) -> Result<(), String> {
    // JSON allows the controls above ASCII, which `print` would replace.
    let escape = |letter: char| match letter {
        '\x7f'..='\u{9f}' => format!("\\u{:04x}", u32::from(letter)),
        _ => letter.to_string(),
    };
    print(&String::from_iter(format!("{value:#}\n").chars().map(escape)))
}

impl Remote {
    /// The exit code means the same with and without `--json`.
    pub async fn status(&self) -> Result<(), String> {
        if !self.json {
            return self.examine(print).await;
        }
        let (verdict, fields) = tokio::join!(self.examine(|_| Ok(())), self.fields());
        let (mut fields, verdict) = match fields {
            Ok(fields) => (fields, verdict),
            Err(why) => (serde_json::Map::new(), Err(why)),
        };
        fields.insert("error".to_string(), verdict.clone().err().into());
        print_json(&fields.into())?;
        verdict
    }

    async fn fields(&self) -> Result<serde_json::Map<String, serde_json::Value>, String> {
        let server = self.target.contact().await;
        let text = self.target.call(server, "GET /status?json", 10).await?;
        serde_json::from_str(&text).map_err(|error| format!("{server} does not answer in JSON: {error}"))
    }

    /// Shows each node. Fails if one of them does not answer, or a problem is a failure.
    async fn examine(&self, print: fn(&str) -> Result<(), String>) -> Result<(), String> {
        let (target, query) = (&self.target, if self.all { "" } else { "?brief" });
        let server = target.contact().await;
        let page = format!("GET /status{query}");
        let members = match target.call(server, "GET /members", 5).await {
            Ok(members) => members,
            // A node that is too damaged to list the members can still say what helps.
            Err(error) => {
                if let Ok(status) = target.call(server, &page, 5).await {
                    print(&format!("node at {server}\n{status}"))?;
                }
                return Err(error.message);
            }
        };
        let options = [(!self.all).then_some("brief"), self.strict.then_some("strict")];
        let options = Vec::from_iter(options.into_iter().flatten()).join("&");
        let problems = target.call(server, format!("GET /problems?{options}").trim_end_matches('?'), 5).await;
        let page = match &problems {
            Ok(_) => format!("GET /status?own{}", query.replace('?', "&")),
            Err(error) if error.is(StatusCode::NOT_FOUND) => {
                return Err(format!("{server} runs a release that is too old for this command. Upgrade it"));
            }
            // Then each node gives its own advice.
            Err(_) => page,
        };
        let (mut silent, mut unhealthy) = (0, 0);
        for member in members.lines() {
            let [id, address, peer] = member.split(' ').collect::<Vec<_>>()[..] else { continue };
            let status = match address {
                "-" => Err("it is joining, and has no address for clients yet".to_string()),
                address => match target.call(address, &page, 5).await {
                    Err(error) if error.is(StatusCode::FORBIDDEN) => return Err(error.message),
                    answer => answer.map_err(String::from),
                },
            };
            silent += usize::from(status.is_err());
            if self.strict && status.is_ok() {
                let health = target.call(address, "GET /health?strict", 5).await;
                unhealthy += usize::from(health.is_err());
            }
            let status = status.unwrap_or_else(|why| format!("  no answer: {why}\n"));
            print(&format!("node {id}: clients {address}, peers {peer}\n{status}"))?;
        }
        // A node that is not ready knows no placement, and its status has already said why.
        if let Ok(placement) = target.call(server, &format!("GET /placement{query}"), 5).await {
            print(&placement)?;
        }
        let lines = problems.as_deref().unwrap_or_default().split_inclusive('\n');
        print(&String::from_iter(lines.filter(|line| !line.starts_with(NO_RESTART))))?;
        match (silent, unhealthy, members.lines().count()) {
            (0, 0, _) => verdict_on(&problems?),
            (0, _, all) => Err(format!("{unhealthy} of {all} nodes are unhealthy")),
            (_, _, all) => Err(format!("{silent} of {all} nodes did not answer")),
        }
    }
}

/// Only a strict request gets the line about restarts.
fn verdict_on(problems: &str) -> Result<(), String> {
    let reason =
        |line| str::strip_prefix(line, "FAILURE: ").or_else(|| line.starts_with(NO_RESTART).then_some(line));
    problems.lines().find_map(reason).map_or(Ok(()), |why| Err(why.escape_debug().to_string()))
}

impl Target {
    pub async fn health(&self) -> Result<(), String> {
        print(&self.ask("GET /health", 5).await?)
    }

    pub async fn remove(&self, id: u64) -> Result<(), String> {
        let (mut query, mut attempts, mut is_told) = ("", 1, false);
        loop {
            let why = match self.ask(&format!("DELETE /members/{id}{query}"), 30).await {
                Err(error) if error.is(StatusCode::NOT_FOUND) && !query.is_empty() => {
                    return print(&removed(id));
                }
                Err(error) if error.is_still_leaving() && attempts < REMOVAL_ATTEMPTS => error.message,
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

    pub async fn cancel_removal(&self, id: u64) -> Result<(), String> {
        print(&self.ask(&format!("DELETE /members/{id}/removal"), 30).await?)
    }

    pub async fn set_factor(&self, topic: &str, factor: u32) -> Result<(), String> {
        check_name(topic).map_err(|refusal| refusal.message)?;
        print(&self.ask(&format!("PUT /topics/{topic}/factor/{factor}"), 300).await?)
    }

    pub async fn restore_topic(&self, topic: &str, new: &str, moment: &Moment) -> Result<(), String> {
        check_name(topic).and(check_name(new)).map_err(|refusal| refusal.message)?;
        let mut request = format!("PUT /topics/{new}/from/{topic}?");
        match moment.when()? {
            When::Newest => {}
            When::Time(millis) => request += &format!("time={millis}&"),
            When::Number(number) => request += &format!("moment={number}&"),
        }
        if moment.accept_loss {
            request += "accept-loss&";
        }
        request.extend(moment.of.cluster.iter().map(|id| format!("cluster={id}&")));
        let mut query = "";
        let mut has_begun = false;
        loop {
            match self.ask(&format!("{request}{query}"), 30).await {
                Ok(progress) if progress.starts_with(RUNNING) => {
                    has_begun |= !progress.starts_with(&format!("{RUNNING} 0 "));
                    print(&progress)?;
                }
                Ok(answer) => return print(&answer),
                Err(error) => {
                    let advice =
                        if has_begun { "\nThe same command goes on where this one has ended" } else { "" };
                    return Err(error.message.replace("\\n", "\n") + advice);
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
            let answer = self.ask(&format!("DELETE /logs/{log}"), 30).await;
            print(&answer.map_err(|error| format!("{log}: {}", error.message))?)?;
        }
        Ok(())
    }

    /// There is at least one.
    pub(super) fn addresses(&self) -> Vec<&str> {
        self.server.trim_matches([',', ' ']).split(',').map(str::trim).collect()
    }

    /// The first node that is healthy, or else the first that answers at all.
    async fn contact(&self) -> &str {
        let choose = || async {
            let addresses = self.addresses();
            for page in ["GET /health", "GET /health?live"] {
                for address in &addresses {
                    if addresses.len() == 1 || self.call(address, page, 5).await.is_ok() {
                        return address.to_string();
                    }
                }
            }
            addresses.first().copied().unwrap_or_default().to_string()
        };
        self.chosen.get_or_init(choose).await
    }

    async fn ask(&self, request: &str, seconds: u64) -> Result<String, CallError> {
        self.call(self.contact().await, request, seconds).await
    }

    async fn call(&self, address: &str, request: &str, seconds: u64) -> Result<String, CallError> {
        let answer =
            tokio::time::timeout(Duration::from_secs(seconds), self.exchange(address, request)).await;
        let answer = answer.unwrap_or(Err(format!("no answer within {seconds} s").into()));
        let status = answer.as_ref().ok().and_then(Option::as_ref).map(|(status, _)| *status);
        let message = match answer {
            Ok(Some((StatusCode::OK, body))) => return Ok(body),
            Ok(Some((StatusCode::UNAUTHORIZED, _))) if self.user.is_none() => {
                format!("{address} needs a login. Set --user, and the variable STONELOGD_PASSWORD")
            }
            Ok(Some((_, body))) => format!("{address}: {}", body.trim().escape_debug()),
            Ok(None) => format!("{address} does not answer like stonelogd. If it uses TLS, set --ca"),
            Err(error) => format!("{address}: {error}"),
        };
        Err(CallError { status, message })
    }

    /// Also returns the user and the password, if the caller must log in.
    pub(super) async fn connect(&self, address: &str) -> Result<(Socket, Option<Login>), Failure> {
        let stream = TcpStream::connect(address).await?;
        stream.set_nodelay(true)?;
        // Otherwise, the kernel keeps sending a request that we have given up, and fills a slow link with it.
        #[cfg(not(test))]
        #[allow(deprecated, reason = "a time of zero never blocks, and tokio 1.45 has no other call for it")]
        stream.set_linger(Some(Duration::ZERO))?;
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

    /// `request` has a method and a path. Returns `None` if the answer is no HTTP.
    async fn exchange(&self, address: &str, request: &str) -> Result<Option<(StatusCode, String)>, Failure> {
        let (socket, login) = self.connect(address).await?;
        let (method, path) = request.split_once(' ').ok_or("the request has no path")?;
        let mut head = Request::builder().method(method).uri(path);
        head = head.header(header::HOST, address).header(header::CONNECTION, "close");
        if let Some(Login { user, password }) = login {
            let login = base64::engine::general_purpose::STANDARD.encode(format!("{user}:{password}"));
            head = head.header(header::AUTHORIZATION, format!("Basic {login}"));
        }
        let request = head.body(Empty::<Bytes>::new())?;
        let mut client = hyper::client::conn::http1::Builder::new();
        let (mut sender, connection) =
            client.title_case_headers(true).handshake(TokioIo::new(socket)).await?;
        let answer = async move {
            let response = match sender.send_request(request).await {
                // A node with TLS resets a connection without it.
                Err(error) if error.is_parse() || self.ca.is_none() => return Ok(None),
                response => response.map_err(|error| cause_of(&error))?,
            };
            let status = response.status();
            let body = Limited::new(response.into_body(), MOST_BYTES).collect().await;
            let body = body.map_err(|error| format!("its answer is incomplete: {}", cause_of(&*error)))?;
            Ok::<_, String>(Some((status, String::from_utf8_lossy(&body.to_bytes()).into_owned())))
        };
        // An error of the connection reaches the answer too.
        let (answer, _) = tokio::join!(answer, connection);
        Ok(answer?)
    }
}

/// The words of hyper itself only say which step has failed.
fn cause_of(error: &dyn std::error::Error) -> String {
    error.source().map_or_else(|| error.to_string(), cause_of)
}
