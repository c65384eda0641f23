//! Converts between Kafka's record batches (magic 2) and the records of a log.
//!
//! Invariant: a batch is taken whole or refused whole. Its checksum is checked before anything else.

use std::ops::Range;

use stonelog_cluster::{MAX_APPEND_BYTES, Messages, Record};

use super::codec::{Decoded, Malformed, Reader, Writer, size};
use super::codes::{self, Answer, Refusal};
use super::inflate::inflate;
use crate::limits::{HEADERS, INFLATED_BYTES};

const MAGIC: i8 = 2;
/// The positions of some fields in a batch. The checksum covers everything from the attributes on.
const LENGTH_AT: usize = 8;
const CHECKSUM_AT: usize = 17;
const ATTRIBUTES_AT: usize = 21;
const NUMBERS_AT: usize = 43;
const CODEC: i16 = 0b111;
/// The attributes of a transactional batch, and of a control batch.
const TRANSACTIONAL: i16 = 0b11_0000;
const NO_TIMESTAMP: i64 = -1;

/// The id, the epoch and the first sequence number of an idempotent producer's batch.
pub type Numbers = (u64, u32, u32);

/// How many more bytes the batches of one request may have.
#[derive(Debug)]
pub struct Room {
    inflated: usize,
    messages: usize,
}

impl Room {
    /// The most memory that decoding a request with compressed batches needs.
    pub const MOST: usize = INFLATED_BYTES + MAX_APPEND_BYTES;

    pub fn new() -> Room {
        Room { inflated: INFLATED_BYTES, messages: MAX_APPEND_BYTES }
    }

    /// The size of the decoded batches.
    pub fn used(&self) -> usize {
        MAX_APPEND_BYTES - self.messages
    }
}

impl From<Malformed> for Refusal {
    fn from(Malformed(why): Malformed) -> Refusal {
        Refusal::new(codes::INVALID_RECORD, format!("the batch is malformed: {why}"))
    }
}

pub fn is_compressed(batch: &[u8]) -> bool {
    Reader::new(batch.get(ATTRIBUTES_AT..).unwrap_or_default()).i16().is_ok_and(|bits| bits & CODEC != 0)
}

/// Reads the numbers of a batch, without checking the batch.
pub fn numbers(batch: &[u8]) -> Decoded<Option<Numbers>> {
    let mut input = Reader::new(batch.get(NUMBERS_AT..).unwrap_or_default());
    match (u64::try_from(input.i64()?), u32::try_from(input.i16()?), u32::try_from(input.i32()?)) {
        (Ok(producer), Ok(epoch), Ok(sequence)) => Ok(Some((producer, epoch, sequence))),
        (Err(_), ..) => Ok(None),
        _ => Err(Malformed("it has a producer id, but no epoch or no sequence number")),
    }
}

/// Decodes the one batch that a request has for a partition.
pub fn decode(batch: &[u8], room: &mut Room) -> Answer<Messages> {
    let mut input = Reader::new(batch);
    let (_offset, length, _leader_epoch) = (input.i64()?, input.i32()?, input.i32()?);
    if input.i8()? != MAGIC {
        return Err(Refusal::new(
            codes::UNSUPPORTED_FOR_MESSAGE_FORMAT,
            "use a client for Kafka 0.11 or later",
        ));
    }
    if length != size(batch.len() - LENGTH_AT - 4) {
        return Err(Malformed("there must be exactly one batch for each partition").into());
    }
    if input.i32()?.cast_unsigned() != crc32c::crc32c(input.rest()) {
        return Err(Refusal::new(codes::CORRUPT_MESSAGE, "the checksum of the batch is wrong"));
    }
    let (attributes, last_delta, first_time, _last_time) =
        (input.i16()?, input.i32()?, input.i64()?, input.i64()?);
    let (_numbers, count) = (input.take(14)?, input.i32()?);
    if attributes & TRANSACTIONAL != 0 {
        return Err(Refusal::no_transactions());
    }
    if count < 1 || last_delta != count - 1 {
        return Err(Malformed("its number of records is wrong").into());
    }
    let numbers = numbers(batch)?;
    let mut messages = match attributes & CODEC {
        0 => records(input.rest(), count, first_time, room)?,
        codec => {
            records(&inflate(codec, input.rest(), &mut room.inflated)?, count, first_time, room)?.compressed()
        }
    };
    if let Some((producer, epoch, sequence)) = numbers {
        messages = messages.numbered(producer, epoch, sequence);
    }
    Ok(messages)
}

