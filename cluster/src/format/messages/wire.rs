//! The messages between nodes, and their encoding.
//!
//! A connection begins with a [`Hello`] from each side. Then the client sends requests, and the
//! server answers them. Invariant: if the bytes are invalid, the decoder returns [`Malformed`] and
//! has no side effects.

use bytes::Bytes;
use openraft::raft::{AppendEntriesRequest, TransferLeaderRequest, VoteRequest, VoteResponse};

use crate::format::codec::{Malformed, Put, Reader, length};
use crate::format::entry::Entry;
use crate::format::ids::{LogId, Vote, decode_vote, encode_vote, log_id, put_log_id};
use crate::format::messages::appended::Appended;
use crate::format::messages::comparison::Comparison;
use crate::format::messages::health::{Question, Remembered, Told};
use crate::format::messages::inquiry::{Inquiry, Wire};
use crate::format::messages::pulse::{Mark, Pulse};
use crate::format::messages::refusal::Refusal;
use crate::format::operation::{LEVEL, Operation};
use crate::format::parts::senders::Misfit;
use crate::format::parts::transactions::Enlisted;
use crate::format::payloads::Payloads;
use crate::format::state::Outcome;
use crate::format::types::Types;

/// The first bytes of every connection.
const MAGIC: u64 = u64::from_le_bytes(*b"STONECLU");
/// The protocol version of this build, and of each release since 0.1.5. A node refuses a peer with a lower
/// one. A peer with a higher one must speak this version, or refuse the node.
pub(crate) const PROTOCOL: u32 = 8;

/// The first message on a connection. It identifies the sender.
#[derive(Debug, Clone, PartialEq, Eq)]
pub(crate) struct Hello {
    pub(crate) protocol: u32,
    /// The cluster's identity. `None` if the node has not joined a cluster yet.
    pub(crate) cluster: Option<u128>,
    /// The configured id.
    pub(crate) member: u64,
    /// The sender's raft id. Each data directory has its own raft id.
    pub(crate) raft: u64,
    /// How many times a node has started with this data directory.
    pub(crate) starts: u64,
    /// A random id that changes at each start. It distinguishes two nodes that run from copies of
    /// the same data directory.
    pub(crate) run: u64,
    /// The address that other nodes use to connect to the sender.
    pub(crate) address: String,
    /// The reason why the connection is rejected.
    pub(crate) refusal: Option<Refusal>,
    /// Lets the receiver find out whether it runs on an old copy of its data directory.
    pub(crate) remembered: Option<Remembered>,
    /// The highest format level that the sender can read.
    pub(crate) level: u32,
}

impl Hello {
    /// The answer for a stranger. It says nothing about the cluster.
    pub(crate) fn refusing(raft: u64, why: Refusal) -> Hello {
        Hello {
            protocol: PROTOCOL,
            cluster: None,
            member: 0,
            raft,
            starts: 0,
            run: 0,
            address: String::new(),
            refusal: Some(why),
            remembered: None,
            level: LEVEL,
        }
    }

    pub(crate) fn encode(&self) -> Vec<u8> {
        let mut bytes = Vec::new();
        bytes.put_u64(MAGIC);
        bytes.put_u32(self.protocol);
        bytes.put_u8(u8::from(self.cluster.is_some()));
        bytes.put_u128(self.cluster.unwrap_or_default());
        bytes.put_u64(self.member);
        bytes.put_u64(self.raft);
        bytes.put_u64(self.starts);
        bytes.put_u64(self.run);
        bytes.put_bytes(self.address.as_bytes());
        bytes.put_bytes(self.refusal.as_ref().map(Refusal::to_string).unwrap_or_default().as_bytes());
        bytes.put_u8(u8::from(self.remembered.is_some()));
        if let Some(remembered) = &self.remembered {
            remembered.encode(&mut bytes);
        }
        bytes.put_u32(self.level);
        bytes.put_u32(crc32fast::hash(&bytes));
        bytes
    }

