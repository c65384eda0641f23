//! The configs that clients have set on one topic, their changes, and their effect. All is pure.
//!
//! Invariant: a value is checked once, when a client sets it. So a stored value never blocks the change
//! of another config, even if the cluster has changed since.

use std::collections::BTreeMap;
use std::time::Duration;

use stonelog_cluster::kafka::{self, ActiveSegment, Codec};
use stonelog_cluster::{Compaction, Retention};

use super::layout::Layout;
use super::table::{Definition, Kind, find, invalid, items, majority};
use crate::protocol::codes::{Answer, POLICY_VIOLATION, Refusal};
use crate::support::limits::REQUEST_BYTES;

const MILLIS: &str = "retention.ms";
const BYTES: &str = "retention.bytes";
const POLICY: &str = "cleanup.policy";
const TOMBSTONES: &str = "delete.retention.ms";
const MIN_LAG: &str = "min.compaction.lag.ms";
const MAX_LAG: &str = "max.compaction.lag.ms";
const SEGMENT_MILLIS: &str = "segment.ms";
const SEGMENT_BYTES: &str = "segment.bytes";
const IN_SYNC: &str = "min.insync.replicas";
const RATIO: &str = "min.cleanable.dirty.ratio";

/// From this format level on, every member reads the configs of topics, and acts on them.
const CONFIGS_LEVEL: u32 = 5;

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

/// What the log of each partition must remove.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub struct Cleanup {
    pub kept: Kept,
    pub compaction: Option<Compaction>,
}

impl Cleanup {
    pub const NOTHING: Cleanup = Cleanup { kept: Kept::ALL, compaction: None };
}

/// What the releases accept beside the retention limits. It is the default, so it need not be stored.
const RELEASED: [(&str, &str); 3] =
    [(POLICY, "delete"), ("compression.type", "producer"), ("message.timestamp.type", "CreateTime")];

/// The format level that all members need for this value of a config.
fn level_for(name: &str, value: &str) -> u32 {
    match name {
        _ if [MILLIS, BYTES].contains(&name) || RELEASED.contains(&(name, value)) => 0,
        POLICY => kafka::COMPACTION_LEVEL,
        _ => CONFIGS_LEVEL,
    }
}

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
    /// The nodes that have a copy. Without a topic, these are all nodes.
    pub nodes: usize,
    /// The format level that all members have.
    pub level: u32,
}

impl Defaults {
    /// Whether all members can read stored configs, and act on them.
    pub fn can_store(&self) -> bool {
        self.level >= CONFIGS_LEVEL
    }

    /// Whether all members know that a log can be on only some nodes.
    pub fn can_place(&self) -> bool {
        self.level >= kafka::PLACEMENT_LEVEL
    }

    /// Says why the level is too low for something. `lack` says what an older node would do.
    pub fn why_too_low(&self, lack: &str) -> String {
        match self.level {
            // No release of the server is that old.
            ..=1 => {
                "this node has not read the catalogue, which has the versions of the nodes. Try again. If \
                     this lasts, `stonelogd status` says why"
                    .to_string()
            }
            _ => format!("a node runs an older version of stonelogd, which {lack}. Upgrade all nodes first"),
        }
    }

    /// With an older member, every node gets a copy.
    pub fn allowed(&self, layout: Layout) -> Layout {
        if self.can_place() { layout } else { Layout::default() }
    }

