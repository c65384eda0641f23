//! What a node asks another one because logs are placed, and the encoding of the answers.
//!
//! Invariant: a change of the encoding needs a new protocol version.

use std::collections::BTreeMap;
use std::ops::Range;

use bytes::Bytes;

use crate::format::codec::{Malformed, Put, Reader, length};
use crate::format::operation::{put_retention, retention};
use crate::format::parts::kept::{policy, put_policy};
use crate::format::parts::transactions::{Aborted, Outcomes};
use crate::support::compaction::Compaction;
use crate::support::retention::Retention;

#[derive(Debug, Clone, PartialEq, Eq)]
pub(crate) enum Inquiry {
    /// Asks for the term of each placed log that the node leads.
    Leads,
    /// Asks how many more bytes the node can take, and for the size of each log there.
    Usage,
    /// Reads from a copy that has reached `seen`.
    Read { seen: Reached, query: Query },
    /// The kind and the bytes of a message of `archive`.
    Archive(u8, Bytes),
}

/// How far a copy of a log has come.
#[derive(Debug, Clone, Copy, Default, PartialEq, Eq)]
pub(crate) struct Reached {
    pub(crate) first_offset: u64,
    pub(crate) next_offset: u64,
    /// The index after the last applied entry.
    pub(crate) end: u64,
}

impl Reached {
    pub(crate) fn offsets(self) -> Range<u64> {
        self.first_offset..self.next_offset
    }

    /// What has reached both.
    pub(crate) fn and(self, other: Reached) -> Reached {
        Reached {
            first_offset: self.first_offset.max(other.first_offset),
            next_offset: self.next_offset.max(other.next_offset),
            end: self.end.max(other.end),
        }
    }
}

/// A read. Each stands for a method of `ReplicatedLog`.
#[derive(Debug, Clone, PartialEq, Eq)]
pub(crate) enum Query {
    /// Waits until the copy has come this far.
    Reach(Reached),
    Latest,
    Record(u64),
    Records {
        offset: u64,
        bytes: u64,
    },
    Consumer(String),
    Limits,
    TermAt(u64),
    EndOfTerm(u64),
    ByTime(i64),
    Newest,
    /// Only a reader that has met a transaction asks this, so all members know it.
    Outcomes(Range<u64>),
}

/// The answer to [`Query::Limits`].
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(crate) struct OwnLimits {
    pub(crate) version: u64,
    pub(crate) retention: Option<Retention>,
    pub(crate) compaction: Option<Compaction>,
}

/// A number for each log, by its key.
pub(crate) type ByLog = BTreeMap<String, u64>;

/// A part of an inquiry or of its answer.
pub(crate) trait Wire: Sized {
    fn put(&self, bytes: &mut Vec<u8>);

    fn take(reader: &mut Reader) -> Result<Self, Malformed>;

    fn encoded(&self) -> Bytes {
        let mut bytes = Vec::new();
        self.put(&mut bytes);
        bytes.into()
    }

    fn decoded(bytes: Bytes) -> Result<Self, Malformed> {
        let mut reader = Reader::new(bytes);
        let value = Self::take(&mut reader)?;
        reader.end().map(|()| value)
    }
}

impl Wire for u64 {
    fn put(&self, bytes: &mut Vec<u8>) {
        bytes.put_u64(*self);
    }

    fn take(reader: &mut Reader) -> Result<u64, Malformed> {
        reader.u64()
    }
}

impl<A: Wire, B: Wire> Wire for (A, B) {
    fn put(&self, bytes: &mut Vec<u8>) {
        self.0.put(bytes);
        self.1.put(bytes);
    }

    fn take(reader: &mut Reader) -> Result<(A, B), Malformed> {
        Ok((A::take(reader)?, B::take(reader)?))
    }
}

impl<T: Wire> Wire for Option<T> {
    fn put(&self, bytes: &mut Vec<u8>) {
        bytes.put_u8(self.is_some().into());
        self.iter().for_each(|value| value.put(bytes));
    }

    fn take(reader: &mut Reader) -> Result<Option<T>, Malformed> {
        reader.flag()?.then(|| T::take(reader)).transpose()
    }
}

impl<T: Wire> Wire for Vec<T> {
    fn put(&self, bytes: &mut Vec<u8>) {
        bytes.put_u32(length(self.len()));
        self.iter().for_each(|value| value.put(bytes));
    }

    fn take(reader: &mut Reader) -> Result<Vec<T>, Malformed> {
        (0..reader.count(4)?).map(|_| T::take(reader)).collect()
    }
}

impl Wire for Outcomes {
    fn put(&self, bytes: &mut Vec<u8>) {
        (self.offsets.start, self.offsets.end).put(bytes);
        bytes.put_u32(length(self.aborted.len()));
        self.aborted.iter().for_each(|aborted| aborted.encode(bytes));
    }

    fn take(reader: &mut Reader) -> Result<Outcomes, Malformed> {
        let offsets = reader.u64()?..reader.u64()?;
        let aborted = (0..reader.count(25)?).map(|_| Aborted::decode(reader)).collect::<Result<_, _>>()?;
        Ok(Outcomes { offsets, aborted })
    }
}

