//! Ports, processes and waits, for the tests with real nodes. The simulations share `stonelog_cluster::sim`.
//!
//! Invariant: no process outlives its test, and no wait lasts for ever.

pub mod ports;
#[cfg(unix)]
mod process;

use std::time::{Duration, Instant};

#[cfg(unix)]
pub use process::{Process, Signal};

/// The time limit of everything that must succeed. It only prevents a hang.
pub const PATIENCE: Duration = Duration::from_secs(120);

/// Repeats `attempt` until it gives a value.
#[track_caller]
pub fn until<T>(what: &str, mut attempt: impl FnMut() -> Option<T>) -> T {
    let begun = Instant::now();
    loop {
        if let Some(value) = attempt() {
            return value;
        }
        assert!(begun.elapsed() < PATIENCE, "it never happened that {what}");
        // Many attempts would slow a busy machine down further.
        std::thread::sleep(Duration::from_millis(20) + begun.elapsed().min(Duration::from_secs(5)) / 5);
    }
}
