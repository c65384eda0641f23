//! Prints repair plans, and the results of repairs, as text for an operator.
//!
//! A plan's sections always appear in this order: cause, lost records, their batches, guesses, kept records,
//! questions for the operator, and the command to run.

use std::io;
use std::ops::Range;
use std::path::Path;

use anstyle::Style;
use stonelog::internals::manifest::OffsetRanges;
use stonelog::internals::names;
use stonelog::internals::repair::{Basis, Done, Plan};

use super::planned::Planned;
use super::ranges::known_losses;
use super::{batches, unsearched, words};
use crate::lock::Holder;
use crate::output::{self, BAD, FAINT, GOOD, ODD, Output, STRONG, styled};

const VERSIONS_CAN_FALL: &str = "the lost records are events. A stream that loses its last events gets a lower \
                                 version, so new events take those versions again. Other lost events read as errors";

/// The maximum number of list items to print without `--all`.
pub(super) const MOST_SHOWN: usize = 50;

/// The maximum number of `--accept-loss` ranges in a suggested command. Above this limit, the
/// command uses `--accept-loss-from`.
const MOST_NAMED: usize = 20;
/// The last line of a shortened list.
const MORE: &str = "... and {} more (use --all or --json)";

/// How many details are printed.
#[derive(Debug, Clone, Copy)]
pub(super) struct Extent {
    /// The maximum length of a list.
    pub(super) most: usize,
    /// Whether every step is printed.
    pub(super) steps: bool,
}

/// Prints a complete plan.
pub(super) fn plan(
    planned: &Planned,
    in_use: Option<Holder>,
    extent: Extent,
    output: &mut Output,
) -> io::Result<()> {
    summary(planned, extent, output)?;
    if let Some(holder) = in_use {
        let who = holder.pid.map_or("A program".to_string(), |pid| format!("Process {pid}"));
        output.line("")?;
        output.paragraph(
            ODD,
            &format!("{who} has the log open, so this plan may be outdated (advisory: in use). Stop the program before the repair."),
        )?;
    }
    if planned.plan.is_nothing() { Ok(()) } else { commands(planned, output) }
}

/// Prints what happened, what will be lost, what will be recovered, and what a person must decide.
pub(super) fn summary(planned: &Planned, extent: Extent, output: &mut Output) -> io::Result<()> {
    let (plan, most) = (&planned.plan, extent.most);
    if plan.is_nothing() {
        output.line(styled(GOOD, planned.headline()))?;
        return fields(output, ODD, "warning", plan.unknown.iter().cloned(), most);
    }
    output.paragraph(Style::new(), &planned.cause)?;
    let style = match planned.has_damage {
        true => BAD,
        false if plan.beyond.is_empty() => GOOD,
        false => ODD,
    };
    output.line(styled(style, planned.headline()))?;
    output.line("")?;

    if let Some(offsets) = &plan.loss.before_start {
        let doubt =
            "unless your program or its retention has removed this data. Only the MANIFEST could tell";
        output.field(BAD, "lost", &format!("{}, {doubt}", output::records(offsets)))?;
    }
    let lost = plan
        .loss
        .offsets
        .iter()
        .map(|range| format!("{}: the search found no usable copy", output::records(&range)));
    fields(output, BAD, "lost", lost, most)?;
    if let Some(from) = plan.loss.open_from {
        output.field(BAD, "lost", &open_loss(planned, from))?;
    }
    if let Some(sentence) = batches::sentence(&planned.neighbours, most) {
        output.field(ODD, "batches", &sentence)?;
    }
    if planned.has_streams && !plan.loss.is_nothing() {
        output.field(ODD, "streams", VERSIONS_CAN_FALL)?;
    }
    fields(output, ODD, "guess", plan.guesses.iter().map(words::comes_back), most)?;
    fields(output, GOOD, "repair", plan.recovered.iter().map(words::comes_back), most)?;
    for (offset, file) in plan.recovered_snapshots() {
        let from = output::escaped_path(file.path());
        output.field(
            GOOD,
            "repair",
            &format!("the snapshot at offset {offset} can be restored from {from}"),
        )?;
    }
    let offsets = &plan.offsets;
    let kept = (offsets.end - offsets.start).saturating_sub(plan.lost_in_all());
    let kept = format!("{}, offsets {}..{}", output::count(kept, "record"), offsets.start, offsets.end);
    output.field(GOOD, "kept", &kept)?;
    let left_out = plan.beyond.iter().map(|range| {
        format!(
            "{}. This data is intact, but it comes after a gap in the log. It was probably never acknowledged. The repair saves the original store file, which still contains this data",
            output::records(range)
        )
    });
    fields(output, ODD, "left out", left_out, most)?;
    fields(output, ODD, "warning", plan.unknown.iter().cloned(), most)?;
    fields(output, ODD, "skipped", planned.unsearched.iter().map(|file| file.what.clone()), most)?;
    fields(output, ODD, "warning", words::warnings(plan), most)?;
    if !plan.loss.is_nothing() && planned.accepted.is_empty() {
        output.field(STRONG, "decide", LOOK_FIRST)?;
    }
    if extent.steps {
        output.line("")?;
        output.line("Steps:")?;
        for (action, number) in plan.actions.iter().zip(1..) {
            output.item(Style::new(), &format!("  {number:>2}. "), &action.to_string())?;
        }
    }
    Ok(())
}

