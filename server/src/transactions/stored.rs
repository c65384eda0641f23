//! The values of transactions in the registry, and what they say together.
//!
//! Invariant: the metadata does not say whether a transaction is open. Only its *enlistments* do. Those with
//! the metadata's open serial number are undecided, and all others wait for their markers.

use std::collections::{BTreeMap, BTreeSet};

use stonelog_cluster::Change;
use stonelog_cluster::kafka::{self, Decisions, End};

use super::metadata::{ProducerIdAndEpoch, TransactionMetadata};
use crate::protocol::codec::{Decoded, Writer, versioned};
use crate::protocol::codes::Answer;
use crate::registry::room::{ENLISTED, METADATA};
use crate::registry::{Registry, unreadable};
use crate::topics::topic::log_prefix;

const MARKERS_END: &str = "marked/";
/// The number of the last commit.
pub const COMMITS: &str = "transactions";

pub fn metadata_key(id: &str) -> String {
    format!("{METADATA}{id}")
}

/// An id can have any characters, so its length comes first.
fn enlisted_prefix(id: &str) -> String {
    format!("{ENLISTED}{}/{id}/", id.len())
}

pub fn id_in_enlisted_key(key: &str) -> Option<&str> {
    let (length, rest) = key.strip_prefix(ENLISTED)?.split_once('/')?;
    rest.get(..length.parse().ok()?)
}

/// Decodes the value [`COMMITS`]. Before the first transaction, there is none.
pub fn decode_last_commit(value: Option<&[u8]>) -> u64 {
    value.and_then(|bytes| bytes.try_into().ok()).map_or(0, u64::from_be_bytes)
}

pub fn set_last_commit(change: Change, number: u64) -> Change {
    change.set(COMMITS, Some(number.to_be_bytes().to_vec()))
}

/// What a transaction writes to.
#[derive(Debug, Clone, PartialEq, Eq, PartialOrd, Ord)]
pub enum Target {
    Partition(String, i32),
    Group(String),
}

impl Target {
    fn key(&self, prefix: &str) -> String {
        match self {
            Target::Partition(topic, partition) => format!("{prefix}{partition}/{topic}"),
            Target::Group(group) => format!("{prefix}g/{group}"),
        }
    }

    pub fn enlisted_key(&self, id: &str) -> String {
        self.key(&enlisted_prefix(id))
    }

    pub fn markers_end_key(&self) -> String {
        self.key(MARKERS_END)
    }

    /// Reads what follows the prefix of a key.
    fn parse(text: &str) -> Option<Target> {
        Some(match text.split_once('/')? {
            ("g", group) => Target::Group(group.to_string()),
            (partition, topic) => Target::Partition(topic.to_string(), partition.parse().ok()?),
        })
    }

    /// The name of its log. A group has none.
    pub fn log(&self) -> Option<String> {
        match self {
            Target::Partition(topic, partition) => Some(format!("{}{partition}", log_prefix(topic))),
            Target::Group(_) => None,
        }
    }
}

/// Says that a target needs the outcome of a transaction.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub struct Enlistment {
    pub producer: ProducerIdAndEpoch,
    pub serial: u64,
    pub started_millis: i64,
}

impl Enlistment {
    pub fn encode(&self) -> Vec<u8> {
        let mut out = Writer::default();
        out.i8(1);
        self.producer.encode(&mut out);
        out.i64(self.serial.cast_signed()).i64(self.started_millis);
        out.0
    }

    fn decode(bytes: &[u8]) -> Decoded<Enlistment> {
        let mut input = versioned(bytes)?;
        Ok(Enlistment {
            producer: ProducerIdAndEpoch::decode(&mut input)?,
            serial: input.i64()?.cast_unsigned(),
            started_millis: input.i64()?,
        })
    }

    /// The producer's id, as a partition stores it.
    pub fn producer_id(&self) -> u64 {
        self.producer.id.cast_unsigned()
    }

    /// Ends the keys of the transaction's pending offsets.
    pub fn owner(&self) -> String {
        format!("{:x}-{:x}", self.producer.id, self.serial)
    }
}

/// Where the markers of complete commits end in a partition. A recovery checks that against the partition.
#[derive(Debug, Clone, Copy, Default, PartialEq, Eq)]
pub struct MarkersEnd {
    pub topic_id: i64,
    pub offset: u64,
}

