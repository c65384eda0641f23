//! Makes a recording: prepares the directory, runs the program, and verifies the result.
//!
//! Invariant: the recording explains each byte that the program has left, and that directory is gone afterwards.

use std::collections::{BTreeMap, BTreeSet};
use std::path::Path;

use stonelog::internals::recorded::{Node, Recording};

use super::files::{compare, has_bytes, remove_tree, write_tree};
use super::inputs::{Copier, differences};
use super::tracer::{self, SendfileError};
use super::{Scratch, failed, orphans, saved, shell};
use crate::cancel::Delay;
use crate::crash_test::Arguments;
use crate::crash_test::names::to_path;
use crate::crash_test::recording::{Exclusions, Recorded, Surroundings, interpret};
use crate::crash_test::report::{Refusal, Untestable};

/// A verified recording, and how it came about.
pub(in crate::crash_test) struct Subject {
    pub(in crate::crash_test) recorded: Recorded,
    pub(in crate::crash_test) surroundings: Surroundings,
    /// The user's files and directories in the starting state.
    pub(in crate::crash_test) copied: BTreeSet<String>,
    pub(in crate::crash_test) changed_outside: Vec<String>,
    pub(super) changed_by_setup: BTreeSet<String>,
}

pub(in crate::crash_test) fn record(
    arguments: &Arguments,
    scratch: &Scratch,
    signal: &Delay,
) -> Result<Subject, Untestable> {
    arguments.save.as_deref().map(saved::require_new).transpose()?;
    let surroundings = tracer::surroundings(scratch, Exclusions(arguments.exclude.clone()));
    let Surroundings { directory, exclusions, .. } = &surroundings;
    let mut copier = Copier::new(exclusions);
    let copied = copier.add_named(arguments, &BTreeSet::new())?;
    let copies = copier.finish();
    let remove = || remove_tree(directory).map_err(|error| failed("remove", directory, &error));

    let mut start = prepare(arguments, scratch, &copies, exclusions, signal)?;
    let mut traced = tracer::trace(arguments, scratch, SendfileError::Usual, signal)?;
    if traced.may_have_failed_at_sendfile() {
        remove()?;
        start = prepare(arguments, scratch, &copies, exclusions, signal)?;
        traced = tracer::trace(arguments, scratch, SendfileError::NoSocket, signal)?;
    }
    let trace = traced.into_text()?;
    let recorded = replay(&trace, &surroundings, &start, directory)?;
    compare(&recorded.recording.last_tree(), directory, exclusions)?;
    // Data can have this path in it, and must not lead a check to files that have never crashed.
    remove()?;

    let changed_outside = scratch.regular_files_outside(&recorded.changed_outside);
    let changed_by_setup = differences(&copies.first_tree(), &start.first_tree());
    let subject = Subject { recorded, surroundings, copied, changed_outside, changed_by_setup };
    require_content(&subject, scratch)?;
    if let Some(directory) = &arguments.save {
        saved::save(&subject, &trace, directory)?;
    }
    Ok(subject)
}

/// Creates the program's directory, and returns its state.
fn prepare(
    arguments: &Arguments,
    scratch: &Scratch,
    copies: &Recording,
    exclusions: &Exclusions,
    signal: &Delay,
) -> Result<Recording, Untestable> {
    let directory = scratch.directory();
    write_tree(&copies.first_tree(), &directory)?;
    let Some(setup) = &arguments.setup else { return Ok(copies.rewound()) };
    let output = scratch.0.join("setup");
    let command = shell::Command { text: setup, timeout: arguments.timeout, signal };
    let ran = command.run(&directory, Path::new("/dev/null"), &output);
    orphans::kill_all();
    if let Some(Refusal { how, output }) = ran?.refusal {
        let why = format!("the command of --setup {how}. Fix it, or add --copy PATH if it lacks a file");
        return Err(Untestable { why, output });
    }
    let mut copier = Copier::new(exclusions);
    copier.add_directory(&directory)?;
    Ok(copier.finish())
}

/// Interprets `trace`. The directory `end` has the files that the program has left.
pub(super) fn replay(
    trace: &[u8],
    surroundings: &Surroundings,
    start: &Recording,
    end: &Path,
) -> Result<Recorded, String> {
    let first = interpret(trace, surroundings, start.rewound(), &|_, _, _| false)?;
    if !first.has_races {
        return Ok(first);
    }
    // The order of the appends changes no name, so each file has the same node in both passes.
    let entries = first.recording.last_tree().into_iter();
    let paths: BTreeMap<Node, _> =
        entries.map(|entry| (entry.node, end.join(to_path(&entry.path)))).collect();
    drop(first);
    interpret(trace, surroundings, start.rewound(), &|file, position, bytes| {
        paths.get(&file).is_some_and(|path| has_bytes(path, position, bytes))
    })
}

fn require_content(subject: &Subject, scratch: &Scratch) -> Result<(), String> {
    if scratch.printed_bytes() > subject.recorded.printed_bytes {
        let why = "the recording lacks a part of the program's output. Check that TMPDIR has room, and that the \
                   program only appends to its standard output";
        return Err(why.to_string());
    }
    if subject.recorded.recording.end_of_changes().is_some() {
        return Ok(());
    }
    let instead = subject.changed_outside.first().map(|path| format!(" It has changed {path} instead."));
    Err(format!(
        "the program has changed no file in its directory, so there is nothing to test.{} \
         Let it use relative paths for its data, and note that its standard input is empty",
        instead.unwrap_or_default()
    ))
}
