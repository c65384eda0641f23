//! Reads the topics that the settings file declares. All is pure.
//!
//! Invariant: what no cluster could create keeps the node from starting, so a typo shows at once.

use std::collections::BTreeMap;

use stonelog_cluster::kafka::HIGHEST_LEVEL;
use toml::{Table, Value};

use super::Flags;
use crate::support::limits::{NODE_PARTITIONS, PARTITIONS};
use crate::topics::configs::{Configs, Defaults, Edit, Kept};
use crate::topics::declared::Declared;
use crate::topics::topic::{check_name, is_reserved, unified};

const MOST_NODES: u32 = i16::MAX as u32;

#[derive(Debug, serde::Deserialize)]
#[serde(deny_unknown_fields, rename_all = "kebab-case")]
pub struct Entry {
    name: String,
    partitions: Option<u32>,
    replication_factor: Option<u32>,
    #[serde(default)]
    configs: Table,
}

fn text(value: &Value) -> Option<String> {
    Some(match value {
        Value::String(text) => text.clone(),
        Value::Integer(number) => number.to_string(),
        Value::Float(number) => number.to_string(),
        Value::Boolean(flag) => flag.to_string(),
        Value::Array(items) => items.iter().map(text).collect::<Option<Vec<_>>>()?.join(","),
        Value::Datetime(_) | Value::Table(_) => return None,
    })
}

/// TOML takes `retention.ms` without quotes for the key `ms` in a table `retention`.
fn flatten(prefix: &str, table: &Table, all: &mut BTreeMap<String, Edit>) -> Result<(), String> {
    for (key, value) in table {
        let name = format!("{prefix}{key}");
        if let Value::Table(inner) = value {
            flatten(&format!("{name}."), inner, all)?;
            continue;
        }
        let value = text(value).ok_or_else(|| format!("{name:?} needs a text or a number"))?;
        if all.insert(name.clone(), Edit::Set(value)).is_some() {
            return Err(format!("it has {name:?} twice"));
        }
    }
    Ok(())
}

impl Flags {
    pub(super) fn declared(&self) -> Result<Vec<Declared>, String> {
        let (mut all, file) = (Vec::new(), self.config.clone().unwrap_or_default());
        for entry in &self.topics {
            let checked = self.check_topic(entry, &all);
            all.push(checked.map_err(|why| format!("{}, topic {:?}:\n{why}", file.display(), entry.name))?);
        }
        Ok(all)
    }

    fn check_topic(&self, entry: &Entry, earlier: &[Declared]) -> Result<Declared, String> {
        let (name, factor) = (&entry.name, entry.replication_factor.or(self.default_replication_factor));
        check_name(name).map_err(|refusal| refusal.message)?;
        if is_reserved(name) {
            return Err("that is an internal topic of Kafka, which stonelogd does not need".to_string());
        }
        if earlier.iter().any(|other| unified(&other.name).eq(unified(name))) {
            return Err("it is declared twice. As in Kafka, '.' and '_' count as equal".to_string());
        }
        let (partitions, nodes) =
            (entry.partitions.or(self.partitions).unwrap_or(1), factor.unwrap_or(MOST_NODES));
        let most = if factor.is_some() { PARTITIONS } else { NODE_PARTITIONS };
        for (key, value, most) in
            [("partitions", partitions, most), ("replication-factor", nodes, MOST_NODES)]
        {
            if !(1..=most).contains(&value) {
                return Err(format!("{key} is {value}, but must be from 1 to {most}"));
            }
        }
        let mut edits = BTreeMap::new();
        flatten("", &entry.configs, &mut edits)?;
        let edits = Vec::from_iter(edits);
        let defaults = Defaults { kept: Kept::ALL, nodes: nodes as usize, level: HIGHEST_LEVEL };
        let configs = Configs::default().edited(&edits, defaults).map_err(|refusal| refusal.message)?;
        Ok(Declared { name: name.clone(), partitions, factor, configs })
    }
}
