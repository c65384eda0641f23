//! Shows what a long command is doing.
//!
//! Invariant: progress goes to standard error, and a short command shows none.

use std::io::{IsTerminal, Write};
use std::sync::atomic::{AtomicU64, Ordering};
use std::sync::mpsc::{RecvTimeoutError, channel};
use std::sync::{Arc, Mutex, PoisonError};
use std::time::Duration;

#[derive(Debug, Default)]
pub(crate) struct Progress {
    step: Mutex<String>,
    /// The bytes that were read so far, if the work counts them.
    pub(super) read: AtomicU64,
}

impl Progress {
    /// Notes that the work on a log begins. `done` of `all` logs are finished.
    pub(super) fn begin(&self, action: &str, log: &str, done: usize, all: usize) {
        let step = format!("{action} log {} of {all}: {}", done + 1, log.escape_debug());
        *self.step.lock().unwrap_or_else(PoisonError::into_inner) = step;
    }

    fn line(&self, seconds: u64) -> String {
        let step = self.step.lock().unwrap_or_else(PoisonError::into_inner);
        match self.read.load(Ordering::Relaxed) >> 20 {
            0 => format!("[{seconds} s] {step}"),
            read => format!("[{seconds} s, {read} MiB read] {step}"),
        }
    }

    /// Runs `work`, and prints a line about it every few seconds.
    pub(super) fn show<T>(work: impl FnOnce(&Arc<Progress>) -> T) -> T {
        let progress = &Arc::<Progress>::default();
        let (running, ended) = channel::<()>();
        let pause = if std::io::stderr().is_terminal() { 2 } else { 10 };
        std::thread::scope(|scope| {
            scope.spawn(move || {
                let mut seconds = 0;
                while ended.recv_timeout(Duration::from_secs(pause)) == Err(RecvTimeoutError::Timeout) {
                    seconds += pause;
                    // A closed pipe must not end the work.
                    let _ = writeln!(std::io::stderr(), "{}", progress.line(seconds));
                }
            });
            // Dropping this ends the thread, also after a panic.
            let _running = running;
            work(progress)
        })
    }
}
