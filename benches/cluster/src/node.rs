//! One node of Stonelog in its own process. The process reads commands, and answers each command
//! with one line.

use std::sync::Arc;
use std::time::{Duration, Instant};

use anyhow::{Context, Result};
use stonelog_cluster::{Config, Node, ReplicatedLog, Role};
use tokio::io::{AsyncBufReadExt, BufReader};

use crate::Load;
use crate::servers::{self, Writer};

async fn obey(node: &Arc<Node>, log: &ReplicatedLog) -> Result<()> {
    let mut commands = BufReader::new(tokio::io::stdin()).lines();
    while let Some(command) = commands.next_line().await? {
        let words: Vec<&str> = command.split(' ').collect();
        match words.as_slice() {
            ["leader"] => println!("{}", node.status().logs.first().and_then(|log| log.leader).unwrap_or(0)),
            ["append", writers, bytes, millis] => {
                let time = Duration::from_millis(millis.parse()?);
                let load = Load { writers: writers.parse()?, bytes: bytes.parse()?, time };
                println!("{}", servers::run(load, vec![Appends(log.clone()); load.writers]).await?);
            }
            ["fill", records, bytes, batch, open] => {
                println!(
                    "{}",
                    fill(log, records.parse()?, bytes.parse()?, batch.parse()?, open.parse()?).await?
                );
            }
            ["end"] => println!("{}", log.latest().await?.end),
            ["reach", end] => println!("{:?}", log.wait_for(end.parse()?).await.is_ok()),
            ["scan"] => println!("{}", scan(log).await?),
            ["leading"] => {
                println!("{}", node.status().logs.iter().filter(|log| log.role == Role::Leader).count())
            }
            ["terms"] => println!("{}", node.status().logs.iter().map(|log| log.term).sum::<u64>()),
            ["touch", logs, bytes] => println!("{:.1}", touch(node, logs.parse()?, bytes.parse()?).await?),
            ["reads", batch] => println!("{:.0}", reads(node, batch.parse()?).await?),
            _ => break,
        }
    }
    Ok(())
}

pub async fn run(id: u64, directory: &str, addresses: &[String]) -> Result<()> {
    let address = &addresses[usize::try_from(id)? - 1];
    let listen = std::env::var("LISTEN").unwrap_or(address.clone());
    let config = Config::new(directory).id(id).listen(listen).advertise(address).peers(addresses);
    let node = Arc::new(Node::start(config.timeout(Duration::from_secs(600))).await?);
    let log = node.log("orders").await?;
    println!("ready");
    obey(&node, &log).await?;
    Arc::into_inner(node).context("a task still runs")?.shutdown().await?;
    Ok(())
}

#[derive(Clone)]
struct Appends(ReplicatedLog);

impl Writer for Appends {
    async fn append(&mut self, record: &[u8]) -> Result<()> {
        self.0.append(record).await?;
        Ok(())
    }
}

/// Appends many records in batches, of which `open` are in flight. Returns the time in seconds.
async fn fill(log: &ReplicatedLog, records: usize, bytes: usize, batch: usize, open: usize) -> Result<f64> {
    let begun = Instant::now();
    let batch = Arc::new(vec![vec![b'x'; bytes]; batch]);
    let mut appends = tokio::task::JoinSet::new();
    for _ in 0..records.div_ceil(batch.len()) {
        while appends.len() >= open {
            appends.join_next().await.transpose()?.transpose()?;
        }
        let (log, batch) = (log.clone(), batch.clone());
        appends.spawn(async move { log.append_batch(batch.iter()).await });
    }
    while let Some(append) = appends.join_next().await {
        append??;
    }
    Ok(begun.elapsed().as_secs_f64())
}

/// Reads all records. Returns the time in seconds.
async fn scan(log: &ReplicatedLog) -> Result<f64> {
    let offsets = log.offsets().await?;
    let begun = Instant::now();
    let mut follower = log.follow(offsets.start);
    for _ in offsets {
        follower.next().await?;
    }
    Ok(begun.elapsed().as_secs_f64())
}

/// Appends a record to each of many logs, and creates those that are missing. Returns the seconds.
async fn touch(node: &Arc<Node>, logs: usize, bytes: usize) -> Result<f64> {
    let (begun, mut appends) = (Instant::now(), tokio::task::JoinSet::new());
    for number in 0..logs {
        while appends.len() >= 32 {
            appends.join_next().await.transpose()?.transpose()?;
        }
        let node = node.clone();
        appends.spawn(async move { node.log(&format!("t{number}")).await?.append(vec![b'x'; bytes]).await });
    }
    while let Some(append) = appends.join_next().await {
        append??;
    }
    Ok(begun.elapsed().as_secs_f64())
}

/// Fills a new log in batches, and returns the microseconds of a random read.
async fn reads(node: &Node, batch: u64) -> Result<f64> {
    const RECORDS: u64 = 500_000;
    const READS: u64 = 5000;
    let log = node.log(&format!("reads{batch}")).await?;
    for _ in 0..RECORDS / batch {
        log.append_batch((0..batch).map(|_| [b'x'; 100])).await?;
    }
    let reading = tokio::spawn(async move {
        let begun = Instant::now();
        for number in 0..READS {
            log.read(number * 2_654_435_761 % RECORDS).await?;
        }
        Ok(begun.elapsed().as_secs_f64() * 1e6 / READS as f64)
    });
    reading.await?
}
