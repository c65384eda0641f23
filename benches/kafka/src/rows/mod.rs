//! The rows of the benchmark, and what they share: a topic, a meter, and a list of figures.
//!
//! A row's figures count only if the whole row succeeds, and that includes verifying its records.

mod archive;
mod busy;
mod compaction;
pub mod disk;
mod failover;
mod idle;
mod latency;
mod members;
mod registry;
mod small;
mod throughput;
mod tools;
mod transactions;

use std::process::{Command, Stdio};
use std::sync::mpsc::{RecvTimeoutError, channel};
use std::time::{Duration, Instant};

use anyhow::{Result, ensure};

use crate::client::topic::{self, Configs, Topic};
use crate::options::Options;
use crate::plan::{Kind, Row};
use crate::servers::Cluster;
use crate::system::{Process, eventually, joined, paths, processor_seconds, sync_filesystem};

pub type Figures = Vec<(String, f64)>;

/// One run of one row against one server.
pub struct Turn<'a> {
    pub options: &'a Options,
    pub cluster: &'a mut Cluster,
    pub server: &'a str,
    pub row: &'a Row,
    pub seconds: f64,
    pub bytes: usize,
    /// Whether the cluster ends after this turn, which saves deleting the topic.
    pub is_last: bool,
    topic: Option<String>,
    figures: Figures,
}

/// What a piece of work has cost.
pub struct Cost {
    pub seconds: f64,
    pub server_seconds: f64,
    pub client_seconds: f64,
    /// The part of `server_seconds` that went to a JVM's compilers.
    pub compiler_seconds: f64,
    /// The peak of RssAnon, in MiB.
    pub memory: f64,
}

