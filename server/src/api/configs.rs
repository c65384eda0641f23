//! Answers the requests that read and change configs. Any node takes them.
//!
//! Invariant: a wish that the server cannot fulfil is refused, never ignored. The configs of a broker
//! come from its flags, so clients change only its throttles.

mod groups;
mod resources;
mod throttles;

use std::collections::{BTreeMap, BTreeSet};

use super::Caller;
use crate::broker::Broker;
use crate::protocol::codes::{self, Answer, Refusal, code_of, message_of};
use crate::protocol::messages::*;
use crate::security::rights::{Operation, Resource};
use crate::support::limits;
use crate::topics::configs::{Defaults, Edit};
use crate::topics::layout::Layout;
use crate::topics::placement::Placements;
use crate::topics::table::{TABLE, types};
use crate::topics::topic::{Stored, check_name};
use crate::topics::unknown;
pub use resources::list_resources;

/// The types of resources.
const TOPIC: i8 = 2;
const BROKER: i8 = 4;
const GROUP: i8 = 32;
/// The sources of a config's value.
const OF_TOPIC: i8 = 1;
const SET_FOR_NODE: i8 = 2;
const SET_FOR_ALL_NODES: i8 = 3;
const OF_NODE: i8 = 4;
const OF_DEFAULT: i8 = 5;
const OF_GROUP: i8 = 8;

type Config = DescribeConfigsResourceResult;

fn wrong(why: impl Into<String>) -> Refusal {
    Refusal::new(codes::INVALID_REQUEST, why)
}

fn other_resource() -> Refusal {
    wrong("only topics, groups and brokers have configs")
}

fn check_access(caller: &Caller<'_>, operation: Operation, kind: i8, name: &str) -> Answer<()> {
    match kind {
        TOPIC => caller.on_topic(operation, name),
        BROKER => caller.on_cluster(operation),
        GROUP => caller.rights.require(operation, Resource::Group(name)),
        // Such a resource is refused for everybody.
        _ => Ok(()),
    }
}

fn synonym(name: &str, value: &str, source: i8) -> DescribeConfigsSynonym {
    DescribeConfigsSynonym { name: name.to_string(), value: Some(value.to_string()), source }
}

fn config(name: &str, value: &str, config_type: i8, config_source: i8) -> Config {
    let (name, value, is_default) = (name.to_string(), Some(value.to_string()), config_source == OF_DEFAULT);
    Config { name, value, is_default, config_source, config_type, ..Default::default() }
}

/// Every config of a topic, sorted by name.
pub fn of_topic(stored: &Stored, defaults: Defaults) -> Vec<Config> {
    let own = stored.own_configs(defaults.kept);
    let all = TABLE.iter().map(|it| {
        let (own, default) = (own.get(it.name), defaults.of(it));
        let of_broker = (!it.of_broker.is_empty()).then(|| synonym(it.of_broker, &default, OF_DEFAULT));
        let synonyms = own.map(|own| synonym(it.name, own, OF_TOPIC)).into_iter().chain(of_broker).collect();
        let source = if own.is_some() { OF_TOPIC } else { OF_DEFAULT };
        let documentation = Some(it.class.documentation().to_string());
        Config { synonyms, documentation, ..config(it.name, own.unwrap_or(&default), it.kind.code(), source) }
    });
    all.collect()
}

/// The configs of Kafka's broker that have a meaning here.
fn of_broker(broker: &Broker, defaults: Defaults) -> Vec<Config> {
    use types::{BOOLEAN, INT, LIST, LONG, SHORT, STRING};
    let (settings, listeners, data) =
        (&broker.settings, &broker.registry.listeners, super::cluster::data(broker));
    // Rounded up, so that only a limit of 0 shows as 0.
    let age = |unit: u64| match u64::try_from(defaults.kept.millis) {
        Ok(millis) => i32::try_from(millis.div_ceil(unit)).unwrap_or(i32::MAX).to_string(),
        Err(_) => "-1".to_string(),
    };
    let of_node = [
        ("advertised.listeners", LIST, listeners.advertised()),
        ("broker.id", INT, settings.id.to_string()),
        ("listeners", LIST, listeners.bound()),
        ("log.dirs", LIST, data),
        ("node.id", INT, settings.id.to_string()),
    ];
    let rack = settings.rack.clone().map(|rack| ("broker.rack", STRING, rack));
    let factor = defaults.allowed(Layout::of_factor(settings.factor)).count(0, defaults.nodes);
    let general = [
        ("auto.create.topics.enable", BOOLEAN, settings.auto_create.to_string()),
        ("connections.max.idle.ms", LONG, limits::IDLE_CLIENT.as_millis().to_string()),
        ("default.replication.factor", INT, factor.to_string()),
        ("delete.topic.enable", BOOLEAN, true.to_string()),
        ("fetch.max.bytes", INT, limits::FETCH_BYTES.to_string()),
        (
            "group.consumer.heartbeat.interval.ms",
            INT,
            settings.groups.heartbeat_interval.as_millis().to_string(),
        ),
        ("group.consumer.max.size", INT, limits::GROUP_MEMBERS.to_string()),
        ("group.consumer.session.timeout.ms", INT, settings.groups.session.as_millis().to_string()),
        ("group.initial.rebalance.delay.ms", INT, settings.groups.initial_delay.as_millis().to_string()),
        ("group.max.size", INT, limits::GROUP_MEMBERS.to_string()),
        (
            "group.min.session.timeout.ms",
            INT,
            settings.groups.shortest_classic_session.as_millis().to_string(),
        ),
        ("log.retention.hours", INT, age(3_600_000)),
        ("log.retention.minutes", INT, age(60_000)),
        ("num.partitions", INT, settings.partitions.to_string()),
        ("offset.metadata.max.bytes", INT, limits::COMMIT_METADATA_BYTES.to_string()),
        ("offsets.retention.minutes", INT, (settings.offsets_retention.as_secs() / 60).to_string()),
        ("offsets.topic.replication.factor", SHORT, defaults.nodes.to_string()),
        ("socket.request.max.bytes", INT, limits::PRODUCE_BYTES.to_string()),
    ];
    let for_topics = TABLE.iter().filter(|it| !it.of_broker.is_empty());
    let for_topics = for_topics.map(|it| (it.of_broker, it.kind.code(), defaults.of(it)));
    let all = general.into_iter().chain(for_topics).map(|it| (it, OF_DEFAULT));
    let all = all.chain(of_node.into_iter().chain(rack).map(|it| (it, OF_NODE))).map(
        |((name, kind, value), source)| Config {
            read_only: true,
            synonyms: vec![synonym(name, &value, source)],
            ..config(name, &value, kind, source)
        },
    );
    all.collect()
}

