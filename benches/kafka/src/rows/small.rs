//! Small records to many partitions, as most applications send them.
//!
//! In `spread`, a wait counts from when the record was due, not from when it was sent. So a stall counts
//! for every record that it holds up.

use std::collections::BTreeMap;
use std::sync::mpsc::sync_channel;
use std::time::{Duration, Instant};

use anyhow::{Result, ensure};

use super::Turn;
use super::latency::percentile;
use crate::client::batch::Builder;
use crate::client::consumer::Consumer;
use crate::client::producer::{IN_FLIGHT, Identity, Producer};
use crate::client::topic::{Leader, Topic};
use crate::payload::{event, scatter};
use crate::system::{in_threads, joined};

const RECORD_BYTES: usize = 200;
const SPREAD_PRODUCERS: usize = 8;
/// Between two records of all producers together: 5,000 a second.
const PERIOD: Duration = Duration::from_micros(200);
/// The first records to a partition create files.
const WARM_UP: Duration = Duration::from_secs(4);
const WAITING_PRODUCERS: usize = 16;
const WAITING_PARTITIONS: usize = 8;

/// Eight producers with `linger.ms=0` send each record to a random partition.
pub fn spread(turn: &mut Turn, partitions: usize) -> Result<()> {
    let topic = turn.create(partitions, &[])?;
    let identities = (0..SPREAD_PRODUCERS).map(|_| Identity::new(topic.first_leader()));
    let identities = identities.collect::<Result<Vec<_>>>()?;
    // Long enough for the server's work that comes every ten seconds.
    let length = WARM_UP + Duration::from_secs_f64(6.0 * turn.seconds);
    let count = length.div_duration_f64(PERIOD) as usize;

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
    let (waits, cost) = turn.meter("spread", || {
        let begun = Instant::now();
        in_threads(connections, |(producer, records)| send_when_due(producer, &records, partitions, begun))
    })?;
    verify(&topic, count)?;

    let mut waits = waits.concat();
    turn.put("wait p50 ms", percentile(&mut waits, 50));
    turn.put("wait p99 ms", percentile(&mut waits, 99));
    turn.put("processor µs", cost.server_seconds * 1e6 / count as f64);
    Ok(())
}

fn partition_of(record: usize, partitions: usize) -> usize {
    scatter(record as u64) as usize % partitions
}

/// Each request has all records that are due. Returns the milliseconds that those after the warm-up waited.
fn send_when_due(
    mut producer: Producer,
    records: &[usize],
    partitions: usize,
    begun: Instant,
) -> Result<Vec<f64>> {
    const MOST_IN_A_REQUEST: usize = 2000;
    let due = |record: usize| PERIOD * record as u32;
    let mut receive = producer.receiver()?;
    std::thread::scope(|scope| {
        // One more request is open in each of the two threads.
        let (open, requests) = sync_channel::<&[usize]>(IN_FLIGHT - 2);
        let receiver = scope.spawn(move || {
            let mut waits = Vec::new();
            for request in requests {
                receive()?;
                let measured = request.iter().map(|record| due(*record)).filter(|due| *due >= WARM_UP);
                waits.extend(measured.map(|due| (begun + due).elapsed().as_secs_f64() * 1e3));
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
