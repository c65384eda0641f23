//! The items in one part of a listing, as docs/FORMAT.md describes them. All functions are pure.
//!
//! Invariant: ids are stored as gaps. So no bytes can give items that overlap, or that are outside their part.

use std::ops::Range;

use super::label::Digest;
use super::record::{ReasonAt, Run, Tracked};
use super::status::Status;
use super::table::Entry;
use crate::format::fields::{Decoder, Encoder};

const ORIGINALS: u8 = 0;
const COPIES: u8 = 1;
const JOB: u8 = 2;
const JOB_WITH_REASON: u8 = 3;

#[derive(Debug, Clone, PartialEq, Eq)]
pub(crate) enum Item {
    Run(Run),
    Job(Entry, Option<ReasonAt>),
}

impl Item {
    pub(super) fn ids(&self) -> Range<u64> {
        match self {
            Item::Run(run) => run.ids.clone(),
            Item::Job(entry, _) => entry.job.id..entry.job.id + 1,
        }
    }
}

/// What the next item is relative to.
struct Previous {
    end_id: u64,
    offset: u64,
}

/// Encodes items until they have `enough_bytes`, or until one begins after `ids`. Returns the bytes, and the ids
/// that they cover. Those can end after `ids`, if a run does.
pub(crate) fn encode(
    items: impl Iterator<Item = Item>,
    ids: Range<u64>,
    enough_bytes: u64,
) -> (Vec<u8>, Range<u64>) {
    let mut out = Encoder::default();
    let mut previous = Previous { end_id: ids.start, offset: 0 };
    for item in items.take_while(|item| item.ids().start < ids.end) {
        if out.0.len() as u64 >= enough_bytes {
            return (out.finish(), ids.start..previous.end_id);
        }
        previous = put(&mut out, &item, &previous);
    }
    (out.finish(), ids.start..ids.end.max(previous.end_id))
}

fn put(out: &mut Encoder, item: &Item, previous: &Previous) -> Previous {
    let (kind, offset) = match item {
        Item::Run(run) => (if run.are_copies { COPIES } else { ORIGINALS }, run.offset),
        Item::Job(entry, None) => (JOB, entry.job.offset),
        Item::Job(entry, Some(_)) => (JOB_WITH_REASON, entry.job.offset),
    };
    let ids = item.ids();
    out.u8(kind).varint(ids.start - previous.end_id).varint(offset ^ previous.offset);
    match item {
        Item::Run(_) => {
            out.varint(ids.end - ids.start);
        }
        Item::Job(Entry { job, label }, reason) => {
            let (state, detail) = job.status.encode();
            out.u8(state).varint(job.status.attempts.into()).varint(detail);
            out.u8(label.priority.cast_unsigned()).u8(label.key_length);
            if label.has_key() {
                out.u64(label.key_hash);
            }
            if let Some(reason) = reason {
                out.varint(reason.attempts.into()).varint(reason.offset).varint(reason.bytes.into());
            }
        }
    }
    Previous { end_id: ids.end, offset }
}

/// Calls `found` with each item. Returns `None` if this release cannot read one.
pub(super) fn decode(bytes: &[u8], ids: &Range<u64>, mut found: impl FnMut(Item)) -> Option<()> {
    let mut fields = Decoder(bytes);
    let mut previous = Previous { end_id: ids.start, offset: 0 };
    while let Some(kind) = fields.u8() {
        let id = previous.end_id.checked_add(fields.varint()?).filter(|id| *id < ids.end)?;
        let offset = fields.varint()? ^ previous.offset;
        let item = match kind {
            ORIGINALS | COPIES => {
                let jobs = fields.varint().filter(|jobs| (1..=ids.end - id).contains(jobs))?;
                Item::Run(Run { ids: id..id + jobs, offset, are_copies: kind == COPIES })
            }
            JOB => Item::Job(entry(&mut fields, id, offset)?, None),
            JOB_WITH_REASON => Item::Job(entry(&mut fields, id, offset)?, Some(reason(&mut fields, id)?)),
            _ => return None,
        };
        previous = Previous { end_id: item.ids().end, offset };
        found(item);
    }
    Some(())
}

fn entry(fields: &mut Decoder<'_>, id: u64, offset: u64) -> Option<Entry> {
    let status = Status::decode(fields.u8()?, fields.varint()?.try_into().ok()?, fields.varint()?)?;
    let [priority, key_length] = fields.array()?;
    let key_hash = if key_length > 0 { fields.u64()? } else { 0 };
    let label = Digest { priority: priority.cast_signed(), key_length, key_hash };
    Some(Entry { job: Tracked { id, offset, status }, label })
}

fn reason(fields: &mut Decoder<'_>, id: u64) -> Option<ReasonAt> {
    let attempts = fields.varint()?.try_into().ok()?;
    Some(ReasonAt { id, attempts, offset: fields.varint()?, bytes: fields.varint()?.try_into().ok()? })
}

#[cfg(test)]
mod tests {
    use super::super::label::Label;
    use super::super::status::{Delay, Stage};
    use super::*;

    fn examples() -> Vec<Item> {
        let entry = |id, stage, key| Entry {
            job: Tracked { id, offset: 301, status: Status { stage, ..Status::NEW } },
            label: Label { priority: -1, key }.digest(),
        };
        let reason = ReasonAt { id: 12, attempts: 3, offset: 9, bytes: 56 };
        vec![
            Item::Run(Run { ids: 7..10, offset: 300, are_copies: true }),
            Item::Job(entry(10, Stage::Waiting, b""), None),
            Item::Job(entry(12, Stage::Failed, b"key"), Some(reason)),
            Item::Job(entry(13, Stage::Delayed(Delay::lasting(5_250, 1 << 38)), b""), None),
            Item::Run(Run { ids: 900..1100, offset: u64::MAX, are_copies: false }),
        ]
    }

    #[test]
    fn parts_of_any_size_have_all_items() {
        for enough_bytes in 1..80 {
            let mut found = Vec::new();
            let mut from = 5;
            while from < 1000 {
                let (bytes, ids) = encode(examples().into_iter().skip(found.len()), from..1000, enough_bytes);
                decode(&bytes, &ids, |item| found.push(item)).unwrap();
                from = ids.end;
            }
            assert_eq!((found, from), (examples(), 1100));
        }
    }

    #[test]
    fn items_have_the_documented_bytes() {
        let documented = b"\x01\x02\xAC\x02\x03\x02\0\x01\0\0\0\xFF\0";
        assert_eq!(encode(examples().into_iter(), 5..12, 100), (documented.to_vec(), 5..12));
    }

    #[test]
    fn no_changed_byte_gives_an_item_out_of_place() {
        let (bytes, ids) = encode(examples().into_iter(), 5..1100, 100);
        for (place, value) in (0..bytes.len()).flat_map(|place| (0..=255).map(move |value| (place, value))) {
            let mut forged = bytes.clone();
            forged[place] = value;
            let mut end = ids.start;
            decode(&forged, &ids, |item| {
                assert!(end <= item.ids().start && !item.ids().is_empty() && item.ids().end <= ids.end);
                end = item.ids().end;
            });
        }
    }
}
