//! What the tests share, built once: the operations on a log, a model of the expected results, the
//! checks of a log that was opened again, and the ways to run a test in another process.

pub mod alone;
pub mod batches;
pub mod common;
pub mod craft;
pub mod cuts;
pub mod dice;
pub mod exhaustive;
pub mod explore;
#[path = "../fuzz/src/lib.rs"]
pub mod fuzz;
pub mod gated;
pub mod members;
pub mod misleading;
pub mod model;
pub mod mounted;
pub mod mutants;
pub mod neighbour;
pub mod one_fault;
pub mod op;
pub mod property;
pub mod run;
pub mod search;
pub mod sharing;
mod skip;
pub mod snapshots;
pub mod syncs;
pub mod waits;
pub mod world;

pub use skip::{size, skip, skips_slow_test};
pub use world::losses;

pub const DIRECTORY: &str = "/log";
pub const JOURNAL: &str = "/journal";
pub const BACKUP: &str = "/backup";
