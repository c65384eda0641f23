//! Parses the command line of `log-repair`, and runs the command.
//!
//! Each command has a module of its own. A command gets its arguments and an `Output`, and returns
//! an exit code or an error message. Only `repair` and `undo` change a log's records, and only with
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

mod address;
mod arguments;
mod backup;
mod cancel;
mod check;
mod completions;
mod crash_test;
mod demo;
mod dump;
mod exit;
mod explain;
mod findings;
mod forget;
mod help;
mod import;
mod lock;
mod man;
mod map;
mod next_opening;
mod output;
mod progress;
mod queue;
mod read_only;
mod repair;
mod salvage;
mod saved_text;
mod stat;
mod system;
mod time;

use std::ffi::OsString;
use std::sync::Arc;

use clap::{CommandFactory, FromArgMatches, Parser, Subcommand};

use crate::exit::{EXIT_CODES, Exit, Failure, OPERATIONAL, USAGE};
use crate::output::Output;

pub use crate::cancel::cancel;
pub use crate::exit::CANCELLED;
pub use crate::output::Streams;

const HELP: &str = "\
Only `repair --apply` and `undo --apply` change a log. The commands `backup`, `restore`, `salvage`, `import` and `demo` write into a separate directory. `prune --apply` and `verify --heal-from` change only backups. `forget` and `dump --consumer` change only a consumer, and `queue` only jobs. `crash-test` works on copies. All other commands only read the log. They work even on a read-only disk, or while a program \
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
    History(backup::HistoryArguments),
    Verify(backup::VerifyArguments),
    Prune(backup::PruneArguments),
    Import(import::Arguments),
    Stat(stat::Arguments),
    Dump(dump::Arguments),
    Value(dump::value::Arguments),
    Forget(forget::Arguments),
    Explain(explain::Arguments),
    Map(map::Arguments),
    Queue(queue::Arguments),
    CrashTest(crash_test::Arguments),
    Demo(demo::Arguments),
    Completions(completions::Arguments),
    Man(man::Arguments),
}

/// Parses the command line. In `repair --apply DIR`, clap takes DIR for the optional plan file. So if
/// an argument is missing, try again with `--apply` at the end.
fn parse(mut arguments: Vec<OsString>, version: &'static str) -> Result<Cli, clap::Error> {
    let parse = |arguments: &[OsString]| {
        Cli::from_arg_matches(
            &help::grouped(Cli::command().version(version)).try_get_matches_from(arguments)?,
        )
    };
    parse(&arguments).or_else(|error| match arguments.iter().position(|argument| argument == "--apply") {
        Some(at) if error.kind() == clap::error::ErrorKind::MissingRequiredArgument => {
            let apply = arguments.remove(at);
            arguments.push(apply);
            parse(&arguments).map_err(|_| error)
        }
        _ => Err(error),
    })
}

/// Runs a command, and returns the exit code. The first item in `arguments` is the name of the
/// program.
pub fn run(arguments: impl IntoIterator<Item = OsString>, streams: Streams) -> u8 {
    run_as(env!("CARGO_PKG_VERSION"), arguments.into_iter().collect(), streams)
}

/// Like [`run`], but `--version` also shows the commit. It is only for `main.rs`, and no stable API.
#[doc(hidden)]
pub fn run_program(commit: Option<&str>, arguments: std::env::ArgsOs, streams: Streams) -> u8 {
    let commit = commit.map(|id| format!("commit {id}, ")).unwrap_or_default();
    let (number, format) = (env!("CARGO_PKG_VERSION"), stonelog::internals::store::FORMAT_VERSION);
    run_as(format!("{number} ({commit}file format {format})").leak(), arguments.collect(), streams)
}

/// Like [`run`], on a simulated disk. `lock_holder` returns the id of the process that has locked the
/// log. It is only for tests of the commands that read a live log, and no stable API.
#[doc(hidden)]
pub fn run_simulated(
    disk: Arc<dyn stonelog::disk::Disk>,
    lock_holder: impl Fn() -> Option<u32> + 'static,
    arguments: impl IntoIterator<Item = OsString>,
    streams: Streams,
) -> u8 {
    system::Simulation { disk, lock_holder: Box::new(lock_holder) }.run(|| run(arguments, streams))
}

/// Interprets any bytes as a recording of `crash-test`. It is only for fuzzing, and no stable API.
#[doc(hidden)]
#[cfg(target_os = "linux")]
pub fn interpret_recording(trace: &[u8]) -> Result<stonelog::internals::recorded::Recording, String> {
    crash_test::try_on_any_text(trace)
}

/// It is only for tests and for fuzzing, and no stable API.
#[doc(hidden)]
#[cfg(target_os = "linux")]
pub use crash_test::passes_each_state;

fn run_as(version: &'static str, arguments: Vec<OsString>, streams: Streams) -> u8 {
    let cli = match parse(arguments, version) {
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
    // Only a listing stops when the output pipe is closed. A repair must still finish, and a check
    // must still return its exit code.
    let only_lists =
        matches!(cli.verb, Verb::Dump(_)) || matches!(&cli.verb, Verb::Queue(it) if it.only_lists());
    let streams = if only_lists { streams } else { streams.ignoring_closed_pipe() };
    let mut output = Output::new(streams, choice, cli.quiet);
    let outcome = match &cli.verb {
        Verb::Check(arguments) => check::run(arguments, &mut output),
        Verb::Stat(arguments) => stat::run(arguments, &mut output),
        Verb::Dump(arguments) => dump::run(arguments, &mut output),
        Verb::Value(arguments) => dump::value::run(arguments, &mut output),
        Verb::Import(arguments) => import::run(arguments, &mut output),
        Verb::Forget(arguments) => forget::run(arguments, &mut output),
        Verb::Plan(arguments) => repair::plan(arguments, &mut output),
        Verb::Repair(arguments) => repair::repair(arguments, &mut output),
        Verb::Undo(arguments) => repair::undo(arguments, &mut output),
        Verb::Salvage(arguments) => salvage::run(arguments, &mut output),
        Verb::Backup(arguments) => backup::backup(arguments, &mut output),
        Verb::Restore(arguments) => backup::restore(arguments, &mut output),
        Verb::History(arguments) => backup::history(arguments, &mut output),
        Verb::Verify(arguments) => backup::verify(arguments, &mut output),
        Verb::Prune(arguments) => backup::prune(arguments, &mut output),
        Verb::Explain(arguments) => explain::run(arguments, &mut output),
        Verb::Map(arguments) => map::run(arguments, &mut output),
        Verb::Queue(arguments) => queue::run(arguments, &mut output),
        Verb::CrashTest(arguments) => crash_test::run(arguments, &mut output),
        Verb::Demo(arguments) => demo::run(arguments, &mut output),
        Verb::Completions(arguments) => completions::run(arguments, Cli::command(), &mut output),
        Verb::Man(arguments) => man::run(arguments, Cli::command(), &mut output),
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
