//! The replicated state of one log: the result of applying all its entries.
//!
//! [`State::apply`] is a pure function of the state and the next entry. Invariant: all nodes that
//! applied the same entries have the same state. To keep this invariant, the module uses no clock,
//! no random numbers, and no disk.

use std::collections::BTreeMap;
use std::ops::Range;
use std::sync::Arc;

use bytes::Bytes;
use openraft::entry::RaftEntry;
use openraft::{EntryPayload, StoredMembership as Stored};

pub(crate) use crate::format::catalogue::{Catalogue, Member};
use crate::format::codec::{Malformed, Put, Reader, length};
use crate::format::entry::Entry;
use crate::format::ids::{LogId, StoredMembership, log_id, membership, put_log_id, put_membership};
use crate::format::operation::{Cleanup, Operation, put_retention, retention};
pub(crate) use crate::format::outcome::Outcome;
use crate::format::parts::ages::Ages;
use crate::format::parts::kept::{Floor, Kept};
use crate::format::parts::senders::{Senders, Sequence};
use crate::format::parts::transactions::{Outcomes, Transactions};
use crate::format::parts::values::{self, Pair, Values};
use crate::support::retention::Retention;
use crate::support::rules::{Rule, broken};

/// The maximum number of producers that `State` tracks. Above this limit, the least recently used
/// producer is evicted.
pub(crate) const MAX_PRODUCERS: usize = 4096;
/// The maximum number of unanswered writes per producer.
pub(crate) const MAX_UNCONFIRMED: u64 = 1024;
/// The name of the catalogue. The catalogue is a special log that lists the cluster's members and
/// logs.
pub(crate) const CATALOGUE: &str = "_catalogue";
/// The newest format version of an encoded `State`. Version 2 appends the retention and the
/// deletions, and version 3 the senders, the latest timestamp and the values. Version 4 appends the
/// version of the limits, version 5 the times of the senders, version 6 the compaction, and version 7
/// the placements and the ages. In version 8, the compaction can have an active segment. Version 9 appends
/// the transactions. A state has the lowest version that fits, because older members must read its snapshot.
const VERSION: u8 = 9;

/// The replicated state of one producer. The leader uses this data to deduplicate retries.
#[derive(Debug, Clone, Default, PartialEq, Eq)]
pub(crate) struct Producer {
    /// The Raft index of the producer's last write.
    used: u64,
    /// A sequence number. The producer has received an answer for every write with a lower number.
    confirmed: u64,
    /// The recent writes, as a map: sequence number -> offset of the write's first record. If the
    /// producer retries a write, the leader answers with the stored offset.
    answers: BTreeMap<u64, u64>,
}

/// The replicated state of one log.
#[derive(Debug, Clone, Default, PartialEq, Eq)]
pub(crate) struct State {
    pub(crate) applied: Option<LogId>,
    pub(crate) membership: StoredMembership,
    /// The offset of the first record that was not truncated.
    pub(crate) first_offset: u64,
    /// The offset of the next record.
    pub(crate) next_offset: u64,
    pub(crate) consumers: BTreeMap<String, u64>,
    pub(crate) catalogue: Catalogue,
    /// The log's own limits. They replace those of the leader's `Config`.
    pub(crate) retention: Option<Retention>,
    /// The number of `RetainIf` operations that have set the limits.
    pub(crate) retention_version: u64,
    pub(crate) senders: Senders,
    /// The highest timestamp that a record has ever had.
    pub(crate) latest: Option<i64>,
    pub(crate) values: Values,
    pub(crate) kept: Kept,
    pub(crate) ages: Ages,
    pub(crate) transactions: Transactions,
    next_producer: u64,
    producers: BTreeMap<u64, Producer>,
}

/// Shows whether a write is new or was already appended.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(crate) enum Known {
    /// The write is new.
    New,
    /// The write was already appended at this offset.
    Applied(u64),
    /// `State` no longer remembers this write. Either `State` has evicted the producer, or the
    /// producer has confirmed that it received the answer.
    Unknown,
    /// The producer has too many unconfirmed writes.
    TooMany,
}

