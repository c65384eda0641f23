//! What the registry stores about one topic, the names of its logs, and its configs. All is pure.
//!
//! Invariant: two topics never share a log, and the name of a log never leaves the data directory.

use std::time::Duration;

use stonelog_cluster::Retention;

use crate::protocol::codec::{Decoded, Malformed, Reader, Writer};
use crate::protocol::codes::{Answer, INVALID_CONFIG, INVALID_TOPIC, Refusal};

/// A config and its new value. `None` asks for the default.
pub type Setting = (String, Option<String>);

/// A name that cannot be part of a log's name is replaced by this prefix and a hash.
const HASHED: &str = "x.";

/// The configs that a client may name, but only with these values.
pub const FIXED: [(&str, &str); 3] = [
    ("cleanup.policy", "delete"),
    ("compression.type", "producer"),
    ("message.timestamp.type", "CreateTime"),
];

#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum Phase {
    Settled,
    /// The logs do not match `wanted` or `kept` yet.
    Changing,
    Deleting,
}

const PHASES: [Phase; 3] = [Phase::Settled, Phase::Changing, Phase::Deleting];

/// The retention limits of each partition. -1 means no limit.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub struct Kept {
    pub millis: i64,
    pub bytes: i64,
}

#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub struct Topic {
    /// A random number that tells the topic from an earlier one with the same name.
    pub id: i64,
    pub phase: Phase,
    /// The partitions that clients can use.
    pub partitions: u32,
    pub wanted: u32,
    pub kept: Kept,
}

impl Topic {
    pub fn is_going(&self) -> bool {
        self.phase == Phase::Deleting
    }

    pub fn has(&self, partition: i32) -> bool {
        !self.is_going() && u32::try_from(partition).is_ok_and(|partition| partition < self.partitions)
    }

    pub fn encode(&self) -> Vec<u8> {
        let mut out = Writer::default();
        out.i8(1).i64(self.id).i8(self.phase as i8).i32(self.partitions.cast_signed());
        out.i32(self.wanted.cast_signed()).i64(self.kept.millis).i64(self.kept.bytes);
        out.0
    }

    pub fn decode(bytes: &[u8]) -> Decoded<Topic> {
        let (mut input, unknown) = (Reader::new(bytes), Malformed("a newer version of stonelogd wrote it"));
        let (1, id, phase) = (input.i8()?, input.i64()?, input.i8()?) else { return Err(unknown) };
        let phase = *PHASES.iter().find(|known| **known as i8 == phase).ok_or(unknown)?;
        let mut count = || Ok(input.i32()?.cast_unsigned().min(crate::limits::PARTITIONS));
        let (partitions, wanted) = (count()?, count()?);
        Ok(Topic { id, phase, partitions, wanted, kept: Kept { millis: input.i64()?, bytes: input.i64()? } })
    }
}

impl Kept {
    pub const ALL: Kept = Kept { millis: -1, bytes: -1 };

    pub fn retention(self) -> Retention {
        let all = Retention::new();
        let aged =
            u64::try_from(self.millis).map_or(all, |millis| all.max_age(Duration::from_millis(millis)));
        u64::try_from(self.bytes).map_or(aged, |bytes| aged.max_bytes(bytes))
    }

    /// Applies a client's settings. A setting without a value goes back to `default`.
    pub fn with(mut self, settings: &[Setting], default: Kept) -> Answer<Kept> {
        let invalid = |why: String| Refusal::new(INVALID_CONFIG, why);
        for (name, value) in settings {
            let limit = |default| match value.as_deref().map(|value| value.trim().parse()) {
                None => Ok(default),
                Some(Ok(limit @ -1..)) => Ok(limit),
                _ => Err(invalid(format!("{name} must be a whole number, or -1 for no limit"))),
            };
            match (name.as_str(), FIXED.iter().find(|(fixed, _)| fixed == name)) {
                ("retention.ms", _) => self.millis = limit(default.millis)?,
                ("retention.bytes", _) => self.bytes = limit(default.bytes)?,
                (_, Some((_, only))) if value.as_deref().is_none_or(|value| value == *only) => {}
                (_, Some((_, only))) => {
                    return Err(invalid(format!("stonelogd supports only {name}={only}")));
                }
                _ => {
                    return Err(invalid(format!(
                        "stonelogd can set retention.ms and retention.bytes, not {name:?}"
                    )));
                }
            }
        }
        Ok(self)
    }
}

