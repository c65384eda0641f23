//! Starts a cluster of `stonelogd` or of Kafka on loopback, in a temporary directory.
//!
//! Kafka runs with the heap and the JVM flags of its own start scripts. Each setting that differs
//! from its default is in `properties`, with the reason.

use std::fs::{self, File};
use std::net::TcpListener;
use std::path::{Path, PathBuf};
use std::process::Command;

use anyhow::{Context, Result, ensure};
use tempfile::TempDir;

use crate::client::topic::brokers;
use crate::options::Options;
use crate::system::{Process, compiler_seconds, eventually, output, proc_number, processor_seconds};

const JVM_FLAGS: [&str; 6] = [
    "-server",
    "-XX:+UseG1GC",
    "-XX:MaxGCPauseMillis=20",
    "-XX:InitiatingHeapOccupancyPercent=35",
    "-XX:+ExplicitGCInvokesConcurrent",
    "-XX:MaxInlineLevel=15",
];

pub struct Cluster {
    pub processes: Vec<Process>,
    pub addresses: Vec<String>,
    /// What started each process.
    commands: Vec<Command>,
    home: TempDir,
    /// The addresses on which the nodes talk to each other.
    peers: Vec<String>,
}

fn free_addresses(count: usize) -> Result<Vec<String>> {
    let free = (0..count).map(|_| TcpListener::bind("127.0.0.1:0")).collect::<Result<Vec<_>, _>>()?;
    free.iter().map(|listener| Ok(listener.local_addr()?.to_string())).collect()
}

impl Cluster {
    fn new(directory: &Path, nodes: usize) -> Result<Cluster> {
        let home = tempfile::Builder::new().prefix("kafka-bench-").tempdir_in(directory.canonicalize()?)?;
        let mut addresses = free_addresses(2 * nodes)?;
        let peers = addresses.split_off(nodes);
        Ok(Cluster { processes: Vec::new(), addresses, commands: Vec::new(), home, peers })
    }

    /// `program` gives the command for each node, which then gets the node's flags.
    pub fn stonelogd(directory: &Path, nodes: usize, program: impl Fn() -> Command) -> Result<Cluster> {
        let mut cluster = Cluster::new(directory, nodes)?;
        for id in 0..nodes {
            let mut command = program();
            command.args(["--id", &id.to_string(), "--listen", &cluster.addresses[id]]);
            command.args(["--peer-listen", &cluster.peers[id], "--peers", &cluster.peers.join(",")]);
            command.arg("--data").arg(cluster.data().join(id.to_string()));
            cluster.spawn(command)?;
        }
        cluster.ready()
    }

    /// Starts one more stonelogd. Returns its address for clients.
    pub fn add(&mut self, mut command: Command) -> Result<String> {
        let id = self.addresses.len().to_string();
        let [address, peer] = free_addresses(2)?.try_into().ok().context("there are no two ports")?;
        command.args(["--id", &id, "--listen", &address, "--peer-listen", &peer]);
        command.args(["--peers", &self.peers.join(",")]).arg("--data").arg(self.data().join(id));
        self.spawn(command)?;
        self.addresses.push(address.clone());
        self.peers.push(peer);
        Ok(address)
    }

    pub fn kafka(options: &Options, nodes: usize) -> Result<Cluster> {
        let mut cluster = Cluster::new(&options.directory, nodes)?;
        for id in 0..nodes {
            let file = cluster.home.path().join(format!("{id}.properties"));
            fs::write(&file, cluster.properties(id))?;
            let mut format = java(options, &["-XX:TieredStopAtLevel=1"], "kafka.tools.StorageTool")?;
            output(format.args(["format", "-t", "c3RvbmVsb2ctb3JhY2xlIQ", "-c"]).arg(&file))?;
            let heap = [format!("-Xms{}", options.heap), format!("-Xmx{}", options.heap)];
            let flags = [&JVM_FLAGS[..], &[&heap[0], &heap[1]]].concat();
            let mut command = java(options, &flags, "kafka.Kafka")?;
            command.arg(&file);
            cluster.spawn(command)?;
        }
        cluster.ready()
    }

