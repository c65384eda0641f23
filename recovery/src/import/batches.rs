//! Watches the batches of the input.
//!
//! Invariant: a batch that visibly lacks a record never becomes a whole one, and no batch is split.

use stonelog::MAX_BATCH_BYTES;
use stonelog::internals::frame::frame_bytes;

use crate::output;

const AS_SINGLE_RECORDS: &str =
    "To import single records instead, remove the field with jq -c 'del(.ends_batch)'";

/// The batch whose last record has not come yet.
struct Open {
    first_line: u64,
    bytes: u64,
}

#[derive(Default)]
pub(super) struct Batches {
    open: Option<Open>,
    has_any: bool,
    closed_gaps: u64,
}

impl Batches {
    /// Notes a record of `length` bytes in `line`.
    pub(super) fn record(&mut self, line: u64, length: usize, ends_batch: bool) -> Result<(), String> {
        let open = self.open.get_or_insert(Open { first_line: line, bytes: 0 });
        open.bytes += frame_bytes(u32::try_from(length).unwrap_or(u32::MAX));
        if open.bytes > MAX_BATCH_BYTES {
            let limit = output::bytes(MAX_BATCH_BYTES);
            let first = open.first_line;
            return Err(format!(
                "the batch that begins in line {first} exceeds {limit}. {AS_SINGLE_RECORDS}"
            ));
        }
        self.open.take_if(|_| ends_batch);
        self.has_any |= !ends_batch;
        Ok(())
    }

    /// Notes that the new log keeps a gap. The gap tells its readers that a batch is incomplete.
    pub(super) fn keep_gap(&mut self) {
        self.open = None;
    }

    /// Notes a gap that the new log does not have.
    pub(super) fn close_gap(&mut self) -> Result<(), String> {
        self.closed_gaps += 1;
        let Some(Open { first_line, .. }) = self.open else { return Ok(()) };
        Err(format!(
            "the batch that begins in line {first_line} lacks a record, and --renumber would hide that. Omit \
             --renumber, or remove the rest of the batch too. {AS_SINGLE_RECORDS}"
        ))
    }

    /// Notes the end of the input.
    pub(super) fn finish(&self) -> Result<(), String> {
        let Some(Open { first_line, .. }) = self.open else { return Ok(()) };
        Err(format!(
            "the input ends inside the batch that begins in line {first_line}. Add the rest of that batch, or \
             remove its lines. {AS_SINGLE_RECORDS}"
        ))
    }

    /// A gap between two batches may have had the first records of the second one.
    pub(super) fn remark(&self) -> Option<String> {
        (self.has_any && self.closed_gaps > 0).then(|| {
            format!(
                "--renumber has closed {}. If one had the first records of a batch, the rest of that batch now \
                 counts as whole",
                output::count(self.closed_gaps, "gap")
            )
        })
    }
}
