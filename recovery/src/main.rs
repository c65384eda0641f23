//! Calls [`log_repair::run`] with the arguments and the streams of this process. Also handles
//! Ctrl-C.

use std::process::ExitCode;

fn main() -> ExitCode {
    // It is safe to stop the process at any point. Most commands only read. An interrupted salvage
    // leaves a new log without a MANIFEST, so Stonelog refuses to open that log. After an
    // interrupted repair, the next run continues from the journal. The handler only sets the exit
    // code, so ignore an error from `set_handler`.
    let _ = ctrlc::set_handler(|| std::process::exit(log_repair::CANCELLED));
    ExitCode::from(log_repair::run(std::env::args_os(), log_repair::Streams::of_process()))
}
