//! The command line of `log-repair`, and its exit codes.
//!
//! Each command has a module of its own. A command gets its arguments and an `Output`, and returns
//! an exit code or an error message. Only `repair` and `undo` change a log, and only with
//! `--apply`. The commands that inspect a log use `ReadOnlyDisk`, which rejects every write.
//!
//! This crate's library target is only for tests, which run the commands in-process. Applications
//! should use the crate `stonelog` instead.

#![warn(
    missing_docs,
    unreachable_pub,
    clippy::unwrap_used,
    clippy::expect_used,
    clippy::panic,
    clippy::indexing_slicing,
    clippy::cast_possible_truncation,
    clippy::cast_sign_loss,
    clippy::cast_possible_wrap,
    clippy::disallowed_types,
    clippy::disallowed_methods
)]

mod backup;
mod check;
mod completions;
mod demo;
mod dump;
mod explain;
mod findings;
mod lock;
mod man;
mod map;
mod next_opening;
mod output;
mod progress;
mod read_only;
mod repair;
mod salvage;
mod stat;
mod time;

use std::ffi::OsString;
use std::path::PathBuf;
use std::sync::Arc;

use clap::{Parser, Subcommand};
use stonelog::disk::{Disk, OsDisk};
use stonelog::internals::names;
use stonelog::repair::Places;

use crate::output::Output;

pub use crate::output::Streams;

const EXIT_CODES: &str = "\
Exit codes, as in fsck(8):
   0  all acknowledged records are present
   1  the log was repaired, or a repair was undone
   4  the log is damaged, or a repair is unfinished
   8  the command could not run. The message says why
  16  usage error
  32  cancelled";

const HELP: &str = "\
Only `repair --apply` and `undo --apply` change a log. The commands `backup`, `restore`, `salvage` and `demo` write into a separate directory. All other commands only read the log. They work even on a read-only disk, or while a program \
uses the log.

Start with `check`, then `plan`. To practise, make a damaged log with `demo`.";

/// Checks, repairs and inspects Stonelog logs.
#[derive(Debug, Parser)]
#[command(name = "log-repair", version, after_help = format!("{EXIT_CODES}\n\n{HELP}"), max_term_width = 100)]
struct Cli {
    /// When to use colours. `auto` uses colours on a terminal, unless NO_COLOR is set.
    #[arg(long, global = true, value_enum, default_value_t = Colour::Auto, value_name = "WHEN")]
    color: Colour,
    /// Prints only damage and errors. Has no effect on JSON, or on the data that `stat` and `dump`
    /// print.
    #[arg(long, short, global = true)]
    quiet: bool,
    #[command(subcommand)]
    verb: Verb,
}

#[derive(Debug, Clone, Copy, clap::ValueEnum)]
enum Colour {
    Auto,
    Always,
    Never,
}

// Do not add doc comments to these variants. In `clap`, such a comment overrides the command's help
// text, which comes from its `Arguments` struct.
#[derive(Debug, Subcommand)]
enum Verb {
    Check(check::Arguments),
    Plan(repair::PlanArguments),
    Repair(repair::RepairArguments),
    Undo(repair::UndoArguments),
    Salvage(salvage::Arguments),
    Backup(backup::BackupArguments),
    Restore(backup::RestoreArguments),
    Stat(stat::Arguments),
    Dump(dump::Arguments),
    Explain(explain::Arguments),
    Map(map::Arguments),
    Demo(demo::Arguments),
    Completions(completions::Arguments),
    Man(man::Arguments),
}

/// The result of a command that did not fail.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
enum Exit {
    /// No acknowledged record is missing.
    Clean,
    /// Everything was repaired.
    Corrected,
    /// There is damage.
    Damage,
}

impl Exit {
    const fn code(self) -> u8 {
        match self {
            Exit::Clean => 0,
            Exit::Corrected => 1,
            Exit::Damage => 4,
        }
    }

    const fn of(damaged: bool) -> Exit {
        if damaged { Exit::Damage } else { Exit::Clean }
    }
}

const OPERATIONAL: u8 = 8;
const USAGE: u8 = 16;
/// The exit code after the user pressed Ctrl-C.
pub const CANCELLED: i32 = 32;

/// Why a command failed.
#[derive(Debug)]
enum Failure {
    /// An error message: what happened, and what to do next.
    Said(String),
    /// The log is so damaged that the command cannot show anything.
    Damaged(String),
    /// The command refused to continue. The log still has damage or an unfinished repair.
    Left(String),
    /// Invalid arguments.
    Usage(String),
    /// The result could not be written.
    Output(std::io::Error),
}

impl From<std::io::Error> for Failure {
    fn from(error: std::io::Error) -> Failure {
        Failure::Output(error)
    }
}

