//! Compares `Streams` with SQLite, which has a WAL, full syncs, and a unique index on stream and version.
//!
//!     cargo run --release --manifest-path benches/streams/Cargo.toml -- DIRECTORY EVENTS STREAMS
//!
//! The events have 128 bytes, and go to the streams in turn. Names are 32 random hex digits. The batches are timed
//! for the last tenth of the events. For the other rates, the stores take turns, and each figure is the median of
//! the rounds. It needs Linux.

mod stores;

use std::fs::File;
use std::hash::{DefaultHasher, Hash, Hasher};
use std::io::{copy, sink};
use std::ops::Range;
use std::path::Path;
use std::process::{Child, Command, Stdio};
use std::sync::Mutex;
use std::time::{Duration, Instant, SystemTime, UNIX_EPOCH};

use anyhow::{Context, Result, bail, ensure};
use stores::{Expectation, NAMES, Store};

const BATCH: usize = 500;
const READ_EVENTS: u64 = 20;
const ROUNDS: usize = 5;
const ROUND_TIME: Duration = Duration::from_secs(1);

fn hash(value: impl Hash) -> u64 {
    let mut hasher = DefaultHasher::new();
    value.hash(&mut hasher);
    hasher.finish()
}

fn name_of(stream: u64) -> String {
    format!("{:016x}{:016x}", hash(stream), hash(!stream))
}

fn now_nanos() -> u64 {
    SystemTime::now().duration_since(UNIX_EPOCH).unwrap().as_nanos() as u64
}

#[derive(Clone, Copy)]
struct Shape {
    events: u64,
    streams: u64,
}

impl Shape {
    /// Returns the events in a second, and the longest append in milliseconds.
    fn load(self, store: &dyn Store, numbers: Range<u64>, batch: usize) -> Result<(f64, f64)> {
        let event = |number: u64| (name_of(number % self.streams), number / self.streams);
        let mut times = Vec::new();
        for first in numbers.clone().step_by(batch) {
            let events: Vec<Expectation> = (first..numbers.end).take(batch).map(event).collect();
            let start = Instant::now();
            store.append(&events)?;
            times.push(start.elapsed().as_secs_f64());
        }
        Ok((numbers.count() as f64 / times.iter().sum::<f64>(), 1e3 * times.into_iter().fold(0.0, f64::max)))
    }

    fn read_one(self, store: &dyn Store, seed: u64) -> Result<()> {
        let first = 1 + hash(seed) % (self.events / self.streams - READ_EVENTS + 1);
        let events = store.read(&name_of(hash(!seed) % self.streams), first..first + READ_EVENTS)?;
        ensure!(events.len() as u64 == READ_EVENTS, "events are missing");
        Ok(())
    }
}

/// Calls `step` for the time of a round, and returns the calls in a second.
fn rate(mut step: impl FnMut(u64) -> Result<()>) -> Result<f64> {
    let start = Instant::now();
    let mut count = 0;
    while start.elapsed() < ROUND_TIME {
        step(count)?;
        count += 1;
    }
    Ok(count as f64 / start.elapsed().as_secs_f64())
}

/// Fills new streams, one event at a time.
fn append_rate(store: &dyn Store) -> Result<f64> {
    let seed = hash((now_nanos(), std::process::id(), std::thread::current().id()));
    rate(|count| store.append(&[(name_of(hash((seed, count / READ_EVENTS))), count % READ_EVENTS)]))
}

fn in_threads(store: &dyn Store) -> Result<f64> {
    std::thread::scope(|scope| {
        let threads: Vec<_> = (0..16).map(|_| scope.spawn(|| append_rate(store))).collect();
        threads.into_iter().map(|thread| thread.join().unwrap()).sum()
    })
}

/// Starts this program again, for one of the tasks in [`run_child`].
fn spawn(task: &str, store: &str, directory: &Path, number: u64) -> Result<Child> {
    let mut command = Command::new(std::env::current_exe()?);
    command.args(["child", task, store]).arg(directory).arg(number.to_string());
    Ok(command.stdout(Stdio::piped()).spawn()?)
}

fn figures_of(child: Child) -> Result<Vec<f64>> {
    let output = child.wait_with_output()?;
    ensure!(output.status.success(), "a child has failed");
    String::from_utf8(output.stdout)?.split_whitespace().map(|word| Ok(word.parse()?)).collect()
}

fn in_processes(store: &str, directory: &Path) -> Result<f64> {
    let start = now_nanos() + 300_000_000;
    let children = (0..16).map(|_| spawn("append", store, directory, start)).collect::<Result<Vec<_>>>()?;
    let counts: Vec<Vec<f64>> = children.into_iter().map(figures_of).collect::<Result<_>>()?;
    // With SQLite, some processes sleep until the others have ended, so their own rates would be too low.
    Ok(counts.iter().map(|figures| figures[0]).sum::<f64>() / ROUND_TIME.as_secs_f64())
}

fn run_child(task: &str, store: &str, directory: &Path, number: u64) -> Result<()> {
    let start = Instant::now();
    let store = stores::open(store, directory)?;
    match task {
        "append" => {
            std::thread::sleep(Duration::from_nanos(number.saturating_sub(now_nanos())));
            let start = Instant::now();
            let rate = append_rate(store.as_ref())?;
            println!("{}", rate * start.elapsed().as_secs_f64());
        }
        "write" => {
            for batch in 0.. {
                store
                    .append(&Vec::from_iter((0..BATCH).map(|it| (name_of(hash((number, batch, it))), 0))))?;
            }
        }
        _ => {
            ensure!(store.read(&name_of(number), 1..1 + READ_EVENTS)?.len() as u64 == READ_EVENTS);
            let millis = 1e3 * start.elapsed().as_secs_f64();
            let status = std::fs::read_to_string("/proc/self/status")?;
            let peak = status.split("VmHWM:").nth(1).and_then(|rest| rest.split_whitespace().next());
            println!("{millis} {}", peak.context("no peak of the memory")?.parse::<f64>()? / 1024.0);
        }
    }
    Ok(())
}

