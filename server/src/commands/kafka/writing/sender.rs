//! An idempotent producer for one topic. A partition has at most one batch under way, so its records keep
//! their order.
//!
//! Invariant: a sequence number that may be stored never goes to another record. The partition would take
//! that record for a repetition, and confirm it without storing it.

use std::collections::BTreeMap;

use stonelog_cluster::kafka::{OwnedRecord, Producer};
use tokio::time::Instant;

use super::outbox::Outbox;
use super::pace::Pace;
use super::packing::{Batch, Compression, Packer};
use super::request::{Batches, Outcome};
use crate::commands::kafka::answers::{Failed, RETRIABLE, check, in_partition};
use crate::commands::kafka::cluster::{Cluster, Receiver};
use crate::commands::kafka::position::choose_partitions;
use crate::protocol::codes;
use crate::protocol::messages::*;
use crate::protocol::wire::Uuid;
use crate::support::limits::SLOW_CLIENT;
use crate::support::system::now_millis;

pub struct Sender<'a> {
    pub cluster: Cluster<'a>,
    topic: &'a str,
    topic_id: Uuid,
    /// Those that may get records.
    pub partitions: Vec<i32>,
    /// The records without a key go to the same partition, and so keep their order.
    keyless: u16,
    /// For the partitions that begin a stream. `None` after a stream has ended.
    producer: Option<Producer>,
    streams: BTreeMap<i32, Stream>,
    pace: Pace,
    compression: Compression,
    /// The start of the first round, while all rounds fail.
    failing_since: Option<Instant>,
}

/// The batches of one producer for one partition.
#[derive(Clone, Copy)]
struct Stream {
    producer: Producer,
    next_sequence: i32,
    /// Whether a batch with that number may be stored.
    is_in_doubt: bool,
}

/// What has happened to the topic since the sender's start.
#[derive(PartialEq, Eq)]
pub enum TopicChange {
    Grown,
    Replaced,
}

