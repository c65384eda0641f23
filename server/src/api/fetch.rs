//! Gives consumers records and offsets.
//!
//! Invariant: a node calls an offset out of range only if no node has it. Otherwise, a new leader
//! that is a moment behind would make consumers reset their position.

use std::io::ErrorKind;
use std::ops::Range;
use std::sync::Arc;
use std::time::Duration;

use futures_util::future::select_all;
use stonelog_cluster::{Error, Health, Record, ReplicatedLog};
use tokio::time::{Instant, sleep_until, timeout_at};

use super::Caller;
use crate::broker::{Broker, Share};
use crate::limits::{FETCH_BYTES, SLOW_CLIENT};
use crate::protocol::batches;
use crate::protocol::codec::Writer;
use crate::protocol::codes::{self, Answer, Code, Refusal, code_of};
use crate::protocol::messages::*;
use crate::protocol::wire::Records;
use crate::registry::soon;

/// While a fetch has fewer than `min_bytes`, it reads at most this often.
const PAUSE: Duration = Duration::from_millis(20);

/// A partition that this node leads, the wanted offset in it, and its offsets.
type Source = Answer<(ReplicatedLog, u64, Range<u64>)>;

fn bytes(limit: i32) -> usize {
    usize::try_from(limit).unwrap_or(0).min(FETCH_BYTES)
}

