//! What the server takes from its machine: tasks, the time of day, randomness, the disk and sockets.
//!
//! Invariant: the simulation replaces all of this, and tokio's clock. `.clippy.toml` forbids the other
//! ways to them.

pub use stonelog_cluster::system::{
    Rule, broken, disk, print, print_error, random, spawn, spawn_blocking, spawn_in, watch,
};
#[cfg(not(test))]
pub use tokio::net::{TcpListener, TcpStream};

#[cfg(test)]
pub use super::sockets::{TcpListener, TcpStream, user_of};

/// Only a simulated socket names its user.
#[cfg(not(test))]
pub fn user_of(_: &TcpStream) -> Option<String> {
    None
}

/// The milliseconds since the Unix epoch.
pub fn now_millis() -> i64 {
    disk().now_millis().try_into().unwrap_or(i64::MAX)
}
