//! The records of a queue, as docs/FORMAT.md describes them. All functions are pure.
//!
//! Invariant: the copy of a job has the size of its original. So moving jobs never makes the log grow.

use std::ops::Range;

use super::label::Label;
use super::status::Status;
use crate::format::frame;
pub(crate) use crate::format::queue::HEADER_BYTES;
use crate::format::queue::{CHECKPOINT, MAGIC, PART};
use crate::options::MAX_OFFSET;

const JOB: u8 = 1;
const COPY: u8 = 2;
const STATUS: u8 = 3;
const END: u8 = 4;
const COUNTS: u8 = 6;
const RUN: u8 = 7;
const REASON: u8 = 8;
const RECEIPT: u8 = 9;
const LABELLED_JOB: u8 = 10;
const LABELLED_COPY: u8 = 11;
const TRACKING: u8 = 13;

/// What precedes the bytes of a job.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(crate) struct JobHeader {
    pub(crate) id: u64,
    pub(crate) pushed_millis: u64,
    pub(crate) status: Status,
    pub(crate) is_copy: bool,
}

/// A job that has a label, is delayed, or has been handed out.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(crate) struct Tracked {
    pub(crate) id: u64,
    /// The record with the job's bytes.
    pub(crate) offset: u64,
    pub(crate) status: Status,
}

/// Waiting jobs with consecutive ids.
#[derive(Debug, Clone, PartialEq, Eq)]
pub(crate) struct Run {
    pub(crate) ids: Range<u64>,
    /// Copies fill the offsets from here on. Originals are at or after this offset, between other records.
    pub(crate) offset: u64,
    pub(crate) are_copies: bool,
}

/// Why jobs have left the queue.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(crate) enum Outcome {
    /// The program has acknowledged, discarded or cancelled them.
    Finished,
    Dropped,
    Lost,
}

/// The numbers of a queue. Each id below `next_id` is still in the queue, or is in one of the three counts.
#[derive(Debug, Clone, Copy, Default, PartialEq, Eq)]
pub(crate) struct Totals {
    pub(crate) next_id: u64,
    pub(crate) finished: u64,
    pub(crate) dropped: u64,
    pub(crate) lost: u64,
    pub(crate) uncounted_losses: u32,
    /// The space that the jobs in the queue take. After a loss, it can be too high.
    pub(crate) job_bytes: u64,
    /// The space of the largest job since the queue was empty.
    pub(crate) largest_bytes: u32,
    /// The size that the queue was last opened with.
    pub(crate) max_bytes: u64,
    /// See [`segment_exponent`](crate::format::queue::segment_exponent). Only copies need it.
    pub(crate) segment_exponent: u8,
    /// Its limit of tracked jobs. `None` below version 5.
    pub(crate) most_tracked: Option<u64>,
    /// Where its last whole listing begins. Only version 5 stores that.
    pub(crate) listing_offset: Option<u64>,
}

/// The settings of a shared queue, as a checkpoint has them. An option that nobody has given is 0.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(crate) struct SettingsCopy {
    pub(crate) revision: u64,
    pub(crate) max_bytes: u64,
    pub(crate) when_full: u32,
    pub(crate) max_attempts: u32,
    /// The first pause in the low half, and the longest in the high half.
    pub(crate) pauses_millis: u64,
    pub(crate) time_limit_millis: u64,
}

/// Where the text is that says why a job has failed.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(crate) struct ReasonAt {
    pub(crate) id: u64,
    pub(crate) attempts: u32,
    pub(crate) offset: u64,
    /// The space of its record.
    pub(crate) bytes: u32,
}

/// One call to a shared queue. A client uses a slot again only when it will not repeat the last call in it.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(crate) struct Caller {
    pub(crate) client: u32,
    pub(crate) slot: u8,
    pub(crate) number: u64,
}

/// Proves that a call has taken effect.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(crate) struct Receipt {
    pub(crate) caller: Caller,
    /// The first id of a push, or the number of changed jobs.
    pub(crate) result: u64,
}

/// Where the jobs of a queue are, as a checkpoint below version 5 can say it.
#[derive(Debug, Clone, Default, PartialEq, Eq)]
pub(crate) struct Listing {
    pub(crate) runs: Vec<Run>,
    pub(crate) tracked: Vec<Tracked>,
    pub(crate) reasons: Vec<ReasonAt>,
}

