//! Answers the requests of the `consumer` protocol (KIP-848). The module `groups` makes the decisions.
//!
//! Invariant: no answer names a topic that the client may not describe.

use std::time::Duration;

use crate::api::{Caller, distinct};
use crate::groups::group::{Group, not_found, of_other_type};
use crate::groups::modern::assignors::Assignor;
use crate::groups::modern::group::ConsumerGroup;
use crate::groups::modern::heartbeat::Heartbeat;
use crate::groups::modern::member::{AWAY, JOINING, LEAVING, Member};
use crate::groups::modern::metadata::{Metadata, Partition, Partitions, by_topic};
use crate::groups::refusal_of;
use crate::protocol::codes::{self, Answer, Refusal};
use crate::protocol::messages::*;
use crate::registry::random_id;
use crate::security::rights::{Operation, Resource};
use crate::support::limits::NAME_BYTES;

/// The types of members.
const CLASSIC_MEMBER: i8 = 0;
const CONSUMER_MEMBER: i8 = 1;

pub async fn heartbeat(
    caller: &Caller<'_>,
    request: ConsumerGroupHeartbeatRequest,
) -> ConsumerGroupHeartbeatResponse {
    answer_heartbeat(caller, request).await.unwrap_or_else(|refusal| ConsumerGroupHeartbeatResponse {
        error_code: refusal.code,
        error_message: Some(refusal.message),
        ..Default::default()
    })
}

async fn answer_heartbeat(
    caller: &Caller<'_>,
    request: ConsumerGroupHeartbeatRequest,
) -> Answer<ConsumerGroupHeartbeatResponse> {
    caller.rights.require(Operation::Read, Resource::Group(&request.group_id))?;
    for topic in request.subscribed_topic_names.iter().flatten() {
        caller.on_topic(Operation::Describe, topic)?;
    }
    check(&request, caller.header.version).map_err(|why| Refusal::new(codes::INVALID_REQUEST, why))?;
    let heartbeat = heartbeat_of(caller, request)?;
    let (reply, interval) = caller.broker.groups.consumer_heartbeat(&heartbeat).await?;

    // Never shorten it for a member that waits: librdkafka also takes it as its timeout.
    let interval = if heartbeat.is_leaving() { Duration::ZERO } else { interval };
    let assignment = reply.assignment.map(|partitions| {
        let topics = by_topic(&partitions).into_iter();
        let topics = topics.map(|(topic_id, partitions)| PartitionsOfTopic { topic_id, partitions });
        ConsumerAssignment { topic_partitions: topics.collect() }
    });
    Ok(ConsumerGroupHeartbeatResponse {
        member_id: Some(heartbeat.member),
        member_epoch: reply.epoch,
        heartbeat_interval_ms: interval.as_millis().try_into().unwrap_or(i32::MAX),
        assignment,
        ..Default::default()
    })
}

/// Says what is wrong with the fields of a heartbeat.
fn check(request: &ConsumerGroupHeartbeatRequest, version: i16) -> Result<(), String> {
    let epoch = request.member_epoch;
    // In version 0, the server can choose the id.
    let needs_id = version >= 1 || epoch > JOINING || epoch == LEAVING;
    let names = [
        ("MemberId", Some(&request.member_id).filter(|id| needs_id || !id.is_empty())),
        ("GroupId", Some(&request.group_id)),
        ("InstanceId", request.instance_id.as_ref()),
        ("RackId", request.rack_id.as_ref()),
    ];
    for (field, name) in names {
        if name.is_some_and(|name| name.trim().is_empty() || name.len() > NAME_BYTES) {
            return Err(format!("{field} must have 1 to {NAME_BYTES} bytes"));
        }
    }
    let has_subscription =
        request.subscribed_topic_names.is_some() || request.subscribed_topic_regex.is_some();
    let owns_nothing = request.topic_partitions.as_ref().is_some_and(Vec::is_empty);
    let why = match epoch {
        JOINING if request.rebalance_timeout_ms == -1 => "a member must join with its RebalanceTimeoutMs",
        JOINING if !owns_nothing => "a member must join with empty TopicPartitions",
        JOINING if !has_subscription => {
            "a member must join with SubscribedTopicNames or SubscribedTopicRegex"
        }
        ..AWAY => "MemberEpoch must be -2 or more",
        _ => return Ok(()),
    };
    Err(why.to_string())
}

