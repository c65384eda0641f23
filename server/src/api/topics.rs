//! Answers the requests that create, grow, trim and delete topics. Any node takes them.
//!
//! Invariant: the checks have Kafka's order, because programs act on the first error. For example,
//! they create a topic at each start, and ignore only the error that it exists.

use std::collections::{BTreeMap, BTreeSet};

use super::configs::of_topic;
use super::{Caller, distinct};
use crate::protocol::codes::{self, Answer, Refusal, code_of, message_of};
use crate::protocol::messages::*;
use crate::protocol::wire::Uuid;
use crate::security::audit::audit;
use crate::security::rights::{Operation, Resource};
use crate::settings::Settings;
use crate::topics::allowed_time;
use crate::topics::changes::{NewTopic, Shape};
use crate::topics::configs::{Configs, Defaults, Edit};
use crate::topics::ids::unknown_id;
use crate::topics::layout::{Layout, check_lists, misplaced};
use crate::topics::table::invalid;
use crate::topics::topic::Stored;
use crate::topics::unknown;

/// Separates the items whose key is unique from one item for each other key.
fn split_repeated<T, K: Ord>(items: Vec<T>, key: impl Fn(&T) -> K) -> (Vec<T>, Vec<T>) {
    let mut seen = BTreeSet::new();
    let repeated: BTreeSet<K> = items.iter().filter(|item| !seen.insert(key(item))).map(&key).collect();
    distinct(items, &key).into_iter().partition(|item| !repeated.contains(&key(item)))
}

/// Separates the items that are allowed from the others, which get their refusals.
fn split_refused<T, U>(items: Vec<T>, check: impl Fn(&T) -> Answer<()>) -> (Vec<T>, Vec<(T, Answer<U>)>) {
    let (mut allowed, mut refused) = (Vec::new(), Vec::new());
    for item in items {
        match check(&item) {
            Ok(()) => allowed.push(item),
            Err(refusal) => refused.push((item, Err(refusal))),
        }
    }
    (allowed, refused)
}

fn named_twice<T>() -> Answer<T> {
    Err(Refusal::new(codes::INVALID_REQUEST, "the request names this topic more than once"))
}

fn shape_of_lists(lists: &[CreatableReplicaAssignment], nodes: &[i32]) -> Answer<Shape> {
    check_lists(lists.iter().map(|list| &list.broker_ids), nodes)?;
    let indexes: BTreeSet<i32> = lists.iter().map(|list| list.partition_index).collect();
    let partitions = i32::try_from(lists.len()).unwrap_or(i32::MAX);
    if !indexes.into_iter().eq(0..partitions) {
        let last = partitions - 1;
        return Err(misplaced(format!("each partition from 0 to {last} needs one list of replicas")));
    }
    let factor = lists.first().and_then(|list| list.broker_ids.len().try_into().ok());
    let lists = lists.iter().map(|list| (list.partition_index.cast_unsigned(), list.broker_ids.clone()));
    Ok(Shape { partitions, layout: Layout { factor, lists: lists.collect() } })
}

fn shape_of(topic: &CreatableTopic, nodes: &[i32], settings: &Settings) -> Answer<Shape> {
    let (partitions, factor, lists) = (topic.num_partitions, topic.replication_factor, &topic.assignments);
    if !lists.is_empty() {
        if (partitions, factor) != (-1, -1) {
            let why =
                "with lists of replicas, the number of partitions and the replication factor must be -1";
            return Err(Refusal::new(codes::INVALID_REQUEST, why));
        }
        return shape_of_lists(lists, nodes);
    }
    let wrong_factor = || {
        let why = format!("the replication factor must be -1, or from 1 to {}", nodes.len());
        Err(Refusal::new(codes::INVALID_REPLICATION_FACTOR, why))
    };
    let layout = Layout::of_factor(u32::try_from(factor).ok().or(settings.factor));
    match (factor, partitions) {
        (..=-2 | 0, _) => wrong_factor(),
        (_, ..=-2 | 0) => {
            Err(Refusal::new(codes::INVALID_PARTITIONS, "the number of partitions must be -1, or above 0"))
        }
        _ if usize::try_from(factor).is_ok_and(|factor| factor > nodes.len()) => wrong_factor(),
        (_, -1) => Ok(Shape { partitions: settings.partitions, layout }),
        _ => Ok(Shape { partitions, layout }),
    }
}