/// Keeps the share until the records are sent.
struct Held(bytes::Bytes, #[allow(dead_code)] Arc<Share>);

impl AsRef<[u8]> for Held {
    fn as_ref(&self) -> &[u8] {
        &self.0
    }
}

pub async fn fetch(caller: &Caller<'_>, request: FetchRequest) -> FetchResponse {
    // The session id 0 in the answer tells the client that there are no sessions.
    if request.session_id != 0 {
        return FetchResponse { error_code: codes::FETCH_SESSION_ID_NOT_FOUND, ..Default::default() };
    }
    let wait = Duration::from_millis(request.max_wait_ms.try_into().unwrap_or(0)).min(SLOW_CLIENT);
    let (broker, deadline) = (caller.broker, Instant::now() + wait);
    loop {
        let mut sources = Vec::new();
        for topic in &request.topics {
            let name = broker.topics.name_of(&topic.topic, topic.topic_id).await;
            for wanted in &topic.partitions {
                sources.push(async { source(broker, &name.clone()?, wanted).await }.await);
            }
        }
        let has_records = sources.iter().flatten().any(|(_, offset, offsets)| *offset < offsets.end);
        let share = Arc::new(match has_records {
            true => broker.fetched.take(FETCH_BYTES).await,
            false => Share::default(),
        });
        let (mut responses, taken, is_final) = read_topics(broker, &request, &sources, &share).await;
        let mut share = Arc::into_inner(share).unwrap_or_default();
        if is_final || sources.is_empty() || taken >= bytes(request.min_bytes) || Instant::now() >= deadline {
            metrics::counter!("stonelogd_fetched_bytes_total").increment(taken as u64);
            share.shrink_to(taken);
            let share = Arc::new(share);
            for chunk in
                responses.iter_mut().flat_map(|it| &mut it.partitions).flat_map(|it| &mut it.records.0)
            {
                *chunk = bytes::Bytes::from_owner(Held(chunk.clone(), share.clone()));
            }
            return FetchResponse { responses, ..Default::default() };
        }
        drop((responses, share));
        if has_records {
            sleep_until(deadline.min(Instant::now() + PAUSE)).await;
        }
        let grown = sources.iter().flatten().map(|(log, _, offsets)| Box::pin(log.wait_for(offsets.end + 1)));
        let _ = timeout_at(deadline, select_all(grown.collect::<Vec<_>>())).await;
    }
}

async fn source(broker: &Broker, name: &str, wanted: &FetchPartition) -> Source {
    let log = broker.topics.led(name, wanted.partition).await?;
    let (mut offsets, offset) = (soon(log.offsets()).await?, wanted.fetch_offset.cast_unsigned());
    if offset > offsets.end {
        offsets = soon(log.latest()).await?;
    }
    match (offsets.start..=offsets.end).contains(&offset) {
        true => Ok((log, offset, offsets)),
        false => Err(Refusal::new(codes::OFFSET_OUT_OF_RANGE, "")),
    }
}

/// Returns the bytes of the records, and whether waiting for more would be useless.
async fn read_topics(
    broker: &Broker,
    request: &FetchRequest,
    sources: &[Source],
    share: &Arc<Share>,
) -> (Vec<FetchableTopicResponse>, usize, bool) {
    let (mut sources, mut taken, mut is_final, mut topics) = (sources.iter(), 0, false, Vec::new());
    for topic in &request.topics {
        let mut partitions = Vec::new();
        for (wanted, source) in topic.partitions.iter().zip(&mut sources) {
            let room = bytes(wanted.partition_max_bytes).min(bytes(request.max_bytes).saturating_sub(taken));
            let read = read(broker, source, room, taken == 0, share.clone()).await;
            let failed = Read { offsets: u64::MAX..u64::MAX, ..Read::default() };
            let Read { lost, records, offsets } = read.as_ref().unwrap_or(&failed);
            let after = records.last().map(|last| last.offset + 1);
            let (end, mut out) =
                (after.unwrap_or(lost.end).max(offsets.end).cast_signed(), Writer::default());
            match records.is_empty() {
                true => batches::encode_gap(&mut out, lost.clone()),
                false => batches::encode(&mut out, records),
            }
            taken += out.0.len();
            is_final |= read.is_err() || after.is_some_and(|after| after < offsets.end);
            partitions.push(FetchablePartitionResponse {
                partition_index: wanted.partition,
                error_code: read_code(&read),
                high_watermark: end,
                last_stable_offset: end,
                log_start_offset: offsets.start.cast_signed(),
                aborted_transactions: Some(Vec::new()),
                records: Records(vec![out.0.into()]),
                ..Default::default()
            });
        }
        topics.push(FetchableTopicResponse {
            topic: topic.topic.clone(),
            topic_id: topic.topic_id,
            partitions,
        });
    }
    (topics, taken, is_final)
}

#[derive(Default)]
struct Read {
    /// The offsets before the records that a repair has given up.
    lost: Range<u64>,
    records: Vec<Record>,
    /// The offsets of the partition.
    offsets: Range<u64>,
}

/// Reads on after the records that a repair has given up. Returns the offset at which it went on.
async fn past_gaps(log: &ReplicatedLog, wanted: Range<u64>, room: usize) -> Answer<(u64, Vec<Record>)> {
    let mut next = wanted.start;
    while next < wanted.end {
        match log.read_many(next, room).await {
            Err(Error::Lost { offsets }) => next = offsets.end,
            Err(Error::Io { source, .. }) if source.kind() == ErrorKind::InvalidData => return Err(corrupt()),
            records => return Ok((next, records?)),
        }
    }
    Ok((next, Vec::new()))
}

/// Clients pass this code on to the program. After `STORAGE_ERROR`, they try again in silence.
fn corrupt() -> Refusal {
    Refusal::new(codes::CORRUPT_MESSAGE, "")
}

/// The first record of an answer may exceed the limits. Otherwise, it would stop its consumer for ever.
async fn read(
    broker: &Broker,
    source: &Source,
    room: usize,
    is_first: bool,
    share: Arc<Share>,
) -> Answer<Read> {
    let (log, offset, offsets) = source.clone()?;
    if offset == offsets.end || (room == 0 && !is_first) {
        return Ok(Read { offsets, ..Read::default() });
    }
    // The disk goes on reading if the client hangs up. So the share must outlive the request.
    let (reader, wanted) = (log.clone(), offset..offsets.end);
    let reading = tokio::spawn(async move {
        let records = soon(past_gaps(&reader, wanted, room)).await;
        drop(share);
        records
    });
    let has_no_copy =
        || broker.node.status().logs.iter().any(|it| it.name == log.name() && it.health == Health::Damaged);
    let (next, mut records) = match reading.await.map_err(|_| Refusal::new(codes::STORAGE_ERROR, ""))? {
        Err(Refusal { code: codes::STORAGE_ERROR | codes::REQUEST_TIMED_OUT, .. }) if has_no_copy() => {
            Err(corrupt())
        }
        read => read,
    }?;
    if let [only] = &records[..] {
        let headers = only.headers().map(|(name, value)| name.len() + value.map_or(0, <[u8]>::len));
        let size = only.bytes.len() + only.key().map_or(0, <[u8]>::len) + headers.sum::<usize>();
        records.truncate(usize::from(is_first || size <= room));
    }
    Ok(Read { lost: offset..next, records, offsets })
}

/// The code for a read. Consumers expect no timeout there, but they all look for another leader.
pub fn read_code<T>(answer: &Answer<T>) -> Code {
    match code_of(answer) {
        codes::REQUEST_TIMED_OUT => codes::NOT_LEADER_OR_FOLLOWER,
        code => code,
    }
}
