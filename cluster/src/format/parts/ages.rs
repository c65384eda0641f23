//! When the entries of a log were first written. A node knows only when it wrote its own copy, so
//! without this, each move would restart the age of all records.
//!
//! Invariant: a mark never makes an entry older than it is.

use std::sync::Arc;

use crate::format::codec::{Malformed, Put, Reader, length};

/// The entries below the index `end` were written by the time `millis`, since the Unix epoch.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(crate) struct Mark {
    pub(crate) end: u64,
    pub(crate) millis: u64,
}

/// Marks with rising indexes and times.
#[derive(Debug, Clone, Default, PartialEq, Eq)]
pub(crate) struct Ages(pub(crate) Arc<[Mark]>);

impl Ages {
    /// The index below which all entries were written before `millis`.
    pub(crate) fn end_before(&self, millis: u64) -> u64 {
        self.0.iter().take_while(|mark| mark.millis < millis).last().map_or(0, |mark| mark.end)
    }

    /// The latest time at which the entry can have been written.
    pub(crate) fn written_by(&self, index: u64) -> Option<u64> {
        self.0.get(self.0.partition_point(|mark| mark.end <= index)).map(|mark| mark.millis)
    }

    pub(crate) fn encode(&self, bytes: &mut Vec<u8>) {
        bytes.put_u32(length(self.0.len()));
        for mark in self.0.iter() {
            bytes.put_u64(mark.end);
            bytes.put_u64(mark.millis);
        }
    }

    pub(crate) fn decode(reader: &mut Reader) -> Result<Ages, Malformed> {
        let marks = (0..reader.count(16)?).map(|_| Ok(Mark { end: reader.u64()?, millis: reader.u64()? }));
        marks.collect::<Result<_, _>>().map(Ages)
    }
}
