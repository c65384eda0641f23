//! Defines the public `Record` type, and extracts records from Raft entries.

use std::fmt;
use std::ops::Range;

use bytes::Bytes;
use openraft::EntryPayload;

use crate::format::codec::{Malformed, Put, Reader};
use crate::format::compacted::runs::{Body, Run};
use crate::format::entry::Entry;
use crate::format::kafka::records::Fields;
use crate::format::kafka::{self, Head};
use crate::format::messages::inquiry::Wire;
use crate::format::operation::Operation;
use crate::format::payloads::{Attributes, put_record};

/// A record of a replicated log. Only a record from [`ReplicatedLog::send`](crate::ReplicatedLog::send)
/// or from a Kafka producer has a key, headers and a timestamp.
#[derive(Clone, PartialEq, Eq)]
#[non_exhaustive]
pub struct Record {
    /// The offset, which is the same on every node.
    pub offset: u64,
    /// The bytes. They are empty if the [value](Record::value) is null.
    pub bytes: Bytes,
    /// As in `format::payloads`. Then follows one byte for a marker, or the producer of a transaction.
    attributes: Bytes,
}

/// What a record has to do with transactions.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(crate) enum Role {
    Plain,
    Transactional(u64),
    /// Of a commit, or else of an abort.
    Marker(bool),
}

impl Record {
    #[inline]
    fn attributes(&self) -> Attributes<'_> {
        Attributes::decode(&self.attributes).unwrap_or_default().0
    }

    /// The key.
    #[inline]
    pub fn key(&self) -> Option<&[u8]> {
        self.attributes().key
    }

    /// The bytes, or `None` if the value is null.
    #[inline]
    pub fn value(&self) -> Option<&[u8]> {
        (!self.attributes().is_null).then_some(&self.bytes)
    }

    /// The name and the value of each header, in their order.
    #[inline]
    pub fn headers(&self) -> impl Iterator<Item = (&[u8], Option<&[u8]>)> + Clone {
        self.attributes().headers()
    }

    /// The producer's timestamp, in milliseconds since the Unix epoch.
    #[inline]
    pub fn timestamp(&self) -> Option<i64> {
        self.attributes().timestamp
    }

    /// Whether the record only marks the end of a Kafka producer's transaction. It is then empty.
    pub fn is_marker(&self) -> bool {
        matches!(self.role(), Role::Marker(_))
    }

    pub(crate) fn role(&self) -> Role {
        match Attributes::decode(&self.attributes).unwrap_or_default().1 {
            [kind] => Role::Marker(*kind == 1),
            rest => rest.first_chunk().map_or(Role::Plain, |id| Role::Transactional(u64::from_le_bytes(*id))),
        }
    }

    /// What the record costs in a read that is limited by bytes.
    pub(crate) fn size(&self) -> usize {
        32 + self.attributes.len() + self.bytes.len()
    }
}

impl fmt::Debug for Record {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        write!(f, "Record {{ offset: {}, bytes: {} }}", self.offset, self.bytes.len())
    }
}

impl Wire for Record {
    fn put(&self, bytes: &mut Vec<u8>) {
        bytes.put_u64(self.offset);
        bytes.put_bytes(&self.attributes);
        bytes.put_bytes(&self.bytes);
    }

    fn take(reader: &mut Reader) -> Result<Record, Malformed> {
        Ok(Record { offset: reader.u64()?, attributes: reader.bytes()?, bytes: reader.bytes()? })
    }
}

impl AsRef<[u8]> for Record {
    fn as_ref(&self) -> &[u8] {
        &self.bytes
    }
}

/// A part of an entry, as it is stored.
#[derive(Debug, Clone)]
pub(crate) enum Part {
    Record(Record),
    Batch(StoredBatch),
}

impl Part {
    #[inline]
    fn each_record(self, from: u64, mut take: impl FnMut(Record) -> bool) -> Result<bool, Malformed> {
        match self {
            Part::Record(record) => Ok(take(record)),
            Part::Batch(batch) => batch.each_record(from, take),
        }
    }
}

/// A Kafka batch. See `format::kafka`.
#[derive(Debug, Clone)]
pub(crate) struct StoredBatch {
    pub(crate) offsets: Range<u64>,
    /// The highest timestamp of its records.
    pub(crate) highest: Option<i64>,
    pub(crate) bytes: Bytes,
    unpacked: u32,
}

