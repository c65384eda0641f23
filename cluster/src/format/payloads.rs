//! The bytes of the records of one append, and the attributes that a record can begin with.
//!
//! Invariant: only a record of an `Operation::Send` has attributes. They come before its value:
//!
//! ```text
//! flags u8 | timestamp i64, if flag 1 | key, if flag 2 | headers, if flag 8 | value
//! ```
//!
//! Flag 4 says that the value is null. A key is a length (u32) and bytes. So are the headers
//! together, and within them each name and each value. A null value has the length `u32::MAX`.

use bytes::Bytes;

use crate::format::codec::{Malformed, Put, length};

const TIMESTAMP: u8 = 1;
const KEY: u8 = 2;
const NULL: u8 = 4;
const HEADERS: u8 = 8;

/// A name, and a value that can be null.
pub(crate) type Header<'a> = (&'a [u8], Option<&'a [u8]>);

/// Records, as an entry stores them. Clones share the bytes.
#[derive(Debug, Clone, Default)]
pub(crate) struct Payloads {
    /// A u32 for each record, or one for a whole Kafka batch.
    pub(crate) lengths: Bytes,
    pub(crate) data: Bytes,
}

impl Payloads {
    pub(crate) fn of<R: AsRef<[u8]>>(records: &[R]) -> Payloads {
        let mut lengths = Vec::with_capacity(records.len() * 4);
        let mut data = Vec::with_capacity(records.iter().map(|record| record.as_ref().len()).sum());
        for record in records.iter().map(AsRef::as_ref) {
            lengths.put_u32(length(record.len()));
            data.extend_from_slice(record);
        }
        Payloads { lengths: lengths.into(), data: data.into() }
    }

    /// One payload, without a copy.
    pub(crate) fn one(data: Bytes) -> Payloads {
        Payloads { lengths: Bytes::copy_from_slice(&length(data.len()).to_le_bytes()), data }
    }

    pub(crate) fn count(&self) -> u32 {
        length(self.lengths.len() / 4)
    }

    /// Takes the first `count` payloads.
    pub(crate) fn split_to(&mut self, count: u32) -> Result<Payloads, Malformed> {
        let lengths = self.lengths.get(..(count as usize).saturating_mul(4));
        let size = |all: &[u8]| all.as_chunks().0.iter().map(|it| u32::from_le_bytes(*it) as usize).sum();
        let size: usize = lengths.map_or(usize::MAX, size);
        if size > self.data.len() {
            return Err(Malformed("entry: it has too few records"));
        }
        Ok(Payloads { lengths: self.lengths.split_to(count as usize * 4), data: self.data.split_to(size) })
    }

    /// The size in an entry.
    pub(crate) fn bytes(&self) -> usize {
        self.lengths.len() + self.data.len()
    }

    /// The records. Ends early if the lengths do not fit the data.
    pub(crate) fn iter(&self) -> impl Iterator<Item = &[u8]> {
        let mut rest = &self.data[..];
        let lengths = self.lengths.as_chunks().0.iter();
        lengths.map_while(move |length| rest.split_off(..u32::from_le_bytes(*length) as usize))
    }
}

/// The attributes of one record.
#[derive(Debug, Clone, Copy, Default, PartialEq, Eq)]
pub(crate) struct Attributes<'a> {
    pub(crate) timestamp: Option<i64>,
    pub(crate) key: Option<&'a [u8]>,
    pub(crate) is_null: bool,
    headers: &'a [u8],
}

fn field<'a>(rest: &mut &'a [u8]) -> Option<Option<&'a [u8]>> {
    match u32::from_le_bytes(*rest.split_off(..4)?.first_chunk()?) {
        u32::MAX => Some(None),
        length => rest.split_off(..length as usize).map(Some),
    }
}

impl<'a> Attributes<'a> {
    /// Splits a record into its attributes and its value.
    #[inline]
    pub(crate) fn decode(mut rest: &'a [u8]) -> Option<(Attributes<'a>, &'a [u8])> {
        let flags = *rest.split_off_first().filter(|flags| **flags < HEADERS * 2)?;
        let mut attributes = Attributes { is_null: flags & NULL != 0, ..Attributes::default() };
        if flags & TIMESTAMP != 0 {
            attributes.timestamp = Some(i64::from_le_bytes(*rest.split_off(..8)?.first_chunk()?));
        }
        if flags & KEY != 0 {
            attributes.key = field(&mut rest)?;
        }
        if flags & HEADERS != 0 {
            attributes.headers = field(&mut rest)??;
        }
        Some((attributes, rest))
    }

    pub(crate) fn headers(self) -> impl Iterator<Item = Header<'a>> + Clone {
        let mut rest = self.headers;
        std::iter::from_fn(move || Some((field(&mut rest)??, field(&mut rest)?)))
    }
}

/// Appends a record with attributes to `data`.
pub(crate) fn put_record(
    data: &mut Vec<u8>,
    timestamp: Option<i64>,
    key: Option<&[u8]>,
    value: Option<&[u8]>,
    headers: &[Header<'_>],
) {
    let flag = |flag: u8, is_set: bool| flag * u8::from(is_set);
    let flags = flag(TIMESTAMP, timestamp.is_some()) | flag(KEY, key.is_some());
    data.put_u8(flags | flag(NULL, value.is_none()) | flag(HEADERS, !headers.is_empty()));
    timestamp.into_iter().for_each(|timestamp| data.put_u64(timestamp.cast_unsigned()));
    key.into_iter().for_each(|key| data.put_bytes(key));
    if !headers.is_empty() {
        let size = |(name, value): &Header<'_>| 8 + name.len() + value.map_or(0, <[u8]>::len);
        data.put_u32(length(headers.iter().map(size).sum()));
        for (name, value) in headers {
            data.put_bytes(name);
            match value {
                Some(value) => data.put_bytes(value),
                None => data.put_u32(u32::MAX),
            }
        }
    }
    data.extend_from_slice(value.unwrap_or_default());
}
