//! Gives consumers records, and lets them wait for more. `reads` fills the partitions of the answer.
//!
//! Invariant: a waiting fetch keeps what it has read, and looks again only at a partition that grew.

mod reads;

use std::collections::HashMap;
use std::time::Duration;

use futures_util::stream::FuturesUnordered;
use futures_util::{FutureExt, StreamExt};
use tokio::time::{Instant, sleep_until};

use super::Caller;
use super::epoch_ends::{check_lead, read_code};
use crate::broker::{Broker, NO_EPOCH};
use crate::limits::SLOW_CLIENT;
use crate::protocol::codes::{self, Answer};
use crate::protocol::messages::*;
use crate::protocol::wire::Records;
use reads::{Reads, Source};

/// The session epochs of a request that names all its partitions.
const FULL: [i32; 2] = [0, -1];
const READ_COMMITTED: i8 = 1;
/// The version from which a client knows zstd.
const ZSTD_VERSION: i16 = 10;
/// The version from which a client knows `STORAGE_ERROR`.
const STORAGE_ERROR_VERSION: i16 = 6;

/// A partition of the request, and what has been read from it.
struct Partition<'a> {
    topic: &'a FetchTopic,
    wanted: &'a FetchPartition,
    source: Answer<Source>,
}

pub async fn fetch(caller: &Caller<'_>, request: FetchRequest) -> FetchResponse {
    // The session id 0 in each answer tells the client that the server has no room for a session.
    if !FULL.contains(&request.session_epoch) {
        return FetchResponse { error_code: codes::FETCH_SESSION_ID_NOT_FOUND, ..Default::default() };
    }
    let wait = Duration::from_millis(request.max_wait_ms.try_into().unwrap_or(0)).min(SLOW_CLIENT);
    let (broker, version, deadline) = (caller.broker, caller.header.version, Instant::now() + wait);
    let mut partitions = open(broker, &request.topics).await;
    let mut reads = Reads::new(broker, &request, version >= ZSTD_VERSION, deadline);
    for partition in &mut partitions {
        reads.read(&mut partition.source).await;
    }
    if !reads.is_enough() && !partitions.is_empty() && Instant::now() < deadline {
        wait_for_more(broker, &mut partitions, &mut reads, deadline).await;
    }
    metrics::counter!("stonelogd_fetched_bytes_total").increment(reads.bytes() as u64);
    if let Some(source) = partitions.iter_mut().find_map(|partition| partition.source.as_mut().ok()) {
        source.chunks.extend(reads.into_lease());
    }
    let mut responses: Vec<FetchableTopicResponse> = Vec::new();
    for Partition { topic: FetchTopic { topic, topic_id, .. }, wanted, source } in partitions {
        let answer = answer(wanted.partition, source, request.isolation_level, version);
        match responses.last_mut().filter(|last| (&last.topic, &last.topic_id) == (topic, topic_id)) {
            Some(last) => last.partitions.push(answer),
            None => responses.push(FetchableTopicResponse {
                topic: topic.clone(),
                topic_id: *topic_id,
                partitions: vec![answer],
            }),
        }
    }
    FetchResponse { responses, ..Default::default() }
}

/// Finds the logs. A repeated partition has its first place, and its last values.
async fn open<'a>(broker: &Broker, topics: &'a [FetchTopic]) -> Vec<Partition<'a>> {
    let (mut partitions, mut places) = (Vec::<Partition<'a>>::new(), HashMap::new());
    for topic in topics.iter().filter(|topic| !topic.partitions.is_empty()) {
        let name = broker.topics.name_of(&topic.topic, topic.topic_id).await;
        for wanted in &topic.partitions {
            let source = async {
                let log = broker.topics.led(&name.clone()?, wanted.partition).await?;
                check_lead(broker, &log, current_epoch(wanted)).await?;
                Ok(Source::new(log, wanted))
            };
            let partition = Partition { topic, wanted, source: source.await };
            let key = (&topic.topic, topic.topic_id, wanted.partition);
            let place = *places.entry(key).or_insert(partitions.len());
            match partitions.get_mut(place) {
                Some(earlier) => *earlier = partition,
                None => partitions.push(partition),
            }
        }
    }
    partitions
}

fn current_epoch(wanted: &FetchPartition) -> i32 {
    wanted.current_leader_epoch.max(NO_EPOCH)
}

async fn wait_for_more(
    broker: &Broker,
    partitions: &mut [Partition<'_>],
    reads: &mut Reads<'_>,
    end: Instant,
) {
    let growth = |place: usize, partition: &Partition<'_>| {
        partition.source.as_ref().ok().map(|source| source.growth().map(move |()| place))
    };
    let mut growing: FuturesUnordered<_> =
        partitions.iter().enumerate().filter_map(|(place, partition)| growth(place, partition)).collect();
    loop {
        let place = match reads.is_enough() {
            // Partitions often grow together.
            true => growing.next().now_or_never().flatten(),
            false => tokio::select! {
                biased;
                () = sleep_until(end) => None,
                () = broker.fetched.needed(), if reads.holds_memory() => None,
                place = growing.next() => place,
            },
        };
        let Some((place, partition)) = place.and_then(|at| Some((at, partitions.get_mut(at)?))) else {
            return;
        };
        if let Ok(source) = &partition.source {
            match check_lead(broker, &source.log, current_epoch(partition.wanted)).await {
                Ok(()) => reads.read(&mut partition.source).await,
                Err(refusal) => reads.fail(&mut partition.source, refusal),
            }
        }
        if !reads.is_enough() {
            growing.extend(growth(place, partition));
        }
    }
}

fn answer(index: i32, source: Answer<Source>, isolation: i8, version: i16) -> FetchablePartitionResponse {
    let error_code = match read_code(&source) {
        codes::STORAGE_ERROR if version < STORAGE_ERROR_VERSION => codes::NOT_LEADER_OR_FOLLOWER,
        code => code,
    };
    let is_unknown = [codes::UNKNOWN_TOPIC_OR_PARTITION, codes::UNKNOWN_TOPIC_ID].contains(&error_code);
    let has_list = is_unknown || (source.is_ok() && isolation == READ_COMMITTED);
    let (offsets, chunks) = source.map_or((-1..-1, Vec::new()), |Source { offsets, chunks, .. }| {
        (offsets.start.cast_signed()..offsets.end.cast_signed(), chunks)
    });
    FetchablePartitionResponse {
        partition_index: index,
        error_code,
        high_watermark: offsets.end,
        last_stable_offset: offsets.end,
        log_start_offset: offsets.start,
        aborted_transactions: has_list.then(Vec::new),
        records: Records(chunks),
        ..Default::default()
    }
}
