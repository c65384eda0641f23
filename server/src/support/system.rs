//! What the server takes from its machine: tasks, the time of day, randomness, the disk and sockets.
//!
//! Invariant: the simulation replaces all of this, and tokio's clock. `.clippy.toml` forbids the other
//! ways to them.

pub use stonelog_cluster::system::{disk, random, spawn, spawn_blocking};

/// The milliseconds since the Unix epoch.
pub fn now_millis() -> i64 {
    disk().now_millis().try_into().unwrap_or(i64::MAX)
}
