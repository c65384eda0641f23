//! Groups of the `consumer` protocol (KIP-848), in which the server assigns the partitions. All is pure.
//!
//! | file | what it has |
//! |---|---|
//! | `group` | the members, their targets, and the checks of commits |
//! | `member` | one member, and its steps towards its target |
//! | `offer` | the partitions that a member may still be taking |
//! | `heartbeat` | the one request of the new protocol |
//! | `classic_members` | the requests of members that still speak the classic protocol |
//! | `conversion` | turns a running group from one protocol into the other |
//! | `configs` | the times that clients set for one group |
//! | `assignors` | decide the targets |
//! | `metadata` | the topics, and the sets of partitions |
//! | `stored`, `writes` | the bytes in the registry, and the requests that wait for them |
//!
//! Invariant: a member gets a partition only after its last owner has given it up, or has been removed.

pub mod assignors;
mod classic_members;
pub mod configs;
pub mod conversion;
pub mod group;
pub mod heartbeat;
pub mod member;
pub mod metadata;
mod offer;
pub mod stored;
#[cfg(test)]
mod tests;
pub mod writes;
