//! Producers that commit ten records in three partitions, as fast as they can.
//!
//! A delay counts from the request to commit, until a consumer with `read_committed` has the records.

use std::collections::HashMap;
use std::time::{Duration, Instant};

use anyhow::{Context, Result, ensure};

use super::Turn;
use super::latency::percentile;
use crate::client::batch::{Body, Builder};
use crate::client::consumer::Consumer;
use crate::client::topic::{Leader, Topic};
use crate::client::transactor::Transactor;
use crate::payload::event;
use crate::system::joined;

/// The records of a transaction, for each partition.
const RECORDS: [usize; 3] = [4, 3, 3];
const RECORD_BYTES: usize = 100;

/// When each batch has arrived, by its producer, the number of its transaction, and its partition.
type Arrivals = HashMap<(i64, usize, usize), Instant>;

pub fn measure(turn: &mut Turn, producers: usize) -> Result<()> {
    let topic = turn.create(RECORDS.len(), &[])?;
    let bodies: Vec<Body> = RECORDS.into_iter().map(body).collect::<Result<_>>()?;
    let open = |number| Transactor::open(&topic, format!("{}-{number}", topic.name));
    let mut all: Vec<Transactor> = (0..producers).map(open).collect::<Result<_>>()?;
    if turn.server != "stonelogd" {
        let messages = if turn.server == "kafka-sync" { 1 } else { i64::MAX }.to_string();
        Topic { name: "__transaction_state".into(), ..topic.clone() }
            .set(&[("flush.messages", &messages)])?;
    }
    // The first half only warms up.
    let half = Duration::from_secs_f64(2.0 * turn.seconds);
    let (start, end) = (Instant::now() + half, Instant::now() + 2 * half);
    let (commits, arrivals) = std::thread::scope(|scope| {
        let readers: Vec<_> =
            topic.leaders.iter().map(|leader| scope.spawn(|| read(&topic, leader, &bodies, end))).collect();
        let writers: Vec<_> = all.iter_mut().map(|own| scope.spawn(|| write(own, &bodies, end))).collect();
        let commits = writers.into_iter().map(joined).collect::<Result<Vec<_>>>()?;
        anyhow::Ok((commits, readers.into_iter().map(joined).collect::<Result<Vec<_>>>()?))
    })?;
    let (arrivals, mut delays): (Arrivals, _) = (arrivals.into_iter().flatten().collect(), Vec::new());
    for (own, commits) in all.iter().zip(commits) {
        for (number, asked) in commits.into_iter().enumerate() {
            for partition in 0..RECORDS.len() {
                let arrived = arrivals
                    .get(&(own.identity.id, number, partition))
                    .context("a committed batch is missing")?;
                let delay =
                    arrived.checked_duration_since(asked).context("a batch has arrived before its commit")?;
                delays.extend((start..end).contains(&asked).then_some(delay.as_secs_f64() * 1e3));
            }
        }
    }
    ensure!(!delays.is_empty(), "no transaction was committed in time");
    turn.put("commits /s", (delays.len() / RECORDS.len()) as f64 / half.as_secs_f64());
    turn.put("p50 ms", percentile(&mut delays, 50));
    turn.put("p99 ms", percentile(&mut delays, 99));
    Ok(())
}

fn body(records: usize) -> Result<Body> {
    let mut builder = Builder::default();
    (0..records).for_each(|record| builder.push(None, &event(record, RECORD_BYTES)));
    Ok(builder.finish(false)?.transactional())
}

/// Returns when it has asked for each commit.
fn write(own: &mut Transactor, bodies: &[Body], end: Instant) -> Result<Vec<Instant>> {
    let mut commits = Vec::new();
    while Instant::now() < end {
        own.write(bodies)?;
        commits.push(Instant::now());
        own.commit()?;
    }
    Ok(commits)
}

fn read(topic: &Topic, leader: &Leader, bodies: &[Body], end: Instant) -> Result<Arrivals> {
    let (mut consumer, mut arrivals, mut last) = (Consumer::open(topic, leader)?, Arrivals::new(), end);
    consumer.is_read_committed = true;
    while last.elapsed() < Duration::from_secs(2) {
        consumer.poll(|partition, _, batch| {
            // A marker has no sequence number.
            let Ok(sequence) = usize::try_from(batch.sequence) else { return Ok(()) };
            let key = (batch.producer, sequence / RECORDS[partition], partition);
            ensure!(batch.has(&bodies[partition]), "a batch has changed");
            ensure!(arrivals.insert(key, Instant::now()).is_none(), "a batch has arrived twice");
            last = end.max(Instant::now());
            Ok(())
        })?;
    }
    Ok(arrivals)
}
