//! Runs one node in its own process. The process reads the commands of the test from its standard
//! input.

use std::io::Write;
use std::path::Path;
use std::process::Command;
use std::sync::Arc;
use std::sync::atomic::{AtomicBool, Ordering};
use std::time::Duration;

use stonelog_cluster::{Config, Error, Health, Node, ReplicatedLog, Status};

pub(crate) const LOG: &str = "orders";
const CLIENTS: usize = 2;

pub(crate) const JOURNAL: &str = "STONELOG_CLUSTER_JOURNAL";
const ID: &str = "STONELOG_CLUSTER_NODE";
const DIRECTORY: &str = "STONELOG_CLUSTER_DIRECTORY";
const ADDRESSES: &str = "STONELOG_CLUSTER_ADDRESSES";

/// Completes the command that starts a node. `command` runs a program in the node's network.
pub(crate) fn start(mut command: Command, id: usize, directory: &Path, addresses: &[String]) -> Command {
    command.args(["node", "--exact", "--ignored", "--nocapture", "--test-threads=1"]);
    command.env(ID, id.to_string()).env(DIRECTORY, directory).env(ADDRESSES, addresses.join(","));
    command
}

/// Sends a message to the test. If the test has ended, this process ends too.
fn say(words: &str) {
    // The test harness may have written the beginning of a line. The first line feed ends that
    // line.
    if std::io::stdout().lock().write_all(format!("\n@{words}\n").as_bytes()).is_err() {
        std::process::exit(0);
    }
}

fn has_journal() -> bool {
    std::env::var_os(JOURNAL).is_some()
}

async fn open(node: &Node, name: &str) -> ReplicatedLog {
    loop {
        match node.log(name).await {
            Ok(log) => return log,
            Err(_) => tokio::time::sleep(Duration::from_millis(50)).await,
        }
    }
}

/// A log uses the journal only beside another busy one.
async fn keep_busy(log: ReplicatedLog) {
    loop {
        // The test kills nodes, and counts only the records of the first log.
        let _ = log.append("record").await;
        tokio::time::sleep(Duration::from_millis(20)).await;
    }
}

pub(crate) fn main() {
    let Ok(id) = std::env::var(ID) else { return };
    let directory = std::env::var(DIRECTORY).unwrap();
    let addresses = std::env::var(ADDRESSES).unwrap();
    let addresses: Vec<&str> = addresses.split(',').collect();
    let id: usize = id.parse().unwrap();
    let config = Config::new(directory).id(id as u64).listen(addresses[id - 1]).peers(addresses).insecure();
    let config = config.journal(has_journal());
    let (sender, commands) = tokio::sync::mpsc::unbounded_channel();
    std::thread::spawn(move || {
        for command in std::io::stdin().lines().map_while(Result::ok) {
            let is_last = command == "quit";
            let _ = sender.send(command);
            if is_last {
                return;
            }
        }
        // The test has ended.
        std::process::exit(1);
    });
    let runtime = tokio::runtime::Builder::new_multi_thread().worker_threads(2).enable_all().build();
    runtime.unwrap().block_on(run(config, commands));
}

async fn run(config: Config, mut commands: tokio::sync::mpsc::UnboundedReceiver<String>) {
    let node = Node::start(config).await.unwrap();
    let log = open(&node, LOG).await;
    if has_journal() {
        tokio::spawn(keep_busy(open(&node, "second").await));
    }
    say("ready");
    let stop = Arc::new(AtomicBool::new(false));
    let clients: Vec<_> =
        (0..CLIENTS).map(|client| tokio::spawn(append(log.clone(), client, stop.clone()))).collect();
    let mut looks = tokio::time::interval(Duration::from_millis(20));
    let mut leader = None;
    loop {
        tokio::select! {
            _ = looks.tick() => {
                let now = node.status().logs.first().and_then(|log| log.leader);
                if now != leader && let Some(now) = now {
                    say(&format!("leader {now}"));
                }
                leader = now;
            }
            command = commands.recv() => match command.as_deref() {
                Some("stop") => stop.store(true, Ordering::Relaxed),
                Some("end") => say(&format!("end {}", end(&log).await)),
                Some("heal") => heal(&node, &log).await,
                _ => break,
            },
        }
        if stop.load(Ordering::Relaxed) && clients.iter().all(tokio::task::JoinHandle::is_finished) {
            stop.store(false, Ordering::Relaxed);
            say("stopped");
        }
    }
    node.shutdown().await.unwrap();
}

/// Waits until this node has every acknowledged record, and returns the end of the log.
async fn end(log: &ReplicatedLog) -> u64 {
    loop {
        match log.latest().await {
            Ok(offsets) => return offsets.end,
            Err(_) => tokio::time::sleep(Duration::from_millis(50)).await,
        }
    }
}

/// Reads every record, which finds the damaged ones, and waits until the node has healed.
async fn heal(node: &Node, log: &ReplicatedLog) {
    let end = end(log).await;
    let mut follower = log.follow(0);
    while end > 0 && !follower.next().await.is_ok_and(|record| record.offset + 1 >= end) {}
    let is_whole = |status: Status| {
        status.logs.iter().chain([&status.catalogue]).all(|log| log.health == Health::Intact)
    };
    while !is_whole(node.status()) {
        tokio::time::sleep(Duration::from_millis(50)).await;
    }
    say("whole");
}

/// Appends one record after another, and reports each acknowledgement.
async fn append(log: ReplicatedLog, client: usize, stop: Arc<AtomicBool>) {
    let process = std::process::id();
    for number in 0_u64.. {
        if stop.load(Ordering::Relaxed) {
            return;
        }
        let record = format!("{process}-{client}-{number}");
        let mut outcome = log.append(&record).await;
        let offset = loop {
            match outcome {
                Ok(offset) => break offset,
                // The record may be in the log. The retry does not append it twice.
                Err(Error::OutcomeUnknown(unresolved)) => {
                    outcome = unresolved.retry().await.map(|offsets| offsets.start);
                }
                // The record is not in the log, so append it again.
                Err(_) => outcome = log.append(&record).await,
            }
        };
        say(&format!("ack {offset} {record}"));
    }
}
