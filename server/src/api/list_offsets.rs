//! Finds the first and the last offset of a partition, and offsets by time.
//!
//! Invariant: an offset never comes with an epoch that ends before it. So the epoch is looked up
//! after the offset, in the log.

use std::collections::HashMap;

use stonelog_cluster::{Record, ReplicatedLog};

use super::Caller;
use super::epoch_ends::{check_lead, read_code};
use crate::broker::NO_EPOCH;
use crate::protocol::codes::{self, Answer, Refusal};
use crate::protocol::messages::*;
use crate::registry::with_timeout;
use crate::security::rights::Operation;
use crate::topics::allowed_time;

const NO_TIMESTAMP: i64 = -1;
/// The version from which an answer has an epoch.
const EPOCH_VERSION: i16 = 4;

enum Search {
    Earliest,
    Latest,
    Newest,
    From(i64),
    /// An offset in tiered storage, which this server does not have.
    Tiered,
}

impl Search {
    fn of(timestamp: i64, version: i16) -> Answer<Search> {
        Ok(match (timestamp, version) {
            (0.., _) => Search::From(timestamp),
            (-1, _) => Search::Latest,
            // The first offset on a local disk is the first of all.
            (-2, _) | (-4, 8..) => Search::Earliest,
            (-3, 7..) => Search::Newest,
            (-5, 9..) | (-6, 11..) => Search::Tiered,
            _ => return Err(Refusal::new(codes::UNSUPPORTED_VERSION, "")),
        })
    }

    /// Returns a timestamp and an offset.
    async fn run(self, log: &ReplicatedLog) -> Answer<Option<(i64, u64)>> {
        let place = |record: Record| (record.timestamp().unwrap_or(NO_TIMESTAMP), record.offset);
        Ok(match self {
            Search::Earliest => Some((NO_TIMESTAMP, with_timeout(log.latest()).await?.start)),
            Search::Latest => Some((NO_TIMESTAMP, with_timeout(log.latest()).await?.end)),
            Search::Newest => log.find_newest().await?.map(place),
            Search::From(time) => log.find_by_time(time).await?.map(place),
            Search::Tiered => None,
        })
    }
}

pub async fn list_offsets(caller: &Caller<'_>, request: ListOffsetsRequest) -> ListOffsetsResponse {
    let (mut counts, mut topics) = (HashMap::<_, usize>::new(), Vec::new());
    for topic in &request.topics {
        for wanted in &topic.partitions {
            *counts.entry((&topic.name, wanted.partition_index)).or_default() += 1;
        }
    }
    for topic in &request.topics {
        let (allowed, mut partitions) = (caller.on_topic(Operation::Describe, &topic.name), Vec::new());
        for wanted in &topic.partitions {
            let partition_index = wanted.partition_index;
            let found = match counts.insert((&topic.name, partition_index), 0) {
                _ if allowed.is_err() => allowed.clone().map(|()| Default::default()),
                Some(1) => find(caller, &topic.name, wanted, &request).await,
                // A repeated partition gets one error.
                Some(0) => continue,
                _ => Err(Refusal::new(codes::INVALID_REQUEST, "")),
            };
            let error_code = read_code(&found);
            partitions.push(ListOffsetsPartitionResponse {
                partition_index,
                error_code,
                ..found.unwrap_or_default()
            });
        }
        if !partitions.is_empty() {
            topics.push(ListOffsetsTopicResponse { name: topic.name.clone(), partitions });
        }
    }
    ListOffsetsResponse { topics, ..Default::default() }
}

async fn find(
    caller: &Caller<'_>,
    name: &str,
    wanted: &ListOffsetsPartition,
    request: &ListOffsetsRequest,
) -> Answer<ListOffsetsPartitionResponse> {
    let (broker, search) = (caller.broker, Search::of(wanted.timestamp, caller.header.version)?);
    let log =
        broker.topics.led(name, wanted.partition_index).await?.with_timeout(allowed_time(request.timeout_ms));
    check_lead(broker, &log, wanted.current_leader_epoch).await?;
    let is_record = matches!(search, Search::Newest | Search::From(_));
    let Some((timestamp, mut offset)) = search.run(&log).await? else { return Ok(Default::default()) };
    if request.isolation_level == READ_COMMITTED {
        let (_, stable) = with_timeout(log.stable_offsets()).await?;
        if is_record && offset >= stable {
            return Ok(Default::default());
        }
        offset = offset.min(stable);
    }
    let leader_epoch = match caller.header.version {
        EPOCH_VERSION.. => broker.epoch(with_timeout(log.term_at(offset)).await?),
        _ => NO_EPOCH,
    };
    Ok(ListOffsetsPartitionResponse {
        timestamp,
        offset: offset.cast_signed(),
        leader_epoch,
        ..Default::default()
    })
}