impl StoredBatch {
    /// Decompresses the batch, and passes its records to `take`, from the offset `from` on. Returns
    /// `false` as soon as `take` does.
    pub(crate) fn each_record(
        &self,
        from: u64,
        mut take: impl FnMut(Record) -> bool,
    ) -> Result<bool, Malformed> {
        let (head, records) = kafka::open(&self.bytes, self.unpacked)?;
        let (mut rest, mut attributes) = (&records[..], Vec::new());
        for _ in 0..head.count {
            let fields = Fields::take(&mut rest)?;
            let offset = self.offsets.start.saturating_add(fields.offset_delta.cast_unsigned().into());
            if offset < from {
                continue;
            }
            attributes.clear();
            if head.is_marker() {
                put_record(&mut attributes, head.timestamp(&fields), None, Some(&[]), &[]);
                attributes.extend(fields.key.and_then(<[u8]>::last));
                return Ok(take(Record { offset, bytes: Bytes::new(), attributes: attributes.into() }));
            }
            fields.put_attributes(&mut attributes, head.timestamp(&fields));
            head.transaction().into_iter().for_each(|producer| attributes.put_u64(producer));
            let bytes = records.slice_ref(fields.value.unwrap_or_default());
            if !take(Record { offset, bytes, attributes: Bytes::copy_from_slice(&attributes) }) {
                return Ok(false);
            }
        }
        Ok(true)
    }
}

/// Passes the parts of an entry to `take`, until it returns `false`. Begins with the part that has the
/// offset `from`. Decompresses no Kafka batch.
pub(crate) fn each_part(
    entry: &Entry,
    from: u64,
    mut take: impl FnMut(Part) -> bool,
) -> Result<(), Malformed> {
    let EntryPayload::Normal(operations) = &entry.payload else { return Ok(()) };
    if entry.is_lost() || entry.is_keep() {
        return Ok(());
    }
    let (operations, payloads) = operations.unpack()?;
    let (mut all, mut offsets) = (payloads.iter(), entry.first_offset..entry.first_offset);
    let mut next = || all.next().ok_or(Malformed("entry: it has too few records"));
    for operation in operations {
        offsets = offsets.end..offsets.end.saturating_add(operation.records().into());
        if let Operation::Kafka { unpacked, .. } = operation {
            let bytes = payloads.data.slice_ref(next()?);
            let highest = Head::split(&bytes)?.0.highest();
            let batch = StoredBatch { offsets: offsets.clone(), highest, bytes, unpacked };
            if offsets.end > from && !take(Part::Batch(batch)) {
                return Ok(());
            }
            continue;
        }
        let has_attributes = matches!(operation, Operation::Send { .. });
        for offset in offsets.clone() {
            let payload = next()?;
            if offset < from {
                continue;
            }
            if !take(Part::Record(split(offset, payloads.data.slice_ref(payload), has_attributes)?)) {
                return Ok(());
            }
        }
    }
    Ok(())
}

#[inline]
fn split(offset: u64, mut bytes: Bytes, has_attributes: bool) -> Result<Record, Malformed> {
    let mut attributes = Bytes::new();
    if has_attributes {
        let (_, value) = Attributes::decode(&bytes).ok_or(Malformed("attributes of a record"))?;
        attributes = bytes.split_to(bytes.len() - value.len());
    }
    Ok(Record { offset, bytes, attributes })
}

/// Like [`each_part`], for survivors of compaction. Returns `false` as soon as `take` does.
pub(crate) fn each_kept_part(
    run: Run,
    from: u64,
    mut take: impl FnMut(Part) -> bool,
) -> Result<bool, Malformed> {
    match &run.body {
        Body::Kafka { batch, unpacked } => {
            let (highest, bytes) = (Head::split(batch)?.0.highest(), batch.clone());
            Ok(take(Part::Batch(StoredBatch { offsets: run.offsets, highest, bytes, unpacked: *unpacked })))
        }
        Body::Records { has_attributes, records, .. } => {
            let mut goes_on = true;
            run.each(&records.data, |item| {
                if goes_on && item.offset >= from {
                    let record = split(item.offset, records.data.slice_ref(item.bytes), *has_attributes)?;
                    goes_on = take(Part::Record(record));
                }
                Ok(())
            })?;
            Ok(goes_on)
        }
    }
}

/// Like [`each_kept_part`], but passes records.
pub(crate) fn each_kept(
    run: Run,
    from: u64,
    mut take: impl FnMut(Record) -> bool,
) -> Result<bool, Malformed> {
    let mut outcome = Ok(true);
    each_kept_part(run, from, |part| {
        outcome = part.each_record(from, &mut take);
        outcome == Ok(true)
    })?;
    outcome
}

/// Passes the records of an entry to `take`, from the offset `from` on, until it returns `false`.
pub(crate) fn each_record(
    entry: &Entry,
    from: u64,
    mut take: impl FnMut(Record) -> bool,
) -> Result<(), Malformed> {
    let mut outcome = Ok(true);
    each_part(entry, from, |part| {
        outcome = part.each_record(from, &mut take);
        outcome == Ok(true)
    })?;
    outcome.map(drop)
}

/// The records of an entry, with their offsets.
pub(crate) fn records(entry: &Entry) -> Result<Vec<Record>, Malformed> {
    let mut records = Vec::new();
    each_record(entry, 0, |record| {
        records.push(record);
        true
    })?;
    Ok(records)
}

/// The record at `offset`, if the entry contains it.
pub(crate) fn record(entry: &Entry, offset: u64) -> Result<Option<Record>, Malformed> {
    let mut found = None;
    each_record(entry, offset, |record| found.replace(record).is_some())?;
    Ok(found.filter(|record| record.offset == offset))
}
