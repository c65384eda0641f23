//! Producers fill a topic as fast as they can, and consumers read it.
//!
//! The producer, the partition and the sequence number decide which body a batch has. So a consumer
//! can compare every byte with what was sent, at the cost of a `memcmp`.

use std::sync::atomic::{AtomicBool, AtomicUsize, Ordering::Relaxed};
use std::time::{Duration, Instant};

use anyhow::{Context, Result, ensure};

use super::Turn;
use crate::client::batch::{Batch, Body, Builder, HEADER};
use crate::client::consumer::Consumer;
use crate::client::is_retriable;
use crate::client::producer::{IN_FLIGHT, Identity, Producer};
use crate::client::topic::{self, Leader, Topic};
use crate::payload::event;
use crate::plan::Shape;
use crate::system::{eventually, evict, in_threads};

/// The Java client's `max.request.size`.
const REQUEST_BYTES: usize = 1 << 20;
const PATIENCE: Duration = Duration::from_secs(20);
const FORGETTING: Duration = Duration::from_secs(2);

impl Shape {
    /// Different bodies with the same number of records.
    pub fn bodies(&self) -> Result<Vec<Body>> {
        // A record has up to 11 bytes around its value.
        let count = self.batch.map_or(1, |bytes| bytes.saturating_sub(HEADER) / (self.record + 11)).max(1);
        let body = |index: usize| {
            let mut builder = Builder::default();
            (0..count).for_each(|record| builder.push(None, &event(index * count + record, self.record)));
            builder.finish(self.zstd)
        };
        (0..((1 << 20) / (count * self.record)).clamp(3, 64)).map(body).collect()
    }
}

/// What a topic holds.
struct Content {
    topic: Topic,
    bodies: Vec<Body>,
    producers: Vec<i64>,
    /// The offset after the last acknowledged record of each partition.
    ends: Vec<i64>,
}

fn prepare(turn: &mut Turn, shape: Shape) -> Result<(Content, Vec<Identity>)> {
    let topic = turn.create(shape.partitions, &[])?;
    let identities = (0..turn.options.clients).map(|_| Identity::new(topic.first_leader()));
    let identities = identities.collect::<Result<Vec<_>>>()?;
    let producers = identities.iter().map(|identity| identity.id).collect();
    let content = Content { bodies: shape.bodies()?, producers, ends: topic.starts.clone(), topic };
    Ok((content, identities))
}

pub fn measure(turn: &mut Turn, shape: Shape) -> Result<()> {
    let (mut content, identities) = prepare(turn, shape)?;
    let time = Duration::from_secs_f64(turn.seconds);
    let (filled, cost) = turn.meter("produce", || content.fill(shape, &identities, turn.bytes, time))?;
    turn.put_rates("produce", filled.records, shape.record, &cost);
    turn.put("produce retries", filled.retries as f64);
    let sent = filled.bytes;
    let read_once = |content: &Content| {
        in_threads(content.topic.leaders.iter().collect(), |leader| content.read(leader, None))
    };
    let records = |reads: &[Read]| reads.iter().map(|read| read.records).sum();
    let reads = content.with_leaders(read_once)?;
    turn.put("wire", reads.iter().map(|read| read.wire).sum::<usize>() as f64 / sent as f64);
    // Syncing makes no difference to consumers.
    if turn.server == "kafka-sync" {
        return Ok(());
    }
    let time = Some(Duration::from_secs_f64(turn.seconds / 2.0));
    let (reads, cost) = content.with_leaders(|content| {
        let consumers = (0..turn.options.clients).flat_map(|_| &content.topic.leaders).collect();
        turn.meter("consume", || in_threads(consumers, |leader| content.read(leader, time)))
    })?;
    turn.put_rates("consume", records(&reads), shape.record, &cost);
    if shape.cold {
        let ((reads, cost), from_disk) = content.with_leaders(|content| {
            // stonelogd keeps the newest records in memory for a while.
            std::thread::sleep(FORGETTING);
            evict(&turn.cluster.data(), &turn.cluster.pids())?;
            let before = turn.cluster.bytes_from_disk()?;
            Ok((turn.meter("cold", || read_once(content))?, turn.cluster.bytes_from_disk()? - before))
        })?;
        turn.put("cold share from disk", from_disk / sent as f64);
        // Otherwise the server had the records in its own memory, or in maps that could not be evicted.
        if from_disk > 0.75 * sent as f64 {
            turn.put_rates("cold", records(&reads), shape.record, &cost);
        }
    }
    Ok(())
}

