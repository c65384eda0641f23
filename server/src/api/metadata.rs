//! Tells clients which nodes and topics there are, who leads, and who is in sync. Creates topics on
//! first use.
//!
//! Invariant: a node that may be out of date gives no answer, because clients believe each answer.

mod pages;
mod partitions;

use std::collections::HashMap;

use tokio::time::{Instant, timeout_at};

use super::cluster::Nodes;
use super::{Caller, distinct};
use crate::protocol::codes::{self, Answer, Code, Refusal};
use crate::protocol::messages::*;
use crate::protocol::wire::Uuid;
use crate::registry::Address;
use crate::security::rights::{Operation, Resource};
use crate::topics::changes::{NewTopic, Shape};
use crate::topics::configs::Configs;
use crate::topics::ids::unknown_id;
use crate::topics::layout::Layout;
use crate::topics::topic::{Topic, check_name, is_internal, is_reserved};
pub use pages::describe_topic_partitions;
use partitions::{PATIENCE, partitions};

/// Earlier versions have a field for the id, but no place for an unknown one.
const BY_ID: i16 = 12;

pub async fn metadata(caller: &Caller<'_>, request: MetadataRequest) -> Answer<MetadataResponse> {
    let (broker, version) = (caller.broker, caller.header.version);
    let wanted = request.topics.filter(|topics| version > 0 || !topics.is_empty());
    let is_wrong = |it: &MetadataRequestTopic| match it.topic_id == Uuid::default() {
        true => it.name.is_none(),
        false => version < BY_ID,
    };
    if wanted.iter().flatten().any(is_wrong) {
        return Ok(invalid(wanted.unwrap_or_default()));
    }
    let (nodes, begun) = (Nodes::find(caller).await?, Instant::now());
    let may_create = request.allow_auto_topic_creation && broker.settings.auto_create;
    let (found, without_names) = find(caller, wanted, may_create, begun + PATIENCE).await?;
    let operations = |name: &str, topic: Result<Topic, Code>| match request
        .include_topic_authorized_operations
        && topic != Err(codes::TOPIC_AUTHORIZATION_FAILED)
    {
        true => caller.rights.operations(Resource::Topic(name)),
        false => i32::MIN,
    };
    let all: Vec<_> =
        found.iter().map(|(name, topic)| (name.as_str(), 0..topic.map_or(0, |it| it.partitions))).collect();
    let mut partitions = partitions(caller, &nodes, &all, begun).await?.into_iter();
    let unknown = without_names.into_iter().map(|(topic_id, error_code)| MetadataResponseTopic {
        error_code,
        topic_id,
        ..Default::default()
    });
    let topics = found.into_iter().map(|(name, topic)| MetadataResponseTopic {
        error_code: topic.err().unwrap_or(codes::NONE),
        is_internal: is_internal(&name) && topic != Err(codes::TOPIC_AUTHORIZATION_FAILED),
        topic_authorized_operations: operations(&name, topic),
        name: Some(name),
        topic_id: topic.map(|it| it.uuid()).unwrap_or_default(),
        partitions: partitions.by_ref().take(topic.map_or(0, |it| it.partitions as usize)).collect(),
    });
    let controller_id = nodes.controller(broker);
    let brokers = nodes.live.iter().cloned().map(|Address { id, host, port }| MetadataResponseBroker {
        node_id: id,
        host,
        port: port.into(),
        rack: nodes.rack(id),
    });
    let is_asked = request.include_cluster_authorized_operations;
    Ok(MetadataResponse {
        brokers: brokers.collect(),
        cluster_id: Some(broker.cluster_id.clone()),
        controller_id,
        topics: unknown.chain(topics).collect(),
        cluster_authorized_operations: caller.cluster_operations(is_asked),
        ..Default::default()
    })
}

fn invalid(wanted: Vec<MetadataRequestTopic>) -> MetadataResponse {
    let error_code = codes::INVALID_REQUEST;
    let topics = wanted.into_iter().map(|MetadataRequestTopic { topic_id, name }| MetadataResponseTopic {
        error_code,
        name: Some(name.unwrap_or_default()),
        topic_id,
        ..Default::default()
    });
    MetadataResponse { topics: topics.collect(), error_code, ..Default::default() }
}

/// A name, and its topic or the reason why there is none.
type Found = (String, Result<Topic, Code>);

