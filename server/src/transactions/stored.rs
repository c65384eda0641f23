//! The values of the registry beside the heads, and what they say together about a transaction.
//!
//! Invariant: no head says whether its transaction is open. Only its *enlistments* do. Those with the head's
//! serial number are undecided, and all others wait for their markers.

use std::collections::{BTreeMap, BTreeSet};

use stonelog_cluster::kafka::{Decisions, End};

use super::head::{Head, Instance};
use crate::groups::stored::versioned;
use crate::protocol::codec::{Decoded, Writer};
use crate::protocol::codes::Answer;
use crate::registry::{Registry, unreadable};

pub const HEAD: &str = "transaction/";
pub const ENLISTED: &str = "enlisted/";
pub const MARKED: &str = "marked/";
/// The number of the last commit.
pub const COMMITS: &str = "transactions";

pub fn head_key(id: &str) -> String {
    format!("{HEAD}{id}")
}

fn enlisted_prefix(id: &str) -> String {
    format!("{ENLISTED}{}/{id}/", id.len())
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

    pub fn marked_key(&self) -> String {
        self.key(MARKED)
    }

    /// Reads what follows the prefix of a key.
    pub fn parse(text: &str) -> Option<Target> {
        Some(match text.split_once('/')? {
            ("g", group) => Target::Group(group.to_string()),
            (partition, topic) => Target::Partition(topic.to_string(), partition.parse().ok()?),
        })
    }
}

/// Says that a target needs the outcome of a transaction.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub struct Enlistment {
    pub instance: Instance,
    pub serial: u64,
    pub millis: i64,
}

impl Enlistment {
    pub fn encode(&self) -> Vec<u8> {
        let (mut out, Instance { producer, epoch }) = (Writer::default(), self.instance);
        out.i8(1).i64(producer).i16(epoch).i64(self.serial.cast_signed()).i64(self.millis);
        out.0
    }

    fn decode(bytes: &[u8]) -> Decoded<Enlistment> {
        let mut input = versioned(bytes)?;
        let instance = Instance { producer: input.i64()?, epoch: input.i16()? };
        Ok(Enlistment { instance, serial: input.i64()?.cast_unsigned(), millis: input.i64()? })
    }

    pub fn producer(&self) -> u64 {
        self.instance.producer.cast_unsigned()
    }

    /// Ends the keys of the transaction's pending offsets.
    pub fn owner(&self) -> String {
        format!("{:x}-{:x}", self.instance.producer, self.serial)
    }
}

/// Where the markers of complete commits end in a partition. A recovery checks that against the partition.
#[derive(Debug, Clone, Copy, Default, PartialEq, Eq)]
pub struct Marked {
    pub topic: i64,
    pub end: u64,
}

impl Marked {
    pub fn encode(&self) -> Vec<u8> {
        Writer::default().i8(1).i64(self.topic).i64(self.end.cast_signed()).0.clone()
    }

    pub fn decode(bytes: &[u8]) -> Decoded<Marked> {
        let mut input = versioned(bytes)?;
        Ok(Marked { topic: input.i64()?, end: input.i64()?.cast_unsigned() })
    }
}

/// The registry of a running node, or the values in the files of a stopped one.
pub trait Values {
    fn value(&self, name: &str) -> Answer<Option<Vec<u8>>>;

    fn values(&self, prefix: &str) -> Answer<Vec<(String, Vec<u8>)>>;

    /// The values under `prefix`, each with the rest of its name.
    fn decoded<T>(&self, prefix: &str, decode: fn(&[u8]) -> Decoded<T>) -> Answer<Vec<(String, T)>> {
        let decoded = |(mut key, bytes): (String, Vec<u8>)| {
            let value = decode(&bytes).map_err(|why| unreadable(&key, why))?;
            Ok((key.split_off(prefix.len()), value))
        };
        self.values(prefix)?.into_iter().map(decoded).collect()
    }

    fn commits(&self) -> Answer<u64> {
        Ok(self.value(COMMITS)?.and_then(|bytes| bytes.try_into().ok()).map_or(0, u64::from_be_bytes))
    }

