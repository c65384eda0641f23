//! The invariant of readers of batches: they never join two batches, and never return a part of one as whole.

use std::ops::Range;

use stonelog::{Error, Log};

/// The batches of the records at `offsets`, as truncations have left them. `written` has the batches with
/// several records.
pub fn expected(written: &[Range<u64>], offsets: Range<u64>) -> Vec<Range<u64>> {
    let is_inside = |offset: u64| written.iter().any(|batch| batch.start < offset && offset < batch.end);
    let ends = offsets.clone().map(|offset| offset + 1).filter(|end| *end == offsets.end || !is_inside(*end));
    let mut start = offsets.start;
    ends.map(|end| std::mem::replace(&mut start, end)..end).collect()
}

/// Reads all batches. Each one that the log returns must be among `expected`, and each other record must be
/// named by an error. Returns the offsets of the errors.
///
/// # Errors
/// Says which of these rules is broken.
pub fn check_with_gaps(log: &Log, expected: &[Range<u64>]) -> Result<Vec<Range<u64>>, String> {
    let mut next = log.offsets().start;
    let mut incomplete = Vec::new();
    for batch in log.records(..).batches() {
        let offsets = match batch {
            Ok(records) => {
                let offsets = records[0].offset()..records[0].offset() + records.len() as u64;
                if !expected.contains(&offsets) {
                    return Err(format!(
                        "G3: {offsets:?} is returned as a batch, but is not one of {expected:?}"
                    ));
                }
                offsets
            }
            Err(Error::IncompleteBatch { offsets, .. }) => {
                incomplete.push(offsets.clone());
                offsets
            }
            Err(error) => return Err(format!("G3: the batch at {next} cannot be read: {error}")),
        };
        if offsets.start != next {
            return Err(format!("G3: a reader of batches goes from {next} to {offsets:?}"));
        }
        next = offsets.end;
    }
    if next != log.durable_end() {
        return Err(format!("G3: the batches end at {next}, and the records at {}", log.durable_end()));
    }
    Ok(incomplete)
}

/// Like [`check_with_gaps`], for an intact log. It also compares what each record says about its batch and
/// its time, in both directions.
///
/// # Errors
/// Says which rule is broken.
pub fn check(log: &Log, expected: &[Range<u64>]) -> Result<(), String> {
    if let Some(offsets) = check_with_gaps(log, expected)?.first() {
        return Err(format!("G3: the intact records {offsets:?} count as an incomplete batch"));
    }
    for record in log.records(..).chain(log.records(..).rev()) {
        let record = record.map_err(|error| error.to_string())?;
        let offset = record.offset();
        if record.ends_batch() != expected.iter().any(|batch| batch.end == offset + 1) {
            return Err(format!("G3: record {offset} is wrong about the end of its batch, of {expected:?}"));
        }
        let time = log.written_at(offset).map_err(|error| error.to_string())?;
        if record.time() != time {
            return Err(format!("record {offset} has the time {:?}, not {time:?}", record.time()));
        }
    }
    Ok(())
}
