//! An idempotent producer for one topic.
//!
//! Invariant: a partition has at most one batch under way, so its records keep their order.

use std::collections::BTreeMap;
use std::time::Duration;

use bytes::Bytes;
use stonelog_cluster::kafka::{OwnedRecord, Producer, encode_batch};
use tokio::time::Instant;

use super::outbox::Outbox;
use crate::commands::kafka::answers::{Failed, check, in_partition};
use crate::commands::kafka::cluster::{Cluster, ForLeaders, Receiver, TIMEOUT_MILLIS};
use crate::commands::kafka::position::choose_partitions;
use crate::protocol::codes::{self, Code};
use crate::protocol::messages::*;
use crate::protocol::wire::Uuid;

/// Rounds grow while they are quick. A large one would look like silence on a slow link.
const ROUND_BYTES: std::ops::RangeInclusive<usize> = 64 << 10..=8 << 20;
const QUICK_ROUND: Duration = Duration::from_secs(1);
/// With these, a partition says that it has forgotten the producer.
const FORGOTTEN: [Code; 3] =
    [codes::OUT_OF_ORDER_SEQUENCE_NUMBER, codes::UNKNOWN_PRODUCER_ID, codes::INVALID_PRODUCER_EPOCH];

pub struct Sender<'a> {
    pub cluster: Cluster<'a>,
    topic: &'a str,
    topic_id: Uuid,
    /// Those that may get records.
    pub partitions: Vec<i32>,
    /// The records without a key go to the same partition, and so keep their order.
    keyless: u16,
    /// For the partitions that begin a stream. `None` after one has forgotten it.
    producer: Option<Producer>,
    /// The producer and the next sequence number of each partition.
    streams: BTreeMap<i32, (Producer, i32)>,
    round_bytes: usize,
}

/// What has gone wrong in one round.
#[derive(Default)]
pub struct Troubles {
    /// The records that can never be stored, each with its number.
    pub refused: Vec<(u64, String)>,
    /// Its records are still in the outbox. If they are sent again, a forgotten producer can repeat them.
    pub failure: Option<String>,
}

impl<'a> Sender<'a> {
    pub async fn start(
        mut cluster: Cluster<'a>,
        topic: &'a str,
        partition: Option<u16>,
        keyless: u16,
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
            round_bytes: 512 << 10,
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

    /// Whether the topic is known to be another one now, or to have more partitions.
    pub async fn is_outdated(&mut self) -> bool {
        let topic = self.cluster.topic(self.topic).await;
        topic.is_ok_and(|it| it.topic_id != self.topic_id || it.partitions.len() > self.partitions.len())
    }

    pub fn partition_of(&self, record: &OwnedRecord) -> i32 {
        let number = record.key.as_deref().map_or(self.keyless.into(), |key| murmur2(key) & 0x7fff_ffff);
        self.partitions.get(number as usize % self.partitions.len()).copied().unwrap_or(0)
    }

    /// Sends the first of the waiting records, with one request to each leader.
    pub async fn round(&mut self, outbox: &mut Outbox) -> Troubles {
        let producer = match self.producer().await {
            Ok(producer) => producer,
            Err(why) => return Troubles { failure: Some(why), ..Troubles::default() },
        };
        let mut batches = BTreeMap::new();
        for (partition, records) in outbox.next_batches(self.round_bytes) {
            let (producer, sequence) = *self.streams.entry(partition).or_insert((producer, 0));
            batches.insert(partition, (encode_batch(records, producer, sequence), records.len()));
        }
        let begun = Instant::now();
        let repetitions = self.cluster.repetitions;
        let wanted = Batches { topic: self.topic, batches: &batches };
        let outcomes = self.cluster.ask_leaders(&wanted, Vec::from_iter(batches.keys().copied())).await;
        let was_sent_once = self.cluster.repetitions == repetitions;
        self.fit_rounds(begun.elapsed(), batches.values().map(|(bytes, _)| bytes.len()).sum());

        let mut troubles = Troubles::default();
        for ((partition, outcome), (_, count)) in outcomes.into_iter().zip(batches.into_values()) {
            let Err(failed) = outcome else {
                self.advance(partition, count);
                outbox.note_stored(partition, count);
                continue;
            };
            if let Some(why) = refusal(&failed) {
                troubles
                    .refused
                    .extend(outbox.note_refusal(partition, count).map(|it| (it, why.to_string())));
                continue;
            }
            if FORGOTTEN.contains(&failed.code) && self.forget_stream(partition) && was_sent_once {
                continue;
            }
            if !was_sent_once || failed.code != codes::TOPIC_AUTHORIZATION_FAILED {
                outbox.note_doubt(partition, count);
            }
            troubles.failure.get_or_insert_with(|| in_partition(self.topic, partition, &failed));
        }
        troubles
    }

    fn fit_rounds(&mut self, time: Duration, bytes: usize) {
        let fitting = if time > QUICK_ROUND { self.round_bytes / 2 } else { self.round_bytes.max(3 * bytes) };
        self.round_bytes = fitting.clamp(*ROUND_BYTES.start(), *ROUND_BYTES.end());
    }

    /// Returns whether a new stream can help, because this one has stored something.
    fn forget_stream(&mut self, partition: i32) -> bool {
        self.producer = None;
        self.streams.remove(&partition).is_some_and(|(_, sequence)| sequence > 0)
    }

    /// Sequence numbers begin again at 0 after `i32::MAX`.
    fn advance(&mut self, partition: i32, count: usize) {
        if let Some((_, sequence)) = self.streams.get_mut(&partition) {
            *sequence = sequence.wrapping_add(i32::try_from(count).unwrap_or(i32::MAX)) & i32::MAX;
        }
    }
}

/// Why the topic refuses a record, if the failure is that.
fn refusal(failed: &Failed) -> Option<&'static str> {
    match failed.code {
        codes::MESSAGE_TOO_LARGE => Some("the record is larger than the topic's max.message.bytes"),
        codes::RECORD_LIST_TOO_LARGE => Some("the record is larger than the topic's segment.bytes"),
        codes::INVALID_RECORD => Some("the record is refused. In a compacted topic, each needs a key"),
        codes::INVALID_TIMESTAMP => {
            Some("the topic's message.timestamp configs refuse the time of the record")
        }
        _ => None,
    }
}

struct Batches<'a> {
    topic: &'a str,
    /// Each with the number of its records.
    batches: &'a BTreeMap<i32, (Bytes, usize)>,
}

impl ForLeaders for Batches<'_> {
    const API: (&'static str, i16) = ("Produce", 8);
    type Request = ProduceRequest;
    type Response = ProduceResponse;
    type Item = ();

    fn topic(&self) -> &str {
        self.topic
    }

    fn request(&self, partitions: &[i32]) -> ProduceRequest {
        let data = |index: &i32| {
            Some(PartitionProduceData { index: *index, records: self.batches.get(index)?.0.clone() })
        };
        let partition_data = partitions.iter().filter_map(data).collect();
        let topic_data =
            vec![TopicProduceData { name: self.topic.to_string(), topic_id: None, partition_data }];
        ProduceRequest { transactional_id: None, acks: -1, timeout_ms: TIMEOUT_MILLIS, topic_data }
    }

    fn split(response: ProduceResponse) -> Vec<(i32, Code, ())> {
        let partitions = response.responses.into_iter().flat_map(|topic| topic.partition_responses);
        partitions.map(|it| (it.index, it.error_code, ())).collect()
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