fn records(bytes: &[u8], count: i32, first_time: i64, room: &mut Room) -> Answer<Messages> {
    let (mut input, mut headers) = (Reader::new(bytes), Vec::new());
    let mut messages = Messages::with_capacity((bytes.len() + bytes.len() / 8).min(room.messages));
    for _ in 0..count {
        let mut record = Reader::new(input.var_bytes()?.unwrap_or_default());
        let (_attributes, delta, _offset) = (record.i8()?, record.varint()?, record.varint()?);
        let timestamp = Some(first_time.wrapping_add(delta)).filter(|time| *time != NO_TIMESTAMP);
        let (key, value) = (record.var_bytes()?, record.var_bytes()?);
        read_headers(&mut record, &mut headers)?;
        messages.push(timestamp, key, value, &headers);
        if messages.bytes() > room.messages {
            return Err(Refusal::new(codes::MESSAGE_TOO_LARGE, "the request has too many records. Split it"));
        }
    }
    if !input.rest().is_empty() {
        return Err(Malformed("bytes follow its last record").into());
    }
    room.messages -= messages.bytes();
    Ok(messages)
}

#[inline]
fn read_headers<'a>(record: &mut Reader<'a>, headers: &mut Vec<(&'a [u8], Option<&'a [u8]>)>) -> Decoded<()> {
    headers.clear();
    let count = usize::try_from(record.varint()?).ok().filter(|count| *count <= HEADERS);
    for _ in 0..count.ok_or(Malformed("a record has too many headers"))? {
        headers.push((record.var_bytes()?.ok_or(Malformed("a header has no name"))?, record.var_bytes()?));
    }
    if record.rest().is_empty() { Ok(()) } else { Err(Malformed("bytes follow the headers of a record")) }
}

/// Writes a batch without records that makes a consumer go on after `offsets`, as after a compaction.
pub fn encode_gap(out: &mut Writer, offsets: Range<u64>) {
    let Some(last) = offsets.clone().next_back() else { return };
    let (start, delta) = (out.0.len(), i32::try_from(last - offsets.start).unwrap_or(i32::MAX - 1));
    out.i64(last.cast_signed() - i64::from(delta)).i32(0).i32(-1).i8(MAGIC).i32(0).i16(0).i32(delta);
    out.i64(NO_TIMESTAMP).i64(NO_TIMESTAMP).i64(-1).i16(-1).i32(-1).i32(0);
    seal(out, start);
}

/// Writes consecutive records as one batch. Writes nothing if there are none.
pub fn encode(out: &mut Writer, records: &[Record]) {
    let Some(first) = records.first() else { return };
    let time = |record: &Record| record.timestamp().unwrap_or(NO_TIMESTAMP);
    let (start, first_time, count) = (out.0.len(), time(first), size(records.len()));
    out.i64(first.offset.cast_signed()).i32(0).i32(-1).i8(MAGIC).i32(0).i16(0).i32(count - 1);
    out.i64(first_time).i64(records.iter().map(time).max().unwrap_or(first_time));
    out.i64(-1).i16(-1).i32(-1).i32(count);
    // The length comes first, so the parts around the value are collected here.
    let (mut before, mut after) = (Writer::default(), Writer::default());
    for (record, delta) in records.iter().zip(0..) {
        before.0.clear();
        after.0.clear();
        let (value, headers) = (record.value(), record.headers());
        before.i8(0).varint(time(record).wrapping_sub(first_time)).varint(delta).var_bytes(record.key());
        before.varint(value.map_or(-1, |value| size(value.len()).into()));
        after.varint(size(headers.clone().count()).into());
        headers.for_each(|(name, value)| _ = after.var_bytes(Some(name)).var_bytes(value));
        out.varint(size(before.0.len() + record.bytes.len() + after.0.len()).into());
        out.raw(&before.0).raw(&record.bytes).raw(&after.0);
    }
    seal(out, start);
}

/// Sets the length and the checksum of the batch at `start`.
fn seal(out: &mut Writer, start: usize) {
    out.patch(start + LENGTH_AT, size(out.0.len() - start - LENGTH_AT - 4));
    let checksum = crc32c::crc32c(out.0.get(start + ATTRIBUTES_AT..).unwrap_or_default());
    out.patch(start + CHECKSUM_AT, checksum.cast_signed());
}
