//! The requests that begin a connection, and their answers.

use crate::protocol::wire::{Encode, Output, answer, request};

request! {
    struct ApiVersionsRequest {
        client_software_name: String [3..],
        client_software_version: String [3..],
        cluster_id: Option<String> [5..],
        node_id: i32 [5..] = -1,
    }
}

pub struct ApiVersionsResponse {
    pub error_code: i16,
    pub api_keys: Vec<ApiVersion>,
    /// The supported features, an epoch, and the finalized features. Clients believe the highest epoch.
    pub features: Option<(Vec<Feature>, i64, Vec<Feature>)>,
}

impl Encode for ApiVersionsResponse {
    fn encode(&self, out: &mut Output) {
        self.error_code.encode(out);
        self.api_keys.encode(out);
        if out.version >= 1 {
            let throttle_time_ms = 0_i32;
            throttle_time_ms.encode(out);
        }
        match &self.features {
            Some((supported, epoch, finalized)) => out.tags(&[supported, epoch, finalized]),
            None => out.no_tags(),
        }
    }
}

answer! {
    struct Feature {
        name: String,
        min_version: i16,
        max_version: i16,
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
