//! Ends a run that loops for ever.
//!
//! A loop that calls the disk reaches a limit, and a panic unwinds it. Any other loop cannot be stopped,
//! because the closures run on the caller's thread. So a watchdog names the state, and ends the process.
//! Invariant: both limits grow with the runs that have ended, so a large program does not reach them.

use std::io::{self, Write};
use std::sync::{Arc, Mutex, PoisonError};
use std::time::Duration;

use super::history::History;
use crate::disk::raw::without_signals;
use crate::support::inbox::Inbox;
use crate::support::sync::scoped;

pub(super) const TOO_MANY_CALLS: &str = "it does not stop calling the disk, so it seems to loop for ever";

/// The calls that any run may make.
const FREE_CALLS: u64 = 250_000;
/// A run may take this many times the calls of the program, and the time of the longest run so far.
const GROWTH: u32 = 10;
/// A restart may read each byte with its own call, this many times.
const CALLS_PER_BYTE: u64 = 4;
/// The watchdog counts ticks instead of reading a clock. So a debugger or a suspended machine does not count.
const TICK: Duration = Duration::from_millis(100);
/// That of a Rust program that panics.
const EXIT_STATUS: i32 = 101;

/// How many more calls of the disk a run may make.
#[derive(Debug, Clone, Copy)]
pub(in crate::disk::sim) struct CallLimit(u64);

impl CallLimit {
    pub(in crate::disk::sim) const NONE: CallLimit = CallLimit(u64::MAX);

    pub(super) fn new(calls_of_program: u64, used_bytes: u64) -> CallLimit {
        CallLimit(FREE_CALLS + calls_of_program * u64::from(GROWTH) + used_bytes * CALLS_PER_BYTE)
    }

    /// Counts a call, and returns whether it may happen.
    pub(in crate::disk::sim) const fn admit(&mut self) -> bool {
        self.0 = self.0.saturating_sub(1);
        !self.is_reached()
    }

    pub(super) const fn is_reached(self) -> bool {
        self.0 == 0
    }
}

/// Panics, because a loop may ignore errors. Only a destructor during that panic gets an error.
pub(in crate::disk::sim) fn stop_endless_run() -> io::Error {
    assert!(scoped::panicking(), "{TOO_MANY_CALLS}");
    io::Error::other(TOO_MANY_CALLS)
}

#[derive(Debug, Clone, Copy, Default)]
struct Running {
    number: u64,
    /// The first run of the program has none, and may take any time.
    history: Option<History>,
}

/// Its thread ends when it is dropped.
pub(super) struct Watchdog {
    running: Arc<Mutex<Running>>,
    stop: Arc<Inbox<()>>,
}

impl Watchdog {
    pub(super) fn start(timeout: Duration) -> Watchdog {
        let running = Arc::<Mutex<Running>>::default();
        let stop = Arc::<Inbox<()>>::default();
        let stopped = stop.clone();
        let test = scoped::current().name().unwrap_or("unnamed").to_string();
        let watched = running.clone();
        let builder = scoped::Builder::new().name("stonelog-watchdog".to_string());
        // Without the thread, the search is still right. Only an endless loop then hangs it.
        drop(without_signals(|| builder.spawn(move || watch(&watched, &stopped, timeout, &test))));
        Watchdog { running, stop }
    }

    pub(super) fn begin_run(&self, history: Option<History>) {
        let mut running = self.running.lock().unwrap_or_else(PoisonError::into_inner);
        *running = Running { number: running.number + 1, history };
    }
}

impl Drop for Watchdog {
    fn drop(&mut self) {
        self.stop.put(());
    }
}

fn watch(running: &Mutex<Running>, stopped: &Inbox<()>, timeout: Duration, test: &str) {
    let mut number = 0;
    let mut age = Duration::ZERO;
    let mut longest = Duration::ZERO;
    let mut has_warned = false;
    while stopped.take_all(TICK).is_empty() {
        let now = *running.lock().unwrap_or_else(PoisonError::into_inner);
        if now.number != number {
            number = now.number;
            longest = longest.max(age);
            age = Duration::ZERO;
            has_warned = false;
            continue;
        }
        age += TICK;
        let Some(history) = now.history else { continue };
        let excess = age.saturating_sub(longest * GROWTH);
        if excess > timeout {
            say(&format!(
                "The crash test `{test}` failed: a run has not ended after {age:?}.\n\
                 It seems to loop for ever. No thread can be stopped from outside, so the process ends.\n\
                 To run only this state, add `.replay(\"{history}\")`.\n\
                 If the run is only slow, raise the test's `timeout`."
            ));
            std::process::exit(EXIT_STATUS);
        }
        // A loop that allocates can use up the memory before the timeout.
        if excess > timeout / 10 && !has_warned {
            has_warned = true;
            say(&format!("The crash test `{test}` is still in the state \"{history}\"."));
        }
    }
}

/// The test harness would capture `eprintln!`, and lose the text when the process ends.
fn say(text: &str) {
    drop(io::stderr().write_all(format!("\n{text}\n").as_bytes()));
}
