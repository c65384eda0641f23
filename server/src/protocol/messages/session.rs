//! The requests that begin a connection, and their answers.

use crate::protocol::wire::{answer, request};

request! {
    struct ApiVersionsRequest {
        client_software_name: String [3..],
        client_software_version: String [3..],
        cluster_id: Option<String> [5..],
        node_id: i32 [5..] = -1,
    }
}

answer! {
    struct ApiVersionsResponse {
        error_code: i16,
        api_keys: Vec<ApiVersion>,
        throttle_time_ms: i32 [1..],
    }
    struct ApiVersion {
        api_key: i16,
        min_version: i16,
        max_version: i16,
    }
}

request! {
    struct SaslHandshakeRequest {
        mechanism: String,
    }
}

answer! {
    struct SaslHandshakeResponse {
        error_code: i16,
        mechanisms: Vec<String>,
    }
}

request! {
    struct SaslAuthenticateRequest {
        auth_bytes: Vec<u8>,
    }
}

answer! {
    struct SaslAuthenticateResponse {
        error_code: i16,
        error_message: Option<String>,
        auth_bytes: Vec<u8>,
        session_lifetime_ms: i64 [1..],
    }
}