impl MarkersEnd {
    pub fn encode(&self) -> Vec<u8> {
        let mut out = Writer::default();
        out.i8(1).i64(self.topic_id).i64(self.offset.cast_signed());
        out.0
    }

    pub fn decode(bytes: &[u8]) -> Decoded<MarkersEnd> {
        let mut input = versioned(bytes)?;
        Ok(MarkersEnd { topic_id: input.i64()?, offset: input.i64()?.cast_unsigned() })
    }
}

/// The registry of a running node, or the values in the files of a stopped one.
pub trait Values {
    fn value(&self, name: &str) -> Answer<Option<Vec<u8>>>;

    fn values(&self, prefix: &str) -> Answer<Vec<(String, Vec<u8>)>>;

    /// The values under `prefix`, each with the rest of its name.
    fn decoded<T>(&self, prefix: &str, decode: fn(&[u8]) -> Decoded<T>) -> Answer<Vec<(String, T)>> {
        let mut all = Vec::new();
        for (mut key, bytes) in self.values(prefix)? {
            let value = decode(&bytes).map_err(|why| unreadable(&key, why))?;
            all.push((key.split_off(prefix.len()), value));
        }
        Ok(all)
    }

    /// Like [`Values::decoded`], for names that end with a target. Leaves out a target of an unknown kind.
    fn by_target<T>(&self, prefix: &str, decode: fn(&[u8]) -> Decoded<T>) -> Answer<BTreeMap<Target, T>> {
        let all = self.decoded(prefix, decode)?.into_iter();
        Ok(all.filter_map(|(rest, value)| Some((Target::parse(&rest)?, value))).collect())
    }

    fn last_commit(&self) -> Answer<u64> {
        Ok(decode_last_commit(self.value(COMMITS)?.as_deref()))
    }

    /// Each with its transactional id.
    fn all_metadata(&self) -> Answer<Vec<(String, TransactionMetadata)>> {
        self.decoded(METADATA, TransactionMetadata::decode)
    }

    fn markers_ends(&self) -> Answer<BTreeMap<Target, MarkersEnd>> {
        self.by_target(MARKERS_END, MarkersEnd::decode)
    }

    fn transaction(&self, id: &str) -> Answer<Transaction> {
        let key = metadata_key(id);
        loop {
            let bytes = self.value(&key)?;
            let enlisted = self.by_target(&enlisted_prefix(id), Enlistment::decode)?;
            // Beside older metadata, an undecided enlistment would look like an aborted one.
            if self.value(&key)? != bytes {
                continue;
            }
            let metadata = bytes.as_deref().map(TransactionMetadata::decode).transpose();
            let metadata = metadata.map_err(|why| unreadable(&key, why))?;
            return Ok(Transaction { id: id.to_string(), metadata, enlisted });
        }
    }

    /// The transactions that are open, or decided and not complete.
    fn unfinished(&self) -> Answer<Vec<Transaction>> {
        let enlisted = self.values(ENLISTED)?;
        let ids: BTreeSet<&str> = enlisted.iter().filter_map(|(key, _)| id_in_enlisted_key(key)).collect();
        ids.into_iter().map(|id| self.transaction(id)).collect()
    }
}

impl Values for Registry {
    fn value(&self, name: &str) -> Answer<Option<Vec<u8>>> {
        Ok(self.log.value(name)?)
    }

    fn values(&self, prefix: &str) -> Answer<Vec<(String, Vec<u8>)>> {
        Ok(self.log.values(prefix)?)
    }
}

impl Values for kafka::Values {
    fn value(&self, name: &str) -> Answer<Option<Vec<u8>>> {
        Ok(self.get(name))
    }

    fn values(&self, prefix: &str) -> Answer<Vec<(String, Vec<u8>)>> {
        Ok(self.starting_with(prefix).collect())
    }
}

#[cfg(test)]
impl Values for BTreeMap<String, Vec<u8>> {
    fn value(&self, name: &str) -> Answer<Option<Vec<u8>>> {
        Ok(self.get(name).cloned())
    }

    fn values(&self, prefix: &str) -> Answer<Vec<(String, Vec<u8>)>> {
        let all = self.range(prefix.to_string()..).take_while(|(name, _)| name.starts_with(prefix));
        Ok(all.map(|(name, value)| (name.clone(), value.clone())).collect())
    }
}

