//! What compaction costs. The rows see it only as a client does, and by the files of the server.
//!
//! The key and the value of a record follow from its number, so the result of a pass can be verified.

use std::sync::atomic::{AtomicBool, Ordering::Relaxed};
use std::thread::sleep;
use std::time::{Duration, Instant};

use anyhow::{Context, Result, ensure};

use super::latency::{KEY, paced, percentile};
use super::{Turn, peak};
use crate::client::batch::Builder;
use crate::client::consumer::Consumer;
use crate::client::producer::{IN_FLIGHT, Identity, Producer};
use crate::client::topic::{AGE_MILLIS, Topic};
use crate::payload::{event, scatter};
use crate::system::{allocated_bytes, joined, sync_filesystem};

/// Kafka never compacts its newest segment. So the records get old timestamps, and the first new
/// record begins another segment.
const OLD: [(&str, &str); 2] = [("segment.ms", "3600000"), ("retention.ms", "-1")];
const COMPACT: (&str, &str) = ("cleanup.policy", "compact");
/// stonelogd measures `segment.ms` by its own clock, so old timestamps do not help there.
const SOON: (&str, &str) = ("segment.ms", "5000");
/// Both servers rest for longer than that.
const REST: Duration = Duration::from_secs(6);
const PATIENCE: Duration = Duration::from_secs(90);

/// A sequence of records. The first ones have each key once, and the others update random keys.
struct Updates {
    keys: usize,
    records: usize,
    values: Vec<Vec<u8>>,
}

impl Updates {
    fn new(keys: usize, records: usize, value_bytes: usize) -> Updates {
        Updates { keys, records, values: (0..1009).map(|number| event(number, value_bytes)).collect() }
    }

    /// The last two records have the same key. So a pass is complete when the first of them is gone.
    fn key(&self, number: usize) -> usize {
        let number = number.min(self.records - 2);
        if number < self.keys { number } else { scatter(number as u64) as usize % self.keys }
    }

    fn value(&self, number: usize) -> &[u8] {
        &self.values[number % self.values.len()]
    }

    /// Sends all records in batches of about 256 KiB, at no more than `rate` bytes a second.
    fn write(&self, topic: &Topic, age_millis: i64, rate: f64) -> Result<()> {
        let mut producer =
            Producer::open(topic.first_leader(), &topic.name, Identity::new(topic.first_leader())?)?;
        producer.age_millis = age_millis;
        let (length, begun) = (self.values[0].len(), Instant::now());
        let step = (256 << 10) / (length + 16);
        for first in (0..self.records).step_by(step) {
            sleep(Duration::from_secs_f64((first * length) as f64 / rate).saturating_sub(begun.elapsed()));
            let mut builder = Builder::default();
            for number in first..self.records.min(first + step) {
                builder.push(Some(&self.key(number).to_be_bytes()), self.value(number));
            }
            producer.send([(0, &builder.finish(false)?)].into_iter())?;
            producer.drain_to(IN_FLIGHT - 1)?;
        }
        producer.drain_to(0)
    }

    fn wait_for_pass(&self, topic: &Topic) -> Result<()> {
        let (mut consumer, begun) = (Consumer::open(topic, &topic.leaders[0])?, Instant::now());
        let replaced = topic.starts[0] + self.records as i64 - 2;
        loop {
            let (mut old, mut new) = (false, false);
            consumer.offsets[0] = replaced;
            consumer.poll(|_, _, batch| {
                batch.records(|offset, _, _| {
                    (old, new) = (old || offset == replaced, new || offset > replaced);
                    Ok(())
                })
            })?;
            if new && !old {
                return Ok(());
            }
            ensure!(begun.elapsed() < PATIENCE, "the topic is not compacted after {PATIENCE:?}");
            sleep(Duration::from_millis(100));
        }
    }

