//! Defines and encodes the operations that change the replicated state.
//!
//! Invariant: the encoding of an operation never changes. A new kind of operation gets a new tag
//! and a new format version ([`Operation::level`]). The leader appends an operation only if every
//! member can read the operation's format version.

use std::time::Duration;

use bytes::Bytes;

use crate::format::codec::{Malformed, Put, Reader};
use crate::format::parts::ages::Ages;
use crate::format::parts::kept::{COMPACTION_LEVEL, Keep, level_of, policy, put_policy};
use crate::format::parts::placement::{PLACEMENT_LEVEL, Spread};
use crate::format::parts::restating::Part;
use crate::format::parts::senders::Sequence;
use crate::format::parts::transactions::{Begin, End, TRANSACTIONS_LEVEL};
use crate::format::parts::values::{LARGE_STATES_LEVEL, Pair, pairs, put_pairs};
use crate::support::compaction::Compaction;
use crate::support::retention::{Limits, Retention};

/// The highest encoding level (format version) that this build can read. Raise the level when you
/// add a kind of operation or change the entry format. The catalogue stores each member's level, so
/// that leaders write only what all members can read.
pub(crate) const LEVEL: u32 = LARGE_STATES_LEVEL;

/// An operation that changes the replicated state.
#[derive(Debug, Clone, PartialEq, Eq)]
pub(crate) enum Operation {
    /// Appends records. `number` is the sequence number of this write. The producer has already
    /// received an answer for every write with a number below `confirmed`.
    Write { producer: u64, number: u64, confirmed: u64, records: u32 },
    /// Registers a new producer.
    Register,
    /// Moves a consumer to `position`, if its current position is `expected`.
    Commit { consumer: String, expected: Option<u64>, position: u64 },
    /// Removes a consumer.
    Forget { consumer: String },
    /// Removes the records below `offset`.
    TruncateFront { offset: u64 },
    /// Initializes the catalogue of a new cluster. `size` is the number of members that must join
    /// before logs can be created.
    Found { size: u32 },
    /// Adds a member, or changes the address of a member. For a replacement node, the field
    /// `replaces` contains the old member's raft id.
    Join { member: u64, raft: u64, address: String, level: u32, replaces: Option<u64> },
    /// Removes the member with this raft id. A replacement node always gets a new raft id, so a
    /// delayed `Leave` cannot remove the replacement by mistake.
    Leave { raft: u64 },
    /// Creates a log on all members.
    Create { log: String },
    /// Deletes the log with this key on all members.
    Delete { log: String },
    /// Sets the log's own retention limits, or removes them.
    Retain { retention: Option<Retention> },
    /// Like `Retain`, if the limits still have this `version`. Raises the version by one.
    RetainIf { version: u64, retention: Option<Retention> },
    /// Appends records with attributes. In an entry, `latest` is the highest timestamp of the log up
    /// to these records. In a proposal, it is the highest of these records.
    Send { sequence: Option<Sequence>, records: u32, latest: Option<i64> },
    /// Changes named values, if each of the `conditions` is a current value.
    Put { conditions: Vec<Pair>, changes: Vec<Pair> },
    /// A placeholder for an entry that a repair has given up. It owns the offsets of `records`
    /// records, but has none. It is the only operation of its entry.
    Lost { records: u32 },
    /// Replaces the state, except for the members and the next offset. A repair ends with this.
    Restate { state: Bytes },
    /// Like `Send`, but the records are one Kafka batch. `unpacked` limits their size, after
    /// decompression and also as the records of a `Send`.
    Kafka { sequence: Option<Sequence>, records: u32, latest: Option<i64>, unpacked: u32 },
    /// The leader's time, in milliseconds since the Unix epoch. It decides which senders are forgotten.
    Clock { millis: u64 },
    /// Sets the log's compaction, or ends it. Raises the version of the limits by one.
    Compact(Box<Cleanup>),
    /// Appends survivors of compaction again. They have their old offsets, so it counts no records.
    Keep(Box<Keep>),
    /// Changes where logs are.
    Spread(Box<Spread>),
    /// Notes when the entries were written, before a new member copies them.
    Ages(Ages),
    /// The next operation is a batch of this transaction.
    Begin(Box<Begin>),
    /// Ends a transaction. The leader adds the marker, as the next operation.
    End(Box<End>),
    /// From now on, the named values have no limit. Earlier entries still replay under the old one.
    LiftLimit,
    /// Like `Restate`, in several entries.
    RestatePart(Box<Part>),
}

