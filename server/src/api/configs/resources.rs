//! Answers `ListConfigResources`, with which tools ask what has configs.
//!
//! Invariant: it lists only what `DescribeConfigs` can describe.

use super::{BROKER, GROUP, TOPIC, groups};
use crate::api::Caller;
use crate::api::cluster::Nodes;
use crate::protocol::codes::{self, Answer, Refusal, code_of};
use crate::protocol::messages::*;
use crate::security::rights::Operation;

const BROKER_LOGGER: i8 = 8;
const CLIENT_METRICS: i8 = 16;
const TYPES: [i8; 5] = [TOPIC, BROKER, BROKER_LOGGER, CLIENT_METRICS, GROUP];

pub async fn list_resources(
    caller: &Caller<'_>,
    request: ListConfigResourcesRequest,
) -> ListConfigResourcesResponse {
    let types = match request.resource_types.as_slice() {
        _ if caller.header.version == 0 => &[CLIENT_METRICS],
        [] => &TYPES[..],
        types => types,
    };
    let listed = resources(caller, types).await;
    let error_code = code_of(&listed);
    ListConfigResourcesResponse {
        error_code,
        config_resources: listed.unwrap_or_default(),
        throttle_time_ms: 0,
    }
}

async fn resources(caller: &Caller<'_>, types: &[i8]) -> Answer<Vec<ConfigResource>> {
    caller.on_cluster(Operation::DescribeConfigs)?;
    if let Some(other) = types.iter().find(|kind| !TYPES.contains(kind)) {
        return Err(Refusal::new(codes::UNSUPPORTED_VERSION, format!("there is no resource type {other}")));
    }
    // This also makes the topics current.
    let nodes = Nodes::find(caller).await?;
    let mut all = Vec::new();
    if types.contains(&BROKER) {
        let ids = nodes.live.iter().map(|node| node.id.to_string());
        all.extend(ids.map(|resource_name| ConfigResource { resource_name, resource_type: BROKER }));
    }
    if types.contains(&TOPIC) {
        let mut topics = caller.broker.topics.all()?;
        topics.retain(|(name, topic)| !topic.is_going() && caller.rights.sees(name));
        all.extend(
            topics.into_iter().map(|(name, _)| ConfigResource { resource_name: name, resource_type: TOPIC }),
        );
    }
    if types.contains(&GROUP) {
        let names = groups::names(caller.broker)?.into_iter();
        all.extend(names.map(|resource_name| ConfigResource { resource_name, resource_type: GROUP }));
    }
    Ok(all)
}
