//! These tests run the log's engine with `shuttle`, a library that controls the order of threads.
//! So the tests decide when each thread runs, including the background threads.
//!
//! ```text
//! .ci/search 10 schedules
//! ```
//!
//! Without `--cfg shuttle`, this test binary is empty.
//!
//! `scheduler` chooses the next thread, and can repeat a failed run. `protocols` tests commit
//! groups and the thread pool, without a log. `cases`, `ahead`, `journal`, `order`, `queue` and
//! `syncing` contain small tests with a complete log. `worlds` contains larger tests with random
//! operations. Each of these tests ends with a crash.
//!
//! Most bugs need only one or two preemptions. So each small test first tries all schedules with
//! few preemptions. Then the test runs random schedules with any number of preemptions.
//!
//! These tests have no followers. Their readers poll for new records.
#![cfg(shuttle)]

mod ahead;
mod cases;
#[path = "../support/dice.rs"]
mod dice;
mod journal;
mod order;
mod protocols;
mod queue;
mod scheduler;
#[path = "../support/search.rs"]
mod search;
mod stage;
mod syncing;
mod worlds;
mod write_through;

// `protocols` tests these two modules without the other modules of the engine. So this test binary
// compiles the source files of these two modules again.
#[path = "../../src/engine/wait/group.rs"]
#[allow(dead_code)]
mod group;
#[path = "../../src/engine/pool/threads.rs"]
#[allow(dead_code)]
mod pool;
#[path = "../../src/support/sync.rs"]
#[allow(dead_code, unused_imports)]
mod sync;

/// The two modules import `sync` from this module.
mod support {
    pub(crate) use crate::sync;
}

/// The module `group` imports the type `Result` from this module.
mod error {
    pub use stonelog::Result;
}

/// The module `pool` imports this function. The threads of shuttle get no signals.
mod disk {
    pub(crate) fn without_signals<T>(spawn: impl FnOnce() -> T) -> T {
        spawn()
    }
}
