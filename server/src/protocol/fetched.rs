//! Turns what a log stores into the record batches (magic 2) of a fetch.
//!
//! A producer's batch only gets its base offset and its leader epoch, which its checksum does not
//! cover. Invariant: a batch never has records of two epochs.

use std::ops::Range;

use bytes::Bytes;
use stonelog_cluster::{Record, Stored};

use super::codec::{Writer, size};

const MAGIC: i8 = 2;
/// The positions of some fields in a batch. The checksum covers everything from the attributes on.
const LENGTH: Range<usize> = 8..12;
const MAGIC_AT: usize = 16;
const CHECKSUM: Range<usize> = 17..21;
const HEADER_BYTES: usize = 61;
const NO_TIMESTAMP: i64 = -1;
/// To copy a smaller batch is cheaper than to send it in two chunks.
const COPIED_BYTES: usize = 2 << 10;

/// The bytes of `parts`, and the offset after them. `epoch` converts a term.
pub fn encode(parts: Vec<Stored>, epoch: impl Fn(u64) -> i32) -> (Vec<Bytes>, u64) {
    let (mut chunks, mut out, mut next) = (Vec::new(), Writer::default(), 0);
    for part in parts {
        match part {
            Stored::Batch { term, offsets, bytes } => {
                let rest = bytes.slice(MAGIC_AT.min(bytes.len())..);
                put_start(&mut out, offsets.start, rest.len(), epoch(term));
                match rest.len() {
                    ..COPIED_BYTES => _ = out.raw(&rest),
                    _ => chunks.extend([exact(std::mem::take(&mut out)), rest]),
                }
                next = offsets.end;
            }
            Stored::Complete { chunks: complete, end } => {
                chunks.extend((!out.0.is_empty()).then(|| exact(std::mem::take(&mut out))));
                chunks.extend(complete);
                next = end;
            }
            Stored::Records { term, records } => {
                put_records(&mut out, &records, epoch(term));
                next = records.last().map_or(next, |last| last.offset + 1);
            }
        }
    }
    chunks.extend((!out.0.is_empty()).then(|| exact(out)));
    (chunks, next)
}

/// A batch without records that makes a consumer go on after `offsets`, as after a compaction.
pub fn gap(offsets: Range<u64>, epoch: i32) -> Bytes {
    let (last, mut out) = (offsets.end.saturating_sub(1), Writer::default());
    let delta = i32::try_from(last.saturating_sub(offsets.start)).unwrap_or(i32::MAX - 1);
    put_start(&mut out, last - u64::from(delta.unsigned_abs()), 0, epoch);
    put_header(&mut out, delta, [NO_TIMESTAMP; 2], 0);
    seal(&mut out.0);
    exact(out)
}

/// The memory of a chunk is counted by its length.
fn exact(out: Writer) -> Bytes {
    out.0.into_boxed_slice().into()
}

/// Writes the fields before the magic byte. `rest` bytes follow them.
fn put_start(out: &mut Writer, base_offset: u64, rest: usize, epoch: i32) {
    out.i64(base_offset.cast_signed()).i32(size(rest + MAGIC_AT - LENGTH.end)).i32(epoch);
}

/// Writes the other fields, for an uncompressed batch without a producer.
fn put_header(out: &mut Writer, last_offset_delta: i32, [first_time, highest_time]: [i64; 2], count: i32) {
    let (checksum, attributes, producer, producer_epoch, sequence) = (0, 0, -1, -1, -1);
    out.i8(MAGIC).i32(checksum).i16(attributes).i32(last_offset_delta).i64(first_time).i64(highest_time);
    out.i64(producer).i16(producer_epoch).i32(sequence).i32(count);
}

/// Writes records as one batch. In a compacted log, their offsets have gaps.
fn put_records(out: &mut Writer, records: &[Record], epoch: i32) {
    let (Some(first), Some(last)) = (records.first(), records.last()) else { return };
    let delta = |record: &Record| i32::try_from(record.offset - first.offset).unwrap_or(i32::MAX);
    let time = |record: &Record| record.timestamp().unwrap_or(NO_TIMESTAMP);
    let (start, first_time, count) = (out.0.len(), time(first), size(records.len()));
    out.0.reserve(HEADER_BYTES + records.iter().map(|record| record.bytes.len() + 16).sum::<usize>());
    put_start(out, first.offset, 0, epoch);
    put_header(out, delta(last), [first_time, records.iter().map(time).max().unwrap_or(first_time)], count);
    // The length comes first, so the parts around the value are collected here.
    let (mut before, mut after) = (Writer::default(), Writer::default());
    for record in records {
        before.0.clear();
        after.0.clear();
        let (value, headers) = (record.value(), record.headers());
        before.i8(0).varint(time(record).wrapping_sub(first_time)).varint(delta(record).into());
        before.var_bytes(record.key());
        before.varint(value.map_or(-1, |value| size(value.len()).into()));
        after.varint(size(headers.clone().count()).into());
        headers.for_each(|(name, value)| _ = after.var_bytes(Some(name)).var_bytes(value));
        out.varint(size(before.0.len() + record.bytes.len() + after.0.len()).into());
        out.raw(&before.0).raw(&record.bytes).raw(&after.0);
    }
    seal(out.0.get_mut(start..).unwrap_or_default());
}

/// Sets the length and the checksum of a batch.
fn seal(batch: &mut [u8]) {
    let length = size(batch.len() - LENGTH.end).to_be_bytes();
    let checksum = crc32c::crc32c(batch.get(CHECKSUM.end..).unwrap_or_default()).to_be_bytes();
    for (field, bytes) in [(LENGTH, length), (CHECKSUM, checksum)] {
        batch.get_mut(field).into_iter().for_each(|field| field.copy_from_slice(&bytes));
    }
}
