//! What the registry stores about one topic, and the names of topics and logs. All is pure.
//!
//! Invariant: two topics never share a log, and the name of a log never leaves the data directory.

use super::configs::{Cleanup, Configs, Kept};
use super::layout::Layout;
use crate::protocol::codec::{Decoded, Malformed, Reader, Writer};
use crate::protocol::codes::{Answer, INVALID_TOPIC, Refusal};
use crate::support::limits::{OLD_NODE_PARTITIONS, PARTITIONS};

/// A name that cannot be part of a log's name is replaced by this prefix and a hash.
const HASHED: &str = "x.";

/// Kafka keeps its own state in these topics.
const INTERNAL: [&str; 3] = ["__consumer_offsets", "__transaction_state", "__share_group_state"];

#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum Phase {
    Settled,
    /// The logs do not match `wanted` or [`Stored::cleanup`] yet.
    Changing,
    Deleting,
}

const PHASES: [Phase; 3] = [Phase::Settled, Phase::Changing, Phase::Deleting];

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

    pub fn is_growing(&self) -> bool {
        !self.is_going() && self.wanted > self.partitions
    }

    pub fn has(&self, partition: i32) -> bool {
        !self.is_going() && u32::try_from(partition).is_ok_and(|partition| partition < self.partitions)
    }
}

/// A topic with the configs that clients have set. For the retention limits, `topic.kept` decides.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct Stored {
    pub topic: Topic,
    pub configs: Configs,
    pub layout: Layout,
}

impl Stored {
    /// The configs that do not come from the defaults.
    pub fn own_configs(&self, default: Kept) -> Configs {
        self.configs.clone().with_limits(self.topic.kept, default)
    }

    pub fn cleanup(&self) -> Cleanup {
        self.configs.cleanup(self.topic.kept)
    }

    /// Writes the lowest version that fits. Every release reads version 1.
    pub fn encode(&self) -> Vec<u8> {
        let (mut out, Stored { topic, configs: Configs(configs), layout }) = (Writer::default(), self);
        // Older releases would take a topic with more partitions for a smaller one.
        let is_placed = !layout.is_everywhere() || topic.wanted > OLD_NODE_PARTITIONS;
        let version = if is_placed { 3 } else { 2 - i8::from(configs.is_empty()) };
        out.i8(version).i64(topic.id).i8(topic.phase as i8);
        out.i32(topic.partitions.cast_signed()).i32(topic.wanted.cast_signed());
        out.i64(topic.kept.millis).i64(topic.kept.bytes);
        if version >= 2 {
            out.array(configs, |out, (name, value)| out.string(name).string(value));
        }
        if version >= 3 {
            out.i32(layout.factor.map_or(-1, u32::cast_signed));
            out.array(&layout.lists, |out, (partition, list)| {
                out.i32(partition.cast_signed()).array(list, |out, id| out.i32(*id))
            });
        }
        out.0
    }

    pub fn decode(bytes: &[u8]) -> Decoded<Stored> {
        let (mut input, unknown) =
            (Reader::of_stored(bytes), Malformed("a newer version of stonelogd wrote it"));
        let (version @ 1..=3, id, phase) = (input.i8()?, input.i64()?, input.i8()?) else {
            return Err(unknown);
        };
        let phase = *PHASES.iter().find(|known| **known as i8 == phase).ok_or(unknown)?;
        let mut count = || Ok(input.i32()?.cast_unsigned().min(PARTITIONS));
        let (partitions, wanted) = (count()?, count()?);
        let kept = Kept { millis: input.i64()?, bytes: input.i64()? };
        let configs = match version {
            1 => Vec::new(),
            _ => input.array(|input| Ok((input.string()?, input.string()?)))?,
        };
        let configs = Configs(configs.into_iter().collect());
        let layout = if version >= 3 { decode_layout(&mut input)? } else { Layout::default() };
        Ok(Stored { topic: Topic { id, phase, partitions, wanted, kept }, configs, layout })
    }
}

