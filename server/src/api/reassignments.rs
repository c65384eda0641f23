//! Moves partitions to the nodes that a client names, cancels moves, and lists them. Any node does that.
//!
//! Invariant: an answer comes from a current catalogue. Otherwise, a tool could take a move that has
//! just begun for a finished one.

pub mod elections;

use std::collections::BTreeSet;
use std::time::Duration;

use futures_util::future::join_all;
use stonelog_cluster::{Placement, ReplicatedLog};
use tokio::time::{Instant, timeout_at};

use super::Caller;
use crate::protocol::codes::{self, Answer, Refusal, code_of, message_of};
use crate::protocol::messages::*;
use crate::registry::with_timeout;
use crate::security::rights::Operation;
use crate::topics::layout::{check_lists, on};
use crate::topics::placement::{AT_ONCE, ids, replicas};
use crate::topics::{allowed_time, unknown};

/// One request may spend this long on its partitions, or its own timeout if that is longer.
const PATIENCE: Duration = Duration::from_secs(60);

async fn begin(caller: &Caller<'_>, operation: Operation) -> Answer<()> {
    caller.on_cluster(operation)?;
    caller.broker.registry.catch_up().await?;
    with_timeout(caller.broker.node.logs()).await.map(drop)
}

/// What all partitions of one request share.
struct Mover<'a> {
    caller: &'a Caller<'a>,
    nodes: Vec<i32>,
    may_change_factor: bool,
    is_possible: Answer<()>,
    deadline: Instant,
}

pub async fn alter(
    caller: &Caller<'_>,
    request: AlterPartitionReassignmentsRequest,
) -> AlterPartitionReassignmentsResponse {
    let (broker, may_change_factor) = (caller.broker, request.allow_replication_factor_change);
    let mut answer = AlterPartitionReassignmentsResponse {
        // Kafka answers a request without topics with the default.
        allow_replication_factor_change: may_change_factor || request.topics.is_empty(),
        ..Default::default()
    };
    if let Err(Refusal { code, message }) = begin(caller, Operation::Alter).await {
        let refused = |it: &ReassignablePartition| ReassignablePartitionResponse {
            partition_index: it.partition_index,
            error_code: code,
            error_message: Some(message.clone()),
        };
        let topic = |ReassignableTopic { name, partitions }| ReassignableTopicResponse {
            name,
            partitions: partitions.iter().map(refused).collect(),
        };
        answer.responses = request.topics.into_iter().map(topic).collect();
        answer.allow_replication_factor_change = true;
        (answer.error_code, answer.error_message) = (code, Some(message));
        return answer;
    }
    let (is_possible, deadline) =
        (broker.topics.check_moves().await, Instant::now() + PATIENCE.max(allowed_time(request.timeout_ms)));
    let mover = Mover { caller, nodes: broker.topics.nodes(), may_change_factor, is_possible, deadline };
    for ReassignableTopic { name, partitions: wanted } in request.topics {
        let mut partitions = Vec::new();
        for some in wanted.chunks(AT_ONCE) {
            partitions.extend(join_all(some.iter().map(|wanted| mover.answer(&name, wanted))).await);
        }
        answer.responses.push(ReassignableTopicResponse { name, partitions });
    }
    answer
}

