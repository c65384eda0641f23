//! Answers the requests about consumer groups. The module `groups` makes the decisions.

pub mod consumer;

use std::collections::BTreeSet;

use super::{Caller, Hangup, distinct};
use crate::groups::classic::{Claim, ClassicGroup, Join, Phase, Profile};
use crate::groups::consumers;
use crate::groups::group::{Group, Protocol, not_found, of_other_type};
use crate::protocol::codec::{Decoded, Reader, Writer};
use crate::protocol::codes::{self, Answer, Code, Refusal, code_of, message_of};
use crate::protocol::messages::*;
use crate::registry::Address;
use crate::security::rights::{Operation, Resource, Rights};

/// The types of keys that have a coordinator.
const GROUP: i8 = 0;
const TRANSACTION: i8 = 1;
const SHARE: i8 = 2;

pub(super) fn code<T>(outcome: &Result<T, Code>) -> Code {
    outcome.as_ref().err().copied().unwrap_or(codes::NONE)
}

/// Only commits may use a group without a name.
pub(super) fn named(group: &str) -> Result<(), Code> {
    if group.is_empty() { Err(codes::INVALID_GROUP_ID) } else { Ok(()) }
}

fn coordinator(caller: &Caller<'_>, key_type: i8) -> Answer<Address> {
    let leader = caller.broker.registry.log.leader().and_then(|(id, _)| i32::try_from(id).ok());
    let found = caller.brokers().unwrap_or_default().into_iter().find(|it| Some(it.id) == leader);
    match key_type {
        GROUP | TRANSACTION => found
            .ok_or(Refusal::new(codes::COORDINATOR_NOT_AVAILABLE, "the nodes are electing a coordinator")),
        _ => Err(Refusal::new(
            codes::INVALID_REQUEST,
            "only consumer groups and transactions have a coordinator",
        )),
    }
}

pub async fn find_coordinator(
    caller: &Caller<'_>,
    request: FindCoordinatorRequest,
) -> Result<FindCoordinatorResponse, Hangup> {
    // After any code, Java would ask this node again, for as long as it is cut off.
    caller.broker.registry.catch_up().await.map_err(|refusal| Hangup(refusal.message))?;
    let (mut found, key_type) = (coordinator(caller, request.key_type), request.key_type);
    if key_type == TRANSACTION && found.is_ok() {
        found = caller.broker.transactions.check_level().await.and(found);
    }
    let for_key = |key: String| {
        let allowed = match key_type {
            GROUP => caller.rights.require(Operation::Describe, Resource::Group(&key)),
            TRANSACTION => caller.rights.require(Operation::Describe, Resource::Transaction(&key)),
            SHARE => caller.on_cluster(Operation::ClusterAction),
            _ => Ok(()),
        };
        let found = allowed.and(found.clone());
        let (error_code, error_message) = (code_of(&found), message_of(&found));
        let (node_id, host, port) =
            found.map_or((-1, String::new(), -1), |it| (it.id, it.host, it.port.into()));
        FoundCoordinator { key, node_id, host, port, error_code, error_message }
    };
    if caller.header.version >= 4 {
        let coordinators = request.coordinator_keys.into_iter().map(for_key).collect();
        return Ok(FindCoordinatorResponse { coordinators, ..Default::default() });
    }
    let FoundCoordinator { node_id, host, port, error_code, error_message, .. } = for_key(request.key);
    Ok(FindCoordinatorResponse { error_code, error_message, node_id, host, port, ..Default::default() })
}