/// Also returns the ids whose names the client does not get. As in Kafka, names count only in a request
/// without ids.
async fn find(
    caller: &Caller<'_>,
    wanted: Option<Vec<MetadataRequestTopic>>,
    may_create: bool,
    deadline: Instant,
) -> Answer<(Vec<Found>, Vec<(Uuid, Code)>)> {
    let topics = &caller.broker.topics;
    let Some(wanted) = wanted else {
        let all = topics.all()?.into_iter().filter(|(name, topic)| topic.has(0) && caller.rights.sees(name));
        return Ok((all.map(|(name, topic)| (name, Ok(topic))).collect(), Vec::new()));
    };
    let ids = wanted.iter().map(|it| it.topic_id).filter(|id| *id != Uuid::default());
    let (ids, mut names, mut without_names) = (distinct(ids.collect(), |id| *id), Vec::new(), Vec::new());
    if ids.is_empty() {
        names = distinct(wanted.into_iter().filter_map(|it| it.name).collect(), String::clone);
    } else {
        let known = topics.by_id().await?;
        for id in ids {
            let name = known.get(&id).map(|(name, _)| name).ok_or_else(unknown_id);
            match name.and_then(|name| caller.on_topic(Operation::Describe, name).map(|()| name)) {
                Ok(name) => names.push(name.clone()),
                Err(refusal) => without_names.push((id, refusal.code)),
            }
        }
    }
    Ok((find_names(caller, &names, may_create, deadline).await, without_names))
}

async fn find_names(
    caller: &Caller<'_>,
    names: &[String],
    may_create: bool,
    deadline: Instant,
) -> Vec<Found> {
    let broker = caller.broker;
    let look = |name: &str| {
        check_name(name).map_err(|refusal| refusal.code)?;
        match broker.topics.known(name).map_err(|_| codes::LEADER_NOT_AVAILABLE)? {
            Some(topic) if topic.has(0) => Ok(topic),
            Some(topic) if !topic.is_going() => Err(codes::LEADER_NOT_AVAILABLE),
            _ => Err(codes::UNKNOWN_TOPIC_OR_PARTITION),
        }
    };
    let look_if_allowed = |name: &str| {
        caller.on_topic(Operation::Describe, name).map_err(|refusal| refusal.code)?;
        let found = look(name);
        if may_create && matches!(found, Err(codes::UNKNOWN_TOPIC_OR_PARTITION | codes::INVALID_TOPIC)) {
            let allowed = caller.rights.require_unless(Operation::Create, Operation::Create, name);
            allowed.map_err(|refusal| refusal.code)?;
        }
        found
    };
    let mut found: Vec<Found> = names.iter().map(|name| (name.clone(), look_if_allowed(name))).collect();
    let with =
        |code: Code| found.iter().filter(move |(_, it)| *it == Err(code)).map(|(name, _)| name.as_str());
    let begun: Vec<&str> = with(codes::LEADER_NOT_AVAILABLE).collect();
    let new: Vec<&str> =
        with(codes::UNKNOWN_TOPIC_OR_PARTITION).filter(|name| may_create && !is_reserved(name)).collect();
    let mut refused: HashMap<String, Code> =
        begun.iter().chain(&new).map(|name| (name.to_string(), codes::LEADER_NOT_AVAILABLE)).collect();
    refused.extend(timeout_at(deadline, make(caller, &begun, &new)).await.unwrap_or_default());
    for (name, topic) in &mut found {
        if let Some(code) = refused.get(name) {
            *topic = look(name).map_err(|_| *code);
        }
    }
    found
}

/// Finishes the topics that are `begun`, and creates the `new` ones. Returns the final errors.
async fn make(caller: &Caller<'_>, begun: &[&str], new: &[&str]) -> Vec<(String, Code)> {
    let broker = caller.broker;
    let shape =
        Shape { partitions: broker.settings.partitions, layout: Layout::of_factor(broker.settings.factor) };
    if !new.is_empty() && !shape.layout.is_everywhere() {
        broker.topics.learn_level().await;
    }
    // A client can be quicker than the start of the node. The topic must still get its declared configs.
    let declared = Vec::from_iter(broker.settings.topics.iter().filter(|topic| new.contains(&&*topic.name)));
    let Ok(mut wishes) = broker.topics.wishes(&declared).await else { return Vec::new() };
    for name in new {
        if declared.iter().all(|topic| topic.name != *name) {
            wishes.push(NewTopic { name, configs: Ok(Configs::default()), shape: Ok(shape.clone()) });
        }
    }
    let (settled, created) =
        tokio::join!(broker.topics.settle(begun), broker.topics.create(&wishes, false, 0, caller.author()));
    let failures = settled.into_iter().map(Result::err).chain(created.into_iter().map(Result::err));
    let is_final =
        [codes::INVALID_PARTITIONS, codes::INVALID_TOPIC, codes::POLICY_VIOLATION, codes::STORAGE_ERROR];
    let mut refused = Vec::new();
    for (name, failure) in begun.iter().chain(wishes.iter().map(|wish| &wish.name)).zip(failures) {
        if let Some(Refusal { code, message }) = failure.filter(|it| is_final.contains(&it.code)) {
            // One request can name thousands of topics.
            if refused.is_empty() {
                tracing::warn!(topic = name, why = message, "a topic could not be created");
            }
            refused.push((name.to_string(), code));
        }
    }
    refused
}