/// Applies Kafka's rules for the name of a topic.
pub fn check_name(name: &str) -> Answer<()> {
    let is_legal = name.bytes().all(|byte| byte.is_ascii_alphanumeric() || b"._-".contains(&byte));
    if is_legal && (1..=249).contains(&name.len()) && name != "." && name != ".." {
        return Ok(());
    }
    Err(Refusal::new(INVALID_TOPIC, "the name of a topic has 1 to 249 letters, digits, '.', '_' and '-'"))
}

/// The name of each log of a topic is this text, and then the number of the partition.
pub fn log_prefix(topic: &str) -> String {
    let fits = topic.len() <= 90 && topic.starts_with(|first: char| first.is_ascii_alphanumeric());
    if fits && !topic.to_ascii_lowercase().starts_with(HASHED) {
        return format!("{topic}-");
    }
    let digest = ring::digest::digest(&ring::digest::SHA256, topic.as_bytes());
    let hash: String = digest.as_ref().iter().take(16).map(|byte| format!("{byte:02x}")).collect();
    format!("{HASHED}{topic:.50}.{hash}-")
}

/// The partition that `log` would be of the topic with this prefix.
pub fn partition_of(log: &str, prefix: &str) -> Option<u32> {
    let number = log.strip_prefix(prefix)?.parse().ok();
    number.filter(|number| *number < crate::limits::PARTITIONS && log == format!("{prefix}{number}"))
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn only_kafkas_names_pass_and_each_gets_its_own_logs() {
        for name in ["", ".", "..", "../x", "a/b", "a\\b", "a b", "a\0", "a~1", "é", &"a".repeat(250)] {
            assert_eq!(check_name(name).unwrap_err().code, INVALID_TOPIC, "{name:?}");
        }
        assert_eq!(log_prefix("orders"), "orders-");
        assert_eq!(log_prefix("_schemas"), "x._schemas.d5c7fd93058838ea4bae1bd927a018e2-");
        let (long, hashed) = ("a".repeat(248), log_prefix("_schemas"));
        let names =
            ["...", "-", &format!("{long}1"), &format!("{long}2"), "_schemas", hashed.trim_end_matches('-')];
        let prefixes: std::collections::BTreeSet<_> = names.iter().map(|name| log_prefix(name)).collect();
        assert_eq!(
            prefixes.iter().filter(|it| it.starts_with(HASHED) && it.len() <= 96).count(),
            names.len()
        );
        let found = ["a-1", "a-1-0", "a-01", "a-+1", "a-2024", "a-"].map(|log| partition_of(log, "a-"));
        assert_eq!(found, [Some(1), None, None, None, None, None]);
    }

    #[test]
    fn a_config_is_applied_or_refused_but_never_ignored() {
        let with = |name: &str, value: Option<&str>| {
            let settings = [(name.to_string(), value.map(String::from))];
            Kept { millis: 1, bytes: 2 }.with(&settings, Kept::ALL).map(|it| (it.millis, it.bytes)).ok()
        };
        assert_eq!(with("retention.ms", Some("7")), Some((7, 2)));
        assert_eq!(with("retention.bytes", None), Some((1, -1)));
        assert_eq!(with("cleanup.policy", Some("delete")), Some((1, 2)));
        for (name, value) in
            [("retention.ms", "-2"), ("retention.ms", "1h"), ("cleanup.policy", "compact"), ("x", "1")]
        {
            assert_eq!(with(name, Some(value)), None, "{name}={value}");
        }
    }

    /// Stored bytes must stay readable. Never change them.
    #[test]
    fn a_stored_topic_stays_readable() {
        let stored = b"\x01\0\0\0\0\0\0\0\x07\x01\0\0\0\x02\0\0\0\x03\0\0\0\0\0\0\0\x09\xff\xff\xff\xff\xff\xff\xff\xff";
        let kept = Kept { millis: 9, bytes: -1 };
        let topic = Topic { id: 7, phase: Phase::Changing, partitions: 2, wanted: 3, kept };
        assert_eq!((Topic::decode(stored), topic.encode()), (Ok(topic), stored.to_vec()));
    }
}
