//! What `dump` knows about a log of streams, and its option `--stream`.
//!
//! Invariant: it reads only the log, never the index. An unreadable record may belong to any stream, so it is
//! always reported.

use std::ops::Range;

use stonelog::Log;
use stonelog::internals::{LogInternals, StoredEvent, names};

use super::Arguments;
use crate::exit::Failure;

/// How `dump` understands and chooses records.
#[derive(Clone, Copy)]
pub(super) enum Reading<'a> {
    Records,
    Events,
    Stream(&'a str),
}

impl<'a> Reading<'a> {
    pub(super) fn of(log: &Log, arguments: &'a Arguments) -> Result<Reading<'a>, Failure> {
        match (log.has_streams()?, &arguments.stream) {
            (false, None) => Ok(Reading::Records),
            (true, None) => Ok(Reading::Events),
            (true, Some(stream)) => Ok(Reading::Stream(stream)),
            (false, Some(_)) => Err(Failure::Usage(format!(
                "{} has no streams. Run the command without --stream",
                names::shell(&arguments.directory.path)
            ))),
        }
    }

    pub(super) fn event(self, record: &[u8]) -> Option<StoredEvent<'_>> {
        match self {
            Reading::Records => None,
            Reading::Events | Reading::Stream(_) => StoredEvent::decode(record),
        }
    }

    pub(super) fn wants(self, record: &[u8]) -> bool {
        match self {
            Reading::Records | Reading::Events => true,
            Reading::Stream(stream) => self.event(record).is_some_and(|event| event.stream == stream),
        }
    }

    /// Returns where the last `count` wanted records in `offsets` begin, or `None` if there are fewer.
    pub(super) fn start_of_last(self, log: &Log, offsets: &Range<u64>, mut count: u64) -> Option<u64> {
        let mut start = offsets.end.min(log.offsets().end);
        let mut records = log.records(offsets.start..start);
        while count > 0 {
            start = start.checked_sub(1)?;
            if let Ok(record) = records.next_back()? {
                count -= u64::from(self.wants(&record));
            } else {
                // A gap can have billions of offsets.
                start = log.readable_before(start);
                records = log.records(offsets.start..start);
            }
        }
        Some(start)
    }
}
