//! Runs the program once under strace.
//!
//! Invariant: the calls that would copy bytes without showing them fail, so programs fall back on `write`.

use std::fs::{self, File};
use std::io::ErrorKind;
use std::path::Path;
use std::process::{Command, Stdio};

use super::child::{self, Ending, Limits};
use super::{Scratch, failed};
use crate::cancel::Delay;
use crate::crash_test::Arguments;
use crate::crash_test::recording::{Exclusions, Surroundings, TRACED_CALLS};
use crate::crash_test::report::Untestable;

/// The files that get the output of the program.
pub(super) const OUTPUTS: [&str; 2] = ["stdout", "stderr"];
/// strace needs four bytes for each byte that the program writes.
const MOST_TRACE_BYTES: u64 = 256 << 20;
/// Each call with the error after which programs try another way.
const DISABLED_CALLS: [(&str, &str); 4] = [
    ("copy_file_range", "ENOSYS"),
    ("io_uring_setup", "ENOSYS"),
    ("sendfile", "EINVAL"),
    ("splice", "EINVAL"),
];

/// Returns the output of strace.
pub(in crate::crash_test) fn record(
    arguments: &Arguments,
    scratch: &Scratch,
    exclusions: Exclusions,
    signal: &Delay,
) -> Result<(Vec<u8>, Surroundings), Untestable> {
    let trace = scratch.0.join("trace");
    let [stdout, stderr] = OUTPUTS.map(|name| scratch.0.join(name));
    let create = |path: &Path| File::create(path).map_err(|error| failed("create", path, &error));
    let mut command = strace(&trace);
    command.args(&arguments.program).stdin(Stdio::null()).stdout(create(&stdout)?).stderr(create(&stderr)?);
    // A log of Stonelog then writes with system calls, instead of through a map.
    command.env("STONELOG_RECORDED", "1");
    let strace = child::spawn(&mut command, &scratch.directory()).map_err(|error| match error.kind() {
        ErrorKind::NotFound => "strace is not installed. Install the package strace".to_string(),
        _ => format!("cannot start strace: {error}"),
    })?;
    let limits =
        Limits { timeout: arguments.timeout, files: &[&trace], most_bytes: MOST_TRACE_BYTES, signal };
    let ending = child::wait(strace, &limits).map_err(|error| format!("cannot wait for strace: {error}"))?;
    if ending == Ending::TooLarge {
        return Err("the recording is larger than 256 MiB. Give the program less work".to_string().into());
    }
    // On a full disk, strace drops lines, and the program cannot even say why it has failed.
    fs::write(scratch.0.join("room"), [0; 4096]).map_err(|error| failed("write to", &scratch.0, &error))?;
    let text = fs::read(&trace).unwrap_or_default();
    if ending != Ending::Exited(0) {
        let output = child::tail(&stderr);
        return Err(Untestable { why: explain_failure(ending, &text, &output), output });
    }
    Ok((text, Surroundings { directory: scratch.directory(), stdout, exclusions, umask: umask() }))
}

fn strace(trace: &Path) -> Command {
    let calls = TRACED_CALLS.split_whitespace().chain(DISABLED_CALLS.map(|(call, _)| call));
    let calls: Vec<String> = calls.map(|call| format!("?{call}")).collect();
    let mut command = Command::new("strace");
    command.args(["-f", "--seccomp-bpf", "-qq", "-y", "-xx", "-e", "signal=none"]);
    // A read only moves the position, so its bytes stay out.
    command.args(["-e", "raw=read,readv,?preadv2"]);
    command.args(["-e", &format!("trace={}", calls.join(","))]);
    for (call, error) in DISABLED_CALLS {
        command.args(["-e", &format!("inject=?{call}:error={error}")]);
    }
    command.args(["-s", &(MOST_TRACE_BYTES / 4).to_string()]);
    command.arg("-o").arg(trace).arg("--");
    command
}

fn explain_failure(ending: Ending, trace: &[u8], stderr: &str) -> String {
    let trace = String::from_utf8_lossy(trace);
    let has_started = trace.lines().next().is_some_and(|line| line.ends_with(" = 0"));
    if !has_started && matches!(ending, Ending::Exited(_)) {
        let why = if stderr.to_lowercase().contains("ptrace") {
            "ptrace is forbidden here, so strace cannot record. In a container, add the capability SYS_PTRACE. \
             Elsewhere, check kernel.yama.ptrace_scope, and that no debugger traces this command"
        } else {
            "strace cannot start the program. It must be an executable file, and runs without a shell. For a \
             shell command, write: -- sh -c 'COMMAND'"
        };
        return why.to_string();
    }
    let advice = match ending {
        Ending::TimedOut => {
            "Raise the limit, or let the program end, with all that it starts in the background"
        }
        _ if trace.contains("io_uring_setup(") => {
            "It has asked for io_uring, which strace cannot record. Let it use ordinary calls"
        }
        Ending::Exited(_) => {
            "It must succeed in a fresh directory. If it lacks a file, add --copy PATH, or use an absolute path"
        }
        _ => "It must end by itself, because this command simulates the crashes",
    };
    format!("the program {}, so there is nothing to test. {advice}", ending.describe())
}

/// The only call that returns the umask also changes it, for all threads.
fn umask() -> u32 {
    let status = fs::read_to_string("/proc/self/status").unwrap_or_default();
    let digits = status.lines().find_map(|line| line.strip_prefix("Umask:"));
    digits.and_then(|digits| u32::from_str_radix(digits.trim(), 8).ok()).unwrap_or(0o22)
}