    /// Checks that the topic has the last record of each key, at its offset. Returns how many older
    /// records it has too.
    fn verify(&self, topic: &Topic) -> Result<usize> {
        let mut last = vec![0; self.keys];
        (0..self.records).for_each(|number| last[self.key(number)] = number);
        let (mut consumer, begun) = (Consumer::open(topic, &topic.leaders[0])?, Instant::now());
        let (mut next, mut live, mut older) = (0, 0, 0);
        while next < self.records {
            consumer.poll(|_, due, batch| {
                batch.records(|offset, key, value| {
                    if offset >= due && key != KEY {
                        let number = (offset - topic.starts[0]) as usize;
                        let same = key == self.key(number).to_be_bytes() && value == self.value(number);
                        ensure!(same && number >= next, "the record at {offset} has changed or moved");
                        *(if last[self.key(number)] == number { &mut live } else { &mut older }) += 1;
                        next = number + 1;
                    }
                    Ok(())
                })
            })?;
            ensure!(begun.elapsed() < PATIENCE, "the last record does not arrive");
        }
        ensure!(live == self.keys, "only {live} of {} keys have their last value", self.keys);
        Ok(older)
    }

    fn verify_compacted(&self, topic: &Topic) -> Result<()> {
        let older = self.verify(topic)?;
        ensure!(older == 0, "the pass has left {older} replaced records");
        Ok(())
    }
}

/// One pass over `--megabytes`, of which a quarter survives, while a producer writes to the topic.
pub fn pass(turn: &mut Turn) -> Result<()> {
    let (topic, records) = (turn.create(1, &OLD)?, turn.bytes / 1024);
    let updates = Updates::new(records / 4, records, 1024);
    updates.write(&topic, AGE_MILLIS, f64::INFINITY)?;
    sync_filesystem(&turn.cluster.data())?;
    let begun = Instant::now();
    let mut before = paced(&topic, begun, |_| begun.elapsed() > REST)?;
    let done = AtomicBool::new(false);
    let (mut during, cost) = std::thread::scope(|scope| {
        let producer = scope.spawn(|| paced(&topic, Instant::now(), |_| done.load(Relaxed)));
        let outcome =
            turn.meter("pass", || topic.set(&[COMPACT, SOON]).and_then(|()| updates.wait_for_pass(&topic)));
        done.store(true, Relaxed);
        anyhow::Ok((joined(producer).context("producing during the pass")?, outcome?.1))
    })?;
    updates.verify_compacted(&topic)?;
    turn.put("pass MB", (records * 1024) as f64 / 1e6);
    turn.put("pass s", cost.seconds);
    turn.put("pass processor s", cost.server_seconds);
    turn.put("p99 ms before", percentile(&mut before, 99));
    turn.put("p99 ms during", percentile(&mut during, 99));
    Ok(())
}

/// Compacts one key for each 100 bytes of `--megabytes`. A tenth of them have been updated.
pub fn keys(turn: &mut Turn) -> Result<()> {
    // Kafka needs several passes, and would not begin the later ones with its default ratio.
    let topic = turn.create(1, &[OLD[0], OLD[1], ("min.cleanable.dirty.ratio", "0")])?;
    let keys = turn.bytes / 100;
    let updates = Updates::new(keys, keys + keys / 10, 16);
    updates.write(&topic, AGE_MILLIS, f64::INFINITY)?;
    paced(&topic, Instant::now(), |_| true)?;
    sleep(REST);
    let ((), cost) =
        turn.meter("keys", || topic.set(&[COMPACT, SOON]).and_then(|()| updates.wait_for_pass(&topic)))?;
    updates.verify_compacted(&topic)?;
    turn.put("keys count", keys as f64);
    turn.put("keys s", cost.seconds);
    turn.put("keys MiB", cost.memory);
    Ok(())
}

/// Updates a fixed set of keys at 100 MB/s, until the topic has got ten times its live data.
pub fn updates(turn: &mut Turn) -> Result<()> {
    let data = turn.cluster.data();
    let empty = allocated_bytes(&data);
    // This is the size of the segments of stonelogd.
    let topic = turn.create(1, &[COMPACT, ("segment.bytes", "67108864")])?;
    let keys = turn.bytes * 15 / 100 / 1024;
    let (updates, sample) = (Updates::new(keys, keys * 10, 1024), || Ok(allocated_bytes(&data) - empty));
    let ((), most) = peak(Duration::from_millis(100), sample, || updates.write(&topic, 0, 100e6))?;
    updates.verify(&topic)?;
    turn.put("live MB", (keys * 1024) as f64 / 1e6);
    turn.put("disk MB", most / 1e6);
    Ok(())
}
