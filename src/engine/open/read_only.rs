//! Opens a log for reading only.
//!
//! Invariants: this module takes no lock, and writes nothing. It never waits for a writer to pause, and
//! no writer can make it begin again more than once.

use std::path::Path;
use std::sync::Arc;

use super::parts::{Opened, check_first_offset, enter, place, sealed_view};
use crate::disk::{Disk, OpenMode};
use crate::engine::core::Parts;
use crate::engine::shared::view::View;
use crate::engine::tail::{Gate, Sizes, Tail};
use crate::error::{Error, Result};
use crate::manifest::{Reading, State};
use crate::options::{DamagePolicy, Options};
use crate::recovery::redo::{PartSource, Redo};
use crate::recovery::verdict::{Assessment, Verdict};
use crate::recovery::{self, Findings, Inspected, Recovery, refuse_unfinished};
use crate::segment::store::{FIRST_FRAME, Store};
use crate::segment::{self, Place, Segment};
use crate::support::mutant::{self, Mutant};

const OPENED_READ_ONLY: &str = "it was opened read-only";

/// Opens a log for reading only.
pub(crate) fn open_read_only(options: &Options, directory: &Path, source: &dyn PartSource) -> Result<Opened> {
    let no_log = || Error::NoLog { directory: directory.to_path_buf() };
    let outside = options.disk.as_ref();
    let (options, directory) = &match enter(options, directory) {
        Err(error) if error.is_not_found() => return Err(no_log()),
        entered => entered?,
    };
    let redo = Redo::find(outside, options.disk.as_ref(), directory, source)?;
    let options = &Options { disk: Arc::new(redo.view(options.disk.clone(), directory)), ..options.clone() };
    let inspected = inspect(options.disk.as_ref(), directory);
    // While this process was reading the files, a new repair may have moved them. So check for a
    // repair after reading, not before.
    if !mutant::on(Mutant::RepairOpenUnrefused) {
        refuse_unfinished(options.disk.as_ref(), directory)?;
    }
    let Inspected { findings, is_disturbed } = inspected?;
    let (Reading::Whole { state, .. }, Some(assessment)) = (&findings.manifest, &findings.assessment) else {
        // The log is either damaged or missing. If it is damaged, `plan` returns the error.
        recovery::plan(&findings, options.on_damage)?;
        return Err(no_log());
    };
    refuse_damage(options, &findings, state, assessment).map_err(|error| redo.explain(error))?;
    if !is_disturbed {
        match as_inspected(options, directory, &findings, OPENED_READ_ONLY) {
            Ok((mut parts, recovery)) => {
                parts.is_live = true;
                return Ok(Opened { parts, recovery, lock: None, needs_refresh: false, replayed: None });
            }
            // The writer has deleted a store since the inspection.
            Err(error) if error.is_not_found() => {}
            Err(error) => return Err(error),
        }
    }
    // A refresh copes with any writer, so it finds the records.
    check_first_offset(options, state)?;
    let place = place(options, directory, state.uuid, false);
    let view = View { damaged: state.damaged.clone(), ..View::empty(state.front, &state.history) };
    let recovery = report(&findings, state, assessment, &view);
    let mut parts = parts(options, place, state, view, state.front, OPENED_READ_ONLY);
    parts.is_live = true;
    Ok(Opened { parts, recovery, lock: None, needs_refresh: true, replayed: None })
}

/// A write destroys the mark before its own frames prove as much. So if a write may be under way behind
/// records without a proof, this looks once more.
fn inspect(disk: &dyn Disk, directory: &Path) -> Result<Inspected> {
    let first = recovery::inspect_beside_writer(disk, directory)?;
    let may_lack_a_mark = |it: &Assessment| it.verdict == Verdict::Tear && it.valid_end > it.proven_end;
    if first.is_disturbed || !first.findings.assessment.as_ref().is_some_and(may_lack_a_mark) {
        return Ok(first);
    }
    drop(first);
    recovery::inspect_beside_writer(disk, directory)
}

