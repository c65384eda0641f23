//! Answers the requests that read and change configs. Any node takes them.
//!
//! Invariant: a wish that the server cannot fulfil is refused, never ignored.

use super::Caller;
use crate::broker::Broker;
use crate::protocol::codes::{self, Answer, Refusal, code_of, message_of};
use crate::protocol::messages::*;
use crate::topics::topic::{FIXED, Kept, Setting};
use crate::topics::unknown;

/// The types of resources.
const TOPIC: i8 = 2;
const BROKER: i8 = 4;
/// The sources of a config's value.
const OF_TOPIC: i8 = 1;
const OF_DEFAULT: i8 = 5;

/// A name, a value, whether clients can change it, and whether it is the default.
type Config = (&'static str, String, bool, bool);

async fn configs(broker: &Broker, kind: i8, name: &str) -> Answer<Vec<Config>> {
    let (settings, default) = (&broker.settings, broker.topics.default);
    let fixed = |(name, value): (&'static str, String)| (name, value, false, true);
    match kind {
        TOPIC => {
            let kept =
                broker.topics.current(name).await?.filter(|it| !it.is_going()).ok_or_else(unknown)?.kept;
            let own = [
                ("retention.ms", kept.millis, default.millis),
                ("retention.bytes", kept.bytes, default.bytes),
            ];
            let own = own.map(|(name, value, default)| (name, value.to_string(), true, value == default));
            Ok(own.into_iter().chain(FIXED.map(|(name, value)| fixed((name, value.to_string())))).collect())
        }
        BROKER => {
            let all = [
                ("auto.create.topics.enable", settings.auto_create.to_string()),
                ("num.partitions", settings.partitions.to_string()),
                ("log.retention.ms", default.millis.to_string()),
                ("log.retention.bytes", default.bytes.to_string()),
            ];
            Ok(all.map(fixed).into())
        }
        _ => Err(Refusal::new(codes::INVALID_REQUEST, "only topics and brokers have configs")),
    }
}

pub async fn describe(caller: &Caller<'_>, request: DescribeConfigsRequest) -> DescribeConfigsResponse {
    let mut results = Vec::new();
    for DescribeConfigsResource { resource_type, resource_name, configuration_keys } in request.resources {
        let (all, wanted) = (
            configs(caller.broker, resource_type, &resource_name).await,
            configuration_keys.unwrap_or_default(),
        );
        let (error_code, error_message, all) = (code_of(&all), message_of(&all), all.unwrap_or_default());
        let all =
            all.into_iter().filter(|config| wanted.is_empty() || wanted.iter().any(|name| name == config.0));
        let configs = all.map(|(name, value, is_changeable, is_default)| DescribeConfigsResourceResult {
            name: name.to_string(),
            value: Some(value),
            read_only: !is_changeable,
            is_default,
            config_source: if is_default { OF_DEFAULT } else { OF_TOPIC },
            ..Default::default()
        });
        results.push(DescribeConfigsResult {
            error_code,
            error_message,
            resource_type,
            resource_name,
            configs: configs.collect(),
        });
    }
    DescribeConfigsResponse { results, ..Default::default() }
}

pub async fn alter(caller: &Caller<'_>, request: AlterConfigsRequest) -> AlterConfigsResponse {
    let mut responses = Vec::new();
    for it in request.resources {
        let settings = it.configs.into_iter().map(|it| (it.name, it.value)).collect();
        let resource = (it.resource_type, it.resource_name);
        responses.push(change(caller.broker, resource, settings, false, request.validate_only).await);
    }
    AlterConfigsResponse { responses, ..Default::default() }
}

pub async fn alter_incrementally(
    caller: &Caller<'_>,
    request: IncrementalAlterConfigsRequest,
) -> IncrementalAlterConfigsResponse {
    let mut responses = Vec::new();
    for it in request.resources {
        let settings = it.configs.into_iter().map(|it| match it.config_operation {
            0 => (it.name, it.value),
            1 => (it.name, None),
            _ => (format!("{} as a list", it.name), it.value),
        });
        let resource = (it.resource_type, it.resource_name);
        responses
            .push(change(caller.broker, resource, settings.collect(), true, request.validate_only).await);
    }
    IncrementalAlterConfigsResponse { responses, ..Default::default() }
}

async fn change(
    broker: &Broker,
    (resource_type, resource_name): (i8, String),
    settings: Vec<Setting>,
    is_incremental: bool,
    is_trial: bool,
) -> AlterConfigsResourceResponse {
    let default = broker.topics.default;
    let kept = |old: Kept| if is_incremental { old } else { default }.with(&settings, default);
    let done = match resource_type {
        TOPIC => broker.topics.keep(&resource_name, kept, is_trial).await,
        _ => Err(Refusal::new(codes::INVALID_CONFIG, "clients can change only the configs of topics")),
    };
    AlterConfigsResourceResponse {
        error_code: code_of(&done),
        error_message: message_of(&done),
        resource_type,
        resource_name,
    }
}