    /// The value of a config that no client has set.
    pub fn of(&self, config: &Definition) -> String {
        match config.name {
            MILLIS => self.kept.millis.to_string(),
            BYTES => self.kept.bytes.to_string(),
            "max.message.bytes" => REQUEST_BYTES.to_string(),
            IN_SYNC => majority(self.nodes).to_string(),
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
    pub is_compacted: bool,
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

    fn has_policy(&self, policy: &str) -> bool {
        self.get(POLICY).unwrap_or("delete").split(',').any(|it| it == policy)
    }

    /// Like Kafka, the server protects such a topic from `DeleteRecords`.
    pub fn is_only_compacted(&self) -> bool {
        self.has_policy("compact") && !self.has_policy("delete")
    }

    pub fn active_segment(&self) -> ActiveSegment {
        let number =
            |name| self.number(name).or_else(|| find(name).ok()?.default.parse().ok()).unwrap_or(u64::MAX);
        ActiveSegment { millis: number(SEGMENT_MILLIS), bytes: number(SEGMENT_BYTES) }
    }

    /// The retention limits `kept` count only with the policy `delete`.
    pub fn cleanup(&self, kept: Kept) -> Cleanup {
        let (time, mut it) = (|name| self.number(name).map(Duration::from_millis), Compaction::new());
        it = time(TOMBSTONES).map_or(it, |time| it.delete_retention(time));
        it = time(MIN_LAG).map_or(it, |age| it.min_lag(age));
        it = time(MAX_LAG).map_or(it, |age| it.max_lag(age));
        it = self.number(RATIO).map_or(it, |ratio| it.min_dirty_ratio(ratio));
        let kept = if self.has_policy("delete") { kept } else { Kept::ALL };
        Cleanup { kept, compaction: self.has_policy("compact").then(|| self.active_segment().add_to(it)) }
    }

    /// The configs of a topic whose logs have this compaction. `deletes` says if they have limits too.
    pub fn with_compaction(mut self, compaction: Option<Compaction>, deletes: bool) -> Configs {
        self.0.remove(POLICY);
        let Some(compaction) = compaction else { return self };
        let ([tombstones, min_lag, max_lag], ratio) = kafka::options_of(&compaction);
        let active = ActiveSegment::of(compaction).unwrap_or_else(|| self.active_segment());
        let long = |millis: u64| millis.min(i64::MAX.unsigned_abs()).to_string();
        for (name, value) in [
            (POLICY, if deletes { "compact,delete" } else { "compact" }.to_string()),
            (TOMBSTONES, long(tombstones)),
            (MIN_LAG, long(min_lag)),
            (MAX_LAG, long(max_lag)),
            (SEGMENT_MILLIS, long(active.millis)),
            (SEGMENT_BYTES, long(active.bytes)),
            (RATIO, format!("{ratio:?}")),
        ] {
            match find(name).is_ok_and(|config| config.default == value) {
                true => self.0.remove(name),
                false => self.0.insert(name.to_string(), value),
            };
        }
        self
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
            is_compacted: self.has_policy("compact"),
        }
    }

    /// Fails if this many copies of a partition would break a promise of the configs.
    pub fn check_copies(&self, copies: usize) -> Answer<()> {
        let Some(value) = self.get(IN_SYNC) else { return Ok(()) };
        find(IN_SYNC)?.accept(value, copies).map(drop).map_err(|Refusal { message, .. }| {
            Refusal::new(POLICY_VIOLATION, format!("{message}. Lower that config first"))
        })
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
        if self.number(MIN_LAG).unwrap_or(0) > self.number(MAX_LAG).unwrap_or(i64::MAX) {
            return Err(invalid(format!("{MIN_LAG} must not exceed {MAX_LAG}")));
        }
        match self.0.iter().find(|(name, value)| level_for(name, value) > defaults.level) {
            Some((name, value)) => {
                Err(invalid(defaults.why_too_low(&format!("would ignore {name}={value}"))))
            }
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

    const DEFAULTS: Defaults = Defaults { kept: Kept { millis: 5, bytes: -1 }, nodes: 3, level: 6 };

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
        let mixed = Defaults { level: 4, ..DEFAULTS };
        let released = set(&[&RELEASED[..], &[(BYTES, "7")]].concat(), mixed).unwrap();
        assert_eq!(released.kept(mixed.kept), Kept { millis: 5, bytes: 7 });
        for pair in [("max.message.bytes", "9"), ("message.timestamp.type", "LogAppendTime")] {
            assert!(set(&[pair], mixed).unwrap_err().message.contains("Upgrade all nodes"));
        }
    }

    #[test]
    fn a_layout_needs_level_7() {
        let layout = Layout { factor: Some(3), lists: [(0, vec![1, 2, 3])].into() };
        let allowed = [6, 7].map(|level| Defaults { level, ..DEFAULTS }.allowed(layout.clone()));
        assert_eq!(allowed, [Layout::default(), layout]);
    }

    #[test]
    fn only_another_policy_needs_level_6() {
        let mixed = Defaults { level: 5, ..DEFAULTS };
        let stored =
            set(&[(POLICY, "delete"), (TOMBSTONES, "1"), (MAX_LAG, "1"), (RATIO, "0")], mixed).unwrap();
        assert_eq!(stored.cleanup(mixed.kept), Cleanup { kept: mixed.kept, compaction: None });
        for policy in ["compact", "delete,compact", ""] {
            assert!(set(&[(POLICY, policy)], mixed).unwrap_err().message.contains("Upgrade all nodes"));
        }
    }

    #[test]
    fn the_policy_decides_what_a_log_removes() {
        let (kept, millis) = (DEFAULTS.kept, Duration::from_millis);
        let cleanup = |policy| set(&[(POLICY, policy)], DEFAULTS).unwrap().cleanup(kept);
        let compaction =
            Some(ActiveSegment { millis: 604_800_000, bytes: 1 << 30 }.add_to(Compaction::new()));
        assert_eq!(cleanup("compact"), Cleanup { kept: Kept::ALL, compaction });
        assert_eq!(cleanup("delete, compact"), Cleanup { kept, compaction });
        assert_eq!(cleanup(""), Cleanup::NOTHING);

        let pairs = [(POLICY, "compact"), (TOMBSTONES, "1"), (MIN_LAG, "2"), (MAX_LAG, "3"), (RATIO, "0.25")];
        let own = Compaction::new().delete_retention(millis(1)).min_lag(millis(2)).max_lag(millis(3));
        let pairs = [&pairs[..], &[(SEGMENT_MILLIS, "4"), (SEGMENT_BYTES, "5000000")]].concat();
        let own = ActiveSegment { millis: 4, bytes: 5_000_000 }.add_to(own);
        let (own, configs) = (Some(own.min_dirty_ratio(0.25)), set(&pairs, DEFAULTS).unwrap());
        assert_eq!(configs.cleanup(kept).compaction, own);
        assert_eq!(Configs::default().with_compaction(own, false), configs);
        assert_eq!(
            Ok(configs.with_compaction(compaction, true)),
            set(&[(POLICY, "compact,delete")], DEFAULTS)
        );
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
        assert_eq!(
            edit("cleanup.policy", Edit::Append("compact".into())),
            Some(Some("delete,compact".into()))
        );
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
            (POLICY, "compact"),
        ];
        let expected = BatchRules {
            max_message_bytes: Some(9),
            is_log_append_time: true,
            timestamp_before_max_ms: Some(1),
            timestamp_after_max_ms: Some(2),
            compression: Some(Codec::Zstd),
            is_compacted: true,
        };
        assert_eq!(set(&pairs, DEFAULTS).unwrap().batch_rules(), expected);
    }
}
