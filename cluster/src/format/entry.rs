//! Defines the entries of the Raft log, and their encoding on disk and in messages.
//!
//! Each entry is stored as one Stonelog record, at an offset equal to the entry's Raft index. An
//! entry contains operations and user records. User records have their own offsets, which are not
//! Raft indexes.
//!
//! Invariant: `first_offset` is the offset of the entry's first user record. In an entry without
//! user records, it is the offset of the next user record. A binary search on `first_offset` can
//! therefore find the entry for any user record.
//!
//! ```text
//! entry:      version u8 | kind u8 | term u64 | leader u64 | first offset u64 | records u32 | body
//! operations: count u32 | operations | length u32 for each record | the records' bytes
//! compressed: count u32 | operations | size u32 | the lengths and bytes as one LZ4 block
//! ```
//!
//! A Kafka batch has one length, whatever the number of its records.

use std::fmt;
use std::ops::Range;

use bytes::Bytes;
use openraft::EntryPayload;
use openraft::entry::{RaftEntry, RaftPayload};

use crate::format::codec::{Malformed, Put, Reader, length};
use crate::format::ids::{LeaderId, LogId, Membership, leader, membership, put_leader, put_membership};
use crate::format::operation::{KEEP, Operation};
use crate::format::payloads::Payloads;

/// The format version of entries. This build reads and writes only this version.
pub(crate) const VERSION: u8 = 1;

/// The length of an entry's header in bytes.
pub(crate) const HEADER_BYTES: usize = 30;

const BLANK: u8 = 0;
const OPERATIONS: u8 = 1;
const MEMBERSHIP: u8 = 2;
/// Only an entry with an operation of level 3 has this kind.
const COMPRESSED: u8 = 3;

/// No leader puts more bytes of records into one entry. A Kafka batch counts with its unpacked size.
const MOST_UNPACKED: usize = 64 << 20;
/// So no entry has more records. Each needs four bytes for its length.
pub(crate) const MOST_RECORDS: u64 = MOST_UNPACKED as u64 / 4;

pub(crate) type Payload = EntryPayload<Operations, Membership>;

/// One entry of a Raft log.
#[derive(Clone)]
pub(crate) struct Entry {
    pub(crate) log_id: LogId,
    /// The offset of the entry's first user record. In an entry without user records, it is the
    /// offset of the next user record. `replica::storage::store` sets this field when it appends the entry.
    pub(crate) first_offset: u64,
    pub(crate) payload: Payload,
}

impl Entry {
    /// Whether every log that contains the entry `anchor` contains this entry too. `false` proves
    /// nothing.
    pub(crate) fn precedes(&self, anchor: LogId) -> bool {
        self.log_id.committed_leader_id() == anchor.committed_leader_id() && self.log_id <= anchor
    }

    /// The number of user records in the entry.
    pub(crate) fn records(&self) -> u32 {
        match &self.payload {
            EntryPayload::Normal(operations) => operations.records,
            _ => 0,
        }
    }

    /// The offsets of the user records in the entry.
    pub(crate) fn offsets(&self) -> Range<u64> {
        self.first_offset..self.first_offset.saturating_add(u64::from(self.records()))
    }

    /// Whether this is a placeholder for a lost entry. It owns its offsets, but has no records.
    pub(crate) fn is_lost(&self) -> bool {
        matches!(&self.payload, EntryPayload::Normal(it) if it.body.len() < 16 && *it == Operations::lost(it.records))
    }

    /// Whether the entry holds survivors of compaction. See `format::parts::kept`.
    pub(crate) fn is_keep(&self) -> bool {
        matches!(&self.payload, EntryPayload::Normal(it) if it.body.starts_with(&[1, 0, 0, 0, KEEP]))
    }

    /// Whether the entry has a record that is no marker of a transaction.
    pub(crate) fn has_data(&self) -> bool {
        let EntryPayload::Normal(payload) = &self.payload else { return false };
        let ends = payload.operations().into_iter().flatten().filter(|it| matches!(it, Operation::End(_)));
        payload.records as usize > ends.count()
    }

