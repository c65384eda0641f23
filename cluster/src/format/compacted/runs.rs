//! Runs: records in the order of their offsets, with any gaps. Each payload of a `Keep` is one. To a
//! pass, each operation of an ordinary entry is one too.
//!
//! Invariant: a record keeps its form. So no reader can tell a survivor from its original.
//!
//! ```text
//! run:   form u8 | term u64 | first offset u64 | end offset u64 | first write u64 | last write u64 |
//!        first kept u64 | body
//! Kafka: unpacked u32 | a batch, whose offset deltas count from the first offset
//! other: count u32 | offset delta u32 for each record | length u32 for each record | their bytes
//! ```

use std::ops::Range;

use bytes::Bytes;
use openraft::EntryPayload;

use crate::format::codec::{Malformed, Put, Reader, length};
use crate::format::entry::Entry;
use crate::format::kafka::records::Fields;
use crate::format::kafka::{self, Head};
use crate::format::operation::Operation;
use crate::format::parts::kept::THIS_PASS;
use crate::format::payloads::{Attributes, Payloads};

const BARE: u8 = 0;
const ATTRIBUTED: u8 = 1;
const KAFKA: u8 = 2;

const UNORDERED: Malformed = Malformed("run: its offsets are out of order");

#[derive(Debug, Clone)]
pub(crate) struct Run {
    /// The term in which the records were first appended.
    pub(crate) term: u64,
    /// From the first record to after the last one.
    pub(crate) offsets: Range<u64>,
    /// When the first and the last record were appended, in milliseconds since the Unix epoch.
    pub(crate) written: (u64, u64),
    /// When a pass first kept the tombstones, or [`THIS_PASS`].
    pub(crate) first_kept: u64,
    pub(crate) body: Body,
}

#[derive(Debug, Clone)]
pub(crate) enum Body {
    /// Without `deltas`, the offsets have no gaps.
    Records {
        has_attributes: bool,
        deltas: Bytes,
        records: Payloads,
    },
    Kafka {
        batch: Bytes,
        unpacked: u32,
    },
}

/// One record of a run.
#[derive(Debug, Clone, Copy)]
pub(crate) struct Item<'a> {
    pub(crate) offset: u64,
    pub(crate) key: Option<&'a [u8]>,
    pub(crate) is_tombstone: bool,
    pub(crate) timestamp: Option<i64>,
    /// For a Kafka record: its own timestamp, even if the time of the append overrides that.
    pub(crate) own_time: i64,
    /// A payload, or a Kafka record from its key on.
    pub(crate) bytes: &'a [u8],
}

impl Run {
    /// The runs of an entry. Those of an ordinary entry have no times.
    pub(crate) fn all_of(entry: &Entry) -> Result<Vec<Run>, Malformed> {
        let (EntryPayload::Normal(operations), false) = (&entry.payload, entry.is_lost()) else {
            return Ok(Vec::new());
        };
        let (operations, mut payloads) = operations.unpack()?;
        let (term, mut runs, mut next) =
            (entry.log_id.committed_leader_id().term, Vec::new(), entry.first_offset);
        for operation in operations {
            let records = payloads.split_to(operation.payloads())?;
            let offsets = next..next.saturating_add(operation.records().into());
            next = offsets.end;
            let body = match operation {
                Operation::Keep(_) => {
                    return records.iter().map(|run| Run::decode(records.data.slice_ref(run))).collect();
                }
                _ if offsets.is_empty() => continue,
                Operation::Kafka { unpacked, .. } => Body::Kafka { batch: records.data, unpacked },
                operation => {
                    let has_attributes = matches!(operation, Operation::Send { .. });
                    Body::Records { has_attributes, deltas: Bytes::new(), records }
                }
            };
            runs.push(Run { term, offsets, written: (0, 0), first_kept: THIS_PASS, body });
        }
        Ok(runs)
    }

    pub(crate) fn bytes(&self) -> usize {
        match &self.body {
            Body::Records { deltas, records, .. } => deltas.len() + records.bytes(),
            Body::Kafka { batch, .. } => batch.len(),
        }
    }

    /// The head of a Kafka batch.
    pub(crate) fn head(&self) -> Result<Option<Head>, Malformed> {
        let Body::Kafka { batch, .. } = &self.body else { return Ok(None) };
        Ok(Some(Head::split(batch)?.0))
    }

