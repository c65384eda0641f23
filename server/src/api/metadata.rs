//! Tells clients which nodes and topics there are, and who leads. Creates topics on first use.
//!
//! Invariant: a node that may be out of date gives no answer, because clients believe each answer.

use std::time::Duration;

use tokio::time::{Instant, sleep, timeout_at};

use crate::broker::Broker;
use crate::protocol::codec::{Writer, size};
use crate::protocol::codes::{self, Answer, Code, Refusal, code_of, message_of};
use crate::registry::Address;
use crate::topics::topic::{Topic, check_name};

/// One request spends at most this long on creating and opening topics.
const PATIENCE: Duration = Duration::from_secs(5);
/// An election is usually over sooner than a client would ask again.
const ELECTION: Duration = Duration::from_millis(500);
/// Says that nobody has computed the authorized operations.
const NO_OPERATIONS: i32 = i32::MIN;

pub async fn metadata(
    broker: &Broker,
    out: &mut Writer,
    version: i16,
    names: Option<Vec<String>>,
    may_create: bool,
) -> Answer<()> {
    broker.registry.catch_up().await?;
    broker.registry.announce(&broker.node, &broker.address).await.ok();
    let (brokers, begun) = (broker.registry.brokers()?, Instant::now());
    let names = match names {
        Some(names) => names,
        None => broker.topics.all()?.into_iter().filter(|(_, it)| it.has(0)).map(|(name, _)| name).collect(),
    };
    out.throttle(version >= 3).array(&brokers, |out, Address { id, host, port }| {
        out.i32(*id).string(host).i32((*port).into()).when(version >= 1, |out| out.nullable_string(None))
    });
    out.when(version >= 2, |out| out.string(&broker.cluster_id));
    out.when(version >= 1, |out| {
        out.i32(listed(&brokers, broker.registry.log.leader()).map_or(-1, |it| it.id))
    });
    out.i32(size(names.len()));
    for name in names {
        let topic = timeout_at(begun + PATIENCE, find(broker, &name, may_create)).await;
        let topic = topic.unwrap_or(Err(codes::LEADER_NOT_AVAILABLE));
        let partitions = topic.map_or(0, |topic| topic.partitions.cast_signed());
        out.i16(topic.err().unwrap_or(codes::NONE))
            .string(&name)
            .when(version >= 1, |out| out.i8(0))
            .i32(partitions);
        for partition in 0..partitions {
            let leader =
                timeout_at(begun + PATIENCE, leader(broker, &name, partition, begun + ELECTION)).await;
            let leader = listed(&brokers, leader.ok().flatten()).map(|leader| leader.id);
            out.i16(leader.map_or(codes::LEADER_NOT_AVAILABLE, |_| codes::NONE)).i32(partition);
            out.i32(leader.unwrap_or(-1)).when(version >= 7, |out| out.i32(-1));
            // Every node has every partition. Only its leader knows who is in sync.
            out.array(&brokers, |out, it| out.i32(it.id)).array(&brokers, |out, it| out.i32(it.id));
            out.when(version >= 5, |out| out.i32(0));
        }
        out.when(version >= 8, |out| out.i32(NO_OPERATIONS));
    }
    out.when(version >= 8, |out| out.i32(NO_OPERATIONS));
    Ok(())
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

pub fn coordinator(broker: &Broker, out: &mut Writer, version: i16, is_transactional: bool) {
    let brokers = broker.registry.brokers().unwrap_or_default();
    let found = match listed(&brokers, broker.registry.log.leader()) {
        _ if is_transactional => Err(Refusal::no_transactions()),
        found => found
            .ok_or(Refusal::new(codes::COORDINATOR_NOT_AVAILABLE, "the nodes are electing a coordinator")),
    };
    out.throttle(version >= 1)
        .i16(code_of(&found))
        .when(version >= 1, |out| out.nullable_string(message_of(&found)));
    match found {
        Ok(Address { id, host, port }) => out.i32(*id).string(host).i32((*port).into()),
        Err(_) => out.i32(-1).string("").i32(-1),
    };
}
