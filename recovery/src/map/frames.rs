//! Chooses the individual records that the web page shows.
//!
//! A log can have millions of records, so the page shows only a few. Records near damage have
//! priority.

use serde::Serialize;
use stonelog::disk::Disk;
use stonelog::internals::frame::{Kind, Seed};
use stonelog::internals::manifest::Reading;
use stonelog::internals::scan::{self, Extent, Source};
use stonelog::internals::store::FIRST_FRAME;

use super::bars::{Bar, Span, State};
use crate::check::Report;
use crate::read_only::StoreSource;

/// The number of records to show before and after each damaged range.
const AROUND: u64 = 48;

/// One record on the page.
#[derive(Debug, Clone, Copy, Serialize)]
pub(crate) struct Shown {
    pub(crate) start: u64,
    pub(crate) end: u64,
    pub(crate) kind: &'static str,
    pub(crate) offset: Option<u64>,
    pub(crate) lag: Option<u32>,
}

/// Returns some records of a store. `most` is the maximum count. Chooses the records near damage.
/// If the store has no damage, the result contains its first records.
pub(crate) fn frames(disk: &dyn Disk, report: &Report, bar: &Bar, most: usize) -> Vec<Shown> {
    let findings = &report.findings;
    let uuid = match &findings.manifest {
        Reading::Whole { state, .. } => Some(state.uuid),
        _ => report.orphans.iter().find_map(|orphan| orphan.store.head().map(|head| head.uuid)),
    };
    let (Some(uuid), Ok(source)) = (uuid, StoreSource::open(disk, &findings.directory, bar.segment)) else {
        return Vec::new();
    };
    let named = findings.segments.iter().find(|segment| segment.id == bar.segment);
    let orphan = report.orphans.iter().find(|orphan| orphan.id == bar.segment);
    let base = named.and_then(|segment| segment.base).or(orphan.and_then(|orphan| orphan.store.base()));
    let seed = Seed::of_segment(&uuid, bar.segment);
    let end = bar.sealed_at.unwrap_or(u64::MAX).min(source.length());
    let extent = Extent { seed, start: FIRST_FRAME, end, base, ordinal_end: None };
    let wrong: Vec<&Span> = bar.spans.iter().filter(|span| span.state >= State::Torn).collect();
    // A sliding window of the last `AROUND` records. When the scan reaches damage, these records
    // are added to the result as context.
    let mut waiting: std::collections::VecDeque<Shown> = std::collections::VecDeque::new();
    let (mut shown, mut left_behind, mut passed) = (Vec::new(), 0u64, 0usize);
    let all = wrong.is_empty();
    scan::scan(&source, &extent, |frame| {
        if shown.len() >= most {
            source.stop();
            return;
        }
        let end = frame.position.saturating_add(frame.header.frame_bytes());
        let told = Shown {
            start: frame.position,
            end,
            kind: match frame.header.kind {
                Kind::Record => "record",
                Kind::RecordMore => "more",
                Kind::Mark => "mark",
            },
            offset: base.map(|base| base.saturating_add(u64::from(frame.header.ordinal))),
            lag: frame.header.lag.records(),
        };
        if all {
            shown.push(told);
            return;
        }
        while wrong.get(passed).is_some_and(|span| span.start <= frame.position) {
            passed += 1;
            left_behind = AROUND;
            shown.extend(waiting.drain(..));
        }
        if left_behind > 0 {
            left_behind -= 1;
            shown.push(told);
        } else {
            waiting.push_back(told);
            if waiting.len() as u64 > AROUND {
                waiting.pop_front();
            }
        }
    });
    if wrong.get(passed).is_some() {
        shown.extend(waiting);
    }
    shown.truncate(most);
    shown
}
