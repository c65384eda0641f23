//! One node of a cluster: its logs, and its membership.
//!
//! The `core` module holds the state that the node's tasks share. `supervisor` starts the logs, and
//! `service` answers other nodes. `router` finds the leader of a log. `joining` makes this node a
//! member of a cluster, and `members` updates the members of each log. `lifecycle` heals and runs
//! one log. `catalogue` creates and deletes logs, and `deletion` removes their files. `parking` lets
//! idle logs rest, and `balance` spreads their leaders. `leading` makes single attempts on this node.
//! `in_sync` tells which nodes are dead, and which replicas keep up, from the state in `paces`.
//!
//! For placed logs: `placing` changes where they should be, `moves` changes their members, and `dropping`
//! removes the files of those that have left. `leads` knows which node to ask.

pub(crate) mod catalogue;
pub(crate) mod core;
pub(crate) mod deletion;
pub(crate) mod leading;
pub(crate) mod lifecycle;
pub(crate) mod members;
pub(crate) mod parking;
pub(crate) mod placement;
pub(crate) mod router;
pub(crate) mod service;
pub(crate) mod supervisor;
