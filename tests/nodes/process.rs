//! The process of one node.
//!
//! Invariant: dropping it kills it, so a failed test leaves none behind.

use std::io::{self, Write};
use std::process::{Child, ChildStdout, Command, ExitStatus};

pub use rustix::process::Signal;
use rustix::process::{Pid, kill_process};

pub struct Process(Child);

impl Process {
    pub fn start(command: &mut Command) -> Process {
        Process(command.spawn().unwrap_or_else(|error| panic!("{command:?}: {error}")))
    }

    /// The command must have a pipe for it.
    pub fn take_output(&mut self) -> ChildStdout {
        self.0.stdout.take().unwrap()
    }

    /// Writes a line to its standard input, which must be a pipe.
    pub fn tell(&mut self, line: &str) -> io::Result<()> {
        writeln!(self.0.stdin.as_mut().unwrap(), "{line}")
    }

    pub fn signal(&self, signal: Signal) {
        kill_process(Pid::from_child(&self.0), signal).unwrap();
    }

    /// `None` while it runs.
    pub fn outcome(&mut self) -> Option<ExitStatus> {
        self.0.try_wait().unwrap()
    }
}

impl Drop for Process {
    fn drop(&mut self) {
        // Both fail only if it has ended already.
        let _ = self.0.kill();
        let _ = self.0.wait();
    }
}
