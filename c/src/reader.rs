//! Reads records in order. A reader scans until its first wait, and follows from then on.
//!
//! Invariant: it passes a gap only with an error, and never into another history of the log.

use std::ffi::{c_int, c_void};
use std::time::Duration;

use stonelog::{Follower, Position, Record};

use crate::call::{call, free, timeout};
use crate::failure::{Error, Failure, Result, code_of};
use crate::lending::{BatchOutputs, LastRecord, Lent, RecordOutputs};
use crate::log::{Log, check_process};
use crate::numbers::{ERR_LOST, ERR_REMOVED};
use crate::pointers::{Out, required};

pub struct Reader {
    source: Source,
    /// What C points to until its next read, unless a scan has those bytes.
    lent: Option<Lent>,
    last: Option<LastRecord>,
    log: stonelog::Log,
}

enum Source {
    Scanning(stonelog::Reader),
    Following(Follower),
}

/// Another offset in the same history. [`Position::to_bytes`] promises the layout.
pub fn with_offset(position: Position, offset: u64) -> stonelog::Result<Position> {
    let bytes = [&position.uuid()[..], &position.epoch().to_le_bytes(), &offset.to_le_bytes()].concat();
    Ok(Position::from_bytes(&bytes)?)
}

impl Source {
    fn resume(log: &stonelog::Log, position: Position) -> stonelog::Result<Source> {
        match log.resume(position) {
            // The first read reports it.
            Err(error) if code_of(&error) == ERR_REMOVED => {
                Ok(Source::Scanning(log.reader(position.offset())))
            }
            resumed => resumed.map(Source::Scanning),
        }
    }
}

impl Reader {
    fn new(log: &stonelog::Log, source: Source) -> Reader {
        Reader { source, lent: None, last: None, log: log.clone() }
    }

    pub fn resume(log: &stonelog::Log, position: Position) -> stonelog::Result<Reader> {
        Ok(Reader::new(log, Source::resume(log, position)?))
    }

    pub fn position(&self) -> Position {
        match &self.source {
            Source::Scanning(reader) => reader.position(),
            Source::Following(follower) => follower.position(),
        }
    }

    pub fn last_record(&self, ends_batch: Out<bool>, time_ms: Out<i64>) -> Result<()> {
        self.last.ok_or(Failure::NothingThere)?.set(ends_batch, time_ms);
        Ok(())
    }

    #[inline]
    fn next(&mut self, outputs: RecordOutputs) -> Result<()> {
        let Source::Scanning(reader) = &mut self.source else { return self.wait(Duration::ZERO, outputs) };
        self.lent = None;
        let record = match reader.next() {
            Ok(record) => record.ok_or(Failure::NothingThere)?,
            Err(error) => return Err(self.pass_gap(error)),
        };
        self.last = Some(LastRecord { ends_batch: record.ends_batch(), time: record.time() });
        outputs.set(record.offset(), &record);
        Ok(())
    }

    fn next_batch(&mut self, outputs: BatchOutputs) -> Result<()> {
        let Source::Scanning(reader) = &mut self.source else {
            return self.wait_batch(Duration::ZERO, outputs);
        };
        self.lent = None;
        let read = reader.next_batch();
        self.give_batch(read, outputs)
    }

    #[inline(never)]
    pub fn wait(&mut self, timeout: Duration, outputs: RecordOutputs) -> Result<()> {
        let follower = self.prepare_to_wait()?;
        // Only `try_next` looks for the records of another process at once.
        let read = if timeout.is_zero() { follower.try_next() } else { follower.wait(timeout) };
        let record = self.found(read)?;
        self.last = Some(LastRecord::of(&record));
        outputs.lend(record, &mut self.lent);
        Ok(())
    }

    pub fn wait_batch(&mut self, timeout: Duration, outputs: BatchOutputs) -> Result<()> {
        let follower = self.prepare_to_wait()?;
        let read = if timeout.is_zero() { follower.try_next_batch() } else { follower.wait_batch(timeout) };
        self.give_batch(read, outputs)
    }