/// A policy, and perhaps the fields of a `RetainIf`. Then both change, or neither.
pub(crate) type Cleanup = (Option<Compaction>, Option<(u64, Option<Retention>)>);

const LOST: u8 = 15;
const RESTATE: u8 = 16;
const KAFKA: u8 = 17;
const CLOCK: u8 = 18;
const COMPACT: u8 = 19;
pub(crate) const KEEP: u8 = 20;
const SPREAD: u8 = 21;
const AGES: u8 = 22;
/// It has the fields of `COMPACT`. With this tag, an older release asks for an upgrade.
const COMPACT_WITH_ACTIVE: u8 = 23;
const BEGIN: u8 = 24;
const END: u8 = 25;
const LIFT_LIMIT: u8 = 26;
const RESTATE_PART: u8 = 27;

const WRITE: u8 = 1;
const REGISTER: u8 = 2;
const COMMIT: u8 = 3;
const FORGET: u8 = 4;
const TRUNCATE_FRONT: u8 = 5;
const FOUND: u8 = 6;
const JOIN: u8 = 7;
const LEAVE: u8 = 8;
const CREATE: u8 = 9;
const DELETE: u8 = 10;
const RETAIN: u8 = 11;
const SEND: u8 = 12;
const PUT: u8 = 13;
const RETAIN_IF: u8 = 14;

impl Operation {
    /// The number of records that the operation appends.
    pub(crate) fn records(&self) -> u32 {
        match self {
            Operation::Write { records, .. }
            | Operation::Send { records, .. }
            | Operation::Kafka { records, .. }
            | Operation::Lost { records } => *records,
            _ => 0,
        }
    }

    /// The number of lengths that the operation has in its entry.
    pub(crate) fn payloads(&self) -> u32 {
        match self {
            Operation::Kafka { .. } => 1,
            Operation::Keep(keep) => keep.runs,
            _ => self.records(),
        }
    }

    /// The format version that a node must support to read this operation. See [`LEVEL`].
    pub(crate) fn level(&self) -> u32 {
        match self {
            Operation::Lost { .. } | Operation::Restate { .. } => 4,
            Operation::Write { .. }
            | Operation::Register
            | Operation::Commit { .. }
            | Operation::Forget { .. }
            | Operation::TruncateFront { .. }
            | Operation::Found { .. }
            | Operation::Join { .. }
            | Operation::Leave { .. }
            | Operation::Create { .. } => 1,
            Operation::Delete { .. } | Operation::Retain { .. } => 2,
            Operation::Send { .. } | Operation::Put { .. } => 3,
            Operation::RetainIf { .. } => 4,
            Operation::Kafka { .. } | Operation::Clock { .. } => 5,
            Operation::Compact(cleanup) => level_of(cleanup.0),
            Operation::Keep(_) => COMPACTION_LEVEL,
            Operation::Spread(_) | Operation::Ages(_) => PLACEMENT_LEVEL,
            Operation::Begin(_) | Operation::End(_) => TRANSACTIONS_LEVEL,
            Operation::LiftLimit | Operation::RestatePart(_) => LARGE_STATES_LEVEL,
        }
    }

    /// Whether the operation may use the reserved space when the disk is full. Only operations that
    /// free disk space, change the membership or end a transaction may use all of it. Named values may
    /// use a part, until the reserve `is_low`.
    pub(crate) fn may_use_reserve(&self, is_low: bool) -> bool {
        if let Operation::Put { conditions, changes } = self {
            // A conditional change may be the first step of a deletion.
            return !is_low || !conditions.is_empty() || changes.iter().all(|(_, value)| value.is_none());
        }
        if let Operation::Spread(spread) = self {
            return !matches!(**spread, Spread::Choose { .. } | Spread::Create { .. });
        }
        matches!(
            self,
            Operation::TruncateFront { .. }
                | Operation::Forget { .. }
                | Operation::Found { .. }
                | Operation::Join { .. }
                | Operation::Leave { .. }
                | Operation::Delete { .. }
                | Operation::Retain { .. }
                | Operation::RetainIf { .. }
                | Operation::Compact(_)
                | Operation::Ages(_)
                | Operation::End(_)
                | Operation::LiftLimit
        )
    }

    /// Changes the sequence number of a write, to simulate a bug in retries. Only tests use this
    /// function (see `Rule::SameNumber`).
    pub(crate) fn renumber(&mut self) {
        if let Operation::Write { number, .. } = self {
            *number += 500;
        }
    }

