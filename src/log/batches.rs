//! Reads whole batches.
//!
//! Invariants: a batch is read in one call, so the reader's position is never inside one that it
//! could still return. A batch never spans two segments, so each segment begins with a whole one.

use crate::error::{Error, Result};
use crate::log::reader::{Reader, Records};
use crate::log::record::Record;
use crate::support::mutant::{self, Mutant};

/// What a reader finds from its position to the end of a batch.
enum Gathered {
    Whole(Vec<Record>),
    /// The batch lacks a record, or may lack one. The field says why that record cannot be read.
    Incomplete(Option<Error>),
    /// No batch ends below the end of the visible records.
    Nothing,
}

impl Reader {
    /// Returns the records of the next batch, or `None` at the end of the log. A single append is a
    /// batch of one.
    ///
    /// ```
    /// # fn main() -> stonelog::Result<()> {
    /// # let directory = tempfile::tempdir().unwrap();
    /// let log = stonelog::Log::open(directory.path())?;
    /// log.append_batch(["anna -3", "bert +3"])?;
    /// log.append("bert +9")?;
    /// let mut reader = log.reader(0);
    /// assert_eq!(reader.next_batch()?.map(|batch| batch.len()), Some(2));
    /// assert_eq!(reader.next_batch()?.map(|batch| batch.len()), Some(1));
    /// assert!(reader.next_batch()?.is_none());
    /// # log.close()
    /// # }
    /// ```
    ///
    /// Only [`truncate_front`](crate::Log::truncate_front) and
    /// [`truncate_back`](crate::Log::truncate_back) shorten a batch. What they leave counts as whole.
    ///
    /// # Errors
    /// Returns [`Error::IncompleteBatch`] instead of a batch that has a damaged or lost record, or
    /// that may have one, and if the reader stands inside a batch. The next call goes on after these
    /// records. For the other errors, see [`Reader::next`]. They leave the reader where it was.
    pub fn next_batch(&mut self) -> Result<Option<Vec<Record>>> {
        self.next_batch_below(u64::MAX)
    }

    /// Like [`Reader::next_batch`], for a batch that has no record from `end` on.
    pub(super) fn next_batch_below(&mut self, end: u64) -> Result<Option<Vec<Record>>> {
        let start = self.offset();
        let gathered = loop {
            let truncations = self.catch_up_with_truncations()?;
            let gathered = self.gather(end);
            // A truncation can end this batch where the reader stood, and another one can follow it.
            if self.core()?.shared.truncations.epoch() == truncations {
                break gathered;
            }
            self.move_to(start);
        };
        match gathered {
            Ok(Gathered::Whole(batch)) => {
                self.batch_start = Some(self.offset());
                Ok(Some(batch))
            }
            Ok(Gathered::Incomplete(cause)) => {
                Err(Error::IncompleteBatch { offsets: start..self.offset(), cause: cause.map(Box::new) })
            }
            Ok(Gathered::Nothing) => {
                self.move_to(start);
                Ok(None)
            }
            Err(error) => {
                self.move_to(start);
                Err(error)
            }
        }
    }

    fn gather(&mut self, end: u64) -> Result<Gathered> {
        let start = self.offset();
        let mut batch = Vec::new();
        while batch.last().is_none_or(|last: &Record| !last.ends_batch()) {
            match self.pass_record(end)? {
                Some(Ok(record)) => batch.push(record),
                Some(Err(unreadable)) => {
                    self.pass_rest_of_batch(end)?;
                    return Ok(Gathered::Incomplete(Some(unreadable)));
                }
                None => return Ok(Gathered::Nothing),
            }
        }
        match self.begins_batch(start) {
            Ok(true) => Ok(Gathered::Whole(batch)),
            Ok(false) => Ok(Gathered::Incomplete(None)),
            Err(error) if error.is_about_one_record() => Ok(Gathered::Incomplete(Some(error))),
            Err(error) => Err(error),
        }
    }

    fn begins_batch(&self, offset: u64) -> Result<bool> {
        let core = self.core()?;
        let is_known = self.batch_start == Some(offset) || core.shared.view().surely_begins_batch(offset);
        if is_known || mutant::on(Mutant::BatchStartUnchecked) {
            return Ok(true);
        }
        match core.reads.read(offset.saturating_sub(1)) {
            Ok(before) => Ok(before.ends_batch),
            // The record has just become the log's first one.
            Err(Error::OutOfRange { offsets, .. }) if offsets.start == offset => Ok(true),
            Err(error) => Err(error),
        }
    }

    /// Nobody knows whether an unreadable record has ended its batch. So the records after it may
    /// belong to that batch, up to the next end.
    fn pass_rest_of_batch(&mut self, end: u64) -> Result<()> {
        loop {
            let shared = &self.core()?.shared;
            let visible_end = shared.visible_end().min(end);
            let view = shared.view_to_keep();
            // A gap can have billions of offsets.
            let next = view.readable_from(self.offset(), visible_end).min(visible_end).max(self.offset());
            self.move_to(next);
            if view.surely_begins_batch(next) {
                return Ok(());
            }
            let passed = self.pass_record(end)?;
            if passed.is_none_or(|record| record.is_ok_and(|record| record.ends_batch())) {
                return Ok(());
            }
        }
    }

    /// Moves past the next record below `end`. The inner error says why that record is unreadable.
    fn pass_record(&mut self, end: u64) -> Result<Option<Result<Record>>> {
        let before = self.offset();
        match self.next_record(end) {
            Err(error) if self.offset() == before || !error.is_about_one_record() => Err(error),
            passed => Ok(passed.transpose()),
        }
    }
}

impl Records {
    /// Groups the remaining records into their batches. See [`Reader::next_batch`]. If the range
    /// begins or ends inside a batch, that batch gives [`Error::IncompleteBatch`].
    pub fn batches(self) -> Batches {
        Batches { records: self }
    }
}

/// An iterator over whole batches. See [`Records::batches`].
#[derive(Debug)]
pub struct Batches {
    records: Records,
}

impl Iterator for Batches {
    type Item = Result<Vec<Record>>;

    fn next(&mut self) -> Option<Result<Vec<Record>>> {
        self.records.step(|reader, end| {
            // Load this first. Afterwards, new records may have come.
            let is_all_visible = end <= reader.core()?.shared.visible_end();
            let batch = reader.next_batch_below(end)?;
            let offsets = reader.offset()..end;
            if batch.is_none() && is_all_visible && !offsets.is_empty() {
                reader.move_to(end);
                return Err(Error::IncompleteBatch { offsets, cause: None });
            }
            Ok(batch)
        })
    }
}
