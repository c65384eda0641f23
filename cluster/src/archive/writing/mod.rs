//! Writes the archive. The leader of the registry is its *coordinator*, and each node is a *worker*.
//!
//! ```text
//! archiver            starts the worker, and the coordinator while this node leads the registry
//!  ├ coordinator      takes moments (polls, moments), plans uploads (planning), and writes the journal
//!  │  ├ nodes         sends its requests (messages) to the inbox of each node, also to its own
//!  │  ├ notes         keeps in the registry what must outlive the bucket
//!  │  └ upkeep        runs the audit, the scrub and the pruning
//!  └ worker           answers the requests in this node's inbox
//!     └ uploader      uploads the bundles that the packer makes from this node's logs (copies)
//! ```
//!
//! Invariant: requests go one way. The coordinator never calls a worker, and no worker knows the coordinator.

pub(super) mod archiver;
mod coordinator;
mod copies;
mod messages;
mod moments;
mod nodes;
pub(super) mod notes;
mod packer;
mod planning;
mod status;
mod uploader;
mod worker;
