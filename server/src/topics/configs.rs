//! The configs that clients have set on one topic, their changes, and their effect. All is pure.
//!
//! Invariant: a value is checked once, when a client sets it. So a stored value never blocks the change
//! of another config, even if the cluster has changed since.

use std::collections::BTreeMap;
use std::time::Duration;

use stonelog_cluster::Retention;
use stonelog_cluster::kafka::Codec;

use super::table::{Definition, Kind, find, invalid, items, majority};
use crate::limits::REQUEST_BYTES;
use crate::protocol::codes::Answer;

const MILLIS: &str = "retention.ms";
const BYTES: &str = "retention.bytes";

/// The retention limits of each partition. -1 means no limit.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub struct Kept {
    pub millis: i64,
    pub bytes: i64,
}

impl Kept {
    pub const ALL: Kept = Kept { millis: -1, bytes: -1 };

    pub fn retention(self) -> Retention {
        let all = Retention::new();
        let aged =
            u64::try_from(self.millis).map_or(all, |millis| all.max_age(Duration::from_millis(millis)));
        u64::try_from(self.bytes).map_or(aged, |bytes| aged.max_bytes(bytes))
    }
}

/// What the releases accept beside the retention limits. It is the default, so it need not be stored.
const RELEASED: [(&str, &str); 3] = [
    ("cleanup.policy", "delete"),
    ("compression.type", "producer"),
    ("message.timestamp.type", "CreateTime"),
];

/// A client's change of one config.
#[derive(Debug, Clone, PartialEq, Eq)]
pub enum Edit {
    Set(String),
    Delete,
    Append(String),
    Subtract(String),
}

/// What configs depend on, beside the topic.
#[derive(Debug, Clone, Copy)]
pub struct Defaults {
    pub kept: Kept,
    pub nodes: usize,
    /// Whether all members can read stored configs, and act on them.
    pub can_store: bool,
}

impl Defaults {
    /// The value of a config that no client has set.
    pub fn of(&self, config: &Definition) -> String {
        match config.name {
            MILLIS => self.kept.millis.to_string(),
            BYTES => self.kept.bytes.to_string(),
            "max.message.bytes" => REQUEST_BYTES.to_string(),
            "min.insync.replicas" => majority(self.nodes).to_string(),
            _ => config.default.to_string(),
        }
    }
}

/// What a topic demands of each batch. `None` means that the topic sets no limit.
#[derive(Debug, Clone, Copy, Default, PartialEq, Eq)]
pub struct BatchRules {
    pub max_message_bytes: Option<usize>,
    pub is_log_append_time: bool,
    pub timestamp_before_max_ms: Option<i64>,
    pub timestamp_after_max_ms: Option<i64>,
    /// `None` leaves the choice to the producer.
    pub compression: Option<Codec>,
}

/// The values, by the names of their configs.
#[derive(Debug, Clone, Default, PartialEq, Eq)]
pub struct Configs(pub BTreeMap<String, String>);

impl Configs {
    pub fn get(&self, name: &str) -> Option<&str> {
        self.0.get(name).map(String::as_str)
    }

    fn number<T: std::str::FromStr>(&self, name: &str) -> Option<T> {
        self.get(name)?.parse().ok()
    }

    /// Adds the limits that differ from the default. The topic got them from a release, or from flags
    /// that have changed since.
    pub fn with_limits(mut self, kept: Kept, default: Kept) -> Configs {
        for (name, own, default) in
            [(MILLIS, kept.millis, default.millis), (BYTES, kept.bytes, default.bytes)]
        {
            if own != default || self.0.contains_key(name) {
                self.0.insert(name.to_string(), own.to_string());
            }
        }
        self
    }

    pub fn kept(&self, default: Kept) -> Kept {
        Kept {
            millis: self.number(MILLIS).unwrap_or(default.millis),
            bytes: self.number(BYTES).unwrap_or(default.bytes),
        }
    }

    pub fn batch_rules(&self) -> BatchRules {
        let distance = |name| self.number(name).filter(|millis| *millis < i64::MAX);
        BatchRules {
            max_message_bytes: self.number("max.message.bytes"),
            is_log_append_time: self.get("message.timestamp.type") == Some("LogAppendTime"),
            timestamp_before_max_ms: distance("message.timestamp.before.max.ms"),
            timestamp_after_max_ms: distance("message.timestamp.after.max.ms"),
            compression: match self.get("compression.type") {
                Some("uncompressed") => Some(Codec::Uncompressed),
                Some("gzip") => Some(Codec::Gzip),
                Some("snappy") => Some(Codec::Snappy),
                Some("lz4") => Some(Codec::Lz4),
                Some("zstd") => Some(Codec::Zstd),
                _ => None,
            },
        }
    }

