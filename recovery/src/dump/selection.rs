//! Decides which records `dump` prints.
//!
//! Invariant: if the log cannot answer the question as it was asked, the operator gets a remark.

use std::ops::Range;
use std::time::SystemTime;

use stonelog::Log;

use super::Arguments;
use super::events::Reading;
use crate::exit::Failure;
use crate::output::Output;

/// The records that the operator asked for.
pub(super) struct Selection {
    pub(super) offsets: Range<u64>,
    pub(super) since: Option<SystemTime>,
    pub(super) until: Option<SystemTime>,
    pub(super) limit: u64,
    /// Whether records that do not exist yet count too.
    pub(super) waits: bool,
}

/// Refuses a range that ends before it begins.
pub(super) fn check(arguments: &Arguments) -> Result<(), Failure> {
    if let Some((from, to)) = arguments.from.zip(arguments.to).filter(|(from, to)| from > to) {
        return Err(Failure::Usage(format!("--from {from} is greater than --to {to}. Swap them")));
    }
    if arguments
        .since
        .as_ref()
        .zip(arguments.until.as_ref())
        .is_some_and(|(since, until)| since.time > until.time)
    {
        return Err(Failure::Usage("--since is later than --until. Swap them".to_string()));
    }
    Ok(())
}

pub(super) fn select(
    log: &Log,
    arguments: &Arguments,
    reading: Reading<'_>,
    output: &mut Output,
) -> Result<Selection, Failure> {
    let since = arguments.since.as_ref().map(|since| since.take("--since", output));
    let until = arguments.until.as_ref().map(|until| until.take("--until", output));
    let (mut offsets, held) = (arguments.offsets(), log.offsets());
    let first_since = since.map(|since| log.offset_at(since)).transpose()?;
    offsets.start = offsets.start.max(first_since.unwrap_or(0));
    // A follower also gets records that do not exist yet, so it looks at the time of each.
    if let Some(until) = until.filter(|_| !arguments.follow) {
        offsets.end = offsets.end.min(log.offset_at(until)?);
    }
    let (start, end) = (held.start, held.end);
    if let Some(count) = arguments.last {
        let before_until = until.map(|until| log.offset_at(until)).transpose()?;
        let existing = offsets.start.max(start)..offsets.end.min(before_until.unwrap_or(end));
        let first = match reading {
            Reading::Records | Reading::Events => start_of_last(log, &existing, count),
            Reading::Stream(_) => reading.start_of_last(log, &existing, count),
        };
        offsets.start = first.unwrap_or(offsets.start);
    }
    if let Some(from) = arguments.from.filter(|_| offsets.start < start) {
        output.remark(&format!(
            "the log begins at offset {start}, so the output lacks offsets {from}..{start}"
        ));
    } else if start > 0 && (offsets.end <= start || (first_since == Some(start) && offsets.start == start)) {
        output.remark(&format!("the log begins at offset {start}. Older records are no longer in it"));
    }
    match (arguments.from.filter(|from| *from > end), arguments.to.filter(|to| *to > end)) {
        (Some(from), _) if arguments.follow => {
            output.remark(&format!("the log ends at offset {end}. Waiting for offset {from}"));
        }
        (Some(_), _) | (_, Some(_)) if !arguments.follow => {
            output.remark(&format!("the log ends at offset {end}. It has no later records"));
        }
        _ => {}
    }
    Ok(Selection { offsets, since, until, limit: arguments.limit, waits: arguments.follow })
}

/// Returns where the last `count` records in `offsets` begin, or `None` if there are fewer. Lost offsets
/// are no records.
fn start_of_last(log: &Log, offsets: &Range<u64>, count: u64) -> Option<u64> {
    let mut start = offsets.end;
    for _ in 0..count {
        start = readable_before(log, offsets.start..start)?;
    }
    Some(start.max(offsets.start))
}

/// Returns the last readable offset in `offsets`.
fn readable_before(log: &Log, offsets: Range<u64>) -> Option<u64> {
    let has_record_from = |offset: u64| log.readable_from(offset) < offsets.end;
    let last = offsets.clone().next_back()?;
    if has_record_from(last) {
        return Some(last);
    }
    // A gap can have billions of offsets.
    let mut low = Some(offsets.start).filter(|start| has_record_from(*start))?;
    let mut high = last;
    while high - low > 1 {
        let middle = low.midpoint(high);
        if has_record_from(middle) { low = middle } else { high = middle }
    }
    Some(low)
}
