//! Writes and reads record batches as a client does, for the commands of `stonelogd`.
//!
//! Invariant: a batch is decoded only if its checksum is right.

use bytes::Bytes;

use super::codecs::Codec;
use super::records::{Fields, put_fields, put_varint};
use super::{COUNTED_AT, COVERED_AT, Head, MOST_UNPACKED, NO_TIMESTAMP, open};
use crate::format::codec::{Malformed, length};

/// A record without its place in a log.
#[derive(Debug, Clone, Default, PartialEq, Eq)]
pub struct OwnedRecord {
    /// In milliseconds since the Unix epoch.
    pub timestamp: Option<i64>,
    /// `None` is null.
    pub key: Option<Vec<u8>>,
    /// `None` is null.
    pub value: Option<Vec<u8>>,
    /// The name and the value of each.
    pub headers: Vec<(Vec<u8>, Option<Vec<u8>>)>,
}

impl OwnedRecord {
    /// The size of its key, its value and its headers.
    pub fn bytes(&self) -> usize {
        let size = |part: &Option<Vec<u8>>| part.as_ref().map_or(0, Vec::len);
        let headers: usize = self.headers.iter().map(|(name, value)| name.len() + size(value)).sum();
        size(&self.key) + size(&self.value) + headers
    }
}

/// An idempotent producer.
#[derive(Debug, Clone, Copy)]
pub struct Producer {
    /// From InitProducerId.
    pub id: i64,
    /// From InitProducerId.
    pub epoch: i16,
}

/// One batch of the answer to a fetch.
#[derive(Debug)]
pub struct FetchedBatch {
    /// The offset after the batch. Compaction may have removed its last records.
    pub next_offset: i64,
    /// The producer, if the batch belongs to a transaction.
    pub transaction: Option<i64>,
    /// Whether the batch only ends a transaction.
    pub is_marker: bool,
    /// Each with its offset.
    pub records: Vec<(i64, OwnedRecord)>,
}

fn put_bytes(out: &mut Vec<u8>, bytes: Option<&[u8]>) {
    put_varint(out, bytes.map_or(-1, |bytes| length(bytes.len()).into()));
    out.extend_from_slice(bytes.unwrap_or_default());
}

/// An uncompressed batch. `sequence` is the number of its first record.
pub fn encode_batch(records: &[OwnedRecord], producer: Producer, sequence: i32) -> Bytes {
    let time = |record: &OwnedRecord| record.timestamp.unwrap_or(NO_TIMESTAMP);
    let base_timestamp = records.first().map_or(NO_TIMESTAMP, time);
    let mut body = Vec::new();
    for (delta, record) in (0..).zip(records) {
        let mut content = Vec::new();
        put_bytes(&mut content, record.key.as_deref());
        put_bytes(&mut content, record.value.as_deref());
        put_varint(&mut content, length(record.headers.len()).into());
        for (name, value) in &record.headers {
            put_bytes(&mut content, Some(name));
            put_bytes(&mut content, value.as_deref());
        }
        put_fields(&mut body, time(record).wrapping_sub(base_timestamp), delta, &content);
    }
    let count = i32::try_from(records.len()).unwrap_or(i32::MAX);
    let head = Head {
        last_delta: count - 1,
        base_timestamp,
        max_timestamp: records.iter().map(time).max().unwrap_or(NO_TIMESTAMP),
        producer: producer.id,
        epoch: producer.epoch,
        sequence,
        count,
        ..Head::default()
    };
    head.join(&body)
}

/// Compresses a batch from [`encode_batch`]. `None` if this build lacks the codec.
pub fn compress_batch(batch: &[u8], codec: Codec) -> Option<Bytes> {
    let (head, records) = Head::split(batch).ok()?;
    Head { attributes: head.attributes | codec as i16, ..head }.pack(records).ok()
}

/// The batches in the answer to a fetch. As in Kafka, an incomplete one at the end does not count.
pub fn decode_batches(mut rest: Bytes) -> impl Iterator<Item = Result<FetchedBatch, String>> {
    std::iter::from_fn(move || {
        let counted = u32::from_be_bytes(*rest.get(..COUNTED_AT)?.last_chunk()?);
        let size = COUNTED_AT.checked_add(counted as usize).filter(|size| *size <= rest.len())?;
        Some(decode(&rest.split_to(size)).map_err(|Malformed(why)| format!("malformed {why}")))
    })
}

fn decode(batch: &Bytes) -> Result<FetchedBatch, Malformed> {
    let (head, _) = Head::split(batch)?;
    if head.checksum != crc32c::crc32c(batch.get(COVERED_AT..).unwrap_or_default()) {
        return Err(Malformed("batch: its checksum is wrong"));
    }
    let (_, body) = open(batch, length(MOST_UNPACKED))?;
    let mut rest = &body[..];
    let mut records = Vec::new();
    for _ in 0..head.count {
        let fields = Fields::take(&mut rest)?;
        let record = OwnedRecord {
            timestamp: head.timestamp(&fields),
            key: fields.key.map(<[u8]>::to_vec),
            value: fields.value.map(<[u8]>::to_vec),
            headers: fields
                .headers()
                .map(|(name, value)| (name.to_vec(), value.map(<[u8]>::to_vec)))
                .collect(),
        };
        records.push((head.base_offset.saturating_add(fields.offset_delta.into()), record));
    }
    Ok(FetchedBatch {
        next_offset: head.base_offset.saturating_add(i64::from(head.last_delta) + 1),
        transaction: head.transaction().map(u64::cast_signed),
        is_marker: head.is_marker(),
        records,
    })
}