/// Of several values for one config, the last counts.
fn configs_of(topic: &CreatableTopic, defaults: Defaults) -> Answer<Configs> {
    let edit = |config: &CreatableTopicConfig| match &config.value {
        Some(value) => Ok((config.name.clone(), Edit::Set(value.clone()))),
        None => Err(invalid(format!("the config {:?} has no value", config.name))),
    };
    let edits: BTreeMap<String, Edit> = topic.configs.iter().map(edit).collect::<Answer<_>>()?;
    Configs::default().edited(&Vec::from_iter(edits), defaults)
}

pub async fn create(caller: &Caller<'_>, request: CreateTopicsRequest) -> CreateTopicsResponse {
    let broker = caller.broker;
    let is_plain =
        |it: &CreatableTopic| it.configs.is_empty() && it.assignments.is_empty() && it.replication_factor < 0;
    if broker.settings.factor.is_some() || !request.topics.iter().all(is_plain) {
        broker.topics.learn_level().await;
    }
    let (nodes, defaults) = (broker.topics.nodes(), broker.topics.defaults());
    let (unique, repeated) = split_repeated(request.topics, |topic| topic.name.clone());
    let may_create = |name: &str| caller.rights.require_unless(Operation::Create, Operation::Create, name);
    let (unique, refused) = split_refused(unique, |topic| may_create(&topic.name));
    let mut new = Vec::new();
    for topic in &unique {
        let shape = shape_of(topic, &nodes, &broker.settings);
        let layout = shape.as_ref().map(|shape| defaults.allowed(shape.layout.clone())).unwrap_or_default();
        let configs = configs_of(topic, Defaults { nodes: layout.count(0, defaults.nodes), ..defaults });
        new.push(NewTopic { name: &topic.name, configs, shape });
    }
    let made = broker.topics.create(&new, request.validate_only, request.timeout_ms, caller.author()).await;
    if !request.validate_only {
        tell_of_raised(&unique, &made, defaults.nodes);
    }
    let all = unique.into_iter().zip(made).chain(repeated.into_iter().map(|topic| (topic, named_twice())));
    let topics =
        all.chain(refused).map(|(topic, made)| created(caller, topic.name, &made, defaults)).collect();
    CreateTopicsResponse { topics, ..Default::default() }
}

/// Few clients show the factor of the answer. One request can have thousands of topics, so this names one.
fn tell_of_raised(wanted: &[CreatableTopic], made: &[Answer<Stored>], nodes: usize) {
    let raised = wanted.iter().zip(made).find_map(|(topic, made)| {
        let layout = &made.as_ref().ok()?.layout;
        let (asked, factor) = (layout.factor?, layout.count(0, nodes));
        (factor > asked as usize).then_some((&topic.name, asked, factor))
    });
    if let Some((topic, asked, factor)) = raised {
        tracing::info!(topic, asked, factor, "the replication factor is raised, so that damage can heal");
    }
}

fn created(
    caller: &Caller<'_>,
    name: String,
    made: &Answer<Stored>,
    defaults: Defaults,
) -> CreatableTopicResult {
    let (error_code, error_message, configs) = (code_of(made), message_of(made), Some(Vec::new()));
    let result = CreatableTopicResult { name, error_code, error_message, configs, ..Default::default() };
    let Ok(stored) = made else { return result };
    let result = CreatableTopicResult { topic_id: stored.topic.uuid(), ..result };
    if !caller.rights.allows(Operation::DescribeConfigs, Resource::Topic(&result.name)) {
        return CreatableTopicResult { topic_config_error_code: codes::TOPIC_AUTHORIZATION_FAILED, ..result };
    }
    let defaults = Defaults { nodes: stored.layout.count(0, defaults.nodes), ..defaults };
    let configs = of_topic(stored, defaults).into_iter().map(|config| CreatableTopicConfigs {
        name: config.name,
        value: config.value,
        config_source: config.config_source,
        ..Default::default()
    });
    CreatableTopicResult {
        num_partitions: stored.topic.wanted.cast_signed(),
        replication_factor: defaults.nodes.try_into().unwrap_or(i16::MAX),
        configs: Some(configs.collect()),
        ..result
    }
}