    fn prepare_to_wait(&mut self) -> Result<&mut Follower> {
        if let Source::Scanning(reader) = &mut self.source {
            check_process(&self.log)?;
            self.source = Source::Following(std::mem::replace(reader, self.log.reader(0)).follow());
        }
        // It would keep a deleted file in use during the wait.
        self.lent = None;
        let Source::Following(follower) = &mut self.source else { unreachable!("the scan has just ended") };
        Ok(follower)
    }

    fn give_batch(
        &mut self,
        read: stonelog::Result<Option<Vec<Record>>>,
        outputs: BatchOutputs,
    ) -> Result<()> {
        let batch = self.found(read)?;
        self.last = batch.last().map(LastRecord::of);
        outputs.lend(batch, &mut self.lent);
        Ok(())
    }

    fn found<T>(&mut self, read: stonelog::Result<Option<T>>) -> Result<T> {
        read.map_err(|error| self.pass_gap(error))?.ok_or(Failure::NothingThere)
    }

    /// A gap can have billions of offsets, so it gives one error.
    #[cold]
    fn pass_gap(&mut self, error: stonelog::Error) -> Failure {
        if matches!(code_of(&error), ERR_LOST | ERR_REMOVED) {
            let position = self.position();
            let behind = with_offset(position, self.log.readable_from(position.offset()));
            match behind.and_then(|behind| Source::resume(&self.log, behind)) {
                Ok(source) => self.source = source,
                Err(worse) => return worse.into(),
            }
        }
        error.into()
    }
}

#[unsafe(no_mangle)]
extern "C" fn stonelog_reader_open(
    log: Option<&Log>,
    offset: u64,
    reader: Out<Box<Reader>>,
    error: Out<Box<Error>>,
) -> c_int {
    call(error, || {
        let log = &required(log, "log")?.inner;
        check_process(log)?;
        reader.create("reader", || Ok(Reader::new(log, Source::Scanning(log.reader(offset)))))
    })
}

#[unsafe(no_mangle)]
extern "C" fn stonelog_reader_next(
    reader: Option<&mut Reader>,
    offset: Out<u64>,
    data: Out<*const c_void>,
    length: Out<usize>,
    error: Out<Box<Error>>,
) -> c_int {
    call(error, || required(reader, "reader")?.next(RecordOutputs { offset, data, length }))
}

#[unsafe(no_mangle)]
extern "C" fn stonelog_reader_wait(
    reader: Option<&mut Reader>,
    timeout_ms: i64,
    offset: Out<u64>,
    data: Out<*const c_void>,
    length: Out<usize>,
    error: Out<Box<Error>>,
) -> c_int {
    call(error, || {
        required(reader, "reader")?.wait(timeout(timeout_ms)?, RecordOutputs { offset, data, length })
    })
}

#[unsafe(no_mangle)]
extern "C" fn stonelog_reader_next_batch(
    reader: Option<&mut Reader>,
    first_offset: Out<u64>,
    data: Out<*const *const c_void>,
    lengths: Out<*const usize>,
    count: Out<usize>,
    error: Out<Box<Error>>,
) -> c_int {
    let outputs = BatchOutputs { first_offset, data, lengths, count };
    call(error, || required(reader, "reader")?.next_batch(outputs))
}

#[unsafe(no_mangle)]
extern "C" fn stonelog_reader_wait_batch(
    reader: Option<&mut Reader>,
    timeout_ms: i64,
    first_offset: Out<u64>,
    data: Out<*const *const c_void>,
    lengths: Out<*const usize>,
    count: Out<usize>,
    error: Out<Box<Error>>,
) -> c_int {
    let outputs = BatchOutputs { first_offset, data, lengths, count };
    call(error, || required(reader, "reader")?.wait_batch(timeout(timeout_ms)?, outputs))
}

#[unsafe(no_mangle)]
extern "C" fn stonelog_reader_last_record(
    reader: Option<&Reader>,
    ends_batch: Out<bool>,
    time_ms: Out<i64>,
    error: Out<Box<Error>>,
) -> c_int {
    call(error, || {
        let reader = required(reader, "reader")?;
        check_process(&reader.log)?;
        reader.last_record(ends_batch, time_ms)
    })
}

#[unsafe(no_mangle)]
extern "C" fn stonelog_reader_free(reader: Option<Box<Reader>>) {
    free(reader);
}
