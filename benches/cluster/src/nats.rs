//! Measures NATS JetStream with three replicas of one stream. The servers sync every record before
//! they answer.
//!
//! This module implements the text protocol of NATS. Each writer has its own connection.

use std::path::Path;
use std::pin::Pin;
use std::time::Duration;

use anyhow::{Context, Result, ensure};
use tokio::io::{AsyncBufReadExt, AsyncReadExt, AsyncWriteExt, BufReader};
use tokio::net::TcpStream;
use tokio::process::Command;

use crate::servers::{Servers, Writer, eventually, ports, run};
use crate::{Cluster, Load};

/// The NATS subject for the answers of the servers.
const INBOX: &str = "_INBOX.answers";

struct Client(BufReader<TcpStream>);

impl Client {
    async fn connect(port: u16) -> Result<Client> {
        let socket = TcpStream::connect(("127.0.0.1", port)).await?;
        socket.set_nodelay(true)?;
        let mut client = Client(BufReader::new(socket));
        let own = format!("{INBOX}.{}", client.0.get_ref().local_addr()?.port());
        let hello = format!("CONNECT {{\"verbose\":false}}\r\nSUB {own} 1\r\n");
        client.0.write_all(hello.as_bytes()).await?;
        Ok(client)
    }

    /// Publishes a message, and waits for its answer.
    async fn ask(&mut self, subject: &str, message: &[u8]) -> Result<String> {
        let own = format!("{INBOX}.{}", self.0.get_ref().local_addr()?.port());
        let mut bytes = format!("PUB {subject} {own} {}\r\n", message.len()).into_bytes();
        bytes.extend_from_slice(message);
        bytes.extend_from_slice(b"\r\n");
        self.0.write_all(&bytes).await?;
        self.answer().await
    }

    async fn answer(&mut self) -> Result<String> {
        loop {
            let mut line = String::new();
            ensure!(self.0.read_line(&mut line).await? > 0, "the server closed the connection");
            let words: Vec<&str> = line.split_whitespace().collect();
            match words.as_slice() {
                ["PING"] => self.0.write_all(b"PONG\r\n").await?,
                ["MSG", .., length] => {
                    let mut answer = vec![0; length.parse::<usize>()? + 2];
                    self.0.read_exact(&mut answer).await?;
                    return Ok(String::from_utf8(answer)?);
                }
                ["-ERR", ..] | ["HMSG", ..] => anyhow::bail!("{line}"),
                _ => {}
            }
        }
    }
}

pub struct Nats {
    _servers: Servers,
    leader: u16,
}

impl Nats {
    pub async fn start(program: &Path, directory: &Path) -> Result<Nats> {
        let mut servers = Servers::new(directory)?;
        let ports = ports(6)?;
        let routes: Vec<String> = ports[3..].iter().map(|port| format!("nats://127.0.0.1:{port}")).collect();
        for id in 0..3 {
            let data = servers.directory.path().join(format!("n{id}"));
            let file = servers.directory.path().join(format!("n{id}.conf"));
            let configuration = format!(
                "server_name: n{id}\nlisten: \"127.0.0.1:{}\"\n\
                 jetstream {{ store_dir: {data:?}, sync_interval: always }}\n\
                 cluster {{ name: bench, listen: \"127.0.0.1:{}\", routes: [{}] }}\n",
                ports[id],
                ports[3 + id],
                routes.join(", "),
            );
            std::fs::write(&file, configuration)?;
            let log = servers.directory.path().join(format!("n{id}.log"));
            servers.spawn(Command::new(program).arg("-c").arg(file).arg("-l").arg(log))?;
        }
        let stream = br#"{"name":"orders","subjects":["orders"],"num_replicas":3,"storage":"file",
            "retention":"limits","discard":"old","max_consumers":-1,"max_msgs":-1,"max_bytes":-1}"#;
        let leader = eventually("creating a stream", async || {
            let mut client = Client::connect(ports[0]).await?;
            let answer = client.ask("$JS.API.STREAM.CREATE.orders", stream).await?;
            let (_, leader) = answer.split_once("\"leader\":\"n").with_context(|| answer.clone())?;
            let leader: usize = leader.get(..1).context("no leader")?.parse()?;
            Ok(ports[leader])
        });
        let leader = leader.await?;
        // Wait, because new replicas need some time to become ready.
        tokio::time::sleep(Duration::from_secs(1)).await;
        Ok(Nats { _servers: servers, leader })
    }
}

impl Writer for Client {
    async fn append(&mut self, record: &[u8]) -> Result<()> {
        let answer = self.ask("orders", record).await?;
        ensure!(answer.contains("\"seq\":"), "{answer}");
        Ok(())
    }
}

impl Cluster for Nats {
    fn append<'a>(&'a mut self, load: Load) -> Pin<Box<dyn Future<Output = Result<f64>> + 'a>> {
        Box::pin(async move {
            let mut writers = Vec::new();
            for _ in 0..load.writers {
                writers.push(Client::connect(self.leader).await?);
            }
            run(load, writers).await
        })
    }
}