/// Returns the milliseconds and the MiB that the next process needs for its first read.
fn after_a_kill(store: &str, directory: &Path) -> Result<Vec<f64>> {
    let mut writer = spawn("write", store, directory, now_nanos())?;
    std::thread::sleep(Duration::from_millis(300 + hash(now_nanos()) % 200));
    writer.kill()?;
    writer.wait()?;
    figures_of(spawn("read", store, directory, 0)?)
}

/// It reads all files, which also brings them into the page cache.
fn bytes_in(directory: &Path) -> Result<f64> {
    let mut bytes = 0.0;
    for entry in std::fs::read_dir(directory)? {
        let path = entry?.path();
        bytes +=
            if path.is_dir() { bytes_in(&path)? } else { copy(&mut File::open(path)?, &mut sink())? as f64 };
    }
    Ok(bytes)
}

fn print_row(title: &str, [ours, theirs]: [f64; 2]) {
    println!("| {title} | {ours:.1} | {theirs:.1} | {:.2} |", ours / theirs);
}

/// `measure` gets the place of a store in [`NAMES`], and returns one figure for each title.
fn compare(titles: &[&str], mut measure: impl FnMut(usize) -> Result<Vec<f64>>) -> Result<()> {
    let rounds = (0..ROUNDS).map(|_| Ok([measure(0)?, measure(1)?])).collect::<Result<Vec<_>>>()?;
    for (row, title) in titles.iter().enumerate() {
        let median = |store: usize| {
            let mut figures: Vec<f64> = rounds.iter().map(|round| round[store][row]).collect();
            figures.sort_by(f64::total_cmp);
            figures[ROUNDS / 2]
        };
        print_row(title, [0, 1].map(median));
    }
    Ok(())
}

fn load_both(shape: Shape, directory: &Path) -> Result<()> {
    let untimed = 0..shape.events / 10 * 9;
    let timed = untimed.end..shape.events;
    let streams = stores::open("stonelog", directory)?;
    let early = shape.load(streams.as_ref(), untimed.clone(), BATCH)?;
    let ours = shape.load(streams.as_ref(), timed.clone(), BATCH)?;
    drop(streams);
    // In batches of 500, this part would take SQLite many minutes.
    let bulk = stores::connect(&directory.join("sqlite"))?;
    bulk.execute_batch("PRAGMA cache_size = -2000000")?;
    shape.load(&Mutex::new(bulk), untimed, 1_000_000)?;
    let theirs = shape.load(stores::open("sqlite", directory)?.as_ref(), timed, BATCH)?;
    print_row("batches of 500, events/s", [ours.0, theirs.0]);
    print_row("the longest batch, ms (Stonelog's of all)", [ours.1.max(early.1), theirs.1]);
    let per_event =
        |name: &str| Ok::<_, anyhow::Error>(bytes_in(&directory.join(name))? / shape.events as f64);
    print_row("all files, bytes for an event", [per_event("stonelog")?, per_event("sqlite")?]);
    println!("| the index, bytes for an event | {:.1} | | |", per_event("stonelog/streams")?);
    Ok(())
}

fn run(parent: &Path, shape: Shape) -> Result<()> {
    ensure!(shape.streams > 0 && shape.events / shape.streams >= READ_EVENTS, "each stream needs 20 events");
    let temporary = tempfile::tempdir_in(parent)?;
    let directory = temporary.path();
    println!(
        "| {} events in {} streams | Stonelog | SQLite | ratio |\n|---|---|---|---|",
        shape.events, shape.streams
    );
    load_both(shape, directory)?;
    let open = [stores::open(NAMES[0], directory)?, stores::open(NAMES[1], directory)?];
    compare(&["reads of 20 events, /s"], |store| {
        let seed = now_nanos();
        Ok(vec![rate(|count| shape.read_one(open[store].as_ref(), seed + count))?])
    })?;
    compare(&["appends from 1 thread, /s"], |store| Ok(vec![append_rate(open[store].as_ref())?]))?;
    compare(&["appends from 16 threads, /s"], |store| Ok(vec![in_threads(open[store].as_ref())?]))?;
    compare(&["appends from 16 processes, /s"], |store| Ok(vec![in_processes(NAMES[store], directory)?]))?;
    drop(open);
    compare(&["open and read after a kill, ms", "its memory, MiB"], |store| {
        after_a_kill(NAMES[store], directory)
    })
}

fn main() -> Result<()> {
    let arguments: Vec<String> = std::env::args().skip(1).collect();
    match Vec::from_iter(arguments.iter().map(String::as_str))[..] {
        ["child", task, store, directory, number] => {
            run_child(task, store, directory.as_ref(), number.parse()?)
        }
        [directory, events, streams] => {
            run(directory.as_ref(), Shape { events: events.parse()?, streams: streams.parse()? })
        }
        _ => bail!("pass DIRECTORY EVENTS STREAMS, for example: /var/tmp 1000000 50000"),
    }
}
