//! The Produce request of one round, and what its answer says about each batch. All is pure.
//!
//! Invariant: an outcome speaks only of this attempt. Kafka checks the records before their sequence number,
//! so it can refuse a batch that it has stored before.

use std::collections::BTreeMap;

use super::packing::Batch;
use crate::commands::kafka::answers::Failed;
use crate::commands::kafka::cluster::{ForLeaders, TIMEOUT_MILLIS};
use crate::protocol::codes::{self, Code};
use crate::protocol::messages::*;

pub const WRONG_TIME: &str = "the topic's message.timestamp configs refuse the time of the record";
const NO_KEY: &str = "the record is refused. In a compacted topic, each needs a key";

pub enum Outcome {
    Stored,
    TooLarge(&'static str),
    /// The topic refuses some of the records. The answer names the `first` few, or none.
    Invalid {
        why: String,
        first: usize,
    },
    /// The topic refuses the batch, and names no record. It may take the same records uncompressed.
    Unreadable(String),
    /// The partition does not take this producer or sequence number.
    Forgotten(Failed),
    NotStored(Failed),
    Unknown(Failed),
}

impl Outcome {
    fn of(answer: &PartitionProduceResponse) -> Outcome {
        match answer.error_code {
            codes::NONE => Outcome::Stored,
            codes::MESSAGE_TOO_LARGE => {
                Outcome::TooLarge("the record is larger than the topic's max.message.bytes")
            }
            codes::RECORD_LIST_TOO_LARGE => {
                Outcome::TooLarge("the record is larger than the topic's segment.bytes")
            }
            codes::INVALID_RECORD => {
                let message = answer.error_message.as_deref().unwrap_or("Kafka's error INVALID_RECORD");
                let refusal = format!("the record is refused: {}", message.trim_end_matches('.'));
                match first_named(answer, "key") {
                    _ if answer.record_errors.is_empty() => Outcome::Unreadable(refusal),
                    0 => Outcome::Invalid { why: refusal, first: 0 },
                    first => Outcome::Invalid { why: NO_KEY.to_string(), first },
                }
            }
            codes::INVALID_TIMESTAMP => {
                Outcome::Invalid { why: WRONG_TIME.to_string(), first: first_named(answer, "timestamp") }
            }
            code @ (codes::OUT_OF_ORDER_SEQUENCE_NUMBER
            | codes::UNKNOWN_PRODUCER_ID
            | codes::INVALID_PRODUCER_EPOCH) => {
                let why = format!("it refuses the sequence number of the batch, with Kafka's error {code}");
                Outcome::Forgotten(Failed { code, why })
            }
            code @ codes::TOPIC_AUTHORIZATION_FAILED => Outcome::NotStored(Failed::of(code)),
            code @ codes::UNSUPPORTED_COMPRESSION_TYPE => {
                let why = "the cluster refuses this codec. Choose another one with --compression".to_string();
                Outcome::NotStored(Failed { code, why })
            }
            // Kafka can even say that it is not the leader after it has appended the batch.
            code => Outcome::Unknown(Failed::of(code)),
        }
    }
}

/// How many records at the start of the batch the answer names. Kafka lists faults of all kinds under one
/// code, so the message must have the `word` too.
fn first_named(answer: &PartitionProduceResponse, word: &str) -> usize {
    let is_named = |(error, index): &(&BatchIndexAndErrorMessage, i32)| {
        let message = error.batch_index_error_message.as_deref().unwrap_or_default();
        error.batch_index == *index && message.split(' ').any(|it| it.eq_ignore_ascii_case(word))
    };
    answer.record_errors.iter().zip(0..).take_while(is_named).count()
}

pub struct Batches<'a> {
    pub topic: &'a str,
    pub batches: &'a BTreeMap<i32, Batch>,
}

impl ForLeaders for Batches<'_> {
    const API: (&'static str, i16) = ("Produce", 8);
    type Request = ProduceRequest;
    type Response = ProduceResponse;
    type Item = Outcome;

    fn topic(&self) -> &str {
        self.topic
    }

    fn request(&self, partitions: &[i32]) -> ProduceRequest {
        let data = |index: &i32| {
            Some(PartitionProduceData { index: *index, records: self.batches.get(index)?.encoded.clone() })
        };
        let partition_data = partitions.iter().filter_map(data).collect();
        let topic_data =
            vec![TopicProduceData { name: self.topic.to_string(), topic_id: None, partition_data }];
        ProduceRequest { transactional_id: None, acks: -1, timeout_ms: TIMEOUT_MILLIS, topic_data }
    }

    /// The outcome has the error code. So only a missing answer is a failure.
    fn split(response: ProduceResponse) -> Vec<(i32, Code, Outcome)> {
        let partitions = response.responses.into_iter().flat_map(|topic| topic.partition_responses);
        partitions.map(|it| (it.index, codes::NONE, Outcome::of(&it))).collect()
    }
}
