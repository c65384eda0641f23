//! How long a partition takes no records after its leader is killed or frozen.
//!
//! The client asks another node for the leader every few milliseconds, so the time is the cluster's own.

use std::thread::sleep;
use std::time::{Duration, Instant};

use anyhow::{Context, Result, ensure};

use super::Turn;
use crate::client::batch::{Body, Builder};
use crate::client::producer::{Identity, Producer};
use crate::client::topic::{self, Topic};
use crate::payload::event;

const FAULTS: usize = 3;
const PATIENCE: Duration = Duration::from_secs(30);
/// The time for a node to catch up, and to get its partition back.
const REST: Duration = Duration::from_secs(2);

pub fn measure(turn: &mut Turn) -> Result<()> {
    let mut topic = turn.create(1, &[])?;
    let mut builder = Builder::default();
    builder.push(None, &event(0, 100));
    let body = builder.finish(false)?;
    for _ in 0..FAULTS {
        for (figure, signal) in [("kill s", libc::SIGKILL), ("freeze s", libc::SIGSTOP)] {
            let seconds = interrupt(turn, &mut topic, &body, signal)?;
            turn.put(figure, seconds);
        }
    }
    Ok(())
}

/// Sends the signal to the leader, and returns the seconds until the next record is acknowledged.
fn interrupt(turn: &mut Turn, topic: &mut Topic, body: &Body, signal: i32) -> Result<f64> {
    sleep(REST);
    topic.find_leaders()?;
    let (leader, addresses) = (topic.first_leader(), turn.cluster.addresses.clone());
    let node = addresses.iter().position(|address| address == leader).context("the leader is unknown")?;
    let other = &addresses[(node + 1) % addresses.len()];
    let [before, after] = [Identity::new(other)?, Identity::new(other)?];
    append(leader, &topic.name, before, body)?;
    let begun = Instant::now();
    turn.cluster.processes[node].signal(signal);
    loop {
        let leaders = topic::partitions(other, &topic.name).map(topic::by_leader).unwrap_or_default();
        let successor = leaders.first().filter(|successor| successor.address != leader);
        if successor.is_some_and(|successor| append(&successor.address, &topic.name, after, body).is_ok()) {
            break;
        }
        ensure!(begun.elapsed() < PATIENCE, "the partition has no new leader after {PATIENCE:?}");
        sleep(Duration::from_millis(5));
    }
    let seconds = begun.elapsed().as_secs_f64();
    turn.cluster.processes[node].signal(libc::SIGKILL);
    turn.cluster.processes[node].0.wait()?;
    turn.cluster.restart(node)?;
    Ok(seconds)
}

fn append(address: &str, topic: &str, identity: Identity, body: &Body) -> Result<()> {
    let mut producer = Producer::open(address, topic, identity)?;
    producer.send([(0, body)].into_iter())?;
    producer.drain_to(0)
}