impl State {
    /// Applies the next entry. Returns one outcome for each operation, in the same order.
    ///
    /// # Errors
    /// Returns an error message if the entry is invalid. After an error, the caller must shut down
    /// this node's replica, because the replica is damaged.
    pub(crate) fn apply(&mut self, entry: &Entry) -> Result<Vec<Outcome>, String> {
        if entry.first_offset != self.next_offset {
            return Err(format!(
                "entry {} begins at offset {}, but the entries before it end at {}",
                entry.log_id, entry.first_offset, self.next_offset
            ));
        }
        let outcomes = match &entry.payload {
            EntryPayload::Blank => {
                self.senders.change_leader(self.next_offset);
                Vec::new()
            }
            EntryPayload::Membership(membership) => {
                self.membership = Stored::new(Some(entry.log_id()), membership.clone());
                Vec::new()
            }
            EntryPayload::Normal(operations) => {
                let operations = operations.operations().map_err(|error| error.to_string())?;
                let perform = |operation| match operation {
                    Operation::Restate { state } => self.restate(state).map_err(|error| error.to_string()),
                    operation => Ok(self.perform(operation, entry.index())),
                };
                operations.into_iter().map(perform).collect::<Result<_, _>>()?
            }
        };
        self.applied = Some(entry.log_id());
        // Survivors outlive their policy, and retention weighs them against the later records.
        let is_counted = self.kept.policy.is_some() || !self.kept.pieces.is_empty();
        if is_counted && entry.records() > 0 && !entry.is_lost() {
            self.kept.count(entry.bytes(), entry.records());
        }
        self.begin_at(None);
        self.transactions.trim(self.front());
        Ok(outcomes)
    }

    /// The first offset that is read from an ordinary entry.
    fn front(&self) -> u64 {
        self.first_offset.max(self.kept.end())
    }

    /// No readable record below this offset belongs to an open transaction.
    pub(crate) fn stable_offset(&self) -> u64 {
        let first = self.transactions.first_open().filter(|_| !broken(Rule::OpenIsUnstable));
        first.map_or(self.next_offset, |first| first.max(self.front()))
    }

    /// How the transactions within `offsets` have ended, as far as that is known.
    pub(crate) fn outcomes(&self, offsets: Range<u64>) -> Outcomes {
        self.transactions.outcomes(offsets.start.max(self.front())..offsets.end.min(self.stable_offset()))
    }

    fn perform(&mut self, operation: Operation, index: u64) -> Outcome {
        match operation {
            Operation::Write { producer, number, confirmed, records } => {
                let first = self.next_offset;
                self.next_offset = first.saturating_add(u64::from(records));
                if let Some(producer) = self.producers.get_mut(&producer) {
                    producer.used = index;
                    producer.confirmed = producer.confirmed.max(confirmed);
                    producer.answers.insert(number, first);
                    while let Some(oldest) = producer.answers.first_entry()
                        && *oldest.key() < producer.confirmed
                    {
                        oldest.remove();
                    }
                }
                Outcome::Written(first)
            }
            Operation::Register => self.register(index),
            Operation::Lost { records } => {
                self.next_offset = self.next_offset.saturating_add(u64::from(records));
                Outcome::Done
            }
            Operation::Commit { consumer, expected, position } => {
                let current = self.consumers.get(&consumer).copied();
                // Succeed if the consumer is already at `position`. The client may be retrying,
                // because the answer to its first attempt was lost.
                if current == expected || current == Some(position) {
                    self.consumers.insert(consumer, position);
                    Outcome::Done
                } else {
                    Outcome::Moved(current)
                }
            }
            Operation::Forget { consumer } => {
                self.consumers.remove(&consumer);
                Outcome::Done
            }
            Operation::TruncateFront { offset } if offset > self.next_offset => Outcome::Refused(format!(
                "there is no offset {offset} yet: the next record gets offset {}",
                self.next_offset
            )),
            Operation::TruncateFront { offset } => {
                self.first_offset = self.first_offset.max(offset);
                Outcome::Done
            }
            Operation::Retain { retention } => {
                self.retention = retention;
                Outcome::Done
            }
            Operation::RetainIf { version, .. } if version != self.retention_version => Outcome::Moved(None),
            Operation::RetainIf { version, retention } => {
                (self.retention, self.retention_version) = (retention, version.saturating_add(1));
                Outcome::Done
            }
            Operation::Send { sequence, records, latest }
            | Operation::Kafka { sequence, records, latest, .. } => self.send(sequence, records, latest),
            Operation::Compact(cleanup) => self.compact(*cleanup),
            Operation::Keep(keep) if self.kept.take(&keep, index, self.next_offset) => Outcome::Done,
            Operation::Keep(_) => Outcome::Moved(None),
            Operation::Put { conditions, changes } => self.put(&conditions, changes),
            operation => self.note(operation),
        }
    }

    /// Applies what the leader adds of its own. The rest is for the catalogue.
    fn note(&mut self, operation: Operation) -> Outcome {
        match operation {
            Operation::Clock { millis } => self.senders.set_time(millis, self.transactions.first_open()),
            Operation::Ages(ages) => self.ages = ages,
            Operation::Begin(begin) => self.transactions.begin(*begin, self.next_offset),
            Operation::End(end) => self.transactions.end(*end, self.next_offset),
            operation => return self.catalogue.perform(operation),
        }
        Outcome::Done
    }

