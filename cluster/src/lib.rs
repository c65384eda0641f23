//! Stonelog on several machines. Raft replicates the log. On each machine, a node runs inside your
//! program's process.
//!
//! ```no_run
//! # async fn example() -> stonelog_cluster::Result<()> {
//! use stonelog_cluster::{Config, Node};
//!
//! let peers = ["127.0.0.1:7001", "127.0.0.1:7002", "127.0.0.1:7003"];
//! let node = Node::start(Config::new("data").id(1).listen(peers[0]).peers(peers)).await?;
//! let orders = node.log("orders").await?;
//! let offset = orders.append(b"paid 42").await?; // on disk on a majority when this returns
//! let record = orders.read(offset).await?;
//! let mut follower = orders.follow(0); // committed records, on any node
//! # Ok(()) }
//! ```
//!
//! `docs/library/CLUSTER.md` lists what the cluster promises for each kind of failure. It also explains how
//! to run a cluster on three machines.
//!
//! # Events
//!
//! The names of these `tracing` events never change:
//!
//! | event | meaning |
//! |---|---|
//! | `stonelog.cluster.founded`, `.joined` | this node created or joined a cluster |
//! | `stonelog.cluster.leader`, `.members` | a log has a new leader, or other voters |
//! | `stonelog.cluster.moved`, `.dropped` | a move has ended, or this node has deleted its copy |
//! | `stonelog.cluster.node_rejected` | this node rejected another; the field `why` has the reason |
//! | `stonelog.cluster.node_down`, `.node_up` | another node stopped answering, or answers again |
//! | `stonelog.cluster.no_majority`, `.majority` | this node lost the majority, or has it again |
//! | `stonelog.cluster.no_redundancy` | one more failure stops a log |
//! | `stonelog.cluster.bad_peer` | a peer's address is a wrong port, or TLS fails there |
//! | `stonelog.cluster.bad_message` | a message had a wrong checksum, and is sent again |
//! | `stonelog.cluster.port_open`, `.port_closed` | whether strangers can use the port, with `peer_secrets` |
//! | `stonelog.cluster.log_stopped`, `.disk_stalled` | a log stopped on this node, or makes no progress on its disk |
//! | `stonelog.cluster.disk_full`, `.disk_has_space` | this node's disk is full, or has space again |
//! | `stonelog.cluster.fenced` | this node has lost data of a log; `why` has the evidence |
//! | `stonelog.cluster.copies_differ` | a log is stopped, because two nodes have committed different records |
//! | `stonelog.cluster.damage`, `.healed` | this node found damage, or has repaired it; `what` describes the repair |
//! | `stonelog.cluster.no_copy`, `.compaction_blocked` | damage cannot be healed, or a pass cannot go on; `why` says what to do |
//!
//! # The path of an append
//!
//! ```text
//! log            gives the write a number, which stays the same for all attempts
//!  └ router      sends the request to the leader (net), and retries until it gets an answer
//!     └ proposer      on the leader: detects duplicates, checks conditions, builds one entry
//!        └ openraft   replicates the entry (network, net), and waits for a majority
//!           └ store   appends it to a Stonelog directory, and gives its records offsets
//!              └ machine   applies it once it is committed: state, consumers, answers
//! ```
//!
//! # The modules
//!
//! | module | what it does |
//! |---|---|
//! | `archive` | for `stonelogd`: keeps the cluster in a bucket |
//! | [`offline`] | tools for the directory of a node |
//! | `kafka`, `system`, `sim` | for `stonelogd`: batches of Kafka; tasks and the disk; the simulation |
//! | `api` | the node, its logs, and their readers |
//! | `host` | the components of a node: its logs, routing, members, placement and parking |
//! | `heal` | notices lost and damaged data, and fetches it from the other nodes |
//! | `replica` | one log on this node: storage, consensus, compaction and retention |
//! | `config` | the settings of a node |
//! | `net` | sockets, TLS, frames, and which nodes may connect |
//! | `files` | small files next to the logs |
//! | `format` | the encodings of files and messages, and the replicated state (no I/O) |
//! | `support` | errors, retention limits, blocking I/O, and the runtime |
//!
//! A module imports only from the rows below it. `tests/layering` checks that.
//!
//! The public API exposes no openraft types. Files and messages use this crate's own encodings, not
//! openraft's.

#![warn(
    missing_docs,
    unreachable_pub,
    clippy::unwrap_used,
    clippy::expect_used,
    clippy::panic,
    clippy::indexing_slicing,
    clippy::cast_possible_truncation,
    clippy::cast_sign_loss,
    clippy::cast_possible_wrap,
    clippy::disallowed_types,
    clippy::disallowed_methods
)]

mod api;
#[doc(hidden)]
pub mod archive;
mod config;
mod files;
mod format;
mod heal;
mod host;
#[doc(hidden)]
pub mod kafka;
mod net;
pub mod offline;
mod replica;
#[cfg(any(test, feature = "_sim"))]
#[doc(hidden)]
pub mod sim;
mod support;
#[doc(hidden)]
pub mod system;

pub use api::compaction::CompactionStatus;
pub use api::consumer::Consumer;
pub use api::log::{AppendOptions, MAX_APPEND_BYTES, Position, ReplicatedLog};
pub use api::messages::Messages;
pub use api::node::Node;
pub use api::placement::{Copies, MemberStatus};
pub use api::reads::follower::Follower;
pub use api::reads::record::Record;
#[doc(hidden)]
pub use api::reads::{stored::Stored, wanted::Wanted};
pub use api::reports::status::{FollowerStatus, Health, LogStatus, Role, Status};
pub use api::reports::whereabouts::Placement;
pub use api::values::Change;
pub use config::Config;
pub use support::compaction::Compaction;
pub use support::error::{Error, Result, Unresolved};
pub use support::retention::Retention;

#[cfg(test)]
mod tests;
