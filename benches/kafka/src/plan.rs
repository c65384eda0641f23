//! The names of the rows, and the servers that each row applies to.

use anyhow::{Context, Result, bail, ensure};

pub const DEFAULT_ROWS: &str = "disk, idle, 100-one-1, 1k-one-10, 100-16k-1, 1k-16k-1-cold, 1k-16k-10, \
    1k-16k-100-cold, 1k-16k-10-zstd, 1k-1m-1, 100-1m-10, 1k-1m-100, 1k-1m-10-zstd, latency, wide, tools, \
    spread-1, spread-20, spread-200, spread-200-at-250, spread-1000, first, waiting, \
    txn-1, txn-64, pass, keys, updates, catch-up, busy, failover, archive, history, requests, \
    members, registry-tenth, registry";
/// The records a second of all producers together, unless a row `spread` names a rate.
pub const USUAL_RATE: usize = 5000;

/// Ends the name of a row that has run with `--disk cloud`.
pub const ON_CLOUD: &str = "-cloud";

#[derive(Clone)]
pub struct Row {
    pub name: String,
    pub kind: Kind,
}

#[derive(Clone, Copy)]
pub enum Kind {
    Throughput(Shape),
    Latency,
    /// With this many partitions.
    Spread {
        partitions: usize,
        rate: usize,
    },
    First,
    Waiting,
    /// With this many producers.
    Transactions(usize),
    Disk,
    Idle,
    Wide,
    Tools,
    Pass,
    Keys,
    Updates,
    CatchUp,
    Busy,
    Failover,
    Archive,
    History,
    Requests,
    Members,
    /// With its full size divided by this.
    Registry(usize),
}

impl Row {
    pub fn parse(name: &str) -> Result<Row> {
        let kind = match name {
            "latency" => Kind::Latency,
            "txn-1" => Kind::Transactions(1),
            "txn-64" => Kind::Transactions(64),
            "first" => Kind::First,
            "waiting" => Kind::Waiting,
            "disk" => Kind::Disk,
            "idle" => Kind::Idle,
            "wide" => Kind::Wide,
            "tools" => Kind::Tools,
            "pass" => Kind::Pass,
            "keys" => Kind::Keys,
            "updates" => Kind::Updates,
            "catch-up" => Kind::CatchUp,
            "archive" => Kind::Archive,
            "history" => Kind::History,
            "requests" => Kind::Requests,
            "registry-tenth" => Kind::Registry(10),
            "registry" => Kind::Registry(1),
            "members" => Kind::Members,
            "busy" => Kind::Busy,
            "failover" => Kind::Failover,
            _ => match name.strip_prefix("spread-") {
                Some(load) => match load.split_once("-at-") {
                    Some((partitions, rate)) => {
                        Kind::Spread { partitions: positive(partitions)?, rate: positive(rate)? }
                    }
                    None => Kind::Spread { partitions: positive(load)?, rate: USUAL_RATE },
                },
                None => Kind::Throughput(Shape::parse(name)?),
            },
        };
        Ok(Row { name: name.replace("-cold", ""), kind })
    }

    pub fn applies_to(&self, server: &str, nodes: usize) -> bool {
        match self.kind {
            Kind::Disk => false,
            Kind::Throughput(_) | Kind::Latency | Kind::Transactions(_) => true,
            Kind::Spread { .. } | Kind::Waiting => true,
            Kind::Tools => nodes == 1,
            Kind::Registry(_) => server == "stonelogd",
            Kind::Archive | Kind::History | Kind::First => nodes == 1 && server == "stonelogd",
            Kind::CatchUp | Kind::Busy | Kind::Failover | Kind::Requests => {
                nodes == 3 && server == "stonelogd"
            }
            Kind::Idle | Kind::Wide | Kind::Pass | Kind::Keys | Kind::Updates | Kind::Members => {
                nodes == 1 && server != "kafka-sync"
            }
        }
    }
}

#[derive(Clone, Copy)]
pub struct Shape {
    pub record: usize,
    /// The most bytes of a batch before compression, or `None` for one record.
    pub batch: Option<usize>,
    pub partitions: usize,
    pub zstd: bool,
    pub cold: bool,
}

impl Shape {
    pub fn parse(name: &str) -> Result<Shape> {
        let words: Vec<&str> = name.split('-').collect();
        let [record, batch, partitions, flags @ ..] = &words[..] else { bail!("unknown row; see --help") };
        ensure!(flags.iter().all(|flag| ["zstd", "cold"].contains(flag)), "unknown row; see --help");
        let batch = if *batch == "one" { None } else { Some(size(batch)?) };
        let (zstd, cold) = (flags.contains(&"zstd"), flags.contains(&"cold"));
        Ok(Shape { record: size(record)?, batch, partitions: positive(partitions)?, zstd, cold })
    }
}

fn size(text: &str) -> Result<usize> {
    match (text.strip_suffix('k'), text.strip_suffix('m')) {
        (Some(number), _) => Ok(positive(number)? << 10),
        (_, Some(number)) => Ok(positive(number)? << 20),
        _ => positive(text),
    }
}

pub fn positive(text: &str) -> Result<usize> {
    text.parse().ok().filter(|&number| number > 0).with_context(|| format!("`{text}` is no number above 0"))
}