impl Mover<'_> {
    async fn answer(&self, name: &str, wanted: &ReassignablePartition) -> ReassignablePartitionResponse {
        let late = || Err(Refusal::new(codes::REQUEST_TIMED_OUT, "the cluster is slow. Repeat the request"));
        let done = match Instant::now() < self.deadline {
            true => timeout_at(self.deadline, self.change(name, wanted)).await.unwrap_or_else(|_| late()),
            false => late(),
        };
        ReassignablePartitionResponse {
            partition_index: wanted.partition_index,
            error_code: code_of(&done),
            error_message: message_of(&done),
        }
    }

    async fn change(&self, name: &str, wanted: &ReassignablePartition) -> Answer<()> {
        self.caller.on_topic(Operation::Describe, name)?;
        let (topics, index) = (&self.caller.broker.topics, wanted.partition_index);
        let stored = topics.stored(name)?.filter(|it| it.topic.has(index)).ok_or_else(unknown)?;
        let log = topics.partition(name, index).await?.with_timeout(self.deadline - Instant::now());
        let Some(list) = &wanted.replicas else { return cancel(&log).await };
        check_lists([list], &self.nodes)?;
        let before = |it: Placement| (it.nodes.len() + it.removing.len()).saturating_sub(it.adding.len());
        let before = log.placement().map_or(self.nodes.len(), before);
        if !self.may_change_factor && list.len() != before {
            let why = format!("the replication factor would change from {before} to {}", list.len());
            return Err(Refusal::new(codes::INVALID_REPLICATION_FACTOR, why));
        }
        stored.configs.check_copies(list.len())?;
        self.is_possible.clone()?;
        Ok(log.place(on(list)).await?)
    }
}

async fn cancel(log: &ReplicatedLog) -> Answer<()> {
    match log.placement().is_some() && log.cancel_move().await? {
        true => Ok(()),
        false => Err(Refusal::new(codes::NO_REASSIGNMENT_IN_PROGRESS, "the partition is not moving")),
    }
}

/// The list also has the moves of the balancer.
pub async fn list(
    caller: &Caller<'_>,
    request: ListPartitionReassignmentsRequest,
) -> ListPartitionReassignmentsResponse {
    let topics = moving(caller, request.topics.as_deref()).await;
    let (error_code, error_message) = (code_of(&topics), message_of(&topics));
    // With an error, Kafka repeats the question.
    let asked = |ListPartitionReassignmentsTopics { name, partition_indexes }| {
        let partition =
            |partition_index| OngoingPartitionReassignment { partition_index, ..Default::default() };
        OngoingTopicReassignment { name, partitions: partition_indexes.into_iter().map(partition).collect() }
    };
    let topics = topics.unwrap_or_else(|_| request.topics.into_iter().flatten().map(asked).collect());
    ListPartitionReassignmentsResponse { error_code, error_message, topics, ..Default::default() }
}

async fn moving(
    caller: &Caller<'_>,
    wanted: Option<&[ListPartitionReassignmentsTopics]>,
) -> Answer<Vec<OngoingTopicReassignment>> {
    begin(caller, Operation::Describe).await?;
    let broker = caller.broker;
    let wanted: Option<BTreeSet<(&str, i32)>> = wanted.map(|topics| {
        topics.iter().flat_map(|it| it.partition_indexes.iter().map(|index| (&*it.name, *index))).collect()
    });
    let (placements, mut topics) = (broker.topics.placements(), Vec::new());
    for (name, topic) in broker.topics.all()?.into_iter().filter(|(name, _)| caller.rights.sees(name)) {
        let is_wanted = |index| wanted.as_ref().is_none_or(|wanted| wanted.contains(&(name.as_str(), index)));
        let placed = placements.of_topic(&name).iter().map(|(index, it)| (index.cast_signed(), it));
        let moving = placed.filter(|(index, it)| changes_nodes(it) && topic.has(*index) && is_wanted(*index));
        let partitions: Vec<_> = moving.map(|(index, placement)| ongoing(index, placement)).collect();
        if !partitions.is_empty() {
            topics.push(OngoingTopicReassignment { name, partitions });
        }
    }
    Ok(topics)
}

/// As in Kafka, a new order of the same nodes is no move.
fn changes_nodes(placement: &Placement) -> bool {
    !placement.adding.is_empty() || !placement.removing.is_empty()
}

fn ongoing(partition_index: i32, placement: &Placement) -> OngoingPartitionReassignment {
    OngoingPartitionReassignment {
        partition_index,
        replicas: replicas(placement),
        adding_replicas: ids(&placement.adding),
        removing_replicas: ids(&placement.removing),
    }
}
