//! Reads the records of a queue, and goes on after damage.
//!
//! Invariant: a record counts as unreadable only if two reads fail, and never if the system refuses a read.
//! Only a repair brings such a job back.

use std::ops::Range;

use super::label::Label;
use super::record::{self, Event, HEADER_BYTES, JobHeader, ReasonAt, Run, Tracked, Unknown};
use super::status::Status;
use crate::error::{Error, Result};
use crate::log::{Log, Record, Records};
use crate::manifest::OffsetRanges;
use crate::support::mutant::{self, Mutant};

/// A scan reads ahead only after this many records. Most scans look for one job, and end sooner.
const SINGLE_READS: u32 = 16;

/// Returns `None` if the record is damaged or lost.
pub(crate) fn record_at(log: &Log, offset: u64) -> Result<Option<Record>> {
    let mut read = log.read(offset);
    if matches!(read, Err(Error::Io { .. })) {
        read = log.read(offset);
    }
    match read {
        Ok(record) => Ok(Some(record)),
        Err(Error::Damaged(_) | Error::Lost { .. }) => Ok(None),
        Err(error @ Error::Io { .. }) if !error.is_refusal() || mutant::on(Mutant::QueueRefusalIsLoss) => {
            Ok(None)
        }
        Err(error) => Err(error),
    }
}

/// The records from `offset` up to the next one that can be read.
pub(crate) fn damage_at(log: &Log, offset: u64) -> Result<OffsetRanges> {
    let mut damaged = OffsetRanges::default();
    if log.offsets().contains(&offset) {
        let mut scan = Scan::new(log, offset..u64::MAX);
        while let Some(Scanned::Unreadable(offsets)) = scan.next()? {
            damaged.insert(offsets);
        }
    }
    Ok(damaged)
}

/// Returns `None` for a record that no queue has written.
pub(crate) fn decode<'a>(log: &Log, record: &'a Record) -> Result<Option<Event<'a>>> {
    match Event::decode(record) {
        Ok(event) => Ok(Some(event)),
        Err(Unknown::Foreign) => Ok(None),
        Err(Unknown::Newer) => Err(too_new(log, record.offset())),
    }
}

pub(super) fn too_new(log: &Log, offset: u64) -> Error {
    let why = format!("the record at offset {offset} needs a newer version of Stonelog");
    Error::NotAQueue { directory: log.directory().to_path_buf(), why }
}

/// One step of a [`Scan`].
pub(crate) enum Scanned {
    Record(Record),
    /// These records cannot be read.
    Unreadable(Range<u64>),
}

/// Reads records in order.
pub(crate) struct Scan {
    log: Log,
    offsets: Range<u64>,
    single_reads: u32,
    ahead: Option<Records>,
    /// The next record, if it was read and put back.
    returned: Option<Record>,
}

impl Scan {
    /// Leaves out the `offsets` that the log does not have.
    pub(crate) fn new(log: &Log, offsets: Range<u64>) -> Scan {
        let present = log.offsets();
        let offsets = offsets.start.max(present.start)..offsets.end.min(present.end);
        Scan { log: log.clone(), offsets, single_reads: 0, ahead: None, returned: None }
    }

    pub(crate) fn next(&mut self) -> Result<Option<Scanned>> {
        if self.offsets.is_empty() {
            return Ok(None);
        }
        let offset = self.offsets.start;
        let record = match self.returned.take().or_else(|| self.read_ahead()) {
            Some(record) => Some(record),
            None => record_at(&self.log, offset)?,
        };
        if let Some(record) = record {
            self.offsets.start += 1;
            return Ok(Some(Scanned::Record(record)));
        }
        self.offsets.start = self.log.readable_from(offset + 1).clamp(offset + 1, self.offsets.end);
        Ok(Some(Scanned::Unreadable(offset..self.offsets.start)))
    }

    fn skip(&mut self, records: u64) {
        if records > 0 {
            self.offsets.start = self.offsets.start.saturating_add(records);
            self.ahead = None;
            self.single_reads = 0;
        }
    }

    /// Returns `None` after any trouble, which a single read then judges.
    fn read_ahead(&mut self) -> Option<Record> {
        if self.single_reads < SINGLE_READS {
            self.single_reads += 1;
            return None;
        }
        let ahead = self.ahead.get_or_insert_with(|| self.log.records(self.offsets.clone()));
        let record = ahead.next().and_then(Result::ok);
        if record.is_none() {
            self.ahead = None;
            self.single_reads = 0;
        }
        record
    }
}

/// The record with the bytes of a job.
#[derive(Debug, Clone)]
pub(crate) struct StoredJob {
    pub(crate) header: JobHeader,
    label_bytes: usize,
    record: Record,
}

impl StoredJob {
    fn of(log: &Log, record: Record) -> Result<Option<StoredJob>> {
        match decode(log, &record)? {
            Some(Event::Job { header, label, .. }) => {
                Ok(Some(StoredJob { header, label_bytes: label.bytes(), record }))
            }
            _ => Ok(None),
        }
    }

    pub(crate) fn offset(&self) -> u64 {
        self.record.offset()
    }

    pub(crate) fn payload(&self) -> &[u8] {
        self.record.get(HEADER_BYTES + self.label_bytes..).unwrap_or_default()
    }

