//! What idle partitions cost: memory, and processor time in a fetch that names them.

use std::time::Duration;

use anyhow::{Result, ensure};

use super::Turn;
use crate::client::batch::Builder;
use crate::client::consumer::Consumer;
use crate::client::producer::{IN_FLIGHT, Identity, Producer};
use crate::client::topic::{Leader, Topic};
use crate::payload::event;
use crate::plan::Shape;

/// Needs a server that has done nothing yet.
pub fn memory(turn: &mut Turn) -> Result<()> {
    std::thread::sleep(Duration::from_secs_f64(turn.seconds / 2.0));
    turn.put("empty MiB", turn.cluster.memory("RssAnon")?);
    turn.put("empty RSS MiB", turn.cluster.memory("VmRSS")?);
    let topic = turn.create(1000, &[])?;
    std::thread::sleep(Duration::from_secs_f64(turn.seconds * 3.0));
    turn.put("1000 partitions MiB", turn.cluster.memory("RssAnon")?);
    turn.put("1000 partitions RSS MiB", turn.cluster.memory("VmRSS")?);
    fill(&topic, turn.bytes)?;
    // Idle threads end after ten seconds.
    std::thread::sleep(Duration::from_secs_f64(turn.seconds * 7.5));
    turn.put("used partitions MiB", turn.cluster.memory("RssAnon")?);
    turn.put("used partitions RSS MiB", turn.cluster.memory("VmRSS")?);
    Ok(())
}

/// Spreads `bytes` over all partitions, in batches of 16 KiB.
fn fill(topic: &Topic, bytes: usize) -> Result<()> {
    let (address, body) = (topic.first_leader(), &Shape::parse("1k-16k-1")?.bodies()?[0]);
    let mut producer = Producer::open(address, &topic.name, Identity::new(address)?)?;
    let requests = topic.leaders[0].partitions.chunks(50).cycle();
    for partitions in requests.take(bytes / (50 * body.bytes.len())) {
        producer.send(partitions.iter().map(|&partition| (partition, body)))?;
        producer.drain_to(IN_FLIGHT - 1)?;
    }
    producer.drain_to(0)
}

/// One record at a time goes to partition 0, while a consumer waits for it.
pub fn wide_fetch(turn: &mut Turn) -> Result<()> {
    let mut topic = turn.create(501, &[])?;
    let address = topic.first_leader().to_string();
    let mut producer = Producer::open(&address, &topic.name, Identity::new(&address)?)?;
    let mut builder = Builder::default();
    builder.push(None, &event(0, 100));
    let (body, records) = (builder.finish(false)?, (turn.seconds * 500.0) as usize + 1);
    for idle in [0, 500] {
        let mut consumer =
            Consumer::open(&topic, &Leader { address: address.clone(), partitions: (0..=idle).collect() })?;
        let mut exchange = || {
            let end = consumer.offsets[0] + 1;
            consumer.send()?;
            producer.send([(0, &body)].into_iter())?;
            producer.drain_to(0)?;
            let check = |_, _, batch: &crate::client::batch::Batch| {
                ensure!(batch.has(&body), "the batch has changed");
                Ok(())
            };
            consumer.receive(check)?;
            if consumer.offsets[0] < end {
                consumer.poll(check)?;
            }
            ensure!(consumer.offsets[0] == end, "an acknowledged record does not arrive");
            Ok(())
        };
        // The first half only warms up.
        (0..records).try_for_each(|_| exchange())?;
        let ((), cost) = turn.meter(&format!("{idle}-idle"), || (0..records).try_for_each(|_| exchange()))?;
        turn.put(&format!("{idle} idle ms"), cost.server_seconds * 1e3 / records as f64);
        topic.starts[0] = consumer.offsets[0];
    }
    Ok(())
}
