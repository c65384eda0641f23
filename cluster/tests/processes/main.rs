//! Tests three nodes in three processes, with random kills and with partitions of a real network.
//!
//! The test starts its own binary once for each node. In each node, clients append records without
//! a pause, and report every acknowledgement through a pipe. When a node is killed, the test can
//! still read the messages in the pipe.
//!
//! At the end, the test reads the data directories of the stopped nodes. All three directories must
//! contain the same records. Every acknowledged record must exist once, at its offset.
//!
//! Each test causes faults for four seconds. docs/internals/TESTING.md shows the command for a long run.

#![cfg(unix)]
#![allow(
    clippy::disallowed_types,
    clippy::disallowed_methods,
    reason = "it watches the nodes from outside: other processes, the real clock and disk"
)]
#![allow(
    clippy::unwrap_used,
    clippy::expect_used,
    clippy::panic,
    clippy::indexing_slicing,
    clippy::cast_possible_truncation,
    reason = "a test"
)]

mod cluster;
mod damage;
mod kills;
mod network;
mod node;
mod partitions;
mod tool;

use std::io::Write;
use std::time::Duration;

#[test]
#[ignore = "the process of a node; does nothing by itself"]
fn node() {
    node::main();
}

/// The time during which the test causes faults.
fn duration() -> Duration {
    let seconds = std::env::var("STONELOG_CLUSTER_SECONDS").ok();
    Duration::from_secs(seconds.map_or(4, |seconds| seconds.parse().unwrap()))
}

/// A random time between `least` and `most` milliseconds.
fn between(least: u64, most: u64) -> Duration {
    Duration::from_millis(rand::random_range(least..most))
}

/// Prints a line that the test harness does not capture.
fn tell(words: &str) {
    let _ = std::io::stderr().write_all(format!("{words}\n").as_bytes());
}
