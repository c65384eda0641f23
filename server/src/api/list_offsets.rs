//! Finds the first and the last offset of a partition, and offsets by time.

use super::Caller;
use super::fetch::read_code;
use crate::broker::Broker;
use crate::protocol::codes::{self, Answer, Refusal};
use crate::protocol::messages::*;
use crate::registry::soon;

const EARLIEST: i64 = -2;
const LATEST: i64 = -1;

pub async fn list_offsets(caller: &Caller<'_>, request: ListOffsetsRequest) -> ListOffsetsResponse {
    let mut topics = Vec::new();
    for topic in request.topics {
        let mut partitions = Vec::new();
        for ListOffsetsPartition { partition_index, timestamp, .. } in topic.partitions {
            let found = offset_at(caller.broker, &topic.name, partition_index, timestamp).await;
            let (timestamp, offset) = found.as_ref().ok().copied().flatten().unwrap_or((-1, u64::MAX));
            let (error_code, offset) = (read_code(&found), offset.cast_signed());
            partitions.push(ListOffsetsPartitionResponse {
                partition_index,
                error_code,
                timestamp,
                offset,
                leader_epoch: -1,
            });
        }
        topics.push(ListOffsetsTopicResponse { name: topic.name, partitions });
    }
    ListOffsetsResponse { topics, ..Default::default() }
}

/// Returns a timestamp and an offset.
async fn offset_at(broker: &Broker, name: &str, partition: i32, time: i64) -> Answer<Option<(i64, u64)>> {
    let log = broker.topics.led(name, partition).await?;
    match time {
        EARLIEST => soon(log.latest()).await.map(|offsets| Some((-1, offsets.start))),
        LATEST => soon(log.latest()).await.map(|offsets| Some((-1, offsets.end))),
        ..0 => Err(Refusal::new(codes::UNSUPPORTED_VERSION, "")),
        _ => match log.find_by_time(time).await {
            Ok(record) => Ok(record.map(|record| (record.timestamp().unwrap_or(-1), record.offset))),
            Err(error) => Err(error.into()),
        },
    }
}