    /// Of an older protocol, this reads only the fields that all versions have. They name the node to refuse.
    pub(crate) fn decode(bytes: Bytes) -> Result<Hello, Malformed> {
        let mut reader = Reader::new(bytes.clone());
        if reader.u64()? != MAGIC {
            return Err(Malformed("greeting: this is not a node of a Stonelog cluster"));
        }
        let protocol = reader.u32()?;
        let joined = reader.flag()?;
        let cluster = reader.u128()?;
        let mut hello = Hello {
            protocol,
            cluster: joined.then_some(cluster),
            member: reader.u64()?,
            raft: reader.u64()?,
            starts: reader.u64()?,
            run: reader.u64()?,
            address: reader.string()?,
            refusal: Refusal::parse(reader.string()?),
            remembered: None,
            level: 0,
        };
        // No release has had protocol 0, so that number is damage, which the checksum shows.
        if (1..PROTOCOL).contains(&protocol) {
            return Ok(hello);
        }
        if reader.flag()? {
            hello.remembered = Some(Remembered::decode(&mut reader)?);
        }
        hello.level = reader.u32()?;
        // A later protocol version may add fields, but the checksum stays last.
        let is_whole = |(rest, sum): (&[u8], &[u8; 4])| crc32fast::hash(rest).to_le_bytes() == *sum;
        if !bytes.split_last_chunk().is_some_and(is_whole) {
            return Err(Malformed("greeting: checksum mismatch"));
        }
        Ok(hello)
    }
}

/// The error for a request that a later protocol version has added.
pub(crate) const UNKNOWN_REQUEST: Malformed = Malformed("request: its kind is unknown");

/// A request to another node.
#[derive(Debug, Clone)]
pub(crate) enum Request {
    /// Asks for a vote. `pre` marks a pre-vote, which only asks whether the node would vote.
    /// `is_transfer` says that a leader has asked the candidate to take over. Which leader is not sent.
    Vote { log: String, pre: bool, is_transfer: bool, request: VoteRequest<Types> },
    /// Entries, or a heartbeat.
    Append { log: String, request: AppendEntriesRequest<Types> },
    /// A snapshot of the replicated state. The leader sends a snapshot if a follower needs entries
    /// that the leader has already deleted.
    Snapshot { log: String, vote: Vote, state: Bytes },
    /// The leader transfers its leadership.
    Transfer { log: String, request: TransferLeaderRequest<Types> },
    /// An operation for the leader.
    Propose { log: String, proposal: Proposed },
    /// Asks the leader for the Raft read index. Every acknowledged record is in an entry below that
    /// index.
    ReadIndex { log: String },
    /// A question that healing needs.
    Ask { log: String, question: Question },
    /// Asks for a [`Pulse`]. The sender has seen the receiver at this mark.
    Ping { since: Mark },
    /// The leader asks a follower to park the log at this vote and last index.
    Park { log: String, at: (Vote, Option<u64>), mark: Mark },
    /// Asks the leader of these logs which members are in sync.
    InSync { logs: Vec<String> },
    /// A question that placement needs.
    Inquire { log: String, inquiry: Inquiry },
    /// Asks for the state of the node and of each copy there. `survey` encodes the answer. A node that
    /// does not know a kind of request keeps the connection, but not for a new kind of [`Inquiry`].
    Survey,
    /// Compares the copies of a log. A node before 0.1.10 refuses it, and is asked again until it is upgraded.
    Compare { log: String, comparison: Comparison },
}

/// An operation for the leader.
#[derive(Debug, Clone)]
pub(crate) struct Proposed {
    pub(crate) operation: Operation,
    pub(crate) records: Payloads,
    /// The records are appended only if the log's next offset equals this value. In the catalogue, a log
    /// is created only in this epoch of its name, and deleted only after this many claims.
    pub(crate) expected: Option<u64>,
    /// What to do if the leader's queue is full: wait (`true`), or answer `Busy` (`false`).
    pub(crate) wait: bool,
    /// Only the leader of this term may append the operation. This field and the next ones are for
    /// attempts on the leader itself, and are never sent.
    pub(crate) term: Option<u64>,
    /// Whether an unknown sender may begin with any number.
    pub(crate) resumes: bool,
    pub(crate) compress: bool,
    /// Set for the batch of a transaction.
    pub(crate) enlisted: Option<Enlisted>,
}