/// Kafka wants lists as long as that of partition 0, which has `now` replicas. A client may also go by
/// the factor that it has asked for. That is unknown for a topic on every node.
fn check_length(length: usize, layout: &Layout, now: usize) -> Answer<()> {
    match layout.factor.is_none_or(|asked| length == asked as usize) || length == now {
        true => Ok(()),
        false => Err(misplaced(format!("a list has {length} replicas, but the topic has {now}"))),
    }
}

pub async fn create_partitions(
    caller: &Caller<'_>,
    request: CreatePartitionsRequest,
) -> CreatePartitionsResponse {
    let (unique, repeated) = split_repeated(request.topics, |topic| topic.name.clone());
    let (unique, refused) = split_refused(unique, |topic| caller.on_topic(Operation::Alter, &topic.name));
    let wanted: Vec<(&str, i32)> = unique.iter().map(|topic| (topic.name.as_str(), topic.count)).collect();
    let lists = |all: &[CreatePartitionsAssignment]| all.iter().map(|it| it.broker_ids.clone()).collect();
    let placed: BTreeMap<&str, Vec<Vec<i32>>> =
        unique.iter().filter_map(|it| Some((it.name.as_str(), lists(it.assignments.as_ref()?)))).collect();
    if !placed.is_empty() {
        caller.broker.topics.learn_level().await;
    }
    let (nodes, placements) = (caller.broker.topics.nodes(), caller.broker.topics.placements());
    let check = |name: &str, layout: &Layout, added: u32| match placed.get(name) {
        Some(lists) if lists.len() == added as usize => {
            check_lists(lists, &nodes)?;
            let now = placements.of_topic(name).get(&0).map_or(nodes.len(), |first| first.nodes.len());
            check_length(lists.first().map_or(0, Vec::len), layout, now).map(|()| lists.clone())
        }
        // Kafka refuses an empty list, but programs for our releases may send one.
        Some(lists) if !lists.is_empty() => {
            Err(misplaced(format!("{added} new partitions have {} lists of replicas", lists.len())))
        }
        _ => Ok(Vec::new()),
    };
    let (topics, author) = (&caller.broker.topics, caller.author());
    let grown = topics.grow(&wanted, check, request.validate_only, request.timeout_ms, author).await;
    let all = repeated.into_iter().map(|topic| (topic, named_twice())).chain(refused);
    let all = all.chain(unique.into_iter().zip(grown));
    let results = all.map(|(topic, grown)| CreatePartitionsTopicResult {
        name: topic.name,
        error_code: code_of(&grown),
        error_message: message_of(&grown),
    });
    CreatePartitionsResponse { results: results.collect(), ..Default::default() }
}

fn deleted<T>(name: Option<String>, topic_id: Uuid, done: &Answer<T>) -> DeletableTopicResult {
    DeletableTopicResult { name, topic_id, error_code: code_of(done), error_message: message_of(done) }
}

/// As in Kafka, a client that may only describe a topic learns whether it exists.
async fn may_delete(caller: &Caller<'_>, name: &str, is_by_id: bool) -> Answer<()> {
    let require = |operation| caller.rights.require_unless(Operation::Delete, operation, name);
    if is_by_id {
        return require(Operation::Delete);
    }
    require(Operation::Describe)?;
    match require(Operation::Delete) {
        Err(_) if caller.broker.topics.current(name).await?.is_none_or(|it| it.is_going()) => Err(unknown()),
        allowed => allowed,
    }
}