    fn send(&mut self, sequence: Option<Sequence>, records: u32, latest: Option<i64>) -> Outcome {
        let first = self.next_offset;
        self.next_offset = first.saturating_add(u64::from(records));
        self.latest = self.latest.max(latest);
        sequence.into_iter().for_each(|sequence| self.senders.note(sequence, records, first));
        Outcome::Written(first)
    }

    fn restate(&mut self, bytes: Bytes) -> Result<Outcome, Malformed> {
        let (new, membership) = (State::decode(bytes)?, self.membership.clone());
        let first_offset = self.first_offset.max(new.first_offset).min(self.next_offset);
        let kept = Kept { floor: self.kept.floor, ..new.kept };
        *self = State { membership, first_offset, next_offset: self.next_offset, kept, ..new };
        Ok(Outcome::Done)
    }

    fn compact(&mut self, (policy, limits): Cleanup) -> Outcome {
        let (version, retention) = limits.unwrap_or((self.retention_version, self.retention));
        if version != self.retention_version {
            return Outcome::Moved(None);
        }
        (self.retention, self.retention_version) = (retention, version.saturating_add(1));
        self.kept.set_policy(policy);
        Outcome::Done
    }

    /// Notes that this replica has no entries below `floor`, for as long as the state needs some.
    pub(crate) fn begin_at(&mut self, floor: Option<Floor>) {
        self.kept.floor = self.kept.floor.max(floor).filter(|it| self.kept.lacks(self.first_offset, *it));
    }

    /// The newer one of a replica's saved states, with what the other knows about the log's front.
    pub(crate) fn newer(snapshot: State, checkpoint: State) -> State {
        let (first_offset, floor) = (checkpoint.first_offset.max(snapshot.first_offset), snapshot.kept.floor);
        let mut state = if snapshot.end() > checkpoint.end() { snapshot } else { checkpoint };
        state.first_offset = first_offset.min(state.next_offset);
        state.begin_at(floor);
        state
    }

    /// Moves past lost entries. The last of them is `last`, and their records end at `next_offset`.
    pub(crate) fn skip(&mut self, last: LogId, next_offset: u64) {
        (self.applied, self.next_offset) = (Some(last), next_offset);
        self.senders.allow_skip();
    }

    fn register(&mut self, index: u64) -> Outcome {
        while self.producers.len() >= MAX_PRODUCERS {
            let oldest = self.producers.iter().min_by_key(|(id, producer)| (producer.used, **id));
            let Some(oldest) = oldest.map(|(id, _)| *id) else { break };
            self.producers.remove(&oldest);
        }
        self.next_producer += 1;
        self.producers.insert(self.next_producer, Producer { used: index, ..Producer::default() });
        Outcome::Registered(self.next_producer)
    }

    fn put(&mut self, conditions: &[Pair], changes: Vec<Pair>) -> Outcome {
        if conditions.iter().any(|(name, value)| self.values.get(name) != value.as_ref()) {
            Outcome::Moved(None)
        } else if self.values.change(changes) {
            Outcome::Done
        } else {
            let most = values::MOST_BYTES >> 20;
            Outcome::Refused(format!("the named values of the log would exceed {most} MiB. Remove some"))
        }
    }

    /// The index after the last applied entry.
    pub(crate) fn end(&self) -> u64 {
        self.applied.map_or(0, |applied| applied.index().saturating_add(1))
    }

    /// A new log with one producer.
    #[cfg(test)]
    pub(crate) fn with_producer(id: u64) -> State {
        State { producers: BTreeMap::from([(id, Producer::default())]), ..State::default() }
    }

    /// Checks whether a write is new, or was already appended.
    pub(crate) fn known(&self, producer: u64, number: u64) -> Known {
        let Some(producer) = self.producers.get(&producer) else {
            return Known::Unknown;
        };
        match producer.answers.get(&number) {
            Some(first) => Known::Applied(*first),
            None if number < producer.confirmed => Known::Unknown,
            None if number >= producer.confirmed.saturating_add(2 * MAX_UNCONFIRMED) => Known::TooMany,
            None => Known::New,
        }
    }