pub async fn join(caller: &Caller<'_>, request: JoinGroupRequest) -> JoinGroupResponse {
    let version = caller.header.version;
    if let Err(error_code) = caller.on_group(Operation::Read, &request.group_id) {
        let protocol_name = (version < 7).then(String::new);
        return JoinGroupResponse { error_code, generation_id: -1, protocol_name, ..Default::default() };
    }
    let profile = Profile {
        instance: request.group_instance_id,
        client: caller.header.client.clone(),
        host: caller.host.to_string(),
        session_millis: request.session_timeout_ms,
        rebalance_millis: if version >= 1 {
            request.rebalance_timeout_ms
        } else {
            request.session_timeout_ms
        },
        protocols: request.protocols.into_iter().map(|it| (it.name, it.metadata)).collect(),
    };
    let join = Join {
        group: request.group_id,
        member: request.member_id,
        kind: request.protocol_type,
        takes_id_first: version >= 4,
        can_skip_assignment: version >= 9,
    };
    let joined = caller.broker.groups.join(&join, profile).await;
    let is_in = joined.code == codes::NONE;
    let member = |(member_id, group_instance_id, metadata)| JoinGroupResponseMember {
        member_id,
        group_instance_id,
        metadata,
    };
    JoinGroupResponse {
        error_code: joined.code,
        generation_id: joined.generation,
        protocol_type: is_in.then_some(join.kind),
        protocol_name: (is_in || version < 7).then_some(joined.protocol),
        leader: joined.leader,
        skip_assignment: joined.skips_assignment,
        member_id: joined.member,
        members: joined.members.into_iter().map(member).collect(),
        ..Default::default()
    }
}

pub async fn sync(caller: &Caller<'_>, request: SyncGroupRequest) -> SyncGroupResponse {
    let SyncGroupRequest { protocol_type, protocol_name, .. } = request;
    let claim = Claim {
        group: request.group_id,
        generation: request.generation_id,
        member: request.member_id,
        instance: request.group_instance_id,
        protocol: protocol_type.clone().zip(protocol_name.clone()),
    };
    let synced = async {
        if caller.header.version >= 5 && claim.protocol.is_none() {
            return Err(codes::INCONSISTENT_GROUP_PROTOCOL);
        }
        caller.on_group(Operation::Read, &claim.group)?;
        named(&claim.group)?;
        let assignments = request.assignments.into_iter().map(|it| (it.member_id, it.assignment));
        caller.broker.groups.sync(&claim, assignments.collect()).await
    };
    match synced.await {
        Ok(assignment) => {
            SyncGroupResponse { protocol_type, protocol_name, assignment, ..Default::default() }
        }
        Err(error_code) => SyncGroupResponse { error_code, ..Default::default() },
    }
}

pub async fn heartbeat(caller: &Caller<'_>, request: HeartbeatRequest) -> HeartbeatResponse {
    let claim = Claim {
        group: request.group_id,
        generation: request.generation_id,
        member: request.member_id,
        instance: request.group_instance_id,
        protocol: None,
    };
    let heard = async {
        caller.on_group(Operation::Read, &claim.group)?;
        named(&claim.group)?;
        caller.broker.groups.with(&claim.group, |group, now| group.classic_heartbeat(&claim, now)).await?
    };
    HeartbeatResponse { error_code: code(&heard.await), ..Default::default() }
}

pub async fn leave(caller: &Caller<'_>, request: LeaveGroupRequest) -> LeaveGroupResponse {
    let is_alone = caller.header.version < 3;
    let leaving = match is_alone {
        true => vec![MemberIdentity { member_id: request.member_id, ..Default::default() }],
        false => request.members,
    };
    let leave = |group: &mut Group, now| {
        let each = leaving.iter().map(|it| group.leave(&it.member_id, it.group_instance_id.as_deref(), now));
        each.map(|left| code(&left)).collect()
    };
    let left = async {
        caller.on_group(Operation::Read, &request.group_id)?;
        named(&request.group_id)?;
        match caller.broker.groups.with(&request.group_id, leave).await {
            Err(codes::UNKNOWN_MEMBER_ID) => Ok(vec![codes::UNKNOWN_MEMBER_ID; leaving.len()]),
            left => left,
        }
    };
    let left = left.await;
    let (overall, each) = (code(&left), left.unwrap_or_default());
    let error_code = each.first().copied().filter(|_| is_alone).unwrap_or(overall);
    let member = |(it, error_code): (MemberIdentity, Code)| MemberResponse {
        member_id: it.member_id,
        group_instance_id: it.group_instance_id,
        error_code,
    };
    let members = leaving.into_iter().zip(each).map(member).collect();
    LeaveGroupResponse { error_code, members, ..Default::default() }
}