fn heartbeat_of(caller: &Caller<'_>, request: ConsumerGroupHeartbeatRequest) -> Answer<Heartbeat> {
    let assignor = request.server_assignor.as_deref().map(|name| {
        let why = format!("there is no assignor {name:.255}. Use uniform or range");
        Assignor::named(name).ok_or(Refusal::new(codes::UNSUPPORTED_ASSIGNOR, why))
    });
    let mut member = request.member_id;
    if member.is_empty() {
        member = format!("{:016x}{:016x}", random_id(), random_id());
    }
    Ok(Heartbeat {
        group: request.group_id,
        member,
        epoch: request.member_epoch,
        client: caller.header.client.clone(),
        host: caller.rights.client.host.to_string(),
        principal: caller.rights.client.principal.clone(),
        instance: request.instance_id,
        rack: request.rack_id,
        rebalance_millis: Some(request.rebalance_timeout_ms).filter(|millis| *millis != -1),
        topics: request.subscribed_topic_names.map(|names| names.into_iter().collect()),
        pattern: request.subscribed_topic_regex,
        assignor: assignor.transpose()?,
        owned: request.topic_partitions.map(partitions_of),
    })
}

fn partitions_of(topics: Vec<PartitionsOfTopic>) -> Partitions {
    let mut all = Partitions::new();
    for PartitionsOfTopic { topic_id, partitions } in topics {
        all.extend(partitions.into_iter().map(|index| Partition { topic: topic_id, index }));
    }
    all
}

pub async fn describe(
    caller: &Caller<'_>,
    request: ConsumerGroupDescribeRequest,
) -> ConsumerGroupDescribeResponse {
    let mut groups = Vec::new();
    for group_id in distinct(request.group_ids, String::clone) {
        let mut group =
            describe_one(caller, &group_id).await.unwrap_or_else(|refusal| DescribedConsumerGroup {
                error_code: refusal.code,
                error_message: Some(refusal.message),
                ..Default::default()
            });
        if request.include_authorized_operations && group.error_code == codes::NONE {
            group.authorized_operations = caller.rights.operations(Resource::Group(&group_id));
        }
        groups.push(DescribedConsumerGroup { group_id, ..group });
    }
    ConsumerGroupDescribeResponse { groups, ..Default::default() }
}

async fn describe_one(caller: &Caller<'_>, name: &str) -> Answer<DescribedConsumerGroup> {
    caller.rights.require(Operation::Describe, Resource::Group(name))?;
    if name.is_empty() {
        return Err(Refusal::new(codes::INVALID_GROUP_ID, "a consumer group has a name"));
    }
    let groups = &caller.broker.groups;
    let metadata = groups.metadata().await.map_err(refusal_of)?;
    let look = |group: &mut Group, _| group.consumer().map(|group| described(group, &metadata));
    let mut group = match groups.with(name, look).await {
        Ok(Some(group)) => group,
        Ok(None) => return Err(of_other_type(name, "consumer")),
        Err(codes::UNKNOWN_MEMBER_ID) => return Err(not_found(name)),
        Err(code) => return Err(refusal_of(code)),
    };
    for member in &mut group.members {
        let mut topics =
            member.assignment.topic_partitions.iter().chain(&member.target_assignment.topic_partitions);
        if !topics.all(|topic| caller.rights.sees(&topic.topic_name)) {
            let why = "the group reads a topic that this client may not describe";
            return Err(Refusal::new(codes::TOPIC_AUTHORIZATION_FAILED, why));
        }
        member.subscribed_topic_names.retain(|topic| caller.rights.sees(topic));
    }
    Ok(group)
}

fn described(group: &ConsumerGroup, metadata: &Metadata) -> DescribedConsumerGroup {
    DescribedConsumerGroup {
        group_state: group.state().name().to_string(),
        group_epoch: group.epoch,
        assignment_epoch: group.assignment_epoch,
        assignor_name: group.assignor().name().to_string(),
        members: group.members.iter().map(|(id, member)| described_member(id, member, metadata)).collect(),
        ..Default::default()
    }
}

fn described_member(id: &str, member: &Member, metadata: &Metadata) -> DescribedConsumer {
    let own = &member.metadata;
    let held: Partitions = member.assigned.keys().chain(member.revoking.keys()).copied().collect();
    DescribedConsumer {
        member_id: id.to_string(),
        instance_id: own.profile.instance.clone(),
        rack_id: own.rack.clone(),
        member_epoch: member.epoch,
        client_id: own.profile.client.clone(),
        client_host: format!("/{}", own.profile.host),
        subscribed_topic_names: own.subscription.topics.iter().cloned().collect(),
        subscribed_topic_regex: Some(own.subscription.pattern.clone()),
        assignment: described_assignment(&held, metadata),
        target_assignment: described_assignment(&member.target, metadata),
        member_type: if own.is_classic() { CLASSIC_MEMBER } else { CONSUMER_MEMBER },
    }
}

/// It leaves out deleted topics.
fn described_assignment(partitions: &Partitions, metadata: &Metadata) -> DescribedAssignment {
    let topics = by_topic(partitions).into_iter().filter_map(|(topic_id, partitions)| {
        Some(NamedTopicPartitions {
            topic_id,
            topic_name: metadata.name_of(topic_id)?.to_string(),
            partitions,
        })
    });
    DescribedAssignment { topic_partitions: topics.collect() }
}
