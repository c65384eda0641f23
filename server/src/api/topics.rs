//! Answers the requests that create, grow, trim and delete topics. Any node takes them.
//!
//! Invariant: a wish that the server cannot fulfil is refused, never ignored.

use super::{Caller, distinct};
use crate::broker::Broker;
use crate::protocol::codes::{self, Answer, Refusal, code_of, message_of};
use crate::protocol::messages::*;

fn placed() -> Refusal {
    Refusal::new(codes::INVALID_REPLICA_ASSIGNMENT, "every node has every partition. Name no nodes")
}

pub async fn create(caller: &Caller<'_>, request: CreateTopicsRequest) -> CreateTopicsResponse {
    let mut topics = Vec::new();
    for topic in request.topics {
        let done = create_topic(caller.broker, &topic, request.validate_only).await;
        let (error_code, error_message) = (code_of(&done), message_of(&done));
        topics.push(CreatableTopicResult {
            name: topic.name,
            error_code,
            error_message,
            ..Default::default()
        });
    }
    CreateTopicsResponse { topics, ..Default::default() }
}

async fn create_topic(broker: &Broker, topic: &CreatableTopic, is_trial: bool) -> Answer<()> {
    if !topic.assignments.is_empty() {
        return Err(placed());
    }
    let (nodes, replicas) = (broker.node.status().members.len(), topic.replication_factor);
    if replicas != -1 && !usize::try_from(replicas).is_ok_and(|count| (1..=nodes).contains(&count)) {
        let why = format!("the replication factor must be -1, or from 1 to {nodes}. Every node gets a copy");
        return Err(Refusal::new(codes::INVALID_REPLICATION_FACTOR, why));
    }
    let partitions =
        if topic.num_partitions == -1 { broker.settings.partitions } else { topic.num_partitions };
    let settings: Vec<_> = topic.configs.iter().map(|it| (it.name.clone(), it.value.clone())).collect();
    let default = broker.topics.default;
    broker.topics.create(&topic.name, partitions, default.with(&settings, default)?, is_trial).await
}

pub async fn create_partitions(
    caller: &Caller<'_>,
    request: CreatePartitionsRequest,
) -> CreatePartitionsResponse {
    let mut results = Vec::new();
    for CreatePartitionsTopic { name, count, assignments } in request.topics {
        let done = match assignments.is_some_and(|it| !it.is_empty()) {
            true => Err(placed()),
            false => caller.broker.topics.grow(&name, count, request.validate_only).await,
        };
        results.push(CreatePartitionsTopicResult {
            name,
            error_code: code_of(&done),
            error_message: message_of(&done),
        });
    }
    CreatePartitionsResponse { results, ..Default::default() }
}

pub async fn delete(caller: &Caller<'_>, request: DeleteTopicsRequest) -> DeleteTopicsResponse {
    let named = request
        .topic_names
        .into_iter()
        .map(|name| DeleteTopicState { name: Some(name), ..Default::default() });
    let (topics, mut responses) = (&caller.broker.topics, Vec::new());
    for DeleteTopicState { name, topic_id } in
        distinct(named.chain(request.topics).collect(), |it| (it.name.clone(), it.topic_id))
    {
        let found =
            topics.name_of(name.as_deref().unwrap_or_default(), name.is_none().then_some(topic_id)).await;
        let done = async { topics.delete(&found?).await }.await;
        responses.push(DeletableTopicResult {
            name,
            topic_id,
            error_code: code_of(&done),
            error_message: message_of(&done),
        });
    }
    DeleteTopicsResponse { responses, ..Default::default() }
}

pub async fn delete_records(caller: &Caller<'_>, request: DeleteRecordsRequest) -> DeleteRecordsResponse {
    let mut topics = Vec::new();
    for topic in request.topics {
        let mut partitions = Vec::new();
        for DeleteRecordsPartition { partition_index, offset } in topic.partitions {
            let first = trim(caller.broker, &topic.name, partition_index, offset).await;
            let low_watermark = first.as_ref().map_or(-1, |first| first.cast_signed());
            partitions.push(DeleteRecordsPartitionResult {
                partition_index,
                low_watermark,
                error_code: code_of(&first),
            });
        }
        topics.push(DeleteRecordsTopicResult { name: topic.name, partitions });
    }
    DeleteRecordsResponse { topics, ..Default::default() }
}

/// Removes the records below `offset`, or all for -1. Returns the new first offset.
async fn trim(broker: &Broker, name: &str, partition: i32, offset: i64) -> Answer<u64> {
    let log = broker.topics.partition(name, partition).await?;
    let offsets = log.latest().await?;
    let offset = if offset == -1 { offsets.end } else { offset.cast_unsigned() };
    if offset > offsets.end {
        return Err(Refusal::new(codes::OFFSET_OUT_OF_RANGE, ""));
    }
    log.truncate_front(offset).await?;
    Ok(offset.max(offsets.start))
}

/// Partitions never move.
pub async fn list_reassignments(
    _: &Caller<'_>,
    _: ListPartitionReassignmentsRequest,
) -> ListPartitionReassignmentsResponse {
    ListPartitionReassignmentsResponse::default()
}