fn refuse_damage(
    options: &Options,
    findings: &Findings,
    state: &State,
    assessment: &Assessment,
) -> Result<()> {
    if let Some(damage) = recovery::lost_edit(findings, state) {
        return Err(damage.into());
    }
    if options.on_damage == DamagePolicy::Refuse
        && let Some(damage) = recovery::standing_damage(findings, state, assessment)
    {
        return Err(damage.into());
    }
    recovery::check_end(findings, assessment.proven_end.max(state.front))
}

/// Creates the engine for a read-only log with the records in `findings`. `why` is for its errors.
pub(super) fn as_inspected(
    options: &Options,
    directory: &Path,
    findings: &Findings,
    why: &'static str,
) -> Result<(Box<Parts>, Recovery)> {
    let (Reading::Whole { state, .. }, Some(assessment)) = (&findings.manifest, &findings.assessment) else {
        return Err(Error::io("opening", directory, None, std::io::ErrorKind::NotFound.into()));
    };
    check_first_offset(options, state)?;
    let place = place(options, directory, state.uuid, false);
    let mut view = sealed_view(&place, state);
    let end = assessment.proven_end.max(state.front);
    let in_flight = assessment.valid_end.saturating_sub(end);
    let unscanned = state.closed.filter(|_| assessment.placed.is_empty());
    let disk = options.disk.as_ref();
    let mut add = |id: u64, base: u64, limit: u64, length: u64| -> Result<()> {
        let store = Store::open(disk, directory, &state.uuid, id, OpenMode::Read, length, 0)?;
        let count = segment::record_count(base, limit, store.published());
        let index = segment::reopen_active_index(&place, &store, base, count, length)?;
        let segment = Segment::with_memory_index(place.clone(), base, Arc::new(store), index, None);
        view.segments.push(Arc::new(segment));
        Ok(())
    };
    if let (Some(close), Some((id, _))) = (unscanned, state.unsealed().next()) {
        let found = findings.segments.iter().find(|found| found.id == id);
        let known = found.and_then(|found| found.base);
        let there = found.is_some_and(|found| found.store.length().is_some());
        if there && close.length > FIRST_FRAME {
            add(id, known.unwrap_or_else(|| state.sealed_end()), end, close.length)?;
        }
    }
    for placed in assessment.placed.iter().filter(|placed| placed.base < end) {
        // The writer may resize the file at any time. So take the length from the scan, not from
        // the file.
        let length = placed.runs.last().map_or(FIRST_FRAME, |run| run.records_end());
        add(placed.id, placed.base, placed.limit.unwrap_or(end).min(end), length)?;
    }
    for lost in assessment.damage.iter().filter_map(|found| found.offsets.clone()) {
        if lost.start >= state.sealed_end() {
            view.damaged.insert(lost.start.max(state.front)..lost.end);
        }
    }
    tracing::debug!(directory = %directory.display(), end, in_flight, "opened read-only");
    let recovery = report(findings, state, assessment, &view);
    Ok((parts(options, place, state, view, end, why), recovery))
}

fn report(findings: &Findings, state: &State, assessment: &Assessment, view: &View) -> Recovery {
    let end = assessment.proven_end.max(state.front);
    Recovery {
        begun: false,
        clean: state.closed.is_some(),
        verdict: assessment.verdict,
        proven_end: assessment.proven_end,
        proof: assessment.proof.describe(assessment.proven_end),
        valid_end: assessment.valid_end,
        next_offset: end,
        scanned_bytes: findings.scanned_bytes(),
        copied: end..end,
        cut: Vec::new(),
        removed: Vec::new(),
        quarantined: Vec::new(),
        damaged: view.damaged.iter().collect(),
    }
}

/// `end` is the offset after the last record in `view`.
fn parts(
    options: &Options,
    place: Arc<Place>,
    state: &State,
    view: View,
    end: u64,
    why: &'static str,
) -> Box<Parts> {
    let epoch = state.history.current().id;
    Box::new(Parts {
        tail: Tail::new(place.clone(), Sizes::of(options), end, epoch, Gate::ReadOnly(why)),
        place,
        options: options.clone(),
        manifest: None,
        view,
        values: state.meta.clone(),
        unlinked: Vec::new(),
        is_live: false,
    })
}
