//! The requests that read and change configs, and their answers.

use crate::protocol::wire::{answer, request};

request! {
    struct DescribeConfigsRequest {
        resources: Vec<DescribeConfigsResource>,
        include_synonyms: bool [1..],
        include_documentation: bool [3..],
    }
    struct DescribeConfigsResource {
        resource_type: i8,
        resource_name: String,
        configuration_keys: Option<Vec<String>>,
    }
}

answer! {
    struct DescribeConfigsResponse {
        throttle_time_ms: i32,
        results: Vec<DescribeConfigsResult>,
    }
    struct DescribeConfigsResult {
        error_code: i16,
        error_message: Option<String>,
        resource_type: i8,
        resource_name: String,
        configs: Vec<DescribeConfigsResourceResult>,
    }
    struct DescribeConfigsResourceResult {
        name: String,
        value: Option<String>,
        read_only: bool,
        is_default: bool [..=0],
        config_source: i8 [1..] = -1,
        is_sensitive: bool,
        synonyms: Vec<DescribeConfigsSynonym> [1..],
        config_type: i8 [3..],
        documentation: Option<String> [3..],
    }
    struct DescribeConfigsSynonym {
        name: String,
        value: Option<String>,
        source: i8,
    }
}

request! {
    struct AlterConfigsRequest {
        resources: Vec<AlterConfigsResource>,
        validate_only: bool,
    }
    struct AlterConfigsResource {
        resource_type: i8,
        resource_name: String,
        configs: Vec<AlterableConfig>,
    }
    struct AlterableConfig {
        name: String,
        value: Option<String>,
    }
}

answer! {
    struct AlterConfigsResponse {
        throttle_time_ms: i32,
        responses: Vec<AlterConfigsResourceResponse>,
    }
    struct AlterConfigsResourceResponse {
        error_code: i16,
        error_message: Option<String>,
        resource_type: i8,
        resource_name: String,
    }
}

request! {
    struct IncrementalAlterConfigsRequest {
        resources: Vec<IncrementalResource>,
        validate_only: bool,
    }
    struct IncrementalResource {
        resource_type: i8,
        resource_name: String,
        configs: Vec<IncrementalConfig>,
    }
    struct IncrementalConfig {
        name: String,
        config_operation: i8,
        value: Option<String>,
    }
}

answer! {
    struct IncrementalAlterConfigsResponse {
        throttle_time_ms: i32,
        responses: Vec<AlterConfigsResourceResponse>,
    }
}

request! {
    struct ListConfigResourcesRequest {
        resource_types: Vec<i8> [1..],
    }
}

answer! {
    struct ListConfigResourcesResponse {
        throttle_time_ms: i32,
        error_code: i16,
        config_resources: Vec<ConfigResource>,
    }
    struct ConfigResource {
        resource_name: String,
        resource_type: i8 [1..],
    }
}