    fn transaction(&self, id: &str) -> Answer<Transaction> {
        let key = head_key(id);
        loop {
            let (head, all) = (self.value(&key)?, self.decoded(&enlisted_prefix(id), Enlistment::decode)?);
            // Beside an older head, an undecided enlistment would look like an aborted one.
            if self.value(&key)? == head {
                let head = head.map(|bytes| Head::decode(&bytes).map_err(|why| unreadable(&key, why)));
                let all = all.into_iter().filter_map(|(rest, it)| Some((Target::parse(&rest)?, it)));
                return Ok(Transaction {
                    id: id.to_string(),
                    head: head.transpose()?,
                    enlisted: all.collect(),
                });
            }
        }
    }

    /// The transactions that are open, or decided and not complete.
    fn unfinished(&self) -> Answer<Vec<Transaction>> {
        let id = |(key, _): (String, _)| {
            let (length, rest) = key.strip_prefix(ENLISTED)?.split_once('/')?;
            rest.get(..length.parse().ok()?).map(String::from)
        };
        let ids: BTreeSet<String> = self.values(ENLISTED)?.into_iter().filter_map(id).collect();
        ids.iter().map(|id| self.transaction(id)).collect()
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
    pub head: Option<Head>,
    pub enlisted: BTreeMap<Target, Enlistment>,
}

impl Transaction {
    /// The marker that an enlistment needs. `None` while it is undecided.
    pub fn end_of(&self, enlistment: &Enlistment) -> Option<End> {
        let (Enlistment { instance, serial, .. }, head) =
            (*enlistment, self.head.unwrap_or(Head::new(-1, 0)));
        if (head.instance, head.serial()) == (instance, serial) {
            return None;
        }
        let age = head.decisions.serial.checked_sub(serial).and_then(|age| age.try_into().ok());
        let commits = age.and_then(|age| head.decisions.commits.checked_shr(age)).unwrap_or(0);
        let (decisions, is_same) =
            (Decisions { serial, commits }, head.instance.producer == instance.producer);
        Some(End {
            producer: enlistment.producer(),
            epoch: if is_same { head.instance.epoch } else { i16::MAX }.unsigned_abs().into(),
            decisions,
            commit_number: if decisions.is_commit() { head.commit_number } else { 0 },
        })
    }

    /// The decision, until it is carried out. `true` is a commit.
    pub fn decision(&self) -> Option<bool> {
        self.enlisted.values().find_map(|it| self.end_of(it)).map(|end| end.decisions.is_commit())
    }

    pub fn is_open(&self) -> bool {
        self.enlisted.values().any(|enlistment| self.end_of(enlistment).is_none())
    }

    pub fn started_millis(&self) -> Option<i64> {
        self.enlisted.values().map(|enlistment| enlistment.millis).min()
    }

    /// A start in the future counts too. Otherwise, one wrong clock could keep the transaction open.
    pub fn age_millis(&self, now: i64) -> u64 {
        self.started_millis().map_or(0, |started| started.abs_diff(now))
    }

    pub fn has_expired(&self, now: i64) -> bool {
        self.is_open()
            && self.head.is_some_and(|head| self.age_millis(now) > head.timeout_millis.unsigned_abs().into())
    }

    /// Kafka's name for its state.
    pub fn state(&self) -> &'static str {
        match (self.decision(), self.head.filter(|head| !head.is_fresh)) {
            (Some(true), _) => "PrepareCommit",
            (Some(false), _) => "PrepareAbort",
            _ if self.is_open() => "Ongoing",
            (_, Some(head)) if head.decisions.is_commit() => "CompleteCommit",
            (_, Some(_)) => "CompleteAbort",
            (_, None) => "Empty",
        }
    }

    pub fn partitions(&self) -> impl Iterator<Item = (&str, i32)> {
        self.enlisted.keys().filter_map(|target| match target {
            Target::Partition(topic, partition) => Some((topic.as_str(), *partition)),
            Target::Group(_) => None,
        })
    }
}
