//! Every topic config of Kafka 4.4: its type, its range, and what `stonelogd` does about it. All is pure.
//!
//! Invariant: no value passes whose promise the server would break. A test compares the table with
//! `docs/server/REFERENCE.md`.

use std::collections::BTreeSet;

use crate::protocol::codes::{Answer, INVALID_CONFIG, Refusal};
use crate::support::limits::INFLATED_BYTES;
use Class::{AlreadyTrue, Honoured, Limited};
use Kind::{Boolean, GzipLevel, Int, Long, OneOf, Policies, Ratio, Replicas};

/// The configs of all topics must fit into the registry, beside the groups.
const VALUE_BYTES: usize = 2048;
/// During a move, tools list each replica of a topic. This is the longest text of Kafka's protocol.
const REPLICAS_BYTES: usize = i16::MAX as usize;

/// The numbers of the types in Kafka's answers.
pub mod types {
    pub const BOOLEAN: i8 = 1;
    pub const STRING: i8 = 2;
    pub const INT: i8 = 3;
    pub const SHORT: i8 = 4;
    pub const LONG: i8 = 5;
    pub const DOUBLE: i8 = 6;
    pub const LIST: i8 = 7;
}

/// The type and the range of a config.
#[derive(Debug, Clone, Copy)]
pub enum Kind {
    Boolean,
    /// The lowest and the highest value.
    Int(i32, i32),
    GzipLevel,
    /// The lowest value.
    Long(i64),
    /// A number from 0 to 1.
    Ratio,
    OneOf(&'static [&'static str]),
    /// A list of cleanup policies.
    Policies,
    /// A list of `PARTITION:NODE`, or `*`.
    Replicas,
}

#[derive(Debug, Clone, Copy)]
pub enum Class {
    /// It changes what the server does.
    Honoured,
    /// The server does at least as much, or the config only tunes files or features that it lacks.
    AlreadyTrue,
    /// Some values are already true. For the others, the function says why they are refused. It also
    /// gets the number of the topic's copies.
    Limited(fn(&str, usize) -> Option<String>),
}

#[derive(Debug)]
pub struct Definition {
    pub name: &'static str,
    pub kind: Kind,
    /// See also `Defaults::of`.
    pub default: &'static str,
    /// The broker config that has the default. Empty if there is none.
    pub of_broker: &'static str,
    pub class: Class,
}

const fn config(
    name: &'static str,
    of_broker: &'static str,
    kind: Kind,
    default: &'static str,
    class: Class,
) -> Definition {
    Definition { name, kind, default, of_broker, class }
}

const MOST: i32 = i32::MAX;
const NEVER: &str = "9223372036854775807";
const CODECS: &[&str] = &["producer", "uncompressed", "gzip", "snappy", "lz4", "zstd"];
const CLOCKS: &[&str] = &["CreateTime", "LogAppendTime"];

