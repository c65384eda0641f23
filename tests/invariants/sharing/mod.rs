//! Several processes share a queue or a log: see "Several processes" in docs/library/QUEUE-GUARANTEES.md.
//!
//! `machine` simulates the processes, their sockets and their clock. `handover` kills one at each step, and
//! runs random worlds. `mishaps` disturbs each step of a takeover. `losses` lets failed syncs take back calls.
//! The other modules tell stories.

mod appender;
mod attempts;
mod deletion;
mod garbage;
mod handover;
mod intervals;
mod keys;
mod losses;
pub mod machine;
mod mishaps;
mod pace;
mod process;
#[cfg(unix)]
mod protocol_2;
mod settings;
mod sickness;
mod stories;
mod supervision;
mod versions;
mod volunteers;
mod workers;
