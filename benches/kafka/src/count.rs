//! Counts the instructions that `stonelogd` needs for a record, with callgrind, in all its threads.
//!
//! The counts must not depend on the load of the machine. So only one request is open at a time,
//! which leaves nothing to batch by chance. And a function is left out if the idle server also runs it,
//! from the same callers, because a slower run has more timers.

use std::collections::HashMap;
use std::fs;
use std::path::PathBuf;
use std::process::Command;
use std::time::Duration;

use anyhow::{Context, Result, bail, ensure};

use crate::client::batch::Body;
use crate::client::consumer::Consumer;
use crate::client::producer::{Identity, Producer};
use crate::client::topic::Topic;
use crate::options::Options;
use crate::plan::Shape;
use crate::servers::Cluster;
use crate::system::{eventually, output};

/// The name of a count, its row, and the number of batches that a fetch gets.
const CASES: [(&str, &str, usize); 2] = [("one", "100-one-1", 40), ("batch", "1k-256k-1", 4)];
const ROUNDS: usize = 5;
const REQUESTS: usize = 2;
/// Long enough for the timers to have run.
const IDLE: Duration = Duration::from_secs(12);
/// What an idle test build runs in that time on a quiet machine. On a busy one, it needs several times as long.
const IDLE_INSTRUCTIONS: u64 = 35_000_000;
const MOST_IDLE_TIMES: usize = 5;
/// These are left out. Chance decides whether the idle server runs them, and whether a batch is copied again.
const BYTE_LOOPS: [&str; 4] = ["__memcpy", "__memmove", "__memset", "crc32fast::specialized"];

/// Prints a name and a count on each line.
pub fn print(options: &Options) -> Result<()> {
    let scratch = tempfile::tempdir()?;
    let profile = scratch.path().join("profile");
    let cluster = Cluster::stonelogd(&options.directory, 1, || {
        let mut command = Command::new("valgrind");
        command.args(["--tool=callgrind", "--instr-atstart=no", "--separate-callers=3"]);
        command.arg(format!("--callgrind-out-file={}", profile.display()));
        command.arg(&options.stonelogd).env("TOKIO_WORKER_THREADS", "1");
        command
    })?;
    let mut cases = Vec::new();
    for (name, row, batches) in CASES {
        let topic = Topic::create(&cluster.addresses[0], name, 1, 1, &[])?;
        let body = Shape::parse(row)?.bodies()?.remove(0);
        for _ in 0..batches {
            eventually("producing", || producing(&topic, &body)?())?;
        }
        cases.push((topic, body));
    }
    let mut counter = Counter::start(cluster.pids()[0], profile)?;
    for (topic, body) in &cases {
        println!("server_fetch_{} {:.1}", topic.name, counter.each_record(|| fetching(topic, body))?);
        println!("server_produce_{} {:.1}", topic.name, counter.each_record(|| producing(topic, body))?);
    }
    Ok(())
}

/// Connects. The function that it returns makes one request, and returns the number of its records.
fn producing(topic: &Topic, body: &Body) -> Result<impl FnMut() -> Result<usize>> {
    let mut producer =
        Producer::open(topic.first_leader(), &topic.name, Identity::new(topic.first_leader())?)?;
    Ok(move || {
        producer.send([(0, body)].into_iter())?;
        producer.drain_to(0)?;
        Ok(body.count)
    })
}

fn fetching(topic: &Topic, body: &Body) -> Result<impl FnMut() -> Result<usize>> {
    let mut consumer = Consumer::open(topic, &topic.leaders[0])?;
    Ok(move || {
        // With the same limit, a fetch would share the last one's read if it came soon enough.
        consumer.partition_max_bytes += 1;
        consumer.forget_session();
        consumer.offsets[0] = topic.starts[0];
        consumer.poll(|_, _, batch| batch.has(body).then_some(()).context("the batch has changed"))?;
        Ok((consumer.offsets[0] - topic.starts[0]) as usize)
    })
}

struct Counter {
    pid: u32,
    profile: PathBuf,
    dumps: usize,
    /// The functions that also run in an idle server.
    timers: HashMap<String, u64>,
}

impl Counter {
    fn start(pid: u32, profile: PathBuf) -> Result<Counter> {
        let mut counter = Counter { pid, profile, dumps: 0, timers: HashMap::new() };
        counter.tell(&["instrumentation", "on"])?;
        let mut instructions = 0;
        for _ in 0..MOST_IDLE_TIMES {
            std::thread::sleep(IDLE);
            let costs = counter.dump()?;
            instructions += costs.values().sum::<u64>();
            counter.timers.extend(costs);
            if instructions >= IDLE_INSTRUCTIONS {
                break;
            }
        }
        Ok(counter)
    }

    fn tell(&self, command: &[&str]) -> Result<String> {
        output(Command::new("vgdb").arg(format!("--pid={}", self.pid)).args(command))
    }

    /// The instructions of each function since the last call.
    fn dump(&mut self) -> Result<HashMap<String, u64>> {
        self.tell(&["dump"])?;
        self.dumps += 1;
        let file = self.profile.with_extension(self.dumps.to_string());
        eventually("reading the profile", || own_costs(&fs::read_to_string(&file)?))
    }

    /// The instructions for one record, in the cheapest round.
    fn each_record<R: FnMut() -> Result<usize>>(&mut self, connect: impl Fn() -> Result<R>) -> Result<f64> {
        // The server runs so slowly that it can lose its leadership for a moment. Then all rounds repeat.
        eventually("counting", || {
            let (mut request, mut least) = (connect()?, f64::INFINITY);
            // The first round also pays for connecting, so it is never the cheapest.
            for _ in 0..ROUNDS {
                let records = (0..REQUESTS).map(|_| request()).sum::<Result<usize>>()?;
                let costs = self.dump()?.into_iter().filter(|(name, _)| !self.timers.contains_key(name));
                let costs = costs.filter(|(name, _)| !BYTE_LOOPS.iter().any(|start| name.starts_with(start)));
                let count: u64 = costs.map(|(_, count)| count).sum();
                ensure!(records > 0 && count > 0, "nothing was counted");
                least = least.min(count as f64 / records as f64);
            }
            Ok(least)
        })
    }
}

/// Reads a profile of callgrind. Returns the instructions of each function, without those of its callees.
fn own_costs(profile: &str) -> Result<HashMap<String, u64>> {
    let (mut names, mut costs, mut function) = (HashMap::new(), HashMap::new(), "");
    let mut lines = profile.lines();
    while let Some(line) = lines.next() {
        if let Some((kind @ ("fn" | "cfn"), rest)) = line.split_once('=') {
            // A name follows only the first use of its number.
            let (number, name) = rest.split_once(' ').unwrap_or((rest, ""));
            let name = *names.entry(number).or_insert(name);
            function = if kind == "fn" { name } else { function };
        } else if line.starts_with("calls=") {
            let _callees_cost = lines.next();
        } else if line.starts_with(|first: char| first.is_ascii_digit() || "+-*".contains(first)) {
            *costs.entry(function).or_insert(0) += line.split(' ').nth(1).map_or(Ok(0), str::parse)?;
        } else if let Some(total) = line.strip_prefix("totals: ") {
            ensure!(costs.values().sum::<u64>() == total.parse()?, "the costs do not add up");
            return Ok(costs.into_iter().map(|(name, count)| (name.into(), count)).collect());
        }
    }
    bail!("the profile is not complete")
}