    pub(crate) fn has_kafka_batch(&self) -> bool {
        let EntryPayload::Normal(payload) = &self.payload else { return false };
        let operations = payload.operations().unwrap_or_default();
        operations.iter().any(|operation| matches!(operation, Operation::Kafka { .. }))
    }

    /// Whether the entry holds the first survivors of a pass.
    pub(crate) fn begins_pass(&self) -> bool {
        let (EntryPayload::Normal(operations), true) = (&self.payload, self.is_keep()) else { return false };
        matches!(operations.operations().as_deref(), Ok([Operation::Keep(keep)]) if keep.from == 0)
    }

    /// The approximate size of the entry in memory.
    pub(crate) fn bytes(&self) -> usize {
        match &self.payload {
            EntryPayload::Normal(operations) => HEADER_BYTES + operations.body.len(),
            _ => HEADER_BYTES * 4,
        }
    }

    /// The highest timestamp of the log up to this entry. `None` if the entry does not say it.
    pub(crate) fn latest(&self) -> Result<Option<i64>, Malformed> {
        let EntryPayload::Normal(operations) = &self.payload else { return Ok(None) };
        let latest = |operation| match operation {
            Operation::Send { latest, .. } | Operation::Kafka { latest, .. } => latest,
            Operation::Keep(keep) => keep.latest,
            _ => None,
        };
        Ok(operations.operations()?.into_iter().filter_map(latest).max())
    }

    pub(crate) fn encode(&self) -> Vec<u8> {
        let mut bytes = Vec::with_capacity(self.bytes());
        self.encode_into(&mut bytes);
        bytes
    }

    /// Like [`Entry::encode`], but without a copy if the entry was decoded, or was built with its header.
    pub(crate) fn encoded(&self) -> Bytes {
        if let EntryPayload::Normal(Operations { encoded, body, .. }) = &self.payload {
            let mut header = Vec::with_capacity(HEADER_BYTES);
            self.put_header(&mut header);
            if encoded.strip_prefix(&header[..]).is_some_and(|rest| std::ptr::eq(rest, &body[..])) {
                return encoded.clone();
            }
        }
        self.encode().into()
    }

    /// Appends the entry and its length, without a second copy of the records.
    pub(crate) fn put(&self, bytes: &mut Vec<u8>) {
        match &self.payload {
            EntryPayload::Normal(_) => {
                bytes.put_u32(length(self.bytes()));
                self.encode_into(bytes);
            }
            _ => bytes.put_bytes(&self.encode()),
        }
    }

    fn put_header(&self, bytes: &mut Vec<u8>) {
        let kind = match &self.payload {
            EntryPayload::Blank => BLANK,
            EntryPayload::Normal(operations) if operations.is_compressed => COMPRESSED,
            EntryPayload::Normal(_) => OPERATIONS,
            EntryPayload::Membership(_) => MEMBERSHIP,
        };
        put_header(bytes, kind, (*self.log_id.committed_leader_id(), self.first_offset), self.records());
    }

    fn encode_into(&self, bytes: &mut Vec<u8>) {
        self.put_header(bytes);
        match &self.payload {
            EntryPayload::Blank => {}
            EntryPayload::Normal(operations) => bytes.extend_from_slice(&operations.body),
            EntryPayload::Membership(membership) => put_membership(bytes, membership),
        }
    }

