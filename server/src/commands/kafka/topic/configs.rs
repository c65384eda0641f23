//! Reads and changes the configs of a topic.
//!
//! Invariant: a change after which the topic keeps fewer records needs a yes.

use serde_json::{Value, json};

use crate::commands::kafka::answers::{check, only};
use crate::commands::kafka::cluster::{Cluster, Receiver};
use crate::commands::kafka::output::{Action, Consent, Output, table};
use crate::commands::remote::Target;
use crate::protocol::codes;
use crate::protocol::messages::*;

/// Kafka's codes for the type of resource, for the source of a value, and for the operations.
const TOPIC: i8 = 2;
const SET_FOR_TOPIC: i8 = 1;
const SET: i8 = 0;
const UNSET: i8 = 1;

const LIMITS: [&str; 2] = ["retention.ms", "retention.bytes"];
const POLICY: &str = "cleanup.policy";

pub struct Config {
    pub name: String,
    pub value: Option<String>,
    is_own: bool,
}

impl Config {
    /// Whether the topic has set it, or it says how long records stay.
    pub fn is_notable(&self) -> bool {
        self.is_own || self.name == POLICY || LIMITS.contains(&self.name.as_str())
    }

    pub fn to_json(&self) -> Value {
        json!({ "config": self.name, "value": self.value, "source": if self.is_own { "topic" } else { "default" } })
    }
}

pub fn parse_setting(text: &str) -> Result<(String, String), String> {
    let (name, value) = text.split_once('=').ok_or("write a config as NAME=VALUE")?;
    Ok((name.to_string(), value.to_string()))
}

/// Those with these names, or all. `None` if the user may not see them.
pub async fn describe(
    cluster: &mut Cluster<'_>,
    topic: &str,
    names: Option<&[&str]>,
) -> Result<Option<Vec<Config>>, String> {
    let resource = DescribeConfigsResource {
        resource_type: TOPIC,
        resource_name: topic.to_string(),
        configuration_keys: names.map(|names| names.iter().map(|name| name.to_string()).collect()),
    };
    let request = DescribeConfigsRequest { resources: vec![resource], ..Default::default() };
    let codes_of = |it: &DescribeConfigsResponse| it.results.iter().map(|it| it.error_code).collect();
    let answer = cluster.ask(Receiver::AnyNode, ("DescribeConfigs", 1, &request), codes_of).await?;
    let result = only(answer.results)?;
    if result.error_code == codes::TOPIC_AUTHORIZATION_FAILED {
        return Ok(None);
    }
    check(result.error_code, result.error_message).map_err(|why| format!("topic {topic:?}: {why}"))?;
    let config = |it: DescribeConfigsResourceResult| Config {
        name: it.name,
        value: it.value,
        is_own: it.config_source == SET_FOR_TOPIC,
    };
    Ok(Some(result.configs.into_iter().map(config).collect()))
}

#[derive(clap::Args)]
pub struct SetConfig {
    /// The topic's name
    topic: String,
    /// Configs, such as retention.ms=604800000
    #[arg(value_name = "CONFIG=VALUE", value_parser = parse_setting, required_unless_present = "unset")]
    configs: Vec<(String, String)>,
    /// Gives a config its default again
    #[arg(long, value_name = "CONFIG")]
    unset: Vec<String>,
    #[command(flatten)]
    consent: Consent,
}

/// Whether a topic can lose records by this change. `new` is `None` for the default.
fn can_remove_records(name: &str, old: Option<&str>, new: Option<&str>) -> bool {
    if name == POLICY {
        return old != new;
    }
    if !LIMITS.contains(&name) {
        return false;
    }
    // A negative limit is none.
    let limit = |value: Option<&str>| value?.trim().parse::<i64>().ok().map(i64::cast_unsigned);
    limit(old).zip(limit(new)).is_none_or(|(old, new)| new < old)
}

impl SetConfig {
    fn changes(&self) -> impl Iterator<Item = (&str, Option<&str>)> {
        let set = self.configs.iter().map(|(name, value)| (name.as_str(), Some(value.as_str())));
        set.chain(self.unset.iter().map(|name| (name.as_str(), None)))
    }

    async fn alter(&self, cluster: &mut Cluster<'_>, validate_only: bool) -> Result<(), String> {
        let config = |(name, value): (&str, Option<&str>)| IncrementalConfig {
            name: name.to_string(),
            config_operation: if value.is_some() { SET } else { UNSET },
            value: value.map(String::from),
        };
        let configs = self.changes().map(config).collect();
        let resources =
            vec![IncrementalResource { resource_type: TOPIC, resource_name: self.topic.clone(), configs }];
        let request = IncrementalAlterConfigsRequest { resources, validate_only };
        let codes_of =
            |it: &IncrementalAlterConfigsResponse| it.responses.iter().map(|it| it.error_code).collect();
        let answer =
            cluster.ask(Receiver::AnyNode, ("IncrementalAlterConfigs", 1, &request), codes_of).await?;
        let result = only(answer.responses)?;
        check(result.error_code, result.error_message).map_err(|why| format!("topic {:?}: {why}", self.topic))
    }
}

impl Action for SetConfig {
    async fn run(&self, target: &Target, output: &mut Output) -> Result<(), String> {
        output.set("is_changed", false);
        let mut cluster = Cluster::connect(target).await?;
        // A wrong value fails before the question.
        self.alter(&mut cluster, true).await?;
        let configs = describe(&mut cluster, &self.topic, None).await?.unwrap_or_default();
        let old = |name: &str| configs.iter().find(|it| it.name == name).and_then(|it| it.value.as_deref());

        let row = |(name, new): (&str, Option<&str>)| json!({ "config": name, "old": old(name), "new": new });
        let rows = Vec::from_iter(self.changes().map(row));
        let plan = table(&["config", "old", "new"], &rows);
        output.set("configs", rows);
        if self.changes().any(|(name, new)| can_remove_records(name, old(name), new)) {
            let plan = format!("This can remove records of {:?}:\n{plan}", self.topic);
            output.confirm(&plan, "Change the configs?", &self.consent)?;
        } else {
            output.say(&plan)?;
        }

        self.alter(&mut cluster, false).await?;
        output.set("is_changed", true);
        output.say("Changed.\n")
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn only_a_lower_limit_or_another_policy_needs_a_yes() {
        let asks = |name, old, new| can_remove_records(name, Some(old), new);
        assert!(asks("retention.ms", "-1", Some("5")));
        assert!(asks("retention.bytes", "6", Some("5")));
        assert!(asks("retention.ms", "6", None));
        assert!(asks("cleanup.policy", "delete", Some("compact")));
        assert!(!asks("retention.ms", "5", Some("-1")));
        assert!(!asks("retention.ms", "5", Some("6")));
        assert!(!asks("cleanup.policy", "delete", Some("delete")));
        assert!(!asks("max.message.bytes", "6", Some("5")));
    }
}
