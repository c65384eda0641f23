//! The repair that opening a log makes by itself. It takes the decisions that `log-repair` leaves to a
//! person.
//!
//! Invariants: the report is a part of the repair's own files, so no crash separates the two. With
//! `AutoRepair::Lossless`, a repair that could lose anything changes no file. No repair here accepts a guess.

mod full_disk;
mod repaired;
pub(crate) mod reports;
mod sparing;

use std::path::Path;

pub use repaired::Repaired;

use super::apply::session::Session;
use super::plan::{Plan, offer_guesses, plan_with};
use super::survey::{Basis, Survey};
use crate::disk::{self, Disk};
use crate::error::{Error, Result};
use crate::format::frame::HEADER_BYTES;
use crate::manifest::{self, State};
use crate::options::{AutoRepair, MAX_OFFSET, Options};
use crate::recovery::{self, Thrift, unfinished::Pending};
use crate::support::mutant::{self, Mutant};

/// A log has at most this many segments of which the MANIFEST does not know the end.
const MOST_UNSEALED: u64 = 8;
/// A report names at most this many records that an operator can still guess.
const MOST_GUESS_NOTES: usize = 16;

type BeforeLoss<'a> = &'a dyn Fn(&dyn Disk, &Path) -> Result<()>;

/// Repairs the log in `directory`, if `options` allow the repair that it needs.
pub(crate) fn repair(options: &Options, directory: &Path) -> Result<()> {
    repair_with(options, directory, &|_, _| Ok(()))
}

/// Like [`repair`]. Before a repair that may lose something, calls `before_loss` with the locked directory.
pub(crate) fn repair_with(options: &Options, directory: &Path, before_loss: BeforeLoss<'_>) -> Result<()> {
    let session = Session::lock(options.disk_to_use(), directory)?;
    let (disk, directory) = session.directory();
    match session.pending()? {
        Some(Pending::Repair { number }) if recovery::unfinished::is_automatic(disk, directory, number)? => {
            session.resume()?;
        }
        // A person has begun this, and must finish it.
        Some(_) => return Ok(()),
        None => {
            let Some(repaired) = apply_any_plan(options, &session, before_loss)? else { return Ok(()) };
            tracing::warn!(directory = %directory.display(), "{repaired}");
        }
    }
    if let Err(error) = reports::tidy(disk, directory) {
        tracing::warn!(%error, "the files of earlier repairs could not be deleted. The next repair tries again");
    }
    Ok(())
}

/// For a log that is too full to open: deletes what repairs have left. Returns whether there was any.
pub(crate) fn make_room(options: &Options, directory: &Path) -> Result<bool> {
    if recovery::unfinished::numbers(options.disk.as_ref(), directory)?.is_empty() {
        return Ok(false);
    }
    let session = Session::lock(options.disk_to_use(), directory)?;
    if session.pending()?.is_some() {
        return Ok(false);
    }
    // This deletes the new files of a repair that a crash has stopped before its journal.
    session.fresh_number()?;
    let (disk, directory) = session.directory();
    reports::give_way(disk, directory).map(|_| true)
}

/// A repair that is ready to be applied. It is passed in a box, to spare the stack.
struct Planned {
    plan: Plan,
    repaired: Repaired,
    /// `None` if the plan begins a new log.
    survey: Option<Box<Survey>>,
}

impl Planned {
    #[inline(never)] // for the stack
    fn apply(self: Box<Planned>, session: &Session, thrift: Thrift) -> Result<Repaired> {
        match self.survey.as_ref().filter(|_| thrift == Thrift::Sparing) {
            Some(survey) => full_disk::apply(session, survey, self.plan)?,
            None => drop(session.apply(&self.plan, &self.plan.to_accept())?),
        }
        Ok(self.repaired)
    }
}

/// Applies the usual plan, or a sparing one if the disk is too full. Returns what was lost, or `None` if
/// there is no plan to apply.
fn apply_any_plan(
    options: &Options,
    session: &Session,
    before_loss: BeforeLoss<'_>,
) -> Result<Option<Repaired>> {
    let (disk, directory) = session.directory();
    let mut is_announced = false;
    let mut attempt = |thrift| {
        let Some(planned) = allowed_plan(options, session, thrift)? else { return Ok(None) };
        if !planned.repaired.is_lossless() && !is_announced {
            before_loss(disk, directory)?;
            is_announced = true;
        }
        planned.apply(session, thrift).map(Some)
    };
    let mut outcome = attempt(Thrift::Comfortable);
    if lacks_space(&outcome) && !mutant::on(Mutant::RepairNeedsRoom) {
        tracing::warn!(directory = %directory.display(),
            "the disk is full, so the repair uses as little space as possible");
        outcome = attempt(Thrift::Sparing);
    }
    // The plan may want to copy records from the files of earlier repairs, and there is no room for both.
    if lacks_space(&outcome)
        && options.auto_repair == AutoRepair::AcceptLoss
        && reports::give_way(disk, directory)?
    {
        outcome = attempt(Thrift::Sparing);
    }
    outcome
}

fn lacks_space<T>(outcome: &Result<T>) -> bool {
    outcome.as_ref().is_err_and(Error::is_no_space)
}

