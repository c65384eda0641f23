//! Answers the requests that create, change, trim and delete topics. Any node takes them.
//!
//! Invariant: a wish that the server cannot fulfil is refused, never ignored.

use crate::broker::Broker;
use crate::protocol::codec::{Writer, size};
use crate::protocol::codes::{self, Answer, Refusal, code_of, message_of};
use crate::protocol::requests::{NewTopic, Resource, Setting, Topics};
use crate::topics::topic::{FIXED, Kept};
use crate::topics::unknown;

/// The types of resources.
const TOPIC: i8 = 2;
const BROKER: i8 = 4;
/// The sources of a config's value.
const OF_TOPIC: i8 = 1;
const OF_DEFAULT: i8 = 5;

/// Answers `CreateTopics`, and with `grows` `CreatePartitions`.
pub async fn create(broker: &Broker, out: &mut Writer, topics: Vec<NewTopic>, grows: bool, is_trial: bool) {
    out.throttle(true).i32(size(topics.len()));
    for topic in topics {
        let done = match grows {
            _ if topic.is_placed => Err(Refusal::new(
                codes::INVALID_REPLICA_ASSIGNMENT,
                "every node has every partition. Name no nodes",
            )),
            true => broker.topics.grow(&topic.name, topic.partitions, is_trial).await,
            false => create_topic(broker, &topic, is_trial).await,
        };
        out.string(&topic.name).i16(code_of(&done)).nullable_string(message_of(&done));
    }
}

async fn create_topic(broker: &Broker, topic: &NewTopic, is_trial: bool) -> Answer<()> {
    let nodes = broker.node.status().members.len();
    if topic.replicas != -1
        && !usize::try_from(topic.replicas).is_ok_and(|count| (1..=nodes).contains(&count))
    {
        let why = format!("the replication factor must be -1, or from 1 to {nodes}. Every node gets a copy");
        return Err(Refusal::new(codes::INVALID_REPLICATION_FACTOR, why));
    }
    let partitions = if topic.partitions == -1 { broker.settings.partitions } else { topic.partitions };
    let default = broker.topics.default;
    broker.topics.create(&topic.name, partitions, default.with(&topic.settings, default)?, is_trial).await
}

pub async fn delete_topics(broker: &Broker, out: &mut Writer, names: Vec<String>) {
    out.throttle(true).i32(size(names.len()));
    for name in names {
        let deleted = broker.topics.delete(&name).await;
        out.string(&name).i16(code_of(&deleted));
    }
}

pub async fn delete_records(broker: &Broker, out: &mut Writer, topics: Topics<(i32, i64)>) {
    out.throttle(true).i32(size(topics.len()));
    for (name, partitions) in topics {
        out.string(&name).i32(size(partitions.len()));
        for (partition, offset) in partitions {
            let first = trim(broker, &name, partition, offset).await;
            out.i32(partition)
                .i64(first.as_ref().map_or(-1, |first| first.cast_signed()))
                .i16(code_of(&first));
        }
    }
}

/// Removes the records below `offset`, or all for -1. Returns the new first offset.
async fn trim(broker: &Broker, name: &str, partition: i32, offset: i64) -> Answer<u64> {
    let log = broker.topics.partition(name, partition).await?;
    let offsets = log.latest().await?;
    let offset = if offset == -1 { offsets.end } else { offset.cast_unsigned() };
    if offset > offsets.end {
        return Err(Refusal::new(codes::OFFSET_OUT_OF_RANGE, ""));
    }
    log.truncate_front(offset).await?;
    Ok(offset.max(offsets.start))
}

/// A name, a value, whether clients can change it, and whether it is the default.
type Config = (&'static str, String, bool, bool);

async fn configs(broker: &Broker, (kind, name): &Resource) -> Answer<Vec<Config>> {
    let (settings, default) = (&broker.settings, broker.topics.default);
    let fixed = |(name, value): (&'static str, String)| (name, value, false, true);
    match *kind {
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

pub async fn describe_configs(
    broker: &Broker,
    out: &mut Writer,
    version: i16,
    resources: Vec<(Resource, Vec<String>)>,
) {
    out.throttle(true).i32(size(resources.len()));
    for (resource, wanted) in resources {
        let configs = configs(broker, &resource).await;
        out.i16(code_of(&configs)).nullable_string(message_of(&configs)).i8(resource.0).string(&resource.1);
        let mut configs = configs.unwrap_or_default();
        configs.retain(|config| wanted.is_empty() || wanted.iter().any(|name| name == config.0));
        out.array(configs, |out, (name, value, is_changeable, is_default)| {
            let source = if is_default { OF_DEFAULT } else { OF_TOPIC };
            out.string(name).string(&value).i8((!is_changeable).into());
            out.i8(if version >= 1 { source } else { is_default.into() })
                .i8(0)
                .when(version >= 1, |out| out.i32(0))
        });
    }
}

pub async fn alter_configs(
    broker: &Broker,
    out: &mut Writer,
    resources: Vec<(Resource, Vec<Setting>)>,
    is_incremental: bool,
    is_trial: bool,
) {
    out.throttle(true).i32(size(resources.len()));
    let default = broker.topics.default;
    for ((kind, name), settings) in resources {
        let kept = |old: Kept| if is_incremental { old } else { default }.with(&settings, default);
        let done = match kind {
            TOPIC => broker.topics.keep(&name, kept, is_trial).await,
            _ => Err(Refusal::new(codes::INVALID_CONFIG, "clients can change only the configs of topics")),
        };
        out.i16(code_of(&done)).nullable_string(message_of(&done)).i8(kind).string(&name);
    }
}
