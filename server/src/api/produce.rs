//! Appends the batches of producers.
//!
//! Invariant: [`begin`] queues the batches at their leaders before it returns, so they keep the order
//! of the requests. Whatever `acks` says, a success means that a majority has synced the records.

use std::collections::HashMap;
use std::ops::Range;
use std::sync::{Arc, Mutex, MutexGuard, PoisonError};

use futures_util::future::BoxFuture;
use stonelog_cluster::{Error, Messages, ReplicatedLog};

use super::{Caller, Hangup};
use crate::broker::Share;
use crate::protocol::batches::{self, Room};
use crate::protocol::codes::{self, Answer, Refusal, code_of, message_of};
use crate::protocol::messages::*;
use crate::registry::random_id;

/// Decoding a larger batch would keep Raft's tasks from their thread.
const QUICK_BYTES: usize = 2 << 20;
const MOST_SETBACKS: usize = 4096;

/// A topic, a partition, a producer and its epoch.
type Stream = (String, i32, u64, u32);

/// For each [`Stream`] on one connection: the lowest sequence number that is still to be written, and
/// whether it failed because the log did not know the producer.
///
/// A log forgets producers, and a topic can be created again. Then a producer must be able to go on
/// with any number. But its first batch may also have failed just now, with the second one behind it.
/// So a batch *resumes* only when it comes a second time, and no lower one has come.
#[derive(Debug, Clone, Default)]
pub struct Setbacks(Arc<Mutex<HashMap<Stream, (u32, bool)>>>);

impl Setbacks {
    fn all(&self) -> MutexGuard<'_, HashMap<Stream, (u32, bool)>> {
        self.0.lock().unwrap_or_else(PoisonError::into_inner)
    }

    /// Notes that a batch has come. Returns whether it resumes.
    fn arrive(&self, (stream, first): &(Stream, u32)) -> bool {
        self.all().get_mut(stream).is_some_and(|setback| {
            *setback = (*setback).min((*first, *first == setback.0));
            *setback == (*first, true)
        })
    }

    /// Notes the outcome of a batch, and returns what to tell the client.
    fn note<T>(&self, (stream, first): (Stream, u32), outcome: Result<T, Error>) -> Answer<T> {
        let mut all = self.all();
        let is_behind = all.get(&stream).is_some_and(|(lowest, _)| *lowest < first);
        match &outcome {
            Ok(_) => drop(all.remove(&stream)),
            // The gap closes when the client repeats the earlier batch. Some clients take
            // OUT_OF_ORDER_SEQUENCE_NUMBER for final.
            Err(Error::OutOfOrder { .. }) if is_behind => {
                return Err(Refusal::new(
                    codes::NOT_ENOUGH_REPLICAS,
                    "an earlier batch has failed. Send both again",
                ));
            }
            Err(Error::OutOfOrder { .. } | Error::OldEpoch { .. }) => {}
            Err(_) if is_behind => {}
            Err(error) => {
                if all.len() >= MOST_SETBACKS {
                    all.clear();
                }
                all.insert(stream, (first, matches!(error, Error::UnknownProducer { .. })));
            }
        }
        Ok(outcome?)
    }
}

/// Completes with the offsets of a batch, and the first offset of its log.
type Sent = BoxFuture<'static, Answer<(Range<u64>, u64)>>;

/// Queues the batches. The returned future waits for them. It gives no reply for `acks=0`.
pub async fn begin(
    caller: &Caller<'_>,
    setbacks: &Setbacks,
    request: ProduceRequest,
) -> impl Future<Output = Result<Option<ProduceResponse>, Hangup>> + Send + use<> {
    let broker = caller.broker;
    let refusal = match request.acks {
        _ if caller.header.version < 3 => Some(Refusal::new(codes::UNSUPPORTED_VERSION, "")),
        _ if request.transactional_id.is_some() => Some(Refusal::no_transactions()),
        -1..=1 => None,
        _ => Some(Refusal::new(codes::INVALID_REQUIRED_ACKS, "acks must be 0, 1 or all")),
    };
    let is_compressed = request
        .topic_data
        .iter()
        .flat_map(|it| &it.partition_data)
        .any(|it| batches::is_compressed(&it.records));
    let mut share = if is_compressed { broker.inflated.take(Room::MOST).await } else { Share::default() };
    let (mut room, mut topics) = (Room::new(), Vec::new());
    for topic in request.topic_data {
        let (found, mut all) = (broker.topics.name_of(&topic.name, topic.topic_id).await, Vec::new());
        let name = found.clone().unwrap_or_default();
        for PartitionProduceData { index: partition, records: batch } in topic.partition_data {
            let place = batches::numbers(&batch).ok().flatten();
            let place =
                place.map(|(producer, epoch, first)| ((name.clone(), partition, producer, epoch), first));
            let resumes = place.as_ref().is_some_and(|place| setbacks.arrive(place));
            let log = match refusal.as_ref().or(found.as_ref().err()) {
                Some(refusal) => Err(refusal.clone()),
                None => broker.topics.partition(&name, partition).await,
            };
            let sent = log.and_then(|log| {
                let messages = decode(&batch, &mut room)?;
                Ok(send(log, if resumes { messages.resumed() } else { messages }, place, setbacks.clone()))
            });
            all.push((partition, sent));
        }
        topics.push((
            TopicProduceResponse { name: topic.name, topic_id: topic.topic_id, ..Default::default() },
            all,
        ));
    }
    share.shrink_to(room.used());
    async move {
        let reply = finish(topics, request.acks).await;
        drop(share);
        reply
    }
}