/// One record of a queue.
#[derive(Debug, Clone, PartialEq, Eq)]
pub(crate) enum Event<'a> {
    Job {
        header: JobHeader,
        label: Label<'a>,
        payload: &'a [u8],
    },
    Status(Tracked),
    End {
        ids: Range<u64>,
        outcome: Outcome,
        job_bytes: u64,
    },
    Reason {
        id: u64,
        attempts: u32,
        text: &'a str,
    },
    Receipt(Receipt),
    /// A part of a listing: where the jobs with these ids are now.
    Part {
        ids: Range<u64>,
        is_last: bool,
        items: &'a [u8],
    },
    /// With a listing, it replaces all earlier records but those of the jobs and their reasons. Such a checkpoint
    /// is only read, never written.
    Checkpoint {
        totals: Totals,
        receipts: Vec<Receipt>,
        listing: Option<Listing>,
        settings: Option<Box<SettingsCopy>>,
    },
}

/// Why a record is no `Event`.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(crate) enum Unknown {
    /// It does not begin as the records of a queue do.
    Foreign,
    /// It does, but this release cannot read it.
    Newer,
}

/// The space in a store for a record with this many bytes after its header.
pub(crate) fn stored_bytes(payload_bytes: usize) -> u64 {
    frame::frame_bytes(u32::try_from(HEADER_BYTES + payload_bytes).unwrap_or(frame::MAX_PAYLOAD_BYTES))
}

/// Whether a record that begins with these bytes belongs to a queue.
pub(crate) fn is_of_queue(record: &[u8]) -> bool {
    record.starts_with(&MAGIC) && record.len() >= HEADER_BYTES
}

/// The layout that all headers share.
struct Header {
    kind: u8,
    variant: u8,
    small: u32,
    words: [u64; 3],
}

impl Header {
    fn with_status(kind: u8, status: Status, id: u64, word: u64) -> Header {
        let (variant, detail) = status.encode();
        Header { kind, variant, small: status.attempts, words: [id, word, detail] }
    }

    fn of_receipt(receipt: &Receipt) -> Header {
        let Caller { client, slot, number } = receipt.caller;
        Header { kind: RECEIPT, variant: slot, small: client, words: [number, receipt.result, 0] }
    }

    fn encode_into(&self, bytes: &mut Vec<u8>) {
        let [m0, m1] = MAGIC;
        let [s0, s1, s2, s3] = self.small.to_le_bytes();
        let [first, second, third] = self.words;
        let start = [m0, m1, self.kind, self.variant, s0, s1, s2, s3];
        let words = [start, first.to_le_bytes(), second.to_le_bytes(), third.to_le_bytes()];
        bytes.extend_from_slice(words.as_flattened());
    }

    /// Removes a header from the start of `bytes`.
    fn take(bytes: &mut &[u8]) -> Option<Header> {
        if take(bytes)? != MAGIC {
            return None;
        }
        let [kind, variant] = take(bytes)?;
        let small = u32::from_le_bytes(take(bytes)?);
        let words = [take(bytes)?, take(bytes)?, take(bytes)?].map(u64::from_le_bytes);
        Some(Header { kind, variant, small, words })
    }

    /// The first word, if it can be an id. This bound keeps all sums of ids from overflowing.
    fn id(&self) -> Option<u64> {
        Some(self.words[0]).filter(|id| *id <= MAX_OFFSET)
    }

    fn ids(&self) -> Option<Range<u64>> {
        Some(self.id()?..self.words[1]).filter(|ids| !ids.is_empty() && ids.end <= MAX_OFFSET)
    }

    fn status(&self) -> Option<Status> {
        Status::decode(self.variant, self.small, self.words[2])
    }

    fn receipt(&self) -> Receipt {
        let caller = Caller { client: self.small, slot: self.variant, number: self.words[0] };
        Receipt { caller, result: self.words[1] }
    }

    fn reason_at(&self) -> Option<ReasonAt> {
        let bytes = self.words[2].try_into().ok()?;
        Some(ReasonAt { id: self.id()?, attempts: self.small, offset: self.words[1], bytes })
    }

    fn tracked(&self) -> Option<Tracked> {
        Some(Tracked { id: self.id()?, offset: self.words[1], status: self.status()? })
    }

