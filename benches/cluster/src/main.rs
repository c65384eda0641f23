//! Compares a Stonelog cluster of three processes with etcd and NATS JetStream.
//!
//! ```text
//! cargo run --release --manifest-path benches/cluster/Cargo.toml -- --directory DIR
//! ```

mod delay;
mod etcd;
mod life;
mod many;
mod nats;
mod node;
mod servers;
mod stonelog;

use std::path::PathBuf;
use std::pin::Pin;
use std::time::Duration;

use anyhow::Result;

const HELP: &str = "\
--directory DIR     a directory on the disk to measure, with some GiB of free space (default: .)
--millis N          how long each system appends in its turn (default: 500)
--rounds N          the number of turns (default: 20)
--etcd FILE         the etcd server (default: etcd)
--nats FILE         the NATS server (default: nats-server)
--only PART         table: the comparison; life: failover and catching up; many: many logs
";

struct Arguments {
    directory: PathBuf,
    millis: u64,
    rounds: usize,
    etcd: PathBuf,
    nats: PathBuf,
    only: Option<String>,
}

impl Arguments {
    fn parse(words: &[String]) -> Result<Arguments> {
        let mut arguments = Arguments {
            directory: ".".into(),
            millis: 500,
            rounds: 20,
            etcd: "etcd".into(),
            nats: "nats-server".into(),
            only: None,
        };
        for pair in words.chunks(2) {
            match pair {
                [name, value] if name == "--directory" => arguments.directory = value.into(),
                [name, value] if name == "--millis" => arguments.millis = value.parse()?,
                [name, value] if name == "--rounds" => arguments.rounds = value.parse()?,
                [name, value] if name == "--etcd" => arguments.etcd = value.into(),
                [name, value] if name == "--nats" => arguments.nats = value.into(),
                [name, value] if name == "--only" && ["table", "life", "many"].contains(&value.as_str()) => {
                    arguments.only = Some(value.clone())
                }
                _ => anyhow::bail!("usage:\n{HELP}"),
            }
        }
        Ok(arguments)
    }

    fn includes(&self, part: &str) -> bool {
        self.only.as_deref().is_none_or(|only| only == part)
    }
}

const WRITERS: [usize; 3] = [1, 16, 64];
const RECORD_BYTES: usize = 256;

/// A running cluster of three processes.
pub trait Cluster {
    /// Appends records until `load.time` has passed. Returns the number of acknowledged records per
    /// second.
    fn append<'a>(&'a mut self, load: Load) -> Pin<Box<dyn Future<Output = Result<f64>> + 'a>>;
}

/// The load of one measurement.
#[derive(Debug, Clone, Copy)]
pub struct Load {
    pub writers: usize,
    pub bytes: usize,
    pub time: Duration,
}

const SYSTEMS: [&str; 4] = ["Stonelog", "Stonelog, writers on a follower", "etcd", "JetStream, syncing"];

/// Starts all systems. If etcd or NATS cannot be started, the bench continues without it.
async fn start(arguments: &Arguments) -> Result<Vec<(usize, Box<dyn Cluster>)>> {
    let mut clusters: Vec<(usize, Box<dyn Cluster>)> = vec![
        (0, Box::new(stonelog::Stonelog::start(&arguments.directory, false).await?)),
        (1, Box::new(stonelog::Stonelog::start(&arguments.directory, true).await?)),
    ];
    match etcd::Etcd::start(&arguments.etcd, &arguments.directory).await {
        Ok(etcd) => clusters.push((2, Box::new(etcd))),
        Err(error) => eprintln!("etcd is left out: {error:#}"),
    }
    match nats::Nats::start(&arguments.nats, &arguments.directory).await {
        Ok(nats) => clusters.push((3, Box::new(nats))),
        Err(error) => eprintln!("JetStream is left out: {error:#}"),
    }
    Ok(clusters)
}

/// Prints how many records each system appends per second. The bench measures the systems in turns,
/// for a short time each, in several rounds. So if other programs slow down the machine, this
/// affects all systems.
async fn table(arguments: &Arguments) -> Result<()> {
    let mut clusters = start(arguments).await?;
    let mut rates = vec![vec![Vec::new(); WRITERS.len()]; SYSTEMS.len()];
    // The first round only warms up the systems. Its results are ignored.
    for round in 0..=arguments.rounds {
        for (column, writers) in WRITERS.into_iter().enumerate() {
            for (system, cluster) in &mut clusters {
                let load =
                    Load { writers, bytes: RECORD_BYTES, time: Duration::from_millis(arguments.millis) };
                let rate = cluster.append(load).await?;
                if round > 0 {
                    rates[*system][column].push(rate);
                }
            }
        }
    }
    let median = |system: usize, column: usize| {
        let mut rates = rates[system][column].clone();
        rates.sort_by(f64::total_cmp);
        rates.get(rates.len() / 2).copied()
    };
    let row = |name: &str, cell: &dyn Fn(usize) -> Option<String>| {
        let cells = (0..WRITERS.len()).map(|column| cell(column).unwrap_or("-".into()));
        println!("| {name} | {} |", cells.collect::<Vec<_>>().join(" | "));
    };
    println!();
    row("appends per second, median", &|column| Some(format!("{} writers", WRITERS[column])));
    row("---", &|_| Some("---".into()));
    for (system, name) in SYSTEMS.iter().enumerate() {
        row(name, &|column| Some(format!("{:.0}", median(system, column)?)));
    }
    for peer in [2, 3] {
        row(&format!("Stonelog / {}", SYSTEMS[peer]), &|column| {
            Some(format!("{:.1} x", median(0, column)? / median(peer, column)?))
        });
    }
    Ok(())
}

#[tokio::main]
async fn main() -> Result<()> {
    let words: Vec<String> = std::env::args().skip(1).collect();
    if let [mode, id, directory, addresses @ ..] = words.as_slice()
        && mode == "node"
    {
        return node::run(id.parse()?, directory, addresses).await;
    }
    let arguments = Arguments::parse(&words)?;
    if arguments.includes("table") {
        table(&arguments).await?;
    }
    if arguments.includes("life") {
        life::measure(&arguments.directory).await?;
    }
    if arguments.includes("many") {
        many::measure(&arguments.directory).await?;
    }
    Ok(())
}
