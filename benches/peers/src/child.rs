//! Runs one phase of a measurement in a process of its own, and reads its result.

use std::io::{Read, Seek};
use std::os::unix::process::ExitStatusExt;
use std::path::Path;
use std::process::{Command, Stdio};
use std::time::Duration;

use anyhow::{Context, Result};
use rustix::process::Signal;
use serde::{Deserialize, Serialize};
use wait_timeout::ChildExt;

use crate::task::Outcome;

/// The exit code for an operation that the peer does not support.
pub const EXIT_UNSUPPORTED: i32 = 3;

/// The reason why a cell has no result. If one round fails, the whole cell has no result.
#[derive(Clone, Debug, Serialize, Deserialize, PartialEq)]
pub enum Failure {
    /// The peer does not support the operation.
    Unsupported,
    /// The peer exceeded the time limit.
    TimedOut { seconds: f64 },
    /// The peer failed, or its log did not contain the appended records.
    Failed(String),
}

impl std::fmt::Display for Failure {
    fn fmt(&self, f: &mut std::fmt::Formatter<'_>) -> std::fmt::Result {
        match self {
            Failure::Unsupported => f.write_str("not supported"),
            Failure::TimedOut { seconds } => write!(f, "gave up after {seconds:.0} s"),
            Failure::Failed(why) => f.write_str(why),
        }
    }
}

/// Starts this program again with these arguments, and waits for its result.
pub fn start(arguments: &[&str], directory: &Path, patience: Duration) -> Result<Result<Outcome, Failure>> {
    let mut complaints = tempfile::tempfile()?;
    let mut child = Command::new(std::env::current_exe()?)
        .args(arguments)
        .arg("--directory")
        .arg(directory)
        .stdin(Stdio::null())
        .stdout(Stdio::piped())
        .stderr(complaints.try_clone()?)
        .spawn()
        .context("starting a measurement")?;
    let Some(status) = child.wait_timeout(patience)? else {
        child.kill()?;
        child.wait()?;
        return Ok(Err(Failure::TimedOut { seconds: patience.as_secs_f64() }));
    };
    if status.code() == Some(EXIT_UNSUPPORTED) {
        return Ok(Err(Failure::Unsupported));
    }
    let mut said = String::new();
    child.stdout.take().context("a child without an output")?.read_to_string(&mut said)?;
    // Look for a result even if the process was killed. A process that kills itself prints its
    // result first.
    let outcome = said.lines().last().and_then(|line| serde_json::from_str(line).ok());
    match outcome {
        Some(outcome) if status.success() || status.signal() == Some(Signal::KILL.as_raw()) => {
            Ok(Ok(outcome))
        }
        _ => {
            let mut why = String::new();
            complaints.rewind()?;
            complaints.read_to_string(&mut why)?;
            let why = why.trim();
            Ok(Err(Failure::Failed(if why.is_empty() { status.to_string() } else { why.to_string() })))
        }
    }
}