    fn flag(&self) -> Option<bool> {
        (self.variant <= 1).then_some(self.variant == 1)
    }
}

fn take<const N: usize>(bytes: &mut &[u8]) -> Option<[u8; N]> {
    let (first, rest) = bytes.split_first_chunk()?;
    *bytes = rest;
    Some(*first)
}

impl<'a> Event<'a> {
    /// It is exact, except for a checkpoint or a reason.
    pub(crate) fn least_length(&self) -> usize {
        match self {
            Event::Job { label, payload, .. } => HEADER_BYTES + label.bytes() + payload.len(),
            Event::Part { items, .. } => HEADER_BYTES + items.len(),
            _ => HEADER_BYTES,
        }
    }

    pub(crate) fn encode_into(&self, bytes: &mut Vec<u8>) {
        match self {
            Event::Job { header, label, payload } => {
                let kind = match (label.is_plain(), header.is_copy) {
                    (true, false) => JOB,
                    (true, true) => COPY,
                    (false, false) => LABELLED_JOB,
                    (false, true) => LABELLED_COPY,
                };
                Header::with_status(kind, header.status, header.id, header.pushed_millis).encode_into(bytes);
                label.encode_into(bytes);
                bytes.extend_from_slice(payload);
            }
            Event::Status(job) => {
                Header::with_status(STATUS, job.status, job.id, job.offset).encode_into(bytes)
            }
            Event::End { ids, outcome, job_bytes } => {
                let variant = match outcome {
                    Outcome::Finished => 0,
                    Outcome::Dropped => 1,
                    Outcome::Lost => 2,
                };
                let words = [ids.start, ids.end, *job_bytes];
                Header { kind: END, variant, small: 0, words }.encode_into(bytes);
            }
            Event::Reason { id, attempts, text } => {
                Header { kind: REASON, variant: 0, small: *attempts, words: [*id, 0, 0] }.encode_into(bytes);
                bytes.extend_from_slice(text.as_bytes());
            }
            Event::Receipt(receipt) => Header::of_receipt(receipt).encode_into(bytes),
            Event::Part { ids, is_last, items } => {
                let words = [ids.start, ids.end, 0];
                Header { kind: PART, variant: u8::from(*is_last), small: 0, words }.encode_into(bytes);
                bytes.extend_from_slice(items);
            }
            Event::Checkpoint { totals, receipts, listing, settings } => {
                assert!(listing.is_none(), "a listing is written in parts");
                encode_checkpoint(totals, receipts, settings.as_deref(), bytes);
            }
        }
    }

