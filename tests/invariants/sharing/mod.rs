//! Several processes share a queue or a log: see "Several processes" in docs/library/GUARANTEES.md.
//!
//! `machine` simulates the processes, their sockets and their clock. `handover` kills one at each step, and
//! runs random worlds. The other modules tell one story each.

mod appender;
mod attempts;
mod garbage;
mod handover;
pub mod machine;
mod process;
mod stories;
