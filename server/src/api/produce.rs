//! Appends the batches of producers.
//!
//! Invariant: [`begin`] queues the batches at their leaders before it returns, so they keep the order
//! of the requests. Whatever `acks` says, a success means that a majority has synced the records.

use std::collections::HashMap;
use std::ops::Range;
use std::sync::{Arc, Mutex, MutexGuard, PoisonError};

use bytes::Bytes;
use futures_util::future::BoxFuture;
use stonelog_cluster::{Error, ReplicatedLog};

use super::{Hangup, Reply};
use crate::broker::{Broker, Share};
use crate::protocol::batches::{self, Numbers, Room};
use crate::protocol::codes::{self, Answer, Refusal, code_of, message_of};
use crate::protocol::requests::{Header, Produce, Topics};

/// Decoding a larger batch would keep Raft's tasks from their thread.
const QUICK_BYTES: usize = 2 << 20;
const MOST_SETBACKS: usize = 4096;

/// For each log, producer and epoch on one connection: the lowest sequence number that has failed,
/// and whether the log did not know the producer then.
///
/// A log forgets producers, and a topic can be created again. Then a producer must be able to go on
/// with any number. But its first batch may also have failed just now, with the second one behind it.
/// So a batch *resumes* only when it comes a second time, and no lower one has failed.
#[derive(Debug, Clone, Default)]
pub struct Setbacks(Arc<Mutex<SetbackMap>>);

type SetbackMap = HashMap<(String, u64, u32), (u32, bool)>;

impl Setbacks {
    fn all(&self) -> MutexGuard<'_, SetbackMap> {
        self.0.lock().unwrap_or_else(PoisonError::into_inner)
    }

    fn resumes(&self, log: &str, (producer, epoch, first): Numbers) -> bool {
        let all = self.all();
        !all.is_empty() && all.get(&(log.to_string(), producer, epoch)) == Some(&(first, true))
    }

    /// Notes the outcome of a batch, and returns what to tell the client.
    fn note<T>(&self, log: &str, (producer, epoch, first): Numbers, outcome: Result<T, Error>) -> Answer<T> {
        let (mut all, key) = (self.all(), (log.to_string(), producer, epoch));
        let is_behind = all.get(&key).is_some_and(|(lowest, _)| *lowest < first);
        match &outcome {
            Ok(_) => drop(all.remove(&key)),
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
                all.insert(key, (first, matches!(error, Error::UnknownProducer { .. })));
            }
        }
        Ok(outcome?)
    }
}

/// Completes with the offsets of a batch, and the first offset of its log.
type Sent = BoxFuture<'static, Answer<(Range<u64>, u64)>>;

/// Queues the batches. The returned future waits for them. It gives no reply for `acks=0`.
pub async fn begin(
    broker: &Broker,
    setbacks: &Setbacks,
    header: Header,
    request: Produce,
) -> impl Future<Output = Result<Option<Reply>, Hangup>> + Send + use<> {
    let refusal = match request.acks {
        _ if header.version < 3 => Some(Refusal::new(codes::UNSUPPORTED_VERSION, "")),
        _ if request.is_transactional => Some(Refusal::no_transactions()),
        -1..=1 => None,
        _ => Some(Refusal::new(codes::INVALID_REQUIRED_ACKS, "acks must be 0, 1 or all")),
    };
    let is_compressed =
        request.topics.iter().flat_map(|(_, all)| all).any(|(_, it)| batches::is_compressed(it));
    let mut share = if is_compressed { broker.inflated.take(Room::MOST).await } else { Share::default() };
    let (mut room, mut topics) = (Room::new(), Topics::new());
    for (name, partitions) in request.topics {
        let mut all = Vec::new();
        for (partition, batch) in partitions {
            let log = match &refusal {
                Some(refusal) => Err(refusal.clone()),
                None => broker.topics.partition(&name, partition).await,
            };
            all.push((partition, log.and_then(|log| send(log, setbacks, &batch, &mut room))));
        }
        topics.push((name, all));
    }
    share.shrink_to(room.used());
    async move {
        let reply = finish(&header, topics, request.acks).await;
        drop(share);
        reply
    }
}

fn send(log: ReplicatedLog, setbacks: &Setbacks, batch: &Bytes, room: &mut Room) -> Answer<Sent> {
    let (messages, numbers) = match batch.len() > QUICK_BYTES || batches::is_compressed(batch) {
        true => tokio::task::block_in_place(|| batches::decode(batch, room)),
        false => batches::decode(batch, room),
    }?;
    let resumes = numbers.is_some_and(|numbers| setbacks.resumes(log.name(), numbers));
    let (sent, setbacks) = (log.send(if resumes { messages.resumed() } else { messages }), setbacks.clone());
    Ok(Box::pin(async move {
        let offsets = match numbers {
            Some(numbers) => setbacks.note(log.name(), numbers, sent.await)?,
            None => sent.await?,
        };
        // The records are safe, so nothing may turn this answer into an error, or delay it.
        let first = futures_util::FutureExt::now_or_never(log.offsets()).and_then(Result::ok);
        Ok((offsets, first.map_or(u64::MAX, |offsets| offsets.start)))
    }))
}

async fn finish(
    header: &Header,
    topics: Topics<(i32, Answer<Sent>)>,
    acks: i16,
) -> Result<Option<Reply>, Hangup> {
    let (mut answers, mut failure) = (Topics::new(), None);
    for (name, partitions) in topics {
        let mut all = Vec::new();
        for (partition, sent) in partitions {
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
            all.push((partition, answer));
        }
        answers.push((name, all));
    }
    if acks == 0 {
        // Only the end of the connection can tell such a producer that something is wrong.
        return failure.map_or(Ok(None), |why| Err(Hangup(why)));
    }
    let (mut reply, version) = (Reply::to(header), header.version);
    reply.out.topics(answers, |out, (partition, answer)| {
        let (offset, first) =
            answer.as_ref().map_or((-1, -1), |(it, first)| (it.start.cast_signed(), first.cast_signed()));
        out.i32(partition).i16(code_of(&answer)).i64(offset).when(version >= 2, |out| out.i64(-1));
        out.when(version >= 5, |out| out.i64(first))
            .when(version >= 8, |out| out.i32(0).nullable_string(message_of(&answer)))
    });
    reply.out.throttle(version >= 1);
    Ok(Some(reply))
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_batch_never_resumes_ahead_of_one_that_failed() {
        let (setbacks, log) = (Setbacks::default(), || "a-0".to_string());
        let fail = |first, error| code_of(&setbacks.note::<()>("a-0", (1, 0, first), Err(error)));
        fail(0, Error::NoSpace { log: log() });
        fail(5, Error::UnknownProducer { log: log() });
        assert!(!setbacks.resumes("a-0", (1, 0, 5)));
        assert_eq!(fail(9, Error::OutOfOrder { log: log() }), codes::NOT_ENOUGH_REPLICAS);

        assert_eq!(setbacks.note("a-0", (1, 0, 0), Ok(())), Ok(()));
        assert_eq!(fail(9, Error::OutOfOrder { log: log() }), codes::OUT_OF_ORDER_SEQUENCE_NUMBER);
        assert_eq!(
            [5, 9].map(|first| fail(first, Error::UnknownProducer { log: log() })),
            [codes::NOT_ENOUGH_REPLICAS; 2]
        );
        assert_eq!([5, 9].map(|first| setbacks.resumes("a-0", (1, 0, first))), [true, false]);
    }
}