    /// Decodes the entry with this index.
    pub(crate) fn decode(index: u64, bytes: Bytes) -> Result<Entry, Malformed> {
        let mut reader = Reader::new(bytes.clone());
        if reader.u8()? != VERSION {
            return Err(Malformed("entry: a newer version of Stonelog wrote it. Upgrade this node"));
        }
        let kind = reader.u8()?;
        let leader = leader(&mut reader)?;
        let first_offset = reader.u64()?;
        let records = reader.u32()?;
        let payload = match kind {
            BLANK => EntryPayload::Blank,
            OPERATIONS | COMPRESSED => EntryPayload::Normal(Operations {
                records,
                body: reader.rest(),
                is_compressed: kind == COMPRESSED,
                encoded: bytes,
            }),
            MEMBERSHIP => EntryPayload::Membership(membership(&mut reader)?),
            _ => return Err(Malformed("entry: its kind is unknown")),
        };
        Ok(Entry { log_id: LogId::new(leader, index), first_offset, payload })
    }
}

fn put_header(bytes: &mut Vec<u8>, kind: u8, (leader, first_offset): (LeaderId, u64), records: u32) {
    bytes.put_u8(VERSION);
    bytes.put_u8(kind);
    put_leader(bytes, &leader);
    bytes.put_u64(first_offset);
    bytes.put_u32(records);
}

/// An encoded batch of operations.
#[derive(Clone, Eq)]
pub(crate) struct Operations {
    pub(crate) records: u32,
    pub(crate) body: Bytes,
    is_compressed: bool,
    /// A whole entry that ends with `body`, or nothing. Its header may be wrong.
    encoded: Bytes,
}

impl PartialEq for Operations {
    fn eq(&self, other: &Operations) -> bool {
        (self.records, self.is_compressed, &self.body) == (other.records, other.is_compressed, &other.body)
    }
}

impl Operations {
    /// The content of a placeholder that owns this many offsets.
    pub(crate) fn lost(records: u32) -> Operations {
        let mut body = Vec::new();
        body.put_u32(1);
        Operation::Lost { records }.encode(&mut body);
        Operations { records, body: body.into(), is_compressed: false, encoded: Bytes::new() }
    }

    /// Decodes the operations, without the records.
    pub(crate) fn operations(&self) -> Result<Vec<Operation>, Malformed> {
        Ok(self.split()?.0)
    }

    /// Decodes the operations and their records.
    pub(crate) fn unpack(&self) -> Result<(Vec<Operation>, Payloads), Malformed> {
        let (operations, mut reader) = self.split()?;
        if self.is_compressed {
            let (size, block) = (reader.u32()? as usize, reader.rest());
            // One byte of LZ4 never stands for more than 255.
            let is_possible = size <= MOST_UNPACKED.min(block.len().saturating_mul(255));
            let unpacked = is_possible.then(|| lz4_flex::block::decompress(&block, size).ok()).flatten();
            reader =
                Reader::new(unpacked.ok_or(Malformed("entry: its records cannot be decompressed"))?.into());
        }
        let count = operations.iter().map(|operation| operation.payloads() as usize);
        let lengths = reader.take(count.fold(0, usize::saturating_add).saturating_mul(4))?;
        Ok((operations, Payloads { lengths, data: reader.rest() }))
    }

    fn split(&self) -> Result<(Vec<Operation>, Reader), Malformed> {
        let mut reader = Reader::new(self.body.clone());
        let count = reader.count(1)?;
        let mut operations = Vec::with_capacity(count);
        let mut records = 0_u64;
        for _ in 0..count {
            let operation = Operation::decode(&mut reader)?;
            records += u64::from(operation.records());
            operations.push(operation);
        }
        if records != u64::from(self.records) {
            return Err(Malformed("entry: the record count in the header does not match the operations"));
        }
        Ok((operations, reader))
    }
}

/// A builder for an [`Operations`] value. It collects operations and their records.
#[derive(Debug, Default)]
pub(crate) struct Batch {
    count: u32,
    records: u32,
    operations: Vec<u8>,
    payloads: Vec<Payloads>,
    /// Whether to compress the records, if that makes them clearly smaller.
    pub(crate) compress: bool,
    /// The leader and the first offset that the entry will have. A wrong guess only costs a copy.
    pub(crate) expected: Option<(LeaderId, u64)>,
}