/// Sorted by name. A default is empty here if it depends on the node.
#[rustfmt::skip]
pub static TABLE: [Definition; 37] = [
    config("cleanup.policy", "log.cleanup.policy", Policies, "delete", Honoured),
    config("compression.gzip.level", "compression.gzip.level", GzipLevel, "-1", AlreadyTrue),
    config("compression.lz4.level", "compression.lz4.level", Int(1, 17), "9", AlreadyTrue),
    config("compression.type", "compression.type", OneOf(CODECS), "producer", Honoured),
    config("compression.zstd.level", "compression.zstd.level", Int(-131_072, 22), "3", AlreadyTrue),
    config("delete.retention.ms", "log.cleaner.delete.retention.ms", Long(0), "86400000", Honoured),
    config("errors.deadletterqueue.group.enable", "", Boolean, "false", Limited(no_share_groups)),
    config("file.delete.delay.ms", "log.segment.delete.delay.ms", Long(0), "60000", AlreadyTrue),
    config("flush.messages", "log.flush.interval.messages", Long(1), NEVER, AlreadyTrue),
    config("flush.ms", "log.flush.interval.ms", Long(0), NEVER, AlreadyTrue),
    config("follower.replication.throttled.replicas", "", Replicas, "", AlreadyTrue),
    config("index.interval.bytes", "log.index.interval.bytes", Int(0, MOST), "4096", AlreadyTrue),
    config("leader.replication.throttled.replicas", "", Replicas, "", AlreadyTrue),
    config("local.retention.bytes", "log.local.retention.bytes", Long(-2), "-2", AlreadyTrue),
    config("local.retention.ms", "log.local.retention.ms", Long(-2), "-2", AlreadyTrue),
    config("max.compaction.lag.ms", "log.cleaner.max.compaction.lag.ms", Long(1), NEVER, Honoured),
    config("max.decompressed.message.bytes", "max.decompressed.message.bytes", Int(1, MOST - 8),
        "2147483639", Limited(not_below_own_limit)),
    config("max.message.bytes", "message.max.bytes", Int(0, MOST), "", Honoured),
    config("message.timestamp.after.max.ms", "log.message.timestamp.after.max.ms", Long(0), NEVER, Honoured),
    config("message.timestamp.before.max.ms", "log.message.timestamp.before.max.ms", Long(0), NEVER,
        Honoured),
    config("message.timestamp.type", "log.message.timestamp.type", OneOf(CLOCKS), "CreateTime", Honoured),
    config("min.cleanable.dirty.ratio", "log.cleaner.min.cleanable.ratio", Ratio, "0.5", Honoured),
    config("min.compaction.lag.ms", "log.cleaner.min.compaction.lag.ms", Long(0), "0", Honoured),
    config("min.insync.replicas", "min.insync.replicas", Int(1, MOST), "", Limited(at_most_a_majority)),
    config("preallocate", "log.preallocate", Boolean, "false", AlreadyTrue),
    config("remote.copy.lag.bytes", "log.remote.copy.lag.bytes", Long(-1), "-1", AlreadyTrue),
    config("remote.copy.lag.ms", "log.remote.copy.lag.ms", Long(-1), "0", AlreadyTrue),
    config("remote.log.copy.disable", "", Boolean, "false", AlreadyTrue),
    config("remote.log.delete.on.disable", "", Boolean, "false", AlreadyTrue),
    config("remote.storage.enable", "", Boolean, "false", Limited(no_remote_storage)),
    config("retention.bytes", "log.retention.bytes", Long(i64::MIN), "", Honoured),
    config("retention.ms", "log.retention.ms", Long(-1), "", Honoured),
    config("segment.bytes", "log.segment.bytes", Int(1 << 20, MOST), "1073741824", Honoured),
    config("segment.index.bytes", "log.index.size.max.bytes", Int(4, MOST), "10485760", AlreadyTrue),
    config("segment.jitter.ms", "log.roll.jitter.ms", Long(0), "0", AlreadyTrue),
    config("segment.ms", "log.roll.ms", Long(1), "604800000", Honoured),
    config("unclean.leader.election.enable", "unclean.leader.election.enable", Boolean, "false", AlreadyTrue),
];

fn no_share_groups(value: &str, _: usize) -> Option<String> {
    (value == "true").then(|| "stonelogd has no share groups".to_string())
}

fn no_remote_storage(value: &str, _: usize) -> Option<String> {
    (value == "true").then(|| "stonelogd has no tiered storage".to_string())
}

fn not_below_own_limit(value: &str, _: usize) -> Option<String> {
    let is_lower = value.parse().is_ok_and(|bytes: usize| bytes < INFLATED_BYTES);
    is_lower.then(|| format!("stonelogd has one limit for all topics, which is {INFLATED_BYTES}"))
}

pub fn majority(nodes: usize) -> usize {
    nodes / 2 + 1
}

/// Like Kafka, this counts no more replicas than there are.
fn at_most_a_majority(value: &str, nodes: usize) -> Option<String> {
    let (wanted, most) = (value.parse().unwrap_or(usize::MAX).min(nodes), majority(nodes));
    (wanted > most)
        .then(|| format!("stonelogd acknowledges a record when {most} of {nodes} replicas have it"))
}