impl<T: Wire> Wire for BTreeMap<String, T> {
    fn put(&self, bytes: &mut Vec<u8>) {
        bytes.put_u32(length(self.len()));
        for (key, value) in self {
            key.put(bytes);
            value.put(bytes);
        }
    }

    fn take(reader: &mut Reader) -> Result<Self, Malformed> {
        (0..reader.count(5)?).map(|_| Wire::take(reader)).collect::<Result<BTreeMap<String, T>, _>>()
    }
}

impl Wire for u32 {
    fn put(&self, bytes: &mut Vec<u8>) {
        bytes.put_u32(*self);
    }

    fn take(reader: &mut Reader) -> Result<u32, Malformed> {
        reader.u32()
    }
}

impl Wire for bool {
    fn put(&self, bytes: &mut Vec<u8>) {
        bytes.put_u8((*self).into());
    }

    fn take(reader: &mut Reader) -> Result<bool, Malformed> {
        reader.flag()
    }
}

impl Wire for String {
    fn put(&self, bytes: &mut Vec<u8>) {
        bytes.put_bytes(self.as_bytes());
    }

    fn take(reader: &mut Reader) -> Result<String, Malformed> {
        reader.string()
    }
}

impl Wire for Reached {
    fn put(&self, bytes: &mut Vec<u8>) {
        [self.first_offset, self.next_offset, self.end].iter().for_each(|number| number.put(bytes));
    }

    fn take(reader: &mut Reader) -> Result<Reached, Malformed> {
        Ok(Reached { first_offset: reader.u64()?, next_offset: reader.u64()?, end: reader.u64()? })
    }
}

impl Wire for OwnLimits {
    fn put(&self, bytes: &mut Vec<u8>) {
        bytes.put_u64(self.version);
        put_retention(bytes, self.retention);
        put_policy(bytes, self.compaction);
    }

    fn take(reader: &mut Reader) -> Result<OwnLimits, Malformed> {
        Ok(OwnLimits { version: reader.u64()?, retention: retention(reader)?, compaction: policy(reader)? })
    }
}

impl Wire for Query {
    fn put(&self, bytes: &mut Vec<u8>) {
        let mut start = |kind, number: Option<u64>| {
            bytes.put_u8(kind);
            number.iter().for_each(|number| number.put(bytes));
        };
        match self {
            Query::Reach(wanted) => {
                start(1, None);
                wanted.put(bytes);
            }
            Query::Latest => start(2, None),
            Query::Record(offset) => start(3, Some(*offset)),
            Query::Records { offset, bytes: most } => {
                start(4, Some(*offset));
                most.put(bytes);
            }
            Query::Consumer(name) => {
                start(5, None);
                bytes.put_bytes(name.as_bytes());
            }
            Query::Limits => start(6, None),
            Query::TermAt(offset) => start(7, Some(*offset)),
            Query::EndOfTerm(term) => start(8, Some(*term)),
            Query::ByTime(time) => start(9, Some(time.cast_unsigned())),
            Query::Newest => start(10, None),
            Query::Outcomes(offsets) => {
                start(11, Some(offsets.start));
                offsets.end.put(bytes);
            }
        }
    }

    fn take(reader: &mut Reader) -> Result<Query, Malformed> {
        Ok(match reader.u8()? {
            1 => Query::Reach(Reached::take(reader)?),
            2 => Query::Latest,
            3 => Query::Record(reader.u64()?),
            4 => Query::Records { offset: reader.u64()?, bytes: reader.u64()? },
            5 => Query::Consumer(reader.string()?),
            6 => Query::Limits,
            7 => Query::TermAt(reader.u64()?),
            8 => Query::EndOfTerm(reader.u64()?),
            9 => Query::ByTime(reader.u64()?.cast_signed()),
            10 => Query::Newest,
            11 => Query::Outcomes(reader.u64()?..reader.u64()?),
            _ => return Err(Malformed("read: its kind is unknown")),
        })
    }
}

impl Wire for Inquiry {
    fn put(&self, bytes: &mut Vec<u8>) {
        match self {
            Inquiry::Leads => bytes.put_u8(1),
            Inquiry::Usage => bytes.put_u8(2),
            Inquiry::Archive(kind, message) => {
                bytes.extend([4, *kind]);
                bytes.put_bytes(message);
            }
            Inquiry::Read { seen, query } => {
                bytes.put_u8(3);
                seen.put(bytes);
                query.put(bytes);
            }
        }
    }

    fn take(reader: &mut Reader) -> Result<Inquiry, Malformed> {
        Ok(match reader.u8()? {
            1 => Inquiry::Leads,
            2 => Inquiry::Usage,
            3 => Inquiry::Read { seen: Reached::take(reader)?, query: Query::take(reader)? },
            4 => Inquiry::Archive(reader.u8()?, reader.bytes()?),
            _ => return Err(Malformed("inquiry: its kind is unknown")),
        })
    }
}
