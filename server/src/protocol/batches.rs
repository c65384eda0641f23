//! Encodes the records of a log as Kafka's record batches (magic 2).

use std::ops::Range;

use stonelog_cluster::Record;

use super::codec::{Writer, size};

const MAGIC: i8 = 2;
/// The positions of some fields in a batch. The checksum covers everything from the attributes on.
const LENGTH_AT: usize = 8;
const CHECKSUM_AT: usize = 17;
const ATTRIBUTES_AT: usize = 21;
const NO_TIMESTAMP: i64 = -1;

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