/// A follower is down while `--megabytes` arrive. Its time runs from its start until it is in sync.
/// Both the follower and the consumer that it is compared with get the records from the leader's disk.
pub fn catch_up(turn: &mut Turn) -> Result<()> {
    let shape = Shape::parse("1k-1m-1")?;
    let (mut content, identities) = prepare(turn, shape)?;
    let (leader, name) = (content.topic.first_leader().to_string(), content.topic.name.clone());
    let follower =
        turn.cluster.addresses.iter().position(|address| *address != leader).context("no follower")?;
    let wait_for = |in_sync: bool| {
        eventually("waiting for the in-sync replicas to change", || {
            let partitions = topic::partitions(&leader, &name)?;
            ensure!(partitions.iter().all(|it| it.all_in_sync == in_sync), "they are as before");
            Ok(())
        })
    };
    turn.cluster.processes[follower].terminate()?;
    wait_for(false)?;
    let megabytes = content.fill(shape, &identities, turn.bytes, Duration::from_secs(60))?.bytes as f64 / 1e6;
    let mut running = turn.cluster.pids();
    running.remove(follower);
    std::thread::sleep(FORGETTING);
    evict(&turn.cluster.data(), &running)?;
    let begun = Instant::now();
    turn.cluster.restart(follower)?;
    wait_for(true)?;
    turn.put("follower MB/s", megabytes / begun.elapsed().as_secs_f64());
    let seconds = content.with_leaders(|content| {
        std::thread::sleep(FORGETTING);
        evict(&turn.cluster.data(), &turn.cluster.pids())?;
        Ok(turn.meter("scan", || content.read(&content.topic.leaders[0], None))?.1.seconds)
    })?;
    turn.put("scan MB/s", megabytes / seconds);
    Ok(())
}

/// How far one producer has come in one partition, in records.
#[derive(Default)]
struct Progress {
    acknowledged: AtomicUsize,
    sent: AtomicUsize,
}

/// What the threads of the producers share.
struct Writing {
    /// For each producer, and in it for each partition.
    progress: Vec<Vec<Progress>>,
    bytes: AtomicUsize,
    most_bytes: usize,
    end: Instant,
    refused: AtomicBool,
}

struct Filled {
    records: usize,
    /// The bytes of all batches.
    bytes: usize,
    retries: usize,
}

struct Read {
    records: usize,
    wire: usize,
}

impl Content {
    /// Produces until the bytes or the time are used up. If a leader moves, all producers reconnect and
    /// repeat the batches that have no answer, and the clock runs on.
    fn fill(
        &mut self,
        shape: Shape,
        identities: &[Identity],
        most_bytes: usize,
        time: Duration,
    ) -> Result<Filled> {
        let writing = Writing {
            progress: identities
                .iter()
                .map(|_| self.ends.iter().map(|_| Progress::default()).collect())
                .collect(),
            bytes: AtomicUsize::new(0),
            most_bytes,
            end: Instant::now() + time,
            refused: AtomicBool::new(false),
        };
        let mut retries = 0;
        loop {
            let leaders = &self.topic.leaders;
            let threads =
                (0..identities.len()).flat_map(|index| leaders.iter().map(move |leader| (index, leader)));
            let outcome = in_threads(threads.collect(), |(index, leader)| {
                let producer = Producer::open(&leader.address, &self.topic.name, identities[index])?;
                let outcome = self.write(producer, index, leader, shape, &writing);
                outcome.inspect_err(|_| writing.refused.store(true, Relaxed))
            });
            match outcome {
                Err(error) if is_retriable(&error) && writing.end.elapsed() < PATIENCE => retries += 1,
                Err(error) => return Err(error),
                Ok(_) => break,
            }
            writing.refused.store(false, Relaxed);
            self.topic.find_leaders()?;
        }
        let (mut records, mut bytes) = (0, 0);
        for (progress, identity) in writing.progress.iter().zip(identities) {
            for (partition, count) in
                progress.iter().map(|progress| progress.acknowledged.load(Relaxed)).enumerate()
            {
                let sequences = (0..count).step_by(self.bodies[0].count);
                bytes += sequences
                    .map(|sequence| HEADER + self.body(identity.id, partition, sequence).bytes.len())
                    .sum::<usize>();
                self.ends[partition] += count as i64;
                records += count;
            }
        }
        Ok(Filled { records, bytes, retries })
    }

