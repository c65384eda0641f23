//! What nodes tell each other so that a damaged node can heal, and the encoding of these messages.
//!
//! Invariant: a change of the encoding needs a new protocol version.

use std::collections::BTreeSet;

use bytes::Bytes;

use crate::format::codec::{Malformed, Put, Reader, length};
use crate::format::entry::{Entry, HEADER_BYTES};
use crate::format::ids::{LogId, Vote, decode_vote, encode_vote, log_id, put_log_id};

/// A moment in the life of a data directory. A node saves a generation before it announces it. So
/// a directory that does not know an announced generation is an older copy.
#[derive(Debug, Clone, Copy, Default, PartialEq, Eq)]
pub(crate) struct Generation {
    /// The random id of the run that saved the generation.
    pub(crate) run: u64,
    pub(crate) counter: u64,
}

impl Generation {
    pub(crate) fn encode(self, bytes: &mut Vec<u8>) {
        bytes.put_u64(self.run);
        bytes.put_u64(self.counter);
    }

    pub(crate) fn decode(reader: &mut Reader) -> Result<Generation, Malformed> {
        Ok(Generation { run: reader.u64()?, counter: reader.u64()? })
    }
}

/// What the sender of a `Hello` remembers about the receiver.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(crate) struct Remembered {
    /// The receiver's raft id. Another node may have taken over the address.
    pub(crate) raft: u64,
    pub(crate) starts: u64,
    pub(crate) run: u64,
    /// The counter is 0 if the receiver has announced no generation.
    pub(crate) generation: Generation,
}

impl Remembered {
    pub(crate) fn encode(&self, bytes: &mut Vec<u8>) {
        bytes.put_u64(self.raft);
        bytes.put_u64(self.starts);
        bytes.put_u64(self.run);
        self.generation.encode(bytes);
    }

    pub(crate) fn decode(reader: &mut Reader) -> Result<Remembered, Malformed> {
        let (raft, starts, run) = (reader.u64()?, reader.u64()?, reader.u64()?);
        Ok(Remembered { raft, starts, run, generation: Generation::decode(reader)? })
    }
}

/// A question that a node answers from its files, even while the log does not run.
#[derive(Debug, Clone, PartialEq, Eq)]
pub(crate) enum Question {
    /// Asks for a [`Report`].
    Report,
    /// Asks for the entries `start..end`, as they are in a log that contains the entry `anchor`.
    /// The sender knows that the entries below the index `committed` are committed.
    Entries { start: u64, end: u64, anchor: LogId, committed: u64 },
    /// Asks for a snapshot that covers the entries below this index. Their records are truncated.
    Snapshot { end: u64 },
    /// The leader with this vote says that the receiver no longer has an entry that it
    /// acknowledged.
    Lost { vote: Vote, entry: LogId },
    /// The sender has saved this generation. It concerns no log.
    Announce(Generation),
}

/// What a node has, and what it once had, of one log.
#[derive(Debug, Clone, Default, PartialEq, Eq)]
pub(crate) struct Report {
    /// The random id of the node's run.
    pub(crate) run: u64,
    pub(crate) vote: Option<Vote>,
    /// The last entry in the node's log. It is durable.
    pub(crate) held: Option<LogId>,
    /// The last entry that the node may have acknowledged.
    pub(crate) claimed: Option<LogId>,
    /// The last entry that the node knows to be committed.
    pub(crate) committed: Option<LogId>,
    /// Whether the node has lost data, and cannot tell how much.
    pub(crate) blind: bool,
    /// Each set of voters that may be in force. Empty if the node knows none.
    pub(crate) voters: Vec<BTreeSet<u64>>,
    /// The raft ids that the catalogue lists as removed or replaced.
    pub(crate) removed: BTreeSet<u64>,
    /// The records below this offset are truncated.
    pub(crate) first_offset: u64,
}

/// The answer to a [`Question`].
#[derive(Debug, Clone)]
pub(crate) enum Told {
    Report(Box<Report>),
    /// Consecutive entries, at least one.
    Entries(Vec<Entry>),
    /// An encoded `State`. As an answer to `Entries`, it means that the entries are purged.
    Snapshot(Bytes),
    /// The node has lost nothing, and its log does not contain the anchor.
    Lacking,
    /// The node has taken note.
    Noted,
}

const REPORT: u8 = 1;
const ENTRIES: u8 = 2;
const SNAPSHOT: u8 = 3;
const LOST: u8 = 4;
const ANNOUNCE: u8 = 5;
const LACKING: u8 = 6;
const NOTED: u8 = 7;

pub(crate) fn put_some_vote(bytes: &mut Vec<u8>, vote: Option<&Vote>) {
    bytes.put_u8(u8::from(vote.is_some()));
    bytes.extend(vote.map(encode_vote).unwrap_or_default());
}

