//! Kafka's record batch (magic 2), which an entry can hold as its producer sent it.
//!
//! `check` and `frames` judge a new batch, `records` reads its records, and `codecs` decompresses them.
//! Invariant: consumers get a stored batch as it is. So its checksum, its count, its highest timestamp
//! and its offset deltas are true. Its base offset and its leader epoch mean nothing.
//!
//! ```text
//! base offset i64 | length i32 | leader epoch i32 | magic u8 | CRC-32C u32 | attributes i16 |
//! last offset delta i32 | base timestamp i64 | max timestamp i64 | producer i64 | epoch i16 |
//! sequence i32 | count i32 | records                                     (all big-endian)
//! ```

pub(crate) mod check;
pub(crate) mod client;
pub(crate) mod codecs;
#[cfg(feature = "compression")]
mod frames;
pub(crate) mod records;
#[cfg(test)]
pub(crate) mod tests;

use bytes::{Buf, Bytes};

use crate::format::codec::{Malformed, Put, length};
use crate::format::parts::senders::Sequence;
use crate::format::payloads::Payloads;
use codecs::Codec;
use records::Fields;

/// The most bytes that the records of a batch have after decompression.
pub const MOST_UNPACKED: usize = 32 << 20;

const HEADER_BYTES: usize = 61;
/// The length counts the bytes from here on.
const COUNTED_AT: usize = 12;
const MAGIC_AT: usize = 16;
/// The checksum covers the bytes from here on.
const COVERED_AT: usize = 21;
const MAGIC: u8 = 2;
const NO_TIMESTAMP: i64 = -1;

const CODEC: i16 = 0b111;
const LOG_APPEND_TIME: i16 = 0b1000;
const TRANSACTIONAL: i16 = 0b1_0000;
const CONTROL: i16 = 0b10_0000;

/// Sets the base offset and the leader epoch of a batch. Its checksum does not cover them.
pub(crate) fn set_position(batch: &mut [u8], offset: u64, epoch: i32) -> Option<()> {
    *batch.first_chunk_mut()? = offset.to_be_bytes();
    *batch.get_mut(COUNTED_AT..)?.first_chunk_mut()? = epoch.to_be_bytes();
    Some(())
}

/// The fields of a batch before its records, except for the length and the magic.
#[derive(Debug, Clone, Copy, Default, PartialEq, Eq)]
pub(crate) struct Head {
    pub(crate) base_offset: i64,
    pub(crate) checksum: u32,
    pub(crate) attributes: i16,
    pub(crate) last_delta: i32,
    pub(crate) base_timestamp: i64,
    pub(crate) max_timestamp: i64,
    pub(crate) producer: i64,
    pub(crate) epoch: i16,
    pub(crate) sequence: i32,
    pub(crate) count: i32,
}

impl Head {
    /// Splits a batch into its head and the bytes of its records.
    pub(crate) fn split(batch: &[u8]) -> Result<(Head, &[u8]), Malformed> {
        let (mut head, body) =
            batch.split_at_checked(HEADER_BYTES).ok_or(Malformed("batch: it ends within its header"))?;
        let base_offset = head.get_i64();
        head.advance(9);
        let head = Head {
            base_offset,
            checksum: head.get_u32(),
            attributes: head.get_i16(),
            last_delta: head.get_i32(),
            base_timestamp: head.get_i64(),
            max_timestamp: head.get_i64(),
            producer: head.get_i64(),
            epoch: head.get_i16(),
            sequence: head.get_i32(),
            count: head.get_i32(),
        };
        Ok((head, body))
    }

    /// The batch with this head and this `body`, with the right length and checksum.
    pub(crate) fn join(&self, body: &[u8]) -> Bytes {
        let covered = [
            &self.attributes.to_be_bytes()[..],
            &self.last_delta.to_be_bytes(),
            &self.base_timestamp.to_be_bytes(),
            &self.max_timestamp.to_be_bytes(),
            &self.producer.to_be_bytes(),
            &self.epoch.to_be_bytes(),
            &self.sequence.to_be_bytes(),
            &self.count.to_be_bytes(),
        ]
        .concat();
        let checksum = crc32c::crc32c_append(crc32c::crc32c(&covered), body).to_be_bytes();
        let counted = length(HEADER_BYTES - COUNTED_AT + body.len()).to_be_bytes();
        let (offset, no_epoch) = (self.base_offset.to_be_bytes(), [0xff; 4]);
        [&offset[..], &counted, &no_epoch, &[MAGIC], &checksum, &covered, body].concat().into()
    }

