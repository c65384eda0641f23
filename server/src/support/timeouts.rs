//! The times of consumer groups that settings choose.
//!
//! Invariant: a member can send a heartbeat before its session ends.

use std::time::Duration;

#[derive(Debug, Clone, Copy)]
pub struct GroupTimeouts {
    /// How long an empty classic group waits for more members.
    pub initial_delay: Duration,
    /// The shortest session that a classic member may ask for.
    pub shortest_classic_session: Duration,
    /// The session of each member of the `consumer` protocol.
    pub session: Duration,
    /// How often such a member sends a heartbeat.
    pub heartbeat_interval: Duration,
}

/// The longest session of any member, as in Kafka.
pub const LONGEST_SESSION: Duration = Duration::from_secs(30 * 60);
pub const SHORTEST_SESSION: Duration = Duration::from_secs(1);
pub const SHORTEST_INTERVAL: Duration = Duration::from_millis(50);
/// The defaults for members of the `consumer` protocol, as in Kafka.
pub const DEFAULT_SESSION: Duration = Duration::from_secs(45);
pub const DEFAULT_INTERVAL: Duration = Duration::from_secs(5);
