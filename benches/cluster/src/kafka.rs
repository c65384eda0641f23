//! Compares `stonelogd` with the library under it, with a syncing JetStream, and with any other
//! server that speaks the Kafka protocol.
//!
//! Each system has five batches in flight, which is the most for an idempotent producer. The Kafka
//! client is librdkafka, through `kcat`, with `acks=all`. JetStream has no batches, so it gets as many
//! single records in flight.

use std::path::Path;
use std::process::Stdio;
use std::time::{Duration, Instant};

use anyhow::{Context, Result, ensure};
use tokio::io::{AsyncReadExt, AsyncWriteExt};
use tokio::net::TcpStream;
use tokio::process::Command;

use crate::nats::Nats;
use crate::servers::{Servers, eventually, ports};
use crate::stonelog::Stonelog;
use crate::{Arguments, RECORD_BYTES};

const IN_FLIGHT: usize = 5;
/// The records in a batch, and in one turn.
const LOADS: [(usize, usize); 3] = [(1, 5000), (100, 200_000), (1000, 500_000)];
const TURNS: usize = 5;

pub async fn measure(arguments: &Arguments, program: &Path) -> Result<()> {
    idle(arguments, program).await?;
    println!(
        "\n| nodes | batch | stonelogd, records/s | / library | / JetStream | / other |\n|---|---|---|---|---|---|"
    );
    for nodes in [1, 3] {
        let (servers, address) = start(arguments, program, nodes).await?;
        let mut library = Stonelog::start_some(&arguments.directory, nodes).await?;
        let nats = Nats::start(&arguments.nats, &arguments.directory, nodes).await;
        let nats = nats.inspect_err(|error| eprintln!("JetStream is left out: {error:#}")).ok();
        let lines = servers.directory.path().join("lines");
        for (batch, records) in LOADS {
            std::fs::write(&lines, format!("{}\n", "x".repeat(RECORD_BYTES)).repeat(records))?;
            let mut rates = [const { Vec::new() }; 4];
            for _ in 0..TURNS {
                rates[0].push(records as f64 / produce(&address, "bench", &lines, batch).await?);
                let (leader, fill) =
                    (library.leader(0).await?, format!("fill {records} {RECORD_BYTES} {batch} {IN_FLIGHT}"));
                rates[1].push(records as f64 / library.ask(leader, &fill).await?.parse::<f64>()?);
                if let Some(nats) = &nats {
                    rates[2].push(nats.stream(batch * IN_FLIGHT, Duration::from_secs(1)).await?);
                }
                if let (Some(other), 1) = (&arguments.other, nodes) {
                    rates[3].push(records as f64 / produce(other, "bench", &lines, batch).await?);
                }
            }
            let [own, others @ ..] = rates.map(|mut rates| {
                rates.sort_by(f64::total_cmp);
                rates.get(TURNS / 2).copied()
            });
            let own = own.context("no turns")?;
            let ratios = others.map(|rate| rate.map_or("-".to_string(), |rate| format!("{:.2}", own / rate)));
            println!("| {nodes} | {batch} | {own:.0} | {} |", ratios.join(" | "));
        }
    }
    Ok(())
}

async fn start(arguments: &Arguments, program: &Path, nodes: usize) -> Result<(Servers, String)> {
    let mut servers = Servers::new(&arguments.directory)?;
    let mut clients: Vec<String> = ports(2 * nodes)?.iter().map(|port| format!("127.0.0.1:{port}")).collect();
    let peers = clients.split_off(nodes);
    for id in 0..nodes {
        let mut command = Command::new(program);
        command.args(["--id", &id.to_string(), "--listen", &clients[id], "--peer-listen", &peers[id]]);
        command
            .args(["--peers", &peers.join(","), "--data"])
            .arg(servers.directory.path().join(id.to_string()));
        servers.spawn(&mut command)?;
    }
    healthy(&clients[0]).await?;
    Ok((servers, clients.remove(0)))
}

async fn healthy(address: &str) -> Result<()> {
    let ask = async || {
        let (mut socket, mut answer) = (TcpStream::connect(address).await?, String::new());
        socket.write_all(b"GET /health HTTP/1.1\r\n\r\n").await?;
        socket.read_to_string(&mut answer).await?;
        ensure!(answer.ends_with("\nok\n"), "{answer}");
        Ok(())
    };
    // `eventually` alone would pause too long to time a start.
    for _ in 0..1000 {
        if ask().await.is_ok() {
            return Ok(());
        }
        tokio::time::sleep(Duration::from_millis(2)).await;
    }
    eventually("starting stonelogd", ask).await
}

/// Sends each line as a record. Returns the seconds, from the start of `kcat` to its end.
async fn produce(address: &str, topic: &str, lines: &Path, batch: usize) -> Result<f64> {
    let mut command = Command::new("kcat");
    command.args([
        "-P",
        "-b",
        address,
        "-t",
        topic,
        "-p0",
        "-Xacks=all",
        "-Xsocket.nagle.disable=true",
        "-l",
    ]);
    command.arg(format!("-Xbatch.num.messages={batch}")).arg(format!("-Xmax.in.flight={IN_FLIGHT}"));
    command.args(["-Xqueue.buffering.max.messages=1000000", "-Xqueue.buffering.backpressure.threshold=5"]);
    let begun = Instant::now();
    ensure!(
        command.arg(lines).stdin(Stdio::null()).status().await.context("starting kcat")?.success(),
        "kcat failed"
    );
    Ok(begun.elapsed().as_secs_f64())
}

async fn idle(arguments: &Arguments, program: &Path) -> Result<()> {
    let (mut servers, ports) = (Servers::new(&arguments.directory)?, ports(2)?);
    let [address, peer] = [0, 1].map(|index| format!("127.0.0.1:{}", ports[index]));
    let (data, line) = (servers.directory.path().join("data"), servers.directory.path().join("line"));
    std::fs::write(&line, "paid 42\n")?;
    for state in ["empty", "after a kill, with ten topics"] {
        let begun = Instant::now();
        servers.spawn(
            Command::new(program).args(["--listen", &address, "--peer-listen", &peer, "--data"]).arg(&data),
        )?;
        healthy(&address).await?;
        let ready = begun.elapsed().as_millis();
        for topic in 0..10 {
            produce(&address, &format!("topic-{topic}"), &line, 1).await?;
        }
        tokio::time::sleep(Duration::from_secs(3)).await;
        let mut child = servers.children.pop().context("no child")?;
        let status = std::fs::read_to_string(format!("/proc/{}/status", child.id().context("it ended")?))?;
        let memory = status.lines().find_map(|line| line.strip_prefix("VmRSS:")).context("no VmRSS")?;
        println!("{state}: ready in {ready} ms. Idle with ten topics: {}", memory.trim());
        child.kill().await?;
    }
    Ok(())
}
