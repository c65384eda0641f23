//! The records of a queue, as docs/FORMAT.md describes them. All functions are pure.
//!
//! Invariant: the copy of a job has the size of its original. So moving jobs never makes the log grow.

use std::ops::Range;

use crate::format::frame;
pub(crate) use crate::format::queue::HEADER_BYTES;
use crate::format::queue::{CHECKPOINT, MAGIC};
use crate::options::MAX_OFFSET;

const JOB: u8 = 1;
const COPY: u8 = 2;
const STATUS: u8 = 3;
const END: u8 = 4;
const COUNTS: u8 = 6;
const RUN: u8 = 7;

/// Longer delays are cut to this, so that they fit into a record.
const LONGEST_DELAY_MILLIS: u32 = 30 * 24 * 60 * 60 * 1000;

/// The time in which a job must not be handed out. It has a start, so that a clock which goes back ends it.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(crate) struct Delay {
    start_seconds: u32,
    millis: u32,
}

impl Delay {
    pub(crate) fn new(clock_millis: u64, length_millis: u128) -> Delay {
        let millis = u32::try_from(length_millis).unwrap_or(u32::MAX);
        Delay {
            start_seconds: u32::try_from(clock_millis / 1000).unwrap_or(u32::MAX),
            millis: millis.min(LONGEST_DELAY_MILLIS) + (clock_millis % 1000) as u32,
        }
    }

    pub(crate) fn start_millis(self) -> u64 {
        u64::from(self.start_seconds) * 1000
    }

    pub(crate) fn end_millis(self) -> u64 {
        self.start_millis() + u64::from(self.millis)
    }
}

#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(crate) enum Stage {
    Waiting,
    Running,
    Delayed(Delay),
    Failed,
}

#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(crate) struct Status {
    /// How often the job was handed out.
    pub(crate) attempts: u32,
    pub(crate) stage: Stage,
}

impl Status {
    pub(crate) const NEW: Status = Status { attempts: 0, stage: Stage::Waiting };
}

/// What precedes the bytes of a job.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(crate) struct JobHeader {
    pub(crate) id: u64,
    pub(crate) pushed_millis: u64,
    pub(crate) status: Status,
    pub(crate) is_copy: bool,
}

/// A job that has been handed out at least once.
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
    /// The program has acknowledged or discarded them.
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
}

/// Where the jobs of a queue are.
#[derive(Debug, Clone, Default, PartialEq, Eq)]
pub(crate) struct Listing {
    pub(crate) runs: Vec<Run>,
    pub(crate) tracked: Vec<Tracked>,
}

/// One record of a queue.
#[derive(Debug, Clone, PartialEq, Eq)]
pub(crate) enum Event<'a> {
    Job {
        header: JobHeader,
        payload: &'a [u8],
    },
    Status(Tracked),
    End {
        ids: Range<u64>,
        outcome: Outcome,
        job_bytes: u64,
    },
    /// With a listing, it replaces all earlier records but those of the jobs.
    Checkpoint {
        totals: Totals,
        listing: Option<Listing>,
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
        let variant = match status.stage {
            Stage::Waiting => 0,
            Stage::Running => 1,
            Stage::Delayed(_) => 2,
            Stage::Failed => 3,
        };
        let delay = match status.stage {
            Stage::Delayed(delay) => u64::from(delay.start_seconds) | u64::from(delay.millis) << 32,
            _ => 0,
        };
        Header { kind, variant, small: status.attempts, words: [id, word, delay] }
    }

    fn of_tracked(job: &Tracked) -> Header {
        Header::with_status(STATUS, job.status, job.id, job.offset)
    }

    fn encode_into(&self, bytes: &mut Vec<u8>) {
        bytes.extend_from_slice(&MAGIC);
        bytes.extend_from_slice(&[self.kind, self.variant]);
        bytes.extend_from_slice(&self.small.to_le_bytes());
        for word in self.words {
            bytes.extend_from_slice(&word.to_le_bytes());
        }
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
        let delay = self.words[2];
        let stage = match self.variant {
            0 => Stage::Waiting,
            1 => Stage::Running,
            2 => Stage::Delayed(Delay {
                start_seconds: (delay & 0xFFFF_FFFF) as u32,
                millis: (delay >> 32) as u32,
            }),
            3 => Stage::Failed,
            _ => return None,
        };
        Some(Status { attempts: self.small, stage })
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
    pub(crate) fn encode(&self) -> Vec<u8> {
        let mut bytes = Vec::with_capacity(HEADER_BYTES);
        match self {
            Event::Job { header, payload } => {
                let kind = if header.is_copy { COPY } else { JOB };
                bytes.reserve_exact(HEADER_BYTES + payload.len());
                Header::with_status(kind, header.status, header.id, header.pushed_millis)
                    .encode_into(&mut bytes);
                bytes.extend_from_slice(payload);
            }
            Event::Status(job) => Header::of_tracked(job).encode_into(&mut bytes),
            Event::End { ids, outcome, job_bytes } => {
                let variant = match outcome {
                    Outcome::Finished => 0,
                    Outcome::Dropped => 1,
                    Outcome::Lost => 2,
                };
                let words = [ids.start, ids.end, *job_bytes];
                Header { kind: END, variant, small: 0, words }.encode_into(&mut bytes);
            }
            Event::Checkpoint { totals, listing } => encode_checkpoint(totals, listing.as_ref(), &mut bytes),
        }
        bytes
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
            JOB | COPY => {
                let header = JobHeader {
                    id: header.id()?,
                    pushed_millis: header.words[1],
                    status: header.status()?,
                    is_copy: header.kind == COPY,
                };
                Some(Event::Job { header, payload: rest })
            }
            STATUS if rest.is_empty() => header.tracked().map(Event::Status),
            END if rest.is_empty() => {
                let outcomes = [Outcome::Finished, Outcome::Dropped, Outcome::Lost];
                let outcome = *outcomes.get(usize::from(header.variant))?;
                Some(Event::End { ids: header.ids()?, outcome, job_bytes: header.words[2] })
            }
            CHECKPOINT => parse_checkpoint(&header, rest),
            _ => None,
        }
    }
}