fn decode(batch: &[u8], room: &mut Room) -> Answer<Messages> {
    match batch.len() > QUICK_BYTES || batches::is_compressed(batch) {
        true => tokio::task::block_in_place(|| batches::decode(batch, room)),
        false => batches::decode(batch, room),
    }
}

fn send(log: ReplicatedLog, messages: Messages, place: Option<(Stream, u32)>, setbacks: Setbacks) -> Sent {
    let sent = log.send(messages);
    Box::pin(async move {
        let offsets = match place {
            Some(place) => setbacks.note(place, sent.await)?,
            None => sent.await?,
        };
        // The records are safe, so nothing may turn this answer into an error, or delay it.
        let first = futures_util::FutureExt::now_or_never(log.offsets()).and_then(Result::ok);
        Ok((offsets, first.map_or(u64::MAX, |offsets| offsets.start)))
    })
}

type Begun = (TopicProduceResponse, Vec<(i32, Answer<Sent>)>);

async fn finish(topics: Vec<Begun>, acks: i16) -> Result<Option<ProduceResponse>, Hangup> {
    let (mut responses, mut failure) = (Vec::new(), None);
    for (mut topic, partitions) in topics {
        for (index, sent) in partitions {
            let answer = async { sent?.await }.await;
            match &answer {
                Ok((offsets, _)) => metrics::counter!("stonelogd_produced_records_total")
                    .increment(offsets.end - offsets.start),
                Err(refusal) => {
                    metrics::counter!("stonelogd_refused_batches_total", "code" => refusal.code.to_string())
                        .increment(1);
                    failure = Some(refusal.message.clone());
                }
            }
            let (base_offset, log_start_offset) =
                answer.as_ref().map_or((-1, -1), |(it, first)| (it.start.cast_signed(), first.cast_signed()));
            topic.partition_responses.push(PartitionProduceResponse {
                index,
                error_code: code_of(&answer),
                base_offset,
                log_start_offset,
                error_message: message_of(&answer),
                ..Default::default()
            });
        }
        responses.push(topic);
    }
    if acks == 0 {
        // Only the end of the connection can tell such a producer that something is wrong.
        return failure.map_or(Ok(None), |why| Err(Hangup(why)));
    }
    Ok(Some(ProduceResponse { responses, ..Default::default() }))
}

pub async fn init_producer_id(_: &Caller<'_>, request: InitProducerIdRequest) -> InitProducerIdResponse {
    // Among 2^63 ids, random ones need no coordination.
    match request.transactional_id.map_or_else(random_id, |_| Err(Refusal::no_transactions())) {
        Ok(producer_id) => InitProducerIdResponse { producer_id, ..Default::default() },
        Err(refusal) => {
            InitProducerIdResponse { error_code: refusal.code, producer_epoch: -1, ..Default::default() }
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_batch_never_resumes_ahead_of_one_that_failed() {
        let (setbacks, log) = (Setbacks::default(), || "a-0".to_string());
        let at = |first| (("a".to_string(), 0, 1, 0), first);
        let fail = |first, error| code_of(&setbacks.note::<()>(at(first), Err(error)));
        let arrive = |first| setbacks.arrive(&at(first));
        fail(0, Error::NoSpace { log: log() });
        fail(5, Error::UnknownProducer { log: log() });
        assert!(!arrive(5));
        assert_eq!(fail(9, Error::OutOfOrder { log: log() }), codes::NOT_ENOUGH_REPLICAS);

        assert_eq!(setbacks.note(at(0), Ok(())), Ok(()));
        assert_eq!(fail(9, Error::OutOfOrder { log: log() }), codes::OUT_OF_ORDER_SEQUENCE_NUMBER);
        for first in [5, 9] {
            assert_eq!(fail(first, Error::UnknownProducer { log: log() }), codes::NOT_ENOUGH_REPLICAS);
        }
        // The batch 2 had gone to another node.
        assert_eq!([5, 9, 5, 2, 5].map(arrive), [true, false, true, false, false]);
    }
}