/// Returns `None` if the log needs no repair, or one that `options` do not allow.
fn allowed_plan(options: &Options, session: &Session, thrift: Thrift) -> Result<Option<Box<Planned>>> {
    let (disk, directory) = session.directory();
    let planned = match plan_from(options, session, Basis::Manifest, thrift) {
        // The MANIFEST contradicts the stores, or no file names the log.
        Err(Error::Damaged(_)) => plan_from(options, session, Basis::Stores, thrift),
        planned => planned,
    };
    let planned = match planned {
        Ok(None) | Err(Error::Damaged(_)) => plan_new_log(options, disk, directory)?,
        planned => planned?,
    };
    let Some(mut planned) = planned.filter(|planned| !planned.plan.is_nothing()) else { return Ok(None) };
    let repaired = &planned.repaired;
    if options.auto_repair == AutoRepair::Lossless && !repaired.is_lossless() {
        tracing::warn!(directory = %directory.display(), lost = ?repaired.lost, lost_values = repaired.lost_values,
            "the log is not repaired, because that could lose records or named values. Run log-repair plan, or \
             choose AutoRepair::AcceptLoss");
        return Ok(None);
    }
    // Only the newest report counts, so it includes what the program has not acknowledged yet.
    let report = repaired.clone().after(reports::unacknowledged(disk, directory)?);
    planned.plan.report = (!mutant::on(Mutant::RepairUnreported)).then_some(report.encode());
    Ok(Some(planned))
}

/// Returns `None` if the directory has neither a MANIFEST, nor a store, nor a snapshot.
fn plan_from(
    options: &Options,
    session: &Session,
    basis: Basis,
    thrift: Thrift,
) -> Result<Option<Box<Planned>>> {
    plan_after(options, session.boxed_survey(basis)?, thrift)
}

#[inline(never)] // for the stack
fn plan_after(options: &Options, survey: Box<Survey>, thrift: Thrift) -> Result<Option<Box<Planned>>> {
    let Some(state) = survey.state() else { return Ok(None) };
    let mut planned = plan_with(&survey, None, thrift)?;
    if planned.loss.open_from.is_some() {
        let known_end = planned.offsets.end;
        let last_intact = planned.beyond.last().map_or(known_end, |beyond| beyond.end);
        let end =
            if survey.lacks_its_end() { unused_offset(options, state, last_intact) } else { last_intact };
        planned = plan_with(&survey, Some(end), thrift)?;
    }
    // A new MANIFEST must guess the offset at which the log began. A wrong guess would make `open` refuse
    // the program's option for ever.
    if let Some(first) = options.first_offset.filter(|first| *first <= planned.state.front)
        && survey.rebuilt.is_some()
    {
        planned.state.first_offset = first;
    }
    offer_guesses(&mut planned, &survey, None);
    let repaired = report_of(&planned, &survey);
    Ok(Some(Box::new(Planned { plan: planned, repaired, survey: Some(survey) })))
}

/// Returns an offset that the log has not reached, although its stores after `known_end` are lost. Unused
/// offsets do no harm, but a reused one would.
fn unused_offset(options: &Options, state: &State, known_end: u64) -> u64 {
    let most_records = MOST_UNSEALED * (options.segment_bytes / HEADER_BYTES);
    let consumers = manifest::consumers_in(&state.meta);
    let committed = consumers.iter().filter_map(|consumer| Some(consumer.position?.offset));
    let used_end = committed.filter(|offset| *offset <= MAX_OFFSET).fold(known_end, u64::max);
    used_end.saturating_add(most_records)
}

fn report_of(plan: &Plan, survey: &Survey) -> Repaired {
    // Without its MANIFEST, or with records left out, nothing shows where the log ended.
    let has_left_out = plan.has_unplaced || !plan.beyond.is_empty();
    let may_lack_more = survey.rebuilt.is_some() || has_left_out || sparing::has_listed_doubt(survey);
    let lost: Vec<_> = plan.to_mark().collect();
    let guessable = plan.guesses.iter().map(|guess| guess.offsets.start);
    let guessable = guessable.filter(|offset| lost.iter().any(|range| range.contains(offset)));
    let advice = guessable.take(MOST_GUESS_NOTES).map(|offset| {
        format!("a guess may bring record {offset} back. To see it, run log-repair plan with --accept-guess {offset}")
    });
    let notes = plan.unknown.iter().cloned().chain(advice).collect();
    Repaired {
        lost,
        uncertain_from: plan.loss.open_from.or(may_lack_more.then_some(plan.offsets.end)),
        lost_values: survey.rebuilt.is_some(),
        notes,
    }
}

/// Plans to move all files aside, because none of them says which log this was.
#[inline(never)] // for the stack
fn plan_new_log(options: &Options, disk: &dyn Disk, directory: &Path) -> Result<Option<Box<Planned>>> {
    let listing = recovery::list(disk, directory)?;
    if listing.proof_of_a_log().is_none() && !manifest::was_our_manifest(disk, directory)? {
        return Ok(None);
    }
    let first = options.first_offset.unwrap_or(0);
    let state = State::begin(disk::random_uuid(disk), disk.now_millis(), first);
    let note = format!("no file showed which records the log had, so a new log begins at offset {first}");
    let repaired =
        Repaired { lost: Vec::new(), uncertain_from: Some(first), lost_values: true, notes: vec![note] };
    Ok(Some(Box::new(Planned { plan: Plan::of_new_log(&listing, state), repaired, survey: None })))
}
