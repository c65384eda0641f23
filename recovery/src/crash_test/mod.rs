//! `crash-test` records a program with strace, and runs a check on each state that a crash can leave.
//!
//! `running` starts the processes and owns their directories. `recording` turns the output of strace into
//! events. The library builds their crash states, and `search` chooses among those. Invariant: the command passes
//! only if it has understood the whole recording, the program has changed a file, the check accepts the state
//! without a crash, and the promises were tested.

#[cfg(target_os = "linux")]
mod command;
#[cfg(target_os = "linux")]
mod names;
#[cfg(target_os = "linux")]
mod recording;
#[cfg(target_os = "linux")]
mod report;
#[cfg(target_os = "linux")]
mod running;
#[cfg(target_os = "linux")]
mod search;

use std::ffi::OsString;
use std::path::PathBuf;
use std::time::Duration;

#[cfg(target_os = "linux")]
pub(crate) use command::run;
#[cfg(target_os = "linux")]
pub(crate) use recording::try_on_any_text;
#[cfg(target_os = "linux")]
pub use search::passes_each_state;

const DETAILS: &str = "\
The program and the check run in fresh directories below TMPDIR, so they must use relative paths for their \
data. If a word of a command is the relative path of a file, that file is copied there.

Each line that the program prints is a promise, from its first byte on. The check gets the promises so \
far on its standard input, and fails with any exit code but 0. Without a check, the command lists what is still \
unsynced at each promise.

The exit code is 0 if each state passed, 4 if one failed, and 8 if the program or its promises could not be \
tested. The command needs Linux and strace. A recording can have up to 256 MiB, which holds about 60 MiB of \
written data.

Example:
  log-repair crash-test --check 'python3 check.py' -- python3 orders.py";

/// Tests whether a program in any language survives kills and power cuts.
#[derive(Debug, clap::Args)]
#[command(after_help = DETAILS)]
pub(crate) struct Arguments {
    /// The shell command that recovers from a crash, and checks the promises.
    #[arg(long, value_name = "COMMAND")]
    check: Option<String>,
    /// A shell command that prepares the directory. It is not tested, and its files count as synced.
    #[arg(long, value_name = "COMMAND")]
    setup: Option<String>,
    /// Which crashes are possible.
    #[arg(long, value_enum, default_value = "strict")]
    model: ModelName,
    /// Goes on after a failure, and groups the failures by file and kind of loss.
    #[arg(long, requires = "check")]
    keep_going: bool,
    /// Lets a run pass whose promises all come too late, or whose check ignores them.
    #[arg(long)]
    allow_untested_promises: bool,
    /// Also copies this file or directory into the fresh directory. Can be repeated.
    #[arg(long, value_name = "PATH")]
    copy: Vec<PathBuf>,
    /// Leaves out files that need not survive a crash, such as '*-shm'. Can be repeated.
    #[arg(long, value_name = "PATTERN")]
    exclude: Vec<glob::Pattern>,
    /// Ends the search after this many seconds. The default is 60, or no limit with --states.
    #[arg(long, value_name = "SECONDS", value_parser = parse_seconds, requires = "check")]
    budget: Option<Duration>,
    /// Ends the search after this many states. The same recording then gives the same result on any machine.
    #[arg(long, value_name = "NUMBER", value_parser = clap::value_parser!(u64).range(1..), requires = "check")]
    states: Option<u64>,
    /// Saves the recording in this new directory.
    #[arg(long, value_name = "DIRECTORY")]
    save: Option<PathBuf>,
    /// Searches a saved recording, instead of running a program.
    #[arg(long, value_name = "DIRECTORY", conflicts_with_all = ["program", "setup", "save", "exclude"])]
    load: Option<PathBuf>,
    /// How many seconds the setup, the program, and each run of the check, may take.
    #[arg(long, value_name = "SECONDS", value_parser = parse_seconds, default_value = "60")]
    timeout: Duration,
    /// Chooses the sample, and how writes are torn.
    #[arg(long, value_name = "NUMBER", default_value_t = 0)]
    seed: u64,
    /// Prints the result as JSON.
    #[arg(long)]
    json: bool,
    /// The program and its arguments.
    #[arg(last = true, required_unless_present = "load", value_name = "PROGRAM")]
    program: Vec<OsString>,
}

#[cfg(target_os = "linux")]
impl Arguments {
    fn time_budget(&self) -> Option<Duration> {
        self.budget.or(self.states.is_none().then_some(Duration::from_secs(60)))
    }
}

#[derive(Debug, Clone, Copy, clap::ValueEnum, serde::Serialize)]
#[serde(rename_all = "lowercase")]
enum ModelName {
    /// Kills and power cuts on any filesystem: only what was synced is safe.
    Strict,
    /// Kills and power cuts on ext4 with its default options.
    Ext4,
    /// Only kills.
    Kill,
}

fn parse_seconds(text: &str) -> Result<Duration, &'static str> {
    let seconds = text.parse().ok().and_then(|seconds| Duration::try_from_secs_f64(seconds).ok());
    seconds.filter(|seconds| !seconds.is_zero()).ok_or("give a positive number of seconds, such as 60")
}

#[cfg(not(target_os = "linux"))]
pub(crate) fn run(_: &Arguments, _: &mut crate::Output) -> Result<crate::Exit, crate::Failure> {
    let why = "crash-test needs Linux, because it records the program with strace. Run it in a Linux VM";
    Err(crate::Failure::Said(why.to_string()))
}
