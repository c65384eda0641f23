//! Packs the survivors of a pass into runs, and the runs into pieces.
//!
//! Invariant: records share a run only if nothing tells them apart that the run stores once: the term,
//! the form, the codec, the kind of timestamp, and when their tombstones were first kept.

use std::collections::VecDeque;

use bytes::Bytes;

use crate::format::codec::{Malformed, Put, length};
use crate::format::compacted::runs::{Body, Item, Run};
use crate::format::kafka::Head;
use crate::format::kafka::records::put_fields;
use crate::format::parts::kept::{Keep, Piece, THIS_PASS};
use crate::format::payloads::Payloads;
use crate::support::seed::small_in_tests;

/// A run takes no more records at this size, before compression.
fn run_bytes() -> usize {
    small_in_tests(256, 64 << 10)
}

/// A batch of this size stays as it is, if all its records survive.
fn whole_bytes() -> usize {
    run_bytes() / 8
}
/// A piece takes no more runs at this size, after decompression.
const MOST_UNPACKED: usize = 8 << 20;
/// Retention removes a run when its last record expires. The first is at most this share older.
const AGE_SHARE: u64 = 8;

/// What the records of a run have in common.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
enum Form {
    Records {
        has_attributes: bool,
    },
    /// The head has only what all records share.
    Kafka(Head),
}

/// A finished run, with what its piece must know about it.
#[derive(Debug)]
struct Packed {
    run: Run,
    unpacked: usize,
    summary: Summary,
}

#[derive(Debug, Clone, Copy, Default)]
struct Summary {
    records: u32,
    highest: Option<i64>,
    tombstone: Option<u64>,
}

impl Summary {
    fn add(&mut self, item: &Item<'_>) {
        self.records += 1;
        self.highest = self.highest.max(item.timestamp);
        self.tombstone = self.tombstone.or(item.is_tombstone.then_some(item.offset));
    }
}

/// A run that still takes records.
#[derive(Debug)]
struct Open {
    form: Form,
    term: u64,
    offsets: std::ops::Range<u64>,
    written: (u64, u64),
    first_kept: u64,
    /// The own timestamp of the first record, and the highest one.
    times: (i64, i64),
    deltas: Vec<u8>,
    lengths: Vec<u8>,
    data: Vec<u8>,
    summary: Summary,
}

impl Open {
    fn new(form: Form, source: &Run, item: &Item<'_>) -> Open {
        Open {
            form,
            term: source.term,
            offsets: item.offset..item.offset,
            written: source.written,
            first_kept: THIS_PASS,
            times: (item.own_time, item.own_time),
            deltas: Vec::new(),
            lengths: Vec::new(),
            data: Vec::new(),
            summary: Summary::default(),
        }
    }

    /// Whether the records of `source` may follow, at the time `now`.
    fn is_like(&self, form: Form, source: &Run, now: u64) -> bool {
        let last = self.written.1.max(source.written.1);
        (self.form, self.term) == (form, source.term)
            && last.saturating_sub(self.written.0) <= now.saturating_sub(last) / AGE_SHARE
    }

    fn has_room(&self, source: &Run, item: &Item<'_>) -> bool {
        self.data.len() + self.deltas.len() + item.bytes.len() <= run_bytes()
            && item.offset - self.offsets.start < u64::from(i32::MAX.cast_unsigned())
            && (!item.is_tombstone
                || self.summary.tombstone.is_none()
                || self.first_kept == source.first_kept)
    }

    fn push(&mut self, source: &Run, item: &Item<'_>) {
        let delta = u32::try_from(item.offset - self.offsets.start).unwrap_or(u32::MAX);
        if let Form::Kafka(_) = self.form {
            put_fields(&mut self.data, item.own_time.wrapping_sub(self.times.0), delta.into(), item.bytes);
            self.times.1 = self.times.1.max(item.own_time);
        } else {
            self.deltas.put_u32(delta);
            self.lengths.put_u32(length(item.bytes.len()));
            self.data.extend_from_slice(item.bytes);
        }
        if item.is_tombstone {
            self.first_kept = source.first_kept;
        }
        (self.offsets.end, self.written.1) = (item.offset + 1, self.written.1.max(source.written.1));
        self.summary.add(item);
    }

    fn close(self) -> Result<Packed, Malformed> {
        let Open { form, term, offsets, written, first_kept, times, deltas, lengths, data, summary } = self;
        let unpacked = data.len();
        let body = match form {
            Form::Records { has_attributes } => {
                let records = Payloads { lengths: lengths.into(), data: data.into() };
                Body::Records { has_attributes, deltas: deltas.into(), records }
            }
            Form::Kafka(shared) => {
                let head = Head {
                    last_delta: i32::try_from(offsets.end - 1 - offsets.start).unwrap_or(i32::MAX),
                    base_timestamp: times.0,
                    max_timestamp: if shared.is_log_append_time() { shared.max_timestamp } else { times.1 },
                    count: summary.records.cast_signed(),
                    ..shared
                };
                Body::Kafka { batch: head.pack(&data)?, unpacked: length(unpacked) }
            }
        };
        Ok(Packed { run: Run { term, offsets, written, first_kept, body }, unpacked, summary })
    }
}

