//! Answers the requests with which a connection begins. All is pure.
//!
//! Invariant: a client that asks for the versions in an unknown version gets an error, and learns
//! in which versions it can ask.

use stonelog_cluster::Node;
use stonelog_cluster::kafka::TRANSACTIONS_LEVEL;

use crate::broker::Broker;
use crate::protocol::codes::{self, Code};
use crate::protocol::messages::{
    ApiVersion, ApiVersionsRequest, ApiVersionsResponse, Feature, SaslAuthenticateResponse,
    SaslHandshakeResponse,
};
use crate::protocol::requests::{APIS, Header};

/// What the versions of all nodes allow.
#[derive(Debug, Clone, Copy)]
pub struct Offer {
    level: u32,
    has_consumer_protocol: bool,
}

impl Offer {
    /// A client can log in before the node and the broker exist.
    pub fn of(node: Option<&Node>, broker: Option<&Broker>) -> Offer {
        Offer {
            level: node.map_or(0, Node::level),
            has_consumer_protocol: broker.is_none_or(|broker| broker.groups.offers_consumer_protocol()),
        }
    }
}

/// `own` is the id of the cluster and of this node. A client that has not authenticated learns neither.
pub fn api_versions(
    header: &Header,
    request: &ApiVersionsRequest,
    own: Option<(&str, u64)>,
    Offer { level, has_consumer_protocol }: Offer,
) -> ApiVersionsResponse {
    let offered = APIS.iter().filter(|api| has_consumer_protocol || !api.name.starts_with("ConsumerGroup"));
    let all = offered.map(|api| ApiVersion {
        api_key: api.key,
        min_version: *api.versions.start(),
        max_version: *api.versions.end(),
    });
    let (error_code, api_keys) = match header.offered().map(|_| check(header.version, request, own)) {
        None => (codes::UNSUPPORTED_VERSION, all.filter(|api| api.api_key == header.key).collect()),
        Some(Ok(())) => (codes::NONE, all.collect()),
        Some(Err(code)) => (code, Vec::new()),
    };
    let mut features = vec![("transaction.version", 2)];
    if has_consumer_protocol {
        features.insert(0, ("group.version", 1));
    }
    let feature =
        |name: &str, min_version, max_version| Feature { name: name.into(), min_version, max_version };
    let finalized = features.iter().map(|(name, version)| feature(name, *version, *version)).collect();
    // Before version 4, clients fail on a feature that begins at 0.
    features.retain(|_| header.version >= 4);
    let supported = features.iter().map(|(name, version)| feature(name, 0, *version)).collect();
    let has_features = error_code == codes::NONE && level >= TRANSACTIONS_LEVEL;
    ApiVersionsResponse {
        error_code,
        api_keys,
        features: has_features.then(|| (supported, level.into(), finalized)),
    }
}

fn check(version: i16, request: &ApiVersionsRequest, own: Option<(&str, u64)>) -> Result<(), Code> {
    let is_word = |text: &String| {
        let is_plain = |it: char| it.is_ascii_alphanumeric();
        text.starts_with(is_plain)
            && text.ends_with(is_plain)
            && text.chars().all(|it| is_plain(it) || ".-".contains(it))
    };
    if version >= 3
        && ![&request.client_software_name, &request.client_software_version].into_iter().all(is_word)
    {
        return Err(codes::INVALID_REQUEST);
    }
    match (request.cluster_id.as_deref(), request.node_id) {
        (None, -1) => Ok(()),
        (None, _) | (_, -1) => Err(codes::INVALID_REQUEST),
        // The client has an old address, at which another node listens now.
        (Some(cluster), node) if own.is_some_and(|own| own.0 != cluster || Ok(own.1) != node.try_into()) => {
            Err(codes::REBOOTSTRAP_REQUIRED)
        }
        _ => Ok(()),
    }
}

pub fn needless_handshake() -> SaslHandshakeResponse {
    SaslHandshakeResponse { error_code: codes::ILLEGAL_SASL_STATE, mechanisms: Vec::new() }
}

pub fn needless_authentication() -> SaslAuthenticateResponse {
    SaslAuthenticateResponse {
        error_code: codes::ILLEGAL_SASL_STATE,
        error_message: Some("this connection needs no password, or has given one already".to_string()),
        ..Default::default()
    }
}