pub(crate) fn some_vote(reader: &mut Reader) -> Result<Option<Vote>, Malformed> {
    if reader.flag()? { decode_vote(reader).map(Some) } else { Ok(None) }
}

fn entry_id(reader: &mut Reader) -> Result<LogId, Malformed> {
    log_id(reader)?.ok_or(Malformed("question: it names no entry"))
}

impl Question {
    pub(crate) fn encode(&self, bytes: &mut Vec<u8>) {
        match self {
            Question::Report => bytes.put_u8(REPORT),
            Question::Entries { start, end, anchor, committed } => {
                bytes.put_u8(ENTRIES);
                bytes.put_u64(*start);
                bytes.put_u64(*end);
                put_log_id(bytes, Some(anchor));
                bytes.put_u64(*committed);
            }
            Question::Snapshot { end } => {
                bytes.put_u8(SNAPSHOT);
                bytes.put_u64(*end);
            }
            Question::Lost { vote, entry } => {
                bytes.put_u8(LOST);
                bytes.extend(encode_vote(vote));
                put_log_id(bytes, Some(entry));
            }
            Question::Announce(generation) => {
                bytes.put_u8(ANNOUNCE);
                generation.encode(bytes);
            }
        }
    }

    pub(crate) fn decode(reader: &mut Reader) -> Result<Question, Malformed> {
        Ok(match reader.u8()? {
            REPORT => Question::Report,
            ENTRIES => Question::Entries {
                start: reader.u64()?,
                end: reader.u64()?,
                anchor: entry_id(reader)?,
                committed: reader.u64()?,
            },
            SNAPSHOT => Question::Snapshot { end: reader.u64()? },
            LOST => Question::Lost { vote: decode_vote(reader)?, entry: entry_id(reader)? },
            ANNOUNCE => Question::Announce(Generation::decode(reader)?),
            _ => return Err(Malformed("question: its kind is unknown")),
        })
    }
}

impl Report {
    fn encode(&self, bytes: &mut Vec<u8>) {
        bytes.put_u64(self.run);
        put_some_vote(bytes, self.vote.as_ref());
        for id in [&self.held, &self.claimed, &self.committed] {
            put_log_id(bytes, id.as_ref());
        }
        bytes.put_u8(u8::from(self.blind));
        bytes.put_u32(length(self.voters.len()));
        for voters in self.voters.iter().chain([&self.removed]) {
            bytes.put_u32(length(voters.len()));
            voters.iter().for_each(|voter| bytes.put_u64(*voter));
        }
        bytes.put_u64(self.first_offset);
    }

    fn decode(reader: &mut Reader) -> Result<Report, Malformed> {
        let set = |reader: &mut Reader| -> Result<BTreeSet<u64>, Malformed> {
            (0..reader.count(8)?).map(|_| reader.u64()).collect()
        };
        Ok(Report {
            run: reader.u64()?,
            vote: some_vote(reader)?,
            held: log_id(reader)?,
            claimed: log_id(reader)?,
            committed: log_id(reader)?,
            blind: reader.flag()?,
            voters: (0..reader.count(4)?).map(|_| set(reader)).collect::<Result<_, Malformed>>()?,
            removed: set(reader)?,
            first_offset: reader.u64()?,
        })
    }
}

impl Told {
    pub(crate) fn encode(&self, bytes: &mut Vec<u8>) {
        match self {
            Told::Report(report) => {
                bytes.put_u8(REPORT);
                report.encode(bytes);
            }
            Told::Entries(entries) => {
                bytes.put_u8(ENTRIES);
                bytes.put_u64(entries.first().map_or(0, |first| first.log_id.index()));
                bytes.put_u32(length(entries.len()));
                entries.iter().for_each(|entry| bytes.put_bytes(&entry.encode()));
            }
            Told::Snapshot(state) => {
                bytes.put_u8(SNAPSHOT);
                bytes.put_bytes(state);
            }
            Told::Lacking => bytes.put_u8(LACKING),
            Told::Noted => bytes.put_u8(NOTED),
        }
    }

    pub(crate) fn decode(reader: &mut Reader) -> Result<Told, Malformed> {
        Ok(match reader.u8()? {
            REPORT => Told::Report(Box::new(Report::decode(reader)?)),
            ENTRIES => {
                let first = reader.u64()?;
                let indexes = first..first.saturating_add(reader.count(HEADER_BYTES)? as u64);
                let entries = indexes.map(|index| Entry::decode(index, reader.bytes()?));
                Told::Entries(entries.collect::<Result<_, Malformed>>()?)
            }
            SNAPSHOT => Told::Snapshot(reader.bytes()?),
            LACKING => Told::Lacking,
            NOTED => Told::Noted,
            _ => return Err(Malformed("answer: its kind is unknown")),
        })
    }
}
