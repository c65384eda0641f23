//! Calls [`log_repair::run`] with the arguments and the streams of this process. Also handles
//! Ctrl-C.

use std::process::ExitCode;

fn main() -> ExitCode {
    // Exiting on Ctrl-C is safe at any point, even for commands that write files. An interrupted
    // salvage has not written its MANIFEST yet, so no program can open the incomplete log. An
    // interrupted repair resumes from its journal on the next run. If `set_handler` fails, Ctrl-C
    // still stops the process, but with a different exit code.
    let _ = ctrlc::set_handler(log_repair::cancel);
    let (commit, streams) = (stonelog_commit::commit!(), log_repair::Streams::of_process());
    ExitCode::from(log_repair::run_program(commit, std::env::args_os(), streams))
}