impl Proposed {
    /// Creates a proposal that contains an operation but no records.
    pub(crate) fn alone(operation: Operation) -> Proposed {
        let records = Payloads::default();
        Proposed {
            operation,
            records,
            expected: None,
            wait: true,
            term: None,
            resumes: false,
            compress: false,
            enlisted: None,
        }
    }
}

/// The answer to a [`Request`].
#[derive(Debug, Clone)]
pub(crate) enum Reply {
    Vote(VoteResponse<Types>),
    Append {
        response: Appended,
        full: bool,
    },
    Snapshot(Vote),
    Transferred,
    Answer(Answer),
    /// Before the requesting node reads records, it must apply all entries below this index.
    ReadIndex(u64),
    /// The node could not process the request. The request had no effect.
    Failed(String),
    /// This node's disk is full. The request had no effect.
    NoSpace,
    Told(Told),
    Pulse(Pulse),
    Parked,
    /// The member ids for each log of the request. None at all for a log that the node does not lead.
    InSync(Vec<Vec<u64>>),
    /// The answer to an [`Inquiry`], a survey or a [`Comparison`]. The sender of that knows its type.
    Found(Bytes),
}

/// The leader's answer to an operation.
#[derive(Debug, Clone, PartialEq, Eq)]
pub(crate) enum Answer {
    Outcome(Outcome),
    /// This node is not the leader, and nothing was appended. The field is the leader's id, or
    /// `None` if the leader is unknown.
    NotLeader(Option<u64>),
    /// The expected offset was wrong, so nothing was appended. The field is the log's actual next
    /// offset.
    Unexpected(u64),
    /// The cluster no longer remembers this producer. So the leader cannot tell whether it has
    /// already appended this write.
    UnknownProducer,
    /// Nothing was appended, because too many operations are waiting.
    Busy,
    /// Nothing was appended, because a member's disk is full.
    NoSpace,
    /// Nothing was appended, because of the numbers of the records. No other node gets this answer.
    Misfit(Misfit),
    /// The operation may have been appended.
    Lost,
}

const VOTE: u8 = 1;
const PRE_VOTE: u8 = 2;
const APPEND: u8 = 3;
const SNAPSHOT: u8 = 4;
const TRANSFER: u8 = 5;
const PROPOSE: u8 = 6;
const READ_INDEX: u8 = 7;
const ASK: u8 = 10;
const PING: u8 = 11;
const PARK: u8 = 12;
const IN_SYNC: u8 = 13;
const INQUIRE: u8 = 14;
const SURVEY: u8 = 15;
const COMPARE: u8 = 16;

impl Request {
    pub(crate) fn log(&self) -> &str {
        match self {
            Request::Vote { log, .. }
            | Request::Append { log, .. }
            | Request::Snapshot { log, .. }
            | Request::Transfer { log, .. }
            | Request::Propose { log, .. }
            | Request::Ask { log, .. }
            | Request::Park { log, .. }
            | Request::Inquire { log, .. }
            | Request::Compare { log, .. }
            | Request::ReadIndex { log } => log,
            Request::Ping { .. } | Request::InSync { .. } | Request::Survey => "",
        }
    }

    #[cfg(test)]
    pub(crate) fn encode(&self) -> Vec<u8> {
        self.parts().concat()
    }