    /// The bytes of the records, after decompression.
    pub(crate) fn open(&self) -> Result<Bytes, Malformed> {
        match &self.body {
            Body::Records { records, .. } => Ok(records.data.clone()),
            Body::Kafka { batch, unpacked } => Ok(kafka::open(batch, *unpacked)?.1),
        }
    }

    /// Passes each record to `take`. `opened` comes from [`Run::open`].
    pub(crate) fn each<'a>(
        &self,
        opened: &'a [u8],
        mut take: impl FnMut(Item<'a>) -> Result<(), Malformed>,
    ) -> Result<(), Malformed> {
        let (mut rest, mut next) = (opened, self.offsets.start);
        let mut place = |delta: u32| {
            let offset = self.offsets.start.saturating_add(delta.into());
            let is_next = (next..self.offsets.end).contains(&offset);
            next = offset.saturating_add(1);
            is_next.then_some(offset).ok_or(UNORDERED)
        };
        match &self.body {
            Body::Kafka { batch, .. } => {
                let head = Head::split(batch)?.0;
                for _ in 0..head.count {
                    let fields = Fields::take(&mut rest)?;
                    take(Item {
                        offset: place(fields.offset_delta.cast_unsigned())?,
                        key: fields.key.filter(|_| !head.is_marker()),
                        is_tombstone: fields.key.is_some() && fields.value.is_none(),
                        timestamp: head.timestamp(&fields),
                        own_time: head.base_timestamp.wrapping_add(fields.time_delta),
                        bytes: fields.content,
                    })?;
                }
            }
            Body::Records { has_attributes, deltas, records } => {
                let mut deltas = deltas.as_chunks().0.iter().map(|delta| u32::from_le_bytes(*delta));
                for (size, number) in records.lengths.as_chunks().0.iter().zip(0..) {
                    let bytes = rest.split_off(..u32::from_le_bytes(*size) as usize);
                    let bytes = bytes.ok_or(Malformed("run: it has too few records"))?;
                    let Attributes { key, timestamp, is_null, .. } = match has_attributes {
                        true => Attributes::decode(bytes).ok_or(Malformed("attributes of a record"))?.0,
                        false => Attributes::default(),
                    };
                    let offset = place(deltas.next().unwrap_or(number))?;
                    let is_tombstone = key.is_some() && is_null;
                    take(Item { offset, key, is_tombstone, timestamp, own_time: 0, bytes })?;
                }
            }
        }
        (next == self.offsets.end).then_some(()).ok_or(UNORDERED)
    }

    pub(crate) fn encode(&self, bytes: &mut Vec<u8>) {
        bytes.put_u8(match self.body {
            Body::Records { has_attributes: false, .. } => BARE,
            Body::Records { has_attributes: true, .. } => ATTRIBUTED,
            Body::Kafka { .. } => KAFKA,
        });
        let (Range { start, end }, (first, last)) = (self.offsets.clone(), self.written);
        [self.term, start, end, first, last, self.first_kept].into_iter().for_each(|it| bytes.put_u64(it));
        match &self.body {
            Body::Records { deltas, records, .. } => {
                bytes.put_u32(length(deltas.len() / 4));
                [deltas, &records.lengths, &records.data]
                    .into_iter()
                    .for_each(|it| bytes.extend_from_slice(it));
            }
            Body::Kafka { batch, unpacked } => {
                bytes.put_u32(*unpacked);
                bytes.extend_from_slice(batch);
            }
        }
    }

    fn decode(bytes: Bytes) -> Result<Run, Malformed> {
        let mut reader = Reader::new(bytes);
        let (form, term, offsets) = (reader.u8()?, reader.u64()?, reader.u64()?..reader.u64()?);
        let (written, first_kept) = ((reader.u64()?, reader.u64()?), reader.u64()?);
        let body = match form {
            _ if offsets.is_empty() => return Err(UNORDERED),
            KAFKA => Body::Kafka { unpacked: reader.u32()?, batch: reader.rest() },
            BARE | ATTRIBUTED => {
                let size = reader.count(8)? * 4;
                let (deltas, lengths) = (reader.take(size)?, reader.take(size)?);
                let records = Payloads { lengths, data: reader.rest() };
                Body::Records { has_attributes: form == ATTRIBUTED, deltas, records }
            }
            _ => return Err(Malformed("run: a newer version of Stonelog wrote it. Upgrade this node")),
        };
        Ok(Run { term, offsets, written, first_kept, body })
    }
}
