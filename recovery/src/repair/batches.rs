//! Finds the intact records that may belong to the batch of a lost one. All functions are pure.
//!
//! Invariant: these are the records for which `Reader::next_batch` gives an error after the repair.

use std::ops::Range;

use serde::Serialize;
use stonelog::internals::repair::{Plan, Survey};

use crate::output::{self, Span};

/// The intact records around a lost range that may have shared a batch with it.
#[derive(Serialize)]
pub(super) struct Neighbours {
    lost: Span,
    before: Option<Span>,
    after: Option<Span>,
}

/// Intact records that follow each other in one segment.
struct Stretch {
    offsets: Range<u64>,
    /// The offset after the first end of a batch.
    first_end: u64,
    /// The offset after the last end of a batch.
    last_end: u64,
    begins_segment: bool,
}

/// Lists the neighbours of each range that `plan` gives up, if it has any.
pub(super) fn neighbours(plan: &Plan, survey: &Survey) -> Vec<Neighbours> {
    let stretches = stretches(plan, survey);
    let stretch_of = |offset: u64| {
        let place = stretches.partition_point(|it| it.offsets.end <= offset);
        stretches.get(place).filter(|it| it.offsets.contains(&offset))
    };
    let before = |gap: &Range<u64>| {
        let stretch = stretch_of(gap.start.checked_sub(1)?)?;
        Some(stretch.last_end.max(stretch.offsets.start)..gap.start)
    };
    let after = |gap: &Range<u64>| {
        let stretch = stretch_of(gap.end).filter(|it| !(it.begins_segment && it.offsets.start == gap.end))?;
        Some(gap.end..stretch.first_end.min(stretch.offsets.end))
    };
    let span = |offsets: Option<Range<u64>>| offsets.filter(|it| !it.is_empty()).as_ref().map(Span::from);

    // A batch can reach across what an earlier repair has given up.
    let mut gaps = survey.state().map(|state| state.lost.clone()).unwrap_or_default();
    plan.to_mark().for_each(|lost| gaps.insert(lost));
    let gaps: Vec<Range<u64>> = gaps.iter().collect();
    let around = |lost: Range<u64>| {
        let gap = gaps.get(gaps.partition_point(|gap| gap.end <= lost.start))?;
        let found =
            Neighbours { lost: Span::from(&lost), before: span(before(gap)), after: span(after(gap)) };
        (found.before.is_some() || found.after.is_some()).then_some(found)
    };
    plan.to_mark().filter_map(around).collect()
}

/// The intact records of the repaired log, in order.
fn stretches(plan: &Plan, survey: &Survey) -> Vec<Stretch> {
    let mut stretches = Vec::new();
    for segment in &survey.findings.segments {
        let (Some(base), Some(scan)) = (segment.base, &segment.scan) else { continue };
        let offset = |ordinal: u32| base.saturating_add(ordinal.into());
        let end = segment.state.seal.map_or(u64::MAX, |seal| seal.next_offset).min(plan.offsets.end);
        stretches.extend(scan.runs.iter().map(|run| Stretch {
            offsets: offset(run.ordinals.start).max(plan.offsets.start)..offset(run.ordinals.end).min(end),
            first_end: run.first_batch_end.map_or(u64::MAX, |ordinal| offset(ordinal).saturating_add(1)),
            last_end: offset(run.whole_ordinal),
            begins_segment: run.ordinals.start == 0,
        }));
    }
    stretches.retain(|stretch| !stretch.offsets.is_empty());
    stretches.sort_by_key(|stretch| stretch.offsets.start);
    stretches
}

/// Names the neighbours in one sentence, with at most `most` ranges. Even in a log of single records,
/// each gap has a neighbour, so a line for each would double the plan.
pub(super) fn sentence(all: &[Neighbours], most: usize) -> Option<String> {
    let mut spans: Vec<Span> = all.iter().flat_map(|it| [it.before, it.after]).flatten().collect();
    spans.sort_by_key(|span| span.start);
    // The records between two gaps can be the neighbours of both.
    spans.dedup();
    let (records, them) = match spans.as_slice() {
        [] => return None,
        [one] => {
            (output::records(&(one.start..one.end)), if one.end - one.start == 1 { "it" } else { "them" })
        }
        _ => (format!("records {}", list(&spans, most)), "them"),
    };
    Some(format!(
        "{records} may belong to the batch of a lost record. The repair keeps {them}, but a program that reads \
         whole batches gets an error for {them}"
    ))
}

fn list(spans: &[Span], most: usize) -> String {
    let word = |span: &Span| match span.end - span.start {
        1 => span.start.to_string(),
        _ => format!("{}..{}", span.start, span.end),
    };
    let words = spans.iter().take(most).map(word).collect::<Vec<_>>().join(", ");
    match spans.iter().skip(most).map(|span| span.end - span.start).sum::<u64>() {
        0 => words,
        more => format!("{words} and {more} others (use --all or --json)"),
    }
}