    /// Applies all edits, or none.
    pub fn edited(mut self, edits: &[(String, Edit)], defaults: Defaults) -> Answer<Configs> {
        for (name, edit) in edits {
            let value = match edit {
                // As in Kafka, this succeeds even for an unknown name.
                Edit::Delete => {
                    self.0.remove(name);
                    continue;
                }
                Edit::Set(value) => value.clone(),
                Edit::Append(more) => self.list(name, |list| list.extend(items(more)))?,
                Edit::Subtract(less) => {
                    self.list(name, |list| list.retain(|old| less.split(',').all(|it| it.trim() != *old)))?
                }
            };
            self.0.insert(name.clone(), find(name)?.accept(&value, defaults.nodes)?);
        }
        let [least, most] = ["min.compaction.lag.ms", "max.compaction.lag.ms"];
        if self.number(least).unwrap_or(0) > self.number(most).unwrap_or(i64::MAX) {
            return Err(invalid(format!("{least} must not exceed {most}")));
        }
        let is_new = |(name, value): &(&String, &String)| {
            ![MILLIS, BYTES].contains(&name.as_str()) && !RELEASED.contains(&(name, value))
        };
        match self.0.iter().find(is_new).filter(|_| !defaults.can_store) {
            Some((name, _)) => Err(invalid(format!(
                "a node runs an older version of stonelogd, which would ignore {name}. Upgrade all nodes first"
            ))),
            None => Ok(self),
        }
    }

    fn list<'a>(&'a self, name: &str, change: impl FnOnce(&mut Vec<&'a str>)) -> Answer<String> {
        let config = find(name)?;
        if !matches!(config.kind, Kind::Policies | Kind::Replicas) {
            return Err(invalid(format!("{name} is no list, so it can only be set or deleted")));
        }
        let mut list = items(self.get(name).unwrap_or(config.default)).collect();
        change(&mut list);
        Ok(list.join(","))
    }
}

#[cfg(test)]
mod tests {
    use super::super::table::TABLE;
    use super::*;

    const DEFAULTS: Defaults = Defaults { kept: Kept { millis: 5, bytes: -1 }, nodes: 3, can_store: true };

    fn set(pairs: &[(&str, &str)], defaults: Defaults) -> Answer<Configs> {
        let edits = pairs.iter().map(|(name, value)| (name.to_string(), Edit::Set(value.to_string())));
        Configs::default().edited(&edits.collect::<Vec<_>>(), defaults)
    }

    /// MirrorMaker copies what it reads.
    #[test]
    fn every_default_can_be_set() {
        for config in &TABLE {
            let value = DEFAULTS.of(config);
            assert_eq!(set(&[(config.name, &value)], DEFAULTS).unwrap().get(config.name), Some(&*value));
        }
    }

    #[test]
    fn with_an_older_member_only_the_released_configs_pass() {
        let mixed = Defaults { can_store: false, ..DEFAULTS };
        let released = set(&[&RELEASED[..], &[(BYTES, "7")]].concat(), mixed).unwrap();
        assert_eq!(released.kept(mixed.kept), Kept { millis: 5, bytes: 7 });
        for pair in [("max.message.bytes", "9"), ("message.timestamp.type", "LogAppendTime")] {
            assert!(set(&[pair], mixed).unwrap_err().message.contains("Upgrade all nodes"));
        }
    }

    #[test]
    fn only_lists_grow_and_shrink() {
        let name = "leader.replication.throttled.replicas";
        let edit = |name: &str, edit| {
            let old = set(&[("leader.replication.throttled.replicas", "0:1,0:2")], DEFAULTS).unwrap();
            old.edited(&[(name.to_string(), edit)], DEFAULTS).ok().map(|new| new.get(name).map(String::from))
        };
        assert_eq!(edit(name, Edit::Append("0:2,1:1".into())), Some(Some("0:1,0:2,1:1".into())));
        assert_eq!(edit(name, Edit::Subtract("0:1,7:7".into())), Some(Some("0:2".into())));
        assert_eq!(edit(name, Edit::Delete), Some(None));
        assert_eq!(edit("cleanup.policy", Edit::Append("delete".into())), Some(Some("delete".into())));
        assert_eq!(edit("cleanup.policy", Edit::Append("compact".into())), None);
        assert_eq!(edit(MILLIS, Edit::Append("1".into())), None);
    }

    #[test]
    fn the_rules_for_batches_follow_the_configs() {
        assert_eq!(set(&RELEASED, DEFAULTS).unwrap().batch_rules(), BatchRules::default());
        let pairs = [
            ("max.message.bytes", "9"),
            ("message.timestamp.type", "LogAppendTime"),
            ("message.timestamp.before.max.ms", "1"),
            ("message.timestamp.after.max.ms", "2"),
            ("compression.type", "zstd"),
        ];
        let expected = BatchRules {
            max_message_bytes: Some(9),
            is_log_append_time: true,
            timestamp_before_max_ms: Some(1),
            timestamp_after_max_ms: Some(2),
            compression: Some(Codec::Zstd),
        };
        assert_eq!(set(&pairs, DEFAULTS).unwrap().batch_rules(), expected);
    }
}
