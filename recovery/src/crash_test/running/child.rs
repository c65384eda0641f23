//! Runs one process within limits, and reads the end of its output.
//!
//! Invariant: when [`wait`] returns, the process and all others of its group have been killed. `orphans` ends
//! those that have left the group.

use std::fs::{self, File};
use std::io::{self, Read, Seek, SeekFrom};
use std::os::unix::process::{CommandExt, ExitStatusExt};
use std::path::Path;
use std::process::{Child, Command};
use std::sync::mpsc::{self, RecvTimeoutError};
use std::thread;
use std::time::{Duration, Instant};

use rustix::io::retry_on_intr;
use rustix::process::{Pid, Signal, WaitId, WaitIdOptions, kill_process_group, waitid};

use super::orphans;
use crate::cancel::Delay;

/// How often the limits are checked.
const TICK: Duration = Duration::from_millis(20);
const TAIL_BYTES: u64 = 2000;

pub(super) struct Limits<'a> {
    pub(super) timeout: Duration,
    /// The time so far that does not count.
    pub(super) excused: &'a dyn Fn() -> Duration,
    /// None of these files may grow beyond `most_bytes`.
    pub(super) files: &'a [&'a Path],
    pub(super) most_bytes: u64,
    pub(super) signal: &'a Delay,
}

#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(super) enum Ending {
    Exited(i32),
    Killed(i32),
    TimedOut,
    TooLarge,
    Cancelled,
}

impl Ending {
    /// Completes "The check ...".
    pub(super) fn describe(self) -> String {
        match self {
            Ending::Exited(code) => format!("exited with {code}"),
            Ending::Killed(signal) => format!("was killed by signal {signal}"),
            Ending::TimedOut => "did not end within --timeout".to_string(),
            Ending::TooLarge => "printed too much".to_string(),
            Ending::Cancelled => "was cancelled".to_string(),
        }
    }
}

pub(super) fn spawn(command: &mut Command, directory: &Path) -> io::Result<Child> {
    orphans::spawn(command.current_dir(directory).env("PWD", directory).process_group(0))
}

pub(super) fn wait(mut child: Child, limits: &Limits<'_>) -> io::Result<Ending> {
    let id = Pid::from_child(&child);
    let started = Instant::now();
    let (sender, receiver) = mpsc::channel::<()>();
    let stopped = thread::scope(|scope| {
        scope.spawn(move || {
            // The process stays a zombie, so that no other gets its id before the kill below.
            let _ = retry_on_intr(|| waitid(WaitId::Pid(id), WaitIdOptions::EXITED | WaitIdOptions::NOWAIT));
            drop(sender);
        });
        let mut stopped = None;
        let mut allowed = limits.timeout;
        while stopped.is_none() && receiver.recv_timeout(TICK) == Err(RecvTimeoutError::Timeout) {
            orphans::reap();
            if started.elapsed() > allowed {
                allowed = limits.timeout.saturating_add((limits.excused)());
            }
            stopped = limits.exceeded().or((started.elapsed() > allowed).then_some(Ending::TimedOut));
        }
        // It fails if the group is empty.
        let _ = kill_process_group(id, Signal::KILL);
        // The process may have left its group.
        let _ = child.kill();
        stopped
    });
    let status = child.wait()?;
    orphans::forget(id);
    let ending = status.code().map_or(Ending::Killed(status.signal().unwrap_or(0)), Ending::Exited);
    Ok(stopped.unwrap_or(if limits.is_too_large() { Ending::TooLarge } else { ending }))
}

impl Limits<'_> {
    fn exceeded(&self) -> Option<Ending> {
        if self.signal.is_cancelled() {
            Some(Ending::Cancelled)
        } else {
            self.is_too_large().then_some(Ending::TooLarge)
        }
    }

    fn is_too_large(&self) -> bool {
        self.files.iter().any(|path| fs::metadata(path).is_ok_and(|file| file.len() > self.most_bytes))
    }
}

/// The last lines of a file. They only explain a failure, so a file that cannot be read has none.
pub(super) fn tail(path: &Path) -> String {
    let read = || -> io::Result<Vec<u8>> {
        let mut file = File::open(path)?;
        file.seek(SeekFrom::Start(file.metadata()?.len().saturating_sub(TAIL_BYTES)))?;
        let mut bytes = Vec::new();
        file.take(TAIL_BYTES).read_to_end(&mut bytes)?;
        Ok(bytes)
    };
    String::from_utf8_lossy(&read().unwrap_or_default()).into_owned()
}