    pub(crate) fn encode(&self, bytes: &mut Vec<u8>) {
        match self {
            Operation::Write { producer, number, confirmed, records } => {
                bytes.put_u8(WRITE);
                bytes.put_u64(*producer);
                bytes.put_u64(*number);
                bytes.put_u64(*confirmed);
                bytes.put_u32(*records);
            }
            Operation::Register => bytes.put_u8(REGISTER),
            Operation::Lost { records } => tagged(bytes, LOST).put_u32(*records),
            Operation::Restate { state } => put_tagged(bytes, RESTATE, state),
            Operation::Commit { consumer, expected, position } => {
                bytes.put_u8(COMMIT);
                bytes.put_bytes(consumer.as_bytes());
                bytes.put_option(*expected);
                bytes.put_u64(*position);
            }
            Operation::Forget { consumer } => put_tagged(bytes, FORGET, consumer.as_bytes()),
            Operation::TruncateFront { offset } => put_number(bytes, TRUNCATE_FRONT, *offset),
            Operation::Found { size } => tagged(bytes, FOUND).put_u32(*size),
            Operation::Join { member, raft, address, level, replaces } => {
                bytes.put_u8(JOIN);
                bytes.put_u64(*member);
                bytes.put_u64(*raft);
                bytes.put_bytes(address.as_bytes());
                bytes.put_u32(*level);
                bytes.put_option(*replaces);
            }
            Operation::Leave { raft } => put_number(bytes, LEAVE, *raft),
            Operation::Create { log } => put_tagged(bytes, CREATE, log.as_bytes()),
            Operation::Delete { log } => put_tagged(bytes, DELETE, log.as_bytes()),
            Operation::Retain { retention } => {
                bytes.put_u8(RETAIN);
                put_retention(bytes, *retention);
            }
            Operation::RetainIf { version, retention } => {
                bytes.put_u8(RETAIN_IF);
                bytes.put_u64(*version);
                put_retention(bytes, *retention);
            }
            Operation::Send { sequence, records, latest } => {
                put_send(bytes, SEND, *sequence, *records, *latest)
            }
            Operation::Kafka { sequence, records, latest, unpacked } => {
                put_send(bytes, KAFKA, *sequence, *records, *latest);
                bytes.put_u32(*unpacked);
            }
            Operation::Clock { millis } => put_number(bytes, CLOCK, *millis),
            Operation::Compact(cleanup) => put_cleanup(bytes, cleanup),
            Operation::Keep(keep) => keep.encode(tagged(bytes, KEEP)),
            Operation::Spread(spread) => spread.encode(tagged(bytes, SPREAD)),
            Operation::Ages(ages) => ages.encode(tagged(bytes, AGES)),
            Operation::Begin(begin) => begin.encode(tagged(bytes, BEGIN)),
            Operation::End(end) => end.encode(tagged(bytes, END)),
            Operation::Put { conditions, changes } => {
                bytes.put_u8(PUT);
                put_pairs(bytes, conditions);
                put_pairs(bytes, changes);
            }
            Operation::LiftLimit => bytes.put_u8(LIFT_LIMIT),
            Operation::RestatePart(part) => part.encode(tagged(bytes, RESTATE_PART)),
        }
    }

