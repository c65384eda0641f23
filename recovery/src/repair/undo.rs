//! `undo`: reverses the last repair. The Stonelog library does the actual work of moving the files.

use std::io;
use std::path::Path;
use std::sync::Arc;

use serde::Serialize;
use stonelog::disk::{Disk, OsDisk};
use stonelog::internals::names;
use stonelog::internals::repair::{self, Pending, Session, Undone};

use super::input::check_directory;
use super::text::MOST_SHOWN;
use crate::arguments::Directory;
use crate::exit::{Exit, Failure};
use crate::output::{GOOD, Output, SCHEMA_VERSION, styled};
use crate::read_only::ReadOnlyDisk;

const EXAMPLES: &str = "\
Examples:
  log-repair undo DIR            only show which files would change
  log-repair undo DIR --apply    undo the repair, and restore every file

You cannot undo a repair after a program has opened the log for writing. The program may have appended records, and `undo` could delete them. To undo several repairs, run `undo` several times.

The exit code is 1 if a repair was undone.";

/// Undoes the last repair, and restores the original files.
///
/// Without --apply, this command only shows which files would change.
#[derive(Debug, clap::Args)]
#[command(after_help = EXAMPLES)]
pub(crate) struct Arguments {
    #[command(flatten)]
    directory: Directory,
    /// Undoes the repair.
    #[arg(long)]
    apply: bool,
    /// Prints JSON instead of text.
    #[arg(long)]
    json: bool,
}

pub(crate) fn run(arguments: &Arguments, output: &mut Output) -> Result<Exit, Failure> {
    let directory = &arguments.directory.path;
    check_directory(&OsDisk, directory)?;
    let read_only = ReadOnlyDisk::of(directory);
    let pending = repair::pending(&read_only, directory)?;
    let (undone, exit) = if arguments.apply {
        let disk: Arc<dyn Disk> = Arc::new(OsDisk);
        (Session::lock(disk, directory)?.undo()?, Exit::Corrected)
    } else {
        (repair::undoable(&read_only, directory)?, Exit::Clean)
    };
    if arguments.json {
        output.document(&Document::of(directory.display().to_string(), &undone, exit, arguments.apply))?;
    } else if !output.is_quiet() {
        show(directory, &undone, pending, arguments.apply, output)?;
    }
    Ok(exit)
}

fn show(
    directory: &Path,
    undone: &Undone,
    pending: Option<Pending>,
    done: bool,
    output: &mut Output,
) -> io::Result<()> {
    let Undone { number, back, gone, .. } = undone;
    let interrupted = match pending {
        None => "",
        Some(Pending::Undo { .. }) => " (whose undo was interrupted)",
        Some(Pending::Repair { .. }) => " (which was interrupted)",
    };
    output.line(match done {
        true => styled(GOOD, format!("Repair {number}{interrupted} was undone. All files were restored.")),
        false => format!("Repair {number}{interrupted} can be undone. These files will change:"),
    })?;
    output.line("")?;
    let removed = gone.iter().filter(|name| !back.contains(name)).map(|name| format!("  remove   {name}"));
    let restored = back.iter().map(|name| format!("  restore  {name}"));
    let lines: Vec<String> = removed.chain(restored).collect();
    for line in lines.iter().take(MOST_SHOWN) {
        output.line(line)?;
    }
    if lines.len() > MOST_SHOWN {
        output.line(format_args!("  ... and {} more (use --json)", lines.len() - MOST_SHOWN))?;
    }
    output.line("")?;
    let directory = names::shell(directory);
    if done {
        output.line("To see what is wrong with the log, run:")?;
        return output.command(&format!("log-repair check {directory}"));
    }
    output.line("To undo the repair, run:")?;
    output.command(&format!("log-repair undo {directory} --apply"))
}

#[derive(Serialize)]
struct Document<'a> {
    schema_version: u32,
    verb: &'static str,
    directory: String,
    exit_code: u8,
    repair: u64,
    back: &'a [String],
    gone: &'a [String],
    done: bool,
}

impl Document<'_> {
    fn of(directory: String, undone: &Undone, exit: Exit, done: bool) -> Document<'_> {
        Document {
            schema_version: SCHEMA_VERSION,
            verb: "undo",
            directory,
            exit_code: exit.code(),
            repair: undone.number,
            back: &undone.back,
            gone: &undone.gone,
            done,
        }
    }
}