impl<'a> Sender<'a> {
    pub async fn start(
        mut cluster: Cluster<'a>,
        topic: &'a str,
        partition: Option<u16>,
        keyless: u16,
        pace: Pace,
        compression: Compression,
    ) -> Result<Sender<'a>, String> {
        let described = cluster.topic_for_writing(topic).await?;
        let partitions = choose_partitions(&described, partition)?;
        if partitions.is_empty() {
            return Err(format!("the topic {topic:?} has no partitions"));
        }
        let mut sender = Sender {
            cluster,
            topic,
            topic_id: described.topic_id,
            partitions,
            keyless,
            producer: None,
            streams: BTreeMap::new(),
            pace,
            compression,
            failing_since: None,
        };
        sender.producer().await?;
        Ok(sender)
    }

    async fn producer(&mut self) -> Result<Producer, String> {
        if let Some(producer) = self.producer {
            return Ok(producer);
        }
        let request = InitProducerIdRequest::default();
        let codes_of = |it: &InitProducerIdResponse| vec![it.error_code];
        let answer = self.cluster.ask(Receiver::AnyNode, ("InitProducerId", 1, &request), codes_of).await?;
        check(answer.error_code, None).map_err(|why| format!("cannot write to {:?}: {why}", self.topic))?;
        Ok(*self.producer.insert(Producer { id: answer.producer_id, epoch: answer.producer_epoch }))
    }

    /// As at the start, this creates a missing topic. If it fails, so does the next round, which tells why.
    pub async fn topic_change(&mut self) -> Option<TopicChange> {
        let topic = self.cluster.topic_for_writing(self.topic).await.ok()?;
        if topic.topic_id != self.topic_id {
            return Some(TopicChange::Replaced);
        }
        (topic.partitions.len() > self.partitions.len()).then_some(TopicChange::Grown)
    }

    /// A record goes to the partition that its JSON has `named`. Other clients place a key elsewhere, and a
    /// record replaces or deletes its key only within one partition.
    pub fn partition_of(&self, record: &OwnedRecord, named: Option<i32>) -> Result<i32, String> {
        if let Some(named) = named {
            return self.partitions.binary_search(&named).map(|_| named).map_err(|_| {
                format!(
                    "the topic has no partition {named}. Add it with `stonelogd topic add-partitions`, or remove \
                     the field `partition`"
                )
            });
        }
        let number = record.key.as_deref().map_or(self.keyless.into(), |key| murmur2(key) & 0x7fff_ffff);
        Ok(self.partitions.get(number as usize % self.partitions.len()).copied().unwrap_or(0))
    }

    pub fn is_failing(&self) -> bool {
        self.failing_since.is_some()
    }

    /// Sends the first of the waiting records, with one request to each leader.
    ///
    /// It fails if a retry cannot help, or has not helped within the cluster's patience. The records then stay
    /// in the outbox. Only a round after such an error, or after a refusal, can store one twice.
    pub async fn round(&mut self, outbox: &mut Outbox) -> Result<(), String> {
        let begun = *self.failing_since.get_or_insert_with(Instant::now);
        let batches = self.next_batches(outbox).await?;
        let mut outcomes = self.send(&batches, begun).await;
        let mut failures = Vec::new();
        for (partition, batch) in batches {
            let missing = || Outcome::Unknown(Failed::of(codes::REQUEST_TIMED_OUT));
            let outcome = outcomes.remove(&partition).unwrap_or_else(missing);
            let noted = self.note(outbox, partition, &batch, outcome);
            failures.extend(noted.err().map(|failed| (partition, failed)));
        }
        let worst = failures.into_iter().min_by_key(|(_, failed)| RETRIABLE.contains(&failed.code));
        let Some((partition, failed)) = worst else {
            self.failing_since = None;
            return Ok(());
        };
        let why = in_partition(self.topic, partition, &failed);
        if !RETRIABLE.contains(&failed.code) {
            return Err(why);
        }
        self.cluster.pause(begun, why).await?;
        let found = self.cluster.find_leaders(self.topic).await;
        found.map_err(|failed| in_partition(self.topic, partition, &failed))
    }

    async fn next_batches(&mut self, outbox: &mut Outbox) -> Result<BTreeMap<i32, Batch>, String> {
        // This keeps the invariant, however the records in doubt have left: refused, or with their outbox.
        let streams = self.streams.len();
        self.streams.retain(|partition, stream| !stream.is_in_doubt || outbox.has_doubt_in(*partition));
        if self.streams.len() < streams {
            self.producer = None;
        }
        let producer = self.producer().await?;
        let new = Stream { producer, next_sequence: 0, is_in_doubt: false };
        let cutoff_millis = outbox.cutoff_millis;
        let packer_of = |partition| {
            let stream = self.streams.get(&partition).unwrap_or(&new);
            Packer {
                compression: self.compression,
                producer: stream.producer,
                sequence: stream.next_sequence,
                now_millis: now_millis(),
                cutoff_millis,
            }
        };
        let batches = outbox.next_batches(self.pace.round_bytes, self.pace.batch_bytes, packer_of);
        for partition in batches.keys() {
            self.streams.entry(*partition).or_insert(new);
        }
        Ok(batches)
    }

    async fn send(&mut self, batches: &BTreeMap<i32, Batch>, begun: Instant) -> BTreeMap<i32, Outcome> {
        let silence = self.cluster.silence(begun);
        let mut partitions = Vec::from_iter(batches.keys().copied());
        let unreached = self.cluster.reach_leaders(self.topic, &partitions, silence).await;
        let mut outcomes =
            BTreeMap::from_iter(unreached.into_iter().map(|(at, why)| (at, Outcome::NotStored(why))));
        partitions.retain(|partition| !outcomes.contains_key(partition));
        if partitions.is_empty() {
            return outcomes;
        }

        let bytes = partitions.iter().filter_map(|it| batches.get(it)).map(|batch| batch.size).sum();
        let wanted = Batches { topic: self.topic, batches };
        let sent = Instant::now();
        let wait = silence + self.pace.extra_wait(bytes);
        let answers = self.cluster.ask_leaders_once(&wanted, &partitions, wait).await;
        match answers.iter().all(|(_, answer)| answer.is_ok()) {
            true => self.pace.note_answer(bytes, sent.elapsed()),
            false => self.pace.note_no_answer(bytes, sent.elapsed()),
        }
        let unknown = |mut failed: Failed| {
            if (SLOW_CLIENT..wait).contains(&sent.elapsed()) {
                failed.why = format!(
                    "the connection has ended within a request of {bytes} bytes. The link may be too slow for \
                     it, because stonelogd allows a request {} s",
                    SLOW_CLIENT.as_secs()
                );
            }
            Outcome::Unknown(failed)
        };
        outcomes.extend(
            answers.into_iter().map(|(partition, answer)| (partition, answer.unwrap_or_else(unknown))),
        );
        outcomes
    }

    fn note(
        &mut self,
        outbox: &mut Outbox,
        partition: i32,
        batch: &Batch,
        outcome: Outcome,
    ) -> Result<(), Failed> {
        let Some(stream) = self.streams.get_mut(&partition) else { return Ok(()) };
        let count = batch.records;
        match outcome {
            Outcome::Stored => {
                stream.advance(count);
                outbox.note_stored(partition, count);
            }
            Outcome::Unreadable(_) if count == 1 && batch.is_compressed => outbox.send_first_plain(partition),
            Outcome::TooLarge(why) if count == 1 => outbox.refuse(partition, 1, why),
            Outcome::Unreadable(why) | Outcome::Invalid { why, .. } if count == 1 => {
                outbox.refuse(partition, 1, &why);
            }
            Outcome::TooLarge(_) => {
                self.pace.note_too_large(batch.size);
                outbox.split(partition, count);
            }
            Outcome::Unreadable(_) | Outcome::Invalid { first: 0, .. } => outbox.split(partition, count),
            Outcome::Invalid { why, first } => outbox.refuse(partition, first.min(count), &why),
            Outcome::Forgotten(failed) => {
                // A new stream would fare no better than one that has stored nothing.
                let may_go_on = stream.next_sequence > 0 && !stream.is_in_doubt;
                self.streams.remove(&partition);
                self.producer = None;
                outbox.abandon_doubt(partition);
                if !may_go_on {
                    return Err(failed);
                }
            }
            Outcome::NotStored(failed) => return Err(failed),
            Outcome::Unknown(failed) => {
                stream.is_in_doubt = true;
                outbox.note_doubt(partition, count);
                return Err(failed);
            }
        }
        Ok(())
    }
}

impl Stream {
    /// Sequence numbers begin again at 0 after `i32::MAX`.
    fn advance(&mut self, count: usize) {
        self.next_sequence =
            self.next_sequence.wrapping_add(i32::try_from(count).unwrap_or(i32::MAX)) & i32::MAX;
        self.is_in_doubt = false;
    }
}

/// MurmurHash2 with Kafka's seed. So a key goes to the same partition as from the Java client.
fn murmur2(key: &[u8]) -> u32 {
    const FACTOR: u32 = 0x5bd1_e995;
    let mut hash = 0x9747_b28c ^ u32::try_from(key.len()).unwrap_or(u32::MAX);
    let (words, tail) = key.as_chunks::<4>();
    for word in words {
        let word = u32::from_le_bytes(*word).wrapping_mul(FACTOR);
        hash = hash.wrapping_mul(FACTOR) ^ (word ^ word >> 24).wrapping_mul(FACTOR);
    }
    if !tail.is_empty() {
        let word = tail.iter().rev().fold(0, |word, byte| word << 8 | u32::from(*byte));
        hash = (hash ^ word).wrapping_mul(FACTOR);
    }
    hash = (hash ^ hash >> 13).wrapping_mul(FACTOR);
    hash ^ hash >> 15
}