    pub(crate) fn decode(record: &'a [u8]) -> Result<Event<'a>, Unknown> {
        if !is_of_queue(record) {
            return Err(Unknown::Foreign);
        }
        Event::parse(record).ok_or(Unknown::Newer)
    }

    fn parse(mut rest: &'a [u8]) -> Option<Event<'a>> {
        let header = Header::take(&mut rest)?;
        match header.kind {
            JOB | COPY | LABELLED_JOB | LABELLED_COPY => {
                let is_plain = matches!(header.kind, JOB | COPY);
                let label = if is_plain { Label::default() } else { Label::take(&mut rest)? };
                let header = JobHeader {
                    id: header.id()?,
                    pushed_millis: header.words[1],
                    status: header.status()?,
                    is_copy: matches!(header.kind, COPY | LABELLED_COPY),
                };
                Some(Event::Job { header, label, payload: rest })
            }
            STATUS if rest.is_empty() => header.tracked().map(Event::Status),
            END if rest.is_empty() => {
                let outcomes = [Outcome::Finished, Outcome::Dropped, Outcome::Lost];
                let outcome = *outcomes.get(usize::from(header.variant))?;
                Some(Event::End { ids: header.ids()?, outcome, job_bytes: header.words[2] })
            }
            REASON if header.variant == 0 => {
                let text = std::str::from_utf8(rest).ok()?;
                Some(Event::Reason { id: header.id()?, attempts: header.small, text })
            }
            RECEIPT if rest.is_empty() => Some(Event::Receipt(header.receipt())),
            PART => {
                let [start, end, _] = header.words;
                let ids = (start <= end && end <= MAX_OFFSET).then_some(start..end)?;
                Some(Event::Part { ids, is_last: header.flag()?, items: rest })
            }
            CHECKPOINT => parse_checkpoint(&header, rest),
            _ => None,
        }
    }
}

fn encode_checkpoint(
    totals: &Totals,
    receipts: &[Receipt],
    settings: Option<&SettingsCopy>,
    bytes: &mut Vec<u8>,
) {
    let words = [totals.next_id, totals.job_bytes, totals.max_bytes];
    Header { kind: CHECKPOINT, variant: 0, small: totals.largest_bytes, words }.encode_into(bytes);
    let words = [totals.finished, totals.dropped, totals.lost];
    let variant = totals.segment_exponent;
    Header { kind: COUNTS, variant, small: totals.uncounted_losses, words }.encode_into(bytes);
    if let Some(most_tracked) = totals.most_tracked {
        if let Some(copy) = settings {
            let words = [copy.pauses_millis, copy.time_limit_millis, copy.revision];
            Header { kind: TRACKING, variant: 0, small: copy.max_attempts, words }.encode_into(bytes);
        }
        let (small, max_bytes) = settings.map_or((0, 0), |copy| (copy.when_full, copy.max_bytes));
        let variant = u8::from(totals.listing_offset.is_some());
        let words = [most_tracked, totals.listing_offset.unwrap_or(0), max_bytes];
        Header { kind: TRACKING, variant, small, words }.encode_into(bytes);
    }
    for receipt in receipts {
        Header::of_receipt(receipt).encode_into(bytes);
    }
}

fn parse_checkpoint(header: &Header, mut rest: &[u8]) -> Option<Event<'static>> {
    let counts = Header::take(&mut rest).filter(|counts| counts.kind == COUNTS)?;
    let [finished, dropped, lost] = counts.words;
    let mut totals = Totals {
        next_id: header.id()?,
        finished,
        dropped,
        lost,
        uncounted_losses: counts.small,
        job_bytes: header.words[1],
        largest_bytes: header.small,
        max_bytes: header.words[2],
        segment_exponent: counts.variant,
        ..Totals::default()
    };
    let mut receipts = Vec::new();
    let mut listing = header.flag()?.then(Listing::default);
    let mut earlier_tracking = None;
    let mut settings = None;
    while !rest.is_empty() {
        let item = Header::take(&mut rest)?;
        match (item.kind, &mut listing) {
            (RECEIPT, _) => receipts.push(item.receipt()),
            (TRACKING, None) => {
                totals.most_tracked = Some(item.words[0]);
                totals.listing_offset = item.flag()?.then_some(item.words[1]);
                settings = earlier_tracking.map(|earlier| Box::new(settings_in(&earlier, &item)));
                earlier_tracking = Some(item);
            }
            (RUN, Some(listing)) => {
                listing.runs.push(Run { ids: item.ids()?, offset: item.words[2], are_copies: item.flag()? });
            }
            (STATUS, Some(listing)) => listing.tracked.push(item.tracked()?),
            (REASON, Some(listing)) => listing.reasons.push(item.reason_at()?),
            _ => return None,
        }
    }
    Some(Event::Checkpoint { totals, receipts, listing, settings })
}

/// Release 0.1.9 reads only the last item of the kind [`TRACKING`], and only its first two words.
fn settings_in(earlier: &Header, last: &Header) -> SettingsCopy {
    let [pauses_millis, time_limit_millis, revision] = earlier.words;
    SettingsCopy {
        revision,
        max_bytes: last.words[2],
        when_full: last.small,
        max_attempts: earlier.small,
        pauses_millis,
        time_limit_millis,
    }
}

#[cfg(test)]
mod tests {
    use super::super::status::{Cause, Delay, Failure, Holder, Stage};
    use super::*;
    use crate::format::queue::segment_bytes_from;

    fn encode(event: &Event<'_>) -> Vec<u8> {
        let mut bytes = Vec::new();
        event.encode_into(&mut bytes);
        bytes
    }

