//! Small records to many partitions, as most applications send them.
//!
//! In `spread`, a wait counts from when the record was due, not from when it was sent. So a stall counts
//! for every record that it holds up.

use std::collections::BTreeMap;
use std::ops::Range;
use std::sync::mpsc::sync_channel;
use std::time::{Duration, Instant};

use anyhow::{Result, ensure};

use super::latency::percentile;
use super::{Cost, Turn};
use crate::client::batch::Builder;
use crate::client::consumer::Consumer;
use crate::client::producer::{IN_FLIGHT, Identity, Producer};
use crate::client::topic::{Leader, Topic};
use crate::payload::{event, scatter};
use crate::plan::USUAL_RATE;
use crate::system::{in_threads, joined};

const RECORD_BYTES: usize = 200;
const SPREAD_PRODUCERS: usize = 8;
/// The row `first` measures this time, and `spread` leaves it out.
const WARM_UP: Duration = Duration::from_secs(4);
const WAITING_PRODUCERS: usize = 16;
const WAITING_PARTITIONS: usize = 8;

/// Eight producers with `linger.ms=0` send each record to a random partition.
pub fn spread(turn: &mut Turn, partitions: usize, rate: usize) -> Result<()> {
    let topic = turn.create(partitions, &[])?;
    // Long enough for the server's work that comes every ten seconds.
    let length = WARM_UP + Duration::from_secs_f64(6.0 * turn.seconds);
    let (all, cost) = send_spread(turn, "spread", &topic, length, rate)?;
    let mut waits = due_within(&all, WARM_UP..length);
    turn.put("wait p50 ms", percentile(&mut waits, 50));
    turn.put("wait p99 ms", percentile(&mut waits, 99));
    turn.put("processor µs", cost.server_seconds * 1e6 / all.len() as f64);
    Ok(())
}

/// The load of [`spread`], from when each partition has taken one record. Needs a new server.
pub fn first_seconds(turn: &mut Turn) -> Result<()> {
    let begun = Instant::now();
    let mut topic = turn.create(200, &[])?;
    measure_first(turn, "creation", &topic, begun)?;
    for (phase, signal) in [("restart", libc::SIGTERM), ("kill", libc::SIGKILL)] {
        turn.cluster.processes[0].signal(signal);
        turn.cluster.processes[0].0.wait()?;
        let begun = Instant::now();
        turn.cluster.restart(0)?;
        topic.wait_until_ready(&turn.cluster.addresses[0])?;
        measure_first(turn, phase, &topic, begun)?;
    }
    Ok(())
}

fn measure_first(turn: &mut Turn, phase: &str, topic: &Topic, begun: Instant) -> Result<()> {
    turn.put(&format!("{phase} ready s"), begun.elapsed().as_secs_f64());
    let (all, _) = send_spread(turn, phase, topic, WARM_UP, USUAL_RATE)?;
    let second = Duration::from_secs(1);
    turn.put(&format!("{phase} first p99 ms"), percentile(&mut due_within(&all, Duration::ZERO..second), 99));
    turn.put(&format!("{phase} next p99 ms"), percentile(&mut due_within(&all, second..WARM_UP), 99));
    Ok(())
}

/// How long one record has waited.
#[derive(Clone)]
struct Wait {
    due: Duration,
    millis: f64,
}

fn due_within(waits: &[Wait], time: Range<Duration>) -> Vec<f64> {
    waits.iter().filter(|wait| time.contains(&wait.due)).map(|wait| wait.millis).collect()
}

fn send_spread(
    turn: &Turn,
    phase: &str,
    topic: &Topic,
    length: Duration,
    rate: usize,
) -> Result<(Vec<Wait>, Cost)> {
    let partitions = topic.starts.len();
    let identities = (0..SPREAD_PRODUCERS).map(|_| Identity::new(topic.first_leader()));
    let identities = identities.collect::<Result<Vec<_>>>()?;
    let period = Duration::from_secs(1).div_f64(rate as f64);
    let count = length.div_duration_f64(period) as usize;

    let mut connections = Vec::new();
    for (producer, identity) in identities.into_iter().enumerate() {
        for leader in &topic.leaders {
            let is_for_leader =
                |record: &usize| leader.partitions.contains(&partition_of(*record, partitions));
            let records: Vec<usize> =
                (producer..count).step_by(SPREAD_PRODUCERS).filter(is_for_leader).collect();
            connections.push((Producer::open(&leader.address, &topic.name, identity)?, records));
        }
    }
    let (waits, cost) = turn.meter(phase, || {
        let begun = Instant::now();
        in_threads(connections, |(producer, records)| {
            send_when_due(producer, &records, partitions, begun, period)
        })
    })?;
    verify(topic, count)?;
    Ok((waits.concat(), cost))
}

