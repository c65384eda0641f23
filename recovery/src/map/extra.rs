//! Collects extra information for the `map` command. Finds the position of the log's first record,
//! and any leftover bytes after the end of each segment.

use std::collections::BTreeMap;
use std::ops::Range;

use stonelog::disk::Disk;
use stonelog::internals::frame::{Kind, Seed};
use stonelog::internals::manifest::Reading;
use stonelog::internals::recovery::Findings;
use stonelog::internals::scan::{self, Extent, Source};
use stonelog::internals::store::FIRST_FRAME;

use crate::read_only::StoreSource;

/// Extra facts for the map. `check` does not collect them.
#[derive(Debug, Default)]
pub(crate) struct Extra {
    /// Maps each segment id to the range of non-zero bytes after the segment's end.
    pub(crate) beyond: BTreeMap<u64, Range<u64>>,
    /// The location of the log's first record, as `(segment id, position)`.
    pub(crate) front: Option<(u64, u64)>,
}

impl Extra {
    pub(crate) fn of(disk: &dyn Disk, findings: &Findings) -> Extra {
        let mut extra = Extra::default();
        let Reading::Whole { state, .. } = &findings.manifest else { return extra };
        for segment in &findings.segments {
            let Some(scan) = &segment.scan else { continue };
            let last = scan.runs.last().map_or(FIRST_FRAME, |run| run.positions.end);
            let start = match segment.state.seal {
                Some(seal) => seal.length.max(last),
                // The segment is not sealed. If the scan found no damage, the segment ends after
                // its last record.
                None if scan.broken.is_none() && !scan.runs.is_empty() => last,
                None => continue,
            };
            let Ok(source) = StoreSource::open(disk, &findings.directory, segment.id) else { continue };
            if start < source.length() {
                let seed = Seed::of_segment(&state.uuid, segment.id);
                let bytes = not_zeros(&source, seed, start.next_multiple_of(8));
                extra.beyond.extend(bytes.map(|bytes| (segment.id, bytes)));
            }
            let Some(base) = segment.base else { continue };
            let front = state.front.checked_sub(base).and_then(|ordinal| u32::try_from(ordinal).ok());
            let run = scan.runs.iter().find(|run| front.is_some_and(|front| run.ordinals.contains(&front)));
            if let (Some(run), Some(front)) = (run, front.filter(|front| *front > 0)) {
                let position = scan::locate(&source, run.positions.start, run.ordinals.start..front);
                extra.front = position.map(|position| (segment.id, position)).or(extra.front);
            }
        }
        extra
    }
}

fn not_zeros(source: &StoreSource, seed: Seed, start: u64) -> Option<Range<u64>> {
    // A mark (a frame without a record) may follow the last record. Skip the mark.
    let start = match scan::frame_at(source, seed, start, source.length()) {
        Ok(header) if header.kind == Kind::Mark => start.saturating_add(header.frame_bytes()),
        _ => start,
    };
    let extent = Extent { seed, start, end: source.length(), base: None, ordinal_end: None };
    let outcome = scan::scan(source, &extent, |_| {});
    let first = outcome.runs.iter().map(|run| run.positions.start);
    let last = outcome.runs.iter().map(|run| run.positions.end);
    let start = first.chain(outcome.tail.as_ref().map(|tail| tail.start)).min()?;
    let end = last.chain(outcome.tail.as_ref().map(|tail| tail.end)).max()?;
    (start < end).then_some(start..end)
}