    /// The encoding. A large entry is a part of its own, so it needs no copy.
    pub(crate) fn parts(&self) -> Vec<Bytes> {
        let (mut parts, mut bytes) = (Vec::new(), Vec::with_capacity(128));
        let start = |bytes: &mut Vec<u8>, kind| {
            bytes.put_u8(kind);
            bytes.put_bytes(self.log().as_bytes());
        };
        match self {
            Request::Vote { pre, is_transfer, request, .. } => {
                start(&mut bytes, if *pre { PRE_VOTE } else { VOTE });
                put_vote(&mut bytes, &request.vote);
                put_log_id(&mut bytes, request.last_log_id.as_ref());
                bytes.put_u8(u8::from(*is_transfer));
            }
            Request::Append { request, .. } => {
                start(&mut bytes, APPEND);
                put_vote(&mut bytes, &request.vote);
                put_log_id(&mut bytes, request.prev_log_id.as_ref());
                put_log_id(&mut bytes, request.leader_commit.as_ref());
                bytes.put_u32(length(request.entries.len()));
                if let Some(first) = request.entries.first() {
                    bytes.put_u64(first.log_id.index());
                }
                request.entries.iter().for_each(|entry| put_entry(&mut parts, &mut bytes, entry));
            }
            Request::Snapshot { vote, state, .. } => {
                start(&mut bytes, SNAPSHOT);
                put_vote(&mut bytes, vote);
                bytes.put_bytes(state);
            }
            Request::Transfer { request, .. } => {
                start(&mut bytes, TRANSFER);
                put_vote(&mut bytes, request.from_leader());
                bytes.put_u64(*request.to_node_id());
                put_log_id(&mut bytes, request.last_log_id());
            }
            Request::Propose { proposal, .. } => {
                bytes.reserve(128 + proposal.records.bytes());
                start(&mut bytes, PROPOSE);
                put_proposal(&mut bytes, proposal);
            }
            Request::ReadIndex { .. } => start(&mut bytes, READ_INDEX),
            Request::Survey => start(&mut bytes, SURVEY),
            Request::Ask { question, .. } => {
                start(&mut bytes, ASK);
                question.encode(&mut bytes);
            }
            Request::Ping { since } => {
                start(&mut bytes, PING);
                since.encode(&mut bytes);
            }
            Request::Park { at: (vote, last), mark, .. } => {
                start(&mut bytes, PARK);
                put_vote(&mut bytes, vote);
                bytes.put_option(*last);
                mark.encode(&mut bytes);
            }
            Request::InSync { logs } => {
                start(&mut bytes, IN_SYNC);
                put_list(&mut bytes, logs, |bytes, log| bytes.put_bytes(log.as_bytes()));
            }
            Request::Inquire { inquiry, .. } => {
                start(&mut bytes, INQUIRE);
                inquiry.put(&mut bytes);
            }
            Request::Compare { comparison, .. } => {
                start(&mut bytes, COMPARE);
                comparison.put(&mut bytes);
            }
        }
        parts.push(bytes.into());
        parts
    }

    pub(crate) fn decode(bytes: Bytes) -> Result<Request, Malformed> {
        let mut reader = Reader::new(bytes);
        let kind = reader.u8()?;
        let log = reader.string()?;
        let request = match kind {
            VOTE | PRE_VOTE => {
                let request = VoteRequest::new(vote(&mut reader)?, log_id(&mut reader)?);
                Request::Vote { log, pre: kind == PRE_VOTE, is_transfer: reader.flag()?, request }
            }
            APPEND => {
                let vote = vote(&mut reader)?;
                let prev_log_id = log_id(&mut reader)?;
                let leader_commit = log_id(&mut reader)?;
                let entries = entries(&mut reader, prev_log_id.as_ref())?;
                Request::Append {
                    log,
                    request: AppendEntriesRequest { vote, prev_log_id, entries, leader_commit },
                }
            }
            SNAPSHOT => Request::Snapshot { log, vote: vote(&mut reader)?, state: reader.bytes()? },
            TRANSFER => {
                let (from, to) = (vote(&mut reader)?, reader.u64()?);
                Request::Transfer { log, request: TransferLeaderRequest::new(from, to, log_id(&mut reader)?) }
            }
            PROPOSE => {
                let operation = Operation::decode(&mut reader)?;
                let (expected, wait) = (reader.option()?, reader.flag()?);
                let records =
                    (0..reader.count(4)?).map(|_| reader.bytes()).collect::<Result<Vec<_>, Malformed>>()?;
                if operation.records() as usize != records.len() {
                    return Err(Malformed("proposal: the number of records does not match the operation"));
                }
                let records = Payloads::of(&records);
                Request::Propose {
                    log,
                    proposal: Proposed { records, expected, wait, ..Proposed::alone(operation) },
                }
            }
            READ_INDEX => Request::ReadIndex { log },
            ASK => Request::Ask { log, question: Question::decode(&mut reader)? },
            PING => Request::Ping { since: Mark::decode(&mut reader)? },
            PARK => Request::Park {
                log,
                at: (vote(&mut reader)?, reader.option()?),
                mark: Mark::decode(&mut reader)?,
            },
            IN_SYNC => Request::InSync { logs: list(&mut reader, 4, Reader::string)? },
            INQUIRE => Request::Inquire { log, inquiry: Inquiry::take(&mut reader)? },
            SURVEY => Request::Survey,
            COMPARE => Request::Compare { log, comparison: Comparison::take(&mut reader)? },
            _ => return Err(UNKNOWN_REQUEST),
        };
        reader.end()?;
        Ok(request)
    }
}

