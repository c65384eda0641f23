//! Answers the requests with which a connection begins. All is pure.
//!
//! Invariant: a client that asks for the versions in an unknown version gets an error, and learns
//! in which versions it can ask.

use stonelog_cluster::kafka::TRANSACTIONS_LEVEL;

use crate::protocol::codes::{self, Code};
use crate::protocol::messages::{
    ApiVersion, ApiVersionsRequest, ApiVersionsResponse, Feature, SaslAuthenticateResponse,
    SaslHandshakeResponse,
};
use crate::protocol::requests::{APIS, Header};

/// `own` is the id of the cluster and of this node. A client that has not authenticated learns neither.
pub fn api_versions(
    header: &Header,
    request: &ApiVersionsRequest,
    own: Option<(&str, u64)>,
    level: u32,
) -> ApiVersionsResponse {
    let all = APIS.iter().map(|api| ApiVersion {
        api_key: api.key,
        min_version: *api.versions.start(),
        max_version: *api.versions.end(),
    });
    let (error_code, api_keys) = match header.offered().map(|_| check(header.version, request, own)) {
        None => (codes::UNSUPPORTED_VERSION, all.filter(|api| api.api_key == header.key).collect()),
        Some(Ok(())) => (codes::NONE, all.collect()),
        Some(Err(code)) => (code, Vec::new()),
    };
    let from =
        |min_version| vec![Feature { name: "transaction.version".to_string(), min_version, max_version: 2 }];
    // Before version 4, clients fail on a feature that begins at 0.
    let supported = if header.version >= 4 { from(0) } else { Vec::new() };
    let has_features = error_code == codes::NONE && level >= TRANSACTIONS_LEVEL;
    ApiVersionsResponse {
        error_code,
        api_keys,
        features: has_features.then(|| (supported, level.into(), from(2))),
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