/// The throttles that clients have set for this `node`, or for all.
fn throttles_of(broker: &Broker, node: Option<u64>) -> Vec<Config> {
    let describe = |name| {
        let stored =
            |node, source| throttles::get(broker, node, name).map(|rate| synonym(name, &rate, source));
        let own = node.and_then(|_| stored(node, SET_FOR_NODE));
        let synonyms: Vec<_> = own.into_iter().chain(stored(None, SET_FOR_ALL_NODES)).collect();
        let first = synonyms.first()?.clone();
        Some(Config { synonyms, ..config(name, &first.value?, types::LONG, first.source) })
    };
    throttles::NAMES.into_iter().filter_map(describe).collect()
}

/// An empty name stands for the defaults of all brokers.
fn check_broker(broker: &Broker, name: &str) -> Answer<()> {
    match name.is_empty() || name.parse() == Ok(broker.settings.id) {
        true => Ok(()),
        false => {
            Err(wrong(format!("this is node {}. Ask each node for its own configs", broker.settings.id)))
        }
    }
}

fn check_group(name: &str) -> Answer<()> {
    if name.is_empty() || name.len() > limits::NAME_BYTES {
        return Err(wrong(format!("the name of a group has 1 to {} bytes", limits::NAME_BYTES)));
    }
    Ok(())
}

fn find(
    broker: &Broker,
    resource: &DescribeConfigsResource,
    defaults: Defaults,
    now: &Answer<Placements>,
) -> Answer<Vec<Config>> {
    let name = &resource.resource_name;
    match resource.resource_type {
        TOPIC => {
            let placements = check_name(name).and(now.as_ref().map_err(Refusal::clone))?;
            let stored = broker.topics.stored(name)?.filter(|it| !it.topic.is_going()).ok_or_else(unknown)?;
            let nodes = placements.copies(name, &stored, defaults.nodes);
            Ok(of_topic(&stored, Defaults { nodes, ..defaults }))
        }
        GROUP => {
            check_group(name)?;
            now.as_ref().map_err(Refusal::clone)?;
            groups::describe(broker, name)
        }
        // Kafka lists only the defaults that clients have set.
        BROKER if name.is_empty() => Ok(throttles_of(broker, None)),
        BROKER => check_broker(broker, name)
            .map(|()| [of_broker(broker, defaults), throttles_of(broker, Some(broker.settings.id))].concat()),
        _ => Err(other_resource()),
    }
}

/// One request can describe every topic and every node. More would only waste memory.
fn most_described(broker: &Broker, wanted: usize) -> usize {
    let usual = limits::NODE_PARTITIONS as usize;
    let topics = if wanted > 2 * usual { broker.topics.all().map_or(0, |all| all.len()) } else { 0 };
    usual + usual.max(topics)
}