    fn version(&self) -> u8 {
        if !self.transactions.producers().is_empty() {
            VERSION
        } else if self.kept.policy.is_some_and(|policy| policy.active.is_some()) {
            8
        } else if self.catalogue.is_placing() || !self.ages.0.is_empty() {
            7
        } else if self.kept.is_used() {
            6
        } else if self.senders.has_times() {
            5
        } else if self.retention_version > 0 {
            4
        } else if !self.senders.is_empty() || self.latest.is_some() || !self.values.is_empty() {
            3
        } else {
            1 + u8::from(self.retention.is_some() || !self.catalogue.deletions.is_empty())
        }
    }

    pub(crate) fn encode(&self) -> Vec<u8> {
        let version = self.version();
        let mut bytes = vec![version];
        put_log_id(&mut bytes, self.applied.as_ref());
        put_log_id(&mut bytes, self.membership.log_id().as_ref());
        put_membership(&mut bytes, self.membership.membership());
        bytes.put_u64(self.first_offset);
        bytes.put_u64(self.next_offset);
        bytes.put_u64(self.next_producer);
        bytes.put_u32(length(self.producers.len()));
        for (id, producer) in &self.producers {
            bytes.put_u64(*id);
            bytes.put_u64(producer.used);
            bytes.put_u64(producer.confirmed);
            bytes.put_u32(length(producer.answers.len()));
            for (number, first) in &producer.answers {
                bytes.put_u64(*number);
                bytes.put_u64(*first);
            }
        }
        bytes.put_u32(length(self.consumers.len()));
        for (name, position) in &self.consumers {
            bytes.put_bytes(name.as_bytes());
            bytes.put_u64(*position);
        }
        self.catalogue.encode(&mut bytes);
        if version > 1 {
            put_retention(&mut bytes, self.retention);
            bytes.put_u32(length(self.catalogue.deletions.len()));
            for (name, count) in self.catalogue.deletions.iter() {
                bytes.put_bytes(name.as_bytes());
                bytes.put_u64(*count);
            }
        }
        if version > 2 {
            self.senders.encode(&mut bytes);
            bytes.put_option(self.latest.map(i64::cast_unsigned));
            self.values.encode(&mut bytes);
        }
        if version > 3 {
            bytes.put_u64(self.retention_version);
        }
        if version > 5 {
            self.kept.encode(&mut bytes);
            bytes.put_u8(self.senders.has_times().into());
        }
        if self.senders.has_times() {
            self.senders.encode_times(&mut bytes);
        }
        if version > 6 {
            self.catalogue.encode_placements(&mut bytes);
            self.ages.encode(&mut bytes);
        }
        if version > 8 {
            self.transactions.encode(&mut bytes);
        }
        bytes
    }

    pub(crate) fn decode(bytes: Bytes) -> Result<State, Malformed> {
        let mut reader = Reader::new(bytes);
        let version = reader.u8()?;
        if !(1..=VERSION).contains(&version) {
            return Err(Malformed("state: a newer version of Stonelog wrote it. Upgrade this node"));
        }
        let applied = log_id(&mut reader)?;
        let changed = log_id(&mut reader)?;
        let mut state = State {
            applied,
            membership: Stored::new(changed, membership(&mut reader)?),
            first_offset: reader.u64()?,
            next_offset: reader.u64()?,
            next_producer: reader.u64()?,
            ..State::default()
        };
        for _ in 0..reader.count(28)? {
            let id = reader.u64()?;
            let mut producer =
                Producer { used: reader.u64()?, confirmed: reader.u64()?, ..Producer::default() };
            for _ in 0..reader.count(16)? {
                producer.answers.insert(reader.u64()?, reader.u64()?);
            }
            state.producers.insert(id, producer);
        }
        for _ in 0..reader.count(12)? {
            state.consumers.insert(reader.string()?, reader.u64()?);
        }
        state.catalogue = Catalogue::decode(&mut reader)?;
        if version > 1 {
            state.retention = retention(&mut reader)?;
            for _ in 0..reader.count(12)? {
                Arc::make_mut(&mut state.catalogue.deletions).insert(reader.string()?, reader.u64()?);
            }
        }
        if version > 2 {
            state.senders = Senders::decode(&mut reader)?;
            state.latest = reader.option()?.map(u64::cast_signed);
            state.values = Values::decode(&mut reader)?;
        }
        if version > 3 {
            state.retention_version = reader.u64()?;
        }
        if version > 5 {
            state.kept = Kept::decode(&mut reader)?;
        }
        if version == 5 || (version > 5 && reader.flag()?) {
            state.senders.decode_times(&mut reader)?;
        }
        if version > 6 {
            state.catalogue.decode_placements(&mut reader)?;
            state.ages = Ages::decode(&mut reader)?;
        }
        if version > 8 {
            state.transactions = Transactions::decode(&mut reader)?;
        }
        reader.end()?;
        Ok(state)
    }
}