fn put_proposal(bytes: &mut Vec<u8>, proposal: &Proposed) {
    proposal.operation.encode(bytes);
    bytes.put_option(proposal.expected);
    bytes.put_u8(u8::from(proposal.wait));
    bytes.put_u32(proposal.records.count());
    for record in proposal.records.iter() {
        bytes.put_bytes(record);
    }
}

/// Appends an entry to the encoding that has `parts`, and then `bytes`.
fn put_entry(parts: &mut Vec<Bytes>, bytes: &mut Vec<u8>, entry: &Entry) {
    const COPIED_BYTES: usize = 4 << 10;
    if entry.bytes() < COPIED_BYTES {
        return entry.put(bytes);
    }
    let encoded = entry.encoded();
    bytes.put_u32(length(encoded.len()));
    parts.extend([std::mem::take(bytes).into(), encoded]);
}

/// Decodes the entries of a request. The `openraft` crate needs consecutive entries that begin
/// right after `previous`. This function rejects any other sequence.
fn entries(reader: &mut Reader, previous: Option<&LogId>) -> Result<Vec<Entry>, Malformed> {
    let count = reader.count(crate::format::entry::HEADER_BYTES)?;
    if count == 0 {
        return Ok(Vec::new());
    }
    let first = reader.u64()?;
    if first != previous.map_or(0, |previous| previous.index().saturating_add(1)) {
        return Err(Malformed("entries: the first entry has an unexpected index"));
    }
    (first..first.saturating_add(count as u64)).map(|index| Entry::decode(index, reader.bytes()?)).collect()
}

const FAILED: u8 = 0;
const ANSWER: u8 = 8;
const NO_SPACE: u8 = 9;

impl Reply {
    pub(crate) fn encode(&self) -> Vec<u8> {
        let mut bytes = Vec::new();
        match self {
            Reply::Vote(response) => {
                bytes.put_u8(VOTE);
                put_vote(&mut bytes, &response.vote);
                bytes.put_u8(u8::from(response.vote_granted));
                put_log_id(&mut bytes, response.last_log_id.as_ref());
            }
            Reply::Append { response, full } => {
                bytes.put_u8(APPEND);
                bytes.put_u8(u8::from(*full));
                match response {
                    Appended::Success => bytes.put_u8(0),
                    Appended::Conflict => bytes.put_u8(2),
                    Appended::HigherVote(vote) => {
                        bytes.put_u8(3);
                        put_vote(&mut bytes, vote);
                    }
                }
            }
            Reply::Snapshot(vote) => {
                bytes.put_u8(SNAPSHOT);
                put_vote(&mut bytes, vote);
            }
            Reply::Transferred => bytes.put_u8(TRANSFER),
            Reply::Answer(answer) => {
                bytes.put_u8(ANSWER);
                answer.encode(&mut bytes);
            }
            Reply::ReadIndex(end) => {
                bytes.put_u8(READ_INDEX);
                bytes.put_u64(*end);
            }
            Reply::Failed(why) => {
                bytes.put_u8(FAILED);
                bytes.put_bytes(why.as_bytes());
            }
            Reply::NoSpace => bytes.put_u8(NO_SPACE),
            Reply::Told(told) => {
                bytes.put_u8(ASK);
                told.encode(&mut bytes);
            }
            Reply::Pulse(pulse) => {
                bytes.put_u8(PING);
                pulse.encode(&mut bytes);
            }
            Reply::Parked => bytes.put_u8(PARK),
            Reply::Found(found) => {
                bytes.put_u8(INQUIRE);
                bytes.put_bytes(found);
            }
            Reply::InSync(lists) => {
                bytes.put_u8(IN_SYNC);
                put_list(&mut bytes, lists, |bytes, ids| {
                    put_list(bytes, ids, |bytes, id| bytes.put_u64(*id))
                });
            }
        }
        bytes
    }

