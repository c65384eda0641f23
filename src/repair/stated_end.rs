//! Validates the `end` argument of a repair. If the files do not show where the log ended, the
//! caller must pass the end offset as `end`. All functions are pure.

use super::survey::Survey;
use crate::error::{Error, Result};
use crate::format::frame::HEADER_BYTES;
use crate::format::names::LARGEST_END;
use crate::format::scan::Run;
use crate::manifest::{Close, Reading};
use crate::options::MAX_OFFSET;
use crate::recovery::Findings;
use crate::recovery::verdict::{self, Assessment};

/// A log that began at [`MAX_OFFSET`] can end above it, but a MANIFEST stores no end above [`LARGEST_END`].
const HIGHEST_STATED_END: u64 = MAX_OFFSET.midpoint(LARGEST_END);

/// Returns how many records fit into the unsealed segments.
pub(super) fn room_for_records(survey: &Survey) -> u64 {
    let open = survey.findings.segments.iter().filter(|segment| segment.state.seal.is_none());
    open.filter_map(|segment| segment.store.length())
        .map(|bytes| bytes / HEADER_BYTES)
        .fold(0, u64::saturating_add)
}

/// Checks that `end` is a possible end offset for the log.
///
/// `reach` is the offset at which the existing records end. `limit` is the highest end offset that
/// is possible, given the file sizes. Without `limit`, a typo in `end` could mark a huge range of
/// offsets as lost.
pub(super) fn check_stated_end(
    assessment: &Assessment,
    end: u64,
    reach: u64,
    limit: Option<u64>,
) -> Result<()> {
    let refused = |why| Err(Error::RepairRefused { why });
    if end < reach {
        return refused(format!(
            "the log cannot end at offset {end}, because it had records up to offset {reach}. Choose {reach} or \
             a higher offset"
        ));
    }
    if let Some(limit) = limit.filter(|limit| end > *limit) {
        return refused(format!(
            "the log cannot end at offset {end}. Its records end at offset {reach}, and its files have space for \
             at most {} more records. Choose a lower offset",
            limit - reach
        ));
    }
    if end > HIGHEST_STATED_END.max(reach) {
        return refused(format!(
            "the log cannot end at offset {end}, because too few offsets would be left for new records. Choose \
             an offset up to {MAX_OFFSET}"
        ));
    }
    let runs = || {
        assessment.placed.iter().flat_map(|place| {
            let offset = |ordinal: u32| place.base.saturating_add(u64::from(ordinal));
            let run = move |run: &Run| {
                (offset(run.ordinals.start), offset(run.whole_ordinal), offset(run.ordinals.end))
            };
            place.runs.iter().map(run)
        })
    };
    // A log never ends inside a batch, because the records of a batch are acknowledged together.
    if let Some((_, whole, last)) = runs().find(|(_, whole, last)| *whole < end && end < *last) {
        return refused(format!(
            "the log cannot end at offset {end}, because this offset is inside a batch, records {whole}..{last}. \
             Choose {whole}, {last}, or a higher offset"
        ));
    }
    // Reject `end` if it is inside a gap of missing records. Otherwise, the repair would drop the
    // intact records after the gap.
    let within = runs().any(|(start, _, last)| start <= end && end <= last);
    match runs().map(|(start, ..)| start).filter(|start| *start > end && !within).min() {
        Some(next) => refused(format!(
            "the offset {end} is inside a gap. Choose offset {next}, where the next intact records begin"
        )),
        None => Ok(()),
    }
}

/// Returns a modified copy of `findings`. The copy says that the log was closed at offset `end`.
pub(super) fn with_end(findings: &Findings, before: &Assessment, end: u64) -> Findings {
    let mut findings = findings.clone();
    let Reading::Whole { state, .. } = &mut findings.manifest else { return findings };
    state.closed = Some(Close { length: 0, next_offset: end });
    let mut closed = verdict::assess(state, &findings.segments, &findings.unnamed);
    if closed.proven_end == before.proven_end {
        closed.proven_position = before.proven_position;
    }
    for (place, before) in closed.placed.iter_mut().zip(&before.placed) {
        if (place.id, place.limit) == (before.id, before.limit) {
            place.limit_position = before.limit_position;
        }
    }
    findings.assessment = Some(closed);
    findings
}
