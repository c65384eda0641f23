//! Appends the batches of producers. `checking` judges each batch, and `retries` follows the sequence
//! numbers on a connection. `enlisting` is for transactions.
//!
//! Invariant: [`begin`] queues the batches at their leaders before it returns, so they keep the order
//! of the requests. Whatever `acks` says, a success means that a majority has synced the records.

mod checking;
mod enlisting;
mod retries;

use bytes::Bytes;
use futures_util::FutureExt;
use futures_util::future::BoxFuture;
use stonelog_cluster::ReplicatedLog;
use stonelog_cluster::kafka::{Appended, Claims, Codec};

use super::{Caller, Hangup};
use crate::protocol::codes::{self, Answer, Refusal, code_of, message_of};
use crate::protocol::messages::*;
use crate::security::rights::Operation;
use crate::support::limits::REQUEST_BYTES;
use crate::topics::allowed_time;
use checking::{Checker, Rejection, refusal_of};
use enlisting::Enlistments;
use retries::Arrival;
pub use retries::Retries;

/// The first version of `Produce` with record batches, and the first with zstd.
const BATCHES_VERSION: i16 = 3;
const ZSTD_VERSION: i16 = 7;
/// After these errors, Kafka does not name the start of the log.
const WITHOUT_START: [codes::Code; 3] =
    [codes::CORRUPT_MESSAGE, codes::MESSAGE_TOO_LARGE, codes::TRANSACTIONAL_ID_AUTHORIZATION_FAILED];

/// A batch that is queued or refused.
struct Begun {
    index: i32,
    /// `None` if the batch was refused before it reached its leader.
    log: Option<ReplicatedLog>,
    arrival: Option<Arrival>,
    sent: Result<BoxFuture<'static, Answer<Appended>>, Rejection>,
}

/// Queues the batches. The returned future waits for them. It gives no reply for `acks=0`.
pub async fn begin(
    caller: &Caller<'_>,
    retries: &Retries,
    request: ProduceRequest,
) -> impl Future<Output = Result<Option<ProduceResponse>, Hangup>> + Send + use<> {
    let (mut checker, mut topics) = (Checker::new(caller.broker), Vec::new());
    let enlistments = match &request.transactional_id {
        Some(id) => Some(Box::pin(Enlistments::of(caller, id, &request)).await),
        None => None,
    };
    for TopicProduceData { name, topic_id, partition_data } in request.topic_data {
        let (found, mut all) = (caller.broker.topics.name_of(&name, topic_id).await, Vec::new());
        let found = if let Some(Err(refusal)) = &enlistments { Err(refusal.clone()) } else { found };
        let found = found.and_then(|name| caller.on_topic(Operation::Write, &name).map(|()| name));
        for PartitionProduceData { index, records } in partition_data {
            let claims = Claims::of(&records).ok();
            let numbers = claims.and_then(|claims| claims.numbers);
            let arrival = found.as_ref().ok().zip(numbers).map(|(name, it)| retries.arrive(name, index, it));
            // Without a producer id, the batch is invalid. But Kafka looks for the transactional id first.
            let is_transactional = claims.is_some_and(|claims| claims.is_transactional)
                && (numbers.is_some() || enlistments.is_none());
            let target = target(caller, &found, index, &records, request.acks).await;
            let target = target.and_then(|(name, log)| match &enlistments {
                _ if !is_transactional => Ok((name, log, None)),
                Some(Ok(all)) => all.get(name, index).map(|(log, enlisted)| (name, log, Some(enlisted))),
                _ => Err(Refusal::new(
                    codes::TRANSACTIONAL_ID_AUTHORIZATION_FAILED,
                    "the request has no transactional id",
                )),
            });
            let (log, sent) = match target {
                Ok((name, log, enlisted)) => {
                    let log = log.with_timeout(allowed_time(request.timeout_ms));
                    let resumes = arrival.as_ref().is_some_and(|arrival| arrival.resumes);
                    let checked = checker.check(name, &records).await;
                    (Some(log.clone()), checked.map(|checked| checked.send(&log, resumes, enlisted)))
                }
                Err(refusal) => (None, Err(refusal.into())),
            };
            all.push(Begun { index, log, arrival, sent });
        }
        topics.push((TopicProduceResponse { name, topic_id, ..Default::default() }, all));
    }
    finish(topics, request.acks)
}

