//! Measures `stonelog-openraft` beside a store on `raft-log`. Both sync before they confirm an entry.
//!
//! ```text
//! cargo run --release --manifest-path openraft/bench/Cargo.toml -- DIRECTORY [SECONDS [ROUNDS]]
//! ```
//!
//! The stores take turns in each round, and the figures are medians. Invariant: each run checks that
//! the store has all its entries.

mod node;
mod peer;

use std::error::Error;
use std::path::Path;
use std::sync::Arc;
use std::time::{Duration, Instant};

use openraft::entry::RaftEntry;
use openraft::impls::leader_id_adv::LeaderId;
use openraft::storage::{RaftLogReader, RaftLogStorage, RaftLogStorageExt};
use openraft::{Config, EntryPayload, LogId, Raft, ServerState, SnapshotPolicy};
use rustix::time::{ClockId, clock_gettime};
use stonelog_openraft::LogStore;

use node::{Entry, Machine, NoNetwork, Put, Types};
use peer::Peer;

type Outcome<T> = Result<T, Box<dyn Error>>;

const OLD_ENTRIES: u64 = 200_000;
/// openraft's default for `max_payload_entries`.
const MESSAGE_ENTRIES: u64 = 300;
/// At its start, openraft reads the unapplied entries backwards, this many at a time.
const SCAN_ENTRIES: u64 = 64;

#[derive(Debug, Clone, Copy)]
enum Kind {
    Stonelog,
    RaftLog(peer::Setting),
}

/// Evaluates `$work` with `$open`, a function that opens the store.
macro_rules! with_store {
    ($kind:expr, $directory:expr, |$open:ident| $work:expr) => {{
        let directory = tempfile::tempdir_in($directory)?;
        match $kind {
            Kind::Stonelog => {
                let $open = || LogStore::<Types>::open(directory.path());
                $work
            }
            Kind::RaftLog(setting) => {
                let $open = || Peer::open(directory.path(), setting);
                $work
            }
        }
    }};
}

/// Clients write to a cluster of one node. Returns the entries a second, and the p99 in microseconds.
async fn write(mut store: impl RaftLogStorage<Types>, clients: u64, time: Duration) -> Outcome<[f64; 2]> {
    let mut reader = store.get_log_reader().await;
    let config = Config { snapshot_policy: SnapshotPolicy::Never, ..Config::default() };
    let raft = Raft::new(1, Arc::new(config.validate()?), NoNetwork, store, Machine::default()).await?;
    raft.initialize(std::collections::BTreeSet::from([1])).await?;
    raft.wait(None).state(ServerState::Leader, "the only node leads").await?;

    let start = Instant::now() + time / 5;
    let client = |key| {
        let raft = raft.clone();
        tokio::spawn(async move {
            let mut latencies = Vec::new();
            loop {
                let begun = Instant::now();
                let written = raft.client_write(Put::new(key)).await.expect("a write must succeed");
                if begun >= start + time {
                    return (latencies, written.log_id.index);
                }
                latencies.extend((begun >= start).then(|| begun.elapsed()));
            }
        })
    };
    let mut latencies = Vec::new();
    for (key, client) in (0..).zip((0..clients).map(client).collect::<Vec<_>>()) {
        let (own, last) = client.await?;
        let stored = reader.try_get_log_entries(last..=last).await?;
        assert_eq!(stored[0].payload, EntryPayload::Normal(Put::new(key)));
        latencies.extend(own);
    }
    raft.shutdown().await?;
    latencies.sort();
    let p99 = latencies[latencies.len() * 99 / 100];
    Ok([latencies.len() as f64 / time.as_secs_f64(), p99.as_secs_f64() * 1e6])
}

fn entry(index: u64) -> Entry {
    Entry::new_normal(LogId::new(LeaderId { term: 1, node_id: 1 }, index), Put::new(index))
}

async fn fill(mut store: impl RaftLogStorage<Types>) -> Outcome<()> {
    for first in (0..OLD_ENTRIES).step_by(1000) {
        store.blocking_append((first..first + 1000).map(entry)).await?;
    }
    Ok(())
}

