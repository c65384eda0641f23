//! Whether 1,000 new partitions keep their leaders while other work takes most of the processor.
//!
//! Each election raises the epoch of a partition, and so does each leader that moves for balance.

use std::sync::atomic::{AtomicBool, Ordering::Relaxed};
use std::thread::{available_parallelism, sleep};
use std::time::{Duration, Instant};

use anyhow::{Result, ensure};

use super::Turn;
use crate::client::batch::Builder;
use crate::client::producer::{Identity, Producer};
use crate::client::topic::{self, Leader};
use crate::payload::event;
use crate::system::eventually;

const PARTITIONS: usize = 1000;
const THREADS_PER_CORE: usize = 2;
const TOPIC: &str = "busy";

pub fn measure(turn: &mut Turn) -> Result<()> {
    let (done, threads) = (AtomicBool::new(false), THREADS_PER_CORE * available_parallelism()?.get());
    std::thread::scope(|scope| {
        for _ in 0..threads {
            scope.spawn(|| (0_u64..).find(|_| done.load(Relaxed)));
        }
        let outcome = create_and_append(turn);
        done.store(true, Relaxed);
        outcome
    })
}

fn create_and_append(turn: &mut Turn) -> Result<()> {
    let (address, begun) = (turn.cluster.addresses[0].clone(), Instant::now());
    topic::create(&address, TOPIC, PARTITIONS, turn.cluster.addresses.len(), &[])?;
    let (mut written, mut refused) = (vec![false; PARTITIONS], vec![false; PARTITIONS]);
    // Like a client, this sends to a partition as soon as Metadata names its leader.
    eventually("appending to each partition", || {
        let due = topic::partitions(&address, TOPIC)?.into_iter().filter(|it| !written[it.index]);
        for leader in topic::by_leader(due) {
            append(&leader)?.into_iter().for_each(|partition| written[partition] = true);
            leader.partitions.iter().for_each(|&partition| refused[partition] |= !written[partition]);
        }
        ensure!(!written.contains(&false), "a partition has no record");
        Ok(())
    })?;
    turn.put("first s", begun.elapsed().as_secs_f64());
    turn.put("first refused", refused.iter().filter(|&&refused| refused).count() as f64);
    let (epochs, begun) = (sum_of_epochs(&address)?, Instant::now());
    turn.put("first changes", epochs);
    turn.put("first most led", most_led(&address)?);
    let (mut appends, mut accepted) = (0, 0);
    while begun.elapsed().as_secs_f64() < turn.seconds * 10.0 {
        appends += PARTITIONS;
        for leader in topic::by_leader(topic::partitions(&address, TOPIC)?) {
            accepted += append(&leader)?.len();
        }
        sleep(Duration::from_secs(1));
    }
    turn.put("later appends", appends as f64);
    turn.put("later refused", (appends - accepted) as f64);
    turn.put("later changes", sum_of_epochs(&address)? - epochs);
    turn.put("later most led", most_led(&address)?);
    Ok(())
}

/// Sends one record to each partition of the leader, once. Returns the partitions that took it.
fn append(leader: &Leader) -> Result<Vec<usize>> {
    let mut builder = Builder::default();
    builder.push(None, &event(0, 100));
    let body = builder.finish(false)?;
    let mut producer = Producer::open(&leader.address, TOPIC, Identity::new(&leader.address)?)?;
    producer.send(leader.partitions.iter().map(|&partition| (partition, &body)))?;
    producer.receive_accepted()
}

/// The most partitions that one node leads. If this falls, leaders have moved for balance.
fn most_led(address: &str) -> Result<f64> {
    let leaders = topic::by_leader(topic::partitions(address, TOPIC)?);
    Ok(leaders.iter().map(|leader| leader.partitions.len()).max().unwrap_or(0) as f64)
}

/// The first leader of a partition has the epoch 0.
fn sum_of_epochs(address: &str) -> Result<f64> {
    eventually("asking for the epochs", || {
        let partitions = topic::partitions(address, TOPIC)?;
        ensure!(partitions.iter().all(|partition| partition.epoch >= 0), "a partition has no leader");
        Ok(partitions.iter().map(|partition| f64::from(partition.epoch)).sum())
    })
}
