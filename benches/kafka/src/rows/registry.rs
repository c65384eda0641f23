//! What many groups, offsets and transactional ids cost: memory, the wait of a commit, and each kind of start.

use std::process::Command;
use std::time::{Duration, Instant};

use anyhow::{Context, Result, ensure};

use super::{Turn, peak};
use crate::client::wire::{Api, Connection, Writer};
use crate::system::{eventually, in_threads, output};

const OFFSET_COMMIT: Api = (8, 7);
const OFFSET_FETCH: Api = (9, 5);
const FIND_COORDINATOR: Api = (10, 2);
const INIT_PRODUCER_ID: Api = (22, 1);

const GROUPS: usize = 50_000;
const PARTITIONS: usize = 100;
const IDS: usize = 300_000;
const CONNECTIONS: usize = 64;

pub fn coordinator(address: &str) -> Result<String> {
    ask_for_coordinator(&mut Connection::open(address)?)
}

pub fn ask_for_coordinator(connection: &mut Connection) -> Result<String> {
    let mut request = Writer::request(FIND_COORDINATOR);
    request.string("any").i8(0);
    let mut answer = connection.ask(request)?;
    let _throttle = answer.i32()?;
    answer.success("FindCoordinator")?;
    let _message = answer.string()?;
    let _node = answer.i32()?;
    Ok(format!("{}:{}", answer.string()?, answer.i32()?))
}

fn group_name(number: usize) -> String {
    format!("nightly-report-{:016x}", (number as u64).wrapping_mul(0x9e37_79b9_7f4a_7c15))
}

/// They differ as those of a busy topic do, so that they are as hard to compress.
fn offset_of(group: usize, partition: usize) -> i64 {
    (1 << 30) + (((group * PARTITIONS + partition) as u64).wrapping_mul(0x9e37_79b9_7f4a_7c15) >> 40) as i64
}

fn commit(connection: &mut Connection, topic: &str, group: usize, partitions: usize) -> Result<()> {
    let mut request = Writer::request(OFFSET_COMMIT);
    request.string(&group_name(group)).i32(-1).string("").nullable(None);
    request.count(1).string(topic).count(partitions);
    for partition in 0..partitions {
        request.count(partition).i64(offset_of(group, partition)).i32(0).string("");
    }
    let mut answer = connection.ask(request)?;
    let _throttle = answer.i32()?;
    let _topics = answer.count()?;
    let _name = answer.string()?;
    for _ in 0..answer.count()? {
        let _partition = answer.i32()?;
        answer.success("OffsetCommit")?;
    }
    Ok(())
}

/// Fails unless the coordinator that `address` names has all offsets of the group.
fn check(address: &str, group: usize) -> Result<()> {
    let mut request = Writer::request(OFFSET_FETCH);
    request.string(&group_name(group)).i32(-1);
    let mut connection = Connection::open(&coordinator(address)?)?;
    let mut answer = connection.ask(request)?;
    let _throttle = answer.i32()?;
    ensure!(answer.count()? == 1, "the group has no offsets");
    let _name = answer.string()?;
    ensure!(answer.count()? == PARTITIONS, "the group lacks offsets");
    for _ in 0..PARTITIONS {
        let partition = answer.count()?;
        ensure!(answer.i64()? == offset_of(group, partition), "an offset has changed");
        let _epoch = answer.i32()?;
        let _metadata = answer.string()?;
        answer.success("OffsetFetch")?;
    }
    Ok(())
}

fn init(connection: &mut Connection, number: usize) -> Result<()> {
    let mut request = Writer::request(INIT_PRODUCER_ID);
    request.string(&format!("flink-sink-{}-{}", number % 200, number / 200)).i32(60_000);
    let mut answer = connection.ask(request)?;
    let _throttle = answer.i32()?;
    answer.success("InitProducerId")
}

fn fill(address: &str, topic: &str, groups: usize, ids: usize) -> Result<()> {
    let coordinator = coordinator(address)?;
    let work = |first: usize| {
        let mut connection = Connection::open(&coordinator)?;
        (first..groups)
            .step_by(CONNECTIONS)
            .try_for_each(|it| commit(&mut connection, topic, it, PARTITIONS))?;
        (first..ids).step_by(CONNECTIONS).try_for_each(|number| init(&mut connection, number))
    };
    in_threads((0..CONNECTIONS).collect(), work).map(drop)
}

/// One consumer commits ten offsets again and again.
fn commit_p99_millis(turn: &Turn, topic: &str) -> Result<f64> {
    let mut connection = Connection::open(&coordinator(&turn.cluster.addresses[0])?)?;
    let mut waits = Vec::new();
    let begun = Instant::now();
    while begun.elapsed().as_secs_f64() < turn.seconds * 5.0 {
        let sent = Instant::now();
        commit(&mut connection, topic, GROUPS, 10)?;
        waits.push(sent.elapsed());
    }
    waits.sort_unstable();
    Ok(waits[waits.len() * 99 / 100].as_secs_f64() * 1e3)
}

fn seconds_of(work: impl FnOnce() -> Result<()>) -> Result<f64> {
    let begun = Instant::now();
    work()?;
    Ok(begun.elapsed().as_secs_f64())
}

fn status(turn: &Turn, address: &str) -> Result<String> {
    output(Command::new(&turn.options.stonelogd).args(["status", "--strict", "--server", address]))
}

/// `divisor` 10 gives a tenth of the full size.
pub fn measure(turn: &mut Turn, divisor: usize) -> Result<()> {
    let topic = turn.create(PARTITIONS, &[])?.name;
    let address = turn.cluster.addresses[0].clone();
    let nodes = turn.cluster.addresses.len() as f64;
    let groups = GROUPS / divisor;
    turn.put("empty p99 ms", commit_p99_millis(turn, &topic)?);

    let memory = || turn.cluster.memory("RssAnon");
    let filling = || seconds_of(|| fill(&address, &topic, groups, IDS / divisor));
    let (seconds, highest) = peak(Duration::from_millis(50), memory, filling)?;
    turn.put("fill s", seconds);
    turn.put("fill MiB", highest / nodes);
    turn.put("full p99 ms", commit_p99_millis(turn, &topic)?);
    turn.put("full MiB", turn.cluster.memory("RssAnon")? / nodes);
    turn.put("status s", seconds_of(|| status(turn, &address).map(drop))?);

    restart(turn, groups - 1)?;
    let begun = Instant::now();
    let new = turn.cluster.add(Command::new(&turn.options.stonelogd))?;
    eventually("the join", || {
        let text = status(turn, &new)?;
        ensure!(!text.contains("joining") && !text.contains("WARNING"), "{text}");
        Ok(())
    })?;
    turn.put("join s", begun.elapsed().as_secs_f64());
    (0..groups).step_by(97).try_for_each(|group| eventually("a group's offsets", || check(&new, group)))
}

/// Kills the coordinator, and starts it again.
fn restart(turn: &mut Turn, group: usize) -> Result<()> {
    let addresses = turn.cluster.addresses.clone();
    let old = coordinator(&addresses[0])?;
    let node = addresses.iter().position(|address| *address == old).context("the coordinator is unknown")?;
    turn.cluster.processes[node].signal(libc::SIGKILL);
    turn.cluster.processes[node].0.wait()?;
    if let Some(other) = addresses.iter().find(|address| **address != old) {
        turn.put("coordinator s", seconds_of(|| eventually("a new coordinator", || check(other, group)))?);
    }
    let begun = Instant::now();
    turn.cluster.restart(node)?;
    eventually("the start", || check(&old, group))?;
    turn.put("start s", begun.elapsed().as_secs_f64());
    Ok(())
}
