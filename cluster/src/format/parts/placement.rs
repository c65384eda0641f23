//! Where the copies of a placed log are, and the operations that change this.
//!
//! Invariant: only `Arrive` takes a node out of the holders, and it sets the floor in the same step. So
//! a node that has dropped a log finds a floor when the log returns.

use std::collections::{BTreeMap, BTreeSet};
use std::sync::Arc;

use crate::format::codec::{Malformed, Put, Reader, length};
use crate::format::ids::{LogId, log_id, put_log_id};
use crate::format::parts::values::LARGE_STATES_LEVEL;

/// The format level from which logs can be placed.
pub const PLACEMENT_LEVEL: u32 = 7;
/// The most logs that one node can hold.
pub(crate) const MAX_LOGS: u32 = 4096;

/// The most logs of a node with this format level, unless it has named its limit.
pub(crate) fn most_logs_at(level: u32) -> u32 {
    if level >= LARGE_STATES_LEVEL { MAX_LOGS } else { 1024 }
}

/// The placed logs, by their keys. All other logs are on every member.
pub(crate) type Placements = Arc<BTreeMap<String, Arc<Placement>>>;

/// Where a log should be.
#[derive(Debug, Clone, Default, PartialEq, Eq)]
pub(crate) struct Wish {
    /// The number of copies, if there are that many nodes.
    pub(crate) factor: u32,
    /// Whether a user has chosen the nodes.
    pub(crate) is_pinned: bool,
    /// The raft ids of the voters. The first one should lead.
    pub(crate) nodes: Vec<u64>,
}

#[derive(Debug, Clone, Default, PartialEq, Eq)]
pub(crate) struct Placement {
    pub(crate) wish: Wish,
    /// During a move: the last wish that had come true.
    pub(crate) before: Option<Wish>,
    /// The nodes that may be members of the log. They keep their files.
    pub(crate) holders: BTreeSet<u64>,
    /// Rises with each change. An unplaced log has version 0.
    pub(crate) version: u64,
    /// A committed entry after which no former holder is a member.
    pub(crate) floor: Option<LogId>,
}

/// What the planner knows about a member.
#[derive(Debug, Clone, PartialEq, Eq)]
pub(crate) struct Site {
    /// Empty if the node has none.
    pub(crate) rack: String,
    pub(crate) most_logs: u32,
    /// Whether its logs move away, so that it can be removed.
    pub(crate) is_leaving: bool,
}

impl Default for Site {
    fn default() -> Site {
        Site { rack: String::new(), most_logs: MAX_LOGS, is_leaving: false }
    }
}

/// An operation of the catalogue that concerns placement.
#[derive(Debug, Clone, PartialEq, Eq)]
pub(crate) enum Spread {
    /// Only a proposal. The leader chooses nodes, if possible none to `avoid`, and appends `Create`.
    Choose {
        log: String,
        factor: u32,
        avoid: Vec<u64>,
    },
    /// Creates a placed log, unless the name exists.
    Create {
        log: String,
        wish: Wish,
    },
    /// Changes the wish, if the placement has this version.
    Place {
        key: String,
        version: u64,
        wish: Wish,
    },
    /// Ends a move, if the placement has this version.
    Arrive {
        key: String,
        version: u64,
        floor: LogId,
    },
    Describe {
        raft: u64,
        rack: String,
        most_logs: u32,
    },
    Drain {
        raft: u64,
        is_leaving: bool,
    },
    /// Puts all placed logs on one node, which begins a new cluster. Only offline tools write this.
    Gather {
        raft: u64,
    },
}

impl Wish {
    pub(crate) fn voters(&self) -> BTreeSet<u64> {
        self.nodes.iter().copied().collect()
    }

    fn encode(&self, bytes: &mut Vec<u8>) {
        bytes.put_u32(self.factor);
        bytes.put_u8(self.is_pinned.into());
        put_ids(bytes, self.nodes.iter());
    }

    fn decode(reader: &mut Reader) -> Result<Wish, Malformed> {
        Ok(Wish { factor: reader.u32()?, is_pinned: reader.flag()?, nodes: ids(reader)? })
    }
}

impl Placement {
    pub(crate) fn new(wish: Wish, version: u64) -> Placement {
        Placement { holders: wish.voters(), wish, before: None, version, floor: None }
    }

    /// Changes the wish. That begins a move, unless the nodes stay the same.
    pub(crate) fn aim_at(&mut self, wish: Wish) {
        self.holders.extend(&wish.nodes);
        let old = std::mem::replace(&mut self.wish, wish);
        if self.before.is_none() && old.voters() != self.wish.voters() {
            self.before = Some(old);
        }
        self.version = self.version.saturating_add(1);
    }