/// One transactional id at one moment.
#[derive(Debug, Clone)]
pub struct Transaction {
    pub id: String,
    pub metadata: Option<TransactionMetadata>,
    pub enlisted: BTreeMap<Target, Enlistment>,
}

/// The decisions up to the transaction `serial`. One that `all` does not know counts as aborted.
fn decisions_until(all: Decisions, serial: u64) -> Decisions {
    // The lowest bit belongs to the last transaction.
    let later = all.serial.checked_sub(serial).and_then(|count| u32::try_from(count).ok());
    let commits = later.and_then(|count| all.commits.checked_shr(count)).unwrap_or(0);
    Decisions { serial, commits }
}

impl Transaction {
    /// The marker that an enlistment needs. `None` while it is undecided.
    pub fn marker_for(&self, enlistment: &Enlistment) -> Option<End> {
        // A repair can lose the metadata. Then nothing shows a commit.
        let metadata = self.metadata.unwrap_or(TransactionMetadata::new(ProducerIdAndEpoch::NONE.id, 0));
        if metadata.producer == enlistment.producer && metadata.open_serial() == enlistment.serial {
            return None;
        }
        let decisions = decisions_until(metadata.decisions, enlistment.serial);
        // If the producer has got a new id, the highest epoch fences the old one for good.
        let epoch =
            if metadata.producer.id == enlistment.producer.id { metadata.producer.epoch } else { i16::MAX };
        Some(End {
            producer: enlistment.producer_id(),
            epoch: epoch.unsigned_abs().into(),
            decisions,
            commit_number: if decisions.is_commit() { metadata.commit_number } else { 0 },
        })
    }

    /// Adds to `change` that `next` replaces the metadata, if that is still the same.
    pub fn replace_metadata(&self, change: Change, next: TransactionMetadata, now: i64) -> Change {
        debug_assert!(
            self.metadata.is_none_or(|old| next.decisions.serial == old.open_serial()),
            "each change of the metadata decides one transaction"
        );
        debug_assert!(
            self.metadata.is_none_or(
                |old| old.producer.id != next.producer.id || old.producer.epoch <= next.producer.epoch
            ),
            "a fenced producer would be current again"
        );
        let started_millis = if next.is_empty { -1 } else { self.started_millis().unwrap_or(now) };
        let next = TransactionMetadata { started_millis, used_millis: now, ..next };
        let key = metadata_key(&self.id);
        let old = self.metadata.as_ref().map(TransactionMetadata::encode);
        change.only_if(&key, old).set(key, Some(next.encode()))
    }

    /// The decision, until it is carried out. `true` is a commit.
    pub fn decision(&self) -> Option<bool> {
        let marker = self.enlisted.values().find_map(|enlistment| self.marker_for(enlistment))?;
        Some(marker.decisions.is_commit())
    }

    pub fn is_open(&self) -> bool {
        self.enlisted.values().any(|enlistment| self.marker_for(enlistment).is_none())
    }

    pub fn started_millis(&self) -> Option<i64> {
        self.enlisted.values().map(|enlistment| enlistment.started_millis).min()
    }

    /// A start in the future counts too. Otherwise, one wrong clock could keep the transaction open.
    pub fn age_millis(&self, now: i64) -> u64 {
        self.started_millis().map_or(0, |started| started.abs_diff(now))
    }

    pub fn has_expired(&self, now: i64) -> bool {
        let Some(metadata) = self.metadata else { return false };
        self.is_open() && self.age_millis(now) > metadata.lifetime_millis()
    }

    /// Kafka's name for its state.
    pub fn state(&self) -> &'static str {
        if let Some(is_commit) = self.decision() {
            return if is_commit { "PrepareCommit" } else { "PrepareAbort" };
        }
        if self.is_open() {
            return "Ongoing";
        }
        match self.metadata.filter(|metadata| !metadata.is_empty) {
            Some(metadata) if metadata.decisions.is_commit() => "CompleteCommit",
            Some(_) => "CompleteAbort",
            None => "Empty",
        }
    }

    pub fn partitions(&self) -> impl Iterator<Item = (&str, i32)> {
        self.enlisted.keys().filter_map(|target| match target {
            Target::Partition(topic, partition) => Some((topic.as_str(), *partition)),
            Target::Group(_) => None,
        })
    }
}