impl<'a> Turn<'a> {
    pub fn new(options: &'a Options, cluster: &'a mut Cluster, server: &'a str, row: &'a Row) -> Turn<'a> {
        let (seconds, bytes) = (options.seconds, options.bytes);
        Turn {
            options,
            cluster,
            server,
            row,
            seconds,
            bytes,
            is_last: false,
            topic: None,
            figures: Vec::new(),
        }
    }

    pub fn run(mut self) -> Result<Figures> {
        let outcome = match self.row.kind {
            Kind::Throughput(shape) => throughput::measure(&mut self, shape),
            Kind::Latency => latency::measure(&mut self),
            Kind::Spread { partitions, rate } => small::spread(&mut self, partitions, rate),
            Kind::First => small::first_seconds(&mut self),
            Kind::Waiting => small::waiting(&mut self),
            Kind::Transactions(producers) => transactions::measure(&mut self, producers),
            Kind::Idle => idle::memory(&mut self),
            Kind::Wide => idle::wide_fetch(&mut self),
            Kind::Tools => tools::measure(&mut self),
            Kind::Pass => compaction::pass(&mut self),
            Kind::Keys => compaction::keys(&mut self),
            Kind::Updates => compaction::updates(&mut self),
            Kind::CatchUp => throughput::catch_up(&mut self),
            Kind::Busy => busy::measure(&mut self),
            Kind::Failover => failover::measure(&mut self),
            Kind::Registry(divisor) => registry::measure(&mut self, divisor),
            Kind::Members => members::measure(&mut self),
            Kind::Archive => archive::cost(&mut self),
            Kind::History => archive::history(&mut self),
            Kind::Requests => archive::requests(&mut self),
            Kind::Disk => Ok(()),
        };
        outcome.and(self.delete())?;
        Ok(self.figures)
    }

    /// Creates the topic of this turn, with a replica on each node.
    fn create(&mut self, partitions: usize, configs: &Configs) -> Result<Topic> {
        let name = self.topic.insert(format!("bench{}", crate::client::batch::now_millis()));
        let syncing: &Configs = if self.server == "kafka-sync" { &[("flush.messages", "1")] } else { &[] };
        let addresses = &self.cluster.addresses;
        Topic::create(&addresses[0], name, partitions, addresses.len(), &[configs, syncing].concat())
    }

    fn delete(&mut self) -> Result<()> {
        let Some(name) = self.topic.take().filter(|_| !self.is_last) else { return Ok(()) };
        topic::delete(&self.cluster.addresses[0], &name)?;
        eventually("deleting a topic", || {
            let left = paths(&self.cluster.data())
                .into_iter()
                .find(|path| path.is_dir() && path.to_string_lossy().contains(&name));
            ensure!(left.is_none(), "{} is still there", left.unwrap_or_default().display());
            Ok(())
        })?;
        sync_filesystem(&self.cluster.data())
    }

    fn put(&mut self, name: &str, value: f64) {
        self.figures.push((name.into(), value));
    }

    /// Bytes are those of the records' values, before compression.
    fn put_rates(&mut self, phase: &str, records: usize, record_bytes: usize, cost: &Cost) {
        let gigabytes = (records * record_bytes) as f64 / 1e9;
        self.put(&format!("{phase} records/s"), records as f64 / cost.seconds);
        self.put(&format!("{phase} MB/s"), gigabytes * 1e3 / cost.seconds);
        self.put(&format!("{phase} s/GB"), cost.server_seconds / gigabytes);
        self.put(&format!("{phase} client s/GB"), cost.client_seconds / gigabytes);
        self.put(&format!("{phase} JIT %"), 100.0 * cost.compiler_seconds / cost.server_seconds);
        self.put(&format!("{phase} MiB"), cost.memory);
    }

    fn meter<T>(&self, phase: &str, work: impl FnOnce() -> Result<T>) -> Result<(T, Cost)> {
        let perf = self.start_perf(phase)?;
        let compiled = self.cluster.compiler_seconds();
        let clocks =
            || anyhow::Ok((self.cluster.processor_seconds()?, processor_seconds(std::process::id())?));
        let ((outcome, seconds, before, after), memory) = peak(
            Duration::from_millis(50),
            || self.cluster.memory("RssAnon"),
            || {
                let (before, begun) = (clocks()?, Instant::now());
                Ok((work()?, begun.elapsed().as_secs_f64(), before, clocks()?))
            },
        )?;
        let compiler_seconds = (self.cluster.compiler_seconds() - compiled).max(0.0);
        perf.map(|mut perf| perf.terminate()).transpose()?;
        Ok((
            outcome,
            Cost {
                seconds,
                server_seconds: after.0 - before.0,
                client_seconds: after.1 - before.1,
                compiler_seconds,
                memory,
            },
        ))
    }

    fn start_perf(&self, phase: &str) -> Result<Option<Process>> {
        let Some(directory) = &self.options.perf else { return Ok(None) };
        std::fs::create_dir_all(directory)?;
        let pids: Vec<String> = self.cluster.pids().iter().map(u32::to_string).collect();
        let file = directory.join(format!("{}.{}.{}.{phase}.data", self.server, pids.len(), self.row.name));
        let mut command = Command::new("perf");
        command.args(["record", "-q", "-g", "-p", &pids.join(","), "-o"]).arg(file).stdout(Stdio::null());
        let perf = Process::start(&mut command)?;
        // perf needs a moment to attach.
        std::thread::sleep(Duration::from_millis(700));
        Ok(Some(perf))
    }
}

/// Does the work, and returns the highest value that `sample` had meanwhile.
fn peak<T>(
    period: Duration,
    sample: impl Fn() -> Result<f64> + Send,
    work: impl FnOnce() -> Result<T>,
) -> Result<(T, f64)> {
    std::thread::scope(|scope| {
        let (working, ended) = channel::<()>();
        let sampler = scope.spawn(move || {
            let mut most = 0.0;
            while ended.recv_timeout(period) == Err(RecvTimeoutError::Timeout) {
                most = sample()?.max(most);
            }
            Ok(sample()?.max(most))
        });
        let outcome = work();
        drop(working);
        Ok((outcome?, joined(sampler)?))
    })
}
