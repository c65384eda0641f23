//! Measures what matters on a small device: see "Small devices" in README.md.

mod readings;

use std::collections::BTreeMap;
use std::io::{BufRead, BufReader};
use std::path::{Path, PathBuf};
use std::process::{Command, Stdio};
use std::time::Duration;

use anyhow::{Context, Result, ensure};
use clap::Args;
use stonelog::{Options, QueueOptions, Retention, WhenFull};

use crate::level::Level;
use crate::machine::{device_bytes, own_figure};
use crate::payload::Payloads;
use crate::run::chosen_subjects;
use crate::subject::Kind;
use crate::subjects::{self, rusqlite::Rusqlite};

const RECORD_BYTES: usize = 128;
/// These are not counted. A file that grows costs more, such as SQLite's WAL before its first checkpoint.
const FIRST_RECORDS: u64 = 5000;
const RECORDS: u64 = 10_000;
/// Background work that the appends have caused ends within this time.
const SETTLING: Duration = Duration::from_secs(20);
const WITH_RETENTION: &str = "stonelog, with retention";
const QUEUE: &str = "stonelog's queue";
const SMALL_PAGES: &str = "rusqlite, with pages of 512 B";
const PEERS: [&str; 7] = ["okaywal", "raft-engine", "fjall", "redb", "heed", "rusqlite", SMALL_PAGES];

#[derive(Args)]
pub struct Arguments {
    /// The directory for the logs. Nothing else may write to its disk.
    #[arg(long, default_value_os_t = std::env::temp_dir())]
    directory: PathBuf,
    /// How long the logs are watched while they are idle.
    #[arg(long, default_value_t = 60)]
    seconds: u64,
    /// Instead appends one reading a second for this many seconds, and syncs each minute. Needs root.
    #[arg(long, value_name = "SECONDS", value_parser = clap::value_parser!(u64).range(1..))]
    readings: Option<u64>,
    /// Measures this subject, and prints its figures.
    #[arg(long, hide = true)]
    subject: Option<String>,
}

/// The subjects append one after the other, and are then idle together.
pub fn run(arguments: &Arguments) -> Result<()> {
    if let Some(name) = &arguments.subject {
        return measure(name, arguments);
    }
    std::fs::create_dir_all(&arguments.directory)?;
    if let Some(seconds) = arguments.readings {
        return readings::run(&arguments.directory, seconds);
    }
    let mut idle = Vec::new();
    for name in ["stonelog", WITH_RETENTION, QUEUE].into_iter().chain(PEERS) {
        let mut command = Command::new(std::env::current_exe()?);
        command.args(["device", "--subject", name, "--seconds", &arguments.seconds.to_string()]);
        command.arg("--directory").arg(&arguments.directory);
        let mut child = command.stdout(Stdio::piped()).spawn()?;
        let mut lines = BufReader::new(child.stdout.take().context("no output")?).lines();
        let bytes = lines.next().with_context(|| format!("{name} has failed"))??;
        idle.push((name, bytes, lines, child));
    }
    println!("| | bytes written for a record | wake-ups while idle |\n|---|---|---|");
    for (name, bytes, mut lines, mut child) in idle {
        ensure!(child.wait()?.success(), "{name} has failed");
        println!("| {name} | {bytes} | {} |", lines.next().context("no wake-ups")??);
    }
    Ok(())
}

/// Stores one record. The log stays open as long as this lives.
type Append = Box<dyn Fn(&[u8]) -> Result<()>>;

fn open(name: &str, directory: &Path) -> Result<Append> {
    Ok(match name {
        WITH_RETENTION => {
            let retention = Retention::new().max_age(Duration::from_secs(3600)).max_bytes(8 << 20);
            let log = Options::new().retention(retention).open(directory)?;
            Box::new(move |record| Ok(log.append(record).map(drop)?))
        }
        QUEUE => {
            let queue = QueueOptions::new().max_bytes(8 << 20, WhenFull::Refuse).open(directory)?;
            Box::new(move |record| Ok(queue.push(record).map(drop)?))
        }
        SMALL_PAGES => open_subject(&Rusqlite { page_bytes: 512 }, directory)?,
        _ => open_subject(chosen_subjects(subjects::all(), &[name.to_string()])?[0], directory)?,
    })
}

fn open_subject(kind: &dyn Kind, directory: &Path) -> Result<Append> {
    let subject = kind.open(directory, Level::PowerCut)?;
    Ok(Box::new(move |record| subject.append(record)))
}

/// Prints each of the two figures on a line.
fn measure(name: &str, arguments: &Arguments) -> Result<()> {
    let directory = tempfile::tempdir_in(&arguments.directory)?;
    let append = open(name, directory.path())?;
    let mut payloads = Payloads::new(RECORD_BYTES);
    for number in 0..FIRST_RECORDS {
        append(payloads.one(number))?;
    }
    let before = device_bytes(directory.path())?;
    for number in FIRST_RECORDS..FIRST_RECORDS + RECORDS {
        append(payloads.one(number))?;
    }
    println!("{}", (device_bytes(directory.path())? - before) / RECORDS);

    std::thread::sleep(SETTLING);
    let before = switches()?;
    std::thread::sleep(Duration::from_secs(arguments.seconds));
    println!("{}", wakeups_between(&before, &switches()?));
    Ok(())
}

/// How often each thread has gone to sleep, except for the measuring one.
fn switches() -> Result<BTreeMap<String, u64>> {
    let mut counts = BTreeMap::new();
    for entry in std::fs::read_dir("/proc/self/task")? {
        let id = entry?.file_name().into_string().ok().context("a thread has no number")?;
        if id != std::process::id().to_string() {
            let count = own_figure(&format!("task/{id}/status"), "voluntary_ctxt_switches:")?;
            counts.insert(id, count);
        }
    }
    Ok(counts)
}

/// A thread that has ended has woken at least once.
fn wakeups_between(before: &BTreeMap<String, u64>, after: &BTreeMap<String, u64>) -> u64 {
    let ended = before.keys().filter(|id| !after.contains_key(*id)).count() as u64;
    let of_living: u64 = after.iter().map(|(id, count)| count - before.get(id).unwrap_or(&0)).sum();
    ended + of_living
}