    fn properties(&self, id: usize) -> String {
        let (address, peer, nodes) = (&self.addresses[id], &self.peers[id], self.addresses.len());
        let voters: Vec<String> =
            self.peers.iter().enumerate().map(|(id, peer)| format!("{id}@{peer}")).collect();
        let (voters, data, majority) = (voters.join(","), self.data().join(id.to_string()), nodes / 2 + 1);
        format!(
            "process.roles=broker,controller
            node.id={id}
            listeners=PLAINTEXT://{address},CONTROLLER://{peer}
            advertised.listeners=PLAINTEXT://{address}
            controller.listener.names=CONTROLLER
            controller.quorum.voters={voters}
            log.dirs={}
            min.insync.replicas={majority}
            offsets.topic.replication.factor={nodes}
            offsets.topic.num.partitions=1
            transaction.state.log.replication.factor={nodes}
            transaction.state.log.min.isr={majority}
            # Waits that would only make the benchmark longer.
            group.initial.rebalance.delay.ms=0
            log.initial.task.delay.ms=100
            log.segment.delete.delay.ms=100
            log.cleaner.backoff.ms=250
            # On a busy machine the node must neither give up its start, nor be declared dead.
            initial.broker.registration.timeout.ms=600000
            broker.session.timeout.ms=600000
            ",
            data.display()
        )
    }

    fn spawn(&mut self, mut command: Command) -> Result<()> {
        let messages = File::options().create(true).append(true).open(self.home.path().join("messages"))?;
        self.processes.push(Process::start(command.stdout(messages.try_clone()?).stderr(messages))?);
        self.commands.push(command);
        Ok(())
    }

    /// Starts a node again whose process has ended.
    pub fn restart(&mut self, id: usize) -> Result<()> {
        self.processes[id] = Process::start(&mut self.commands[id])?;
        Ok(())
    }

    fn ready(mut self) -> Result<Cluster> {
        let started = eventually("starting the servers", || {
            for address in self.addresses.clone() {
                ensure!(
                    !self.runs() || brokers(&address)?.len() == self.addresses.len(),
                    "a node is missing"
                );
            }
            Ok(())
        });
        started.with_context(|| self.last_messages())?;
        ensure!(self.runs(), "a server has ended: {}", self.last_messages());
        Ok(self)
    }

    pub fn runs(&mut self) -> bool {
        self.processes.iter_mut().all(|process| matches!(process.0.try_wait(), Ok(None)))
    }

    pub fn last_messages(&self) -> String {
        let messages = fs::read_to_string(self.home.path().join("messages")).unwrap_or_default();
        let lines: Vec<&str> = messages.lines().collect();
        lines[lines.len().saturating_sub(10)..].join("\n")
    }

    /// The directory that holds the data of all nodes.
    pub fn data(&self) -> PathBuf {
        self.home.path().join("data")
    }

    pub fn pids(&self) -> Vec<u32> {
        self.processes.iter().map(|process| process.0.id()).collect()
    }

    /// The sum for all nodes.
    pub fn processor_seconds(&self) -> Result<f64> {
        self.pids().into_iter().map(processor_seconds).sum()
    }

    /// The sum for all nodes.
    pub fn compiler_seconds(&self) -> f64 {
        self.pids().into_iter().map(compiler_seconds).sum()
    }

    /// The sum for all nodes.
    pub fn bytes_from_disk(&self) -> Result<f64> {
        self.pids().into_iter().map(|pid| proc_number(pid, "io", "read_bytes")).sum()
    }

    /// A field of /proc/PID/status, in MiB, for the node where it is largest.
    pub fn memory(&self, field: &str) -> Result<f64> {
        self.pids()
            .into_iter()
            .try_fold(0.0, |most, pid| Ok((proc_number(pid, "status", field)? / 1024.0).max(most)))
    }
}

/// The command that runs one of Kafka's classes.
pub fn java(options: &Options, flags: &[&str], class: &str) -> Result<Command> {
    let mut command = options.server("java");
    command.args(flags).arg("-Dorg.slf4j.simpleLogger.defaultLogLevel=warn");
    command.arg("-cp").arg(options.jars()?.join("*")).arg(class);
    Ok(command)
}