/// The survivors that are in no piece yet.
#[derive(Debug, Default)]
pub(crate) struct Survivors {
    open: Option<Open>,
    ready: VecDeque<Packed>,
    /// The size of `ready`, as it is stored and after decompression.
    bytes: usize,
    unpacked: usize,
}

impl Survivors {
    /// Adds the records of `source` that `survive`. They must come after all earlier ones.
    pub(crate) fn add(
        &mut self,
        mut source: Run,
        now: u64,
        mut survives: impl FnMut(&Item<'_>) -> bool,
    ) -> Result<(), Malformed> {
        let (opened, mut stays, mut summary) = (source.open()?, Vec::new(), Summary::default());
        source.each(&opened, |item| {
            stays.push(survives(&item));
            summary.add(&item);
            Ok(())
        })?;
        let form = match (source.head()?, &source.body) {
            _ if !stays.contains(&true) => return Ok(()),
            (Some(head), _)
                if head.is_marker() || !stays.contains(&false) && source.bytes() >= whole_bytes() =>
            {
                // Its marker goes, so the batch must not look as if it waited for one.
                if let Body::Kafka { batch, .. } = &mut source.body
                    && head.transaction().is_some()
                    && !head.is_marker()
                {
                    *batch = head.plain().join(Head::split(batch)?.1);
                }
                self.close()?;
                self.push(Packed { unpacked: opened.len(), run: source, summary });
                return Ok(());
            }
            (Some(head), _) => Form::Kafka(head.shared()),
            (None, body) => {
                Form::Records { has_attributes: matches!(body, Body::Records { has_attributes: true, .. }) }
            }
        };
        if self.open.as_ref().is_some_and(|open| !open.is_like(form, &source, now)) {
            self.close()?;
        }
        let mut stays = stays.into_iter();
        source.each(&opened, |item| {
            if stays.next() == Some(true) {
                if self.open.as_ref().is_some_and(|open| !open.has_room(&source, &item)) {
                    self.close()?;
                }
                self.open.get_or_insert_with(|| Open::new(form, &source, &item)).push(&source, &item);
            }
            Ok(())
        })
    }

    /// Ends the open run.
    pub(crate) fn close(&mut self) -> Result<(), Malformed> {
        self.open.take().map(Open::close).transpose()?.into_iter().for_each(|packed| self.push(packed));
        Ok(())
    }

    fn push(&mut self, packed: Packed) {
        (self.bytes, self.unpacked) = (self.bytes + packed.run.bytes(), self.unpacked + packed.unpacked);
        self.ready.push_back(packed);
    }

    /// Whether the finished runs fill a piece of about `bytes`.
    pub(crate) fn fill(&self, bytes: usize) -> bool {
        self.bytes >= bytes || self.unpacked >= MOST_UNPACKED
    }

    pub(crate) fn is_empty(&self) -> bool {
        self.ready.is_empty() && self.open.is_none()
    }

    /// Moves finished runs of about `bytes` into `keep`. Returns its payloads, and whether the entry
    /// should compress them.
    pub(crate) fn take(&mut self, bytes: usize, keep: &mut Keep) -> (Payloads, bool) {
        let (mut lengths, mut data) = (Vec::new(), Vec::with_capacity(self.bytes.min(bytes) + run_bytes()));
        let (mut piece, mut unpacked, mut compress) = (Piece::default(), 0, false);
        while data.len() < bytes && unpacked < MOST_UNPACKED {
            let Some(Packed { run, unpacked: size, summary }) = self.ready.pop_front() else { break };
            (self.bytes, self.unpacked) = (self.bytes - run.bytes(), self.unpacked - size);
            let before = data.len();
            run.encode(&mut data);
            lengths.put_u32(length(data.len() - before));
            unpacked += size;
            compress |= matches!(run.body, Body::Records { .. });
            let oldest = if before == 0 { run.written.1 } else { piece.written.0 };
            piece = Piece {
                index: None,
                end: run.offsets.end,
                records: piece.records + summary.records,
                bytes: length(data.len()),
                highest: piece.highest.max(summary.highest),
                written: (oldest, piece.written.1.max(run.written.1)),
                tombstone: piece.tombstone.or(summary.tombstone.map(|offset| (offset, run.first_kept))),
            };
        }
        (keep.piece, keep.runs) = (piece, length(lengths.len() / 4));
        (Payloads { lengths: Bytes::from(lengths), data: data.into() }, compress)
    }
}
