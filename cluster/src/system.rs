//! Tasks, randomness, the disk and the terminal, for `stonelogd`. Any release may change this.
//!
//! Invariant: a simulation replaces all of them, so the program must take them from nowhere else.

pub use crate::support::rules::{Rule, broken};
pub use crate::support::runtime::{disk, print, print_error, random, spawn, spawn_blocking, spawn_in, watch};
pub use crate::support::seed::is_simulated;