/// The topic and the log for a batch, unless the request is wrong or this node does not lead. The
/// errors have the order of Kafka's.
async fn target<'a>(
    caller: &Caller<'_>,
    topic: &'a Answer<String>,
    index: i32,
    batch: &Bytes,
    acks: i16,
) -> Answer<(&'a str, ReplicatedLog)> {
    if caller.header.version < BATCHES_VERSION {
        return Err(Refusal::new(codes::UNSUPPORTED_VERSION, "use a client for Kafka 0.11 or later"));
    }
    let name = topic.as_ref().map_err(Refusal::clone)?;
    let log = match caller.broker.topics.led(name, index).await {
        Err(refusal) if refusal.code == codes::UNKNOWN_TOPIC_OR_PARTITION => return Err(refusal),
        log => log,
    };
    if batch.len() > REQUEST_BYTES {
        let why = format!("the batch has {} bytes, but no topic takes over {REQUEST_BYTES}", batch.len());
        return Err(Refusal::new(codes::MESSAGE_TOO_LARGE, why));
    }
    let claims = Claims::of(batch).map_err(|invalid| refusal_of(&invalid))?;
    if claims.codec == Some(Codec::Zstd) && caller.header.version < ZSTD_VERSION {
        let why = "zstd needs a client for Kafka 2.1 or later";
        return Err(Refusal::new(codes::UNSUPPORTED_COMPRESSION_TYPE, why));
    }
    if !(-1..=1).contains(&acks) {
        return Err(Refusal::new(codes::INVALID_REQUIRED_ACKS, "acks must be 0, 1 or all"));
    }
    Ok((name, log?))
}

impl Begun {
    async fn finish(self) -> PartitionProduceResponse {
        let (outcome, record_errors) = match self.sent {
            Ok(sent) => (sent.await, Vec::new()),
            Err(Rejection { refusal, record_errors }) => (Err(refusal), record_errors),
        };
        let has_moved = || self.log.as_ref().and_then(ReplicatedLog::leader).is_none_or(|(_, term)| term > 1);
        let outcome = match self.arrival {
            Some(arrival) => arrival.settle(outcome, has_moved),
            None => outcome,
        };
        let error_code = code_of(&outcome);
        match &outcome {
            Ok(Appended { offsets, .. }) => {
                metrics::counter!("stonelogd_produced_records_total").increment(offsets.end - offsets.start);
            }
            Err(_) => metrics::counter!("stonelogd_refused_batches_total", "code" => error_code.to_string())
                .increment(1),
        }
        // The records are safe, so nothing may turn this answer into an error, or delay it.
        let log = self.log.filter(|_| !WITHOUT_START.contains(&error_code));
        let offsets = log.and_then(|log| log.offsets().now_or_never()?.ok());
        PartitionProduceResponse {
            index: self.index,
            error_code,
            base_offset: outcome.as_ref().map_or(-1, |appended| appended.offsets.start.cast_signed()),
            log_append_time_ms: outcome.as_ref().ok().and_then(|appended| appended.time).unwrap_or(-1),
            log_start_offset: offsets.map_or(-1, |offsets| offsets.start.cast_signed()),
            record_errors,
            error_message: message_of(&outcome),
        }
    }
}

async fn finish(
    topics: Vec<(TopicProduceResponse, Vec<Begun>)>,
    acks: i16,
) -> Result<Option<ProduceResponse>, Hangup> {
    let mut responses = Vec::new();
    for (mut topic, partitions) in topics {
        for begun in partitions {
            topic.partition_responses.push(begun.finish().await);
        }
        responses.push(topic);
    }
    if acks == 0 {
        // Only the end of the connection can tell such a producer that something is wrong.
        let mut all = responses.into_iter().flat_map(|topic| topic.partition_responses);
        return all.find_map(|it| it.error_message).map_or(Ok(None), |why| Err(Hangup(why)));
    }
    Ok(Some(ProduceResponse { responses, ..Default::default() }))
}