    fn examples() -> Vec<Event<'static>> {
        let failure = |cause| Some(Failure::new(cause, 5_250));
        let stage = Stage::Delayed(Delay::new(5_250, 2000));
        let delayed = Status { attempts: 3, stage, failure: failure(Cause::Worker), ..Status::NEW };
        let crashed = Status { crashes: 2, failure: failure(Cause::Crash), ..delayed };
        let late = Status { failure: failure(Cause::TimeLimit), ..delayed };
        let stage = Stage::Running(Holder { client: 7, take: 8, is_borrowed: true });
        let borrowed = Status { stage, failure: None, ..crashed };
        let receipt = Receipt { caller: Caller { client: 7, slot: 2, number: 99 }, result: 4 };
        let header = JobHeader { id: 7, pushed_millis: 9, status: delayed, is_copy: true };
        let tracked = Tracked { id: 2, offset: 11, status: Status { stage: Stage::Failed, ..late } };
        let totals = Totals {
            next_id: 1,
            finished: 2,
            dropped: 3,
            lost: 4,
            uncounted_losses: 5,
            job_bytes: 6,
            largest_bytes: 7,
            max_bytes: 8,
            segment_exponent: 16,
            ..Totals::default()
        };
        let long = Status { stage: Stage::Delayed(Delay::lasting(5_250, 1 << 38)), ..Status::NEW };
        let newer = Totals { most_tracked: Some(200), listing_offset: Some(0), ..totals };
        let settings = Some(Box::new(SettingsCopy {
            revision: 1,
            max_bytes: 2,
            when_full: 3,
            max_attempts: 4,
            pauses_millis: 5,
            time_limit_millis: 6,
        }));
        vec![
            Event::Job { header, label: Label::default(), payload: b"paid" },
            Event::Job { header, label: Label { priority: -128, key: b"order 7" }, payload: b"paid" },
            Event::Status(Tracked { status: long, ..tracked }),
            Event::Status(Tracked { status: Status { has_lost_key: true, ..borrowed }, ..tracked }),
            Event::Part { ids: 0..0, is_last: true, items: b"" },
            Event::Part { ids: 3..9, is_last: false, items: b"items" },
            Event::Checkpoint { totals: newer, receipts: vec![receipt], listing: None, settings: None },
            Event::Checkpoint { totals: newer, receipts: vec![receipt], listing: None, settings },
            Event::Status(tracked),
            Event::End { ids: 3..5, outcome: Outcome::Dropped, job_bytes: 96 },
            Event::Status(Tracked { status: crashed, ..tracked }),
            Event::Status(Tracked { status: late, ..tracked }),
            Event::Status(Tracked { status: borrowed, ..tracked }),
            Event::Reason { id: 2, attempts: 3, text: "no route" },
            Event::Receipt(receipt),
            Event::Checkpoint { totals, receipts: vec![receipt], listing: None, settings: None },
        ]
    }

    #[test]
    fn a_copy_knows_a_queue_by_any_first_record() {
        for event in examples() {
            assert!(segment_bytes_from(&encode(&event), None).is_some(), "{event:?}");
        }
    }

    #[test]
    fn a_copy_takes_the_segment_size_of_a_checkpoint_within_the_usual_bounds() {
        for (segment_exponent, bytes) in
            [(0, 1 << 20), (1, 32 << 10), (16, 64 << 10), (40, 1 << 20), (255, 1 << 20)]
        {
            let totals = Totals { max_bytes: u64::MAX, segment_exponent, ..Totals::default() };
            let record =
                encode(&Event::Checkpoint { totals, receipts: vec![], listing: None, settings: None });
            assert_eq!(segment_bytes_from(&record, None), Some(bytes));
        }
    }

    #[test]
    fn each_record_is_read_as_it_was_written() {
        for event in examples() {
            assert_eq!(Event::decode(&encode(&event)), Ok(event));
        }
    }

    #[test]
    fn a_job_has_the_documented_bytes() {
        let documented =
            b"\xF5Q\x02\x02\x03\0\0\0\x07\0\0\0\0\0\0\0\x09\0\0\0\0\0\0\0\x05\0\0\0\xCA\x08\0\0paid";
        assert_eq!(examples().first().map(encode).as_deref(), Some(&documented[..]));
    }

    #[test]
    fn a_record_of_a_later_release_is_not_taken_for_a_foreign_one() {
        let mut record = vec![0xF5, b'Q', 99];
        record.resize(HEADER_BYTES, 0);
        assert_eq!(Event::decode(&record), Err(Unknown::Newer));
        assert_eq!(Event::decode(&[b'Q'; HEADER_BYTES]), Err(Unknown::Foreign));
    }
}
