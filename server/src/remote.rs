//! The subcommands that call a running node over HTTP.
//!
//! Invariant: a password leaves this machine only within TLS, unless the user says `--insecure`.

use std::io::Write;
use std::path::PathBuf;
use std::time::Duration;

use base64::Engine;
use tokio::io::{AsyncReadExt, AsyncWriteExt};
use tokio::net::TcpStream;
use tokio_rustls::rustls::pki_types::ServerName;

use crate::net::frames::Socket;
use crate::security::tls;

const MOST_BYTES: u64 = 16 << 20;

#[derive(Debug, clap::Args)]
pub struct Remote {
    /// The address for clients of any node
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
}

/// Prints text from a node. Control characters could change the terminal.
fn print(text: &str) -> Result<(), String> {
    let text = text.replace(|it: char| it.is_control() && it != '\n', "?");
    std::io::stdout().write_all(text.as_bytes()).map_err(|error| format!("cannot print: {error}"))
}

impl Remote {
    /// Shows each node. Fails if one of them does not answer.
    pub async fn status(&self) -> Result<(), String> {
        let (members, mut silent) = (self.call(&self.server, "GET /members", 5).await?, 0);
        for member in members.lines() {
            let [id, address, peer] = member.split(' ').collect::<Vec<_>>()[..] else { continue };
            let status = match address {
                "-" => Err("it has not announced an address for clients".to_string()),
                address => self.call(address, "GET /status", 5).await,
            };
            silent += usize::from(status.is_err());
            let status = status.unwrap_or_else(|why| format!("  no answer: {why}\n"));
            print(&format!("node {id}: clients {address}, peers {peer}\n{status}"))?;
        }
        if silent == 0 {
            Ok(())
        } else {
            Err(format!("{silent} of {} nodes did not answer", members.lines().count()))
        }
    }

    pub async fn remove(&self, id: u64) -> Result<(), String> {
        print(&self.call(&self.server, &format!("DELETE /members/{id}"), 30).await?)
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

    async fn exchange(&self, address: &str, request: &str) -> Result<Vec<u8>, Box<dyn std::error::Error>> {
        let stream = TcpStream::connect(address).await?;
        let mut head = format!("{request} HTTP/1.1\r\nHost: {address}\r\n");
        if let Some(user) = &self.user {
            if self.ca.is_none() && !self.insecure && !stream.peer_addr()?.ip().is_loopback() {
                return Err("the password would travel without TLS. Set --ca, or --insecure".into());
            }
            let password =
                std::env::var("STONELOGD_PASSWORD").map_err(|_| "--user needs STONELOGD_PASSWORD")?;
            let login = base64::engine::general_purpose::STANDARD.encode(format!("{user}:{password}"));
            head += &format!("Authorization: Basic {login}\r\n");
        }
        let mut socket: Socket = match &self.ca {
            Some(authority) => {
                let host =
                    address.rsplit_once(':').map_or(address, |(host, _)| host).trim_matches(['[', ']']);
                let connector = tls::connector(authority, self.cert.as_deref().zip(self.key.as_deref()))?;
                Box::new(connector.connect(ServerName::try_from(host.to_string())?, stream).await?)
            }
            None => Box::new(stream),
        };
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
