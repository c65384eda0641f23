//! The files that a node keeps in addition to its logs.
//!
//! `sidecar` replaces a small file atomically. `identity` stores the node's identity in a sidecar
//! file. `space` keeps a reserve of disk space. `logs` lists the node's logs. `journal` lets them share
//! their syncs. `witness` and `ledger` let a node notice that it has lost data.
//! `fence` is the ledger's note of such a loss, and `birth` tells the ledger from a copy of it.
//! `unfinished` and `recovered` are what the tools tell the next start. `tree` handles whole directories.
//! `clock` remembers the jumps of the wall clock.

pub(crate) mod birth;
pub(crate) mod clock;
pub(crate) mod fence;
pub(crate) mod identity;
pub(crate) mod journal;
pub(crate) mod ledger;
pub(crate) mod logs;
pub(crate) mod recovered;
pub(crate) mod sidecar;
pub(crate) mod space;
pub(crate) mod tree;
pub(crate) mod unfinished;
pub(crate) mod witness;
