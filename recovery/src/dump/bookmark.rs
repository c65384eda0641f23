//! `dump --consumer`: the saved position of a follower.
//!
//! Invariant: the saved position passes a record only when its last byte has arrived, which in a pipe
//! means that it was read. So after a crash a record can be printed twice, but none is skipped.

use std::collections::VecDeque;
use std::path::Path;
use std::time::Duration;

use stonelog::{Consumer, DamagePolicy, Error, Log, Misfit, Options, Position};

use crate::exit::Failure;
use crate::output::{Destination, Output};

/// Nothing wakes the writer of a pipe when the pipe becomes empty, so it looks again after this time.
pub(super) const PIPE_PAUSE: Duration = Duration::from_millis(20);

/// A record that was written to stdout.
struct Printed {
    /// The length of the output up to the end of this record.
    end_bytes: u64,
    next: Position,
}

pub(super) struct Bookmark {
    consumer: Consumer,
    saved: Option<Position>,
    destination: Destination,
    unsaved: VecDeque<Printed>,
}

impl Bookmark {
    pub(super) fn open(directory: &Path, name: &str, destination: Destination) -> Result<Bookmark, Failure> {
        // The log that `dump` reads has a disk that refuses all writes.
        let consumer = Options::new()
            .on_damage(DamagePolicy::Serve)
            .open_read_only(directory)?
            .outside_consumer(name)?;
        match consumer.hold(true) {
            // `start` tells the operator which records are gone.
            Ok(()) | Err(Error::OutOfRange { .. }) => {}
            Err(error) => return Err(error.into()),
        }
        Ok(Bookmark { saved: consumer.position()?, consumer, destination, unsaved: VecDeque::new() })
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

    /// Notes that the first `end_bytes` of the output have all records before `next`.
    pub(super) fn note(&mut self, end_bytes: u64, next: Position) {
        self.unsaved.push_back(Printed { end_bytes, next });
    }

    pub(super) fn is_saved(&self) -> bool {
        self.unsaved.is_empty()
    }

    /// Saves the position after the records that have arrived. Fails if the others never will.
    pub(super) fn save(&mut self) -> Result<(), Failure> {
        let Some(last) = self.unsaved.back() else { return Ok(()) };
        let backlog = self.destination.deliver()?;
        // The pipe can also have other bytes, such as a part of the next record. That only lowers the result.
        let arrived_bytes = last.end_bytes.saturating_sub(backlog.bytes);
        let arrived = self.unsaved.partition_point(|printed| printed.end_bytes <= arrived_bytes);
        let position = self.unsaved.drain(..arrived).next_back().map(|printed| printed.next);
        if let Some(position) = position.filter(|position| self.saved != Some(*position)) {
            self.consumer.commit(self.saved, position)?;
            self.saved = Some(position);
        }
        if backlog.is_abandoned && !self.is_saved() { Err(closed_pipe()) } else { Ok(()) }
    }

    /// Waits until all printed records have arrived, and saves the position after them.
    pub(super) fn finish(&mut self) -> Result<(), Failure> {
        self.save()?;
        while !self.is_saved() {
            std::thread::sleep(PIPE_PAUSE);
            self.save()?;
        }
        Ok(())
    }
}

pub(super) fn closed_pipe() -> Failure {
    let message = "the receiving program closed the pipe before it had read all records. To print the unread \
                   records, run the same command again";
    Failure::Said(message.to_string())
}
