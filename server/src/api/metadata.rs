//! Tells clients which nodes and topics there are, and who leads. Creates topics on first use.
//!
//! Invariant: a node that may be out of date gives no answer, because clients believe each answer.

use std::time::Duration;

use tokio::time::{Instant, sleep, timeout_at};

use super::{Caller, distinct};
use crate::broker::Broker;
use crate::protocol::codes::{self, Answer, Code, Refusal};
use crate::protocol::messages::*;
use crate::registry::Address;
use crate::topics::topic::{Topic, check_name};

/// One request spends at most this long on creating and opening topics.
const PATIENCE: Duration = Duration::from_secs(5);
/// An election is usually over sooner than a client would ask again.
const ELECTION: Duration = Duration::from_millis(500);

pub async fn metadata(caller: &Caller<'_>, request: MetadataRequest) -> Answer<MetadataResponse> {
    let broker = caller.broker;
    broker.registry.catch_up().await?;
    broker.registry.announce(&broker.node, &broker.address).await.ok();
    let (brokers, begun) = (caller.brokers()?, Instant::now());
    let names = match request.topics.filter(|topics| caller.header.version > 0 || !topics.is_empty()) {
        Some(topics) => {
            distinct(topics.into_iter().map(|it| it.name.unwrap_or_default()).collect(), String::clone)
        }
        None => broker.topics.all()?.into_iter().filter(|(_, it)| it.has(0)).map(|(name, _)| name).collect(),
    };
    let (all, mut topics): (Vec<i32>, _) = (brokers.iter().map(|it| it.id).collect(), Vec::new());
    for name in names {
        let topic =
            timeout_at(begun + PATIENCE, find(broker, &name, request.allow_auto_topic_creation)).await;
        let (topic, mut partitions) = (topic.unwrap_or(Err(codes::LEADER_NOT_AVAILABLE)), Vec::new());
        for partition in 0..topic.map_or(0, |topic| topic.partitions.cast_signed()) {
            let leader =
                timeout_at(begun + PATIENCE, leader(broker, &name, partition, begun + ELECTION)).await;
            let leader = listed(&brokers, leader.ok().flatten()).map(|leader| leader.id);
            partitions.push(MetadataResponsePartition {
                error_code: leader.map_or(codes::LEADER_NOT_AVAILABLE, |_| codes::NONE),
                partition_index: partition,
                leader_id: leader.unwrap_or(-1),
                replica_nodes: all.clone(),
                isr_nodes: all.clone(),
                ..Default::default()
            });
        }
        let (error_code, topic_id) =
            (topic.err().unwrap_or(codes::NONE), topic.map(|it| it.uuid()).unwrap_or_default());
        topics.push(MetadataResponseTopic {
            error_code,
            name: Some(name),
            topic_id,
            partitions,
            ..Default::default()
        });
    }
    let controller_id = listed(&brokers, broker.registry.log.leader()).map_or(-1, |it| it.id);
    let brokers = brokers.into_iter().map(|Address { id, host, port }| MetadataResponseBroker {
        node_id: id,
        host,
        port: port.into(),
        rack: None,
    });
    let cluster_id = Some(broker.cluster_id.clone());
    Ok(MetadataResponse {
        brokers: brokers.collect(),
        cluster_id,
        controller_id,
        topics,
        ..Default::default()
    })
}

fn listed(brokers: &[Address], leader: Option<(u64, u64)>) -> Option<&Address> {
    brokers.iter().find(|broker| leader.is_some_and(|(id, _)| i32::try_from(id) == Ok(broker.id)))
}

async fn leader(broker: &Broker, name: &str, partition: i32, deadline: Instant) -> Option<(u64, u64)> {
    let log = broker.topics.partition(name, partition).await.ok()?;
    while log.leader().is_none() && Instant::now() < deadline {
        sleep(Duration::from_millis(10)).await;
    }
    log.leader()
}

async fn find(broker: &Broker, name: &str, may_create: bool) -> Result<Topic, Code> {
    check_name(name).map_err(|refusal| refusal.code)?;
    let known = || broker.topics.known(name).map_err(|_| codes::LEADER_NOT_AVAILABLE);
    let made = match known()? {
        Some(topic) if topic.has(0) => return Ok(topic),
        Some(topic) if !topic.is_going() => broker.topics.settle(name).await,
        _ if may_create && broker.settings.auto_create => {
            broker.topics.create(name, broker.settings.partitions, broker.settings.kept, false).await
        }
        _ => return Err(codes::UNKNOWN_TOPIC_OR_PARTITION),
    };
    match made {
        Err(Refusal {
            code: code @ (codes::INVALID_PARTITIONS | codes::POLICY_VIOLATION | codes::STORAGE_ERROR),
            message,
        }) => {
            tracing::warn!(topic = name, why = message, "a topic could not be created");
            Err(code)
        }
        _ => known()?.filter(|topic| topic.has(0)).ok_or(codes::LEADER_NOT_AVAILABLE),
    }
}