pub async fn describe(caller: &Caller<'_>, request: DescribeGroupsRequest) -> DescribeGroupsResponse {
    let mut groups = Vec::new();
    for group_id in distinct(request.groups, String::clone) {
        let dead = DescribedGroup { group_state: "Dead".to_string(), ..Default::default() };
        let found = async {
            caller.on_group(Operation::Describe, &group_id)?;
            let look = |group: &mut Group, _| match &group.protocol {
                Protocol::Classic(group) => Ok(described(group)),
                Protocol::Consumer(_) => Err(of_other_type(&group_id, "classic")),
            };
            match caller.broker.groups.with(&group_id, look).await {
                Err(codes::UNKNOWN_MEMBER_ID) => Ok(Err(not_found(&group_id))),
                found => found,
            }
        };
        let mut group = match found.await {
            Ok(Ok(group)) => group,
            Ok(Err(_)) if caller.header.version < 6 => dead,
            Ok(Err(missing)) => {
                DescribedGroup { error_code: missing.code, error_message: Some(missing.message), ..dead }
            }
            Err(error_code) => DescribedGroup { error_code, ..Default::default() },
        };
        if request.include_authorized_operations && group.error_code == codes::NONE {
            group.authorized_operations = caller.rights.operations(Resource::Group(&group_id));
        }
        if group.protocol_type == consumers::KIND && !caller.rights.sees_all_topics() {
            group.members.iter_mut().for_each(|member| hide_topics(&caller.rights, member));
        }
        groups.push(DescribedGroup { group_id, ..group });
    }
    DescribeGroupsResponse { groups, ..Default::default() }
}

/// Leaves only what is known to name no forbidden topic. An assignor's own data can name any: the
/// sticky one lists what the member owned before.
fn hide_topics(rights: &Rights, member: &mut DescribedGroupMember) {
    let subscribed = consumers::subscription(&member.member_metadata).into_iter().flatten();
    let assigned = consumers::assignment(&member.member_assignment).into_iter().flatten();
    if !subscribed.chain(assigned.map(|(topic, _)| topic)).all(|topic| rights.sees(&topic)) {
        (member.member_metadata, member.member_assignment) = Default::default();
    }
    member.member_metadata = visible_metadata(rights, &member.member_metadata).unwrap_or_default();
    member.member_assignment = visible_assignment(rights, &member.member_assignment).unwrap_or_default();
}

fn visible_metadata(rights: &Rights, metadata: &[u8]) -> Decoded<Vec<u8>> {
    let (mut input, mut out) = (Reader::new(metadata), Writer::default());
    let version = input.i16()?.min(consumers::VERSION);
    out.i16(version).array(&input.array(Reader::string)?, |out, topic| out.string(topic));
    skip_user_data(&mut input, &mut out)?;
    if version >= 1 {
        copy_visible_partitions(rights, &mut input, &mut out)?;
    }
    if version >= 2 {
        let generation = input.i32()?;
        out.i32(generation);
    }
    if version >= 3 {
        match input.nullable_string()? {
            Some(rack) => out.string(&rack),
            None => out.i16(-1),
        };
    }
    Ok(out.0)
}

fn visible_assignment(rights: &Rights, assignment: &[u8]) -> Decoded<Vec<u8>> {
    let (mut input, mut out) = (Reader::new(assignment), Writer::default());
    out.i16(input.i16()?.min(consumers::VERSION));
    copy_visible_partitions(rights, &mut input, &mut out)?;
    skip_user_data(&mut input, &mut out)?;
    Ok(out.0)
}