/// Reads a reopened store as a leader does for a follower that is far behind. Returns the entries a
/// second, and the milliseconds of the opening.
async fn read<S: RaftLogStorage<Types>>(open: impl Fn() -> std::io::Result<S>) -> Outcome<[f64; 2]> {
    fill(open()?).await?;
    let opening = Instant::now();
    let mut reader = open()?.get_log_reader().await;
    let opening = opening.elapsed();
    let reading = Instant::now();
    let mut next = 0;
    while next < OLD_ENTRIES {
        let entries = reader.limited_get_log_entries(next, OLD_ENTRIES.min(next + MESSAGE_ENTRIES)).await?;
        next += entries.len() as u64;
        assert_eq!(entries.last(), Some(&entry(next - 1)));
    }
    Ok([OLD_ENTRIES as f64 / reading.elapsed().as_secs_f64(), opening.as_secs_f64() * 1e3])
}

/// Reads a reopened store forwards, and then backwards. Returns the milliseconds of processor time.
async fn scan<S: RaftLogStorage<Types>>(open: impl Fn() -> std::io::Result<S>) -> Outcome<[f64; 2]> {
    let processor_time = || Duration::try_from(clock_gettime(ClockId::ProcessCPUTime));
    fill(open()?).await?;
    let mut firsts: Vec<u64> = (0..OLD_ENTRIES).step_by(SCAN_ENTRIES as usize).collect();
    let mut times = [0.0; 2];
    for time in &mut times {
        let mut reader = open()?.get_log_reader().await;
        let before = processor_time()?;
        for &first in &firsts {
            let entries = reader.try_get_log_entries(first..first + SCAN_ENTRIES).await?;
            assert_eq!(entries.last(), Some(&entry(first + SCAN_ENTRIES - 1)));
        }
        *time = (processor_time()? - before).as_secs_f64() * 1e3;
        firsts.reverse();
    }
    Ok(times)
}

async fn table(
    title: &str,
    kinds: &[Kind],
    rounds: usize,
    run: impl AsyncFn(Kind) -> Outcome<[f64; 2]>,
) -> Outcome<()> {
    let mut results = vec![Vec::new(); kinds.len()];
    for _ in 0..rounds {
        for (kind, results) in kinds.iter().zip(&mut results) {
            results.push(run(*kind).await?);
        }
    }
    println!("{title}");
    for (kind, results) in kinds.iter().zip(results) {
        let [rates, times] = [0, 1].map(|column| {
            let mut figures: Vec<f64> = results.iter().map(|result| result[column]).collect();
            figures.sort_by(f64::total_cmp);
            format!("{:.0} ({:.0} to {:.0})", figures[rounds / 2], figures[0], figures[rounds - 1])
        });
        println!("  {rates:>34} {times:>24}  {kind:?}");
    }
    Ok(())
}

#[tokio::main]
async fn main() -> Outcome<()> {
    let mut arguments = std::env::args().skip(1);
    let directory = arguments.next().ok_or("pass DIRECTORY [SECONDS [ROUNDS]]")?;
    let directory = Path::new(&directory);
    let time = Duration::try_from_secs_f64(arguments.next().map_or(Ok(1.0), |it| it.parse())?)?;
    let rounds: std::num::NonZero<usize> = arguments.next().as_deref().unwrap_or("3").parse()?;

    let waits = [0, 20, 100, 300, 1000]
        .map(|micros| Kind::RaftLog(peer::Setting::Wait(Duration::from_micros(micros))));
    let writers = [&[Kind::Stonelog][..], &waits].concat();
    for clients in [1, 64] {
        let title = format!("{clients} clients: entries/s, and the p99 in µs");
        let run = async |kind| with_store!(kind, directory, |open| write(open()?, clients, time).await);
        table(&title, &writers, rounds.get(), run).await?;
    }
    let readers = [Kind::Stonelog, waits[0], Kind::RaftLog(peer::Setting::SmallCache)];
    let run = async |kind| with_store!(kind, directory, |open| read(open).await);
    table("old entries: entries/s, and the opening in ms", &readers, rounds.get(), run).await?;
    let run = async |kind| with_store!(kind, directory, |open| scan(open).await);
    table("old entries: ms of processor time forwards, and backwards", &[Kind::Stonelog], rounds.get(), run)
        .await
}