impl From<stonelog::Error> for Failure {
    fn from(error: stonelog::Error) -> Failure {
        match error {
            stonelog::Error::Damaged(_) => Failure::Damaged(error.to_string()),
            stonelog::Error::RepairUnfinished { .. } | stonelog::Error::BackupUnfinished { .. } => {
                Failure::Left(error.to_string())
            }
            // Replace the library's message, which suggests `truncate_front`. An operator cannot
            // call that method from the command line.
            stonelog::Error::NoSpace { path, needed } => Failure::Said(format!(
                "no space left: {} needs {needed} more bytes. Free some space, or enlarge the disk. Then run the \
                 command again",
                stonelog::internals::names::shell(&path)
            )),
            _ => Failure::Said(error.to_string()),
        }
    }
}

/// The argument that names a log.
#[derive(Debug, clap::Args)]
struct Directory {
    /// The directory of the log. It contains the file MANIFEST.
    #[arg(value_name = "DIR")]
    path: PathBuf,
}

/// The `--search` option.
#[derive(Debug, Default, clap::Args)]
struct Search {
    /// An extra place to search for missing records: a directory tree, a file or a disk image. The
    /// command never changes PLACE. You can repeat this option.
    #[arg(long, value_name = "PLACE")]
    search: Vec<PathBuf>,
}

impl Search {
    /// The `--search` options as text, for use in a suggested command.
    fn options(&self) -> String {
        self.search.iter().map(|place| format!(" --search {}", names::shell(place))).collect()
    }

    /// The files and directories to search. The progress bar counts the bytes that are read during
    /// the search.
    fn places(&self, progress: &progress::Progress) -> Result<Places, Failure> {
        let mut places = Places::default();
        for path in &self.search {
            if !OsDisk.exists(path).unwrap_or(false) {
                let path = names::shell(path);
                return Err(Failure::Said(format!(
                    "{path} does not exist. Choose another path for --search"
                )));
            }
            progress.expect(path);
            places.add(Arc::new(progress.read_only_disk(path)), path);
        }
        Ok(places)
    }
}

/// Runs a command, and returns the exit code. The first item in `arguments` is the name of the
/// program.
pub fn run(arguments: impl IntoIterator<Item = OsString>, streams: Streams) -> u8 {
    let cli = match Cli::try_parse_from(arguments) {
        Ok(cli) => cli,
        Err(error) => {
            // If printing the message fails, there is no way to report that failure. So ignore it.
            let _ = streams.explain(&error);
            return if error.use_stderr() { USAGE } else { 0 };
        }
    };
    let choice = match cli.color {
        Colour::Auto => None,
        Colour::Always => Some(anstream::ColorChoice::Always),
        Colour::Never => Some(anstream::ColorChoice::Never),
    };
    // Only `dump` stops when the output pipe is closed. A repair must still finish, and a check
    // must still return its exit code.
    let streams = if matches!(cli.verb, Verb::Dump(_)) { streams } else { streams.ignoring_closed_pipe() };
    let mut output = Output::new(streams, choice, cli.quiet);
    let outcome = match &cli.verb {
        Verb::Check(arguments) => check::run(arguments, &mut output),
        Verb::Stat(arguments) => stat::run(arguments, &mut output),
        Verb::Dump(arguments) => dump::run(arguments, &mut output),
        Verb::Plan(arguments) => repair::plan(arguments, &mut output),
        Verb::Repair(arguments) => repair::repair(arguments, &mut output),
        Verb::Undo(arguments) => repair::undo(arguments, &mut output),
        Verb::Salvage(arguments) => salvage::run(arguments, &mut output),
        Verb::Backup(arguments) => backup::backup(arguments, &mut output),
        Verb::Restore(arguments) => backup::restore(arguments, &mut output),
        Verb::Explain(arguments) => explain::run(arguments, &mut output),
        Verb::Map(arguments) => map::run(arguments, &mut output),
        Verb::Demo(arguments) => demo::run(arguments, &mut output),
        Verb::Completions(arguments) => completions::run(arguments, &mut output),
        Verb::Man(arguments) => man::run(arguments, &mut output),
    };
    let outcome = outcome.and_then(|exit| output.flush().map(|()| exit).map_err(Failure::from));
    match outcome {
        Ok(exit) => exit.code(),
        Err(failure) => {
            // Flush the results that the command produced before it failed.
            let _ = output.flush();
            let (code, message) = match failure {
                Failure::Damaged(message) | Failure::Left(message) => (Exit::Damage.code(), message),
                Failure::Usage(message) => (USAGE, message),
                Failure::Said(message) => (OPERATIONAL, message),
                // The next program in the pipeline, such as `head`, has closed the pipe. A closed
                // pipe is not an error.
                Failure::Output(error) if error.kind() == std::io::ErrorKind::BrokenPipe => return 0,
                Failure::Output(error) => (
                    OPERATIONAL,
                    format!("writing the result failed: {error}. Redirect the output to another file"),
                ),
            };
            output.complain(&message);
            code
        }
    }
}
