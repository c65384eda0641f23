//! Runs the program under strace.
//!
//! Invariant: the calls that would copy bytes without showing them fail, so programs fall back on `write`. A
//! promise is as early as we can make it: the output is not buffered, and each sync begins late.

use std::fs::{self, File};
use std::os::unix::fs::PermissionsExt;
use std::path::Path;
use std::process::{Command, Stdio};
use std::time::Duration;

use super::child::{self, Ending, Limits};
use super::{Scratch, failed, orphans};
use crate::cancel::Delay;
use crate::crash_test::Arguments;
use crate::crash_test::recording::{DELAYED, Exclusions, Mounts, Surroundings, TRACED_CALLS};
use crate::crash_test::report::Untestable;

/// The files that get the output of the program.
pub(super) const OUTPUTS: [&str; 2] = ["stdout", "stderr"];
/// strace needs four bytes for each byte that the program writes.
pub(super) const MOST_TRACE_BYTES: u64 = 256 << 20;
/// If a server answers before it syncs, its client has this long to print the answer.
const SYNC_DELAY: Duration = Duration::from_millis(100);
/// strace counts them for each thread and each kind of sync.
const DELAYED_SYNCS: u32 = 200;
/// A program that starts new processes for ever must still meet its time limit.
const MOST_EXCUSED: Duration = Duration::from_secs(600);
/// How a program says that it has not got io_uring.
const URING_WORDS: [&str; 4] = ["io_uring", "IoUring", "Function not implemented", "ENOSYS"];

/// The error with which `sendfile` fails. No error makes all programs try another way.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(super) enum SendfileError {
    Usual,
    /// The only one that Python's `Path.copy` accepts.
    NoSocket,
}

/// A run of the program, which may have failed.
pub(super) struct Traced {
    ending: Ending,
    text: Vec<u8>,
    stderr: String,
}

impl Traced {
    pub(super) fn may_have_failed_at_sendfile(&self) -> bool {
        matches!(self.ending, Ending::Exited(1..))
            && String::from_utf8_lossy(&self.text).contains(" sendfile(")
    }

    /// Returns the output of strace, if the program has succeeded.
    pub(super) fn into_text(self) -> Result<Vec<u8>, Untestable> {
        match self.ending {
            Ending::Exited(0) => Ok(self.text),
            ending => Err(Untestable {
                why: explain_failure(ending, &self.text, &self.stderr),
                output: self.stderr,
            }),
        }
    }
}

pub(super) fn surroundings(scratch: &Scratch, exclusions: Exclusions) -> Surroundings {
    let directory = scratch.directory();
    let mounts = Mounts::parse(&fs::read("/proc/self/mountinfo").unwrap_or_default(), &directory);
    let [stdout, _] = OUTPUTS.map(|name| scratch.0.join(name));
    Surroundings { directory, stdout, exclusions, umask: umask(), mounts }
}

pub(super) fn trace(
    arguments: &Arguments,
    scratch: &Scratch,
    sendfile: SendfileError,
    signal: &Delay,
) -> Result<Traced, String> {
    require("strace", "strace")?;
    require("stdbuf", "coreutils")?;
    let trace = scratch.0.join("trace");
    let [stdout, stderr] = OUTPUTS.map(|name| scratch.0.join(name));
    let create = |path: &Path| File::create(path).map_err(|error| failed("create", path, &error));
    let mut command = strace(&trace, sendfile);
    command.args(&arguments.program).stdin(Stdio::null()).stdout(create(&stdout)?).stderr(create(&stderr)?);
    // A log of Stonelog then writes with system calls, instead of through a map.
    command.env("STONELOG_RECORDED", "1").env("PYTHONUNBUFFERED", "1");
    let limits = Limits {
        timeout: arguments.timeout,
        excused: &|| delays_in(&trace),
        files: &[&trace],
        most_bytes: MOST_TRACE_BYTES,
        signal,
    };
    let ending = child::spawn(&mut command, &scratch.directory()).and_then(|it| child::wait(it, &limits));
    orphans::kill_all();
    let ending = ending.map_err(|error| format!("cannot run strace: {error}"))?;
    if ending == Ending::TooLarge {
        return Err("the recording is larger than 256 MiB. Give the program less work".to_string());
    }
    // On a full disk, strace drops lines, and the program cannot even say why it has failed.
    fs::write(scratch.0.join("room"), [0; 4096]).map_err(|error| failed("write to", &scratch.0, &error))?;
    Ok(Traced { ending, text: fs::read(&trace).unwrap_or_default(), stderr: child::tail(&stderr) })
}

fn require(program: &str, package: &str) -> Result<(), String> {
    let folders = std::env::var_os("PATH").unwrap_or_else(|| "/usr/bin:/bin".into());
    let mut files =
        std::env::split_paths(&folders).filter_map(|folder| fs::metadata(folder.join(program)).ok());
    if files.any(|file| file.is_file() && file.permissions().mode() & 0o111 != 0) {
        return Ok(());
    }
    Err(format!("{program} is not installed. Install the package {package}"))
}

fn strace(trace: &Path, sendfile: SendfileError) -> Command {
    // Each call with the error after which programs try another way.
    let disabled = [
        ("copy_file_range", "EXDEV"),
        ("io_uring_setup", "ENOSYS"),
        ("sendfile", if sendfile == SendfileError::Usual { "EINVAL" } else { "ENOTSOCK" }),
        ("splice", "EINVAL"),
    ];
    let calls = TRACED_CALLS.split_whitespace().chain(disabled.map(|(call, _)| call));
    let calls: Vec<String> = calls.map(|call| format!("?{call}")).collect();
    // stdbuf works through the environment, so it reaches the program and all its children.
    let mut command = Command::new("stdbuf");
    command.args(["-oL", "strace", "-f", "--seccomp-bpf", "-qq", "-y", "-xx", "-e", "signal=none"]);
    // A read only moves the position, so its bytes stay out.
    command.args(["-e", "raw=read,readv,?preadv2"]);
    command.args(["-e", &format!("trace={}", calls.join(","))]);
    for (call, error) in disabled {
        command.args(["-e", &format!("inject=?{call}:error={error}")]);
    }
    let delay = format!("delay_enter={}:when=1..{DELAYED_SYNCS}", SYNC_DELAY.as_micros());
    command.args(["-e", &format!("inject=fsync,fdatasync,sync,syncfs:{delay}")]);
    command.args(["-s", &(MOST_TRACE_BYTES / 4).to_string()]);
    command.arg("-o").arg(trace).arg("--");
    command
}

/// The time that the program has spent in our delays.
fn delays_in(trace: &Path) -> Duration {
    let count = fs::read_to_string(trace).unwrap_or_default().matches(DELAYED).count();
    // One more may be running.
    SYNC_DELAY.saturating_mul(u32::try_from(count + 1).unwrap_or(u32::MAX)).min(MOST_EXCUSED)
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
        // Node asks for io_uring at each start, and does well without it.
        _ if trace.contains("io_uring_setup(") && URING_WORDS.iter().any(|it| stderr.contains(it)) => {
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