/// Describes the loss of an unknown number of records, starting at offset `from`.
fn open_loss(planned: &Planned, from: u64) -> String {
    if planned.plan.asks_from().is_none() {
        let end = planned.plan.offsets.end;
        return format!(
            "any records with offset {from} or higher. You chose offset {end} as the end of the log"
        );
    }
    let least = match planned.plan.offsets.end {
        end if end > from => format!(". The log had reached at least offset {end}"),
        _ => String::new(),
    };
    format!(
        "an unknown number of records, starting at offset {from}{least}. Find the offset of the last record that was appended. You may find this offset in a replica, or in the output of your program. In the command below, replace B with this offset plus 1. If you are not sure, choose a higher number. If B is too high, the log only skips some offsets, which is harmless. If B is too low, new records get the same offsets as lost records"
    )
}

/// Advice to the operator: look for a copy before accepting a loss.
const LOOK_FIRST: &str = "look for a copy of the lost records in backups, in replicas, in lost+found, and on unmounted disks. To search one of these places, add --search PLACE to this command. \
                          Accept the loss only if you find no copy";

/// Prints the commands that apply the plan, with its guesses and without them.
fn commands(planned: &Planned, output: &mut Output) -> io::Result<()> {
    let directory = names::shell(&planned.directory);
    let basis = if planned.basis == Basis::Stores { " --from-stores" } else { "" };
    let options = |guesses: &OffsetRanges| format!("{basis}{}{}", planned.searched, guess_options(guesses));
    let as_planned = options(&planned.accepted_guesses);
    output.line("")?;
    if unsearched::advise(&planned.unsearched, &format!("log-repair plan {directory}{as_planned}"), output)? {
        return Ok(());
    }
    let Some(with_guesses) = &planned.plan.with_guesses else {
        let purpose = if planned.has_damage { "To repair the log" } else { "To apply this plan now" };
        return command(purpose, &planned.plan, &directory, &as_planned, output);
    };
    let mut all = planned.accepted_guesses.clone();
    for guess in &planned.plan.guesses {
        all.insert(guess.offsets.clone());
    }
    let guesses = if planned.plan.guesses.len() == 1 { "the guess" } else { "the guesses" };
    command(&format!("To repair the log with {guesses}"), with_guesses, &directory, &options(&all), output)?;
    command(&format!("To repair it without {guesses}"), &planned.plan, &directory, &as_planned, output)
}

/// One range stands for a list that would be too long, because it accepts only the guesses within it.
fn guess_options(guesses: &OffsetRanges) -> String {
    let option = |range: Range<u64>| match range.end - range.start {
        1 => format!(" --accept-guess {}", range.start),
        _ => format!(" --accept-guess {}..{}", range.start, range.end),
    };
    let ranges: Vec<Range<u64>> = guesses.iter().collect();
    match ranges.as_slice() {
        [first, .., last] if ranges.len() > MOST_NAMED => option(first.start..last.end),
        _ => ranges.into_iter().map(option).collect(),
    }
}