    pub(crate) fn label(&self) -> Label<'_> {
        let bytes = self.record.get(HEADER_BYTES..HEADER_BYTES + self.label_bytes);
        bytes.and_then(|mut bytes| Label::take(&mut bytes)).unwrap_or_default()
    }

    /// The key that the job has with this status.
    pub(crate) fn key(&self, status: &Status) -> Option<&[u8]> {
        Some(self.label().key).filter(|key| !key.is_empty() && !status.has_lost_key)
    }

    pub(crate) fn stored_bytes(&self) -> u64 {
        record::stored_bytes(self.label_bytes + self.payload().len())
    }
}

/// Returns `None` if the job is lost.
pub(crate) fn tracked_job(log: &Log, job: &Tracked) -> Result<Option<StoredJob>> {
    // Damage can hide the copy of a job whose original is deleted.
    if !log.offsets().contains(&job.offset) {
        return Ok(None);
    }
    let Some(record) = record_at(log, job.offset)? else { return Ok(None) };
    Ok(StoredJob::of(log, record)?.filter(|found| found.header.id == job.id))
}

/// Like [`tracked_job`], for many jobs or their reasons. It reads ahead while the records are close together.
pub(crate) struct TrackedReader {
    scan: Scan,
}

impl TrackedReader {
    /// Passing this many records costs less than a read of its own.
    const NEAR: u64 = 4;

    pub(crate) fn new(log: &Log) -> TrackedReader {
        TrackedReader { scan: Scan::new(log, u64::MAX..u64::MAX) }
    }

    pub(crate) fn read(&mut self, job: &Tracked) -> Result<Option<StoredJob>> {
        let Some(record) = self.record(job.offset)? else { return Ok(None) };
        Ok(StoredJob::of(&self.scan.log, record)?.filter(|found| found.header.id == job.id))
    }

    /// Returns `None` if the text is lost.
    pub(crate) fn reason(&mut self, at: &ReasonAt) -> Result<Option<String>> {
        let Some(record) = self.record(at.offset)? else { return Ok(None) };
        match decode(&self.scan.log, &record)? {
            Some(Event::Reason { id, text, .. }) if id == at.id => Ok(Some(text.to_string())),
            _ => Ok(None),
        }
    }

    fn record(&mut self, offset: u64) -> Result<Option<Record>> {
        if !self.scan.offsets.contains(&offset) || offset - self.scan.offsets.start > Self::NEAR {
            self.scan = Scan::new(&self.scan.log, offset..u64::MAX);
        }
        while self.scan.offsets.contains(&offset) {
            if let Some(Scanned::Record(record)) = self.scan.next()?
                && record.offset() == offset
            {
                return Ok(Some(record));
            }
        }
        Ok(None)
    }
}

/// Reads the jobs of a run, in order. Lost jobs show as gaps between the ids.
pub(crate) struct RunReader {
    scan: Scan,
    /// The ids that can still come.
    ids: Range<u64>,
    first_id_of_run: u64,
    are_copies: bool,
    /// The unreadable records that it has passed.
    pub(crate) damaged: OffsetRanges,
}

impl RunReader {
    pub(crate) fn new(log: &Log, run: &Run) -> RunReader {
        RunReader::from_id(log, run, run.ids.start)
    }

    /// Leaves out the jobs below `id`.
    pub(crate) fn from_id(log: &Log, run: &Run, id: u64) -> RunReader {
        let end =
            if run.are_copies { run.offset.saturating_add(run.ids.end - run.ids.start) } else { u64::MAX };
        RunReader {
            scan: Scan::new(log, run.offset..end),
            ids: run.ids.start.max(id)..run.ids.end,
            first_id_of_run: run.ids.start,
            are_copies: run.are_copies,
            damaged: OffsetRanges::default(),
        }
    }

    /// Goes on with `earlier` and what it has read ahead, if that has stopped where this reader begins.
    pub(crate) fn continuing(mut self, earlier: Option<RunReader>) -> RunReader {
        if let Some(earlier) = earlier.filter(|it| it.scan.offsets.start == self.scan.offsets.start) {
            self.scan = Scan { offsets: self.scan.offsets, ..earlier.scan };
        }
        self
    }

    /// Makes the job that it has just read the next one again.
    pub(crate) fn put_back(&mut self, job: StoredJob) {
        self.ids.start = job.header.id;
        self.scan.offsets.start = job.offset();
        self.scan.returned = Some(job.record);
    }

    pub(crate) fn is_finished(&self) -> bool {
        self.ids.is_empty()
    }

    /// Reads ahead from the start, if the caller wants that many jobs.
    pub(crate) fn expecting(mut self, jobs: u64) -> RunReader {
        if jobs > SINGLE_READS.into() {
            self.scan.single_reads = SINGLE_READS;
        }
        self
    }

    pub(crate) fn next(&mut self) -> Result<Option<StoredJob>> {
        while !self.ids.is_empty() {
            let record = match self.scan.next()? {
                Some(Scanned::Record(record)) => record,
                Some(Scanned::Unreadable(offsets)) => {
                    self.damaged.insert(offsets);
                    continue;
                }
                None => break,
            };
            let Some(job) = StoredJob::of(&self.scan.log, record)? else { continue };
            if job.header.is_copy != self.are_copies || job.header.id < self.first_id_of_run {
                continue;
            }
            if job.header.id < self.ids.start {
                // Each job in between has a record, so a few jumps find any job.
                self.scan.skip(self.ids.start - job.header.id - 1);
                continue;
            }
            // Originals are in the order of their ids, so one beyond the run ends the search.
            self.ids.start = job.header.id + 1;
            if job.header.id < self.ids.end {
                return Ok(Some(job));
            }
        }
        Ok(None)
    }
}