/// Null stays null, and all else becomes empty.
fn skip_user_data(input: &mut Reader<'_>, out: &mut Writer) -> Decoded<()> {
    let length = input.i32()?;
    out.i32(length.clamp(-1, 0));
    input.nullable(length.into()).map(drop)
}

fn copy_visible_partitions(rights: &Rights, input: &mut Reader<'_>, out: &mut Writer) -> Decoded<()> {
    let mut topics = consumers::named_partitions(input)?;
    topics.retain(|(topic, _)| rights.sees(topic));
    out.array(&topics, |out, (topic, indexes)| {
        out.string(topic).array(indexes, |out, index| out.i32(*index))
    });
    Ok(())
}

/// During a rebalance, the protocol is about to change, so it is left out.
fn described(group: &ClassicGroup) -> DescribedGroup {
    let is_stable = group.phase == Phase::Stable;
    let members = group.members.iter().map(|(id, member)| DescribedGroupMember {
        member_id: id.clone(),
        group_instance_id: member.profile.instance.clone(),
        client_id: member.profile.client.clone(),
        client_host: format!("/{}", member.profile.host),
        member_metadata: member
            .profile
            .metadata(&group.protocol)
            .filter(|_| is_stable)
            .unwrap_or_default()
            .to_vec(),
        member_assignment: member.assignment.clone(),
    });
    DescribedGroup {
        group_state: group.phase.name().to_string(),
        protocol_type: group.kind.clone(),
        protocol_data: if is_stable { group.protocol.clone() } else { String::new() },
        members: members.collect(),
        ..Default::default()
    }
}

pub async fn list(caller: &Caller<'_>, request: ListGroupsRequest) -> ListGroupsResponse {
    let registry = &caller.broker.registry;
    let listed = caller.broker.groups.each(|name, group| ListedGroup {
        group_id: name.to_string(),
        protocol_type: group.kind().to_string(),
        group_state: group.state_name().to_string(),
        group_type: group.type_name().to_string(),
    });
    let listed = match listed.await {
        // Clients ask every node, and join the lists.
        Err(_) if registry.log.leader().is_some_and(|(id, _)| id != registry.own) => Ok(Vec::new()),
        listed => listed.map_err(|_| codes::COORDINATOR_NOT_AVAILABLE),
    };
    // A filter can be long, and there can be many groups.
    let filter_of = |words: &[String]| {
        let wanted: BTreeSet<String> = words.iter().map(|word| word.trim().to_ascii_lowercase()).collect();
        move |name: &str| wanted.is_empty() || wanted.contains(&name.to_ascii_lowercase())
    };
    let is_wanted_state = filter_of(&request.states_filter);
    let is_wanted_type = filter_of(&request.types_filter);
    let error_code = code(&listed);
    let mut groups = listed.unwrap_or_default();
    groups.retain(|group| is_wanted_state(&group.group_state) && is_wanted_type(&group.group_type));
    if !caller.rights.allows(Operation::Describe, Resource::Cluster) {
        groups.retain(|group| caller.rights.allows(Operation::Describe, Resource::Group(&group.group_id)));
    }
    ListGroupsResponse { error_code, groups, ..Default::default() }
}

pub async fn delete(caller: &Caller<'_>, request: DeleteGroupsRequest) -> DeleteGroupsResponse {
    let (names, refused): (Vec<_>, Vec<_>) = distinct(request.groups_names, String::clone)
        .into_iter()
        .partition(|name| caller.on_group(Operation::Delete, name).is_ok());
    let refused = refused.into_iter().map(|name| (name, Err(codes::GROUP_AUTHORIZATION_FAILED)));
    let deleted = caller.broker.groups.delete(&names).await;
    let result = |(group_id, deleted)| DeletableGroupResult {
        group_id,
        error_code: code(&deleted),
        error_message: None,
    };
    DeleteGroupsResponse {
        results: names.into_iter().zip(deleted).chain(refused).map(result).collect(),
        ..Default::default()
    }
}