impl Batch {
    /// Adds an operation, and returns its index.
    pub(crate) fn push(&mut self, operation: &Operation, records: Payloads) -> usize {
        debug_assert_eq!(operation.payloads(), records.count());
        self.count += 1;
        self.records += operation.records();
        operation.encode(&mut self.operations);
        self.payloads.push(records);
        self.payloads.len() - 1
    }

    pub(crate) fn records(&self) -> u32 {
        self.records
    }

    pub(crate) fn finish(self) -> Operations {
        let start = HEADER_BYTES + 4 + self.operations.len();
        let size = self.payloads.iter().map(Payloads::bytes).sum::<usize>();
        let mut body = Vec::with_capacity(start + size);
        let nowhere = (LeaderId { term: 0, node_id: 0 }, 0);
        put_header(&mut body, OPERATIONS, self.expected.unwrap_or(nowhere), self.records);
        body.put_u32(self.count);
        body.extend_from_slice(&self.operations);
        self.payloads.iter().for_each(|payloads| body.extend_from_slice(&payloads.lengths));
        self.payloads.iter().for_each(|payloads| body.extend_from_slice(&payloads.data));
        let block = self.compress.then(|| lz4_flex::block::compress(body.get(start..).unwrap_or_default()));
        let block = block.filter(|block| block.len() < size - size / 8);
        if let Some(block) = &block {
            body.truncate(start);
            body.put_u32(length(size));
            body.extend_from_slice(block);
            body.shrink_to_fit();
        }
        let encoded = Bytes::from(body);
        let body = encoded.slice(HEADER_BYTES..);
        Operations { records: self.records, body, is_compressed: block.is_some(), encoded }
    }
}

impl fmt::Debug for Operations {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        write!(f, "{} records in {} bytes", self.records, self.body.len())
    }
}

impl fmt::Display for Operations {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        fmt::Debug::fmt(self, f)
    }
}

impl fmt::Debug for Entry {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        write!(f, "{} at offset {}: {}", self.log_id, self.first_offset, self.payload)
    }
}

impl fmt::Display for Entry {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        fmt::Debug::fmt(self, f)
    }
}

impl RaftEntry for Entry {
    type CommittedLeaderId = LeaderId;
    type Payload = Payload;

    fn new(log_id: LogId, payload: Payload) -> Entry {
        Entry { log_id, first_offset: 0, payload }
    }

    fn log_id_parts(&self) -> (&LeaderId, u64) {
        (self.log_id.committed_leader_id(), self.log_id.index())
    }

    fn get_membership(&self) -> Option<Membership> {
        self.payload.get_membership()
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn an_entry_is_encoded_again_only_if_its_header_or_its_body_has_changed() {
        let leader = LeaderId { term: 3, node_id: 4 };
        let built = |expected, compress| {
            let mut batch = Batch { expected: Some(expected), compress, ..Batch::default() };
            batch.push(
                &Operation::Send { sequence: None, records: 1, latest: None },
                Payloads::of(&[[0; 900]]),
            );
            Entry {
                log_id: LogId::new(leader, 9),
                first_offset: 7,
                payload: EntryPayload::Normal(batch.finish()),
            }
        };
        let decoded = Entry::decode(9, built((leader, 0), true).encode().into()).unwrap();
        let mut changed = built((leader, 7), false);
        if let EntryPayload::Normal(operations) = &mut changed.payload {
            operations.body = vec![1; operations.body.len()].into();
        }
        let other = LeaderId { term: 2, ..leader };
        let copied = [built((leader, 6), false), built((other, 7), false), built((leader, 7), true), changed];
        let cases = [built((leader, 7), false), decoded].map(|it| (it, true));
        for (entry, is_shared) in cases.into_iter().chain(copied.map(|it| (it, false))) {
            let (one, again) = (entry.encoded(), entry.encoded());
            assert_eq!((one.as_ptr() == again.as_ptr(), &one[..]), (is_shared, &entry.encode()[..]));
        }
    }
}