fn partition_of(record: usize, partitions: usize) -> usize {
    scatter(record as u64) as usize % partitions
}

/// Each request has all records that are due.
fn send_when_due(
    mut producer: Producer,
    records: &[usize],
    partitions: usize,
    begun: Instant,
    period: Duration,
) -> Result<Vec<Wait>> {
    const MOST_IN_A_REQUEST: usize = 2000;
    let due = |record: usize| period * record as u32;
    let mut receive = producer.receiver()?;
    std::thread::scope(|scope| {
        // One more request is open in each of the two threads.
        let (open, requests) = sync_channel::<&[usize]>(IN_FLIGHT - 2);
        let receiver = scope.spawn(move || {
            let mut waits = Vec::new();
            for request in requests {
                receive()?;
                for due in request.iter().map(|record| due(*record)) {
                    waits.push(Wait { due, millis: (begun + due).elapsed().as_secs_f64() * 1e3 });
                }
            }
            Ok(waits)
        });
        let mut unsent = records;
        while let Some(first) = unsent.first() {
            std::thread::sleep(due(*first).saturating_sub(begun.elapsed()));
            let now = begun.elapsed();
            let count = unsent.partition_point(|record| due(*record) <= now).clamp(1, MOST_IN_A_REQUEST);
            let (request, later) = unsent.split_at(count);
            send(&mut producer, request, partitions)?;
            if open.send(request).is_err() {
                break;
            }
            unsent = later;
        }
        drop(open);
        joined(receiver)
    })
}

fn send(producer: &mut Producer, records: &[usize], partitions: usize) -> Result<()> {
    let mut builders = BTreeMap::<usize, Builder>::new();
    for record in records {
        push(builders.entry(partition_of(*record, partitions)).or_default(), *record);
    }
    let mut bodies = Vec::new();
    for (partition, builder) in builders {
        bodies.push((partition, builder.finish(false)?));
    }
    producer.send(bodies.iter().map(|(partition, body)| (*partition, body)))
}

/// The key says which value the record must have.
fn push(builder: &mut Builder, record: usize) {
    builder.push(Some(&(record as u64).to_be_bytes()), &event(record, RECORD_BYTES));
}

/// Sixteen producers each send one record, and wait for its answer before they send the next.
pub fn waiting(turn: &mut Turn) -> Result<()> {
    let topic = turn.create(WAITING_PARTITIONS, &[])?;
    let mut producers = Vec::new();
    for number in 0..WAITING_PRODUCERS {
        let partition = number % WAITING_PARTITIONS;
        let leader = topic.leaders.iter().find(|leader| leader.partitions.contains(&partition));
        let address = leader.map_or(topic.first_leader(), |leader| &leader.address);
        producers.push((Producer::open(address, &topic.name, Identity::new(address)?)?, partition));
    }
    let length = Duration::from_secs_f64(2.0 * turn.seconds);
    let (counts, cost) = turn.meter("waiting", || {
        let begun = Instant::now();
        in_threads(producers, |(mut producer, partition)| {
            let mut builder = Builder::default();
            push(&mut builder, partition);
            let body = builder.finish(false)?;
            while begun.elapsed() < length {
                producer.send([(partition, &body)].into_iter())?;
                producer.receive()?;
            }
            Ok(producer.sent_to(partition))
        })
    })?;
    let count = counts.iter().sum();
    verify(&topic, count)?;
    turn.put("waiting records/s", count as f64 / cost.seconds);
    turn.put("processor µs", cost.server_seconds * 1e6 / count as f64);
    Ok(())
}

/// Reads the topic, which must have `count` intact records.
fn verify(topic: &Topic, count: usize) -> Result<()> {
    let found: usize = in_threads(topic.leaders.iter().collect(), |leader| read(topic, leader))?.iter().sum();
    ensure!(found == count, "{count} records were acknowledged, but the topic has {found}");
    Ok(())
}

fn read(topic: &Topic, leader: &Leader) -> Result<usize> {
    let mut consumer = Consumer::open(topic, leader)?;
    let mut found = 0;
    loop {
        let before = found;
        consumer.poll(|_, _, batch| {
            batch.records(|_, key, value| {
                let record = u64::from_be_bytes(key.try_into()?) as usize;
                ensure!(value == event(record, RECORD_BYTES), "a record has changed");
                found += 1;
                Ok(())
            })
        })?;
        if found == before {
            return Ok(found);
        }
    }
}
