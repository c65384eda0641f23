//! Runs the rows against each server. Only one cluster runs at a time.
//!
//! Kafka starts once for each size of cluster, because it must warm up. Its topics decide whether it
//! syncs. A row that fails is noted, and the run goes on.

use std::process::Command;
use std::time::Instant;

use anyhow::{Result, ensure};

use crate::client::is_retriable;
use crate::options::{Options, repository};
use crate::plan::{Kind, ON_CLOUD, Row};
use crate::results::{Results, number};
use crate::rows::{Figures, Turn, disk};
use crate::servers::Cluster;
use crate::system::{output, sync_filesystem};

/// Between them, these rows use all code that the other rows need.
const WARM_UP: [&str; 4] = ["100-one-1", "100-16k-10", "1k-16k-10-zstd", "1k-1m-1"];

struct Run<'a> {
    options: &'a Options,
    results: &'a mut Results,
    begun: Instant,
    failures: usize,
}

/// Returns the number of failures.
pub fn run(options: &Options, results: &mut Results) -> Result<usize> {
    let (own, kafkas): (Vec<&str>, Vec<&str>) =
        options.servers.iter().partition(|&&name| name == "stonelogd");
    ensure!(
        own.is_empty() || options.stonelogd.is_file(),
        "{} is missing: run `cargo build --release -p stonelogd`, or set --stonelogd",
        options.stonelogd.display()
    );
    results.note(&setting(options))?;
    let mut run = Run { options, results, begun: Instant::now(), failures: 0 };
    for &nodes in &options.nodes {
        for servers in [&own, &kafkas].into_iter().filter(|servers| !servers.is_empty()) {
            // Before each cluster, because the speed of a shared disk drifts.
            if options.rows.iter().any(|row| matches!(row.kind, Kind::Disk)) {
                run.record("machine", 1, "disk", disk::measure(options))?;
            }
            if let Err(error) = run.cluster(servers, nodes) {
                run.record(servers[0], nodes, "all remaining rows", Err(error))?;
            }
        }
    }
    Ok(run.failures)
}

/// The commit and the machine.
fn setting(options: &Options) -> String {
    let ask =
        |command: &mut Command| output(command).map_or("unknown".into(), |text| text.trim().to_string());
    let commit = ask(Command::new("git").args(["rev-parse", "--short=8", "HEAD"]).current_dir(repository()));
    let filesystem = ask(Command::new("findmnt").args(["-no", "FSTYPE", "-T"]).arg(&options.directory));
    let processors = std::fs::read_to_string("/proc/cpuinfo").unwrap_or_default();
    let model = processors.lines().find_map(|line| line.strip_prefix("model name")?.split(": ").nth(1));
    let (model, cores) =
        (model.unwrap_or("unknown"), std::thread::available_parallelism().map_or(0, usize::from));
    format!(
        "commit {commit}; {cores} cores of {model}; {}; {filesystem}",
        ask(Command::new("uname").arg("-sr"))
    )
}

impl Run<'_> {
    fn cluster(&mut self, servers: &[&str], nodes: usize) -> Result<()> {
        let (options, kafka) = (self.options, servers[0] != "stonelogd");
        let mut turns = Vec::new();
        for row in &options.rows {
            turns.extend(
                servers.iter().filter(|server| row.applies_to(server, nodes)).map(|&server| (row, server)),
            );
        }
        // Memory at rest is measured before any load. Kafka starts only once, so it has one round of that.
        let (idle, loaded): (Vec<_>, Vec<_>) =
            turns.into_iter().partition(|(row, _)| matches!(row.kind, Kind::Idle));
        let (mut running, mut warm) = (None, false);
        let idle = idle.repeat(if kafka { 1 } else { options.rounds });
        for (row, server) in idle.into_iter().chain(loaded.repeat(options.rounds)) {
            // An allocator keeps memory, so a row about memory gets a stonelogd of its own. So does a
            // row that disturbs the nodes.
            let alone = !kafka
                && matches!(
                    row.kind,
                    Kind::Idle
                        | Kind::First
                        | Kind::Wide
                        | Kind::Keys
                        | Kind::CatchUp
                        | Kind::Busy
                        | Kind::Failover
                        | Kind::Archive
                        | Kind::History
                        | Kind::Requests
                        | Kind::Members
                        | Kind::Registry(_)
                );
            running.take_if(|cluster: &mut Cluster| alone || !cluster.runs());
            let cluster = match &mut running {
                Some(cluster) => cluster,
                None if kafka => {
                    warm = false;
                    running.insert(Cluster::kafka(options, nodes)?)
                }
                None => running.insert(Cluster::stonelogd(&options.directory, nodes, || {
                    options.server(&options.stonelogd)
                })?),
            };
            if kafka && !warm && !matches!(row.kind, Kind::Idle) {
                warm_up(options, cluster, servers)?;
                warm = true;
            }
            let mut attempt = || {
                let mut turn = Turn::new(options, cluster, server, row);
                turn.is_last = alone;
                turn.run()
            };
            let mut outcome = attempt();
            if let Some(error) = outcome.as_ref().err().filter(|error| is_retriable(error)) {
                self.results
                    .note(&format!("repeated: {server}, {nodes} node(s), {}: {error:#}", row.name))?;
                outcome = attempt();
            }
            if outcome.is_err() {
                eprintln!("The last messages of the servers:\n{}", cluster.last_messages());
            }
            let disk = if options.slow_syncs.is_some() { ON_CLOUD } else { "" };
            self.record(server, nodes, &format!("{}{disk}", row.name), outcome)?;
            running.take_if(|_| alone);
            sync_filesystem(&options.directory)?;
        }
        Ok(())
    }

    fn record(&mut self, server: &str, nodes: usize, row: &str, outcome: Result<Figures>) -> Result<()> {
        eprintln!("{:4} s  {server}, {nodes} node(s), {row}", self.begun.elapsed().as_secs());
        match outcome {
            Ok(figures) => {
                for line in figures.chunk_by(|a, b| a.0.split(' ').next() == b.0.split(' ').next()) {
                    let phase = line[0].0.split(' ').next().unwrap_or_default();
                    let shown = line
                        .iter()
                        .map(|(name, value)| format!("{}{}", number(*value), &name[phase.len()..]));
                    eprintln!("        {phase}: {}", shown.collect::<Vec<_>>().join(", "));
                }
                figures
                    .iter()
                    .try_for_each(|(name, value)| self.results.add(server, nodes, row, name, *value))
            }
            Err(error) => {
                self.failures += 1;
                eprintln!("        FAILED: {error:#}");
                self.results.note(&format!("FAILED: {server}, {nodes} node(s), {row}: {error:#}"))
            }
        }
    }
}

/// Gives the JIT compiler its work, and the time for it.
fn warm_up(options: &Options, cluster: &mut Cluster, servers: &[&str]) -> Result<()> {
    let (begun, seconds) = (Instant::now(), options.warm_up * cluster.addresses.len() as f64);
    let turns = servers.iter().flat_map(|server| WARM_UP.map(|row| (server, row))).cycle();
    for (server, row) in turns.take_while(|_| begun.elapsed().as_secs_f64() < seconds) {
        let row = Row::parse(row)?;
        let mut turn = Turn::new(options, cluster, server, &row);
        // A compiler counts calls, so the row with the most requests runs longest.
        turn.seconds = seconds / if row.name == WARM_UP[0] { 8.0 } else { 24.0 };
        if let Err(error) = turn.run() {
            eprintln!("while warming up: {error:#}");
        }
    }
    Ok(())
}