/// Prints the command that applies `plan`. `options` are those that lead to this plan.
fn command(
    purpose: &str,
    plan: &Plan,
    directory: &str,
    options: &str,
    output: &mut Output,
) -> io::Result<()> {
    let open_from = plan.asks_from();
    let open = open_from.map(|from| format!(" --accept-loss {from}..B")).unwrap_or_default();
    let known = known_losses(plan);
    if known.len() + usize::from(open_from.is_some()) > MOST_NAMED {
        output.line(format!("{purpose}, write the plan to a file:"))?;
        output.command(&format!("log-repair plan {directory}{options}{open} --json > plan.json"))?;
        output.line(
            "In plan.json, \"to_accept\" lists the records that will be lost. Review the list, then run:",
        )?;
        return output.command(&format!(
            "log-repair repair {directory}{options} --apply plan.json --accept-loss-from plan.json"
        ));
    }
    let accepted: String = known.iter().map(|range| format!(" --accept-loss {range:?}")).collect();
    let repair = format!("log-repair repair {directory}{options} --apply{accepted}{open}");
    output.line(format!("{purpose}, run:"))?;
    output.command(&repair)?;
    if let Some(least) = open_from.map(|_| plan.offsets.end).filter(|least| *least > 0) {
        output.line(format!(
            "If record {} was the last record of the log, replace B with {least}.",
            least - 1
        ))?;
    }
    // The plan may drop intact records that follow a gap. In that case, offer the operator an
    // alternative command that keeps those records.
    match plan.beyond.first().filter(|_| plan.loss.open_from.is_none()) {
        Some(kept) => {
            output.line(format!(
                "To keep {} and mark the missing records as lost, run:",
                output::records(kept)
            ))?;
            let is_guess = plan.lone.contains(&kept.start);
            let consent = if is_guess { format!(" --accept-guess {}", kept.start) } else { String::new() };
            output.command(&format!("{repair} --accept-loss {}..{}{consent}", plan.offsets.end, kept.start))
        }
        None => Ok(()),
    }
}

/// Prints the result of a repair. `left` is the plan for the remaining damage.
pub(super) fn result(
    directory: &Path,
    lost: u64,
    left: &Plan,
    done: &Done,
    most: usize,
    output: &mut Output,
) -> io::Result<()> {
    if left.is_nothing() {
        let lost = if lost > 0 { format!(" {} marked as lost.", was(lost)) } else { String::new() };
        output.line(styled(GOOD, format!("Repaired.{lost}")))?;
    } else {
        output.line(styled(BAD, "Some damage remains. Another repair would take these steps:"))?;
        for action in left.actions.iter().take(most) {
            output.item(Style::new(), "  - ", &action.to_string())?;
        }
    }
    let offsets = &left.offsets;
    output.line(format_args!(
        "The log contains offsets {}..{}. The next record gets offset {}.",
        offsets.start, offsets.end, offsets.end
    ))?;
    // Show the path as the operator wrote it, not as an absolute path.
    let number = done.kept.parent().and_then(Path::file_name).unwrap_or_default();
    let kept = directory.join("repair").join(number);
    let kept = format!(
        "The repair saved the original files in {}. Delete them when you no longer need them.",
        names::shell(&kept)
    );
    output.paragraph(Style::new(), &kept)?;
    output.line("")?;
    let directory = names::shell(directory);
    output.line("To check the log, run:")?;
    output.command(&format!("log-repair check {directory}"))?;
    output.line(styled(
        FAINT,
        "You can undo the repair until a program opens the log for writing. To undo it, run:",
    ))?;
    output.command(&format!("log-repair undo {directory} --apply"))
}

/// Returns a text such as "1 record was" or "3 records were".
pub(super) fn was(count: u64) -> String {
    format!("{} {}", output::count(count, "record"), if count == 1 { "was" } else { "were" })
}

/// Prints the items in `texts`. `most` is the maximum number of items to print. Each item begins
/// with `label`.
fn fields(
    output: &mut Output,
    style: Style,
    label: &str,
    texts: impl IntoIterator<Item = String>,
    most: usize,
) -> io::Result<()> {
    let mut texts = texts.into_iter();
    for text in texts.by_ref().take(most) {
        output.field(style, label, &text)?;
    }
    match texts.count() {
        0 => Ok(()),
        more => output.field(style, label, &MORE.replace("{}", &more.to_string())),
    }
}
