//! Answers `DescribeTopicPartitions`: the topics of `Metadata`, in pages. It creates no topic.
//!
//! Invariant: a cursor names no topic that the caller may not describe.

use std::collections::BTreeSet;
use std::ops::Range;

use tokio::time::Instant;

use super::partitions::partitions;
use crate::api::Caller;
use crate::api::cluster::Nodes;
use crate::protocol::codes::{self, Answer, Code, code_of};
use crate::protocol::messages::*;
use crate::security::rights::{Operation, Resource};
use crate::topics::topic::{Topic, check_name, is_internal};
use crate::topics::unknown;

/// Kafka's default for `max.request.partition.size.limit`.
const MOST_PARTITIONS: i32 = 2000;

pub async fn describe_topic_partitions(
    caller: &Caller<'_>,
    request: DescribeTopicPartitionsRequest,
) -> Answer<DescribeTopicPartitionsResponse> {
    let (broker, mut answer) = (caller.broker, DescribeTopicPartitionsResponse::default());
    let named: BTreeSet<&String> = request.topics.iter().map(|topic| &topic.name).collect();
    let is_wrong = |cursor: &Cursor| {
        cursor.partition_index < 0 || !(named.is_empty() || named.contains(&cursor.topic_name))
    };
    if request.cursor.as_ref().is_some_and(is_wrong) {
        answer.topics =
            request.topics.iter().map(|topic| bare(&topic.name, codes::INVALID_REQUEST)).collect();
        return Ok(answer);
    }
    let (nodes, cursor) = (Nodes::find(caller).await?, request.cursor.unwrap_or_default());
    let (mut found, mut forbidden) = (Vec::new(), Vec::new());
    if named.is_empty() {
        let all = broker.topics.all()?.into_iter();
        let listed = all
            .filter(|(name, topic)| *name >= cursor.topic_name && topic.has(0) && caller.rights.sees(name));
        found.extend(listed.map(|(name, topic)| (name, Ok(topic))));
    }
    for name in named.into_iter().filter(|name| **name >= cursor.topic_name) {
        if let Err(refusal) = caller.on_topic(Operation::Describe, name) {
            forbidden.push(bare(name, refusal.code));
            continue;
        }
        let topic = broker.topics.known(name)?.filter(|topic| topic.has(0));
        found.push((name.clone(), check_name(name).and(topic.ok_or_else(unknown))));
    }
    let limit = request.response_partition_limit.clamp(1, MOST_PARTITIONS).cast_unsigned();
    let Page { ranges, next } = Page::of(&found, &cursor, limit);
    let mut described = partitions(caller, &nodes, &ranges, Instant::now()).await?.into_iter().map(convert);
    for ((name, topic), (_, range)) in found.iter().zip(ranges) {
        answer.topics.push(DescribeTopicPartitionsResponseTopic {
            topic_id: topic.as_ref().map(|topic| topic.uuid()).unwrap_or_default(),
            is_internal: is_internal(name),
            partitions: described.by_ref().take(range.len()).collect(),
            topic_authorized_operations: caller.rights.operations(Resource::Topic(name)),
            ..bare(name, code_of(topic))
        });
    }
    answer.topics.append(&mut forbidden);
    Ok(DescribeTopicPartitionsResponse { next_cursor: next, ..answer })
}

/// The partitions that one answer has of the first topics, and where the next answer begins.
struct Page<'a> {
    ranges: Vec<(&'a str, Range<u32>)>,
    next: Option<NextCursor>,
}

impl<'a> Page<'a> {
    /// `topics` are sorted by name, and none lies before the cursor.
    fn of(topics: &'a [(String, Answer<Topic>)], cursor: &Cursor, mut room: u32) -> Page<'a> {
        let mut ranges = Vec::new();
        for (name, topic) in topics {
            let at = |index: u32| {
                Some(NextCursor { topic_name: name.clone(), partition_index: index.cast_signed() })
            };
            if room == 0 {
                return Page { ranges, next: at(0) };
            }
            let count = topic.as_ref().map_or(0, |topic| topic.partitions);
            let start = if *name == cursor.topic_name {
                count.min(cursor.partition_index.cast_unsigned())
            } else {
                0
            };
            let end = count.min(start + room);
            ranges.push((name.as_str(), start..end));
            if end < count {
                return Page { ranges, next: at(end) };
            }
            room -= end - start;
        }
        Page { ranges, next: None }
    }
}

fn bare(name: &str, error_code: Code) -> DescribeTopicPartitionsResponseTopic {
    DescribeTopicPartitionsResponseTopic { error_code, name: name.to_string(), ..Default::default() }
}

/// As in Kafka, a partition without a leader has no error here.
fn convert(partition: MetadataResponsePartition) -> DescribeTopicPartitionsResponsePartition {
    DescribeTopicPartitionsResponsePartition {
        partition_index: partition.partition_index,
        leader_id: partition.leader_id,
        leader_epoch: partition.leader_epoch,
        replica_nodes: partition.replica_nodes,
        isr_nodes: partition.isr_nodes,
        offline_replicas: partition.offline_replicas,
        ..Default::default()
    }
}