pub async fn describe(caller: &Caller<'_>, request: DescribeConfigsRequest) -> DescribeConfigsResponse {
    let (broker, mut results, mut described) = (caller.broker, Vec::new(), 0);
    // Without a majority, a broker still describes itself.
    let now = broker.registry.catch_up().await.map(|()| broker.topics.placements());
    let (defaults, most) = (broker.topics.defaults(), most_described(broker, request.resources.len()));
    for resource in request.resources {
        let found = match described < most {
            true => check_access(
                caller,
                Operation::DescribeConfigs,
                resource.resource_type,
                &resource.resource_name,
            )
            .and_then(|()| find(broker, &resource, defaults, &now)),
            false => Err(wrong(format!("one request can describe {most} resources"))),
        };
        described += usize::from(found.is_ok());
        let (error_code, error_message) = (code_of(&found), message_of(&found));
        let (mut configs, wanted) =
            (found.unwrap_or_default(), resource.configuration_keys.unwrap_or_default());
        configs.retain(|config| wanted.is_empty() || wanted.contains(&config.name));
        for config in &mut configs {
            config.synonyms.retain(|_| request.include_synonyms);
            config.documentation.take_if(|_| !request.include_documentation);
        }
        let (resource_type, resource_name) = (resource.resource_type, resource.resource_name);
        results.push(DescribeConfigsResult {
            error_code,
            error_message,
            resource_type,
            resource_name,
            configs,
        });
    }
    DescribeConfigsResponse { results, ..Default::default() }
}

/// What a client wants of one resource.
struct Wish {
    kind: i8,
    name: String,
    edits: Answer<Vec<(String, Edit)>>,
}

fn edit(name: String, operation: i8, value: Option<String>) -> Answer<(String, Edit)> {
    let edit = match (operation, value) {
        (1, _) => Edit::Delete,
        (_, None) => return Err(wrong(format!("the config {name:?} has no value"))),
        (0, Some(value)) => Edit::Set(value),
        (2, Some(value)) => Edit::Append(value),
        (3, Some(value)) => Edit::Subtract(value),
        _ => return Err(wrong(format!("there is no operation {operation} on configs"))),
    };
    Ok((name, edit))
}

pub async fn alter(caller: &Caller<'_>, request: AlterConfigsRequest) -> AlterConfigsResponse {
    let wishes = request.resources.into_iter().map(|it| Wish {
        kind: it.resource_type,
        name: it.resource_name,
        edits: it.configs.into_iter().map(|it| edit(it.name, 0, it.value)).collect(),
    });
    let responses = change(caller, wishes.collect(), false, request.validate_only).await;
    AlterConfigsResponse { responses, ..Default::default() }
}

pub async fn alter_incrementally(
    caller: &Caller<'_>,
    request: IncrementalAlterConfigsRequest,
) -> IncrementalAlterConfigsResponse {
    let wishes = request.resources.into_iter().map(|it| Wish {
        kind: it.resource_type,
        name: it.resource_name,
        edits: it.configs.into_iter().map(|it| edit(it.name, it.config_operation, it.value)).collect(),
    });
    let responses = change(caller, wishes.collect(), true, request.validate_only).await;
    IncrementalAlterConfigsResponse { responses, ..Default::default() }
}

/// Returns the edits for a topic, a group or a broker.
fn check<'a>(caller: &Caller<'_>, wish: &'a Wish) -> Answer<&'a [(String, Edit)]> {
    let edits = wish.edits.as_ref().map_err(Refusal::clone)?;
    if edits.iter().map(|(name, _)| name).collect::<BTreeSet<_>>().len() < edits.len() {
        return Err(wrong("the request names a config more than once"));
    }
    check_access(caller, Operation::AlterConfigs, wish.kind, &wish.name)?;
    match wish.kind {
        TOPIC if wish.name.is_empty() => Err(wrong("name a topic")),
        TOPIC => Ok(edits),
        GROUP => check_group(&wish.name).map(|()| &edits[..]),
        BROKER => check_broker(caller.broker, &wish.name).map(|()| &edits[..]),
        _ => Err(other_resource()),
    }
}

async fn change(
    caller: &Caller<'_>,
    wishes: Vec<Wish>,
    is_incremental: bool,
    is_trial: bool,
) -> Vec<AlterConfigsResourceResponse> {
    let mut counts: BTreeMap<(i8, &str), usize> = BTreeMap::new();
    wishes.iter().for_each(|wish| *counts.entry((wish.kind, &wish.name)).or_default() += 1);
    let (mut checked, mut topics) = (Vec::new(), Vec::new());
    for wish in &wishes {
        let edits = match counts.get(&(wish.kind, wish.name.as_str())) {
            Some(1) => check(caller, wish),
            _ => Err(wrong("the request names this resource more than once")),
        };
        checked.push(match edits {
            Ok(edits) if wish.kind == BROKER => {
                throttles::change(caller.broker, wish.name.parse().ok(), edits, is_incremental, is_trial)
                    .await
            }
            Ok(edits) if wish.kind == GROUP => {
                groups::change(caller.broker, &wish.name, edits, is_incremental, is_trial).await
            }
            edits => edits.map(|edits| topics.push((wish.name.as_str(), edits))),
        });
    }
    let mut changed =
        caller.broker.topics.configure(&topics, is_incremental, is_trial, caller.author()).await.into_iter();
    let responses = wishes.iter().zip(checked).map(|(wish, checked)| {
        let done = checked.and_then(|()| (wish.kind == TOPIC).then(|| changed.next()).flatten().transpose());
        AlterConfigsResourceResponse {
            error_code: code_of(&done),
            error_message: message_of(&done),
            resource_type: wish.kind,
            resource_name: wish.name.clone(),
        }
    });
    responses.collect()
}
