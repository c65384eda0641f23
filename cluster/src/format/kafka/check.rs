//! Judges the batch of a Kafka producer, and corrects what a broker corrects.
//!
//! Invariant: a batch is taken whole or refused whole. The checks come in the order of Kafka's, so a
//! batch with two faults gets the same error.

use std::borrow::Cow;
use std::ops::RangeInclusive;

use bytes::Bytes;

use super::codecs::{Codec, Failure};
use super::records::{Fields, put_fields, renumber};
use super::{
    CONTROL, COUNTED_AT, COVERED_AT, Head, LOG_APPEND_TIME, MAGIC, MAGIC_AT, MOST_UNPACKED, NO_TIMESTAMP,
    TRANSACTIONAL,
};
use crate::format::codec::{Malformed, length};
use crate::format::messages::wire::Proposed;
use crate::format::operation::Operation;
use crate::format::parts::transactions::End;
use crate::format::payloads::Payloads;

/// An error names at most this many records.
const MOST_NAMED: usize = 10_000;
/// The length of the shortest batch of any magic.
const LEAST_LENGTH: usize = 14;

/// What a batch must meet, and how it is stored.
#[derive(Debug, Clone)]
pub struct Rules {
    /// The most bytes of the batch, as it comes and as it is stored.
    pub most_bytes: usize,
    /// The most bytes after decompression. [`MOST_UNPACKED`] is the highest value that counts.
    pub most_unpacked: usize,
    /// The timestamps that records may have.
    pub timestamps: RangeInclusive<i64>,
    /// Whether the records get the time of the append. `timestamps` then does not count.
    pub is_log_append_time: bool,
    /// The compression of the stored batch. `None` keeps that of the producer.
    pub codec: Option<Codec>,
    /// Whether each record needs a key. An empty key is a key.
    pub needs_keys: bool,
}

impl Default for Rules {
    fn default() -> Rules {
        Rules {
            most_bytes: usize::MAX,
            most_unpacked: MOST_UNPACKED,
            timestamps: i64::MIN..=i64::MAX,
            is_log_append_time: false,
            codec: None,
            needs_keys: false,
        }
    }
}

