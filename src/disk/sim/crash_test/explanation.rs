//! Tells the story of a failed restart: the fault, each crash, and what it lost.
//!
//! Invariant: the text stays short for a long program. Paths and promises are escaped, and cut to fit a line.

use std::io;

use super::failure::CrashFailure;
use super::files::lost_changes;
use super::history::{Closure, Crash, Ending, History, Prelude, Trouble};
use super::point::{Place, Point, fates};
use super::runner::{Run, Runs};
use crate::disk::sim::loss::Keep;
use crate::disk::sim::{FaultError, Loss, Operation, Outcome, SimDisk, TraceEntry};

const COLUMNS: usize = 100;
const SHOWN_STEPS: usize = 6;
const SHOWN_PROMISES: usize = 3;
const SHOWN_FILES: usize = 8;
const SHOWN_CHANGES: usize = 4;

/// How hard it is to understand what `crash` does at `point`. A torn write is harder than a lost one,
/// and of equal losses, a random one comes last.
pub(super) fn weight(point: &Point, crash: Crash) -> usize {
    let base = match crash.ending {
        Ending::Kill => return 0,
        Ending::PowerCut(Loss::Seeded(_)) => 2,
        Ending::PowerCut(_) | Ending::Gap { .. } => 1,
    };
    let of_change = |keep| match keep {
        Keep::Whole => 0,
        Keep::No => 4,
        Keep::Sectors { .. } | Keep::Gap { .. } | Keep::ZeroedTail => 6,
    };
    base + fates(&point.stop(crash), crash.ending).into_iter().map(of_change).sum::<usize>()
}

/// The restart has failed with `message`, after `runs` and a `crash` at `point` of the last one.
pub(super) fn explain(runs: &Runs, point: &Point, crash: Crash, message: &str) -> CrashFailure {
    let mut story = Story::of_prelude("restart", message, runs);
    match runs.prelude.sequel.map(|sequel| sequel.closure) {
        None => {
            story.crash("program", &runs.program, point, crash);
            story.promises(runs, point);
        }
        Some(Closure::Program) => {
            story.crash("resumed program", runs.last(), point, crash);
            story.promises(runs, point);
        }
        Some(Closure::Restart) => {
            story.crash("first restart", runs.last(), point, crash);
            if point.steps > 0 {
                story.line("If a check in the restart changes the disk, give it `disk.fork()`.");
            }
        }
    }
    story.finish(runs.history(crash), Some(point.crash(crash)))
}

/// The last of `runs` has itself failed with `message`.
pub(super) fn explain_run(runs: &Runs, message: &str) -> CrashFailure {
    let seed = runs.program.watch.plan.seed;
    let Some((sequel, point)) = runs.prelude.sequel.zip(runs.program.watch.points.first()) else {
        return Story::of_prelude("program", message, runs).finish(History::of_run(seed, runs.prelude), None);
    };
    let (who, history) = match (sequel.closure, sequel.trouble) {
        (Closure::Program, _) => ("resumed program", History::of_run(seed, runs.prelude)),
        (Closure::Restart, Some(_)) => ("restart", History::of_run(seed, runs.prelude)),
        (Closure::Restart, None) => {
            ("restart", History::new(seed, Prelude { sequel: None, ..runs.prelude }, sequel.crash))
        }
    };
    Story::of_prelude(who, message, runs).finish(history, Some(point.crash(sequel.crash)))
}

/// The lines so far.
struct Story(Vec<String>);

impl Story {
    /// Says `who` has failed, and tells all that came before the last crash.
    fn of_prelude(who: &str, message: &str, runs: &Runs) -> Story {
        let mut story = Story(vec![format!("The {who} failed: {message}"), String::new()]);
        story.trouble("program", &runs.program);
        let Some((sequel, point)) = runs.prelude.sequel.zip(runs.program.watch.points.first()) else {
            return story;
        };
        story.crash("program", &runs.program, point, sequel.crash);
        story.promises(runs, point);
        story.line("");
        match sequel.closure {
            Closure::Restart => story.trouble("restart", runs.last()),
            Closure::Program => {
                story.line("The restart passed, and the program resumed.");
                story.trouble("program", runs.last());
            }
        }
        story
    }

    /// `disk` is what the last crash has left.
    fn finish(mut self, history: History, disk: Option<SimDisk>) -> CrashFailure {
        if self.0.last().is_some_and(|line| !line.is_empty()) {
            self.line("");
        }
        let advice = "To run only this state, add";
        let call = format!("`.replay(\"{history}\")`.");
        let separator = if advice.len() + call.len() < COLUMNS { ' ' } else { '\n' };
        self.0.push(format!("{advice}{separator}{call}"));
        let Some(disk) = disk else { return CrashFailure::saying(self.0.join("\n")) };
        self.line("To get its files, call `try_run`, and `save(DIRECTORY)` on the error.");
        CrashFailure::of_restart(self.0.join("\n"), disk)
    }

    fn line(&mut self, text: &str) {
        let mut line = String::new();
        for character in text.chars() {
            if character.is_control() {
                line.extend(character.escape_default());
            } else {
                line.push(character);
            }
        }
        if line.chars().count() > COLUMNS {
            line = line.chars().take(COLUMNS - 3).chain("...".chars()).collect();
        }
        self.0.push(line);
    }

