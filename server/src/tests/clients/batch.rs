//! Writes and reads record batches, as a client does.
//!
//! Invariant: a record's timestamp is its number in the model. So even a tombstone can be told apart.

use bytes::Bytes;

use crate::protocol::codec::{Decoded, Reader, Writer, size};
use crate::protocol::messages::AbortedTransaction;

#[derive(Debug, Clone, PartialEq, Eq)]
pub struct Record {
    pub number: usize,
    pub key: Vec<u8>,
    pub value: Option<Vec<u8>>,
}

pub struct Batch {
    pub epoch: i32,
    pub next_offset: i64,
    pub records: Vec<(i64, Record)>,
}

const TRANSACTIONAL: i16 = 16;
const CONTROL: i16 = 32;

/// Only the batch of a transaction has an `epoch`.
pub fn encode(records: &[Record], producer: i64, epoch: Option<i16>, sequence: i32) -> Bytes {
    let (count, first, mut body) = (size(records.len()), records[0].number as i64, Writer::default());
    body.i16(epoch.map_or(0, |_| TRANSACTIONAL)).i32(count - 1).i64(first).i64(first + i64::from(count) - 1);
    body.i64(producer).i16(epoch.unwrap_or(0)).i32(sequence).i32(count);
    for (delta, Record { key, value, .. }) in (0..).zip(records) {
        let mut record = Writer::default();
        record.i8(0).varint(delta).varint(delta).var_bytes(Some(key)).var_bytes(value.as_deref()).varint(0);
        body.var_bytes(Some(&record.0));
    }
    let mut batch = Writer::default();
    batch.i64(0).i32(size(body.0.len() + 9)).i32(-1).i8(2);
    batch.i32(crc32c::crc32c(&body.0).cast_signed()).raw(&body.0);
    batch.0.into()
}

fn varint(input: &mut Reader<'_>) -> Decoded<i64> {
    input.unsigned_varint().map(|zigzag| (zigzag >> 1).cast_signed() ^ -(zigzag & 1).cast_signed())
}

fn var_bytes(input: &mut Reader<'_>) -> Decoded<Option<Vec<u8>>> {
    let length = varint(input)?;
    Ok(input.nullable(length)?.map(<[u8]>::to_vec))
}

/// Hides markers and aborted records, as Kafka's Java client does.
pub fn decode(bytes: &[u8], mut aborted: Vec<AbortedTransaction>) -> Decoded<Vec<Batch>> {
    let (mut all, mut batches, mut hidden) = (Reader::of_stored(bytes), Vec::new(), Vec::new());
    while !all.rest().is_empty() {
        let (base, mut input) = (all.i64()?, Reader::of_stored(all.bytes()?));
        let (epoch, _magic, checksum) = (input.i32()?, input.i8()?, input.i32()?);
        assert_eq!(checksum, crc32c::crc32c(input.rest()).cast_signed(), "the checksum of a batch");
        let (attributes, last, time) = (input.i16()?, input.i32()?, input.i64()?);
        let (_highest, producer, _numbers) = (input.i64()?, input.i64()?, input.take(6)?);
        let mut records = input.array(|input| {
            let (_length, _attributes, delay, delta) =
                (varint(input)?, input.i8()?, varint(input)?, varint(input)?);
            let (key, value, _headers) =
                (var_bytes(input)?.unwrap_or_default(), var_bytes(input)?, varint(input)?);
            Ok((base + delta, Record { number: (time + delay) as usize, key, value }))
        })?;
        let next_offset = base + i64::from(last) + 1;
        hidden.extend(aborted.extract_if(.., |it| it.first_offset < next_offset).map(|it| it.producer_id));
        if attributes & CONTROL != 0 && records.remove(0).1.key == [0; 4] {
            hidden.retain(|other| *other != producer);
        }
        records.retain(|_| attributes & TRANSACTIONAL == 0 || !hidden.contains(&producer));
        batches.push(Batch { epoch, next_offset, records });
    }
    Ok(batches)
}
