//! The files of a node next to its logs.
//!
//! `sidecar` replaces a small file in one step. `identity` uses it to keep the identity of the node.
//! `space` reserves space for a full disk.

pub(crate) mod identity;
pub(crate) mod sidecar;
pub(crate) mod space;
