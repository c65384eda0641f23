//! Answers `ElectLeaders`: waits until partitions have their preferred leaders. Any node does that.
//!
//! Invariant: no election loses a record. So an unclean one only says whether there is a leader.

use std::time::Duration;

use futures_util::future::join_all;
use stonelog_cluster::Error;
use tokio::time::{Instant, timeout_at};

use crate::api::Caller;
use crate::protocol::codes::{self, Answer, Refusal, code_of, message_of};
use crate::protocol::messages::*;
use crate::registry::with_timeout;
use crate::security::rights::Operation;
use crate::topics::placement::AT_ONCE;
use crate::topics::unknown;

const PREFERRED: i8 = 0;
const UNCLEAN: i8 = 1;
/// Kafka only notes the new leader, so some tools allow less time than a real election takes.
const LEAST_MILLIS: i32 = 5000;

pub async fn elect_leaders(caller: &Caller<'_>, request: ElectLeadersRequest) -> ElectLeadersResponse {
    let deadline =
        Instant::now() + Duration::from_millis(request.timeout_ms.max(LEAST_MILLIS).cast_unsigned().into());
    let (is_for_all, kind) = match &request.topic_partitions {
        // Kafka does not check the type of a request without topics.
        Some(topics) if topics.is_empty() => (false, PREFERRED),
        topics => (topics.is_none(), request.election_type),
    };
    let visible = visible_partitions(caller, kind).await;
    let wanted = request.topic_partitions.unwrap_or_else(|| visible.clone().unwrap_or_default());
    let mut replica_election_results = Vec::new();
    for TopicPartitions { topic, partitions } in wanted {
        let mut partition_result = Vec::new();
        for some in partitions.chunks(AT_ONCE) {
            let outcomes = match &visible {
                Ok(_) => {
                    join_all(some.iter().map(|index| elect(caller, &topic, *index, kind, deadline))).await
                }
                Err(refusal) => vec![Err(refusal.clone()); some.len()],
            };
            partition_result.extend(some.iter().zip(outcomes).map(|(index, outcome)| PartitionResult {
                partition_id: *index,
                error_code: code_of(&outcome),
                error_message: message_of(&outcome),
            }));
        }
        partition_result.retain(|result| !is_for_all || result.error_code != codes::ELECTION_NOT_NEEDED);
        replica_election_results.push(ReplicaElectionResult { topic, partition_result });
    }
    ElectLeadersResponse { error_code: code_of(&visible), replica_election_results, ..Default::default() }
}

/// Checks the request as a whole. Returns all partitions that the caller may describe.
async fn visible_partitions(caller: &Caller<'_>, kind: i8) -> Answer<Vec<TopicPartitions>> {
    caller.on_cluster(Operation::Alter)?;
    if ![PREFERRED, UNCLEAN].contains(&kind) {
        return Err(Refusal::new(codes::INVALID_REQUEST, format!("there is no election type {kind}")));
    }
    caller.broker.registry.catch_up().await?;
    // A tool may have changed the order of the replicas just now, through another node.
    with_timeout(caller.broker.node.logs()).await?;
    let all = caller.broker.topics.all()?.into_iter();
    let visible = all.filter(|(name, topic)| topic.has(0) && caller.rights.sees(name));
    Ok(visible
        .map(|(name, topic)| TopicPartitions {
            topic: name,
            partitions: (0..topic.partitions.cast_signed()).collect(),
        })
        .collect())
}

async fn elect(caller: &Caller<'_>, name: &str, index: i32, kind: i8, deadline: Instant) -> Answer<()> {
    caller.on_topic(Operation::Describe, name)?;
    let topics = &caller.broker.topics;
    topics.known(name)?.filter(|topic| topic.has(index)).ok_or_else(unknown)?;
    let late = |_| Refusal::new(codes::REQUEST_TIMED_OUT, "the election takes longer. Repeat the request");
    let log = timeout_at(deadline, topics.partition(name, index)).await.map_err(late)??;
    let needless = || Refusal::new(codes::ELECTION_NOT_NEEDED, "the partition has such a leader");
    if kind == UNCLEAN {
        let why = "a leader needs a majority of the replicas. `stonelogd status` says what to do";
        return Err(log
            .leader()
            .map_or(Refusal::new(codes::ELIGIBLE_LEADERS_NOT_AVAILABLE, why), |_| needless()));
    }
    match timeout_at(deadline, log.elect_preferred_leader()).await.map_err(late)? {
        Err(Error::Unavailable { why, .. }) => Err(Refusal::new(codes::PREFERRED_LEADER_NOT_AVAILABLE, why)),
        has_changed => has_changed?.then_some(()).ok_or_else(needless),
    }
}
