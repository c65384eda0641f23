//! `dump --consumer`: the saved position of a follower.
//!
//! Invariant: the position is saved only after the output is flushed. So after a crash a record can
//! be printed twice, but none is skipped.

use std::path::Path;

use stonelog::{Consumer, DamagePolicy, Error, Log, Misfit, Options, Position};

use crate::exit::Failure;
use crate::output::Output;

pub(super) struct Bookmark {
    consumer: Consumer,
    saved: Option<Position>,
}

impl Bookmark {
    pub(super) fn open(directory: &Path, name: &str) -> Result<Bookmark, Failure> {
        // The log that `dump` reads has a disk that refuses all writes.
        let consumer = Options::new()
            .on_damage(DamagePolicy::Serve)
            .open_read_only(directory)?
            .outside_consumer(name)?;
        match consumer.hold(true) {
            // `start` tells the operator which records are gone.
            Ok(()) | Err(Error::OutOfRange { .. }) => Ok(Bookmark { saved: consumer.position()?, consumer }),
            Err(error) => Err(error.into()),
        }
    }

    /// Returns the offset of the first record to print.
    pub(super) fn start(&self, log: &Log, output: &mut Output) -> Result<u64, Failure> {
        log.refresh()?;
        let Some(saved) = self.saved else { return Ok(0) };
        let (start, what) = match log.resume(saved) {
            Ok(reader) => return Ok(reader.offset()),
            Err(Error::OutOfRange { offset, offsets, .. }) if offset < offsets.start => (
                offsets.start,
                format!("records {offset}..{} were deleted before they were printed", offsets.start),
            ),
            Err(Error::PositionMismatch { why: Misfit::CutBack { end, next }, .. }) => {
                (next, format!("the log was truncated to offset {end}"))
            }
            Err(error) => {
                return Err(Failure::Said(format!("{error}. To start again, use log-repair forget")));
            }
        };
        output.remark(&format!("{what}. Printing continues at offset {start}"));
        Ok(start)
    }

    pub(super) fn save(&mut self, position: Position) -> Result<(), Failure> {
        if self.saved != Some(position) {
            self.consumer.commit(self.saved, position)?;
            self.saved = Some(position);
        }
        Ok(())
    }
}
