//! The steps of `crash-test`, in their order: copy, record, verify the recording, try the check, and search.
//!
//! Invariant: the check runs on the state without a crash first, so that a broken check is not taken for a bug.

use stonelog::internals::recorded::Recording;

use super::Arguments;
use super::recording::{Exclusions, Recorded, interpret};
use super::report::{Outcome, Report, Untestable, Warning, indented};
use super::running::{Checks, Scratch, compare, inputs, keep, record, write_tree};
use crate::cancel::Delay;
use crate::exit::{Exit, Failure};
use crate::output::Output;
use crate::progress::Progress;

pub(crate) fn run(arguments: &Arguments, output: &mut Output) -> Result<Exit, Failure> {
    // After a signal, the processes must end, and their directories must go.
    let signal = Delay::begin();
    let report = test(arguments, &signal, output.wants_progress());
    if signal.is_cancelled() {
        return Ok(Exit::Cancelled);
    }
    let report = report.map_err(|untestable| {
        output.quote(&indented(&untestable.output));
        Failure::Said(untestable.why)
    })?;
    if arguments.json {
        output.document(&report.json())?;
    } else {
        report.print(output)?;
    }
    Ok(Exit::of(matches!(report.outcome, Outcome::Failed(_))))
}

fn test(arguments: &Arguments, signal: &Delay, wants_progress: bool) -> Result<Report, Untestable> {
    let scratch = Scratch::create()?;
    let exclusions = Exclusions(arguments.exclude.clone());
    let mut start = Recording::default();
    let copied = inputs::add(arguments, &exclusions, &mut start)?;
    let recorded = record_whole(arguments, &scratch, &exclusions, start, signal)?;
    let Recorded { recording, promises, .. } = &recorded;
    let checks = Checks::new(arguments, &scratch, promises, signal);
    if let Some(refusal) = checks.run_once(&recording.last_tree())? {
        let why = format!(
            "the check {} without any crash, so it can prove nothing. Fix it, or add --copy PATH if it lacks a \
             file",
            refusal.how
        );
        return Err(Untestable { why, output: refusal.output });
    }
    let is_check_weak = checks.run_once(&recording.first_tree())?.is_none();

    let progress = Progress::of_states(wants_progress, arguments.budget);
    let searched = checks.search(recording, &progress)?;
    let outcome = match searched.result {
        Ok(coverage) if coverage.points_tried == 0 => {
            return Err("the search has checked no state. This is a bug in log-repair".to_string().into());
        }
        Ok(coverage) => Outcome::Passed(coverage),
        Err(failed) => Outcome::Failed(keep(failed, promises)?),
    };
    let mut warnings = Vec::new();
    if recorded.are_promises_late {
        warnings.push(Warning::LatePromises);
    }
    if is_check_weak && matches!(outcome, Outcome::Passed(_)) {
        warnings.push(Warning::WeakCheck);
    }
    Ok(Report {
        check: arguments.check.clone(),
        seed: arguments.seed,
        promises: promises.len(),
        states: searched.states,
        seconds: searched.time.as_secs_f64(),
        warnings,
        copied,
        changed_outside: scratch.regular_files_outside(&recorded.changed_outside),
        outcome,
    })
}

/// Runs the program, and makes sure that its recording explains each byte that it has left.
fn record_whole(
    arguments: &Arguments,
    scratch: &Scratch,
    exclusions: &Exclusions,
    recording: Recording,
    signal: &Delay,
) -> Result<Recorded, Untestable> {
    write_tree(&recording.first_tree(), &scratch.directory())?;
    let (trace, surroundings) = record(arguments, scratch, exclusions.clone(), signal)?;
    let recorded = interpret(&trace, &surroundings, recording)?;
    compare(&recorded.recording.last_tree(), &scratch.directory(), exclusions)?;
    if scratch.printed_bytes() > recorded.printed_bytes {
        let why = "the recording lacks a part of the program's output. Check that TMPDIR has room, and that the \
                   program only appends to its standard output";
        return Err(why.to_string().into());
    }
    if recorded.recording.end_of_changes().is_some() {
        return Ok(recorded);
    }
    let outside = scratch.regular_files_outside(&recorded.changed_outside);
    let instead = outside.first().map(|path| format!(" It has changed {path} instead.")).unwrap_or_default();
    let why = format!(
        "the program has changed no file in its directory, so there is nothing to test.{instead} \
         Let it use relative paths for its data, and note that its standard input is empty"
    );
    Err(why.into())
}