/// Why a batch is refused.
#[derive(Debug, Clone, PartialEq, Eq)]
pub enum Invalid {
    /// The bytes may have changed on their way.
    Corrupt(&'static str),
    /// The producer has built the batch wrongly.
    Malformed(&'static str),
    /// The batch has this many bytes, which is above [`Rules::most_bytes`].
    TooLarge(usize),
    /// The records exceed [`Rules::most_unpacked`].
    TooLargeUnpacked,
    /// The compression is unknown, or this build lacks it.
    UnknownCodec,
    /// The index and the timestamp of the first records whose timestamp is not allowed.
    Timestamps(Vec<(i32, i64)>),
    /// The index of the first records without a key.
    Keys(Vec<i32>),
}

impl From<Malformed> for Invalid {
    fn from(Malformed(why): Malformed) -> Invalid {
        Invalid::Malformed(why)
    }
}

impl From<Failure> for Invalid {
    fn from(failure: Failure) -> Invalid {
        match failure {
            Failure::TooLarge => Invalid::TooLargeUnpacked,
            Failure::Invalid => Invalid::Malformed("batch: its records cannot be decompressed"),
            Failure::NotBuilt => Invalid::UnknownCodec,
        }
    }
}

/// A batch that may be stored.
#[derive(Debug, Clone)]
pub(crate) struct Checked {
    pub(crate) bytes: Bytes,
    pub(crate) head: Head,
    /// The records have at most this size, decompressed and also in an `Operation::Send`.
    pub(crate) unpacked: u32,
}

impl Checked {
    /// The control batch that ends a transaction.
    pub(crate) fn marker(end: &End, millis: i64) -> Checked {
        // The key is a version and a type. The value is a version and the coordinator's epoch, which no
        // consumer reads. Each follows its length, and there are no headers.
        let content = [8, 0, 0, 0, end.decisions.is_commit().into(), 12, 0, 0, 0, 0, 0, 0, 0];
        let mut record = Vec::new();
        put_fields(&mut record, 0, 0, &content);
        let head = Head {
            attributes: TRANSACTIONAL | CONTROL,
            base_timestamp: millis,
            max_timestamp: millis,
            producer: end.producer.cast_signed(),
            epoch: end.epoch.try_into().unwrap_or(i16::MAX),
            sequence: -1,
            count: 1,
            ..Head::default()
        };
        let bytes = head.join(&record);
        Checked { unpacked: length(bytes.len()), bytes, head }
    }

    pub(crate) fn propose(self) -> Proposed {
        let Checked { bytes, head, unpacked } = self;
        let (sequence, records) = (head.numbers(), head.count.cast_unsigned());
        let operation = Operation::Kafka { sequence, records, latest: head.highest(), unpacked };
        Proposed { records: Payloads::one(bytes), ..Proposed::alone(operation) }
    }
}

/// Reads the head of `batch`, which must be exactly one batch. Checks nothing that takes time.
pub(crate) fn frame(batch: &[u8]) -> Result<(Head, &[u8]), Invalid> {
    let not_one = || Invalid::Malformed("request: it must have exactly one whole batch for each partition");
    let (start, counted) = batch.split_first_chunk::<COUNTED_AT>().ok_or_else(not_one)?;
    let claimed = start.last_chunk().and_then(|bytes| usize::try_from(i32::from_be_bytes(*bytes)).ok());
    let claimed = claimed.filter(|claimed| *claimed >= LEAST_LENGTH);
    let claimed = claimed.ok_or(Invalid::Corrupt("the length of the batch is too small"))?;
    match batch.get(MAGIC_AT) {
        Some(magic) if *magic > MAGIC => Err(Invalid::Corrupt("the magic of the batch is unknown")),
        _ if claimed != counted.len() => Err(not_one()),
        Some(&MAGIC) => Head::split(batch).map_err(|_| Invalid::Corrupt("the batch ends within its header")),
        _ => Err(Invalid::Malformed("batch: its magic must be 2. Use a client for Kafka 0.11 or later")),
    }
}

pub(crate) fn check(batch: &Bytes, rules: &Rules) -> Result<Checked, Invalid> {
    let (head, body) = frame(batch)?;
    check_head(&head, batch, rules)?;
    let (source, limit) =
        (head.codec().ok_or(Invalid::UnknownCodec)?, rules.most_unpacked.min(MOST_UNPACKED));
    let (mut records, is_portable) = match source {
        Codec::Uncompressed => (Cow::Borrowed(body), true),
        codec => codec.decompress_new(body, limit).map(|new| (Cow::Owned(new.records), new.is_portable))?,
    };
    let Summary { highest, size, is_numbered } = summarize(&head, &records, rules)?;
    if !is_numbered && size <= limit {
        records = Cow::Owned(renumber(&records)?);
    }
    let unpacked = size.max(records.len());
    if unpacked > limit {
        return Err(Invalid::TooLargeUnpacked);
    }
    let target = rules.codec.unwrap_or(source);
    let stamped = if rules.is_log_append_time { LOG_APPEND_TIME } else { 0 };
    let attributes = target as i16 | stamped | head.attributes & TRANSACTIONAL;
    let stored = Head { attributes, max_timestamp: highest.unwrap_or(NO_TIMESTAMP), ..head };
    let bytes = match is_numbered && target == source && is_portable {
        true if stored == head => batch.clone(),
        true => stored.join(body),
        false if target == Codec::Uncompressed => stored.join(&records),
        false => stored.join(&target.compress(&records)?),
    };
    if bytes.len() > rules.most_bytes {
        return Err(Invalid::TooLarge(bytes.len()));
    }
    Ok(Checked { bytes, head: stored, unpacked: length(unpacked) })
}

fn check_head(head: &Head, batch: &[u8], rules: &Rules) -> Result<(), Invalid> {
    Err(if head.base_offset != 0 {
        Invalid::Malformed("batch: its base offset must be 0")
    } else if batch.len() > rules.most_bytes {
        Invalid::TooLarge(batch.len())
    } else if head.checksum != crc32c::crc32c(batch.get(COVERED_AT..).unwrap_or_default()) {
        Invalid::Corrupt("checksum mismatch in the batch")
    } else if head.count < 1 || head.last_delta != head.count - 1 {
        Invalid::Malformed("batch: its number of records is wrong")
    } else if head.attributes & CONTROL != 0 {
        Invalid::Malformed("batch: a client may not write control records")
    } else if head.producer >= 0 && head.numbers().is_none() {
        Invalid::Malformed("batch: it has a producer id, but no epoch or no sequence number")
    } else if head.producer < 0 && head.transaction().is_some() {
        Invalid::Malformed("batch: it belongs to a transaction, but has no producer id")
    } else {
        return Ok(());
    })
}

struct Summary {
    highest: Option<i64>,
    /// The size of the records in an `Operation::Send`.
    size: usize,
    /// Whether the offset deltas are 0, 1, 2 and so on.
    is_numbered: bool,
}

fn summarize(head: &Head, mut rest: &[u8], rules: &Rules) -> Result<Summary, Invalid> {
    let (mut summary, mut refused) = (Summary { highest: None, size: 0, is_numbered: true }, Vec::new());
    let mut keyless = Vec::new();
    // The stored batch loses a producer's claim to the time of the append, so the deltas count.
    let stored = Head { attributes: 0, ..*head };
    for index in 0..head.count {
        let record = Fields::take(&mut rest)?;
        let timestamp = stored.timestamp(&record);
        let is_allowed = match timestamp.filter(|_| !rules.is_log_append_time) {
            Some(timestamp) => rules.timestamps.contains(&timestamp),
            None => !head.is_log_append_time(),
        };
        if rules.needs_keys && record.key.is_none() {
            keyless.extend((keyless.len() < MOST_NAMED).then_some(index));
        } else if !is_allowed && refused.len() < MOST_NAMED {
            refused.push((index, timestamp.unwrap_or(NO_TIMESTAMP)));
        }
        summary.highest = summary.highest.max(timestamp);
        summary.size += record.size;
        summary.is_numbered &= record.offset_delta == index;
    }
    if !rest.is_empty() {
        return Err(Invalid::Malformed("batch: bytes follow its last record"));
    }
    match (refused.is_empty(), keyless.is_empty()) {
        (false, _) => Err(Invalid::Timestamps(refused)),
        (true, false) => Err(Invalid::Keys(keyless)),
        (true, true) => Ok(summary),
    }
}
