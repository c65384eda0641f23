//! The replicated state of one log: the result of applying all its entries.
//!
//! [`State::apply`] is a pure function of the state and the next entry. Invariant: all nodes that
//! applied the same entries have the same state. To keep this invariant, the module uses no clock,
//! no random numbers, and no disk.

mod encoding;

use std::collections::BTreeMap;
use std::ops::Range;

use bytes::Bytes;
use openraft::entry::RaftEntry;
use openraft::{EntryPayload, StoredMembership as Stored};

pub(crate) use crate::format::catalogue::{Catalogue, Member};
use crate::format::codec::Malformed;
use crate::format::entry::Entry;
use crate::format::ids::{LogId, StoredMembership};
use crate::format::operation::{Cleanup, Operation};
pub(crate) use crate::format::outcome::Outcome;
use crate::format::parts::ages::Ages;
use crate::format::parts::kept::{Floor, Kept};
use crate::format::parts::restating::{Part, Restating};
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
    pub(crate) restating: Restating,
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
                    Operation::RestatePart(part) => self.add_part(*part).map_err(|error| error.to_string()),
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
        self.transactions.aborted.trim(self.front());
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
            Operation::LiftLimit => {
                self.values.lift_limit();
                Outcome::Done
            }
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

    fn add_part(&mut self, part: Part) -> Result<Outcome, Malformed> {
        self.restating.add(part).map_or(Ok(Outcome::Done), |whole| self.restate(whole))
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
        if conditions.iter().any(|(name, value)| self.values.get(name) != *value) {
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

    /// About the size of the parts of the encoding that have no limit.
    pub(crate) fn growing_bytes(&self) -> usize {
        self.values.size().stored + self.transactions.aborted.stored_bytes()
    }

    /// Whether only members with the level of large states can read it.
    pub(crate) fn is_large(&self) -> bool {
        self.values.is_unlimited() || self.transactions.aborted.has_blocks() || !self.restating.is_empty()
    }
}