    /// Does the work with the present leaders, and again if one of them moves meanwhile.
    fn with_leaders<T>(&mut self, work: impl Fn(&Content) -> Result<T>) -> Result<T> {
        let begun = Instant::now();
        loop {
            self.topic.find_leaders()?;
            match work(self) {
                Err(error) if is_retriable(&error) && begun.elapsed() < PATIENCE => {}
                outcome => return outcome,
            }
        }
    }

    fn body(&self, producer: i64, partition: usize, sequence: usize) -> &Body {
        let batches = sequence / self.bodies[0].count;
        &self.bodies[(producer as usize % 64 + partition + batches) % self.bodies.len()]
    }

    /// Sends requests for the producer with this index, until there is enough or any thread is refused.
    fn write(
        &self,
        mut producer: Producer,
        index: usize,
        leader: &Leader,
        shape: Shape,
        writing: &Writing,
    ) -> Result<()> {
        let (id, progress) = (producer.identity.id, &writing.progress[index]);
        producer.sent = progress.iter().map(|progress| progress.acknowledged.load(Relaxed)).collect();
        // A client sends single records when it has no others, so each one is a request.
        let fitting = shape.batch.map_or(1, |_| REQUEST_BYTES / (HEADER + self.bodies[0].bytes.len()));
        // Each producer begins at another partition.
        let first = index * leader.partitions.len() / self.producers.len();
        let mut turns = leader.partitions.iter().cycle().skip(first);
        loop {
            let enough = writing.bytes.load(Relaxed) >= writing.most_bytes || Instant::now() >= writing.end;
            // At the end, only batches that were sent before a refusal are still due.
            let due = |&&partition: &&usize| {
                !enough || producer.sent[partition] < progress[partition].sent.load(Relaxed)
            };
            let batch = |&partition| (partition, self.body(id, partition, producer.sent[partition]));
            let batches: Vec<_> = turns
                .by_ref()
                .take(leader.partitions.len())
                .filter(due)
                .take(fitting.max(1))
                .map(batch)
                .collect();
            let done = batches.is_empty() || writing.refused.load(Relaxed);
            if !done {
                producer.send(batches.iter().copied())?;
                for &(partition, body) in &batches {
                    progress[partition].sent.fetch_max(producer.sent[partition], Relaxed);
                    writing.bytes.fetch_add(body.bytes.len(), Relaxed);
                }
            }
            while producer.open > if done { 0 } else { IN_FLIGHT - 1 } {
                for (partition, _) in producer.receive()? {
                    progress[partition].acknowledged.fetch_add(self.bodies[0].count, Relaxed);
                }
            }
            if done {
                return Ok(());
            }
        }
    }

    /// Reads and verifies the partitions of one leader: once, or again and again for some time.
    fn read(&self, leader: &Leader, time: Option<Duration>) -> Result<Read> {
        let (mut consumer, mut records, begun) = (Consumer::open(&self.topic, leader)?, 0, Instant::now());
        let mut sequences = vec![vec![0; self.producers.len()]; self.ends.len()];
        let mut progress = begun;
        loop {
            let before = records;
            consumer.poll(|partition, due, batch| {
                records += batch.count;
                let checked = self.check(partition, due, batch, &mut sequences[partition]);
                checked.with_context(|| format!("partition {partition}, offset {due}"))
            })?;
            if records > before {
                progress = Instant::now();
            }
            ensure!(progress.elapsed() < PATIENCE, "acknowledged records do not arrive");
            let whole = leader.partitions.iter().all(|&index| consumer.offsets[index] == self.ends[index]);
            if time.map_or(whole, |time| begun.elapsed() >= time) {
                return Ok(Read { records, wire: consumer.received });
            }
            if whole {
                consumer.offsets.clone_from(&self.topic.starts);
                sequences.iter_mut().for_each(|sequences| sequences.fill(0));
            }
        }
    }

    fn check(&self, partition: usize, due: i64, batch: &Batch, sequences: &mut [usize]) -> Result<()> {
        ensure!(batch.offset == due, "got the offset {}", batch.offset);
        ensure!(batch.end <= self.ends[partition], "got more records than were sent");
        let producer =
            self.producers.iter().position(|&id| id == batch.producer).context("unknown producer")?;
        ensure!(batch.sequence as usize == sequences[producer], "a batch is lost, doubled or out of order");
        ensure!(
            batch.has(self.body(batch.producer, partition, sequences[producer])),
            "the batch has changed"
        );
        sequences[producer] += batch.count;
        Ok(())
    }
}
