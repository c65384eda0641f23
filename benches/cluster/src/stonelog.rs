//! Measures Stonelog with three nodes in three processes. The writers run inside one of these
//! processes, as in an application that embeds the library.

use std::path::Path;
use std::pin::Pin;
use std::process::Stdio;
use std::time::Duration;

use anyhow::{Context, Result};
use tokio::io::{AsyncBufReadExt, AsyncWriteExt, BufReader, Lines};
use tokio::net::TcpListener;
use tokio::process::{ChildStdin, ChildStdout, Command};

use crate::delay::relay;
use crate::servers::{Servers, eventually, ports};
use crate::{Cluster, Load};

pub struct Stonelog {
    servers: Servers,
    addresses: Vec<String>,
    /// The addresses that the nodes listen on. They differ from `addresses` behind a relay.
    inner: Vec<String>,
    nodes: Vec<Talk>,
    /// Whether the writers run on a follower, which passes their records to the leader.
    on_follower: bool,
}

/// The input and output streams of a node's process.
struct Talk {
    input: ChildStdin,
    output: Lines<BufReader<ChildStdout>>,
}

impl Talk {
    async fn line(&mut self) -> Result<String> {
        self.output.next_line().await?.context("the node ended")
    }

    async fn ask(&mut self, command: &str) -> Result<String> {
        self.input.write_all(format!("{command}\n").as_bytes()).await?;
        self.line().await
    }
}

impl Stonelog {
    pub async fn start(directory: &Path, on_follower: bool) -> Result<Stonelog> {
        let addresses: Vec<_> = ports(3)?.iter().map(|port| format!("127.0.0.1:{port}")).collect();
        Stonelog::start_at(directory, addresses.clone(), addresses, on_follower).await
    }

    /// Starts a cluster whose nodes talk through relays, with this round trip.
    pub async fn start_distant(directory: &Path, round_trip: Duration) -> Result<Stonelog> {
        let mut all: Vec<_> = ports(6)?.iter().map(|port| format!("127.0.0.1:{port}")).collect();
        let inner = all.split_off(3);
        for (outer, inner) in all.iter().zip(&inner) {
            tokio::spawn(relay(TcpListener::bind(outer).await?, inner.clone(), round_trip / 2));
        }
        Stonelog::start_at(directory, all, inner, false).await
    }

    async fn start_at(
        directory: &Path,
        addresses: Vec<String>,
        inner: Vec<String>,
        on_follower: bool,
    ) -> Result<Stonelog> {
        let servers = Servers::new(directory)?;
        let mut cluster = Stonelog { servers, addresses, inner, nodes: Vec::new(), on_follower };
        for id in 0..cluster.addresses.len() {
            let node = cluster.spawn(id)?;
            cluster.nodes.push(node);
        }
        for node in &mut cluster.nodes {
            node.line().await?;
        }
        Ok(cluster)
    }

    fn spawn(&mut self, id: usize) -> Result<Talk> {
        let data = self.servers.directory.path().join(format!("n{id}"));
        let mut command = Command::new(std::env::current_exe()?);
        command
            .args(["node", &(id + 1).to_string()])
            .arg(data)
            .args(&self.addresses)
            .env("LISTEN", &self.inner[id]);
        let child = self.servers.spawn(command.stdin(Stdio::piped()).stdout(Stdio::piped()))?;
        let output = child.stdout.take().context("no output")?;
        Ok(Talk { input: child.stdin.take().context("no input")?, output: BufReader::new(output).lines() })
    }

    /// Starts a node again, and waits until it is ready.
    pub async fn restart(&mut self, id: usize) -> Result<()> {
        self.nodes[id] = self.spawn(id)?;
        let child = self.servers.children.pop().context("no child")?;
        self.servers.children[id] = child;
        self.nodes[id].line().await?;
        Ok(())
    }

    /// Kills a node with SIGKILL.
    pub async fn kill(&mut self, id: usize) -> Result<()> {
        Ok(self.servers.children[id].kill().await?)
    }

    pub async fn ask(&mut self, id: usize, command: &str) -> Result<String> {
        self.nodes[id].ask(command).await
    }

    /// Asks node `asked` which node is the leader. Returns the leader's index in `nodes`.
    pub async fn leader(&mut self, asked: usize) -> Result<usize> {
        eventually("asking for the leader", async || {
            let leader: usize = self.nodes[asked].ask("leader").await?.parse()?;
            leader.checked_sub(1).context("no leader yet")
        })
        .await
    }

    /// The processor time of all nodes together.
    pub fn processor_time(&self) -> Result<Duration> {
        let mut ticks = 0;
        for child in &self.servers.children {
            let stat =
                std::fs::read_to_string(format!("/proc/{}/stat", child.id().context("the node ended")?))?;
            for field in stat.rsplit(')').next().unwrap_or_default().split_whitespace().skip(11).take(2) {
                ticks += field.parse::<u64>()?;
            }
        }
        Ok(Duration::from_millis(ticks * 10))
    }

    /// The private memory of a node, in MiB.
    pub fn memory(&self, id: usize) -> Result<u64> {
        let pid = self.servers.children[id].id().context("the node ended")?;
        let status = std::fs::read_to_string(format!("/proc/{pid}/status"))?;
        let line = status.lines().find_map(|line| line.strip_prefix("RssAnon:")).context("no RssAnon")?;
        Ok(line.trim().trim_end_matches(" kB").parse::<u64>()? / 1024)
    }
}

impl Cluster for Stonelog {
    fn append<'a>(&'a mut self, load: Load) -> Pin<Box<dyn Future<Output = Result<f64>> + 'a>> {
        Box::pin(async move {
            let leader = self.leader(0).await?;
            let id = if self.on_follower { (leader + 1) % 3 } else { leader };
            let Load { writers, bytes, time } = load;
            Ok(self.ask(id, &format!("append {writers} {bytes} {}", time.as_millis())).await?.parse()?)
        })
    }
}
