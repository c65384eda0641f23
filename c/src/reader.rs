//! Reads records in order. A reader scans until its first wait, and follows from then on.
//!
//! Invariant: it passes a gap only with an error, and never into another history of the log.

use std::ffi::{c_int, c_void};
use std::time::Duration;

use stonelog::{Follower, Position, Record};

use crate::call::{call, free, timeout};
use crate::failure::{Error, Failure, Result, code_of};
use crate::log::{Log, check_process};
use crate::numbers::{ERR_LOST, ERR_REMOVED};
use crate::pointers::{Out, lend, required};

pub struct Reader {
    source: Source,
    log: stonelog::Log,
}

enum Source {
    Scanning(stonelog::Reader),
    Following { follower: Follower, lent: Option<Record> },
}

pub struct RecordOutputs<'call> {
    pub offset: Out<'call, u64>,
    pub data: Out<'call, *const c_void>,
    pub length: Out<'call, usize>,
}

impl RecordOutputs<'_> {
    #[inline]
    fn set(&self, offset: u64, bytes: &[u8]) {
        self.offset.set(offset);
        lend(bytes, &self.data, &self.length);
    }
}

/// Another offset in the same history. [`Position::to_bytes`] promises the layout.
pub fn with_offset(position: Position, offset: u64) -> stonelog::Result<Position> {
    let bytes = [&position.uuid()[..], &position.epoch().to_le_bytes(), &offset.to_le_bytes()].concat();
    Ok(Position::from_bytes(&bytes)?)
}

impl Reader {
    pub fn new(log: &stonelog::Log, offset: u64) -> Reader {
        Reader { source: Source::Scanning(log.reader(offset)), log: log.clone() }
    }

    pub fn resume(log: &stonelog::Log, position: Position) -> stonelog::Result<Reader> {
        match log.resume(position) {
            Ok(reader) => Ok(Reader { source: Source::Scanning(reader), log: log.clone() }),
            // The first read reports it.
            Err(error) if code_of(&error) == ERR_REMOVED => Ok(Reader::new(log, position.offset())),
            Err(error) => Err(error),
        }
    }

    pub fn position(&self) -> Position {
        match &self.source {
            Source::Scanning(reader) => reader.position(),
            Source::Following { follower, .. } => follower.position(),
        }
    }

    #[inline]
    fn next(&mut self, outputs: RecordOutputs) -> Result<()> {
        let Source::Scanning(reader) = &mut self.source else { return self.wait(Duration::ZERO, outputs) };
        match reader.next() {
            Ok(Some(record)) => outputs.set(record.offset(), &record),
            Ok(None) => return Err(Failure::NothingThere),
            Err(error) => return Err(self.pass_gap(error)),
        }
        Ok(())
    }

    #[inline(never)]
    pub fn wait(&mut self, timeout: Duration, outputs: RecordOutputs) -> Result<()> {
        let (follower, lent) = match &mut self.source {
            Source::Following { follower, lent } => (follower, lent),
            Source::Scanning(reader) => {
                check_process(&self.log)?;
                let follower = std::mem::replace(reader, self.log.reader(0)).follow();
                self.source = Source::Following { follower, lent: None };
                return self.wait(timeout, outputs);
            }
        };
        // It would keep a deleted file in use during the wait.
        *lent = None;
        // Only `try_next` looks for the records of another process at once.
        match if timeout.is_zero() { follower.try_next() } else { follower.wait(timeout) } {
            Ok(Some(record)) => outputs.set(record.offset(), lent.insert(record)),
            Ok(None) => return Err(Failure::NothingThere),
            Err(error) => return Err(self.pass_gap(error)),
        }
        Ok(())
    }

    /// A gap can have billions of offsets, so it gives one error.
    #[cold]
    fn pass_gap(&mut self, error: stonelog::Error) -> Failure {
        if matches!(code_of(&error), ERR_LOST | ERR_REMOVED) {
            let position = self.position();
            let behind = with_offset(position, self.log.readable_from(position.offset()));
            match behind.and_then(|behind| Reader::resume(&self.log, behind)) {
                Ok(reader) => *self = reader,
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
        reader.create("reader", || Ok(Reader::new(log, offset)))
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
extern "C" fn stonelog_reader_free(reader: Option<Box<Reader>>) {
    free(reader);
}