    pub(crate) fn arrive(&mut self, floor: LogId) {
        let settled = Placement::new(self.wish.clone(), self.version.saturating_add(1));
        *self = Placement { floor: Some(floor), ..settled };
    }

    /// The nodes that had a whole copy when the log last stood still.
    pub(crate) fn complete(&self) -> &[u64] {
        &self.before.as_ref().unwrap_or(&self.wish).nodes
    }

    pub(crate) fn is_complete_on(&self, raft: u64) -> bool {
        self.complete().contains(&raft)
    }

    pub(crate) fn encode(&self, bytes: &mut Vec<u8>) {
        self.wish.encode(bytes);
        bytes.put_u8(self.before.is_some().into());
        self.before.iter().for_each(|before| before.encode(bytes));
        put_ids(bytes, self.holders.iter());
        bytes.put_u64(self.version);
        put_log_id(bytes, self.floor.as_ref());
    }

    pub(crate) fn decode(reader: &mut Reader) -> Result<Placement, Malformed> {
        Ok(Placement {
            wish: Wish::decode(reader)?,
            before: reader.flag()?.then(|| Wish::decode(reader)).transpose()?,
            holders: ids(reader)?,
            version: reader.u64()?,
            floor: log_id(reader)?,
        })
    }
}

impl Site {
    pub(crate) fn encode(&self, bytes: &mut Vec<u8>) {
        bytes.put_bytes(self.rack.as_bytes());
        bytes.put_u32(self.most_logs);
        bytes.put_u8(self.is_leaving.into());
    }

    pub(crate) fn decode(reader: &mut Reader) -> Result<Site, Malformed> {
        Ok(Site { rack: reader.string()?, most_logs: reader.u32()?, is_leaving: reader.flag()? })
    }
}

const CHOOSE: u8 = 1;
const CREATE: u8 = 2;
const PLACE: u8 = 3;
const ARRIVE: u8 = 4;
const DESCRIBE: u8 = 5;
const DRAIN: u8 = 6;
const GATHER: u8 = 7;

impl Spread {
    pub(crate) fn encode(&self, bytes: &mut Vec<u8>) {
        let mut start = |kind, name: &str| {
            bytes.put_u8(kind);
            bytes.put_bytes(name.as_bytes());
        };
        match self {
            Spread::Choose { log, factor, avoid } => {
                start(CHOOSE, log);
                bytes.put_u32(*factor);
                put_ids(bytes, avoid.iter());
            }
            Spread::Create { log, wish } => {
                start(CREATE, log);
                wish.encode(bytes);
            }
            Spread::Place { key, version, wish } => {
                start(PLACE, key);
                bytes.put_u64(*version);
                wish.encode(bytes);
            }
            Spread::Arrive { key, version, floor } => {
                start(ARRIVE, key);
                bytes.put_u64(*version);
                put_log_id(bytes, Some(floor));
            }
            Spread::Describe { raft, rack, most_logs } => {
                start(DESCRIBE, rack);
                bytes.put_u64(*raft);
                bytes.put_u32(*most_logs);
            }
            Spread::Drain { raft, is_leaving } => {
                start(DRAIN, "");
                bytes.put_u64(*raft);
                bytes.put_u8((*is_leaving).into());
            }
            Spread::Gather { raft } => {
                start(GATHER, "");
                bytes.put_u64(*raft);
            }
        }
    }

    pub(crate) fn decode(reader: &mut Reader) -> Result<Spread, Malformed> {
        let (kind, name) = (reader.u8()?, reader.string()?);
        Ok(match kind {
            CHOOSE => Spread::Choose { log: name, factor: reader.u32()?, avoid: ids(reader)? },
            CREATE => Spread::Create { log: name, wish: Wish::decode(reader)? },
            PLACE => Spread::Place { key: name, version: reader.u64()?, wish: Wish::decode(reader)? },
            ARRIVE => Spread::Arrive {
                key: name,
                version: reader.u64()?,
                floor: log_id(reader)?.ok_or(Malformed("end of a move: it has no floor"))?,
            },
            DESCRIBE => Spread::Describe { raft: reader.u64()?, rack: name, most_logs: reader.u32()? },
            DRAIN => Spread::Drain { raft: reader.u64()?, is_leaving: reader.flag()? },
            GATHER => Spread::Gather { raft: reader.u64()? },
            _ => return Err(Malformed("operation: a newer version of Stonelog wrote it. Upgrade this node")),
        })
    }
}

pub(crate) fn put_ids<'a>(bytes: &mut Vec<u8>, ids: impl ExactSizeIterator<Item = &'a u64>) {
    bytes.put_u32(length(ids.len()));
    ids.for_each(|id| bytes.put_u64(*id));
}

pub(crate) fn ids<T: FromIterator<u64>>(reader: &mut Reader) -> Result<T, Malformed> {
    (0..reader.count(8)?).map(|_| reader.u64()).collect()
}
