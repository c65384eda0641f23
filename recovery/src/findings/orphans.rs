//! Creates findings about store files that are not listed in a MANIFEST. All functions are pure.
//!
//! Without a MANIFEST, the end of the log is unknown. So a gap in a store may come from an
//! interrupted write at the log's end. A gap counts as damage only if the missing records were
//! durable. The proof of durability must come from a later frame in the same store.

use std::ops::Range;
use std::path::Path;

use stonelog::internals::names;
use stonelog::internals::recovery::StoreFindings;
use stonelog::internals::scan::{Defect, Outcome};
use stonelog::internals::store::{BASE_POSITION, FIRST_FRAME};

use super::code::{Certainty, Code};
use super::finding::Finding;

/// A store file that is not listed in a MANIFEST.
#[derive(Debug, Clone)]
pub(crate) struct OrphanStore {
    pub(crate) id: u64,
    pub(crate) store: StoreFindings,
    /// The result of scanning the frames in the store. `None` if the uuid of the log is unknown.
    pub(crate) scan: Option<Outcome>,
}

/// The advice for a damaged log.
pub(crate) fn see_the_plan(directory: &Path) -> String {
    format!("see what a repair would do: log-repair plan {}", names::shell(directory))
}

/// Returns the findings about `stores`.
pub(crate) fn list(stores: &[OrphanStore], directory: &Path) -> Vec<Finding> {
    let mut found = Vec::new();
    for orphan in stores {
        let head = orphan.store.head();
        if head.is_none_or(|head| head.id != orphan.id) {
            let what = match &orphan.store {
                StoreFindings::Unreadable { why } => format!("the store cannot be read: {why}"),
                _ if orphan.scan.is_none() => {
                    "the first 512 bytes are damaged, and the uuid of the log is unknown".to_string()
                }
                _ => "the first 512 bytes are damaged, or belong to another store".to_string(),
            };
            let code = if matches!(orphan.store, StoreFindings::Unreadable { .. }) {
                Code::Unreadable
            } else {
                Code::Head
            };
            let finding = Finding::new(code, what, see_the_plan(directory)).in_store(orphan.id);
            found.push(finding.at(0, Some(BASE_POSITION)));
        }
        let Some(scan) = &orphan.scan else { continue };
        let base = orphan.store.base();
        let mut before = (0u32, FIRST_FRAME, scan.broken.map(|broken| broken.defect));
        for run in &scan.runs {
            if run.positions.start > before.1 {
                let gap = Gap {
                    ordinals: before.0..run.ordinals.start,
                    positions: before.1..run.positions.start,
                    defect: before.2,
                };
                found.push(gap_finding(orphan.id, scan, gap, base, directory));
            }
            before = (run.ordinals.end, run.positions.end, run.broken);
        }
        for range in &scan.unreadable {
            let what = Defect::Unreadable.describe();
            let next = see_the_plan(directory);
            found.push(
                Finding::new(Code::Unreadable, what, next)
                    .in_store(orphan.id)
                    .at(range.start, Some(range.end)),
            );
        }
    }
    found
}

/// Missing frames in a store.
struct Gap {
    ordinals: Range<u32>,
    positions: Range<u64>,
    defect: Option<Defect>,
}

/// Creates the finding about a gap. The gap counts as damage if a later frame says that the missing
/// records were durable.
fn gap_finding(id: u64, scan: &Outcome, gap: Gap, base: Option<u64>, directory: &Path) -> Finding {
    let Gap { ordinals, positions, defect } = gap;
    let mark = scan.watermark.filter(|mark| mark.relative > i64::from(ordinals.start));
    let what = defect.map_or("the records here are damaged", Defect::describe);
    let code = match mark {
        Some(_) => defect.map_or(Code::FrameHeader, Code::of_defect),
        None => Code::TailTorn,
    };
    let finding = Finding::new(code, what, see_the_plan(directory))
        .in_store(id)
        .at(positions.start, Some(positions.end));
    let finding = match (base, ordinals.is_empty()) {
        (Some(base), false) => {
            let offset = |ordinal: u32| base.saturating_add(u64::from(ordinal));
            finding.about(Some(offset(ordinals.start)..offset(ordinals.end)))
        }
        _ => finding,
    };
    match mark {
        Some(mark) => {
            let proof = format!("the data at byte {} shows that these records were durable", mark.position);
            finding
                .proven(proof)
                .only(Certainty::Likely, "without a MANIFEST, it is unknown which records were truncated")
        }
        None => finding.only(Certainty::Possible, "without a MANIFEST, it is unknown where the log ended"),
    }
}
