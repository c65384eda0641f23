//! Describes the nodes and their disks.
//!
//! Invariant: no answer sends a client to a dead node. Tools ask every node that is listed, and would
//! wait for that one until their time is up.

use std::collections::BTreeSet;
use std::path::Path;

use super::Caller;
use crate::broker::Broker;
use crate::protocol::codes::{self, Answer, Refusal, code_of, message_of};
use crate::protocol::messages::*;
use crate::registry::{Address, with_timeout};
use crate::security::rights::Operation;
use crate::support::system::spawn_blocking;

/// The types of endpoints.
const BROKERS: i8 = 1;
const CONTROLLERS: i8 = 2;

/// The nodes, as one client sees them.
pub(super) struct Nodes {
    /// The nodes that are alive, with their addresses for this client.
    pub live: Vec<Address>,
    pub dead: Vec<i32>,
    racks: Vec<(u64, String)>,
}

impl Nodes {
    /// Fails on a node that may be out of date.
    pub async fn find(caller: &Caller<'_>) -> Answer<Nodes> {
        let broker = caller.broker;
        broker.registry.catch_up().await?;
        broker.registry.announce(&broker.node, &broker.address).await.ok();
        let dead: Vec<i32> =
            broker.node.dead_members().into_iter().filter_map(|id| id.try_into().ok()).collect();
        let live = caller.brokers()?.into_iter().filter(|it| !dead.contains(&it.id)).collect();
        Ok(Nodes { live, dead, racks: broker.node.racks() })
    }

    pub fn rack(&self, id: i32) -> Option<String> {
        self.racks.iter().find(|(member, _)| i32::try_from(*member) == Ok(id)).map(|(_, rack)| rack.clone())
    }

    /// The id of this leader, if the client can reach it.
    pub fn listed(&self, leader: Option<(u64, u64)>) -> Option<i32> {
        let id = i32::try_from(leader?.0).ok()?;
        self.live.iter().any(|it| it.id == id).then_some(id)
    }

    pub fn controller(&self, broker: &Broker) -> i32 {
        self.listed(broker.registry.log.leader()).unwrap_or(-1)
    }
}

pub async fn describe(caller: &Caller<'_>, request: DescribeClusterRequest) -> DescribeClusterResponse {
    let described = match request.endpoint_type {
        BROKERS => describe_brokers(caller, &request).await,
        CONTROLLERS => Err(Refusal::new(
            codes::MISMATCHED_ENDPOINT_TYPE,
            "stonelogd has no controllers. Use --bootstrap-server",
        )),
        other => {
            Err(Refusal::new(codes::UNSUPPORTED_ENDPOINT_TYPE, format!("there is no endpoint type {other}")))
        }
    };
    let (error_code, error_message) = (code_of(&described), message_of(&described));
    DescribeClusterResponse { error_code, error_message, ..described.unwrap_or_default() }
}

async fn describe_brokers(
    caller: &Caller<'_>,
    request: &DescribeClusterRequest,
) -> Answer<DescribeClusterResponse> {
    let nodes = Nodes::find(caller).await?;
    let brokers = caller.brokers()?.into_iter().map(|Address { id, host, port }| DescribeClusterBroker {
        broker_id: id,
        host,
        port: port.into(),
        rack: nodes.rack(id),
        is_fenced: nodes.dead.contains(&id),
    });
    let is_asked = request.include_cluster_authorized_operations;
    Ok(DescribeClusterResponse {
        cluster_id: caller.broker.cluster_id.clone(),
        controller_id: nodes.controller(caller.broker),
        brokers: brokers.filter(|it| request.include_fenced_brokers || !it.is_fenced).collect(),
        cluster_authorized_operations: caller.cluster_operations(is_asked),
        ..Default::default()
    })
}

/// The absolute path of the data directory.
pub(super) fn data(broker: &Broker) -> String {
    let data = &broker.settings.data;
    std::path::absolute(data).as_deref().unwrap_or(data).display().to_string()
}

pub async fn describe_log_dirs(
    caller: &Caller<'_>,
    request: DescribeLogDirsRequest,
) -> DescribeLogDirsResponse {
    if let Err(refusal) = caller.on_cluster(Operation::Describe) {
        return DescribeLogDirsResponse { error_code: refusal.code, ..Default::default() };
    }
    let (broker, path) = (caller.broker, caller.broker.settings.data.clone());
    let wanted: Option<BTreeSet<(&str, i32)>> = request.topics.as_ref().map(|topics| {
        topics.iter().flat_map(|it| it.partitions.iter().map(|index| (it.topic.as_str(), *index))).collect()
    });
    let topics = sizes(caller, wanted.as_ref()).await;
    let space = spawn_blocking(move || space(&path)).await;
    let (total_bytes, usable_bytes) = space.ok().flatten().unwrap_or((-1, -1));
    let result = DescribeLogDirsResult {
        error_code: code_of(&topics),
        log_dir: data(broker),
        topics: topics.unwrap_or_default(),
        total_bytes,
        usable_bytes,
        is_cordoned: false,
    };
    DescribeLogDirsResponse { results: vec![result], ..Default::default() }
}

/// Leaves out a partition that does not run on this node, as Kafka does with an offline one.
async fn sizes(
    caller: &Caller<'_>,
    wanted: Option<&BTreeSet<(&str, i32)>>,
) -> Answer<Vec<DescribeLogDirsTopic>> {
    let broker = caller.broker;
    broker.registry.catch_up().await?;
    let mut topics = Vec::new();
    for (name, topic) in broker.topics.all()?.into_iter().filter(|(name, _)| caller.rights.sees(name)) {
        let mut partitions = Vec::new();
        for partition_index in (0..).take_while(|index| topic.has(*index)) {
            let size =
                async { with_timeout(broker.topics.partition(&name, partition_index).await?.bytes()).await };
            if wanted.is_none_or(|wanted| wanted.contains(&(name.as_str(), partition_index)))
                && let Ok(size) = size.await
            {
                let partition_size = size.cast_signed();
                partitions.push(DescribeLogDirsPartition {
                    partition_index,
                    partition_size,
                    ..Default::default()
                });
            }
        }
        if !partitions.is_empty() {
            topics.push(DescribeLogDirsTopic { name, partitions });
        }
    }
    Ok(topics)
}

/// The size of the file system, and its free bytes.
#[cfg(unix)]
fn space(path: &Path) -> Option<(i64, i64)> {
    let system = rustix::fs::statvfs(path).ok()?;
    let bytes = |blocks: u64| i64::try_from(blocks.saturating_mul(system.f_frsize)).unwrap_or(i64::MAX);
    Some((bytes(system.f_blocks), bytes(system.f_bavail)))
}

#[cfg(not(unix))]
fn space(_: &Path) -> Option<(i64, i64)> {
    None
}
