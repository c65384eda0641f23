//! Tries all combinations of evidence for three segments of ten records each.

use std::ops::Range;

use super::*;
use crate::format::scan::{Outcome, Run};
use crate::manifest::{Seal, SegmentState};
use crate::recovery::StoreFindings;

#[derive(Debug, Clone, Copy, PartialEq, Eq)]
enum Records {
    All,
    /// Zeros have replaced the last ones.
    Short,
    Gap,
    Unscanned,
}

#[derive(Debug, Clone, Copy)]
struct Evidence {
    is_listed: bool,
    has_sector: bool,
    is_in_watermark: bool,
    is_sealed: bool,
    records: Records,
}

fn all_evidence() -> Vec<Evidence> {
    let records = [Records::All, Records::Short, Records::Gap, Records::Unscanned];
    let with_flags = |flags: u8| {
        let [is_listed, has_sector, is_sealed, is_in_watermark] = [1, 2, 4, 8].map(|bit| flags & bit != 0);
        records.map(|records| Evidence { is_listed, has_sector, is_in_watermark, is_sealed, records })
    };
    // The file counts only for an unsealed segment.
    (0..12).flat_map(with_flags).collect()
}

fn scan(ordinals: &[Range<u32>]) -> Option<Outcome> {
    let run = |ordinals: &Range<u32>| Run {
        ordinals: ordinals.clone(),
        positions: 1024..2048,
        first_batch_end: None,
        whole_ordinal: ordinals.end,
        whole_position: 2048,
        broken: None,
    };
    Some(Outcome { runs: ordinals.iter().map(run).collect(), ..Outcome::default() })
}

/// Segment `id` truly begins at `10 * id`.
fn segment(id: u64, evidence: Evidence) -> SegmentFindings {
    let base = 10 * id;
    let seal = Seal { next_offset: base + 10, length: 2048, first_millis: 0, last_millis: 0 };
    let state = SegmentState {
        base: evidence.is_listed.then_some(base),
        born: None,
        seal: evidence.is_sealed.then_some(seal),
    };
    let written = evidence.has_sector.then_some(base);
    let scan = match evidence.records {
        Records::All => scan(&[0..10]),
        Records::Short => scan(&[0..7]),
        Records::Gap => scan(&[0..4, 5..10]),
        Records::Unscanned => None,
    };
    let store = StoreFindings::Present { length: 4096, head: None, base: written, epoch: None };
    let proven = evidence.is_in_watermark.then_some(base..base + 10);
    SegmentFindings { id, state, base: None, store, proven, scan, scanned_bytes: 0, index_defect: None }
}

fn stored_source(list: List, all: [Evidence; 3], number: usize) -> Option<Source> {
    let Evidence { is_listed, has_sector, is_in_watermark, is_sealed, records } = all[number];
    let may_have_moved = !has_sector && !is_in_watermark && !is_sealed && records != Records::Unscanned;
    match () {
        () if list == List::ManifestInDoubt && may_have_moved => None,
        () if is_listed => Some(Source::Listed),
        () if has_sector => Some(Source::BaseSector),
        () if is_in_watermark => Some(Source::WatermarkFile),
        () if number > 0 && all[number - 1].is_sealed => Some(Source::PreviousSeal),
        () => None,
    }
}

/// Whether whole segments lead from a known or listed offset, at or before `number`, to a later known one.
fn can_fit(list: List, all: [Evidence; 3], number: usize) -> bool {
    let is_stored = |number| stored_source(list, all, number).is_some();
    let Some(end) = (number + 1..3).find(|later| is_stored(*later)) else { return false };
    let is_start = |first: &usize| is_stored(*first) || all[*first].is_listed;
    (0..=number).filter(is_start).any(|first| all[first..end].iter().all(|it| it.records == Records::All))
}

#[test]
fn an_offset_is_right_and_has_its_best_source_or_is_unknown() {
    let each = all_evidence();
    let mut fits = 0;
    for case in 0..each.len().pow(3) {
        let all = [0, 1, 2].map(|digit| each[case / each.len().pow(digit) % each.len()]);
        let segments: Vec<_> = (1..).zip(all).map(|(id, evidence)| segment(id, evidence)).collect();
        for list in [List::Manifest, List::ManifestInDoubt, List::Files] {
            for (number, found) in first_offsets(list, &segments).into_iter().enumerate() {
                let is_right = found.is_none_or(|found| found.offset == 10 * segments[number].id);
                let has_its_source = match (found.map(|it| it.source), stored_source(list, all, number)) {
                    (Some(Source::Fit { .. }), None) => can_fit(list, all, number),
                    (None, None) => !can_fit(list, all, number),
                    (source, stored) => source == stored,
                };
                assert!(is_right && has_its_source, "{found:?} for segment {number} of {all:?}, {list:?}");
                fits += usize::from(matches!(found, Some(FirstOffset { source: Source::Fit { .. }, .. })));
            }
        }
    }
    assert!(fits > 100, "{fits}");
}

const BARE: Evidence = Evidence {
    is_listed: false,
    has_sector: false,
    is_in_watermark: false,
    is_sealed: false,
    records: Records::All,
};
const WITH_SECTOR: Evidence = Evidence { has_sector: true, ..BARE };

#[test]
fn a_listed_offset_that_a_lost_truncation_has_changed_is_not_confirmed() {
    let mut moved = segment(1, BARE);
    moved.state.base = Some(12);
    let table = first_offsets(List::ManifestInDoubt, &[moved, segment(2, WITH_SECTOR)]);
    assert_eq!(table[0], None);
}

#[test]
fn files_are_neighbours_only_if_their_ids_are_consecutive() {
    let mut segments = [segment(1, WITH_SECTOR), segment(2, BARE), segment(3, WITH_SECTOR)];
    segments[2].id = 4;
    assert_eq!(first_offsets(List::Files, &segments)[1], None);
    assert_eq!(first_offsets(List::Manifest, &segments)[1].map(|first| first.offset), Some(20));
}