pub fn invalid(why: String) -> Refusal {
    Refusal::new(INVALID_CONFIG, why)
}

pub fn find(name: &str) -> Answer<&'static Definition> {
    let found = TABLE.iter().find(|config| config.name == name);
    found.ok_or_else(|| invalid(format!("there is no topic config {name:?}")))
}

/// The items of a list, each once.
pub fn items(list: &str) -> impl Iterator<Item = &str> {
    let mut seen = BTreeSet::new();
    list.split(',').map(str::trim).filter(move |item| !list.trim().is_empty() && seen.insert(*item))
}

impl Class {
    pub fn documentation(self) -> &'static str {
        match self {
            Honoured => "stonelogd acts on this config.",
            AlreadyTrue => "stonelogd stores this config, but needs no change of its behaviour for it.",
            Limited(_) => "stonelogd stores the values that hold already, and refuses the others.",
        }
    }
}

impl Kind {
    pub fn code(self) -> i8 {
        match self {
            Boolean => types::BOOLEAN,
            OneOf(_) => types::STRING,
            Int(..) | GzipLevel => types::INT,
            Long(_) => types::LONG,
            Ratio => types::DOUBLE,
            Policies | Replicas => types::LIST,
        }
    }

    /// The value as Kafka reports it. `None` if it is invalid.
    fn normal(self, text: &str) -> Option<String> {
        let number = |low: i64, high: i64| text.parse().ok().filter(|it| (low..=high).contains(it));
        let is_number = |text: &str| !text.is_empty() && text.bytes().all(|byte| byte.is_ascii_digit());
        let is_replica = |item: &str| item.split_once(':').is_some_and(|(a, b)| is_number(a) && is_number(b));
        let list = |is_valid: bool| is_valid.then(|| items(text).collect::<Vec<_>>().join(","));
        match self {
            Boolean => Some(text.to_ascii_lowercase()).filter(|it| it == "true" || it == "false"),
            Int(low, high) => number(low.into(), high.into()).map(|it| it.to_string()),
            GzipLevel => number(-1, 9).filter(|level| *level != 0).map(|it| it.to_string()),
            Long(low) => number(low, i64::MAX).map(|it| it.to_string()),
            Ratio => {
                text.parse::<f64>().ok().filter(|it| (0.0..=1.0).contains(it)).map(|it| format!("{it:?}"))
            }
            OneOf(names) => names.contains(&text).then(|| text.to_string()),
            Policies => list(items(text).all(|item| item == "delete" || item == "compact")),
            Replicas => list(text == "*" || items(text).all(is_replica)),
        }
    }

    fn wanted(self) -> String {
        match self {
            Boolean => "true or false".to_string(),
            Int(low, high) => format!("a whole number from {low} to {high}"),
            GzipLevel => "-1, or a whole number from 1 to 9".to_string(),
            Long(i64::MIN) => "a whole number".to_string(),
            Long(low) => format!("a whole number of at least {low}"),
            Ratio => "a number from 0 to 1".to_string(),
            OneOf(names) => format!("one of {}", names.join(", ")),
            Policies => "delete, compact, or both".to_string(),
            Replicas => "a list of PARTITION:NODE, or *".to_string(),
        }
    }
}