pub async fn delete(caller: &Caller<'_>, request: DeleteTopicsRequest) -> DeleteTopicsResponse {
    let (topics, none) = (&caller.broker.topics, Uuid::default());
    let by_name = request.topic_names.into_iter().map(|name| (Some(name), none));
    let all = by_name.chain(request.topics.into_iter().map(|topic| (topic.name, topic.topic_id)));
    let (clear, unclear): (Vec<_>, Vec<_>) = all.partition(|(name, id)| name.is_some() == (*id == none));
    let (unique, repeated) = split_repeated(clear, Clone::clone);
    let neither =
        Answer::<()>::Err(Refusal::new(codes::INVALID_REQUEST, "give either a topic's name or its id"));
    let mut responses: Vec<_> = unclear.into_iter().map(|(name, id)| deleted(name, id, &neither)).collect();
    responses.extend(repeated.into_iter().map(|(name, id)| deleted(name, id, &named_twice::<()>())));

    let (ids, mut found) = (topics.by_id().await, Vec::new());
    for (name, id) in unique {
        let known = || ids.as_ref().map_err(Refusal::clone)?.get(&id).cloned().ok_or_else(unknown_id);
        match name.map_or_else(|| known().map(|(name, topic)| (name, Some(topic))), |name| Ok((name, None))) {
            Ok((name, topic)) => match may_delete(caller, &name, topic.is_some()).await {
                Ok(()) => found.push((name, topic)),
                refused => {
                    let is_named = topic.is_none() || caller.rights.sees(&name);
                    responses.push(deleted(is_named.then_some(name), id, &refused));
                }
            },
            refused => responses.push(deleted(None, id, &refused)),
        }
    }
    // One item may have the name of a topic, and another its id.
    let (unique, repeated) = split_repeated(found, |(name, _)| name.clone());
    for (name, _) in repeated {
        let id = topics.known(&name).ok().flatten().map_or(none, |topic| topic.uuid());
        responses.push(deleted(Some(name), id, &named_twice::<()>()));
    }
    let doomed: Vec<_> = unique.iter().map(|(name, topic)| (name.as_str(), topic.map(|it| it.id))).collect();
    if let Some(archive) = caller.broker.archive.as_ref().filter(|_| !doomed.is_empty()) {
        archive.before_deletion().await;
    }
    let done = topics.delete(&doomed, request.timeout_ms, caller.author()).await;
    for ((name, topic), done) in unique.into_iter().zip(done) {
        let topic = done.as_ref().ok().map(|stored| stored.topic).or(topic);
        responses.push(deleted(Some(name), topic.map_or(none, |topic| topic.uuid()), &done));
    }
    DeleteTopicsResponse { responses, ..Default::default() }
}

pub async fn delete_records(caller: &Caller<'_>, request: DeleteRecordsRequest) -> DeleteRecordsResponse {
    // Of several offsets for one partition, the last counts.
    let mut wanted: BTreeMap<String, BTreeMap<i32, i64>> = BTreeMap::new();
    for topic in request.topics.into_iter().filter(|topic| !topic.partitions.is_empty()) {
        let offsets = topic.partitions.iter().map(|it| (it.partition_index, it.offset));
        wanted.entry(topic.name).or_default().extend(offsets);
    }
    let mut topics = Vec::new();
    for (name, offsets) in wanted {
        let mut partitions = Vec::new();
        for (partition_index, offset) in offsets {
            let first = trim(caller, &name, partition_index, offset, request.timeout_ms).await;
            let (low_watermark, error_code) =
                (first.as_ref().map_or(-1, |it| it.cast_signed()), code_of(&first));
            partitions.push(DeleteRecordsPartitionResult { partition_index, low_watermark, error_code });
        }
        topics.push(DeleteRecordsTopicResult { name, partitions });
    }
    DeleteRecordsResponse { topics, ..Default::default() }
}

/// Removes the records below `offset`, or all for -1. Returns the new first offset.
async fn trim(caller: &Caller<'_>, name: &str, partition: i32, offset: i64, timeout_ms: i32) -> Answer<u64> {
    caller.on_topic(Operation::Delete, name)?;
    let broker = caller.broker;
    let log = broker.topics.partition(name, partition).await?.with_timeout(allowed_time(timeout_ms));
    let is_protected =
        || broker.topics.stored(name).map(|it| it.is_some_and(|it| it.configs.is_only_compacted()));
    // The client may just have changed the policy through another node.
    if is_protected()? && broker.registry.catch_up().await.and_then(|()| is_protected())? {
        return Err(Refusal::new(codes::POLICY_VIOLATION, ""));
    }
    let offsets = log.latest().await?;
    let offset = if offset == -1 { offsets.end } else { offset.cast_unsigned() };
    if offset > offsets.end {
        return Err(Refusal::new(codes::OFFSET_OUT_OF_RANGE, ""));
    }
    let trimmed = log.truncate_front(offset).await;
    if offset > offsets.start {
        audit!(caller.author(), trimmed.is_ok(), topic = name, partition, offset, "a topic is trimmed");
    }
    trimmed?;
    Ok(offset.max(offsets.start))
}
