//! The steps of `crash-test`, in their order: record or load, try the check, search, and judge the promises.
//!
//! Invariant: the check runs on the state without a crash first, so that a broken check is not taken for a bug.

use std::collections::BTreeSet;

use stonelog::internals::recorded::{Event, Model, TreeEntry};

use super::recording::Recorded;
use super::report::{Kept, Outcome, Report, Solitude, Untestable, Warning, indented};
use super::running::{Checks, Scratch, State, Subject, adopt_orphans, keep, load, record};
use super::search::{search, unsynced};
use super::{Arguments, ModelName};
use crate::cancel::Delay;
use crate::exit::{Exit, Failure};
use crate::output::Output;
use crate::progress::Progress;

impl From<ModelName> for Model {
    fn from(name: ModelName) -> Model {
        match name {
            ModelName::Strict => Model::Strict,
            ModelName::Ext4 => Model::Ext4,
            ModelName::Kill => Model::Kills,
        }
    }
}

pub(crate) fn run(arguments: &Arguments, output: &mut Output) -> Result<Exit, Failure> {
    if arguments.check.is_none() && Model::from(arguments.model) == Model::Kills {
        return Err(Failure::Usage(
            "a kill loses no unsynced change, so --model kill needs --check".to_string(),
        ));
    }
    // After a signal, the processes must end, and their directories must go.
    let signal = Delay::begin();
    let mut report = Report::new(arguments);
    let result = test(arguments, &signal, output.wants_progress(), &mut report);
    if signal.is_cancelled() {
        return Ok(Exit::Cancelled);
    }
    if arguments.json {
        output.document(&report.json(result.as_ref().err()))?;
    }
    if let Err(untestable) = result {
        output.quote(&indented(&untestable.output));
        return Err(Failure::Said(untestable.why));
    }
    if !arguments.json {
        report.print(output)?;
    }
    Ok(Exit::of(report.has_failed()))
}

/// Fills `report` as far as it comes.
fn test(
    arguments: &Arguments,
    signal: &Delay,
    wants_progress: bool,
    report: &mut Report<'_>,
) -> Result<(), Untestable> {
    adopt_orphans()?;
    let scratch = Scratch::create()?;
    let subject = match &arguments.load {
        Some(directory) => load(arguments, directory)?,
        None => record(arguments, &scratch, signal)?,
    };
    let recorded = &subject.recorded;
    report.promises = recorded.promises.len();
    report.undelayed_syncs = recorded.undelayed_syncs;
    report.copied.clone_from(&subject.copied);
    report.changed_outside.clone_from(&subject.changed_outside);
    match &arguments.check {
        Some(check) => {
            let progress = Progress::of_states(wants_progress, arguments.time_budget());
            Checking { arguments, subject: &subject, scratch: &scratch, signal }
                .run(check, &progress, report)?;
        }
        None => report.outcome = Outcome::Listed(unsynced::list(recorded, arguments.model.into(), signal)),
    }
    if recorded.are_promises_late() {
        report.warnings.insert(0, Warning::LatePromises);
    }
    let is_waived = arguments.allow_untested_promises || report.has_failed() || report.promises == 0;
    let Some(warning) = report.warnings.first().filter(|_| !is_waived) else { return Ok(()) };
    let (_, what) = warning.code_and_text();
    Err(format!("no promise was tested: {what} If the lines are no promises, add --allow-untested-promises")
        .into())
}

/// A test with a check.
struct Checking<'a> {
    arguments: &'a Arguments,
    subject: &'a Subject,
    scratch: &'a Scratch,
    signal: &'a Delay,
}

impl Checking<'_> {
    fn run(&self, check: &str, progress: &Progress, report: &mut Report<'_>) -> Result<(), Untestable> {
        let Checking { arguments, subject, scratch, signal } = *self;
        let Subject { recorded, surroundings, .. } = subject;
        let mut recreated = None;
        let mut checks = Checks::new(check, arguments.timeout, scratch, &recorded.promises, signal);
        let whole = State { tree: recorded.recording.last_tree(), promises: recorded.promises.len() };
        let is_path_in_data = mentions_own_path(subject, &whole.tree);
        let mut refusal = if is_path_in_data { None } else { checks.run_alone(&whole)? };
        // A check can also fail because the data has that path in another encoding.
        if is_path_in_data || refusal.is_some() {
            if arguments.load.is_some() {
                match Scratch::recreate(&surroundings.directory) {
                    Ok(scratch) => recreated = Some(scratch),
                    Err(why) if is_path_in_data => return Err(why.into()),
                    // The failure of the check is the more likely reason.
                    Err(_) => {}
                }
            }
            checks.pin(recreated.as_ref().unwrap_or(scratch));
            refusal = checks.run_alone(&whole)?;
        }
        if let Some(refusal) = refusal {
            let why = format!(
                "the check {} without any crash, so it can prove nothing. Fix it, or add --copy PATH if it lacks a \
                 file",
                refusal.how
            );
            return Err(Untestable { why, output: refusal.output });
        }

        let searched = search(arguments, recorded, &mut checks, signal, progress)?;
        if searched.states == 0 {
            return Err("the search has checked no state. This is a bug in log-repair".to_string().into());
        }
        if searched.findings.is_empty() && !notices_total_loss(&mut checks, recorded)? {
            report.warnings.push(Warning::WeakCheck);
        }
        report.solitude = checks.solitude();
        let is_pinned = report.solitude == Some(Solitude::AbsolutePath);
        let directories = searched.findings.iter().map(|finding| keep(&finding.state, &recorded.promises));
        let directories = directories.collect::<Result<_, _>>()?;
        let kept = Kept { directories, pinned: is_pinned.then(|| surroundings.directory.clone()) };
        report.outcome = Outcome::Searched(searched, kept);
        Ok(())
    }
}

/// Whether the check fails on the starting state with some of the promises. The later ones can undo the earlier.
fn notices_total_loss(checks: &mut Checks<'_>, recorded: &Recorded) -> Result<bool, String> {
    let all = recorded.promises.len();
    let counts: BTreeSet<usize> = (0..4).flat_map(|index| [all >> index, all.min(index + 1)]).collect();
    for promises in counts.into_iter().rev() {
        if checks.run_alone(&State { tree: recorded.recording.first_tree(), promises })?.is_some() {
            return Ok(true);
        }
    }
    Ok(false)
}

/// Whether a file or a promise has ever had the random name in the path of the program's directory.
fn mentions_own_path(subject: &Subject, last_tree: &[TreeEntry]) -> bool {
    let Recorded { recording, promises, .. } = &subject.recorded;
    let Some(name) = subject.surroundings.directory.parent().and_then(|parent| parent.file_name()) else {
        return false;
    };
    let name = name.to_string_lossy();
    let has_name = |bytes: &[u8]| String::from_utf8_lossy(bytes).contains(name.as_ref());
    let in_event = |event: &Event| match event {
        Event::Write { bytes, .. } | Event::CreateSymlink { target: bytes, .. } => has_name(bytes),
        _ => false,
    };
    // The name can lie across two writes, or two pages.
    let in_file = |entry: &TreeEntry| {
        let mut earlier: &[u8] = &[];
        let mut pages = entry.bytes.iter().flat_map(|bytes| bytes.written_pages());
        pages.any(|(_, page)| has_name(&[std::mem::replace(&mut earlier, page), page].concat()))
    };
    promises.iter().any(|promise| has_name(promise))
        || recording.events().iter().any(in_event)
        || recording.first_tree().iter().chain(last_tree).any(in_file)
}