    /// Like [`Head::join`], but compresses `records` as the attributes say.
    pub(crate) fn pack(&self, records: &[u8]) -> Result<Bytes, Malformed> {
        Ok(match self.codec().ok_or(Malformed("batch: its compression is unknown"))? {
            Codec::Uncompressed => self.join(records),
            codec => self.join(&codec.compress(records).map_err(|_| Malformed(codecs::NOT_BUILT))?),
        })
    }

    /// What a record of this batch must have in common with those of others, to share a new one.
    pub(crate) fn shared(&self) -> Head {
        let max_timestamp = if self.is_log_append_time() { self.max_timestamp } else { NO_TIMESTAMP };
        let attributes = self.attributes & (CODEC | LOG_APPEND_TIME);
        Head { attributes, max_timestamp, producer: -1, epoch: -1, sequence: -1, ..Head::default() }
    }

    /// The same head, without a producer and a transaction.
    pub(crate) fn plain(&self) -> Head {
        Head { attributes: self.attributes & !TRANSACTIONAL, producer: -1, epoch: -1, sequence: -1, ..*self }
    }

    /// The producer, if the batch belongs to a transaction or is its marker.
    pub(crate) fn transaction(&self) -> Option<u64> {
        (self.attributes & TRANSACTIONAL != 0).then_some(self.producer.cast_unsigned())
    }

    pub(crate) fn is_marker(&self) -> bool {
        self.attributes & CONTROL != 0
    }

    pub(crate) fn codec(&self) -> Option<Codec> {
        Codec::ALL.into_iter().find(|codec| *codec as i16 == self.attributes & CODEC)
    }

    /// Whether all records have the time of the append, in place of their own timestamps.
    pub(crate) fn is_log_append_time(&self) -> bool {
        self.attributes & LOG_APPEND_TIME != 0
    }

    pub(crate) fn highest(&self) -> Option<i64> {
        Some(self.max_timestamp).filter(|time| *time != NO_TIMESTAMP)
    }

    /// `None` if a number is missing.
    pub(crate) fn numbers(&self) -> Option<Sequence> {
        let (sender, epoch) = (self.producer.try_into().ok()?, self.epoch.try_into().ok()?);
        Some(Sequence { sender, epoch, first: self.sequence.try_into().ok()? })
    }

    /// The timestamp that readers see.
    pub(crate) fn timestamp(&self, record: &Fields<'_>) -> Option<i64> {
        let own = self.base_timestamp.wrapping_add(record.time_delta);
        if self.is_log_append_time() { self.highest() } else { Some(own).filter(|own| *own != NO_TIMESTAMP) }
    }
}

/// The head and the decompressed records of a stored batch. They have at most `unpacked` bytes.
pub(crate) fn open(batch: &Bytes, unpacked: u32) -> Result<(Head, Bytes), Malformed> {
    let (head, body) = Head::split(batch)?;
    let records = match head.codec().ok_or(Malformed("batch: its compression is unknown"))? {
        Codec::Uncompressed => batch.slice_ref(body),
        codec => match codec.decompress(body, MOST_UNPACKED.min(unpacked as usize)) {
            Ok(records) => records.into(),
            Err(codecs::Failure::NotBuilt) => return Err(Malformed(codecs::NOT_BUILT)),
            Err(_) => return Err(Malformed("batch: its records cannot be decompressed")),
        },
    };
    Ok((head, records))
}

/// The records of a stored batch, as an `Operation::Send` has them.
pub(crate) fn to_payloads(batch: &Bytes, unpacked: u32) -> Result<Payloads, Malformed> {
    let (head, records) = open(batch, unpacked)?;
    let (mut rest, mut lengths, mut data) = (&records[..], Vec::new(), Vec::with_capacity(records.len()));
    for _ in 0..head.count {
        let (record, before) = (Fields::take(&mut rest)?, data.len());
        record.put_attributes(&mut data, head.timestamp(&record));
        data.extend_from_slice(record.value.unwrap_or_default());
        lengths.put_u32(length(data.len() - before));
    }
    Ok(Payloads { lengths: lengths.into(), data: data.into() })
}