    pub(crate) fn decode(reader: &mut Reader) -> Result<Operation, Malformed> {
        Ok(match reader.u8()? {
            WRITE => Operation::Write {
                producer: reader.u64()?,
                number: reader.u64()?,
                confirmed: reader.u64()?,
                records: reader.u32()?,
            },
            REGISTER => Operation::Register,
            LOST => Operation::Lost { records: reader.u32()? },
            RESTATE => Operation::Restate { state: reader.bytes()? },
            COMMIT => Operation::Commit {
                consumer: reader.string()?,
                expected: reader.option()?,
                position: reader.u64()?,
            },
            FORGET => Operation::Forget { consumer: reader.string()? },
            TRUNCATE_FRONT => Operation::TruncateFront { offset: reader.u64()? },
            FOUND => Operation::Found { size: reader.u32()? },
            JOIN => Operation::Join {
                member: reader.u64()?,
                raft: reader.u64()?,
                address: reader.string()?,
                level: reader.u32()?,
                replaces: reader.option()?,
            },
            LEAVE => Operation::Leave { raft: reader.u64()? },
            CREATE => Operation::Create { log: reader.string()? },
            DELETE => Operation::Delete { log: reader.string()? },
            RETAIN => Operation::Retain { retention: retention(reader)? },
            RETAIN_IF => Operation::RetainIf { version: reader.u64()?, retention: retention(reader)? },
            SEND => Operation::Send {
                records: reader.u32()?,
                latest: reader.option()?.map(u64::cast_signed),
                sequence: sequence(reader)?,
            },
            KAFKA => Operation::Kafka {
                records: reader.u32()?,
                latest: reader.option()?.map(u64::cast_signed),
                sequence: sequence(reader)?,
                unpacked: reader.u32()?,
            },
            CLOCK => Operation::Clock { millis: reader.u64()? },
            COMPACT | COMPACT_WITH_ACTIVE => Operation::Compact(Box::new(cleanup(reader)?)),
            KEEP => Operation::Keep(Box::new(Keep::decode(reader)?)),
            SPREAD => Spread::decode(reader)?.into(),
            AGES => Operation::Ages(Ages::decode(reader)?),
            BEGIN => Operation::Begin(Box::new(Begin::decode(reader)?)),
            END => Operation::End(Box::new(End::decode(reader)?)),
            LIFT_LIMIT => Operation::LiftLimit,
            RESTATE_PART => Operation::RestatePart(Box::new(Part::decode(reader)?)),
            PUT => Operation::Put { conditions: pairs(reader)?, changes: pairs(reader)? },
            _ => return Err(Malformed("operation: a newer version of Stonelog wrote it. Upgrade this node")),
        })
    }
}

impl From<Spread> for Operation {
    fn from(spread: Spread) -> Operation {
        Operation::Spread(Box::new(spread))
    }
}

fn tagged(bytes: &mut Vec<u8>, tag: u8) -> &mut Vec<u8> {
    bytes.put_u8(tag);
    bytes
}

fn put_cleanup(bytes: &mut Vec<u8>, (policy, limits): &Cleanup) {
    let tag = if level_of(*policy) > COMPACTION_LEVEL { COMPACT_WITH_ACTIVE } else { COMPACT };
    put_policy(tagged(bytes, tag), *policy);
    bytes.put_option(limits.map(|(version, _)| version));
    limits.iter().for_each(|(_, retention)| put_retention(bytes, *retention));
}

fn cleanup(reader: &mut Reader) -> Result<Cleanup, Malformed> {
    let (policy, version) = (policy(reader)?, reader.option()?);
    Ok((policy, version.map(|version| Ok((version, retention(reader)?))).transpose()?))
}

fn put_tagged(bytes: &mut Vec<u8>, tag: u8, field: &[u8]) {
    bytes.put_u8(tag);
    bytes.put_bytes(field);
}

fn put_number(bytes: &mut Vec<u8>, tag: u8, field: u64) {
    bytes.put_u8(tag);
    bytes.put_u64(field);
}

fn sequence(reader: &mut Reader) -> Result<Option<Sequence>, Malformed> {
    let Some(sender) = reader.option()? else { return Ok(None) };
    Ok(Some(Sequence { sender, epoch: reader.u32()?, first: reader.u32()? }))
}

fn put_send(bytes: &mut Vec<u8>, tag: u8, sequence: Option<Sequence>, records: u32, latest: Option<i64>) {
    bytes.put_u8(tag);
    bytes.put_u32(records);
    bytes.put_option(latest.map(i64::cast_unsigned));
    bytes.put_option(sequence.map(|sequence| sequence.sender));
    if let Some(sequence) = sequence {
        bytes.put_u32(sequence.epoch);
        bytes.put_u32(sequence.first);
    }
}

pub(crate) fn put_retention(bytes: &mut Vec<u8>, retention: Option<Retention>) {
    bytes.put_u8(u8::from(retention.is_some()));
    for limits in retention.into_iter().flat_map(|retention| [retention.usual, retention.held]) {
        bytes.put_option(limits.bytes);
        bytes.put_option(limits.age.map(|age| u64::try_from(age.as_nanos()).unwrap_or(u64::MAX)));
        bytes.put_option(limits.records);
    }
}

pub(crate) fn retention(reader: &mut Reader) -> Result<Option<Retention>, Malformed> {
    let limits = |reader: &mut Reader| {
        let (bytes, age) = (reader.option()?, reader.option()?.map(Duration::from_nanos));
        Ok(Limits { bytes, age, records: reader.option()? })
    };
    Ok(if reader.flag()? { Some(Retention { usual: limits(reader)?, held: limits(reader)? }) } else { None })
}
