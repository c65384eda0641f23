//! Reads the command line.

use std::fs;
use std::path::{Path, PathBuf};
use std::process::Command;

use anyhow::{Context, Result, bail, ensure};

use crate::plan::{DEFAULT_ROWS, Row, positive};
use crate::system::output;

pub const HELP: &str = "\
Compares stonelogd with Apache Kafka. Kafka needs java and mvn, and the archive weed and curl.

kafka-bench [run] [FLAGS]    measures, and prints the tables
kafka-bench report [FLAGS]   prints the tables of an earlier run, from --results
kafka-bench count [FLAGS]    counts the instructions of --stonelogd, for benches/counts

--stonelogd FILE   the server (default: target/release/stonelogd)
--directory DIR    a directory on the disk to measure, with 10 GB of free space (default: .)
--servers LIST     some of stonelogd, kafka and kafka-sync (default: all)
--nodes LIST       the sizes of the clusters (default: 1,3)
--rows LIST        see below (default: a choice that takes over half an hour)
--seconds N        how long producers run in a row; other times follow from it (default: 2)
--megabytes N      the most data in a row; other sizes follow from it (default: 1000)
--clients N        the number of producers, and of consumers (default: 4)
--rounds N         how often each row runs; the tables show the median (default: 1)
--warm-up N        seconds of load before Kafka is measured, for each node (default: 60)
--disk KIND        own, or cloud: each sync takes 1 ms more, and a node gets 3,000 a second (needs cc)
--heap SIZE        the heap of each Kafka node (default: 1g, as in Kafka's start script)
--jars DIR         Kafka's jars (default: target/bench-jars, fetched with mvn)
--perf DIR         runs `perf record -g` on the servers, with one file for each measurement
--results FILE     appends each figure to this file; later runs add to the same tables
--page FILE        replaces the tables in this Markdown file, and writes kafka.svg beside it

Rows:
RECORD-BATCH-PARTITIONS[-zstd][-cold]
                   produces and consumes: 1k-16k-10 has records of 1 KiB, batches of 16 KiB and 10
                   partitions; a batch of `one` has one record; `cold` also consumes from the disk
latency            from producer to consumer, at 1,000 records a second
spread-PARTITIONS[-at-RATE]
                   the wait of eight producers that send 5,000 or RATE small records a second
waiting            16 producers that each wait for one small record, in 8 partitions
txn-1, txn-64      transactions of ten records in three partitions, from one producer and from 64
disk               the speed of the disk alone
On one node only:
first              spread-200 in the first seconds after a creation, a restart and a kill
idle               memory after the start, and with 1,000 idle partitions before and after load
wide               the cost of one record, with 500 idle partitions in the fetch
tools              Kafka's own kafka-producer-perf-test and kafka-consumer-perf-test
pass, keys, updates
                   compaction: time and p99 of a pass; memory for many keys; disk space
members            group.protocol=consumer: the time of a rebalance, and the cost of 1,000 idle members
archive            stonelogd at 50 MB/s with and without an archive; a restore against a download
history            the requests of a restore of ten records, after a short and a long history
registry           50,000 groups, 5 million offsets and 300,000 transactional ids; or registry-tenth
On three nodes of stonelogd only:
requests           the requests and the size of an archive with 1,000 slowly written partitions
catch-up           a follower copies what it has missed, against one consumer that reads it from the disk
busy               refused appends and elections, with 1,000 new partitions beside busy threads
failover           the time without appends after the leader is killed, or frozen
";

pub const SERVERS: [&str; 3] = ["stonelogd", "kafka", "kafka-sync"];

pub struct Options {
    pub stonelogd: PathBuf,
    pub directory: PathBuf,
    pub servers: Vec<&'static str>,
    pub nodes: Vec<usize>,
    pub rows: Vec<Row>,
    pub seconds: f64,
    pub bytes: usize,
    pub clients: usize,
    pub rounds: usize,
    pub warm_up: f64,
    pub heap: String,
    /// The library that makes the syncs of the servers slow.
    pub slow_syncs: Option<PathBuf>,
    jars: Option<PathBuf>,
    pub perf: Option<PathBuf>,
    pub results: Option<PathBuf>,
    pub page: Option<PathBuf>,
}

pub fn repository() -> PathBuf {
    Path::new(env!("CARGO_MANIFEST_DIR")).join("../..")
}

impl Options {
    pub fn parse(words: &[String]) -> Result<Options> {
        let mut options = Options {
            stonelogd: repository().join("target/release/stonelogd"),
            directory: ".".into(),
            servers: SERVERS.into(),
            nodes: vec![1, 3],
            rows: list(DEFAULT_ROWS, Row::parse)?,
            seconds: 2.0,
            bytes: 1_000_000_000,
            clients: 4,
            rounds: 1,
            warm_up: 60.0,
            heap: "1g".into(),
            slow_syncs: None,
            jars: None,
            perf: None,
            results: None,
            page: None,
        };
        for pair in words.chunks(2) {
            let [flag, value] = pair else { bail!("{} needs a value; see --help", pair[0]) };
            options.set(flag, value).with_context(|| format!("{flag} {value}"))?;
        }
        ensure!(options.directory.is_dir(), "--directory {} is no directory", options.directory.display());
        Ok(options)
    }

    fn set(&mut self, flag: &str, value: &str) -> Result<()> {
        let server = |name: &str| SERVERS.into_iter().find(|known| *known == name).context("unknown server");
        match flag {
            "--stonelogd" => self.stonelogd = value.into(),
            "--directory" => self.directory = value.into(),
            "--servers" => self.servers = list(value, server)?,
            "--nodes" => self.nodes = list(value, positive)?,
            "--rows" => self.rows = list(value, Row::parse)?,
            "--seconds" => self.seconds = seconds(value)?,
            "--megabytes" => self.bytes = positive(value)? * 1_000_000,
            "--clients" => self.clients = positive(value)?,
            "--rounds" => self.rounds = positive(value)?,
            "--warm-up" => self.warm_up = seconds(value)?,
            "--disk" if value == "own" => self.slow_syncs = None,
            "--disk" if value == "cloud" => self.slow_syncs = Some(build_slow_syncs()?),
            "--disk" => bail!("expected own or cloud"),
            "--heap" => self.heap = value.into(),
            "--jars" => self.jars = Some(value.into()),
            "--perf" => self.perf = Some(value.into()),
            "--results" => self.results = Some(value.into()),
            "--page" => self.page = Some(value.into()),
            _ => bail!("unknown flag; see --help"),
        }
        Ok(())
    }

    /// The command that starts a server.
    pub fn server(&self, program: impl AsRef<Path>) -> Command {
        let mut command = Command::new(program.as_ref());
        command.envs(self.slow_syncs.iter().map(|library| ("LD_PRELOAD", library)));
        command
    }

    /// The directory with Kafka's jars. By default they are those of the client tests, fetched once.
    pub fn jars(&self) -> Result<PathBuf> {
        if let Some(jars) = &self.jars {
            return Ok(jars.clone());
        }
        let pom = repository().join("server/tests/clients/java/pom.xml");
        let jars = repository().join("target/bench-jars");
        if fs::read(jars.join("pom.xml")).ok() != Some(fs::read(&pom)?) {
            let _ = fs::remove_dir_all(&jars);
            let mut fetch = Command::new("mvn");
            fetch.args([
                "-q",
                "-B",
                "org.apache.maven.plugins:maven-dependency-plugin:3.8.1:copy-dependencies",
            ]);
            output(fetch.arg(format!("-DoutputDirectory={}", jars.display())).arg("-f").arg(&pom))?;
            fs::copy(&pom, jars.join("pom.xml"))?;
        }
        Ok(jars)
    }
}

fn build_slow_syncs() -> Result<PathBuf> {
    let folder = Path::new(env!("CARGO_MANIFEST_DIR"));
    let library = std::env::current_exe()?.with_file_name("slow_syncs.so");
    let mut build = Command::new("cc");
    output(build.args(["-shared", "-fPIC", "-O2", "-o"]).arg(&library).arg(folder.join("slow_syncs.c")))?;
    Ok(library)
}

fn list<T>(text: &str, parse: impl Fn(&str) -> Result<T>) -> Result<Vec<T>> {
    text.split(',').map(|word| parse(word.trim())).collect()
}

fn seconds(text: &str) -> Result<f64> {
    text.parse().ok().filter(|number| (0.0..1e6).contains(number)).context("expected a number of seconds")
}