    fn trouble(&mut self, who: &str, run: &Run) {
        let Some(trouble) = run.watch.plan.trouble else { return };
        let call = trouble.step().map_or(run.watch.failed_read.as_ref(), |step| call_of(run, step));
        let text = call.map(describe).unwrap_or_default();
        match trouble {
            Trouble::FailedSync { step } => {
                self.line(&format!("Step {step} failed: {text}"));
                if call.is_some_and(|call| call.operation == Operation::Sync) {
                    self.line(
                        "So that file's unsynced bytes never reach the disk, even if a later sync succeeds.",
                    );
                }
            }
            Trouble::FullDisk { step, is_brief, .. } => {
                let until = if is_brief { ", until a call had failed" } else { "" };
                self.line(&format!("The disk was full from step {step} on{until}."));
            }
            Trouble::FailedStep { step, written, error } => {
                let cause = if error == FaultError::StorageFull { "a full disk" } else { "an I/O error" };
                self.line(&format!("Step {step} met {cause}: {text}"));
                if written > 0 {
                    self.line(&format!(
                        "It wrote only {written} of its bytes, and the next write got the error."
                    ));
                }
            }
            Trouble::FailedRead { .. } => self.line(&format!("A call of the {who} met an I/O error: {text}")),
        }
        if let Err(message) = &run.verdict {
            let first_line = message.lines().next().unwrap_or_default();
            self.line(&format!("Without a crash, the {who} then ends with: {first_line}"));
        }
    }

    fn crash(&mut self, who: &str, run: &Run, point: &Point, crash: Crash) {
        let next = point.steps + 1;
        let when = match (&point.place, crash.cut) {
            (Place::BeforeStep, _) => format!("before step {next}"),
            (Place::InsideStep(_), None) => format!("in the middle of step {next}"),
            (Place::InsideStep(_), Some(cut)) => format!("in the middle of step {next}, at its byte {cut}"),
            (Place::BeforePromise, _) => "before its next promise".to_string(),
            (Place::End, _) => "at its end".to_string(),
        };
        let what = if crash.ending == Ending::Kill { "A kill" } else { "A power cut" };
        self.line(&format!("{what} stopped the {who} {when}."));
        self.steps(run, point);
        match crash.ending {
            Ending::Kill => self.line("A kill loses no write. Unsynced changes stay unsynced."),
            ending => self.losses(&point.stop(crash), ending),
        }
    }

    fn steps(&mut self, run: &Run, point: &Point) {
        let next = point.steps + 1;
        for step in next.saturating_sub(SHOWN_STEPS).max(1)..=next {
            let Some(call) = call_of(run, step) else { continue };
            let note = match point.place {
                _ if step < next => describe_outcome(call),
                Place::BeforeStep => " (not begun)".to_string(),
                Place::InsideStep(_) => " (partly)".to_string(),
                Place::BeforePromise | Place::End => continue,
            };
            self.line(&format!("{step:>6}  {}{note}", describe(call)));
        }
    }

    fn losses(&mut self, disk: &SimDisk, ending: Ending) {
        let lost = lost_changes(disk, ending);
        if lost.is_empty() {
            return self.line("No unsynced change was lost.");
        }
        self.line("These unsynced changes were lost:");
        for (path, changes) in lost.iter().take(SHOWN_FILES) {
            for change in changes.iter().take(SHOWN_CHANGES) {
                self.line(&format!("    {path}: {change}"));
            }
            if changes.len() > SHOWN_CHANGES {
                self.line(&format!("    {path}: {} more", changes.len() - SHOWN_CHANGES));
            }
        }
        if lost.len() > SHOWN_FILES {
            self.line(&format!("    and those of {} more files", lost.len() - SHOWN_FILES));
        }
    }

    fn promises(&mut self, runs: &Runs, point: &Point) {
        let count = point.promised.count;
        match count {
            0 => self.line("It had promised nothing."),
            1..=SHOWN_PROMISES => self.line("It had promised:"),
            _ => self.line(&format!("The last of its {count} promises:")),
        }
        // The program has run on after its crash, but those promises do not count.
        let first_crash = runs.sequel.as_ref().and(runs.program.watch.points.first()).unwrap_or(point);
        let before = runs.program.watch.promises.iter().take(first_crash.promised.count);
        let after = runs.sequel.iter().flat_map(|run| &run.watch.promises);
        for promise in before.chain(after).take(count).skip(count.saturating_sub(SHOWN_PROMISES)) {
            self.line(&format!("    {promise}"));
        }
    }
}

fn call_of(run: &Run, step: usize) -> Option<&TraceEntry> {
    run.watch.steps.get(step.checked_sub(1)?).map(|step| &step.call)
}

fn describe(call: &TraceEntry) -> String {
    let TraceEntry { operation, path, position, length, .. } = call;
    let end = position.saturating_add(*length);
    match (operation, &call.to) {
        (Operation::Write, _) => format!("write {path}, bytes {position}..{end}"),
        (Operation::Read, _) => format!("read {path}, bytes {position}..{end}"),
        (Operation::SetLength | Operation::Reserve, _) => format!("{operation} {path}, {length} bytes"),
        (_, Some(to)) => format!("{operation} {path} to {to}"),
        (_, None) => format!("{operation} {path}"),
    }
}

fn describe_outcome(call: &TraceEntry) -> String {
    match call.outcome {
        Outcome::Done(count) if call.operation == Operation::Write && count < call.length => {
            format!(" (wrote only {count})")
        }
        Outcome::Done(_) => String::new(),
        Outcome::Failed(io::ErrorKind::Other) | Outcome::Crashed => " (failed)".to_string(),
        Outcome::Failed(kind) => format!(" (failed: {kind})"),
    }
}
