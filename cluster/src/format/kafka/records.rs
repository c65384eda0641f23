//! Reads the records of a Kafka batch, after decompression.
//!
//! Invariant: this takes no record that Kafka's own consumer would refuse.
//!
//! ```text
//! record: length | attributes u8 | timestamp delta | offset delta | key | value | count | headers
//! ```
//!
//! Numbers are zigzag varints. Bytes follow their length, and a negative length means null.

use crate::format::codec::{Malformed, length};
use crate::format::payloads::{Header, put_record};

/// The most headers of one record.
const MOST_HEADERS: usize = 1024;
const SHORT: Malformed = Malformed("batch: a record ends early, or is missing");

/// Takes a varint of at most `bytes` bytes, and returns it still in zigzag.
#[inline]
fn zigzag(rest: &mut &[u8], bytes: u32) -> Result<u64, Malformed> {
    let mut number = 0;
    for place in 0..bytes {
        let byte = *rest.split_off_first().ok_or(SHORT)?;
        number |= u64::from(byte & 0x7f) << (7 * place);
        if byte < 0x80 {
            return Ok(number);
        }
    }
    Err(Malformed("batch: a number is too long"))
}

#[inline]
fn signed(zigzag: u64) -> i64 {
    (zigzag >> 1).cast_signed() ^ -(zigzag & 1).cast_signed()
}

#[inline]
fn int(rest: &mut &[u8]) -> Result<i32, Malformed> {
    signed(zigzag(rest, 5)?).try_into().map_err(|_| Malformed("batch: a number is too large"))
}

#[inline]
fn bytes<'a>(rest: &mut &'a [u8]) -> Result<Option<&'a [u8]>, Malformed> {
    usize::try_from(int(rest)?).ok().map(|length| rest.split_off(..length).ok_or(SHORT)).transpose()
}

#[inline]
fn header<'a>(rest: &mut &'a [u8]) -> Result<Header<'a>, Malformed> {
    Ok((bytes(rest)?.ok_or(Malformed("batch: a header has no name"))?, bytes(rest)?))
}

pub(crate) fn put_varint(out: &mut Vec<u8>, number: i64) {
    let mut zigzag = ((number << 1) ^ (number >> 63)).cast_unsigned();
    while zigzag >= 0x80 {
        out.push(zigzag.to_le_bytes()[0] | 0x80);
        zigzag >>= 7;
    }
    out.push(zigzag.to_le_bytes()[0]);
}

/// One record.
#[derive(Debug, Clone, Copy)]
pub(crate) struct Fields<'a> {
    pub(crate) time_delta: i64,
    pub(crate) offset_delta: i32,
    pub(crate) key: Option<&'a [u8]>,
    pub(crate) value: Option<&'a [u8]>,
    headers: &'a [u8],
    /// The encoding from the key on.
    pub(crate) content: &'a [u8],
    /// The size in an `Operation::Send`, if the record has a timestamp.
    pub(crate) size: usize,
}

impl<'a> Fields<'a> {
    /// Takes the next record from `rest`.
    #[inline]
    pub(crate) fn take(rest: &mut &'a [u8]) -> Result<Fields<'a>, Malformed> {
        let record = &mut bytes(rest)?.and_then(|record| record.get(1..)).ok_or(SHORT)?;
        let (time_delta, offset_delta) = (signed(zigzag(record, 10)?), int(record)?);
        let (content, key, value) = (*record, bytes(record)?, bytes(record)?);
        let count = usize::try_from(int(record)?).ok().filter(|count| *count <= MOST_HEADERS);
        let count = count.ok_or(Malformed("batch: a record must have 0 to 1,024 headers"))?;
        let mut size = 13 + key.map_or(0, |key| 4 + key.len()) + value.map_or(0, <[u8]>::len);
        let headers = *record;
        for _ in 0..count {
            let (name, value) = header(record)?;
            size += 8 + name.len() + value.map_or(0, <[u8]>::len);
        }
        if !record.is_empty() {
            return Err(Malformed("batch: bytes follow the headers of a record"));
        }
        size += 4 * usize::from(count > 0);
        Ok(Fields { time_delta, offset_delta, key, value, headers, content, size })
    }

    pub(crate) fn headers(&self) -> impl Iterator<Item = Header<'a>> + use<'a> {
        let mut rest = self.headers;
        std::iter::from_fn(move || header(&mut rest).ok())
    }

    /// Appends what comes before the value in an `Operation::Send`.
    pub(crate) fn put_attributes(&self, out: &mut Vec<u8>, timestamp: Option<i64>) {
        let headers: Vec<_> = self.headers().collect();
        put_record(out, timestamp, self.key, self.value.map(|_| &[][..]), &headers);
    }
}

/// Appends a record. `content` is its encoding from the key on.
pub(crate) fn put_fields(out: &mut Vec<u8>, time_delta: i64, offset_delta: i64, content: &[u8]) {
    let size =
        |number: i64| ((((number << 1) ^ (number >> 63)) | 1).cast_unsigned().ilog2() / 7 + 1) as usize;
    put_varint(out, length(1 + size(time_delta) + size(offset_delta) + content.len()).into());
    out.push(0);
    put_varint(out, time_delta);
    put_varint(out, offset_delta);
    out.extend_from_slice(content);
}

/// The same records, with the offset deltas 0, 1, 2 and so on.
pub(super) fn renumber(mut rest: &[u8]) -> Result<Vec<u8>, Malformed> {
    let (mut out, mut delta) = (Vec::with_capacity(rest.len()), 0);
    while !rest.is_empty() {
        let record = Fields::take(&mut rest)?;
        put_fields(&mut out, record.time_delta, delta, record.content);
        delta += 1;
    }
    Ok(out)
}
