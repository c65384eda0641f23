//! Tells the story of a failed restart: the fault, each crash, and what it lost.
//!
//! Invariant: the text stays short for a long program. Paths and promises are escaped, and cut to fit a line.

use std::io;

use super::failure::CrashFailure;
use super::files::{fates, lost_changes};
use super::history::{Crash, Ending, History, Prelude, Trouble};
use super::runner::{Run, Runs};
use super::watch::{Place, Point};
use crate::disk::sim::loss::Keep;
use crate::disk::sim::{Loss, Operation, Outcome, TraceEntry};

const COLUMNS: usize = 100;
const SHOWN_STEPS: usize = 6;
const SHOWN_PROMISES: usize = 3;
const SHOWN_FILES: usize = 8;
const SHOWN_CHANGES: usize = 4;

/// How hard it is to understand what `ending` does at `point`. A torn write is harder than a lost one,
/// and of equal losses, a random one comes last.
pub(super) fn weight(point: &Point, ending: Ending) -> usize {
    let Ending::PowerCut(loss) = ending else { return 0 };
    let of_change = |keep| match keep {
        Keep::Whole => 0,
        Keep::No => 4,
        Keep::Sectors { .. } => 6,
    };
    let base = if matches!(loss, Loss::Seeded(_)) { 2 } else { 1 };
    base + fates(&point.disk, loss).into_iter().map(of_change).sum::<usize>()
}

/// The restart has failed with `message`, after the prelude of `runs` and this `last` crash.
pub(super) fn explain(runs: &Runs<'_>, last: Option<(&Point, Ending)>, message: &str) -> CrashFailure {
    let of_prelude = runs.program.watch.points.first().zip(runs.prelude.crash.map(|crash| crash.ending));
    let mut crashes = of_prelude.into_iter().chain(last);
    let Some(first) = crashes.next() else { return CrashFailure::of_program(message) };
    let second = runs.restart.as_ref().zip(crashes.next());

    let mut story = Story(vec![format!("The restart failed: {message}"), String::new()]);
    story.trouble(&runs.program, runs.prelude.trouble);
    story.crash("program", &runs.program, first);
    story.promises(&runs.program, first.0);
    if let Some((restart, crash)) = second {
        story.line("");
        story.crash("first restart", restart, crash);
        if crash.0.steps > 0 {
            story.line("If a check in the restart changes the disk, give it `disk.fork()`.");
        }
    }

    let crash = |(point, ending): (&Point, Ending)| Crash { point: point.number, ending };
    let prelude = Prelude { trouble: runs.prelude.trouble, crash: second.map(|_| crash(first)) };
    let last = second.map_or(first, |(_, crash)| crash);
    let history = History { prelude, last: crash(last) };
    story.line("");
    story.0.push(format!("To run only this state, add `.replay(\"{history}\")`."));
    story.line("To get its files, call `try_run`, and `save(DIRECTORY)` on the error.");
    CrashFailure::of_restart(story.0.join("\n"), last.0.crash(last.1))
}

/// The lines so far.
struct Story(Vec<String>);

impl Story {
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

    fn trouble(&mut self, program: &Run, trouble: Option<Trouble>) {
        let Some(trouble) = trouble else { return };
        let step = trouble.step();
        let call = call_of(program, step);
        match trouble {
            Trouble::FailedSync { .. } => {
                self.line(&format!("Step {step} failed: {}", call.map(describe).unwrap_or_default()));
                if call.is_some_and(|call| call.operation == Operation::Sync) {
                    self.line(
                        "So that file's unsynced bytes never reach the disk, even if a later sync succeeds.",
                    );
                }
            }
            Trouble::FullDisk { is_brief, .. } => {
                let until = if is_brief { ", until a call had failed" } else { "" };
                self.line(&format!("The disk was full from step {step} on{until}."));
            }
        }
        if let Err(message) = &program.verdict {
            let first_line = message.lines().next().unwrap_or_default();
            self.line(&format!("Without a crash, the program then ends with: {first_line}"));
        }
    }

    fn crash(&mut self, who: &str, run: &Run, (point, ending): (&Point, Ending)) {
        let when = match point.place {
            Place::BeforeStep => format!("before step {}", point.steps + 1),
            Place::InsideStep => format!("in the middle of step {}", point.steps + 1),
            Place::BeforePromise => "before its next promise".to_string(),
            Place::End => "at its end".to_string(),
        };
        let what = if ending == Ending::Kill { "A kill" } else { "A power cut" };
        self.line(&format!("{what} stopped the {who} {when}."));
        self.steps(run, point);
        match ending {
            Ending::Kill => self.line("A kill loses no write. Unsynced changes stay unsynced."),
            Ending::PowerCut(loss) => self.losses(point, loss),
        }
    }

    fn steps(&mut self, run: &Run, point: &Point) {
        let next = point.steps + 1;
        for step in next.saturating_sub(SHOWN_STEPS).max(1)..=next {
            let Some(call) = call_of(run, step) else { continue };
            let note = match point.place {
                _ if step < next => describe_outcome(call),
                Place::BeforeStep => " (not begun)".to_string(),
                Place::InsideStep => " (partly)".to_string(),
                Place::BeforePromise | Place::End => continue,
            };
            self.line(&format!("{step:>6}  {}{note}", describe(call)));
        }
    }

    fn losses(&mut self, point: &Point, loss: Loss) {
        let lost = lost_changes(&point.disk, loss);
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

    fn promises(&mut self, program: &Run, point: &Point) {
        let count = point.promised.count;
        match count {
            0 => self.line("It had promised nothing."),
            1..=SHOWN_PROMISES => self.line("It had promised:"),
            _ => self.line(&format!("The last of its {count} promises:")),
        }
        for promise in program.watch.promises.iter().take(count).skip(count.saturating_sub(SHOWN_PROMISES)) {
            self.line(&format!("    {promise}"));
        }
    }
}

fn call_of(run: &Run, step: usize) -> Option<&TraceEntry> {
    run.watch.steps.get(step.checked_sub(1)?).map(|step| &step.call)
}

fn describe(call: &TraceEntry) -> String {
    let TraceEntry { operation, path, position, length, .. } = call;
    match (operation, &call.to) {
        (Operation::Write, _) => {
            format!("write {path}, bytes {position}..{}", position.saturating_add(*length))
        }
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