fn encode_checkpoint(totals: &Totals, listing: Option<&Listing>, bytes: &mut Vec<u8>) {
    let variant = u8::from(listing.is_some());
    let words = [totals.next_id, totals.job_bytes, totals.max_bytes];
    Header { kind: CHECKPOINT, variant, small: totals.largest_bytes, words }.encode_into(bytes);
    let words = [totals.finished, totals.dropped, totals.lost];
    Header { kind: COUNTS, variant: 0, small: totals.uncounted_losses, words }.encode_into(bytes);
    let Some(listing) = listing else { return };
    for run in &listing.runs {
        let words = [run.ids.start, run.ids.end, run.offset];
        Header { kind: RUN, variant: u8::from(run.are_copies), small: 0, words }.encode_into(bytes);
    }
    for job in &listing.tracked {
        Header::of_tracked(job).encode_into(bytes);
    }
}

fn parse_checkpoint(header: &Header, mut rest: &[u8]) -> Option<Event<'static>> {
    let counts = Header::take(&mut rest).filter(|counts| counts.kind == COUNTS)?;
    let [finished, dropped, lost] = counts.words;
    let totals = Totals {
        next_id: header.id()?,
        finished,
        dropped,
        lost,
        uncounted_losses: counts.small,
        job_bytes: header.words[1],
        largest_bytes: header.small,
        max_bytes: header.words[2],
    };
    if !header.flag()? {
        return rest.is_empty().then_some(Event::Checkpoint { totals, listing: None });
    }
    let mut listing = Listing::default();
    while !rest.is_empty() {
        let item = Header::take(&mut rest)?;
        match item.kind {
            RUN => {
                listing.runs.push(Run { ids: item.ids()?, offset: item.words[2], are_copies: item.flag()? })
            }
            STATUS => listing.tracked.push(item.tracked()?),
            _ => return None,
        }
    }
    Some(Event::Checkpoint { totals, listing: Some(listing) })
}

#[cfg(test)]
mod tests {
    use super::*;

    fn examples() -> Vec<Event<'static>> {
        let delayed = Status { attempts: 3, stage: Stage::Delayed(Delay::new(5_250, 2000)) };
        let header = JobHeader { id: 7, pushed_millis: 9, status: delayed, is_copy: true };
        let tracked = Tracked { id: 2, offset: 11, status: Status { attempts: 1, stage: Stage::Failed } };
        let totals = Totals {
            next_id: 1,
            finished: 2,
            dropped: 3,
            lost: 4,
            uncounted_losses: 5,
            job_bytes: 6,
            largest_bytes: 7,
            max_bytes: 8,
        };
        let runs = vec![Run { ids: 4..9, offset: 30, are_copies: true }];
        vec![
            Event::Job { header, payload: b"paid" },
            Event::Status(tracked),
            Event::End { ids: 3..5, outcome: Outcome::Dropped, job_bytes: 96 },
            Event::Checkpoint { totals, listing: None },
            Event::Checkpoint { totals, listing: Some(Listing { runs, tracked: vec![tracked] }) },
        ]
    }

    #[test]
    fn each_record_is_read_as_it_was_written() {
        for event in examples() {
            assert_eq!(Event::decode(&event.encode()), Ok(event));
        }
    }

    #[test]
    fn a_job_has_the_documented_bytes() {
        let documented =
            b"\xF5Q\x02\x02\x03\0\0\0\x07\0\0\0\0\0\0\0\x09\0\0\0\0\0\0\0\x05\0\0\0\xCA\x08\0\0paid";
        assert_eq!(examples().first().map(Event::encode).as_deref(), Some(&documented[..]));
    }

    #[test]
    fn a_record_of_a_later_release_is_not_taken_for_a_foreign_one() {
        let mut record = vec![0xF5, b'Q', 9];
        record.resize(HEADER_BYTES, 0);
        assert_eq!(Event::decode(&record), Err(Unknown::Newer));
        assert_eq!(Event::decode(&[b'Q'; HEADER_BYTES]), Err(Unknown::Foreign));
    }
}