    pub(crate) fn decode(bytes: Bytes) -> Result<Reply, Malformed> {
        let mut reader = Reader::new(bytes);
        let reply = match reader.u8()? {
            VOTE => {
                let (vote, granted) = (vote(&mut reader)?, reader.flag()?);
                Reply::Vote(VoteResponse { vote, vote_granted: granted, last_log_id: log_id(&mut reader)? })
            }
            APPEND => {
                let full = reader.flag()?;
                let response = match reader.u8()? {
                    0 => Appended::Success,
                    // No release has sent 1.
                    2 => Appended::Conflict,
                    3 => Appended::HigherVote(vote(&mut reader)?),
                    _ => return Err(Malformed("reply to entries")),
                };
                Reply::Append { response, full }
            }
            SNAPSHOT => Reply::Snapshot(vote(&mut reader)?),
            TRANSFER => Reply::Transferred,
            ANSWER => Reply::Answer(Answer::decode(&mut reader)?),
            READ_INDEX => Reply::ReadIndex(reader.u64()?),
            FAILED => Reply::Failed(reader.string()?),
            NO_SPACE => Reply::NoSpace,
            ASK => Reply::Told(Told::decode(&mut reader)?),
            PING => Reply::Pulse(Pulse::decode(&mut reader)?),
            PARK => Reply::Parked,
            INQUIRE => Reply::Found(reader.bytes()?),
            IN_SYNC => Reply::InSync(list(&mut reader, 4, |reader| list(reader, 8, Reader::u64))?),
            _ => return Err(Malformed("reply: its kind is unknown")),
        };
        reader.end()?;
        Ok(reply)
    }
}

impl Answer {
    fn encode(&self, bytes: &mut Vec<u8>) {
        match self {
            Answer::Outcome(outcome) => {
                bytes.put_u8(0);
                outcome.encode(bytes);
            }
            Answer::NotLeader(leader) => {
                bytes.put_u8(1);
                bytes.put_option(*leader);
            }
            Answer::Unexpected(next) => {
                bytes.put_u8(2);
                bytes.put_u64(*next);
            }
            Answer::UnknownProducer => bytes.put_u8(3),
            Answer::Busy => bytes.put_u8(4),
            Answer::NoSpace => bytes.put_u8(5),
            Answer::Lost | Answer::Misfit(_) => bytes.put_u8(6),
        }
    }

    fn decode(reader: &mut Reader) -> Result<Answer, Malformed> {
        Ok(match reader.u8()? {
            0 => Answer::Outcome(Outcome::decode(reader)?),
            1 => Answer::NotLeader(reader.option()?),
            2 => Answer::Unexpected(reader.u64()?),
            3 => Answer::UnknownProducer,
            4 => Answer::Busy,
            5 => Answer::NoSpace,
            6 => Answer::Lost,
            _ => return Err(Malformed("answer: its kind is unknown")),
        })
    }
}

fn put_list<T>(bytes: &mut Vec<u8>, items: &[T], put: impl Fn(&mut Vec<u8>, &T)) {
    bytes.put_u32(length(items.len()));
    items.iter().for_each(|item| put(bytes, item));
}

/// Reads a list whose items have at least `least` bytes.
fn list<T>(
    reader: &mut Reader,
    least: usize,
    item: impl Fn(&mut Reader) -> Result<T, Malformed>,
) -> Result<Vec<T>, Malformed> {
    (0..reader.count(least)?).map(|_| item(reader)).collect()
}

fn put_vote(bytes: &mut Vec<u8>, vote: &Vote) {
    bytes.extend_from_slice(&encode_vote(vote));
}

fn vote(reader: &mut Reader) -> Result<Vote, Malformed> {
    decode_vote(reader)
}