impl Definition {
    /// Checks a client's value for a topic with this many copies. Returns the value to store.
    pub fn accept(&self, value: &str, nodes: usize) -> Answer<String> {
        let name = self.name;
        let most = if matches!(self.kind, Replicas) { REPLICAS_BYTES } else { VALUE_BYTES };
        if value.len() > most {
            return Err(invalid(format!("the value of {name} can have at most {most} bytes")));
        }
        let normal = self.kind.normal(value.trim());
        let normal =
            normal.ok_or_else(|| invalid(format!("{name} must be {}, not {value:?}", self.kind.wanted())))?;
        match self.class {
            Limited(why_not) => match why_not(&normal, nodes) {
                Some(why) => Err(invalid(format!("{name}={normal} is refused: {why}"))),
                None => Ok(normal),
            },
            Honoured | AlreadyTrue => Ok(normal),
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    fn accepted(name: &str, value: &str, nodes: usize) -> Option<String> {
        let answer = find(name).and_then(|config| config.accept(value, nodes));
        answer.inspect_err(|refusal| assert_eq!(refusal.code, INVALID_CONFIG)).ok()
    }

    #[test]
    fn values_have_kafkas_types_and_ranges() {
        let cases = [
            ("retention.ms", " +07 ", Some("7")),
            ("retention.ms", "-2", None),
            ("retention.ms", "1h", None),
            ("retention.bytes", "-2", Some("-2")),
            ("segment.bytes", "1048575", None),
            ("segment.bytes", "2147483648", None),
            ("preallocate", "TRUE", Some("true")),
            ("preallocate", "1", None),
            ("min.cleanable.dirty.ratio", "1", Some("1.0")),
            ("min.cleanable.dirty.ratio", "NaN", None),
            ("cleanup.policy", "delete, compact,delete", Some("delete,compact")),
            ("cleanup.policy", "Compact", None),
            ("compression.gzip.level", "0", None),
            ("compression.type", "none", None),
            ("leader.replication.throttled.replicas", "0:1, 1:2", Some("0:1,1:2")),
            ("leader.replication.throttled.replicas", "0:1,*", None),
            ("leader.replication.throttled.replicas", &["0:1"; 8192].join(","), Some("0:1")),
            ("leader.replication.throttled.replicas", &["0:1"; 8193].join(","), None),
            ("log.retention.ms", "1", None),
        ];
        for (name, value, expected) in cases {
            assert_eq!(accepted(name, value, 1).as_deref(), expected, "{name}={value}");
        }
    }

    #[test]
    fn a_promise_that_would_break_is_refused() {
        for (name, kept, broken) in [
            ("remote.storage.enable", "false", "True"),
            ("errors.deadletterqueue.group.enable", "false", "true"),
            ("max.decompressed.message.bytes", "1000000000", "1000"),
        ] {
            assert!(accepted(name, kept, 3).is_some() && accepted(name, broken, 3).is_none(), "{name}");
        }
        let highest =
            |nodes| (1..=9).rfind(|it| accepted("min.insync.replicas", &it.to_string(), nodes).is_some());
        assert_eq!([1, 2, 3, 4, 5].map(highest), [9, 9, 2, 3, 3].map(Some));
    }

    /// The manual has one item for each class. A name there may have `*` for any text.
    #[test]
    fn the_manual_lists_each_config_in_its_class() {
        let manual =
            std::fs::read_to_string(concat!(env!("CARGO_MANIFEST_DIR"), "/../docs/server/REFERENCE.md"))
                .unwrap();
        let mut listed = Vec::new();
        for heading in ["Honoured", "Stored", "Partly refused"] {
            let item = manual.split_once(&format!("\n- **{heading}")).expect(heading).1;
            let item = item.split("\n- ").next().unwrap().split("\n\n").next().unwrap();
            for name in item.split('`').skip(1).step_by(2).map(|it| it.split('=').next().unwrap()) {
                let fits = |it: &&Definition| match name.split_once('*') {
                    Some((start, end)) => it.name.starts_with(start) && it.name.ends_with(end),
                    None => it.name == name,
                };
                assert!(TABLE.iter().any(|it| fits(&it)), "the table lacks {name}");
                listed.extend(TABLE.iter().filter(fits).map(|it| (it.name, heading)));
            }
        }
        listed.sort_unstable();
        let heading = |class| match class {
            Honoured => "Honoured",
            AlreadyTrue => "Stored",
            Limited(_) => "Partly refused",
        };
        assert_eq!(listed, TABLE.iter().map(|it| (it.name, heading(it.class))).collect::<Vec<_>>());
    }
}
