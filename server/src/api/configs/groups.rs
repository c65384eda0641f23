//! Reads and changes the configs of groups. As in Kafka, they exist apart from their group.
//!
//! Invariant: a config is stored only if each node would honour it as the coordinator.

use std::time::Duration;

use stonelog_cluster::Change;

use super::{Config, OF_DEFAULT, OF_GROUP, OF_NODE, config, synonym, wrong};
use crate::broker::Broker;
use crate::groups::modern::configs::{CONFIGS, GroupConfigs, INTERVAL, SESSION, configs_key};
use crate::protocol::codes::{self, Answer, Refusal};
use crate::registry::{unreadable, with_timeout};
use crate::support::limits::GROUP_CONFIGS_BYTES;
use crate::support::timeouts::{DEFAULT_INTERVAL, DEFAULT_SESSION};
use crate::topics::configs::Edit;
use crate::topics::table::types;

/// A change is repeated this often while others come in between.
const ATTEMPTS: usize = 8;

pub fn describe(broker: &Broker, group: &str) -> Answer<Vec<Config>> {
    let own = broker.groups.configs(group)?;
    let flags = broker.settings.groups;
    Ok(vec![
        describe_one(INTERVAL, own.interval, flags.heartbeat_interval, DEFAULT_INTERVAL),
        describe_one(SESSION, own.session, flags.session, DEFAULT_SESSION),
    ])
}

fn describe_one(name: &str, own: Option<Duration>, flag: Duration, default: Duration) -> Config {
    let text = |time: Duration| time.as_millis().to_string();
    let mut synonyms = Vec::from_iter(own.map(|own| synonym(name, &text(own), OF_GROUP)));
    let name_on_node = format!("group.{name}");
    if flag != default {
        synonyms.push(synonym(&name_on_node, &text(flag), OF_NODE));
    }
    synonyms.push(synonym(&name_on_node, &text(default), OF_DEFAULT));
    let source = synonyms.first().map_or(OF_DEFAULT, |first| first.source);
    let documentation = Some("It applies to the members with group.protocol=consumer.".to_string());
    Config { synonyms, documentation, ..config(name, &text(own.unwrap_or(flag)), types::INT, source) }
}

/// The groups that have configs.
pub fn names(broker: &Broker) -> Answer<Vec<String>> {
    let values = broker.registry.log.values(CONFIGS)?;
    Ok(values.iter().filter_map(|(key, _)| key.strip_prefix(CONFIGS)).map(String::from).collect())
}

pub async fn change(
    broker: &Broker,
    group: &str,
    edits: &[(String, Edit)],
    is_incremental: bool,
    is_trial: bool,
) -> Answer<()> {
    let key = configs_key(group);
    for _ in 0..ATTEMPTS {
        broker.registry.catch_up().await?;
        let old = broker.registry.log.value(&key)?;
        let kept = old.as_deref().filter(|_| is_incremental);
        let configs = GroupConfigs::decode(kept).map_err(|why| unreadable(&key, why))?;
        let new = configs.edited(edits, broker.settings.groups)?.encode();
        if old.is_none() && new.is_some() {
            admit(broker, &key)?;
        }
        if is_trial || old == new {
            return Ok(());
        }
        let change = Change::default().only_if(&key, old).set(&key, new);
        let is_stored = with_timeout(broker.registry.log.change(change)).await?;
        if is_stored {
            return Ok(());
        }
    }
    Err(Refusal::new(codes::REQUEST_TIMED_OUT, "other clients keep changing these configs. Try again"))
}

/// Fails unless one more group can have configs.
fn admit(broker: &Broker, key: &str) -> Answer<()> {
    if let Some(node) = broker.registry.node_without_group_configs()? {
        return Err(wrong(format!(
            "node {node} runs an older version of stonelogd, whose groups have no configs. Upgrade it first"
        )));
    }
    let used = broker.registry.log.with_values(|values| values.size_of(CONFIGS).bytes)?;
    if used + key.len() > GROUP_CONFIGS_BYTES {
        let why = "too many groups have configs. Delete those of unused groups with kafka-configs";
        return Err(Refusal::new(codes::POLICY_VIOLATION, why));
    }
    Ok(())
}