fn decode_layout(input: &mut Reader<'_>) -> Decoded<Layout> {
    let factor = u32::try_from(input.i32()?).ok();
    let lists = input.array(|input| Ok((input.i32()?.cast_unsigned(), input.array(Reader::i32)?)))?;
    Ok(Layout { factor, lists: lists.into_iter().collect() })
}

/// Which logs a topic has settled with. Each deletion of a topic with that name ends an epoch.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub struct LogEpoch {
    pub topic: i64,
    pub epoch: u64,
}

impl LogEpoch {
    pub fn encode(self) -> Vec<u8> {
        let mut out = Writer::default();
        out.i8(1).i64(self.topic).i64(self.epoch.cast_signed());
        out.0
    }

    pub fn decode(bytes: &[u8]) -> Decoded<LogEpoch> {
        let mut input = Reader::of_stored(bytes);
        if input.i8()? != 1 {
            return Err(Malformed("a newer version of stonelogd wrote it"));
        }
        Ok(LogEpoch { topic: input.i64()?, epoch: input.i64()?.cast_unsigned() })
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

pub fn is_internal(name: &str) -> bool {
    INTERNAL.contains(&name)
}

/// Whether no client may create this topic. It would stay empty, and mislead the tools that read it.
pub fn is_reserved(name: &str) -> bool {
    is_internal(name) || name == "__cluster_metadata"
}

/// Kafka refuses a new name if this makes it equal to an existing one.
pub fn unified(name: &str) -> impl Iterator<Item = u8> {
    name.bytes().map(|byte| if byte == b'.' { b'_' } else { byte })
}

/// The name of each log of a topic is this text, and then the number of the partition.
pub fn log_prefix(topic: &str) -> String {
    let fits = topic.len() <= 90 && topic.starts_with(|first: char| first.is_ascii_alphanumeric());
    if fits && !topic.to_ascii_lowercase().starts_with(HASHED) {
        return format!("{topic}-");
    }
    let digest = ring::digest::digest(&ring::digest::SHA256, topic.as_bytes());
    let hash = hex::encode(digest);
    format!("{HASHED}{topic:.50}.{hash:.32}-")
}

/// The partition that `log` would be of the topic with this prefix.
pub fn partition_of(log: &str, prefix: &str) -> Option<u32> {
    let number = log.strip_prefix(prefix)?.parse().ok();
    number.filter(|number| *number < PARTITIONS && log == format!("{prefix}{number}"))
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
        let found = ["a-1", "a-1-0", "a-01", "a-+1", "a-20240", "a-"].map(|log| partition_of(log, "a-"));
        assert_eq!(found, [Some(1), None, None, None, None, None]);
    }

    /// Stored bytes must stay readable. Never change them.
    #[test]
    fn a_stored_topic_stays_readable() {
        let stored = b"\x01\0\0\0\0\0\0\0\x07\x01\0\0\0\x02\0\0\0\x03\0\0\0\0\0\0\0\x09\xff\xff\xff\xff\xff\xff\xff\xff";
        let kept = Kept { millis: 9, bytes: -1 };
        let topic = Topic { id: 7, phase: Phase::Changing, partitions: 2, wanted: 3, kept };
        let plain = Stored { topic, configs: Configs::default(), layout: Layout::default() };
        assert_eq!((plain.encode(), Stored::decode(stored)), (stored.to_vec(), Ok(plain.clone())));

        let stored = [b"\x02", &stored[1..], b"\0\0\0\x01\0\x08flush.ms\0\x015"].concat();
        let configured = Stored { configs: Configs([("flush.ms".into(), "5".into())].into()), ..plain };
        assert_eq!((configured.encode(), Stored::decode(&stored)), (stored.clone(), Ok(configured.clone())));

        let end = b"\0\0\0\x02\0\0\0\x01\0\0\0\x02\0\0\0\x02\0\0\0\x05\0\0\0\x04";
        let stored = [b"\x03", &stored[1..], end].concat();
        let layout = Layout { factor: Some(2), lists: [(2, vec![5, 4])].into() };
        let placed = Stored { layout, ..configured };
        assert_eq!((placed.encode(), Stored::decode(&stored)), (stored, Ok(placed)));
    }
}
